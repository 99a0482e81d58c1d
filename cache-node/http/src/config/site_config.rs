//! The settings of a site, as they are written in files and sent by the API.
//!
//! [`SiteConfig`] and the types of its fields are the only definition of these settings. Their doc
//! comments are user documentation: `make docs` copies them to the manual, the OpenAPI document and
//! the CacheSite CRD. [`super::schema`] explains the `x-` attributes.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_proto::limits::OBJECT_BYTES_MAX;

use super::access::{Access, RightsConfig};
use super::amounts;
use super::budget::BudgetConfig;
use super::bypass_conditions::BypassConditions;
use super::cache_options::{InParts, KeyConfig, SetCookie, TtlConfig};
use super::client_features::{PurgeConfig, UpgradeConfig};
use super::client_limits::ClientLimitsConfig;
use super::compress::CompressConfig;
use super::cookies::CookiesConfig;
use super::credentials::CredentialsConfig;
use super::forwarded::ForwardedConfig;
use super::header_edits::HeadersConfig;
use super::health::HealthConfig;
use super::https::HttpsConfig;
use super::origins::{self, Balance, BufferConfig};
use super::regions::WebhookConfig;
use super::rule_tables::{self, RuleBypassConditions, RuleCookies, RuleKey};
use super::rules::{self, ClientDirectives, UnclearAge};
use super::signed_urls::SignedUrlsConfig;
use super::tls::OriginTls;
use super::web_options::{BrowserTtlConfig, FilesConfig, PagesConfig};

/// The host in `Host` headers for the origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HostHeader {
    /// The origin's own, from its URL.
    #[default]
    Origin,
    /// The host that the client requested.
    Client,
}

/// An origin with its host names and cache policy.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SiteConfig {
    /// The site's name: up to 128 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// The kind of upstream, such as `app`, `registry` or `pypi`. Its settings fill in unset keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-manual" = "upstreams.md"))]
    pub preset: Option<String>,
    /// Host names: exact, `*.example.com` for all subdomains, or `*`. With a preset, the default is
    /// the site's name and the origin's host.
    pub hosts: Vec<String>,
    /// The origin's `http://` or `https://` URL, without a path. Most presets have a default.
    pub origin: String,
    /// Up to 7 further origins with the same content.
    #[serde(default)]
    #[schemars(extend("x-manual" = "origins.md#failover"))]
    pub more_origins: Vec<String>,
    /// Whether origins stand in for each other (`failover`) or share the load (`round-robin`).
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("default" = Balance::default(), "x-manual" = "origins.md#failover"))]
    pub balance: Balance,
    /// Buffers for the uploads and uncached responses of slow clients.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "clients.md#slow-clients"))]
    pub buffer: BufferConfig,
    /// The `Host` sent to the origin: its own (`origin`) or the client's (`client`).
    #[serde(default)]
    pub host_header: HostHeader,
    /// A fixed `Host` for the origin, instead of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-manual" = "origins.md#routing"))]
    pub origin_host: Option<String>,
    /// A path that is put before the path of every request to the origin, such as `/bucket/www`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-manual" = "origins.md#routing"))]
    pub origin_path: Option<String>,
    /// Use HTTP/2 with `https://` origins that offer it, and for all gRPC calls.
    #[serde(default)]
    #[schemars(extend("x-manual" = "origins.md#protocols"))]
    pub http2: bool,
    /// CA, server name and client certificate for the origin. The files are in `node.secrets_dir`.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "origins.md#tls-to-the-origin", "x-uses-secrets" = true))]
    pub origin_tls: OriginTls,
    /// Timeout for connecting to the origin.
    #[serde(default = "number::<3_000>", deserialize_with = "amounts::millis")]
    #[schemars(range(min = 1, max = 600_000))]
    pub connect_timeout_ms: u64,
    /// Timeout for the origin's response headers.
    #[serde(default = "number::<60_000>", deserialize_with = "amounts::millis")]
    #[schemars(range(min = 1, max = 600_000))]
    pub first_byte_timeout_ms: u64,
    /// Longest pause within the origin's response body.
    #[serde(default = "number::<30_000>", deserialize_with = "amounts::millis")]
    #[schemars(range(min = 1, max = 600_000))]
    pub between_bytes_timeout_ms: u64,
    /// Largest body that is cached.
    #[serde(default = "number::<OBJECT_BYTES_MAX>", deserialize_with = "amounts::bytes")]
    #[schemars(range(min = 1))]
    pub max_object_bytes: u64,
    /// Largest request body; larger ones get 413. 0 is no limit.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[serde(deserialize_with = "amounts::bytes")]
    #[schemars(extend("default" = 0))]
    pub max_upload_bytes: u64,
    /// Headers that replace `Cache-Control` and `Expires`. The first valid one applies.
    #[serde(default = "rules::targeted")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 64)))]
    pub targeted: Vec<String>,
    /// For an `Age` that is not a single number: use the first value of a list and ignore invalid
    /// ones (`ignore`), or treat the response as `stale`.
    #[serde(default)]
    pub unclear_age: UnclearAge,
    /// Clients' `Cache-Control` directives to honour: none (`ignore`); `only-if-cached` and
    /// `max-stale` (`safe`); or also `no-cache`, `no-store`, `max-age` and `min-fresh` (`all`),
    /// which lets any client bypass the cache.
    #[serde(default)]
    pub client_directives: ClientDirectives,
    /// Which large objects are stored in parts: none (`off`), those first requested by range
    /// (`ranges`), or `all`.
    #[serde(default)]
    #[schemars(extend("x-manual" = "caching.md#large-objects-and-ranges"))]
    pub parts: InParts,
    /// Allowed methods; others get 405. Empty allows all except `CONNECT` and `TRACE`.
    #[serde(default)]
    #[schemars(length(max = 64), inner(length(min = 1, max = 32)))]
    pub methods: Vec<String>,
    /// Cache nothing.
    #[serde(default)]
    pub bypass: bool,
    /// Query parameters and headers that make a request bypass the cache.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "sites.md#bypass-by-parameter-or-header"))]
    pub bypass_if: BypassConditions,
    /// Responses with `Set-Cookie` are not shared (`pass`), shared without the cookies (`strip`),
    /// or shared with them (`store`).
    #[serde(default)]
    pub set_cookie: SetCookie,
    /// Cookies that make a request bypass the cache, and cookies to remove from requests.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "caching.md#cookies"))]
    pub cookies: CookiesConfig,
    /// Response headers that carry tags for purges.
    #[serde(default = "rules::tags")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 64)))]
    pub tags: Vec<String>,
    /// The parts of a request that form the cache key.
    #[serde(default)]
    #[schemars(extend("x-manual" = "caching.md#which-requests-share-a-response"))]
    pub key: KeyConfig,
    /// How long responses are fresh, and may be served stale.
    #[serde(default)]
    #[schemars(extend("x-manual" = "caching.md#set-lifetimes"))]
    pub ttl: TtlConfig,
    /// Which paths are files, and their lifetimes; none by default.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "web-sites.md#files"))]
    pub files: FilesConfig,
    /// The lifetimes that browsers get if the origin states none.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "web-sites.md#static-sites"))]
    pub browser_ttl: BrowserTtlConfig,
    /// The pages for folders and for unknown paths.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "web-sites.md#static-sites"))]
    pub pages: PagesConfig,
    /// Headers to `set` and `remove` in requests to the origin, except framing, hop-by-hop, `Range`
    /// and conditional headers.
    #[serde(default)]
    pub request_headers: HeadersConfig,
    /// Headers to `set` and `remove` in responses to clients, with the same exceptions as in
    /// requests. Errors get no lifetime from them.
    #[serde(default)]
    pub response_headers: HeadersConfig,
    /// Compression of cached responses; none by default.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "caching.md#compression"))]
    pub compress: CompressConfig,
    /// HTML for the errors that Shoal generates, by status, such as `502` or `5xx`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-manual" = "clients.md#error-pages"))]
    pub error_pages: BTreeMap<String, String>,
    /// When one of several origins is marked down.
    #[serde(default)]
    #[schemars(extend("x-manual" = "origins.md#failover"))]
    pub health: HealthConfig,
    /// Limits for the requests of all nodes together to the origin.
    #[serde(default, skip_serializing_if = "BudgetConfig::is_unset")]
    #[schemars(extend("x-manual" = "origins.md#limit-the-load-on-the-origin"))]
    pub budget: BudgetConfig,
    /// Limits for each client address at each node; requests over a limit get 429.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "clients.md#limits-per-client"))]
    pub client_limits: ClientLimitsConfig,
    /// Serve only requests with a valid signature; others get 403.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "clients.md#signed-urls", "x-uses-secrets" = true))]
    pub signed_urls: SignedUrlsConfig,
    /// Who may use the methods `PURGE` and `BAN`, and who receives tags; nobody by default.
    #[serde(default)]
    #[schemars(extend("x-manual" = "purging.md"))]
    pub purge: PurgeConfig,
    /// A URL that is called after each successful purge; none by default.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "regions.md#a-cdn-in-front", "x-uses-secrets" = true))]
    pub purge_webhook: WebhookConfig,
    /// The child clusters that must confirm each purge, by the names of their tokens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 128)))]
    #[schemars(extend("x-manual" = "regions.md#set-up-a-region"))]
    pub regions: Vec<String>,
    /// A file in `node.secrets_dir`, with the token by which the site follows the purges of the
    /// cluster at its `origin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-manual" = "regions.md#set-up-a-region", "x-uses-secrets" = true))]
    pub parent_token: Option<String>,
    /// Protocols that connections may switch to, such as WebSocket.
    #[serde(default)]
    #[schemars(extend("x-manual" = "clients.md#websockets"))]
    pub upgrade: UpgradeConfig,
    /// Rewrite redirects to the origin so that they point to the cache.
    #[serde(default = "rewrite_redirects")]
    #[schemars(extend("x-manual" = "origins.md#redirects"))]
    pub rewrite_redirects: bool,
    /// Forwarding headers for the origin; none by default.
    #[serde(default)]
    #[schemars(extend("x-manual" = "clients.md#what-the-origin-learns-of-clients"))]
    pub forwarded: ForwardedConfig,
    /// Whether to `redirect` clients to HTTPS, and to which `port`.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("x-manual" = "clients.md#https"))]
    pub https: HttpsConfig,
    /// Store only what HTTP allows to share (`shared`), or also private content, for which the
    /// origin authorises each client (`origin`).
    #[serde(default)]
    #[schemars(extend("x-manual" = "private-content.md"))]
    pub access: Access,
    /// What identifies clients and how their permissions are remembered.
    #[serde(default)]
    #[schemars(extend("x-manual" = "private-content.md"))]
    pub rights: RightsConfig,
    /// Verify content against the SHA-256 digest in its URL or headers.
    #[serde(default)]
    #[schemars(extend("x-manual" = "private-content.md#digests"))]
    pub digests: bool,
    /// Hosts to follow redirects to: exact, or `*.example.com`.
    #[serde(default)]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    #[schemars(extend("x-manual" = "origins.md#redirects"))]
    pub follow: Vec<String>,
    /// Registries that clients may select: host names, patterns, or `NAME=URL`.
    #[serde(default)]
    #[schemars(length(max = 64), inner(length(min = 1, max = 512)))]
    #[schemars(extend("x-manual" = "upstreams.md#a-mirror-for-all-registries"))]
    pub registries: Vec<String>,
    /// Hosts whose links in documents are rewritten to point to the cache.
    #[serde(default)]
    #[schemars(length(max = 64), inner(length(min = 1, max = 259)))]
    #[schemars(extend("x-manual" = "upstreams.md#links-to-other-hosts"))]
    pub links: Vec<String>,
    /// Adapt to the API of Hugging Face.
    #[serde(default)]
    #[schemars(extend("x-manual" = "upstreams.md#model-hubs"))]
    pub model_hub: bool,
    /// Keep the names of requested images, models and URLs in the nodes' memory, for `shoal ls`.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("default" = false, "x-manual" = "content.md#seeing-what-is-cached"))]
    pub record_names: bool,
    /// Serve fresh responses without revalidation even on a node that is cut off, and may have missed
    /// a purge.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    #[schemars(extend("default" = false, "x-manual" = "caching.md#nodes-that-are-cut-off"))]
    pub serve_when_cut_off: bool,
    /// How the site authenticates to its origin.
    #[serde(default)]
    #[schemars(extend("x-manual" = "private-content.md#credentials-for-the-origin", "x-uses-secrets" = true))]
    pub credentials: CredentialsConfig,
    /// Rules with a `prefix`, `glob` or `extensions` that override the site's keys. The first match
    /// applies.
    #[serde(default)]
    #[schemars(length(max = 64))]
    #[schemars(extend("x-manual" = "sites.md#path-rules"))]
    pub path: Vec<PathConfig>,
}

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
            /// Applies to paths with one of these extensions, such as `css`, in any letter case.
            /// With `prefix`, both must match.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub extensions: Option<Vec<String>>,
            $(
                #[doc = concat!("Replaces the site's `", stringify!($key), "`.")]
                #[serde(skip_serializing_if = "Option::is_none")]
                $(#[$attribute])*
                pub $key: Option<$value>,
            )*
            /// Adds to the site's `bypass_if`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub bypass_if: Option<RuleBypassConditions>,
            /// Replaces the site's `key`, but keeps its `headers`, `cookies` and `scheme`.
            #[serde(skip_serializing_if = "Option::is_none")]
            #[serde(deserialize_with = "rule_tables::read_rule_key")]
            pub key: Option<RuleKey>,
            /// Replaces the site's `cookies`, but keeps its `bypass`, `drop`, `strip` and `keep`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub cookies: Option<RuleCookies>,
            /// A budget of its own, with the site's limits where it sets none; `{}` for no limits.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub budget: Option<BudgetConfig>,
            /// Limits of its own, with the site's rates where it sets none; `{}` for no limits.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub client_limits: Option<ClientLimitsConfig>,
            /// Refuse these paths with 403 (`true`), or exempt them from later deny rules (`false`).
            #[serde(skip_serializing_if = "Option::is_none")]
            pub deny: Option<bool>,
            /// The reason that clients get with the 403 of `deny`.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub message: Option<String>,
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
            pub(super) fn replace_keys(self, site: &mut SiteConfig) {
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
    balance: Balance,
    #[serde(deserialize_with = "amounts::millis")]
    between_bytes_timeout_ms: u64,
    browser_ttl: BrowserTtlConfig,
    buffer: BufferConfig,
    client_directives: ClientDirectives,
    compress: CompressConfig,
    #[serde(deserialize_with = "amounts::millis")]
    connect_timeout_ms: u64,
    error_pages: BTreeMap<String, String>,
    files: FilesConfig,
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
    pages: PagesConfig,
    parts: InParts,
    rewrite_redirects: bool,
    serve_when_cut_off: bool,
    set_cookie: SetCookie,
    targeted: Vec<String>,
    unclear_age: UnclearAge,
    upgrade: UpgradeConfig,
}

fn rewrite_redirects() -> bool {
    true
}

/// A constant default value for serde.
fn number<const NUMBER: u64>() -> u64 {
    NUMBER
}
