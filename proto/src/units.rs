//! PURE. Sizes and durations as people write them. All files, flags, variables and calls are parsed
//! here, so that a value means the same everywhere.
//!
//! Invariant: a text is parsed as a whole or refused; nothing is guessed.

use std::time::Duration;

/// Units of sizes with their bytes; the first four are used for output. A single letter is binary, as
/// in nginx and on most command lines: `10G` is `10GiB`.
const SIZES: [(&str, u64); 20] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("Ti", 1 << 40),
    ("Gi", 1 << 30),
    ("Mi", 1 << 20),
    ("Ki", 1 << 10),
    ("T", 1 << 40),
    ("G", 1 << 30),
    ("M", 1 << 20),
    ("K", 1 << 10),
    ("PiB", 1 << 50),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("kB", 1_000),
    ("B", 1),
    ("byte", 1),
    ("bytes", 1),
];

/// Units of durations with their milliseconds, the longest first.
const DURATIONS_MS: [(&[&str], u64); 6] = [
    (&["w", "week", "weeks"], 604_800_000),
    (&["d", "day", "days"], 86_400_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["ms", "msec", "msecs", "millisecond", "milliseconds"], 1),
];

/// The format of a size, for messages.
pub const SIZE_EXPECTED: &str = "a size such as 512MiB, 10GiB or 4096 (bytes)";
/// The format of a duration, for messages.
pub const DURATION_EXPECTED: &str = "a duration such as 500ms, 2s, 5min or 1h30m";

/// Parses a size in bytes, such as "10GiB", "10Gi", "1.5 MB" or "4096". Units are not case-sensitive.
/// `None` if the text is not a size or the size does not fit.
pub fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = split(text.trim())?;
    let unit = unit.trim();
    if unit.is_empty() {
        return number.parse().ok();
    }
    let factor = SIZES.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?.1;
    scaled(number, factor)
}

/// Parses a duration, such as "500ms", "1.5s", "5 min", "1d" or "1h30m". Units are not case-sensitive
/// and come in descending order. `None` if a unit is missing, unless the duration is 0, or if the
/// duration does not fit.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let mut sum_ms = 0_u64;
    let mut units = DURATIONS_MS.iter();
    loop {
        let (number, after) = split(rest)?;
        let after = after.trim_start();
        let end = after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        let is_unit = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(unit));
        let (_, factor) = units.find(|(names, _)| is_unit(names))?;
        sum_ms = sum_ms.checked_add(scaled(number, *factor)?)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(Duration::from_millis(sum_ms));
        }
    }
}

/// Formats a size with a binary unit and at most one decimal: "0 B", "1.5 GiB".
pub fn format_size(bytes: u64) -> String {
    let unit = SIZES[..4].iter().find(|(_, factor)| bytes >= *factor);
    let Some((name, factor)) = unit else {
        return format!("{bytes} B");
    };
    let tenths = u128::from(bytes) * 10 / u128::from(*factor);
    match (tenths / 10, tenths % 10) {
        (whole, 0) => format!("{whole} {name}"),
        (whole, tenth) => format!("{whole}.{tenth} {name}"),
    }
}

/// Splits a number from the text that follows it.
fn split(text: &str) -> Option<(&str, &str)> {
    let at = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (at > 0).then(|| text.split_at(at))
}

/// Multiplies `number` (digits with at most three decimals) by `factor`, rounding down.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
    if decimals.is_empty() || decimals.len() > 3 {
        return None;
    }
    let whole = whole.parse::<u128>().ok()?.checked_mul(u128::from(factor))?;
    let scale = 10u128.pow(u32::try_from(decimals.len()).ok()?);
    let fraction = decimals.parse::<u128>().ok()? * u128::from(factor) / scale;
    u64::try_from(whole.checked_add(fraction)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_as_people_write_them() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("10GiB", 10 << 30),
            ("10Gi", 10 << 30),
            ("10G", 10 << 30),
            ("10g", 10 << 30),
            ("10 gib", 10 << 30),
            ("10GB", 10_000_000_000),
            ("256 MiB", 256 << 20),
            (" 256\u{a0}MiB\r", 256 << 20),
            ("1.5kib", 1536),
            ("2k", 2048),
            ("2Ki", 2048),
            ("3MB", 3_000_000),
            ("1TiB", 1 << 40),
            ("1PiB", 1 << 50),
            ("7B", 7),
            ("7 bytes", 7),
        ] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for wrong in [
            "",
            "GiB",
            "10 gallons",
            "10 GiB free",
            "10GiB 5MiB",
            "-1",
            "+1",
            "1,5GiB",
            "1_000",
            "1e9",
            "1.5",
            "1.2345GiB",
            "1..5k",
            "99999999999TiB",
            "1.",
        ] {
            assert_eq!(parse_size(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn durations_are_parsed_as_people_write_them() {
        for (text, ms) in [
            ("500ms", 500),
            ("1.5s", 1_500),
            ("30 sec", 30_000),
            ("2m", 120_000),
            ("5min", 300_000),
            ("5 minutes", 300_000),
            ("2M", 120_000),
            ("1h30m", 5_400_000),
            ("1h 30min", 5_400_000),
            ("1m30s", 90_000),
            ("1d", 86_400_000),
            ("1 week", 604_800_000),
            ("1d12h", 129_600_000),
            ("0", 0),
            ("0s", 0),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for wrong in [
            "",
            "5",
            "s",
            "1h30",
            "30m1h",
            "1m1m",
            "1:30",
            "5 parsecs",
            "-5s",
            "1,5s",
            "1h, 30m",
            "99999999999999d",
        ] {
            assert_eq!(parse_duration(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn sizes_are_formatted_with_binary_units() {
        let shown = [(0, "0 B"), (1023, "1023 B"), (1024, "1 KiB"), (1600, "1.5 KiB")];
        for (bytes, text) in shown {
            assert_eq!(format_size(bytes), text);
        }
        assert_eq!(format_size(u64::MAX), "16777215.9 TiB");
    }
}
