//! PURE. The settings for what a site caches, under which key, and for how long.
//!
//! Invariant: every default leaves HTTP's behaviour unchanged.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::errors::InvalidSetting;
use super::query::QueryConfig;

/// Longest lifetime that a site may set, in seconds: ten years.
pub(crate) const TTL_S_MAX: u64 = 10 * 366 * 86_400;

/// The parts of a request, besides the path, that belong to the cache key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct KeyConfig {
    /// Query parameters in the cache key: `"all"`, `"none"`, or a list of names.
    pub query: QueryConfig,
    /// Query parameters to leave out; `*` matches any text, and `@tracking` those of campaigns.
    pub ignore: Vec<String>,
    /// Ignore the order of query parameters.
    pub sort: bool,
    /// Never send the parameters outside the cache key with a request that uses the cache.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strip: bool,
    /// Request headers in the cache key.
    pub headers: Vec<String>,
    /// Cookies in the cache key.
    pub cookies: Vec<String>,
    /// Cache `http` and `https` separately.
    pub scheme: bool,
}

/// How long responses are fresh, and how long they may be served stale, in seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TtlConfig {
    /// Lifetime if the origin states none.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub default_s: Option<u64>,
    /// Lifetime of successes and redirects, whatever the origin states.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub forced_s: Option<u64>,
    /// Shortest lifetime of responses to requests without credentials, 404 and 410 included.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub min_s: Option<u64>,
    /// Longest lifetime that the origin can state, except with `immutable`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub max_s: Option<u64>,
    /// Lifetimes by status, such as `404` or `5xx`, if the origin states none.
    #[serde(deserialize_with = "amounts::seconds")]
    pub negative_s: BTreeMap<String, u64>,
    /// `stale-while-revalidate` if the origin does not send it.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub stale_while_revalidate_s: Option<u64>,
    /// `stale-if-error` if the origin does not send it.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub stale_if_error_s: Option<u64>,
    /// Whether responses with `s-maxage` may be served stale, which RFC 9111 forbids.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stale_despite_s_maxage: bool,
    /// How long a request waits for the origin before it gets the copy that `stale-if-error`
    /// allows.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::millis")]
    pub stale_after_ms: Option<u64>,
}

impl TtlConfig {
    /// Fills in a path rule's unset `min_s` and stale settings from its site.
    pub(crate) fn with_stale_settings(self, site: &Self) -> Self {
        Self {
            min_s: self.min_s.or(site.min_s),
            stale_while_revalidate_s: self
                .stale_while_revalidate_s
                .or(site.stale_while_revalidate_s),
            stale_if_error_s: self.stale_if_error_s.or(site.stale_if_error_s),
            stale_despite_s_maxage: self.stale_despite_s_maxage || site.stale_despite_s_maxage,
            stale_after_ms: self.stale_after_ms.or(site.stale_after_ms),
            ..self
        }
    }
}

/// How a response with `Set-Cookie` is handled.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Deserialize, JsonSchema, Serialize,
)]
#[serde(rename_all = "lowercase")]
pub enum SetCookie {
    /// It is not cached.
    #[default]
    Pass,
    /// It is cached without its cookies, if nothing else forbids that.
    Strip,
    /// It is cached with its cookies, which all clients then receive.
    Store,
}

/// Which large objects of a site are stored in parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum InParts {
    /// None: a range request fills the whole object.
    Off,
    /// Objects whose first request is a range request.
    #[default]
    Ranges,
    /// All: several nodes that need an object at once each fill some of its parts.
    All,
}

/// Checks the lifetimes of errors by status.
pub(crate) fn check_negative(config: &BTreeMap<String, u64>) -> Result<(), InvalidSetting> {
    const WRITE: &str = "write statuses from 400 on, \"404\" or \"5xx\", and seconds";
    let is_status = |text: &str| match text {
        "4xx" | "5xx" => true,
        _ => text.len() == 3 && text.parse().is_ok_and(|status: u16| (400..600).contains(&status)),
    };
    match config.iter().find(|(text, seconds)| !is_status(text) || **seconds > TTL_S_MAX) {
        Some((text, seconds)) => Err((format!("{text} = {seconds}"), WRITE)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;
    use crate::config::rules::CachingRules;

    #[test]
    fn negative_ttl_applies_only_to_error_statuses() {
        let read = |text: &str| {
            let negative_ttl_s = [(text.to_owned(), 5)].into();
            check_negative(&negative_ttl_s)?;
            Ok::<_, InvalidSetting>(CachingRules { negative_ttl_s, ..CachingRules::default() })
        };
        let default_ttl_s = |rules: &CachingRules, status| rules.for_status(status).default_ttl_s;
        assert_eq!(default_ttl_s(&read("404").unwrap(), StatusCode::NOT_FOUND), Some(5));
        assert_eq!(default_ttl_s(&read("404").unwrap(), StatusCode::GONE), None);
        let both = [("5xx".to_owned(), 1), ("503".to_owned(), 9)].into();
        let both = CachingRules { negative_ttl_s: both, ..CachingRules::default() };
        assert_eq!(default_ttl_s(&both, StatusCode::SERVICE_UNAVAILABLE), Some(9));
        assert_eq!(default_ttl_s(&both, StatusCode::BAD_GATEWAY), Some(1));
        for wrong in ["200", "3xx", "xx", "4xxx", "", "999"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
