//! How the rate of requests changes over a run (PURE): `ramp:100..500`, `burst:every=10s,...`.

use std::{fmt, ops::RangeInclusive, str::FromStr, time::Duration};

use serde::{Serialize, Serializer};

use super::run::{DURATION_MAX, RATE_MAX_PER_S};
use crate::units::{parse_duration, show_duration};

/// Maximum steps in a shape.
const STEPS_MAX: usize = 100;
/// The shortest time from one burst to the next.
const BURST_EVERY_MIN: Duration = Duration::from_secs(1);
/// Maximum burst rate, as a multiple of `--rate`.
const BURST_TIMES_MAX: f64 = 1_000.0;
/// Maximum requests in a flash crowd.
const CROWD_MAX: u64 = 100_000;

const MS: Duration = Duration::from_millis(1);
const FORMS: &str = "constant, ramp:100..500, steps:100,200,400, burst:every=10s,for=1s,times=5 \
                     or flash:at=5s,requests=1000";

/// A request rate over time:
/// - `Constant`: `--rate` throughout;
/// - `Ramp`: a linear change from one rate to another, in requests per second;
/// - `Steps`: a sequence of rates, each for an equal part of the run;
/// - `Burst`: `--rate`, with periodic bursts at a multiple of it; the first starts after `every`;
/// - `Flash`: `--rate`, plus one flash crowd of simultaneous requests for one object.
#[derive(Clone, Debug, PartialEq)]
pub enum Shape {
    Constant,
    Ramp { from: f64, to: f64 },
    Steps(Vec<f64>),
    Burst { every: Duration, length: Duration, times: f64 },
    Flash { at: Duration, requests: u64 },
}

/// Serializes in the syntax of `--shape`.
impl Serialize for Shape {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl FromStr for Shape {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid_shape = || format!("`{text}` is not a shape; write {FORMS}");
        let (name, rest) = text.trim().split_once(':').unwrap_or((text.trim(), ""));
        match name {
            "constant" if rest.is_empty() => Ok(Self::Constant),
            "ramp" => {
                let (from, to) = rest.split_once("..").ok_or_else(invalid_shape)?;
                let [from, to] = parse_rates(&[from, to])?[..] else { return Err(invalid_shape()) };
                Ok(Self::Ramp { from, to })
            }
            "steps" => parse_rates(&rest.split(',').collect::<Vec<_>>()).map(Self::Steps),
            "burst" => {
                let keys = ["every", "for", "times"];
                let [every, length, times] = parse_params(rest, keys, &invalid_shape())?;
                let every = parse_duration_param(every, BURST_EVERY_MIN..=DURATION_MAX)?;
                let length = parse_duration_param(length, MS..=every.saturating_sub(MS))?;
                let times = parse_number_param(times, "a number", 0.0..=BURST_TIMES_MAX)?;
                Ok(Self::Burst { every, length, times })
            }
            "flash" => {
                let [at, requests] = parse_params(rest, ["at", "requests"], &invalid_shape())?;
                let at = parse_duration_param(at, Duration::ZERO..=DURATION_MAX)?;
                let requests = parse_number_param(requests, "a whole number", 1..=CROWD_MAX)?;
                Ok(Self::Flash { at, requests })
            }
            _ => Err(invalid_shape()),
        }
    }
}

/// Parses a list of rates, of which at least one must be positive.
fn parse_rates(texts: &[&str]) -> Result<Vec<f64>, String> {
    if texts.len() > STEPS_MAX {
        return Err(format!("{} steps are too many; the limit is {STEPS_MAX}", texts.len()));
    }
    let rate = |text: &&str| {
        let rate = text.trim().parse().ok().filter(|rate| (0.0..=RATE_MAX_PER_S).contains(rate));
        let remedy = format!("write requests per second from 0 to {RATE_MAX_PER_S}");
        rate.ok_or_else(|| format!("`{text}` is not a rate; {remedy}"))
    };
    let rates = texts.iter().map(rate).collect::<Result<Vec<f64>, _>>()?;
    if rates.iter().all(|rate| *rate == 0.0) {
        Err("all its rates are zero; give at least one that is not".to_owned())
    } else {
        Ok(rates)
    }
}

/// A key with its value.
type ShapeParam<'a> = (&'static str, &'a str);

/// Parses `key=value,key=value`. Each of `keys` must occur exactly once, and no other key may.
fn parse_params<'a, const N: usize>(
    text: &'a str,
    keys: [&'static str; N],
    invalid_shape: &str,
) -> Result<[ShapeParam<'a>; N], String> {
    let mut found = keys.map(|key| (key, ""));
    for pair in text.split(',') {
        let known = pair.split_once('=').and_then(|(key, value)| {
            let known = found.iter_mut().find(|(known, _)| *known == key.trim())?;
            known.1.is_empty().then(|| known.1 = value.trim())
        });
        known.ok_or(invalid_shape)?;
    }
    match found.iter().find(|(_, value)| value.is_empty()) {
        Some((key, _)) => Err(format!("it lacks {key}=; write {FORMS}")),
        None => Ok(found),
    }
}

fn parse_duration_param(
    (key, text): ShapeParam<'_>,
    bounds: RangeInclusive<Duration>,
) -> Result<Duration, String> {
    let low = show_duration(*bounds.start());
    let high = show_duration(*bounds.end());
    let read = parse_duration(text).ok().filter(|read| bounds.contains(read));
    read.ok_or_else(|| format!("{key}={text}: expected a time from {low} to {high}"))
}

fn parse_number_param<T: FromStr + PartialOrd + fmt::Display>(
    (key, text): ShapeParam<'_>,
    what: &str,
    bounds: RangeInclusive<T>,
) -> Result<T, String> {
    let low = bounds.start();
    let high = bounds.end();
    let read = text.parse().ok().filter(|read| bounds.contains(read));
    read.ok_or_else(|| format!("{key}={text}: expected {what} from {low} to {high}"))
}

/// Formats in the syntax of `--shape`.
impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Constant => f.write_str("constant"),
            Self::Ramp { from, to } => write!(f, "ramp:{from}..{to}"),
            Self::Steps(rates) => {
                let rates: Vec<String> = rates.iter().map(ToString::to_string).collect();
                write!(f, "steps:{}", rates.join(","))
            }
            Self::Burst { every, length, times } => {
                let every = show_duration(*every);
                let length = show_duration(*length);
                write!(f, "burst:every={every},for={length},times={times}")
            }
            Self::Flash { at, requests } => {
                write!(f, "flash:at={},requests={requests}", show_duration(*at))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shape_round_trips_through_text() {
        for text in [
            "constant",
            "ramp:100..500",
            "ramp:0..0.5",
            "steps:100,200,0",
            "burst:every=10s,for=1s,times=5",
            "flash:at=0s,requests=1000",
        ] {
            assert_eq!(text.parse::<Shape>().unwrap().to_string(), text);
        }
        let reordered: Shape = "burst:times=2, for=10ms ,every=1s".parse().unwrap();
        assert_eq!(reordered.to_string(), "burst:every=1s,for=10ms,times=2");
    }

    #[test]
    fn invalid_shapes_are_rejected_with_a_remedy() {
        for (text, wanted) in [
            ("", "ramp:100..500"),
            ("sine", "`sine` is not a shape; write constant, ramp:"),
            ("ramp:5", "ramp:100..500"),
            ("ramp:-1..5", "`-1` is not a rate; write requests per second from 0 to 100000"),
            ("ramp:1..NaN", "`NaN` is not a rate"),
            ("steps:0,0", "all its rates are zero"),
            ("steps:", "`` is not a rate"),
            ("burst:every=10s,for=1s", "it lacks times="),
            ("burst:every=10s,for=10s,times=2", "for=10s: expected a time from 1ms to 9999ms"),
            ("burst:every=1ms,for=1s,times=2", "every=1ms: expected a time from 1s to 24h"),
            ("burst:every=2s,for=1,times=2", "for=1: expected a time from 1ms to 1999ms"),
            ("burst:every=2s,for=1s,times=x", "times=x: expected a number from 0 to 1000"),
            ("burst:every=2s,every=1s,times=2", "is not a shape"),
            ("flash:at=1s,requests=0", "requests=0: expected a whole number from 1 to 100000"),
            ("flash:at=1s,people=5", "is not a shape"),
        ] {
            let message = text.parse::<Shape>().unwrap_err().to_string();
            assert!(message.contains(wanted), "{text}: {message}");
        }
        let many = format!("steps:{}", ["1"; 101].join(","));
        assert_eq!(
            many.parse::<Shape>(),
            Err("101 steps are too many; the limit is 100".to_owned())
        );
    }
}
