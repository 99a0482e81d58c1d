//! Range-checked parsers for flag values (PURE). Errors state what is accepted; clap adds the flag
//! name.

use std::{fmt::Display, ops::RangeInclusive, str::FromStr, time::Duration};

use serde::Serializer;

use crate::units::{parse_duration, parse_size, show_bytes, show_duration};

/// A value parser that clap accepts.
pub trait Parse<T>: Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {}

impl<T, F: Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static> Parse<T> for F {}

/// A parser that rejects values outside `bounds`.
fn within<T: PartialOrd + Clone + Send + Sync + 'static>(
    bounds: RangeInclusive<T>,
    read: fn(&str) -> Result<T, String>,
    show: fn(&T) -> String,
) -> impl Parse<T> {
    move |text| {
        let low = show(bounds.start());
        let high = show(bounds.end());
        let value = Some(read(text)?).filter(|value| bounds.contains(value));
        value.ok_or_else(|| format!("must lie between {low} and {high}"))
    }
}

/// A whole number.
pub fn whole<T>(bounds: RangeInclusive<T>) -> impl Parse<T>
where
    T: FromStr + PartialOrd + Display + Clone + Send + Sync + 'static,
{
    within(bounds, |text| text.parse().map_err(|_| "must be a whole number".into()), T::to_string)
}

/// A number with decimals.
pub fn real(bounds: RangeInclusive<f64>) -> impl Parse<f64> {
    within(bounds, |text| text.parse().map_err(|_| "must be a number".into()), f64::to_string)
}

/// A duration with a unit.
pub fn time(bounds: RangeInclusive<Duration>) -> impl Parse<Duration> {
    within(bounds, parse_duration, |time| show_duration(*time))
}

/// A size in bytes.
pub fn size(bounds: RangeInclusive<u64>) -> impl Parse<u64> {
    within(bounds, parse_size, |bytes| show_bytes(*bytes))
}

/// Serialises a duration as milliseconds, and `None` as null.
pub fn ms<S: Serializer, T: Copy + Into<Option<Duration>>>(
    time: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let time: Option<Duration> = (*time).into();
    match time {
        Some(time) => serializer.serialize_u64(crate::units::ms(time)),
        None => serializer.serialize_none(),
    }
}
