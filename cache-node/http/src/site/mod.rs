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
use shoal_proto::limits::{NAME_BYTES_MAX, OBJECT_BYTES_MAX};

use crate::config::access::Access;
use crate::config::cache_options::{TTL_S_MAX, check_negative};
use crate::config::client_credentials::IdentityRules;
use crate::config::client_features::{self, PurgeRules, UPGRADE_FORM, is_purge_method};
use crate::config::client_limits::{ClientLimitRules, read_client_limits};
use crate::config::credentials::{self, Credentials};
use crate::config::error_pages::check_error_pages;
use crate::config::errors::SiteErrors;
use crate::config::forwarded::{self, ForwardedRules};
use crate::config::header_edits::read_edits;
use crate::config::health::{HEALTH_FORM, check_health};
use crate::config::hosts::{HostList, LinkHosts};
use crate::config::key_rules::{self, KeyRules};
use crate::config::lists::{read_methods, read_tags};
use crate::config::options::{HeaderEdits, InParts, PathConfig};
use crate::config::registry_routes::{self, ListedRegistry};
use crate::config::routing::OriginRouting;
use crate::config::rules::{self, CachingRules, LifetimeMode};
use crate::config::signed_urls::check_signed_urls;
use crate::config::site_credentials::check_identity_routing;
use crate::message::store_headers;
use crate::uri::address::{canonical, host_is_valid, parse_origin};
use registries::{MirroredRegistry, SelectedRegistry};

mod path_rules;
mod references;
mod registries;
mod sites;
mod stamp;

pub use crate::config::lint::lint_site;
pub use crate::config::origins::{Balance, BufferConfig};
pub use crate::config::site_config::{HostHeader, SiteConfig};
pub use crate::config::tls::OriginTls;
pub use crate::uri::address::{OriginUrl, host_of};
pub(crate) use path_rules::{MatchedRule, PathRule, RuleProtection};
pub use sites::Sites;
pub(crate) use stamp::SettingGroup;
pub use stamp::SiteStamp;

/// Most origins of a site.
const ORIGINS_MAX: usize = 8;

/// A validated site. It dereferences to its settings; those that have to be parsed have fields of their
/// own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    config: Arc<SiteConfig>,
    first: OriginUrl,
    more: Vec<OriginUrl>,
    host_header: HostHeader,
    methods: Vec<Method>,
    pub(crate) paths: Vec<PathRule>,
    /// The path rule from which this variant results.
    pub(crate) rule: MatchedRule,
    /// For URLs that name the digest of their content.
    pub(crate) immutable: Option<Arc<Self>>,
    /// This variant targets a host other than the site's own origins.
    is_other_host: bool,
    /// This variant is for a path whose possible interpretations select conflicting rules.
    pub(crate) is_ambiguous: bool,
    /// This variant bypasses the cache only because of a path's spelling.
    is_bypass_implied: bool,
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

    /// Whether the origin decides which clients may read stored content.
    pub fn origin_authorizes(&self) -> bool {
        self.access == Access::Origin
    }

    /// Computes the settings' stamp, and derives the variants for registries and digests.
    fn with_variants(self, registries: Vec<ListedRegistry>) -> Self {
        self.with_stamp().with_registries(registries).with_digests()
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
        self.bypass || self.cookies.bypasses(headers) || store_headers::needs_store(headers)
    }

    /// Whether a request bypasses the cache only because of how it spells its path or a cookie,
    /// or because of a header for object stores.
    pub fn bypasses_only_by_spelling(&self, headers: &HeaderMap) -> bool {
        let is_by_spelling = if self.bypass {
            self.is_bypass_implied
        } else {
            self.cookies.resembles_dropped_cookie(headers) || store_headers::needs_store(headers)
        };
        is_by_spelling && !self.cookies.has_bypass_cookie(headers)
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

fn validate(config: SiteConfig, faults: &mut SiteErrors) -> Option<Site> {
    let before = faults.errors.len();
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let name = &config.name;
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(plain) {
        faults.add("name", name, "write 1 to 128 letters, digits, '-', '_' or '.'");
    }
    if config.hosts.is_empty() {
        faults.add("hosts", "[]", "name at least one host, or \"*\"");
    }
    for pattern in config.hosts.iter().filter(|pattern| !host_is_valid(pattern)) {
        faults.add("hosts", pattern, "write a host name without port, \"*.example.com\", or \"*\"");
    }
    check_signed_urls(&config.signed_urls, &config.registries, faults);

    let built = build(&config, None, faults).map(|(site, listed)| site.with_variants(listed));
    let paths = path_rules::read_path_rules(&config, built.as_ref(), faults);
    let site = built.filter(|_| faults.errors.len() == before)?;
    Some(Site { paths, ..site })
}

/// Checks the settings that are numbers.
fn check_numbers(config: &SiteConfig, faults: &mut SiteErrors) {
    const TIMEOUT: &str = "write 1 to 600000 milliseconds";
    const BYTES: &str = "write 1 to 68719476736 bytes";
    const TTL: &str = "write at most 316224000 seconds, ten years";
    const RIGHTS: &str = "write remember_s as 0 to 86400 seconds";
    let SiteConfig { ttl, health, rights, upgrade, .. } = config;
    for (field, value, range, remedy) in [
        ("connect_timeout_ms", Some(config.connect_timeout_ms), 1..=600_000, TIMEOUT),
        ("first_byte_timeout_ms", Some(config.first_byte_timeout_ms), 1..=600_000, TIMEOUT),
        ("between_bytes_timeout_ms", Some(config.between_bytes_timeout_ms), 1..=600_000, TIMEOUT),
        ("max_object_bytes", Some(config.max_object_bytes), 1..=OBJECT_BYTES_MAX, BYTES),
        ("ttl", ttl.default_s, 0..=TTL_S_MAX, TTL),
        ("ttl", ttl.forced_s, 0..=TTL_S_MAX, TTL),
        ("ttl", ttl.min_s, 0..=TTL_S_MAX, TTL),
        ("ttl", ttl.max_s, 0..=TTL_S_MAX, TTL),
        ("ttl", ttl.stale_while_revalidate_s, 0..=TTL_S_MAX, TTL),
        ("ttl", ttl.stale_if_error_s, 0..=TTL_S_MAX, TTL),
        (
            "ttl",
            ttl.stale_after_ms,
            1..=600_000,
            "write stale_after_ms as 1 to 600000 milliseconds",
        ),
        ("health", Some(health.failures.into()), 1..=1_000, HEALTH_FORM),
        ("health", Some(health.retry_ms), 100..=600_000, HEALTH_FORM),
        ("health", Some(health.every_ms), 100..=600_000, HEALTH_FORM),
        ("rights", Some(rights.remember_s), 0..=86_400, RIGHTS),
        ("upgrade", Some(upgrade.max.into()), 1..=16_384, UPGRADE_FORM),
        ("upgrade", Some(upgrade.idle_ms), 1_000..=86_400_000, UPGRADE_FORM),
    ] {
        if let Some(value) = value.filter(|value| !range.contains(value)) {
            faults.add(field, value, remedy);
        }
    }
}

/// Parses the URLs of the site's origins.
fn origins(config: &SiteConfig, faults: &mut SiteErrors) -> Option<(OriginUrl, Vec<OriginUrl>)> {
    const PATH: &str = "leave the path out, and write it as origin_path, such as \"/app\"";
    let has_only_path_fault = |text: &str| {
        let path_at = text.match_indices('/').nth(2).map(|(at, _)| at);
        !text.contains(['?', '#']) && path_at.is_some_and(|at| parse_origin(&text[..at]).is_ok())
    };
    let mut read = |field, text: &String| {
        let explain = |remedy| if has_only_path_fault(text) { PATH } else { remedy };
        parse_origin(text).map_err(|remedy| faults.add(field, text, explain(remedy))).ok()
    };
    let first = read("origin", &config.origin);
    let more: Vec<_> =
        config.more_origins.iter().filter_map(|text| read("more_origins", text)).collect();
    if more.len() >= ORIGINS_MAX {
        faults.add("more_origins", more.len(), "name at most 7 more");
    }
    Some((first?, more))
}

/// Validates the caching rules.
fn read_rules(config: &SiteConfig, faults: &mut SiteErrors) -> CachingRules {
    let ttl = &config.ttl;
    faults.unwrap_or_record("ttl", check_negative(&ttl.negative_s));
    CachingRules {
        targeted: faults.unwrap_or_record("targeted", rules::read_targeted(&config.targeted)),
        unclear_age: config.unclear_age,
        client_directives: config.client_directives,
        default_ttl_s: ttl.default_s,
        forced_ttl_s: ttl.forced_s,
        negative_ttl_s: ttl.negative_s.clone(),
        stale_while_revalidate_s: ttl.stale_while_revalidate_s,
        stale_if_error_s: ttl.stale_if_error_s,
        stale_despite_s_maxage: ttl.stale_despite_s_maxage,
        set_cookie: config.set_cookie,
        tags: faults.unwrap_or_record("tags", read_tags(&config.tags)),
        lifetimes: config.access.lifetimes(),
    }
}

/// Validates the site without its path rules, or the settings that result from `rule`.
fn build(
    config: &SiteConfig,
    rule: Option<&PathConfig>,
    faults: &mut SiteErrors,
) -> Option<(Site, Vec<ListedRegistry>)> {
    check_numbers(config, faults);
    let rules = read_rules(config, faults);
    check_tables(config, faults);
    let request_headers =
        faults.unwrap_or_record("request_headers", read_edits(&config.request_headers));
    let response_headers =
        faults.unwrap_or_record("response_headers", read_edits(&config.response_headers));
    let methods = faults.unwrap_or_record("methods", read_methods(&config.methods));
    let purge = faults.unwrap_or_record("purge", client_features::read_purge(&config.purge));
    faults.unwrap_or_record("upgrade", client_features::check_protocols(&config.upgrade.protocols));
    let forwarded =
        faults.unwrap_or_record("forwarded", forwarded::read_forwarded(&config.forwarded));
    let mut key = faults.unwrap_or_record("key", key_rules::read_key(&config.key));
    key.scheme |= forwarded.is_enabled();
    key.ignore.extend(config.signed_urls.ignored_parameters());
    let identity = faults.unwrap_or_record("rights", IdentityRules::read(&config.rights));
    key.bare = (config.access == Access::Origin).then(|| identity.clone());
    let follow = faults.unwrap_or_record("follow", HostList::read(&config.follow));
    let registries =
        faults.unwrap_or_record("registries", registry_routes::read_registries(&config.registries));
    let links = faults.unwrap_or_record("links", LinkHosts::read(&config.links));
    let credentials = faults.unwrap_or_record(
        "credentials",
        credentials::read_credentials(&config.credentials, config.access),
    );
    faults.unwrap_or_record("credentials", check_identity_routing(config));
    let is_listed =
        |name: &str| registries.iter().any(|it| it.pattern == name || it.locate(name).is_some());
    if let Some(name) = credentials.registries().find(|name| !is_listed(name)) {
        faults.add("credentials", name, "name only registries that the site's registries list");
    }
    let (first, more) = origins(config, faults)?;
    let site = Site {
        config: Arc::new(config.clone()),
        first,
        more,
        host_header: config.host_header,
        methods,
        paths: Vec::new(),
        immutable: None,
        rule: MatchedRule::new(rule),
        is_other_host: false,
        is_ambiguous: false,
        is_bypass_implied: false,
        by_registry: Vec::new(),
        registry: None,
        identity: identity.with_harmless_cookies(&config.cookies.harmless),
        key,
        routing: OriginRouting::read(config, rule, faults),
        request_headers,
        response_headers,
        purge,
        limits: faults.unwrap_or_record_key(read_client_limits(&config.client_limits)),
        own_budget: None,
        own_tunnels: None,
        forwarded,
        connect_timeout: Duration::from_millis(config.connect_timeout_ms),
        first_byte_timeout: Duration::from_millis(config.first_byte_timeout_ms),
        between_bytes_timeout: Duration::from_millis(config.between_bytes_timeout_ms),
        parts: config.parts,
        rules,
        follow,
        links,
        credentials,
        tls: config.origin_tls.clone(),
        stamp: SiteStamp::default(),
    };
    Some((site, registries))
}

/// Checks the tables that a site uses as they are written.
fn check_tables(config: &SiteConfig, faults: &mut SiteErrors) {
    faults.unwrap_or_record("health", check_health(&config.health));
    faults.unwrap_or_record("budget", config.budget.check());
    faults.unwrap_or_record_key(config.cookies.check());
    config.buffer.check(faults);
    config.origin_tls.check(faults);
    config.https.check(faults);
    check_error_pages(&config.error_pages, faults);
    config.compress.check(config.access, faults);
}

#[cfg(test)]
mod routing_tests;
#[cfg(test)]
mod tests;
