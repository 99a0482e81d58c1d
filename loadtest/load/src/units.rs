//! Parses and formats durations, sizes and errors (PURE). Parsing uses `shoal_proto::units`, like
//! all Shoal programs.
//!
//! Parse errors contain the input and an example; the command-line parser prepends the flag name.

use std::{error::Error, time::Duration};

use anyhow::Chain;
use indicatif::HumanCount;
use shoal_proto::units::{self, DURATION_EXPECTED, SIZE_EXPECTED};

/// Duration units used for formatting, each with its length in milliseconds.
const DURATION_UNITS: [(&str, u64); 4] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];

/// Parses `500ms`, `30s`, `5min`, `1h30m`.
///
/// # Errors
/// When the text is not a duration with a unit.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let error = || format!("`{text}`: expected {DURATION_EXPECTED}");
    units::parse_duration(text).ok_or_else(error)
}

/// Parses a number of bytes: `4096`, `4KiB`, `4Ki`, `10MB`.
///
/// # Errors
/// When the text is not a size.
pub fn parse_size(text: &str) -> Result<u64, String> {
    units::parse_size(text).ok_or_else(|| format!("`{text}`: expected {SIZE_EXPECTED}"))
}

/// Formats an error with its causes, skipping causes that the message already contains.
pub fn error_chain(error: &(dyn Error + 'static)) -> String {
    Chain::new(error).map(ToString::to_string).fold(String::new(), |message, cause| {
        match (message.is_empty(), message.contains(&cause)) {
            (true, _) => cause,
            (false, true) => message,
            (false, false) => format!("{message}: {cause}"),
        }
    })
}

/// Formats bytes with three significant digits and a binary unit.
pub fn show_bytes(bytes: u64) -> String {
    let unit = (bytes.max(1).ilog2() / 10).min(5);
    match ["B", "KiB", "MiB", "GiB", "TiB", "PiB"][unit as usize] {
        "B" => format!("{bytes} B"),
        name => format!("{} {name}", three_digits(bytes as f64 / (1_u64 << (10 * unit)) as f64)),
    }
}

/// Formats a count with thousands separators: `1,234,567`.
pub fn show_count(count: u64) -> String {
    HumanCount(count).to_string()
}

/// Formats a count with a regular noun: `1 line`, `1,200 lines`.
pub fn show_counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", show_count(count), if count == 1 { "" } else { "s" })
}

/// Formats a period roughly: `40 s`, `3.5 days`.
pub fn show_period(seconds: f64) -> String {
    let units = [("days", 86_400.0), ("hours", 3600.0), ("minutes", 60.0)];
    let (unit, length) = units.into_iter().find(|it| seconds >= 2.0 * it.1).unwrap_or(("s", 1.0));
    format!("{} {unit}", show_number((10.0 * seconds / length).round() / 10.0))
}

/// Formats a number with at most two decimals and thousands separators.
pub fn show_number(value: f64) -> String {
    if value.abs() >= 100.0 {
        return show_count(value.round() as u64);
    }
    let text = format!("{value:.2}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Whole milliseconds.
pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats microseconds: `870 µs`, `12.4 ms`, `3.02 s`.
pub fn show_us(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} µs"),
        1_000..1_000_000 => format!("{} ms", three_digits(us as f64 / 1e3)),
        _ => format!("{} s", three_digits(us as f64 / 1e6)),
    }
}

/// Formats a duration in the largest unit that represents it exactly, in a form that
/// [`parse_duration`] accepts.
pub fn show_duration(duration: Duration) -> String {
    let ms = ms(duration);
    let exact =
        DURATION_UNITS.iter().rev().find(|(_, factor)| ms > 0 && ms.is_multiple_of(*factor));
    match exact {
        Some((unit, factor)) => format!("{}{unit}", ms / factor),
        None => "0s".to_owned(),
    }
}

fn three_digits(value: f64) -> String {
    let decimals = [9.995, 99.95].into_iter().filter(|end| value < *end).count();
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        assert_eq!(show_number(1_234_567.8), "1,234,568");
        assert_eq!(show_number(200_000.0), "200,000");
        assert_eq!(show_number(123.4), "123");
        assert_eq!(show_number(20.0), "20");
        assert_eq!(show_number(1.234), "1.23");
    }

    #[test]
    fn counts_are_grouped_by_threes() {
        let shown = [0, 12, 999, 1_000, 12_345, 1_234_567].map(show_count);
        assert_eq!(shown, ["0", "12", "999", "1,000", "12,345", "1,234,567"]);
    }

    #[test]
    fn errors_contain_the_text_and_an_example() {
        assert_eq!(parse_duration("1h30m"), Ok(Duration::from_secs(5_400)));
        assert_eq!(parse_size("4Ki"), Ok(4_096));
        let refused = parse_duration("30").unwrap_err();
        assert_eq!(refused, "`30`: expected a duration such as 500ms, 2s, 5min or 1h30m");
        let refused = parse_size("4XB").unwrap_err();
        assert!(refused.starts_with("`4XB`: expected a size such as"), "{refused}");
    }

    #[test]
    fn bytes_and_durations_are_formatted_with_units() {
        assert_eq!(show_bytes(0), "0 B");
        assert_eq!(show_bytes(1023), "1023 B");
        assert_eq!(show_bytes(1536), "1.50 KiB");
        assert_eq!(show_bytes(300 << 20), "300 MiB");
        assert_eq!(show_us(870), "870 µs");
        assert_eq!(show_us(12_400), "12.4 ms");
        assert_eq!(show_us(3_020_000), "3.02 s");
        assert_eq!(show_duration(Duration::from_secs(120)), "2m");
        assert_eq!(show_duration(Duration::from_millis(1500)), "1500ms");
        assert_eq!(show_duration(Duration::ZERO), "0s");
    }
}
