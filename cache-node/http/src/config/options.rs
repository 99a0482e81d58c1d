//! PURE. A site's optional settings as configured: cache keys, lifetimes, header changes, path
//! rules.
//!
//! Invariants: every default leaves HTTP's behaviour unchanged. Settings that are ambiguous or
//! could break a message are refused. An error has the invalid value and what to write instead.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::path_rules::PathConfig;
pub use super::query::{QueryConfig, QueryKeyword};

use super::amounts;

use super::void_patterns::unescape_path;
use crate::message::hop::may_change;
use crate::uri::pattern::PathPattern;
use crate::uri::target;

/// Most entries of any list in a site.
pub(crate) const LIST_MAX: usize = 64;
/// Longest pattern or prefix of a path, in bytes.
const PATTERN_BYTES_MAX: usize = 1_024;
/// Longest lifetime that a site may set, in seconds: ten years.
pub(crate) const TTL_S_MAX: u64 = 10 * 366 * 86_400;

/// Describes the valid values of `health`, for error messages.
pub(crate) const HEALTH_FORM: &str = "write failures of 1 to 1000, retry_ms and every_ms of 100 to \
                                      600000, and a path that begins with '/'";

/// An invalid value, and what to write instead.
pub(crate) type InvalidSetting = (String, &'static str);

/// The parts of a request, besides the path, that belong to the cache key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct KeyConfig {
    /// Query parameters in the cache key: `"all"`, `"none"`, or a list of names.
    pub query: QueryConfig,
    /// Query parameters to leave out; `*` matches any text.
    pub ignore: Vec<String>,
    /// Ignore the order of query parameters.
    pub sort: bool,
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

/// Headers to set and to remove.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct HeadersConfig {
    /// Headers to set, replacing existing ones.
    pub set: BTreeMap<String, String>,
    /// Headers to remove.
    pub remove: Vec<String>,
}

/// When an origin is considered down, if the site has several. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct HealthConfig {
    /// Consecutive failures after which an origin is marked down and tried last.
    pub failures: u32,
    /// How long an origin stays marked down.
    #[serde(deserialize_with = "amounts::millis")]
    pub retry_ms: u64,
    /// Path for active checks. No response, or a status of 500 or more, marks the origin down; any
    /// other status marks it up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Interval of active checks.
    #[serde(deserialize_with = "amounts::millis")]
    pub every_ms: u64,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self { failures: 3, retry_ms: 10_000, path: None, every_ms: 5_000 }
    }
}

/// Validated header changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderEdits {
    pub(crate) set: Vec<(HeaderName, HeaderValue)>,
    pub(crate) remove: Vec<HeaderName>,
    /// Lines that are added beside those of the same name.
    pub(crate) append: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderEdits {
    /// Applies the changes.
    pub fn apply(&self, headers: &mut HeaderMap) {
        self.apply_selected(headers, |_, _| true);
    }

    /// Applies the changes to a response. An error gets no lifetime that is meant for content.
    pub fn apply_to_response(&self, status: StatusCode, headers: &mut HeaderMap) {
        let is_error = status.is_client_error() || status.is_server_error();
        self.apply_selected(headers, |name, value| !(is_error && grants_lifetime(name, value)));
    }

    fn apply_selected(
        &self,
        headers: &mut HeaderMap,
        is_set: impl Fn(&HeaderName, &HeaderValue) -> bool,
    ) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in self.set.iter().filter(|(name, value)| is_set(name, value)) {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.append {
            headers.append(name, value.clone());
        }
    }

    /// Whether a header is set that `other` does not set to the same value.
    pub(crate) fn sets_more_than(&self, other: &Self) -> bool {
        self.set.iter().any(|line| !other.set.contains(line))
    }

    /// The headers that are set or removed.
    pub(crate) fn names(&self) -> impl Iterator<Item = &HeaderName> {
        self.set.iter().map(|(name, _)| name).chain(&self.remove)
    }

    /// Whether the header is set or removed, so that its original value is never sent.
    pub(crate) fn changes(&self, name: &HeaderName) -> bool {
        self.names().any(|changed| changed == name)
    }

    /// The headers that are set or removed, unless `other` changes them in the same way.
    pub(crate) fn list_differences(&self, other: &Self) -> impl Iterator<Item = &HeaderName> {
        let is_same = |name| other.changes(name) && other.find_value(name) == self.find_value(name);
        self.names().filter(move |name| !is_same(name))
    }

    fn find_value(&self, name: &HeaderName) -> Option<&HeaderValue> {
        self.set.iter().find(|(set, _)| set == name).map(|(_, value)| value)
    }

    /// Removes a header, whatever was to happen to it.
    pub(crate) fn add_removal(&mut self, name: &HeaderName) {
        self.set.retain(|(set, _)| set != name);
        if !self.changes(name) {
            self.remove.push(name.clone());
        }
    }
}

/// Whether a response header lets browsers or other caches keep the response.
fn grants_lifetime(name: &HeaderName, value: &HeaderValue) -> bool {
    let (name, value) = (name.as_str(), value.to_str().unwrap_or_default().to_ascii_lowercase());
    let is_for_caches = name.ends_with("cache-control")
        || matches!(name, "edge-control" | "expires" | "surrogate-control" | "x-accel-expires");
    is_for_caches
        && !value.contains("no-store")
        && (value.contains(|it| matches!(it, '1'..='9'))
            || value.contains("immutable")
            || value.contains("public"))
}

/// Parses a list of at most `max` entries. For errors, `entries` names the entries and `remedy`
/// says what to write instead.
pub(crate) fn read_list<T>(
    list: &[String],
    (max, entries): (usize, &str),
    remedy: &'static str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, InvalidSetting> {
    if list.len() > max {
        return Err((format!("{} {entries}", list.len()), remedy));
    }
    list.iter().map(|entry| read(entry).ok_or_else(|| (entry.clone(), remedy))).collect()
}

pub(crate) fn header_name(name: &str) -> Option<HeaderName> {
    name.to_ascii_lowercase().parse().ok()
}

pub(crate) fn read_edits(config: &HeadersConfig) -> Result<HeaderEdits, InvalidSetting> {
    const WRITE: &str = "write names of headers that neither frame messages, nor belong to one \
                         connection, nor say which range or version is meant, at most 64";
    const WRITE_HOST: &str =
        "to choose the Host that the origin gets, write origin_host, or host_header = \"client\"";
    const WRITE_VALUE: &str =
        "write the value of this header without line breaks or other control characters";
    let name = |text: &String| {
        let name = header_name(text).filter(may_change);
        let is_host = text.eq_ignore_ascii_case("host");
        name.ok_or_else(|| (text.clone(), if is_host { WRITE_HOST } else { WRITE }))
    };
    if config.set.len() + config.remove.len() > LIST_MAX {
        return Err((format!("{} headers", config.set.len() + config.remove.len()), WRITE));
    }
    let mut edits = HeaderEdits::default();
    for (text, value) in &config.set {
        // The value itself may be a credential for the origin.
        let invalid = |_| (format!("set.{text} = (not shown)"), WRITE_VALUE);
        let value = HeaderValue::from_str(value).map_err(invalid)?;
        edits.set.push((name(text)?, value));
    }
    edits.remove = config.remove.iter().map(name).collect::<Result<_, _>>()?;
    Ok(edits)
}

pub(crate) fn read_tags(names: &[String]) -> Result<Vec<HeaderName>, InvalidSetting> {
    read_list(names, (8, "names"), "write at most 8 names of response headers", header_name)
}

pub(crate) fn read_methods(names: &[String]) -> Result<Vec<Method>, InvalidSetting> {
    const WRITE: &str = "write methods such as \"GET\", at most 64; CONNECT and TRACE are refused";
    read_list(names, (LIST_MAX, "methods"), WRITE, |name| {
        // Methods are case-sensitive, and all common ones are in upper case.
        let method = name.trim().to_ascii_uppercase().parse().ok();
        method.filter(|method| ![Method::CONNECT, Method::TRACE].contains(method))
    })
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

pub(crate) fn read_paths(config: &PathConfig) -> Result<PathPattern, InvalidSetting> {
    const WRITE: &str = "give each path rule a prefix or a glob that begins with '/'";
    const WRITE_NO_QUERY: &str = "path rules do not see the query, and only '*' in a glob is \
                                  special: remove '?' and '#', or write %3F and %23 for them";
    let (text, paths): (_, fn(String) -> PathPattern) = match (&config.prefix, &config.glob) {
        (Some(prefix), None) => (prefix, PathPattern::Prefix),
        (None, Some(glob)) => (glob, PathPattern::Glob),
        _ => return Err(("both or none".to_owned(), WRITE)),
    };
    let is_valid = text.starts_with('/') || (text.starts_with('*') && config.glob.is_some());
    if !is_valid || text.len() > PATTERN_BYTES_MAX {
        return Err((text.clone(), WRITE));
    }
    if text.contains(['?', '#']) {
        return Err((text.clone(), WRITE_NO_QUERY));
    }
    let text = unescape_path(text, config.prefix.is_some());
    // Request paths are normalised the same way before they are compared.
    Ok(paths(target::normalize(&text.replace(' ', "%20")).into_owned()))
}

pub(crate) fn check_health(config: &HealthConfig) -> Result<(), InvalidSetting> {
    let is_target = |path: &&String| {
        path.starts_with('/')
            && path.len() <= PATTERN_BYTES_MAX
            && path.parse::<http::Uri>().is_ok()
    };
    match config.path.as_ref().filter(|path| !is_target(path)) {
        Some(wrong) => Err((wrong.clone(), HEALTH_FORM)),
        None => Ok(()),
    }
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

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;
    use crate::config::rules::CachingRules;

    #[test]
    fn header_edits_that_break_a_message_are_refused() {
        let set = |name: &str, value: &str| HeadersConfig {
            set: [(name.to_owned(), value.to_owned())].into(),
            remove: vec![],
        };
        assert!(read_edits(&set("X-A", "b c")).is_ok());
        for (name, value) in [
            ("Content-Length", "1"),
            ("transfer-encoding", "x"),
            ("Range", "bytes=0-1"),
            ("If-None-Match", "*"),
            ("a b", "x"),
            ("x", "a\r\nb: c"),
        ] {
            assert!(read_edits(&set(name, value)).is_err(), "{name}: {value:?}");
        }
        let mut headers = HeaderMap::new();
        headers.insert("x-a", HeaderValue::from_static("old"));
        headers.insert("server", HeaderValue::from_static("old"));
        let mut config = set("X-A", "new");
        config.remove.push("Server".to_owned());
        read_edits(&config).unwrap().apply(&mut headers);
        assert_eq!((&headers["x-a"], headers.len()), (&HeaderValue::from_static("new"), 1));
    }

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

    #[test]
    fn a_path_rule_has_one_pattern() {
        let rule = |prefix: Option<&str>, glob: Option<&str>| {
            let owned = |text: &str| text.to_owned();
            read_paths(&PathConfig {
                prefix: prefix.map(owned),
                glob: glob.map(owned),
                ..PathConfig::default()
            })
        };
        assert!(rule(Some("/a/"), None).unwrap().matches("/a/b"));
        assert!(rule(None, Some("*.iso")).unwrap().matches("/a/b.iso"));
        for wrong in [rule(None, None), rule(Some("/a"), Some("/b")), rule(Some("a"), None)] {
            assert!(wrong.is_err());
        }
    }
}
