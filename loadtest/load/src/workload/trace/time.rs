//! Timestamps in traces (PURE): numbers in seconds or smaller units, web server dates, and the serial
//! dates of spreadsheets, which count days.

use std::ops::Range;

use chrono::{DateTime, FixedOffset};

/// The largest timestamp in seconds. Larger numbers must be in a smaller unit.
const TIMESTAMP_MAX_S: f64 = 4e9;
/// For each unit: column name suffixes, units per second, and the smallest first value that implies
/// it.
const UNITS: [(&[&str], f64, f64); 3] = [
    (&["ms", "millis", "milliseconds"], 1e3, 1e11),
    (&["us", "micros", "microseconds"], 1e6, 1e14),
    (&["ns", "nanos", "nanoseconds"], 1e9, 1e17),
];

const DAY_S: f64 = 86_400.0;
/// The serial dates from 1970, where Unix time begins, to 2096.
const SERIAL_DAYS: Range<f64> = 25_569.0..71_590.0;
/// The serial dates from 2000 to 2050.
const LIKELY_SERIAL_DAYS: Range<f64> = 36_526.0..54_789.0;
/// Suffixes of the names of columns that hold seconds.
const SECONDS: [&str; 5] = ["s", "sec", "second", "seconds", "msec"];

/// The unit of a timestamp column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum TimestampUnit {
    /// A number, with this many units per second.
    PerSecond(f64),
    /// Dates.
    Date,
    /// A spreadsheet's days.
    Serial,
}

impl TimestampUnit {
    /// Detects the unit from the column's `name` and its first value; `None` if `text` is not a
    /// timestamp.
    pub(super) fn detect(name: &str, text: &str) -> Option<Self> {
        if name.contains("date") && parse_serial_s(text).is_some() {
            return Some(Self::Serial);
        }
        let Some(number) = parse_number(text) else {
            return parse_date_s(text).map(|_| Self::Date);
        };
        let word = name.rsplit('_').next().unwrap_or(name);
        let named = UNITS.iter().find(|(names, ..)| names.contains(&word));
        let sized = || UNITS.iter().rev().find(|(_, _, least)| number >= *least);
        let unit = Self::PerSecond(named.or_else(sized).map_or(1.0, |(_, factor, _)| *factor));
        unit.seconds(text).map(|_| unit)
    }

    /// Converts a timestamp to seconds.
    pub(super) fn seconds(self, text: &str) -> Option<f64> {
        let seconds = match self {
            Self::PerSecond(factor) => parse_number(text)? / factor,
            Self::Date => parse_date_s(text)?,
            Self::Serial => parse_serial_s(text)?,
        };
        Some(seconds).filter(|seconds| (0.0..=TIMESTAMP_MAX_S).contains(seconds))
    }
}

fn parse_number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses days, which a spreadsheet may write with a decimal comma.
fn parse_days(text: &str) -> Option<f64> {
    parse_number(text).or_else(|| parse_number(&text.replace(',', ".")))
}

/// Spreadsheets write too few digits for anything finer than milliseconds.
fn convert_days_to_s(days: f64) -> f64 {
    (days * DAY_S * 1e3).round() / 1e3
}

fn parse_serial_s(text: &str) -> Option<f64> {
    let days = parse_days(text).filter(|days| SERIAL_DAYS.contains(days))?;
    Some(convert_days_to_s(days - SERIAL_DAYS.start))
}

/// Whether `text` looks like a spreadsheet's date, in a column whose name gives no unit.
pub(super) fn is_ambiguous_serial(name: &str, text: &str) -> bool {
    let word = name.rsplit('_').next().unwrap_or(name);
    let has_unit = SECONDS.contains(&word) || UNITS.iter().any(|it| it.0.contains(&word));
    !has_unit
        && !name.contains("date")
        && parse_days(text).is_some_and(|days| LIKELY_SERIAL_DAYS.contains(&days))
}

/// Joins a day and a time of day, of which a spreadsheet has turned at least one into a number.
pub(super) fn join_serial_s(date: &str, time: &str) -> Option<f64> {
    let fraction = parse_days(time).filter(|days| (0.0..1.0).contains(days));
    let time_s = match (fraction, parse_serial_s(date)) {
        (Some(days), _) => convert_days_to_s(days),
        (None, Some(_)) => parse_date_s(&format!("1970-01-01 {time}"))?,
        (None, None) => return None,
    };
    Some(parse_serial_s(date).or_else(|| parse_date_s(&format!("{date} 00:00:00")))? + time_s)
}

/// Parses `2026-12-24T04:00:00.5Z`, the same with a space, or `24/Dec/2026:04:00:00 +0100` into
/// Unix seconds. A date without a zone is UTC.
pub(super) fn parse_date_s(text: &str) -> Option<f64> {
    let text = text.trim_matches(['[', ']', ' ']);
    let text = text.trim_end_matches("GMT").trim_end_matches("UTC");
    let read = |text: &str| {
        text.parse().or_else(|_| DateTime::parse_from_str(text, "%d/%b/%Y:%H:%M:%S%.f %#z")).ok()
    };
    let date: DateTime<FixedOffset> = read(text).or_else(|| read(&format!("{text}Z")))?;
    Some(date.timestamp_micros() as f64 / 1e6).filter(|seconds| *seconds >= 0.0)
}

/// Parses dates like [`parse_date_s`]. That takes longer than the rest of a line, so this remembers
/// the last day and zone, and reads only the time of day while they stay the same.
#[derive(Debug, Default)]
pub(super) struct DateParser {
    day: String,
    zone: String,
    midnight_s: f64,
}

impl DateParser {
    pub(super) fn parse_s(&mut self, text: &str) -> Option<f64> {
        let text = text.trim_matches(['[', ']']);
        let Some((day, seconds, zone)) = split_date(text) else { return parse_date_s(text) };
        if self.day != day || self.zone != zone {
            self.midnight_s = (parse_date_s(text)? - seconds).round();
            day.clone_into(&mut self.day);
            zone.clone_into(&mut self.zone);
        }
        Some((self.midnight_s + seconds).max(0.0))
    }
}

/// Splits a date into its day, the seconds since midnight, and its zone.
fn split_date(text: &str) -> Option<(&str, f64, &str)> {
    let example =
        if text.as_bytes().get(2) == Some(&b'/') { "24/Dec/2026:" } else { "2026-12-24T" };
    let (day, time) = text.split_at_checked(example.len())?;
    let hours: u8 = time.get(..3)?.strip_suffix(':')?.parse().ok()?;
    let minutes: u8 = time.get(3..6)?.strip_suffix(':')?.parse().ok()?;
    let digits = time.bytes().skip(6).take_while(|it| it.is_ascii_digit() || *it == b'.').count();
    let (seconds, zone) = time.get(6..)?.split_at(digits);
    let seconds: f64 = seconds.parse().ok()?;
    let since_midnight = f64::from(hours) * 3600.0 + f64::from(minutes) * 60.0 + seconds;
    (hours < 24 && minutes < 60 && seconds < 60.0).then_some((day, since_midnight, zone))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_of_web_servers_are_read() {
        let mut parser = DateParser::default();
        for (text, seconds) in [
            ("1970-01-01T00:00:00Z", 0.0),
            ("2000-02-29 12:00:00", 951_825_600.0),
            ("2026-12-24T04:00:00.5Z", 1_798_084_800.5),
            ("2026-12-24T04:01:02Z", 1_798_084_862.0),
            ("2026-12-24T05:00:00+01:00", 1_798_084_800.0),
            ("24/Dec/2026:04:00:00 +0000", 1_798_084_800.0),
            ("[23/Dec/2026:20:00:00 -0800]", 1_798_084_800.0),
            ("2100-03-01T00:00:00Z", 4_107_542_400.0),
        ] {
            assert_eq!(parse_date_s(text), Some(seconds), "{text}");
            assert_eq!(parser.parse_s(text), Some(seconds), "{text}");
        }
        for wrong in [
            "",
            "yesterday",
            "2026-12-24",
            "24/12/2026 04:00:00",
            "2026-13-24T04:00:00Z",
            "2026-12-24T25:00:00Z",
            "2026-12-24T04:00:00 CET",
            "24/Dez/2026:04:00:00 +0000",
            "1900-01-01T00:00:00Z",
        ] {
            assert_eq!(parse_date_s(wrong), None, "{wrong}");
            assert_eq!(parser.parse_s(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn unit_is_detected_from_column_name_or_magnitude() {
        let at = |name, text| TimestampUnit::detect(name, text).and_then(|unit| unit.seconds(text));
        for (name, text, seconds) in [
            ("time", "12.5", 12.5),
            ("time", "1798049962", 1_798_049_962.0),
            ("time", "1798049962638", 1_798_049_962.638),
            ("time", "1798049962638000", 1_798_049_962.638),
            ("time", "1798049962638000000", 1_798_049_962.638),
            ("time_ms", "500", 0.5),
            ("ms", "500", 0.5),
            ("timestamp_us", "500000", 0.5),
            ("date", "1970-01-01T00:01:00Z", 60.0),
        ] {
            assert_eq!(at(name, text), Some(seconds), "{name} {text}");
        }
        for wrong in ["", "x", "NaN", "-1", "inf", "9999999999"] {
            assert_eq!(at("time", wrong), None, "{wrong}");
        }
    }
}
