//! PURE. Times and sizes in the settings of sites: a number in the unit given by the suffix of the
//! setting's name (`_s`, `_ms`, `_bytes`), or a string with an explicit unit, such as "5min" or
//! "1GiB".
//!
//! Every such setting names one of the functions here in `deserialize_with`; a test finds those
//! that do not.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, Error, Unexpected, Visitor};
use shoal_proto::units::{parse_duration, parse_size};

/// The largest number up to which floats are exact.
const EXACT_FLOAT_MAX: f64 = 9_007_199_254_740_992.0;

/// Whether the setting with this name is a time or a size, and therefore accepts a unit.
pub(crate) fn takes_unit(key: &str) -> bool {
    let is_count = ["requests_per_s", "misses_per_s"].contains(&key);
    !is_count && ["_s", "_ms", "_bytes"].iter().any(|end| key.ends_with(end))
}

/// The unit of a setting.
pub(crate) trait Unit {
    /// The format, for messages.
    const EXPECTED: &'static str;
    /// Parses a text; `None` if it is not a whole number of the unit.
    fn parse(text: &str) -> Option<u64>;
}

/// Whole seconds.
pub(crate) struct Seconds;
/// Milliseconds.
pub(crate) struct Millis;
/// Bytes.
pub(crate) struct Bytes;

impl Unit for Seconds {
    const EXPECTED: &'static str = "whole seconds such as 300, or a text such as \"5min\"";

    fn parse(text: &str) -> Option<u64> {
        parse_duration(text).filter(|time| time.subsec_nanos() == 0).map(|time| time.as_secs())
    }
}

impl Unit for Millis {
    const EXPECTED: &'static str = "milliseconds such as 3000, or a text such as \"3s\"";

    fn parse(text: &str) -> Option<u64> {
        parse_duration(text).and_then(|time| u64::try_from(time.as_millis()).ok())
    }
}

impl Unit for Bytes {
    const EXPECTED: &'static str = "bytes such as 1048576, or a text such as \"1GiB\"";

    fn parse(text: &str) -> Option<u64> {
        parse_size(text)
    }
}

/// The types of settings that contain amounts.
pub(crate) trait AmountSetting<U>: Sized {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;
}

impl<U: Unit> AmountSetting<U> for u64 {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Amount::<U>::deserialize(from).map(|amount| amount.0)
    }
}

impl<U: Unit> AmountSetting<U> for Option<u64> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Option::<Amount<U>>::deserialize(from).map(|amount| amount.map(|amount| amount.0))
    }
}

impl<U: Unit> AmountSetting<U> for BTreeMap<String, u64> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let amounts = BTreeMap::<String, Amount<U>>::deserialize(from)?;
        Ok(amounts.into_iter().map(|(name, amount)| (name, amount.0)).collect())
    }
}

/// Reads a setting in seconds.
pub(crate) fn seconds<'de, D: Deserializer<'de>, T: AmountSetting<Seconds>>(
    from: D,
) -> Result<T, D::Error> {
    T::read(from)
}

/// Reads a setting in milliseconds.
pub(crate) fn millis<'de, D: Deserializer<'de>, T: AmountSetting<Millis>>(
    from: D,
) -> Result<T, D::Error> {
    T::read(from)
}

/// Reads a setting in bytes.
pub(crate) fn bytes<'de, D: Deserializer<'de>, T: AmountSetting<Bytes>>(
    from: D,
) -> Result<T, D::Error> {
    T::read(from)
}

struct Amount<U>(u64, PhantomData<U>);

impl<'de, U: Unit> Deserialize<'de> for Amount<U> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(AmountVisitor(PhantomData))
    }
}

struct AmountVisitor<U>(PhantomData<U>);

impl<U: Unit> Visitor<'_> for AmountVisitor<U> {
    type Value = Amount<U>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(U::EXPECTED)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        Ok(Amount(number, PhantomData))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
        let read = u64::try_from(number);
        let read = read.map_err(|_| E::invalid_value(Unexpected::Signed(number), &self))?;
        self.visit_u64(read)
    }

    /// Accepts whole floats: some programs write all numbers with a decimal point.
    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        if number.fract() != 0.0 || !(0.0..=EXACT_FLOAT_MAX).contains(&number) {
            return Err(E::invalid_value(Unexpected::Float(number), &self));
        }
        self.visit_u64(number as u64)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        // A number in quotes has the setting's unit.
        let read = text.trim().parse().ok().or_else(|| U::parse(text));
        let read = read.ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))?;
        self.visit_u64(read)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value, json};

    use crate::config::site_config::SiteConfig;

    fn site(change: impl FnOnce(&mut Value)) -> Result<Value, String> {
        let mut site = json!({ "name": "a", "hosts": ["a"], "origin": "http://a" });
        change(&mut site);
        let read: SiteConfig = serde_json::from_value(site).map_err(|error| error.to_string())?;
        Ok(serde_json::to_value(read).unwrap())
    }

    /// The paths of all amounts in a site.
    fn amounts(keys: &Map<String, Value>, path: &str, found: &mut Vec<String>) {
        for (key, value) in keys {
            let path = format!("{path}/{key}");
            match value {
                Value::Object(below) if !key.ends_with("_s") => amounts(below, &path, found),
                _ if ["_s", "_ms", "_bytes"].iter().any(|end| key.ends_with(end)) => {
                    found.push(path);
                }
                _ => {}
            }
        }
    }

    #[test]
    fn every_time_and_size_of_a_site_may_have_a_unit() {
        let ttl = json!({
            "default_s": 1, "forced_s": 1, "stale_while_revalidate_s": 1, "stale_if_error_s": 1,
        });
        let whole = site(|site| site["ttl"] = ttl).unwrap();
        let mut paths = Vec::new();
        amounts(whole.as_object().unwrap(), "", &mut paths);
        assert!(paths.len() >= 13, "{paths:?}");
        for path in paths.iter().filter(|path| !path.ends_with("/negative_s")) {
            let (text, number) = match path.rsplit('_').next().unwrap() {
                "s" => ("5min", 300),
                "ms" => ("5min", 300_000),
                _ => ("1GiB", 1 << 30),
            };
            for (written, expected) in
                [(json!(text), number), (json!(7), 7), (json!("7"), 7), (json!(7.0), 7)]
            {
                let mut changed = whole.clone();
                *changed.pointer_mut(path).unwrap() = written.clone();
                let read =
                    site(|site| *site = changed).unwrap_or_else(|error| panic!("{path}: {error}"));
                assert_eq!(read.pointer(path), Some(&json!(expected)), "{path} = {written}");
            }
        }
        let negative =
            site(|site| site["ttl"] = json!({ "negative_s": { "404": "1min", "5xx": 2 }}));
        assert_eq!(negative.unwrap()["ttl"]["negative_s"], json!({ "404": 60, "5xx": 2 }));
    }

    #[test]
    fn invalid_amount_error_shows_the_expected_format() {
        for (key, value, expected) in [
            ("connect_timeout_ms", json!("3 parsecs"), "milliseconds such as 3000"),
            ("connect_timeout_ms", json!(-1), "milliseconds such as 3000"),
            ("connect_timeout_ms", json!("1GiB"), "or a text such as \"3s\""),
            ("max_object_bytes", json!(true), "or a text such as \"1GiB\""),
            ("ttl", json!({ "default_s": "500ms" }), "whole seconds such as 300"),
            ("ttl", json!({ "default_s": 1.5 }), "whole seconds such as 300"),
        ] {
            let error = site(|site| site[key] = value).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
