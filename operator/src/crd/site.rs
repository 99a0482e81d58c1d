//! CacheSite: an origin with its host names and cache policy.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use shoal_http::choices::SetCookie;
use shoal_http::parts::InParts;
use shoal_http::rights::Access;
use shoal_http::rules::{ClientDirectives, UnclearAge};
use shoal_http::site::{Balance, HostHeader};

use super::sites::SiteClusterRef;

/// An origin with its host names and cache policy. The site has the name of the object.
#[derive(Clone, Debug, PartialEq, Eq, CustomResource, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CacheSite",
    namespaced,
    status = "SiteStatus",
    shortname = "csite",
    category = "shoal",
    derive = "PartialEq",
    doc = "An origin of a Shoal cluster, with its host names and cache policy.",
    selectable = ".spec.clusterRef.name",
    validation = (
        "self.metadata.name.size() <= 63",
        "a site's name has at most 63 characters; choose a shorter one"
    ),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Origin", type_ = "string", json_path = ".spec.origin"),
    printcolumn(name = "Hosts", type_ = "string", json_path = ".spec.hosts", priority = 1),
    printcolumn(name = "Ready", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Status", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message"),
    printcolumn(name = "Revision", type_ = "integer", json_path = ".status.revision",
        priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = (
        "self.clusterRef == oldSelf.clusterRef",
        "clusterRef cannot change; make a new CacheSite for the other cluster"
    ),
    validation = (
        "has(self.preset) || has(self.hosts) && has(self.origin)",
        "hosts and origin are required, unless a preset fills them in"
    )
)]
pub struct CacheSiteSpec {
    /// The cluster. It cannot change.
    pub cluster_ref: SiteClusterRef,
    /// The kind of upstream: `apt`, `cargo`, `go`, `huggingface`, `maven`, `npm`, `pypi`,
    /// `registry` or `s3`. Its usual settings are the defaults of this object.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub preset: Option<String>,
    /// Host names: exact, `*.example.com` (all names below, not the name itself), or `*`. With a
    /// preset, the default is the site's name and the origin's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 253)))]
    #[x_kube(validation = (
        "self.all(h, h.matches('^(\\\\*|(\\\\*\\\\.)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?)$'))",
        "hosts are names without scheme, port and path: example.com, *.example.com, or *"
    ))]
    pub hosts: Option<Vec<String>>,
    /// Base URL of the origin: `http://` or `https://`, host and port, without a path. With a
    /// preset, the default is the public upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[x_kube(validation = (
        "self.matches('^https?://[^/?#@]+/?$')",
        "origin is http:// or https:// with host and port, without user, path and query, as in \
         https://origin.example.com"
    ))]
    pub origin: Option<String>,
    /// Further origins with the same content, used in this order while the previous ones are down.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 7), inner(length(min = 1, max = 512)))]
    #[x_kube(validation = (
        "self.all(o, o.matches('^https?://[^/?#@]+/?$'))",
        "moreOrigins are http:// or https:// with host and port, without user, path and query"
    ))]
    pub more_origins: Option<Vec<String>>,
    /// How requests are distributed over the origins; `failover` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balance: Option<Balance>,
    /// How much of an upload or of an uncached response is buffered for a slow client, as in
    /// `response_bytes: 16MiB`. It has the keys of a site's table `buffer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub buffer: Option<Map<String, Value>>,
    /// The host in `Host` headers for the origin: its own, or the one that the client requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_header: Option<HostHeader>,
    /// Whether to use HTTP/2 with origins that offer it; HTTP/1.1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http2: Option<bool>,
    /// Timeout for a connection to the origin, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 600_000))]
    pub connect_timeout_ms: Option<i64>,
    /// Timeout for the origin's response head, in milliseconds. After it, clients receive a 504.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 600_000))]
    pub first_byte_timeout_ms: Option<i64>,
    /// Timeout between two reads of the origin's response body, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 600_000))]
    pub between_bytes_timeout_ms: Option<i64>,
    /// Longest body that is cached, in bytes; longer ones are passed through.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_object_bytes: Option<i64>,
    /// Response fields that replace `Cache-Control` for this cache. The first one that is present
    /// and well-formed applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 64)))]
    pub targeted: Option<Vec<String>>,
    /// How an `Age` that is not a single number is treated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unclear_age: Option<UnclearAge>,
    /// Which cache directives of clients are honoured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_directives: Option<ClientDirectives>,
    /// Which large objects are stored in parts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<InParts>,
    /// Allowed methods; all except `CONNECT` and `TRACE` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 32)))]
    pub methods: Option<Vec<String>>,
    /// Whether nothing is cached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bypass: Option<bool>,
    /// How responses with `Set-Cookie` are handled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_cookie: Option<SetCookie>,
    /// Response headers that contain tags for purges.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 64)))]
    pub tags: Option<Vec<String>>,
    /// The parts of a request, besides the path, that belong to the cache key, as in `ignore:
    /// ["utm_*"]`. This and the following tables have the keys of a `[[site]]` table in a node's
    /// configuration. Members check them, and the condition Ready reports errors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub key: Option<Map<String, Value>>,
    /// How long responses are fresh, and how long they may be served stale, as in `default_s: 300`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub ttl: Option<Map<String, Value>>,
    /// Changes to the headers of requests to origins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub request_headers: Option<Map<String, Value>>,
    /// Changes to the headers of responses to clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub response_headers: Option<Map<String, Value>>,
    /// When an origin is considered down, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub health: Option<Map<String, Value>>,
    /// Limits for the requests of all nodes to the origin, as in `concurrent_requests: 16`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub budget: Option<Map<String, Value>>,
    /// Who may use the method `PURGE`, as in `from: ["10.0.0.0/8"]`; nobody by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub purge: Option<Map<String, Value>>,
    /// The protocols to which connections may be upgraded, as in `protocols: ["websocket"]`; none
    /// by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub upgrade: Option<Map<String, Value>>,
    /// Whether redirects to an origin of the site are rewritten to the host that the client
    /// requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewrite_redirects: Option<bool>,
    /// How origins are told about clients, as in `send: x-forwarded`; not at all by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub forwarded: Option<Map<String, Value>>,
    /// Who decides which clients may read what is stored: nobody, or the origin, which is asked for
    /// each client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<Access>,
    /// How long the origin's decisions hold, with `access: origin`, as in `remember_s: 300`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub rights: Option<Map<String, Value>>,
    /// Whether content with a SHA-256 digest in its URL or headers is stored once, by that digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digests: Option<bool>,
    /// Hosts to which redirects are followed inside the cache, exact or as `*.example.com`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub follow: Option<Vec<String>>,
    /// Registries that clients may select by the query parameter `ns`, as containerd does.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub registries: Option<Vec<String>>,
    /// Hosts whose links in HTML and JSON documents are rewritten to lead through the cache: exact
    /// or as `*.example.com`, with a port unless it is the usual one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 259)))]
    pub links: Option<Vec<String>>,
    /// Whether the origin is a model hub with the API of Hugging Face.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub model_hub: Option<bool>,
    /// The site's own credentials for its origin, as in `scheme: basic` and `secret: NAME`; none by
    /// default. The secret is a file on every node, and must not be written here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub credentials: Option<Map<String, Value>>,
    /// A CA, a server name and a client certificate for connections to the origin, as in `ca: NAME`.
    /// Certificates and keys are files on every node, like secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::table")]
    pub origin_tls: Option<Map<String, Value>>,
    /// Settings for some paths; the first matching rule applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::common::tables")]
    pub path: Option<Vec<Map<String, Value>>>,
}

/// Which nodes serve the site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteStatus {
    /// The generation of the spec to which this status applies.
    pub observed_generation: Option<i64>,
    /// The site's revision in the cluster.
    pub revision: Option<i64>,
    /// Nodes that serve this revision.
    pub applied_on: i32,
    /// Nodes that do not serve it yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<String>,
    /// Ready, OriginResolves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}
