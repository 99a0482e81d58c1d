//! The settings that an episode needs to be able to find a fault. The first episode of a plan
//! chooses them, and random settings are added to them.

use super::episodes::Episode;
use super::plan::Login;
use crate::generate::ScenarioRng;

#[derive(Clone, Copy)]
pub(super) struct SiteTheme {
    /// Lines for [`super::settings::SiteSettings::add_lines`].
    pub(super) settings: &'static [&'static str],
    /// Keys and tables that would hide the fault. Some plans draw them nevertheless.
    pub(super) spared: &'static [&'static str],
    /// The key or table that is removed after the first round, and the lines that are added.
    pub(super) removed: Option<&'static str>,
    pub(super) added: &'static [&'static str],
    /// Empty for any login.
    pub(super) logins: &'static [Login],
    pub(super) outage_percent: usize,
    pub(super) chain_percent: usize,
}

const UNCACHED: &[&str] = &["bypass", "access", "preset", "max_object_bytes"];

const fn with(settings: &'static [&'static str]) -> SiteTheme {
    SiteTheme {
        settings,
        spared: UNCACHED,
        removed: None,
        added: &[],
        logins: &[],
        outage_percent: 15,
        chain_percent: 8,
    }
}

/// A site whose `table` is replaced by `added` after the first round.
const fn changing(
    settings: &'static [&'static str],
    table: &'static str,
    added: &'static [&'static str],
) -> SiteTheme {
    let spared = &["bypass", "access", "preset", "max_object_bytes", "path", "ttl"];
    SiteTheme { removed: Some(table), added, spared, outage_percent: 10, ..with(settings) }
}

const BY_ORIGIN: &str = r#"access = "origin""#;
const PUBLIC_IN_OUTAGE: &str = r#"rights.unreachable = "public""#;
const STATIC_RULE: &str = r#"path[0].prefix = "/static/""#;
const API_RULE: &str = r#"path[0].prefix = "/api/""#;

const LIFETIMES: &[SiteTheme] = &[
    with(&["ttl.default_s = 600"]),
    with(&["ttl.forced_s = 600"]),
    with(&["ttl.min_s = 600", "ttl.negative_s"]),
    with(&["preset"]),
    with(&[r#"preset = "maven""#]),
    with(&["ttl.default_s = 600", "cookies.harmless"]),
];

const RULES: &[SiteTheme] = &[
    with(&[
        STATIC_RULE,
        "path[0].ttl.forced_s = 600",
        r#"path[1].prefix = "/api/""#,
        "path[1].bypass = true",
        "ttl.default_s = 600",
    ]),
    with(&[API_RULE, "path[0].bypass = true"]),
    with(&["path[0].glob", "path[0].bypass = true"]),
    with(&[STATIC_RULE, "path[0].bypass = false", "bypass = true"]),
    SiteTheme {
        logins: &[Login::Cookie],
        ..with(&[STATIC_RULE, "path[0].cookies.drop", "cookies.bypass"])
    },
    SiteTheme { logins: &[Login::Cookie], ..with(&[API_RULE, "path[0].cookies.bypass"]) },
    SiteTheme {
        logins: &[Login::Cookie],
        ..with(&[API_RULE, r#"path[0].key.cookies = ["session"]"#])
    },
    with(&[STATIC_RULE, "path[0].ttl.forced_s = 600"]),
    with(&["path[0].extensions", "path[0].bypass = true"]),
    SiteTheme {
        logins: &[Login::Header("x-api-key"), Login::Header("private-token")],
        ..with(&[API_RULE, "path[0].bypass_if.headers"])
    },
    SiteTheme {
        logins: &[Login::Parameter("token"), Login::Parameter("ticket")],
        ..with(&[API_RULE, "path[0].bypass_if.query", r#"key.query = "none""#])
    },
    // These rules have a table in which the site protects its users, and do not name that protection.
    SiteTheme {
        logins: &[Login::Cookie],
        ..with(&[API_RULE, "path[0].cookies.drop", "cookies.bypass"])
    },
    SiteTheme {
        logins: &[Login::Cookie],
        ..with(&[API_RULE, "path[0].key.ignore", r#"key.cookies = ["session"]"#])
    },
    SiteTheme {
        logins: &[Login::Header("x-api-key"), Login::Header("private-token")],
        ..with(&[API_RULE, "path[0].bypass_if.query", "bypass_if.headers"])
    },
];

const KEYS: &[SiteTheme] = &[
    with(&[r#"key.headers = ["x-tenant"]"#, r#"key.cookies = ["lang"]"#]),
    with(&[r#"key.cookies = ["lang"]"#, r#"cookies.keep = ["lang"]"#, "key.query"]),
    with(&[r#"host_header = "client""#, "forwarded.send", "forwarded.trust", "key.headers"]),
];

const HOSTS: &[SiteTheme] = &[
    with(&[r#"host_header = "client""#, "purge.from"]),
    with(&["forwarded.send", "forwarded.trust", "purge.from"]),
];

const ROUTES: &[SiteTheme] = &[
    with(&["origin_path"]),
    with(&["path[0].extensions", r#"path[1].prefix = "/api/""#, "path[1].request_headers.set"]),
    with(&[API_RULE, "path[0].origin", "path[0].origin_path", "path[0].strip_prefix = true"]),
    with(&[r#"host_header = "client""#, "forwarded.trust", "credentials.secret"]),
    with(&["forwarded.send", "forwarded.trust"]),
];

const SIGNATURES: &[SiteTheme] = &[
    with(&["signed_urls.keys", "signed_urls.unsigned_prefixes"]),
    with(&["signed_urls.keys", "forwarded.trust"]),
];

const PROXIES: &[SiteTheme] = &[
    with(&["https.redirect = true", "purge.from"]),
    with(&["https.redirect = true", "purge.from", "forwarded.address_header"]),
    with(&["https.redirect = true", "purge.from", "forwarded.address_header", BY_ORIGIN]),
];

const GUEST_TOKENS: &[SiteTheme] = &[
    SiteTheme {
        spared: &["bypass", "set_cookie", "credentials", "preset", "forwarded"],
        outage_percent: 70,
        chain_percent: 50,
        ..with(&[BY_ORIGIN, PUBLIC_IN_OUTAGE, "ttl.stale_if_error_s"])
    },
    SiteTheme {
        spared: &["bypass", "set_cookie", "credentials", "preset"],
        outage_percent: 50,
        chain_percent: 70,
        ..with(&["ttl.default_s", "ttl.stale_if_error_s"])
    },
];

const NETWORKS: &[SiteTheme] = &[
    with(&[BY_ORIGIN, "digests = true", "forwarded.send"]),
    SiteTheme { outage_percent: 50, ..with(&[r#"preset = "registry""#, "forwarded.send"]) },
];

const TIGHTENED: &[SiteTheme] = &[
    changing(&["credentials.secret"], "credentials", &[]),
    changing(&["credentials.secret"], "credentials", &[r#"credentials.paths = ["/static/*"]"#]),
    changing(&[r#"key.headers = ["x-tenant"]"#], "key", &[r#"key.headers = ["x-team"]"#]),
    changing(&[r#"key.headers = ["x-tenant"]"#], "key", &[r#"key.cookies = ["lang"]"#]),
    changing(&[r#"set_cookie = "store""#], "set_cookie", &[]),
    changing(&[BY_ORIGIN, "ttl.default_s = 600"], "access", &[]),
    changing(&["request_headers.set"], "request_headers", &[]),
    changing(
        &[r#"request_headers.set = {"x-site": "blue"}"#],
        "request_headers",
        &[r#"request_headers.set = {"x-site": "green"}"#],
    ),
    changing(&[], "tags", &["tags"]),
    changing(&[r#"host_header = "client""#], "origin", &[r#"origin = "http://{spare}""#]),
    changing(&["ttl.default_s = 600"], "ttl", &[]),
    changing(&["ttl.forced_s = 600"], "ttl", &["ttl.forced_s = 1"]),
];

const LOOSENED: &[SiteTheme] = &[
    changing(&[], "ttl", &["ttl.default_s = 600"]),
    changing(&[], "ttl", &["ttl.forced_s = 600"]),
    changing(&[API_RULE, "path[0].strip_prefix = true"], "ttl", &["ttl.default_s = 600"]),
    changing(&[], "ttl", &[]),
];

const SITEMAPS: &[SiteTheme] = &[with(&[BY_ORIGIN, API_RULE, "path[0].origin"])];
const PINS: &[SiteTheme] = &[
    SiteTheme { outage_percent: 50, ..with(&[BY_ORIGIN, PUBLIC_IN_OUTAGE, "record_names = true"]) },
    SiteTheme { outage_percent: 50, ..with(&["ttl.default_s"]) },
];
const FILES: &[SiteTheme] =
    &[SiteTheme { spared: &["bypass", "access", "preset"], logins: &[Login::Cookie], ..with(&[]) }];

pub(super) fn draw_theme(rng: &mut ScenarioRng, episode: Episode) -> SiteTheme {
    rng.pick(match episode {
        Episode::Personal | Episode::Analytics => LIFETIMES,
        Episode::Detours => RULES,
        Episode::Poison => KEYS,
        Episode::Purge => HOSTS,
        Episode::OddNames | Episode::Escapes => ROUTES,
        Episode::Signatures => SIGNATURES,
        Episode::Proxies => PROXIES,
        Episode::GuestToken => GUEST_TOKENS,
        Episode::Network => NETWORKS,
        Episode::Tightening => TIGHTENED,
        Episode::Loosening => LOOSENED,
        Episode::Sitemap => SITEMAPS,
        Episode::Pin => PINS,
        Episode::SiteFile => FILES,
    })
}
