//! The caching terms of a site and of a page. The generator draws what the terms mean, and the origin
//! spells them as headers. The oracle reads the meaning, so it cannot share a parser's mistake.

use std::time::Duration;

use serde_json::{Value, json};

use super::log::has_session;
use crate::wire::{HeaderLines, WireRequest};

/// A lifetime or stale window that no run outlasts, in seconds.
pub(super) const LONG_S: u64 = 600;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SiteTerms {
    pub(super) default_s: Option<u64>,
    pub(super) forced_s: Option<u64>,
    /// The lifetime of a 404.
    pub(super) negative_s: Option<u64>,
    pub(super) while_revalidating_s: Option<u64>,
    pub(super) if_error_s: Option<u64>,
    pub(super) stale_despite_s_maxage: bool,
    pub(super) client_directives: &'static str,
    /// Reads lose all cookies except `lang`.
    pub(super) removes_cookies: bool,
    pub(super) sends_address: bool,
}

impl SiteTerms {
    /// The site's keys, except its name, hosts and origin.
    pub(super) fn to_site(self) -> Value {
        let mut site = json!({
            "client_directives": self.client_directives,
            "key": { "ignore": ["utm_*"] },
            "ttl": {
                "default_s": self.default_s,
                "forced_s": self.forced_s,
                "negative_s": self.negative_s.map(|seconds| json!({ "404": seconds })),
                "stale_while_revalidate_s": self.while_revalidating_s,
                "stale_if_error_s": self.if_error_s,
                "stale_despite_s_maxage": self.stale_despite_s_maxage,
            },
        });
        site["ttl"].as_object_mut().unwrap().retain(|_, value| !value.is_null());
        if self.removes_cookies {
            site["cookies"] = json!({ "keep": ["lang"] });
        }
        if self.sends_address {
            site["forwarded"] = json!({ "send": "x-forwarded", "shared_address": true });
        }
        site
    }

    /// The value of a client's directive, if the site honours it; 0 if it has no value.
    pub(super) fn read_directive(self, request: &WireRequest, name: &str) -> Option<Duration> {
        let is_safe = ["max-stale", "only-if-cached"].contains(&name);
        let is_honoured =
            self.client_directives == "all" || (self.client_directives == "safe" && is_safe);
        let seconds = find_seconds(&request.headers, "cache-control", name)?;
        is_honoured.then_some(Duration::from_secs(seconds))
    }

    /// Whether the client accepts a copy with that age and lifetime.
    pub(super) fn meets_demands(
        self,
        request: &WireRequest,
        age: Duration,
        lifetime: Duration,
    ) -> bool {
        let read = |name| self.read_directive(request, name);
        read("no-cache").or(read("no-store")).is_none()
            && read("max-age").is_none_or(|most| age <= most)
            && read("min-fresh").is_none_or(|least| age + least <= lifetime)
    }

    /// Whether the client may refuse a fresh copy.
    pub(super) fn is_demanding(self, request: &WireRequest) -> bool {
        let names = ["no-cache", "no-store", "max-age", "min-fresh"];
        names.iter().any(|name| self.read_directive(request, name).is_some())
    }
}

/// The seconds of a directive in that header; 0 if it has no value.
pub(super) fn find_seconds(headers: &HeaderLines, header: &str, name: &str) -> Option<u64> {
    let text = headers.join(header)?.to_lowercase();
    let mut pairs = text.split(',').map(|it| it.split_once('=').unwrap_or((it, "0")));
    pairs.find(|(own, _)| own.trim() == name)?.1.parse().ok()
}

/// Where a page states its lifetime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LifetimeField {
    #[default]
    MaxAge,
    SharedMaxAge,
    Expires,
    /// A header that replaces `Cache-Control`.
    Targeted(&'static str),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OriginGzip {
    #[default]
    Never,
    /// Like a file that was compressed in advance: with `Vary`, and with ranges.
    WithVary,
    WithoutVary,
    /// Like nginx by default: with `Vary`, but not for requests with `Via`.
    UnlessProxied,
    /// With `Vary`, but ranges are plain.
    UnlessRanged,
    /// Like Caddy: with `Vary`, and a range of the plain bytes is compressed while it is sent.
    /// The entity-tag of a compressed `200` ends in `-gzip`, but that of its `304` does not.
    EachRange,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PageTerms {
    pub(super) version: u64,
    pub(super) status: u16,
    pub(super) lifetime_s: Option<u64>,
    pub(super) field: LifetimeField,
    /// A field of lower precedence states another lifetime.
    pub(super) has_decoy: bool,
    /// Each directive of `Cache-Control` has its own line, in capitals.
    pub(super) has_odd_spelling: bool,
    /// One directive without a value, or none.
    pub(super) directive: &'static str,
    pub(super) age_s: Option<u64>,
    pub(super) while_revalidating_s: Option<u64>,
    pub(super) if_error_s: Option<u64>,
    /// The header `etag` or `last-modified`, or none.
    pub(super) validator: &'static str,
    /// The lines of `Vary`.
    pub(super) vary: &'static [&'static str],
    pub(super) gzip: OriginGzip,
    pub(super) is_private_for_logins: bool,
    /// A request without a session cookie gets a new one.
    pub(super) starts_session: bool,
    /// The page has a form that works only with the cookie that it sets.
    pub(super) has_form: bool,
    pub(super) padding_bytes: usize,
    pub(super) is_chunked: bool,
    /// The origin takes over a second to respond.
    pub(super) is_slow: bool,
    /// The origin is a Shoal cluster, which answers with a stale copy.
    pub(super) is_stale_at_parent: bool,
}

/// How a response may be reused, by RFC 9111 and the manual.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReuseTerms {
    pub(super) lifetime: Duration,
    /// The lifetime is the site's, so it starts when a node receives the response.
    pub(super) is_by_site: bool,
    pub(super) may_be_stale: bool,
    pub(super) while_revalidating: Duration,
    pub(super) if_error: Duration,
}

impl PageTerms {
    pub(super) fn is_failure(&self) -> bool {
        self.status == 429 || self.status >= 500
    }

    pub(super) fn forbids_storing(&self) -> bool {
        ["private", "no-store"].contains(&self.directive)
    }

    pub(super) fn counts_plain_bytes(&self, request: &WireRequest) -> bool {
        matches!(self.gzip, OriginGzip::UnlessRanged | OriginGzip::EachRange)
            && request.headers.has("range")
    }

    fn has_s_maxage(&self) -> bool {
        self.field == LifetimeField::SharedMaxAge && self.lifetime_s.is_some()
    }

    /// Whether it has a directive that shares the response to `Authorization` (RFC 9111, 3.5).
    pub(super) fn is_marked_public(&self) -> bool {
        ["public", "must-revalidate"].contains(&self.directive) || self.has_s_maxage()
    }

    /// Whether the page's own headers share it, although its request has credentials.
    pub(super) fn addresses_everybody(&self, request: &WireRequest) -> bool {
        let is_for_caches =
            self.is_marked_public() || matches!(self.field, LifetimeField::Targeted(_));
        self.lifetime_s > Some(0)
            && (is_for_caches || !has_session(request))
            && !self.forbids_storing()
            && self.directive != "no-cache"
            && (self.is_marked_public() || !request.headers.has("authorization"))
    }

    /// The names in `Vary`, in lower case.
    pub(super) fn list_varying(&self) -> impl Iterator<Item = String> {
        self.vary.iter().flat_map(|line| line.split(',')).map(|name| name.trim().to_lowercase())
    }

    /// The values of the request that the page's content depends on.
    pub(super) fn select_variant(&self, request: &WireRequest) -> String {
        let describe = |name: String| {
            let value = request.headers.join(&name).map(|value| value.replace(", ", ","));
            value.map(|value| format!(" {name}=({value})"))
        };
        self.list_varying().filter_map(describe).collect()
    }

    /// `None` if the page must not be stored, even for a guest.
    pub(super) fn find_reuse_terms(&self, site: SiteTerms) -> Option<ReuseTerms> {
        let (forced_s, default_s) = match self.status {
            200 | 301 => (site.forced_s, site.default_s),
            302 => (site.forced_s, None),
            404 => (None, site.negative_s),
            _ => (None, None),
        };
        let (forced_s, default_s) =
            if self.is_stale_at_parent { (None, None) } else { (forced_s, default_s) };
        let is_forbidden = self.forbids_storing() && forced_s.is_none();
        let sets_cookie = self.starts_session || self.has_form;
        if is_forbidden || sets_cookie || self.list_varying().any(|name| name == "*") {
            return None;
        }
        let stated_s = if self.directive == "no-cache" { Some(0) } else { self.lifetime_s };
        let to_duration = |seconds: Option<u64>| Duration::from_secs(seconds.unwrap_or(0));
        let lifetime = to_duration(forced_s.or(stated_s).or(default_s));
        let is_strict = self.directive.ends_with("-revalidate")
            || self.is_stale_at_parent
            || (self.has_s_maxage() && !site.stale_despite_s_maxage);
        Some(ReuseTerms {
            lifetime,
            is_by_site: forced_s.is_some() || (stated_s.is_none() && default_s.is_some()),
            may_be_stale: forced_s.is_some() || !(is_strict || self.directive == "no-cache"),
            while_revalidating: to_duration(
                self.while_revalidating_s.or(site.while_revalidating_s),
            ),
            if_error: to_duration(self.if_error_s.or(site.if_error_s)),
        })
    }
}
