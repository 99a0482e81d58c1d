//! PURE. Maps the paths of clients to those of the origin, and back: `origin_path` and
//! `strip_prefix`. Also validates `origin_host`.
//!
//! Keys, purges, path rules and `credentials.paths` use the client's path. It is mapped only when a
//! request is sent.
//!
//! Invariant: a path that the origin could resolve to one outside of its route is refused.

use std::borrow::Cow;

use http::uri::Authority;

use super::credentials::Scheme;
use super::errors::SiteErrors;
use super::path_rules::read_paths;
use super::site_config::{HostHeader, PathConfig, SiteConfig};
use crate::uri::address::{canonical, host_is_valid};
use crate::uri::pattern::PathPattern;
use crate::uri::readings::PathReadings;
use crate::uri::target;

/// Longest `origin_path`, in bytes.
const ORIGIN_PATH_BYTES_MAX: usize = 1_024;

/// How a request's path and `Host` change on the way to the origin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OriginRouting {
    /// The normalised prefix that is removed from the client's path, without its final slash.
    pub(crate) stripped: String,
    /// The prefix that is added after stripping, without a final slash.
    pub(crate) added: String,
    /// The `Host` for the origin, in lower case.
    pub(crate) host: Option<String>,
    /// The paths of the rule, if it changes where requests go or what they may do there.
    route: Option<PathPattern>,
}

impl OriginRouting {
    /// Validates the routing of a site, or of one of its rules. `site` has the rule's settings.
    pub(crate) fn read(
        site: &SiteConfig,
        rule: Option<&PathConfig>,
        faults: &mut SiteErrors,
    ) -> Self {
        let routing = Self {
            stripped: rule.map(|rule| read_stripped(rule, faults)).unwrap_or_default(),
            added: site.origin_path.as_ref().map(|it| read_added(it, faults)).unwrap_or_default(),
            host: site.origin_host.as_ref().map(|host| read_host(site, host, faults)),
            route: rule.filter(|it| it.changes_requests()).and_then(|it| read_paths(it).ok()),
        };
        // Registries and rewritten links have routes of their own, which these would break.
        let is_mirror = !site.registries.is_empty() || site.credentials.scheme == Scheme::Registry;
        if routing.maps_paths() && (is_mirror || !site.links.is_empty()) {
            let remedy = "remove origin_path and strip_prefix, which do not work with links, \
                          registries or a registry's credentials";
            faults.add("origin_path", site.origin_path.as_deref().unwrap_or("/"), remedy);
        }
        let has_own_origin = rule.is_some_and(|rule| rule.origin.is_some());
        if routing.maps_paths() && site.parent_token.is_some() && !has_own_origin {
            let remedy = "with parent_token, set origin_path and strip_prefix at the parent, whose \
                          purges must name the clients' paths";
            faults.add("origin_path", site.origin_path.as_deref().unwrap_or("/"), remedy);
        }
        if has_own_origin && !site.registries.is_empty() {
            faults.add("origin", &site.origin, "on a site with registries, list the origin there");
        }
        routing
    }

    /// Whether the origin's paths differ from the client's.
    pub(crate) fn maps_paths(&self) -> bool {
        !self.stripped.is_empty() || !self.added.is_empty()
    }

    /// Whether a path rule changes where requests go, or what they may do there.
    pub(crate) fn is_route(&self) -> bool {
        self.route.is_some()
    }

    /// Whether every interpretation of a path belongs to this route.
    pub(crate) fn covers(&self, readings: &PathReadings<'_>) -> bool {
        !self.is_route() || readings.all(self.route.as_slice())
    }

    /// Whether the origin could resolve a client's target to a path outside of this route, or
    /// above `origin_path`.
    pub(crate) fn may_escape(&self, target: &str) -> bool {
        let sent = || strip_segments(target, &self.stripped).unwrap_or(target);
        (self.is_route() && !self.covers(&PathReadings::new(target)))
            || (self.maps_paths() && PathReadings::new(sent()).may_leave_root())
    }

    /// Maps a client's target to the origin's target.
    pub fn map_to_origin<'a>(&self, target: &'a str) -> Cow<'a, str> {
        if !self.maps_paths() {
            return Cow::Borrowed(target);
        }
        let rest = strip_segments(target, &self.stripped).unwrap_or(target);
        Cow::Owned(format!("{}{}", self.added, target::with_slash(rest)))
    }

    /// Whether a target of the origin is already in the form that clients use. An application that
    /// knows its public address writes the stripped prefix itself.
    pub(crate) fn has_stripped_prefix(&self, target: &str) -> bool {
        !self.stripped.is_empty()
            && self.added.is_empty()
            && strip_segments(target, &self.stripped).is_some()
    }

    /// Maps an origin's target to the client's target; `None` if no client can request it on this
    /// route.
    pub(crate) fn map_to_client<'a>(&self, target: &'a str) -> Option<Cow<'a, str>> {
        if !self.maps_paths() {
            return Some(Cow::Borrowed(target));
        }
        let rest = target::with_slash(strip_segments(target, &self.added)?);
        let mapped = format!("{}{rest}", self.stripped);
        // Browsers would read the first segment as a host.
        let names_host = mapped.starts_with("//") || mapped.starts_with("/\\");
        (!names_host).then_some(Cow::Owned(mapped))
    }
}

/// The rest of a target after the whole segments of `prefix`, in any spelling.
fn strip_segments<'a>(target: &'a str, prefix: &str) -> Option<&'a str> {
    let path = target.split(['?', '#']).next().unwrap_or(target);
    let next_slash = path.match_indices('/').nth(prefix.matches('/').count());
    let (start, rest) = target.split_at(next_slash.map_or(path.len(), |(at, _)| at));
    (target::normalize(start) == prefix).then_some(rest)
}

fn read_stripped(rule: &PathConfig, faults: &mut SiteErrors) -> String {
    match read_paths(rule) {
        _ if !rule.strip_prefix => String::new(),
        Ok(PathPattern::Prefix(mut prefix)) if prefix.ends_with('/') => {
            prefix.pop();
            prefix
        }
        _ => {
            let paths = rule.prefix.as_deref().or(rule.glob.as_deref()).unwrap_or_default();
            faults.add("path", paths, "with strip_prefix, write a prefix that ends in '/'");
            String::new()
        }
    }
}

fn read_added(text: &str, faults: &mut SiteErrors) -> String {
    const WRITE: &str = "write origin_path as up to 1024 bytes like \"/bucket/www\": segments of \
                         letters, digits, '-', '_', '.' and '~', each after a '/'";
    let path = text.strip_suffix('/').unwrap_or(text);
    // Every server and signature spells these characters the same way.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.~".contains(c);
    let is_segment =
        |segment: &str| segment.chars().all(is_plain) && segment.contains(|c| c != '.');
    let is_valid = text.starts_with('/')
        && text.len() <= ORIGIN_PATH_BYTES_MAX
        && path.split('/').skip(1).all(is_segment);
    if !is_valid {
        faults.add("origin_path", text, WRITE);
    }
    path.to_owned()
}

fn read_host(site: &SiteConfig, host: &str, faults: &mut SiteErrors) -> String {
    let is_valid = host.parse::<Authority>().is_ok_and(|parsed| {
        let has_valid_port = parsed.as_str() == parsed.host() || parsed.port_u16().is_some();
        has_valid_port && host_is_valid(parsed.host()) && !host.contains(['*', '@'])
    });
    if !is_valid {
        faults.add("origin_host", host, "write origin_host as a host name, with a port if needed");
    } else if site.host_header == HostHeader::Client {
        faults.add("origin_host", host, "remove either origin_host or host_header = \"client\"");
    } else if site.credentials.identity.is_some() {
        // Clouds route by `Host`, which could lead from a listed address to another tenant.
        faults.add("origin_host", host, "with credentials.identity, remove origin_host");
    }
    canonical(host).into_owned()
}
