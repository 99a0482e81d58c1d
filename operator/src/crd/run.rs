//! CachePurge and CachePrefetch, which run once and keep their results in the status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::LocalRef;
use super::content::{ContentFilters, NamedContent};
use super::sites::SiteClusterRef;

/// A purge. It runs once: when it is Complete, no node serves the purged objects any more. Create
/// another one to purge again.
#[derive(Clone, Debug, PartialEq, Eq, CustomResource, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CachePurge",
    namespaced,
    status = "PurgeStatus",
    shortname = "cpurge",
    category = "shoal",
    derive = "PartialEq",
    doc = "A purge of a Shoal cluster. It runs once; make a new one to purge again.",
    selectable = ".spec.clusterRef.name",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(
        name = "Complete",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].status"
    ),
    printcolumn(name = "Position", type_ = "integer", json_path = ".status.position"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].message"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "self == oldSelf",
    "a purge runs once and cannot change; make a new CachePurge"
), validation = (
    "!has(self.soft) || !self.soft || self.purges.all(p, !has(p.deployment) || !p.deployment)",
    "a deployment fetches everything anew; leave soft out"
))]
pub struct CachePurgeSpec {
    /// The cluster. If it is in another namespace, only the CacheSites of the purge's own namespace
    /// can be purged, and `site` is the name of such a CacheSite.
    pub cluster_ref: SiteClusterRef,
    /// What to purge.
    #[schemars(length(min = 1, max = 1_000))]
    pub purges: Vec<PurgeItem>,
    /// Whether purged objects only become stale, and are validated by their origin at the next
    /// request.
    #[serde(default)]
    pub soft: bool,
    /// A Secret with the login for private content in `purges`. It needs the label
    /// `shoal.dev/login: "true"`. By default, the site's credentials are used.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub login_secret_name: Option<String>,
    /// Seconds after the end of the run until this object is deleted; never by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub ttl_seconds_after_finished: Option<i32>,
}

/// A URL, a prefix, a tag of a site, a whole site, or content by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "has(self.name) ? !has(self.url) && !has(self.prefix) && !has(self.tag) : \
     [has(self.url), has(self.prefix), has(self.site)].filter(x, x).size() == 1 && \
     (!has(self.tag) || has(self.site)) && \
     !has(self.platforms) && !has(self.include) && !has(self.exclude)",
    "name one of url, prefix and site, or set name; tag goes with site, and platforms, include \
     and exclude go with name"
), validation = (
    "!has(self.deployment) || has(self.site) && !has(self.tag) && !has(self.name)",
    "deployment purges a whole site; set it with site alone"
))]
pub struct PurgeItem {
    /// The URL of an object, as clients request it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"), length(max = 8_192))]
    pub url: Option<String>,
    /// A URL without a wildcard. Everything under it is purged, by whole path segments.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"), length(max = 8_192))]
    pub prefix: Option<String>,
    /// The site whose objects are purged: all of them, or those with the tag. With `name`, the site
    /// that serves that content, as a name or as the URL at which clients reach it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub site: Option<String>,
    /// A tag in the responses of the site.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub tag: Option<String>,
    /// With only `site`: the site was deployed. Everything is fetched anew, but scripts, styles and fonts
    /// that its origin no longer has are served for another day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<bool>,
    /// Content by name, such as `image:nginx:1.27`, `model:ORG/NAME` or `s3://BUCKET/PREFIX`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1_024))]
    pub name: Option<String>,
    /// The parts of that content to purge.
    #[serde(flatten)]
    pub filters: ContentFilters,
}

/// The result of a purge.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PurgeStatus {
    /// The generation of the spec to which this status applies.
    pub observed_generation: Option<i64>,
    /// The position of the last purge in the index.
    pub position: Option<i64>,
    /// The number of nodes that have applied each purge, or the lowest if they differ.
    pub nodes_acknowledged: i32,
    /// Successful purges.
    pub done: i32,
    /// Failed purges.
    pub failed: i32,
    /// When it ended, in Unix seconds.
    pub finished_at: Option<i64>,
    /// Complete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}

/// A prefetch: the nodes fetch this content before clients request it. It runs once.
#[derive(Clone, Debug, PartialEq, Eq, CustomResource, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CachePrefetch",
    plural = "cacheprefetches",
    namespaced,
    status = "PrefetchStatus",
    shortname = "cprefetch",
    category = "shoal",
    derive = "PartialEq",
    doc = "Content that a Shoal cluster fetches before clients request it. It runs once.",
    selectable = ".spec.clusterRef.name",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(
        name = "Complete",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].status"
    ),
    printcolumn(name = "Total", type_ = "integer", json_path = ".status.total"),
    printcolumn(name = "Done", type_ = "integer", json_path = ".status.done"),
    printcolumn(name = "Failed", type_ = "integer", json_path = ".status.failed"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].message"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = (
        "self == oldSelf",
        "a prefetch runs once and cannot change; make a new CachePrefetch"
    ),
    validation = ("has(self.urls) || has(self.names)", "a prefetch needs urls or names; set one"),
)]
pub struct CachePrefetchSpec {
    /// The cluster.
    pub cluster_ref: LocalRef,
    /// The URLs, as clients request them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 1_000), inner(length(min = 8, max = 2_048)))]
    #[x_kube(validation = (
        "self.all(u, u.startsWith('http://') || u.startsWith('https://'))",
        "urls begin with http:// or https://, as clients ask for them"
    ))]
    pub urls: Vec<String>,
    /// Content by name: images, models, datasets, prefixes, playlists and sitemaps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 100))]
    pub names: Vec<NamedContent>,
    /// The nodes that fetch the content; all by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<PrefetchNodes>,
    /// A Secret with the login for private content in `names`. It needs the label
    /// `shoal.dev/login: "true"`. By default, the site's credentials are used.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub login_secret_name: Option<String>,
    /// Seconds after the end of the run until this object is deleted; never by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub ttl_seconds_after_finished: Option<i32>,
}

/// Selects the nodes of a prefetch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrefetchNodes {
    /// Only nodes in this zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub zone: Option<String>,
    /// Only nodes of this CachePool.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub pool: Option<String>,
    /// Only this many nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub count: Option<i32>,
}

/// The progress of a prefetch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PrefetchStatus {
    /// The generation of the spec to which this status applies.
    pub observed_generation: Option<i64>,
    /// The cluster's id for the run.
    pub run_id: Option<String>,
    /// The node that runs it.
    pub asked: Option<String>,
    /// Copies to fetch: URLs times nodes.
    pub total: i64,
    /// Copies fetched.
    pub done: i64,
    /// Copies that could not be fetched.
    pub failed: i64,
    /// Bytes fetched.
    pub bytes: i64,
    /// With `names`: the size of all copies to fetch, as far as it is known.
    pub total_bytes: Option<i64>,
    /// How many of those bytes the nodes have.
    pub ready_bytes: Option<i64>,
    /// The first failures.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<String>,
    /// When it ended, in Unix seconds.
    pub finished_at: Option<i64>,
    /// Complete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}
