//! PURE. Combines a path rule with its site's settings.
//!
//! Invariant: a rule with an `origin` of its own inherits nothing that authenticates the site to
//! its origin, so that no secret reaches another server.

use super::credentials::CredentialsConfig;
use super::options::{HeadersConfig, PathConfig};
use super::site_config::{HostHeader, SiteConfig};

impl PathConfig {
    /// The site's settings for the paths of this rule.
    pub(crate) fn apply_to(&self, site: &SiteConfig) -> SiteConfig {
        let rule = self.clone();
        let mut site = SiteConfig { path: Vec::new(), ..site.clone() };
        if let Some(origin) = rule.origin {
            site.origin = origin;
            site.more_origins.clear();
            (site.origin_path, site.origin_host) = (None, None);
            site.credentials = CredentialsConfig::default();
            site.origin_tls = site.origin_tls.for_other_hosts();
            site.request_headers.set.clear();
        }
        if rule.host_header.is_some() || rule.origin_host.is_some() {
            site.host_header = rule.host_header.unwrap_or(HostHeader::Origin);
            site.origin_host = rule.origin_host;
        }
        if let Some(ttl) = rule.ttl {
            site.ttl = if site.preset.is_some() { ttl.with_stale_settings(&site.ttl) } else { ttl };
        }
        add_edits(&mut site.request_headers, rule.request_headers);
        add_edits(&mut site.response_headers, rule.response_headers);
        SiteConfig {
            bypass: rule.bypass.unwrap_or(site.bypass),
            key: rule.key.unwrap_or(site.key),
            cookies: rule.cookies.unwrap_or(site.cookies),
            origin_path: rule.origin_path.or(site.origin_path),
            ..site
        }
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
