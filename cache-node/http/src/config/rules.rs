//! PURE. A site's choices where HTTP's caching rules allow several behaviours.
//!
//! Invariant: every default is what the RFCs recommend, or else the safe choice.

use std::borrow::Cow;
use std::collections::BTreeMap;

use http::{HeaderName, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cache_options::SetCookie;
use super::errors::InvalidSetting;
use super::lists::{header_name, read_list};

/// Most targeted fields of a site.
const TARGETED_MAX: usize = 8;

/// The default targeted fields in order of precedence (RFC 9213 section 2.2): Shoal's own, the
/// standard CDN field, and the field of the W3C's Edge Architecture, which many origins still send.
pub(crate) const TARGETED: [&str; 3] =
    ["shoal-cache-control", "cdn-cache-control", SURROGATE_CONTROL];

/// The default headers with tags.
const TAGS: [&str; 2] = ["surrogate-key", "cache-tag"];

/// The header with a surrogate's cache directives.
pub(crate) const SURROGATE_CONTROL: &str = "surrogate-control";

/// How an `Age` header that is not a single number is treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum UnclearAge {
    /// The first member of a list is used, and a malformed value ignored (RFC 9111 section 5.1).
    #[default]
    Ignore,
    /// The response is considered stale, as by caches under RFC 7234.
    Stale,
}

/// The `Cache-Control` directives of clients (RFC 9111 section 5.2.1) that are honoured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientDirectives {
    /// None.
    Ignore,
    /// Only those that cost the origin nothing: `only-if-cached` and `max-stale`.
    #[default]
    Safe,
    /// Also `no-cache`, `no-store`, `max-age` and `min-fresh`, by which any client can send every
    /// request to the origin.
    All,
}

/// How the lifetime of a response is determined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LifetimeMode {
    /// As the origin states it.
    #[default]
    Stated,
    /// As the origin states it. A response without a lifetime is stored for all nodes, and
    /// confirmed by the origin for each use (see [`crate::caching::freshness::is_confirmed_per_use`]).
    Confirmed,
    /// The URL names the content's digest: it never changes.
    Immutable,
}

/// A site's caching rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachingRules {
    /// Targeted fields; the first that is present and well-formed applies.
    pub targeted: Vec<HeaderName>,
    /// How a malformed `Age` is treated.
    pub unclear_age: UnclearAge,
    /// The client directives that are honoured.
    pub client_directives: ClientDirectives,
    /// Lifetime in seconds if the origin states none; applies to the heuristically cacheable
    /// statuses of RFC 9110 section 15.1.
    pub default_ttl_s: Option<u64>,
    /// The path is that of a file, so a page in its place gets no default lifetime.
    pub is_for_files: bool,
    /// Replaces the default lifetime for a download at such a path, which is often for one use or for
    /// some addresses.
    pub download_ttl_s: Option<u64>,
    /// Lifetime in seconds of a style, script or font that the origin wants validated for each use. It
    /// applies only together with a default lifetime.
    pub no_cache_ttl_s: Option<u64>,
    /// Lifetime in seconds, whatever the origin states.
    pub forced_ttl_s: Option<u64>,
    /// Lifetimes of errors in seconds by status or class, such as `5xx`, if the origin states none.
    pub negative_ttl_s: BTreeMap<String, u64>,
    /// Whether the lifetime of a `404` applies whatever the origin states. An origin that marks everything
    /// as private to the site's own account does so for missing content too.
    pub forces_not_found: bool,
    /// `stale-while-revalidate` in seconds, if the origin does not send it.
    pub stale_while_revalidate_s: Option<u64>,
    /// `stale-if-error` in seconds, if the origin does not send it.
    pub stale_if_error_s: Option<u64>,
    /// Whether responses with `s-maxage` may be served stale.
    pub stale_despite_s_maxage: bool,
    /// How responses with `Set-Cookie` are handled.
    pub set_cookie: SetCookie,
    /// Response headers that contain tags.
    pub tags: Vec<HeaderName>,
    /// How lifetimes are determined.
    pub lifetimes: LifetimeMode,
}

impl Default for CachingRules {
    fn default() -> Self {
        Self {
            targeted: TARGETED.into_iter().map(HeaderName::from_static).collect(),
            unclear_age: UnclearAge::default(),
            client_directives: ClientDirectives::default(),
            default_ttl_s: None,
            is_for_files: false,
            download_ttl_s: None,
            no_cache_ttl_s: None,
            forced_ttl_s: None,
            negative_ttl_s: BTreeMap::new(),
            forces_not_found: false,
            stale_while_revalidate_s: None,
            stale_if_error_s: None,
            stale_despite_s_maxage: false,
            set_cookie: SetCookie::default(),
            tags: TAGS.into_iter().map(HeaderName::from_static).collect(),
            lifetimes: LifetimeMode::default(),
        }
    }
}

/// The default for [`CachingRules::targeted`] as configured.
pub(crate) fn targeted() -> Vec<String> {
    TARGETED.into_iter().map(str::to_owned).collect()
}

/// The default for [`CachingRules::tags`] as configured.
pub(crate) fn tags() -> Vec<String> {
    TAGS.into_iter().map(str::to_owned).collect()
}

/// Validates the configured field names.
pub(crate) fn read_targeted(names: &[String]) -> Result<Vec<HeaderName>, InvalidSetting> {
    const WRITE: &str = "name at most 8 response fields other than Cache-Control";
    let read = |name: &str| header_name(name).filter(|name| name != http::header::CACHE_CONTROL);
    read_list(names, TARGETED_MAX, "names", WRITE, read)
}

impl CachingRules {
    /// The rules for responses with this status. Errors have their own lifetimes. Redirects and
    /// other statuses without heuristic freshness get no default lifetime, since a `Location` may
    /// be signed for one client.
    pub fn for_status(&self, status: StatusCode) -> Cow<'_, Self> {
        let timed = self.default_ttl_s.or(self.forced_ttl_s).is_some();
        let error = status.is_client_error() || status.is_server_error();
        if !error && self.default_ttl_s.is_some() && !is_heuristically_cacheable(status) {
            return Cow::Owned(Self { default_ttl_s: None, ..self.clone() });
        }
        if !error || (!timed && self.negative_ttl_s.is_empty()) {
            return Cow::Borrowed(self);
        }
        let class = format!("{}xx", status.as_u16() / 100);
        let class_ttl = || self.negative_ttl_s.get(&class);
        let default_ttl_s = self.negative_ttl_s.get(status.as_str()).or_else(class_ttl).copied();
        let is_forced = self.forces_not_found && status == StatusCode::NOT_FOUND;
        let forced_ttl_s = if is_forced { default_ttl_s } else { None };
        Cow::Owned(Self { default_ttl_s, forced_ttl_s, is_for_files: false, ..self.clone() })
    }

    /// Whether `Surrogate-Control` is honoured, which is announced to origins.
    pub fn is_surrogate(&self) -> bool {
        self.targeted.iter().any(|name| name == SURROGATE_CONTROL)
    }
}

/// The successes and redirects listed in RFC 9110 section 15.1.
fn is_heuristically_cacheable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200 | 203 | 204 | 206 | 300 | 301 | 308)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_error_with_a_forced_lifetime_is_404() {
        let negative_ttl_s = [("4xx".to_owned(), 5)].into();
        let rules =
            CachingRules { negative_ttl_s, forces_not_found: true, ..CachingRules::default() };
        assert_eq!(rules.for_status(StatusCode::NOT_FOUND).forced_ttl_s, Some(5));
        assert_eq!(rules.for_status(StatusCode::FORBIDDEN).forced_ttl_s, None);
    }

    #[test]
    fn a_default_lifetime_is_for_heuristically_cacheable_statuses() {
        let rules = CachingRules {
            default_ttl_s: Some(60),
            forced_ttl_s: Some(9),
            ..CachingRules::default()
        };
        for (status, default) in [
            (200, Some(60)),
            (203, Some(60)),
            (204, Some(60)),
            (300, Some(60)),
            (301, Some(60)),
            (308, Some(60)),
            (201, None),
            (202, None),
            (205, None),
            (299, None),
            (302, None),
            (303, None),
            (307, None),
            (404, None),
            (503, None),
        ] {
            let of_status = rules.for_status(StatusCode::from_u16(status).unwrap());
            assert_eq!(of_status.default_ttl_s, default, "{status}");
            let error = status >= 400;
            assert_eq!(of_status.forced_ttl_s, if error { None } else { Some(9) }, "{status}");
        }
    }

    #[test]
    fn a_list_of_targeted_fields_is_read_whole_or_refused() {
        let read = |names: &[&str]| {
            read_targeted(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
                .map_err(|(wrong, _)| wrong)
        };
        assert_eq!(read(&["X-My-Cache-Control"]).unwrap(), ["x-my-cache-control"]);
        assert_eq!(read(&[]), Ok(vec![]));
        assert_eq!(read(&["a", "b c"]), Err("b c".to_owned()));
        assert_eq!(read(&["Cache-Control"]), Err("Cache-Control".to_owned()));
        assert!(read(&["a"; TARGETED_MAX + 1]).is_err());
        assert_eq!(read_targeted(&targeted()).unwrap(), CachingRules::default().targeted);
    }
}
