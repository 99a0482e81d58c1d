//! The settings of a site, as they are written in files and sent by the API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_proto::limits::OBJECT_BYTES_MAX;

use super::origins::{self, Balance, BufferConfig};
use super::tls::OriginTls;
use crate::amounts;
use crate::budget::BudgetConfig;
use crate::choices::{HeadersConfig, HealthConfig, KeyConfig, PathConfig, SetCookie, TtlConfig};
use crate::credentials::CredentialsConfig;
use crate::doors::{PurgeConfig, UpgradeConfig};
use crate::forwarded::ForwardedConfig;
use crate::parts::InParts;
use crate::rights::{Access, RightsConfig};
use crate::rules::{self, ClientDirectives, UnclearAge};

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

/// A site as configured.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SiteConfig {
    /// The site's name: letters, digits, `-`, `_`, `.`.
    pub name: String,
    /// The kind of upstream whose usual settings were filled in where this table has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preset: Option<String>,
    /// Host names: exact, `*.example.com` (all names below, not the name itself), or `*`.
    pub hosts: Vec<String>,
    /// Base URL of the origin: `http://` or `https://`, host and port, without a path.
    pub origin: String,
    /// Further origins with the same content, used in this order while the previous ones are down.
    #[serde(default)]
    pub more_origins: Vec<String>,
    /// How requests are distributed over the origins: `failover` or `round-robin`.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    pub balance: Balance,
    /// How much of an upload or of an uncached response is buffered for a slow client.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    pub buffer: BufferConfig,
    /// The host in `Host` headers for the origin; `origin` by default.
    #[serde(default)]
    pub host_header: HostHeader,
    /// Whether to use HTTP/2 with origins that offer it; HTTP/1.1 by default.
    #[serde(default)]
    pub http2: bool,
    /// A CA, a server name and a client certificate for connections to the origin.
    #[serde(default, skip_serializing_if = "origins::is_default")]
    pub origin_tls: OriginTls,
    /// Timeout for a connection to the origin, in milliseconds.
    #[serde(default = "number::<3_000>", deserialize_with = "amounts::millis")]
    pub connect_timeout_ms: u64,
    /// Timeout for the origin's response head, in milliseconds.
    #[serde(default = "number::<60_000>", deserialize_with = "amounts::millis")]
    pub first_byte_timeout_ms: u64,
    /// Timeout between two reads of the origin's response body, in milliseconds.
    #[serde(default = "number::<30_000>", deserialize_with = "amounts::millis")]
    pub between_bytes_timeout_ms: u64,
    /// Longest body that is cached, in bytes; longer ones are passed through.
    #[serde(default = "number::<OBJECT_BYTES_MAX>", deserialize_with = "amounts::bytes")]
    pub max_object_bytes: u64,
    /// Response fields that replace `Cache-Control` for this cache, in order of precedence.
    #[serde(default = "rules::targeted")]
    pub targeted: Vec<String>,
    /// How an `Age` that is not a single number is treated: `ignore` or `stale`.
    #[serde(default)]
    pub unclear_age: UnclearAge,
    /// Which cache directives of clients are honoured: `ignore`, `safe` or `all`.
    #[serde(default)]
    pub client_directives: ClientDirectives,
    /// Which large objects are stored in parts: `off`, `ranges` (objects of which a range is
    /// requested first) or `all` (several nodes fill one object together).
    #[serde(default)]
    pub parts: InParts,
    /// Allowed methods; if empty, all except `CONNECT` and `TRACE`.
    #[serde(default)]
    pub methods: Vec<String>,
    /// Whether nothing is cached.
    #[serde(default)]
    pub bypass: bool,
    /// How responses with `Set-Cookie` are handled: `pass`, `strip` or `store`.
    #[serde(default)]
    pub set_cookie: SetCookie,
    /// Response headers that contain tags for purges.
    #[serde(default = "rules::tags")]
    pub tags: Vec<String>,
    /// The parts of a request, besides the path, that belong to the cache key.
    #[serde(default)]
    pub key: KeyConfig,
    /// How long responses are fresh, and how long they may be served stale.
    #[serde(default)]
    pub ttl: TtlConfig,
    /// Changes to the headers of requests to origins.
    #[serde(default)]
    pub request_headers: HeadersConfig,
    /// Changes to the headers of responses to clients.
    #[serde(default)]
    pub response_headers: HeadersConfig,
    /// When an origin is considered down, if there are several.
    #[serde(default)]
    pub health: HealthConfig,
    /// Limits for requests to the origin, of all nodes together and of each node.
    #[serde(default, skip_serializing_if = "BudgetConfig::is_unset")]
    pub budget: BudgetConfig,
    /// Who may use the method `PURGE`; nobody by default.
    #[serde(default)]
    pub purge: PurgeConfig,
    /// The protocols to which connections may be upgraded; none by default.
    #[serde(default)]
    pub upgrade: UpgradeConfig,
    /// Whether redirects to an origin of the site are rewritten to the host that the client
    /// requested.
    #[serde(default = "rewrite_redirects")]
    pub rewrite_redirects: bool,
    /// How origins are told about clients; not at all by default.
    #[serde(default)]
    pub forwarded: ForwardedConfig,
    /// Who decides which clients may read what is stored: nobody (`shared`), or the origin
    /// (`origin`), which is asked for each client.
    #[serde(default)]
    pub access: Access,
    /// How long the origin's decisions hold, with `access = "origin"`.
    #[serde(default)]
    pub rights: RightsConfig,
    /// Whether content is verified against the SHA-256 digest in its URL or headers.
    #[serde(default)]
    pub digests: bool,
    /// Hosts to which redirects are followed inside the cache, exact or as `*.example.com`.
    #[serde(default)]
    pub follow: Vec<String>,
    /// Registries that clients may select by the query parameter `ns`, as containerd does: host names, or
    /// `NAME=URL` for one at another address.
    #[serde(default)]
    pub registries: Vec<String>,
    /// Hosts whose links in HTML and JSON documents are rewritten to lead through the cache: exact or
    /// as `*.example.com`, with a port unless it is the usual one.
    #[serde(default)]
    pub links: Vec<String>,
    /// Whether the origin is a model hub with the API of Hugging Face.
    #[serde(default)]
    pub model_hub: bool,
    /// The site's own credentials for its origin; none by default.
    #[serde(default)]
    pub credentials: CredentialsConfig,
    /// Settings for some paths; the first matching rule applies.
    #[serde(default)]
    pub path: Vec<PathConfig>,
}

fn rewrite_redirects() -> bool {
    true
}

/// A default.
fn number<const NUMBER: u64>() -> u64 {
    NUMBER
}
