//! PURE. Combines a path rule with its site's settings.
//!
//! Invariant: a rule with an `origin` of its own inherits nothing that authenticates the site to
//! its origin, so that no secret reaches another server.

use super::bypass_conditions::BypassConditions;
use super::cookies::CookiesConfig;
use super::credentials::CredentialsConfig;
use super::errors::InvalidSetting;
use super::header_edits::HeadersConfig;
use super::path_patterns::{read_extensions, read_path_pattern};
use super::site_config::{HostHeader, PathConfig, SiteConfig};
use crate::uri::pattern::PathPattern;

/// Parses the prefix, the glob or the extensions of a rule.
pub(crate) fn read_paths(rule: &PathConfig) -> Result<PathPattern, InvalidSetting> {
    match (&rule.extensions, &rule.glob) {
        (None, glob) => read_path_pattern(rule.prefix.as_deref(), glob.as_deref()),
        (Some(_), Some(glob)) => {
            Err((glob.clone(), "beside extensions, write a prefix, not a glob"))
        }
        (Some(extensions), None) if rule.strip_prefix => {
            Err((extensions.join(", "), "remove either extensions or strip_prefix"))
        }
        (Some(extensions), None) => read_extensions(rule.prefix.as_deref(), extensions),
    }
}

impl PathConfig {
    /// The site's settings for the paths of this rule.
    pub(crate) fn apply_to(&self, site: &SiteConfig) -> SiteConfig {
        let mut rule = self.clone();
        let mut site = SiteConfig { path: Vec::new(), ..site.clone() };
        if let Some(origin) = rule.origin.take() {
            site.origin = origin;
            site.more_origins.clear();
            site.origin_path = None;
            site.origin_host = None;
            site.credentials = CredentialsConfig::default();
            site.origin_tls = site.origin_tls.for_other_hosts();
            site.request_headers.set.clear();
            site.pages.fallback = None;
        }
        if rule.host_header.is_some() || rule.origin_host.is_some() {
            site.host_header = rule.host_header.unwrap_or(HostHeader::Origin);
            site.origin_host = rule.origin_host.take();
        }
        if rule.ttl.as_ref().is_some_and(|ttl| ttl.default_s.is_some()) {
            site.files.default_s = None;
        }
        if site.preset.is_some() {
            rule.ttl = rule.ttl.map(|ttl| ttl.with_stale_settings(&site.ttl));
        }
        site.origin_path = rule.origin_path.take().or(site.origin_path);
        add_edits(&mut site.request_headers, rule.request_headers.take());
        add_edits(&mut site.response_headers, rule.response_headers.take());
        rule.replace_keys(&mut site);
        self.add_protections(&mut site);
        site
    }

    /// Applies the tables that keep the site's protections. The site's `client_limits` are added once they
    /// are validated, since each has its own exemptions.
    fn add_protections(&self, site: &mut SiteConfig) {
        if let Some(own) = &self.bypass_if {
            site.bypass_if = own.add_to(&site.bypass_if);
        }
        if let Some(own) = &self.cookies {
            site.cookies = own.add_to(&site.cookies, self.list_keyed_cookies());
        }
        if let Some(own) = &self.key {
            site.key = own.add_to(site);
        }
        if let Some(own) = self.budget {
            // The site's budget protects another server than the rule's own origin.
            site.budget =
                if self.origin.is_some() { own } else { own.keep_limits_of(&site.budget) };
        }
        if let Some(own) = &self.client_limits {
            site.client_limits.clone_from(own);
        }
    }

    fn list_keyed_cookies(&self) -> &[String] {
        self.key.as_ref().and_then(|key| key.cookies.as_deref()).unwrap_or_default()
    }

    /// Whether the settings for the rule's paths keep requests or cookies out of the cache that releases
    /// up to 0.4 let in. There, a rule's table replaced the site's.
    pub(crate) fn inherits_exclusions(&self, applied: &SiteConfig) -> bool {
        let inherits_cookies = self.cookies.as_ref().is_some_and(|rule| {
            let own = rule.add_to(&CookiesConfig::default(), &[]);
            let applied = &applied.cookies;
            own.bypass != applied.bypass
                || own.keep != applied.keep
                || (own.keep.is_none() && own.drop != applied.drop)
        });
        let conditions = self.bypass_if.as_ref().map(|it| it.add_to(&BypassConditions::default()));
        inherits_cookies || conditions.is_some_and(|own| own != applied.bypass_if)
    }

    /// Whether the rule changes where requests go, or what they may do there.
    pub(crate) fn changes_requests(&self) -> bool {
        self.origin.is_some()
            || self.origin_path.is_some()
            || self.origin_host.is_some()
            || self.host_header.is_some()
            || self.strip_prefix
            || self.request_headers.is_some()
    }
}

/// Adds a rule's header changes to the site's. The rule wins if both name a header.
fn add_edits(site: &mut HeadersConfig, rule: Option<HeadersConfig>) {
    let Some(HeadersConfig { set, remove }) = rule else { return };
    site.set.retain(|name, _| !set.keys().chain(&remove).any(|it| it.eq_ignore_ascii_case(name)));
    site.set.extend(set);
    site.remove.extend(remove);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::schema::{properties, site_schema};

    /// A rule cannot set what identifies the site or its upstream, names a secret, or decides who a
    /// client is and what it may read or purge. Active health checks belong to no request.
    #[test]
    fn a_rule_can_set_every_other_key_of_a_site() {
        let rule = &site_schema()["properties"]["path"]["items"]["properties"];
        let keys = properties(site_schema()).map(|(key, _)| key);
        let mut site_wide: Vec<_> = keys.filter(|key| rule[key].is_null()).collect();
        site_wide.sort_unstable();
        assert_eq!(
            site_wide.join(" "),
            "access credentials digests forwarded health hosts https links model_hub name \
             origin_tls parent_token path preset purge purge_webhook record_names regions \
             registries rights signed_urls tags"
        );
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
