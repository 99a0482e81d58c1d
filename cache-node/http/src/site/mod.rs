//! Sites: origins, host names and settings.
//!
//! Invariants: a [`Site`] is always valid. Validation reports all errors at once. This module
//! neither resolves names nor opens connections.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use http::uri::{Authority, Scheme};
use http::{HeaderMap, Method};

use crate::config::access::Access;
use crate::config::client_credentials::IdentityRules;
use crate::config::client_features::{PurgeRules, is_purge_method};
use crate::config::client_limits::ClientLimitRules;
use crate::config::credentials::Credentials;
use crate::config::deny_rules::DenyRules;
use crate::config::forwarded::ForwardedRules;
use crate::config::hosts::{HostList, LinkHosts};
use crate::config::key_rules::KeyRules;
use crate::config::options::{HeaderEdits, InParts};
use crate::config::registry_routes::ListedRegistry;
use crate::config::routing::OriginRouting;
use crate::config::rules::{CachingRules, LifetimeMode};
use crate::message::store_headers;
use crate::uri::address::canonical;
use crate::uri::pattern::PathPattern;
use registries::{MirroredRegistry, SelectedRegistry};

mod path_rules;
mod references;
mod registries;
mod sites;
mod stamp;
mod stamp_extension;
mod validation;

pub use crate::config::lint::{lint_site, list_site_warnings, warn_of_probes};
pub use crate::config::origins::{Balance, BufferConfig};
pub use crate::config::site_config::{HostHeader, SiteConfig};
pub use crate::config::tls::OriginTls;
pub use crate::uri::address::{OriginUrl, host_of};
pub(crate) use path_rules::{MatchedRule, PathRule, RuleProtection};
pub use sites::Sites;
pub(crate) use stamp::SettingGroup;
pub use stamp::SiteStamp;
pub use stamp_extension::{FirstSettings, may_be_anonymous};
pub(crate) use stamp_extension::{StampChanges, has_anonymous_mark};

/// A validated site. It dereferences to its settings; those that have to be parsed have fields of their
/// own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    config: Arc<SiteConfig>,
    first: OriginUrl,
    more: Vec<OriginUrl>,
    /// The whole site's first origin, if the site follows its purges.
    parent: Option<OriginUrl>,
    host_header: HostHeader,
    methods: Vec<Method>,
    pub(crate) paths: Vec<PathRule>,
    pub(crate) deny: Arc<DenyRules>,
    /// The path rule from which this variant results.
    pub(crate) rule: MatchedRule,
    /// For URLs that name the digest of their content.
    pub(crate) immutable: Option<Arc<Self>>,
    /// The paths of `files`.
    pub(crate) file_paths: Vec<PathPattern>,
    /// For these paths.
    pub(crate) for_files: Option<Arc<Self>>,
    /// This variant targets a host other than the site's own origins.
    is_other_host: bool,
    /// This variant is for a path whose possible interpretations select conflicting rules.
    pub(crate) is_ambiguous: bool,
    /// This variant bypasses the cache only because of a path's spelling.
    is_bypass_implied: bool,
    /// The name in `bypass_if.query` because of which this variant bypasses the cache.
    pub(crate) bypass_parameter: Option<String>,
    /// The site for each registry that clients may select.
    by_registry: Vec<MirroredRegistry>,
    /// The registry that this variant of the site targets.
    registry: Option<SelectedRegistry>,
    /// The headers and parameters that identify a client.
    pub identity: IdentityRules,
    /// The parts of a request that belong to the cache key.
    pub key: KeyRules,
    /// Changes to the path and `Host` of requests to origins.
    pub routing: OriginRouting,
    /// Changes to the headers of requests to origins.
    pub request_headers: HeaderEdits,
    /// Changes to the headers of responses to clients.
    pub response_headers: HeaderEdits,
    /// Who may use the method `PURGE`.
    pub purge: PurgeRules,
    /// The limits for each client.
    pub limits: ClientLimitRules,
    /// Distinguishes a path rule's budget from the site's budget.
    own_budget: Option<String>,
    /// The paths of a rule that has its own `upgrade.max`.
    own_tunnels: Option<String>,
    /// How origins are told about clients.
    pub forwarded: ForwardedRules,
    /// Timeout for a connection to the origin.
    pub connect_timeout: Duration,
    /// Timeout for the origin's response head.
    pub first_byte_timeout: Duration,
    /// Timeout between two reads of the origin's response body.
    pub between_bytes_timeout: Duration,
    /// Which large objects are stored in parts.
    pub parts: InParts,
    /// The caching rules.
    pub rules: CachingRules,
    /// Hosts to which redirects are followed inside the cache.
    pub follow: HostList,
    /// Hosts whose links in documents are rewritten to lead through the cache.
    pub links: LinkHosts,
    /// The site's own credentials for its origin.
    pub credentials: Credentials,
    /// The TLS settings for the host that this variant targets.
    pub tls: OriginTls,
    /// Identifies these settings in stored responses.
    pub stamp: SiteStamp,
    /// What has changed for the responses that releases up to 0.4 stored.
    earlier_changes: StampChanges,
}

impl Deref for Site {
    type Target = SiteConfig;

    fn deref(&self) -> &SiteConfig {
        &self.config
    }
}

impl Site {
    /// The site's name.
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// The scheme of the first origin.
    pub fn scheme(&self) -> &Scheme {
        &self.first.scheme
    }

    /// The host of the first origin in lower case, with the port unless it is the scheme's default.
    pub fn authority(&self) -> &Authority {
        &self.first.authority
    }

    /// What distinguishes this variant's requests from others of the cluster in `CDN-Loop`.
    pub fn chain_route(&self) -> crate::message::chain::ChainRoute<'_> {
        (self.name(), self.authority().as_str())
    }

    /// All origins, in order of preference.
    pub fn origins(&self) -> impl Iterator<Item = &OriginUrl> {
        std::iter::once(&self.first).chain(&self.more)
    }

    /// The cluster whose purges the site follows. A variant may have other origins.
    pub fn parent(&self) -> Option<&OriginUrl> {
        self.parent.as_ref()
    }

    /// Whether the origin decides which clients may read stored content.
    pub fn origin_authorizes(&self) -> bool {
        self.access == Access::Origin
    }

    /// Computes the settings' stamp, and derives the variants for registries, digests and files. `config` is the
    /// whole site.
    fn with_variants(
        self,
        registries: Vec<ListedRegistry>,
        config: &SiteConfig,
        first: &FirstSettings,
    ) -> Self {
        let site = self.with_stamp();
        let earlier_changes = site.earlier_changes | first.find_changes(config, &site);
        Self { earlier_changes, ..site }.with_registries(registries).with_digests().with_files()
    }

    /// Computes the stamp of the final settings.
    fn with_stamp(self) -> Self {
        Self { stamp: SiteStamp::new(&self), ..self }
    }

    /// Adds the settings for URLs that name the digest of their content. Such content is filled
    /// whole, since only a whole body can be verified. It is treated as immutable only if the
    /// origin keeps authorising its readers.
    fn with_digests(self) -> Self {
        let immutable = self.digests.then(|| {
            let mut rules = self.rules.clone();
            if self.origin_authorizes() {
                rules.lifetimes = LifetimeMode::Immutable;
            }
            Arc::new(Self { rules, parts: InParts::Off, ..self.clone() })
        });
        Self { immutable, ..self }
    }

    /// Adds the settings for the paths of `files`.
    fn with_files(self) -> Self {
        let for_files = self.files.is_enabled().then(|| {
            let rules = CachingRules {
                is_for_files: true,
                default_ttl_s: self.files.default_s.or(self.rules.default_ttl_s),
                download_ttl_s: self.rules.default_ttl_s,
                no_cache_ttl_s: self.files.no_cache_s,
                ..self.rules.clone()
            };
            Arc::new(Self { rules, ..self.clone() })
        });
        Self { for_files, ..self }
    }

    /// Whether clients with credentials get the files of guests. See [`crate::caching::shared_files`].
    #[inline]
    pub fn shares_files(&self) -> bool {
        self.files.is_enabled() && !self.origin_authorizes() && !self.credentials.is_open_to_all()
    }

    /// The variant of the site for a request to another host: the same limits, without the headers,
    /// credentials and TLS identity that only the site's own origins may receive.
    #[must_use]
    pub fn for_other_host(&self, origin: OriginUrl) -> Self {
        Self {
            first: origin,
            more: Vec::new(),
            host_header: HostHeader::Origin,
            paths: Vec::new(),
            immutable: None,
            is_other_host: true,
            by_registry: Vec::new(),
            routing: OriginRouting::default(),
            request_headers: HeaderEdits::default(),
            forwarded: self.forwarded.for_other_hosts(),
            credentials: Credentials::default(),
            tls: self.tls.for_other_hosts(),
            ..self.clone()
        }
    }

    /// Whether this variant targets a host other than the site's own origins. Paths there may
    /// contain signatures.
    pub fn is_other_host(&self) -> bool {
        self.is_other_host
    }

    /// Allowed methods; all if empty.
    pub fn methods(&self) -> &[Method] {
        &self.methods
    }

    /// Whether the method is allowed.
    pub fn allows(&self, method: &Method) -> bool {
        let is_same = |allowed: &Method| allowed.as_str().eq_ignore_ascii_case(method.as_str());
        self.methods.is_empty() || self.methods.iter().any(is_same)
    }

    /// Whether Shoal answers the method itself, as a purge.
    pub fn is_purge(&self, method: &Method) -> bool {
        is_purge_method(method) && (self.purge.is_enabled() || !self.methods.contains(method))
    }

    /// Whether a request with these headers bypasses the cache.
    pub fn bypasses(&self, headers: &HeaderMap) -> bool {
        self.cookies.has_bypass_cookie(headers) || self.bypasses_without_login(headers)
    }

    /// Like [`Site::bypasses`], for a request to which `cookies.bypass` does not apply.
    pub(crate) fn bypasses_without_login(&self, headers: &HeaderMap) -> bool {
        self.bypass
            || self.cookies.resembles_dropped_cookie(headers)
            || self.bypass_if.find_header(headers).is_some()
            || store_headers::needs_store(headers)
    }

    /// Whether a request bypasses the cache only because of how it spells its path or a cookie,
    /// or because of a header for object stores.
    pub fn bypasses_only_by_spelling(&self, headers: &HeaderMap) -> bool {
        let is_by_spelling = if self.bypass {
            self.is_bypass_implied
        } else {
            self.cookies.resembles_dropped_cookie(headers) || store_headers::needs_store(headers)
        };
        is_by_spelling
            && !self.cookies.has_bypass_cookie(headers)
            && self.bypass_if.find_header(headers).is_none()
    }

    /// The host in `Host` headers for the origin.
    pub fn host_header(&self) -> HostHeader {
        self.host_header
    }

    /// The first origin's base URL, for messages.
    pub fn origin(&self) -> String {
        self.first.to_string()
    }

    /// The value of `Host` for the origin when a client has requested `client_authority`. It is in
    /// lower case, so that equal names have equal keys (RFC 9110 section 4.2.3).
    pub fn host_for<'a>(&'a self, client_authority: &'a str) -> Cow<'a, str> {
        match self.host_header {
            HostHeader::Client if !client_authority.is_empty() => canonical(client_authority),
            HostHeader::Origin | HostHeader::Client => Cow::Borrowed(self.own_host(&self.first)),
        }
    }

    /// The value of `Host` for one of the origins, unless the client's is sent.
    pub fn own_host<'a>(&'a self, origin: &'a OriginUrl) -> &'a str {
        self.routing.host.as_deref().unwrap_or(origin.authority.as_str())
    }

    /// The host in cache keys: the client's host if that is sent to the origin.
    pub(crate) fn host_in_keys<'a>(&'a self, client_authority: &'a str) -> Cow<'a, str> {
        if self.forwarded.is_enabled() {
            canonical(client_authority)
        } else {
            self.host_for(client_authority)
        }
    }

    /// Whether cache keys contain the host that the client used.
    pub fn has_client_host_in_keys(&self) -> bool {
        self.host_in_keys("a") != self.host_in_keys("b")
    }
}

#[cfg(test)]
mod matching_tests;
#[cfg(test)]
mod routing_tests;
#[cfg(test)]
mod tests;
