//! PURE. Validates a site's settings and path rules, and builds the site from them.

use std::sync::Arc;
use std::time::Duration;

use shoal_proto::limits::{NAME_BYTES_MAX, OBJECT_BYTES_MAX};

use super::path_rules::{MatchedRule, PathRule, RuleProtection};
use super::{FirstSettings, OriginUrl, Site, SiteConfig, SiteStamp, StampChanges};
use crate::config::access::Access;
use crate::config::cache_options::{TTL_S_MAX, check_negative};
use crate::config::client_credentials::IdentityRules;
use crate::config::client_features::{self, UPGRADE_FORM};
use crate::config::client_limits::read_client_limits;
use crate::config::credentials;
use crate::config::deny_rules::DenyRules;
use crate::config::error_pages::check_error_pages;
use crate::config::errors::{SiteError, SiteErrors};
use crate::config::forwarded;
use crate::config::header_edits::read_edits;
use crate::config::health::{HEALTH_FORM, check_health};
use crate::config::hosts::{HostList, LinkHosts};
use crate::config::key_rules;
use crate::config::lists::{LIST_MAX, read_methods, read_tags};
use crate::config::options::PathConfig;
use crate::config::path_rules::read_paths;
use crate::config::regions::check_regions;
use crate::config::registry_routes::{self, ListedRegistry};
use crate::config::routing::OriginRouting;
use crate::config::rules::{self, CachingRules};
use crate::config::signed_urls::check_signed_urls;
use crate::config::site_credentials::check_identity_routing;
use crate::upstream::package_names::normalize_pattern;
use crate::uri::address::{host_is_valid, parse_origin};

/// Most origins of a site.
const ORIGINS_MAX: usize = 8;
/// Most path rules of a site.
const PATHS_MAX: usize = 64;
/// Most entries of a rule's list, with those that it keeps from its site's lists.
const RULE_LIST_MAX: usize = 3 * LIST_MAX;

pub(super) fn validate(
    config: SiteConfig,
    first: &FirstSettings,
    faults: &mut SiteErrors,
) -> Option<Site> {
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
    check_regions(&config.regions, config.parent_token.as_deref(), &config.purge_webhook, faults);

    let deny = Arc::new(DenyRules::read(&config, faults));
    let built = build(&config, None, faults);
    let built =
        built.map(|(site, listed)| Site { deny, ..site }.with_variants(listed, &config, first));
    let paths = read_path_rules(&config, built.as_ref(), first, faults);
    let site = built?;
    if faults.errors.len() != before {
        return None;
    }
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
        is_for_files: false,
        download_ttl_s: None,
        no_cache_ttl_s: None,
        forced_ttl_s: ttl.forced_s,
        negative_ttl_s: ttl.negative_s.clone(),
        forces_not_found: ttl.forced_s > Some(0) && config.credentials.everyone_may_read,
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
    let entries_max = if rule.is_some() { RULE_LIST_MAX } else { LIST_MAX };
    check_tables(config, entries_max, faults);
    let request_headers =
        faults.unwrap_or_record("request_headers", read_edits(&config.request_headers));
    let response_headers =
        faults.unwrap_or_record("response_headers", read_edits(&config.response_headers));
    let methods = faults.unwrap_or_record("methods", read_methods(&config.methods));
    let purge = faults.unwrap_or_record("purge", client_features::read_purge(&config.purge));
    faults.unwrap_or_record("upgrade", client_features::check_protocols(&config.upgrade.protocols));
    let forwarded =
        faults.unwrap_or_record("forwarded", forwarded::read_forwarded(&config.forwarded));
    let mut key = faults.unwrap_or_record("key", key_rules::read_key(&config.key, entries_max));
    key.scheme |= forwarded.is_enabled();
    key.ignore.extend(config.signed_urls.ignored_parameters());
    let identity = faults.unwrap_or_record("rights", IdentityRules::read(&config.rights));
    key.bare = (config.access == Access::Origin).then(|| identity.clone());
    let follow = faults.unwrap_or_record("follow", HostList::read(&config.follow));
    let registries =
        faults.unwrap_or_record("registries", registry_routes::read_registries(&config.registries));
    let links = faults.unwrap_or_record("links", LinkHosts::read(&config.links));
    let credentials = read_credentials(config, &registries, faults);
    let (first, more) = origins(config, faults)?;
    let has_parent = config.parent_token.is_some() && rule.is_none_or(|it| it.origin.is_none());
    let site = Site {
        config: Arc::new(config.clone()),
        parent: has_parent.then(|| first.clone()),
        first,
        more,
        host_header: config.host_header,
        methods,
        paths: Vec::new(),
        deny: Arc::default(),
        immutable: None,
        file_paths: faults.unwrap_or_record("files", config.files.read()),
        for_files: None,
        rule: MatchedRule::new(rule),
        is_other_host: false,
        is_ambiguous: false,
        is_bypass_implied: false,
        bypass_parameter: None,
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
        earlier_changes: StampChanges {
            exclusions: rule.is_some_and(|rule| rule.inherits_exclusions(config)),
            ..StampChanges::default()
        },
    };
    Some((site, registries))
}

/// Validates the site's own credentials.
fn read_credentials(
    config: &SiteConfig,
    registries: &[ListedRegistry],
    faults: &mut SiteErrors,
) -> credentials::Credentials {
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
    credentials
}

/// Checks the tables that a site uses as they are written.
fn check_tables(config: &SiteConfig, entries_max: usize, faults: &mut SiteErrors) {
    faults.unwrap_or_record("health", check_health(&config.health));
    faults.unwrap_or_record("budget", config.budget.check());
    faults.unwrap_or_record_key(config.cookies.check(entries_max));
    faults.unwrap_or_record_key(config.bypass_if.check(entries_max));
    config.buffer.check(faults);
    config.origin_tls.check(faults);
    config.https.check(faults);
    config.browser_ttl.check(faults);
    config.pages.check(faults);
    check_error_pages(&config.error_pages, faults);
    config.compress.check(config.access, faults);
}

/// Validates the path rules: each results in a complete site of its own. `site` is `None` if the
/// site itself is invalid.
fn read_path_rules(
    config: &SiteConfig,
    site: Option<&Site>,
    first: &FirstSettings,
    faults: &mut SiteErrors,
) -> Vec<PathRule> {
    if config.path.len() > PATHS_MAX {
        faults.add("path", config.path.len(), "write at most 64 path rules");
        return Vec::new();
    }
    let mut read = Vec::with_capacity(config.path.len());
    for rule in config.path.iter().filter(|rule| rule.deny.is_none()) {
        let paths = match read_paths(rule) {
            Ok(paths) => paths,
            Err((value, remedy)) => {
                faults.add("path", value, remedy);
                continue;
            }
        };
        let mut rule_errors = SiteErrors { site: config.name.clone(), errors: Vec::new() };
        let variant = build(&rule.apply_to(config), Some(rule), &mut rule_errors);
        let variant = variant.map(|(mut variant, registries)| {
            // A rule is identified by its paths, so it keeps its counters when it is moved.
            let id = format!("{paths:?}");
            variant.limits.rule = rule.client_limits.as_ref().map(|_| blake3::hash(id.as_bytes()));
            if let Some(site) = site.filter(|_| rule.client_limits.is_some()) {
                variant.limits.keep_limits_of(&site.limits);
            }
            let has_own_max = variant.upgrade.max != config.upgrade.max;
            variant.own_tunnels = has_own_max.then(|| id.clone());
            let has_other_origin = site.is_some_and(|site| site.first != variant.first);
            let by_rule = rule.budget.map(|_| id);
            let owner = by_rule.or_else(|| has_other_origin.then(|| variant.origin()));
            variant.own_budget =
                owner.map(|it| format!("{:.16}", blake3::hash(it.as_bytes()).to_hex()));
            variant.deny = site.map(|site| Arc::clone(&site.deny)).unwrap_or_default();
            variant.with_variants(registries, config, first)
        });
        // Report errors in the site itself only once.
        rule_errors.errors.retain(|fault| !faults.errors.contains(fault));
        let own = rule_errors.errors.into_iter();
        faults.errors.extend(own.map(move_into_rule));
        read.extend(variant.map(|variant| PathRule {
            normalized: normalize_pattern(config.preset.as_deref(), &paths, false),
            paths,
            protection: match site {
                Some(site) if variant.protects_more_than(site) => RuleProtection::Requests,
                Some(site) if variant.has_other_limits_than(site) => RuleProtection::Limits,
                Some(site) if variant.list_restrictions(site).count() > 0 => {
                    RuleProtection::Responses
                }
                _ => RuleProtection::None,
            },
            site: Arc::new(variant),
        }));
    }
    read
}

/// Reports the error of a rule's key under `path`, and names the key unless the remedy does.
fn move_into_rule(fault: SiteError) -> SiteError {
    let SiteError { field, value, remedy, .. } = &fault;
    let is_named = *field == "path" || remedy.contains(field);
    let value = if is_named { value.clone() } else { format!("{field}: {value}") };
    SiteError { field: "path", value, ..fault }
}
