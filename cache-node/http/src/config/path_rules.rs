//! PURE. The keys of a path rule, and how they combine with its site's settings.
//!
//! Invariant: a rule with an `origin` of its own inherits nothing that authenticates the site to
//! its origin, so that no secret reaches another server.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::budget::BudgetConfig;
use super::client_features::UpgradeConfig;
use super::client_limits::ClientLimitsConfig;
use super::compress::CompressConfig;
use super::cookies::CookiesConfig;
use super::credentials::CredentialsConfig;
use super::options::{HeadersConfig, InParts, KeyConfig, SetCookie, TtlConfig};
use super::origins::{Balance, BufferConfig};
use super::rules::{ClientDirectives, UnclearAge};
use super::site_config::{HostHeader, SiteConfig};

/// Defines [`PathConfig`]. Each listed key replaces the site's key of the same name as a whole.
macro_rules! define_path_config {
    ($($(#[$attribute:meta])* $key:ident: $value:ty,)*) => {
        /// Settings for some of a site's paths.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
        #[serde(deny_unknown_fields, default)]
        pub struct PathConfig {
            /// Applies to paths with this prefix.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub prefix: Option<String>,
            /// Applies to paths that match this pattern, in which `*` matches any text.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub glob: Option<String>,
            $(
                #[doc = concat!("Replaces the site's `", stringify!($key), "`.")]
                #[serde(skip_serializing_if = "Option::is_none")]
                $(#[$attribute])*
                pub $key: Option<$value>,
            )*
            /// Another origin, which gets none of the site's credentials and `request_headers.set`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub origin: Option<String>,
            /// Remove `prefix`, except its final `/`, from the path that the origin gets.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub strip_prefix: bool,
            /// Replaces the site's `origin_path`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub origin_path: Option<String>,
            /// Replaces the site's `origin_host` and `host_header`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub origin_host: Option<String>,
            /// Replaces the site's `host_header` and `origin_host`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub host_header: Option<HostHeader>,
            /// Applied after the site's `request_headers`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub request_headers: Option<HeadersConfig>,
            /// Applied after the site's `response_headers`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub response_headers: Option<HeadersConfig>,
        }

        impl PathConfig {
            fn replace_keys(self, site: &mut SiteConfig) {
                $(if let Some(value) = self.$key {
                    site.$key = value;
                })*
            }
        }
    };
}

define_path_config! {
    bypass: bool,
    ttl: TtlConfig,
    key: KeyConfig,
    cookies: CookiesConfig,
    balance: Balance,
    #[serde(deserialize_with = "amounts::millis")]
    between_bytes_timeout_ms: u64,
    budget: BudgetConfig,
    buffer: BufferConfig,
    client_directives: ClientDirectives,
    client_limits: ClientLimitsConfig,
    compress: CompressConfig,
    #[serde(deserialize_with = "amounts::millis")]
    connect_timeout_ms: u64,
    error_pages: BTreeMap<String, String>,
    #[serde(deserialize_with = "amounts::millis")]
    first_byte_timeout_ms: u64,
    follow: Vec<String>,
    http2: bool,
    #[serde(deserialize_with = "amounts::bytes")]
    max_object_bytes: u64,
    #[serde(deserialize_with = "amounts::bytes")]
    max_upload_bytes: u64,
    methods: Vec<String>,
    more_origins: Vec<String>,
    parts: InParts,
    rewrite_redirects: bool,
    set_cookie: SetCookie,
    targeted: Vec<String>,
    unclear_age: UnclearAge,
    upgrade: UpgradeConfig,
}

impl PathConfig {
    /// The site's settings for the paths of this rule.
    pub(crate) fn apply_to(&self, site: &SiteConfig) -> SiteConfig {
        let mut rule = self.clone();
        let mut site = SiteConfig { path: Vec::new(), ..site.clone() };
        if let Some(origin) = rule.origin.take() {
            site.origin = origin;
            site.more_origins.clear();
            (site.origin_path, site.origin_host) = (None, None);
            site.credentials = CredentialsConfig::default();
            site.origin_tls = site.origin_tls.for_other_hosts();
            site.request_headers.set.clear();
        }
        if rule.host_header.is_some() || rule.origin_host.is_some() {
            site.host_header = rule.host_header.unwrap_or(HostHeader::Origin);
            site.origin_host = rule.origin_host.take();
        }
        if site.preset.is_some() {
            rule.ttl = rule.ttl.map(|ttl| ttl.with_stale_settings(&site.ttl));
        }
        site.origin_path = rule.origin_path.take().or(site.origin_path);
        add_edits(&mut site.request_headers, rule.request_headers.take());
        add_edits(&mut site.response_headers, rule.response_headers.take());
        rule.replace_keys(&mut site);
        site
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
             origin_tls path preset purge record_names registries rights signed_urls tags"
        );
    }
}
