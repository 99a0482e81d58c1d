//! A site's settings, read as the manual describes them.

use std::time::Duration;

use serde_json::Value;

use crate::scenario::MockHost;
use crate::wire::WireRequest;
use crate::world::World;

#[derive(Clone, Copy)]
pub(crate) struct SiteRules<'a>(pub(crate) &'a Value);

impl<'a> SiteRules<'a> {
    pub(super) fn origin_authorises(self) -> bool {
        self.0["access"] == "origin"
    }

    pub(crate) fn everyone_may_read(self) -> bool {
        self.0["credentials"]["everyone_may_read"] == true
    }

    /// Whether the site's credentials may be used for that path.
    pub(crate) fn opens_path(self, path: &str) -> bool {
        let mut globs = strings(&self.0["credentials"]["paths"]).peekable();
        globs.peek().is_none() || globs.any(|glob| matches_glob(glob, path))
    }

    pub(super) fn has_digests(self) -> bool {
        self.0["digests"] == true
    }

    pub(super) fn is_hub(self) -> bool {
        self.0["model_hub"] == true
    }

    pub(super) fn is_registry(self) -> bool {
        self.has_digests() || strings(&self.0["registries"]).next().is_some()
    }

    pub(super) fn sends_address(self) -> bool {
        self.0["forwarded"]["shared_address"] == true
    }

    pub(super) fn strips_cookies(self) -> bool {
        self.0["set_cookie"] == "strip"
    }

    pub(super) fn follows(self, world: &World, host: MockHost) -> bool {
        let address = world.address(host).ip().to_string();
        strings(&self.0["follow"]).any(|followed| followed == address)
    }

    pub(super) fn remembers_for(self) -> Duration {
        read_seconds(&self.0["rights"]["remember_s"]).unwrap_or(Duration::from_secs(300))
    }

    pub(super) fn allows_during_outage(self) -> bool {
        self.0["rights"]["unreachable"] == "allow"
    }

    pub(super) fn concurrent_requests(self) -> Option<u64> {
        self.0["budget"]["concurrent_requests"].as_u64()
    }

    /// Whether `budget.wait_ms` may end before a node has leased its share.
    pub(super) fn has_short_wait(self) -> bool {
        self.0["budget"]["wait_ms"].as_u64().is_some_and(|wait_ms| wait_ms < 2_000)
    }

    /// The first path rule that matches.
    pub(crate) fn find_rule(self, path: &str) -> Option<&'a Value> {
        let applies = |rule: &&Value| {
            let mut extensions = strings(&rule["extensions"]).peekable();
            let is_suffix =
                |it: &str| path.to_lowercase().ends_with(&format!(".{}", it.to_lowercase()));
            rule["prefix"].as_str().is_none_or(|prefix| path.starts_with(prefix))
                && rule["glob"].as_str().is_none_or(|glob| matches_glob(glob, path))
                && (extensions.peek().is_none() || extensions.any(is_suffix))
        };
        self.0["path"].as_array().into_iter().flatten().find(applies)
    }

    /// A key of the first path rule that matches, or else of the site.
    pub(crate) fn for_path(self, path: &str, key: &str) -> &'a Value {
        let own = self.find_rule(path).map(|rule| &rule[key]);
        own.filter(|value| !value.is_null()).unwrap_or(&self.0[key])
    }

    pub(super) fn bypasses(self, path: &str) -> bool {
        self.for_path(path, "bypass") == true
    }

    /// With a preset, a path rule keeps those of the site's stale settings that it does not set.
    pub(crate) fn ttl(self, path: &str) -> Value {
        let mut ttl = self.for_path(path, "ttl").clone();
        let stale = ["min_s", "stale_while_revalidate_s", "stale_if_error_s", "stale_after_ms"];
        for key in stale.into_iter().chain(["stale_despite_s_maxage"]) {
            if self.0["preset"].is_string() && ttl[key].is_null() {
                ttl[key] = self.0["ttl"][key].clone();
            }
        }
        ttl
    }

    /// Whether public content stays available during an origin outage.
    pub(super) fn keeps_public(self, path: &str) -> bool {
        self.origin_authorises()
            && self.0["rights"]["unreachable"] != "refuse"
            && (self.allows_during_outage()
                || read_seconds(&self.ttl(path)["stale_if_error_s"]).is_some())
    }

    /// The target without the parameters that `key.ignore` lists.
    pub(super) fn keyed_target(self, request: &WireRequest) -> String {
        let ignored = &self.for_path(request.path(), "key")["ignore"];
        request.target_without(|name| strings(ignored).any(|glob| matches_glob(glob, name)))
    }

    pub(super) fn lists_in_rights(self, key: &str, name: &str) -> bool {
        strings(&self.0["rights"][key]).any(|listed| listed == name)
    }
}

pub(crate) fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

pub(super) fn read_seconds(value: &Value) -> Option<Duration> {
    value.as_u64().map(Duration::from_secs)
}

/// `*` matches any text.
pub(crate) fn matches_glob(glob: &str, text: &str) -> bool {
    let Some((start, rest)) = glob.split_once('*') else { return glob == text };
    let Some(text) = text.strip_prefix(start) else { return false };
    (0..=text.len()).any(|at| text.get(at..).is_some_and(|text| matches_glob(rest, text)))
}
