//! CachePin, and a cluster's `pinImages`, for which the operator creates CachePins.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::{LocalRef, number};
use super::content::NamedContent;

/// A pin: the cluster keeps copies of this content until the CachePin is deleted, and serves them
/// while the upstream is down. After a change, the former content stays until the new is complete.
#[derive(Clone, Debug, PartialEq, Eq, CustomResource, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CachePin",
    namespaced,
    status = "PinStatus",
    shortname = "cpin",
    category = "shoal",
    derive = "PartialEq",
    doc = "Content that a Shoal cluster never evicts, and serves while its upstream is down.",
    selectable = ".spec.clusterRef.name",
    printcolumn(name = "Content", type_ = "string", json_path = ".spec.name"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Copies", type_ = "integer", json_path = ".status.copies"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.bytes"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "self.clusterRef == oldSelf.clusterRef",
    "clusterRef cannot change; make a new CachePin"
))]
pub struct CachePinSpec {
    /// The cluster.
    pub cluster_ref: LocalRef,
    /// What to pin.
    #[serde(flatten)]
    pub content: NamedContent,
    /// How to pin it.
    #[serde(flatten)]
    pub options: PinOptions,
    /// Any text. Change it to resolve the tag or branch again, or to restore a purged pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub refresh: Option<String>,
}

/// The options that CachePin and `pinImages` share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PinOptions {
    /// How many nodes keep each object; 2 by default, or 1 in a cluster with one node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 16))]
    pub copies: Option<i32>,
    /// Who may read pinned private content; `Site` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage_readers: Option<OutageReaders>,
    /// A Secret with the login for private content. It needs the label `shoal.dev/login: "true"`.
    /// By default, the site's credentials are used.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub login_secret_name: Option<String>,
}

/// Who may read pinned private content. With `Site`, the default, the site's `rights` decide during
/// an outage. `Anyone` also overrides a working upstream's 401, 403 and 404, so every client of the
/// site can read the content at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OutageReaders {
    /// The site's `rights` decide.
    Site,
    /// Every client of the site.
    Anyone,
}

/// The state of a pin.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PinStatus {
    /// The generation of the spec to which this status applies.
    pub observed_generation: Option<i64>,
    /// The digest or commit that is pinned.
    pub resolved: Option<String>,
    /// The number of pinned objects.
    pub objects: i64,
    /// The size of one copy.
    pub bytes: i64,
    /// The lowest number of copies that any object has.
    pub copies: i64,
    /// The operator's last request to pin the content.
    pub last_request: Option<PinAttempt>,
    /// Ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}

/// A request to pin content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PinAttempt {
    /// The generation of the spec that was sent.
    pub generation: i64,
    /// When it was sent, in Unix seconds.
    pub at: i64,
    /// How many requests for this generation have preceded it since the pin was last complete.
    pub retries: i32,
    /// Why it was not accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// It failed because the content does not fit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_room: bool,
}

/// Pins the images of the pods and workloads in some namespaces, with one CachePin per image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PinImages {
    /// Selects namespaces by their labels, among those that the operator may read
    /// (`operator.pinNamespaces` in the chart). An empty selector selects all of them.
    pub namespace_selector: LabelSelector,
    /// Only images of these registries are pinned, such as `docker.io`; all by default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub registries: Vec<String>,
    /// How long an image stays pinned after its last use; a week by default.
    #[serde(default = "number::<604_800>")]
    #[schemars(range(min = 0))]
    pub release_after_seconds: i32,
    /// The site that serves the images. By default, the only site that lists an image's registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub site: Option<String>,
    /// The platforms to pin, such as `linux/arm64`, or `all`; the nodes' platform by default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 64)))]
    pub platforms: Vec<String>,
    /// How to pin them.
    #[serde(flatten)]
    pub options: PinOptions,
}
