//! CacheCluster: the super-nodes of a cluster, and what all its members share.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::{Image, Resources, number};
use super::finding::ClusterFinding;
use super::options::Options;
use super::pin::PinImages;
use super::pod::PodOptions;
use super::sites::AllowedSites;
use super::tls::{ClientTls, Tls};
use super::token::ScopedToken;

/// A Shoal cluster: its super-nodes, which keep the index, and what all members share. CachePools
/// define the nodes that cache, and CacheSites the origins.
#[derive(Clone, Debug, PartialEq, CustomResource, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CacheCluster",
    namespaced,
    status = "ClusterStatus",
    shortname = "cc",
    shortname = "shoal",
    category = "shoal",
    derive = "PartialEq",
    doc = "A Shoal cluster: its super-nodes, which keep the index, and what all members share.",
    validation = (
        "self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')",
        "a cluster's name has 1 to 40 lower-case letters, digits and '-', and begins with a \
         letter: pods and certificates are named after it; choose another name"
    ),
    printcolumn(name = "Ready", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Healthy", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Healthy\")].status"),
    printcolumn(name = "Quorum", type_ = "string", json_path = ".status.quorum"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader", priority = 1),
    printcolumn(name = "Status", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Progressing\")].message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = (
        "has(self.clusterId) == has(oldSelf.clusterId) && (!has(self.clusterId) || \
         self.clusterId == oldSelf.clusterId)",
        "clusterId cannot change: members' data belongs to it; make a new cluster"
    ),
)]
pub struct CacheClusterSpec {
    /// The image of all members. A pool may have its own.
    pub image: Image,
    /// The super-nodes, which keep the index.
    #[serde(default)]
    pub super_nodes: SuperNodes,
    /// The id by which members know their cluster; `NAMESPACE.NAME` by default. Members refuse the
    /// data of other clusters. It cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub cluster_id: Option<String>,
    /// How many copies of each object the cluster keeps.
    #[serde(default = "number::<2>")]
    #[schemars(range(min = 1, max = 8))]
    pub copies: i32,
    /// The members' certificates.
    #[serde(default)]
    pub tls: Tls,
    /// Raise it to replace the operator's token for control calls. The members are restarted one by
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub token_revision: Option<i32>,
    /// Further tokens for control calls. If they change, the members are restarted one by one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = (
        "self.all(a, a.name != 'operator' && self.exists_one(b, b.name == a.name))",
        "each of the tokens needs a name of its own, other than operator"
    ))]
    pub tokens: Vec<ScopedToken>,
    /// HTTPS for clients, in addition to plain HTTP. If it is turned on or off, or names another
    /// secret, the nodes are restarted one by one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_tls: Option<ClientTls>,
    /// The address ranges of the ingress proxies and load balancers in front of the nodes, such as the
    /// pods' range. They are the `forwarded.trust` of every CacheSite that does not set its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 2, max = 49)))]
    #[x_kube(validation = (
        "self.all(r, isCIDR(r) ? cidr(r) == cidr(r).masked() : isIP(r))",
        "trustedProxies are addresses, or ranges such as 10.244.0.0/16 without bits beyond the range"
    ))]
    pub trusted_proxies: Vec<String>,
    /// How members are restarted for a new image or other options.
    #[serde(default)]
    pub upgrade: Upgrade,
    /// How nodes leave.
    #[serde(default)]
    pub drain: Drain,
    /// Whether the operator leaves the cluster as it is. It still updates the status.
    #[serde(default)]
    pub paused: bool,
    /// `Plan` only shows in the status what the operator would do next, and what that waits for.
    #[serde(default)]
    pub mode: Mode,
    /// The members' log level: error, warn, info, debug, trace, or tracing directives.
    #[serde(default = "log_level")]
    #[schemars(length(min = 1, max = 256))]
    pub log_level: String,
    /// What the members export, in addition to metrics and logs.
    #[serde(default, skip_serializing_if = "Telemetry::is_empty")]
    pub telemetry: Telemetry,
    /// Options of all members, by their configuration keys. If one changes, the members are
    /// restarted one by one.
    #[serde(default, skip_serializing_if = "Options::is_empty")]
    #[schemars(schema_with = "super::options::schema")]
    pub config: Options,
    /// The members' ServiceAccount, which has the cluster's name.
    #[serde(default, skip_serializing_if = "ServiceAccountOptions::is_empty")]
    pub service_account: ServiceAccountOptions,
    /// The CacheSites of other namespaces that may belong to this cluster; none by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_sites: Option<AllowedSites>,
    /// Makes the operator create a PodMonitor for the members, for clusters without Shoal's chart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_monitor: Option<Monitor>,
    /// Pins the images that pods and workloads use; off by default. Removing it releases them at
    /// once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin_images: Option<PinImages>,
}

fn log_level() -> String {
    "info,openraft=warn".to_owned()
}

/// Additions to the members' ServiceAccount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccountOptions {
    /// Annotations, such as those that give pods a cloud identity. Clouds read them when a pod is
    /// created, so a change restarts the nodes one by one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl ServiceAccountOptions {
    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        self.annotations.is_empty()
    }
}

/// What the members export. If it changes, the members are restarted one by one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Telemetry {
    /// Traces, by OpenTelemetry's OTLP over gRPC; none by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp: Option<Otlp>,
}

impl Telemetry {
    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        self.otlp.is_none()
    }
}

/// Where traces are sent, and how many.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Otlp {
    /// The collector: `http://HOST:PORT`, or `https://HOST:PORT` with a certificate of a CA that
    /// the image trusts.
    #[schemars(length(max = 512))]
    #[x_kube(validation = (
        "self.matches('^https?://([-._A-Za-z0-9]+|\\\\[[0-9A-Fa-f:.]+\\\\])(:([1-9][0-9]{0,3}|\
         [1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5]))?/?$')",
        "telemetry.otlp.endpoint is http:// or https:// with host and port, without user, path and \
         query, as in http://otel-collector.monitoring.svc:4317"
    ))]
    pub endpoint: String,
    /// The ratio of traces that begin at the members and are exported, from 0 to 1; all by default.
    /// For requests with a `traceparent`, the client decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = (
        "self >= 0.0 && self <= 1.0",
        "telemetry.otlp.ratio is 0 (none) to 1 (all): 0.01 for one of a hundred traces"
    ))]
    pub ratio: Option<f64>,
}

/// A PodMonitor, called `CLUSTER-metrics`, which tells Prometheus' operator to scrape all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Monitor {
    /// Labels by which a Prometheus selects it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Interval between two scrapes.
    #[schemars(length(max = 16), regex(pattern = r"^[0-9]+(ms|s|m|h)$"))]
    pub interval: String,
    /// The label with the Shoal cluster's name. Choose another one if `cluster` is the name of the
    /// Kubernetes cluster; rules and dashboards must use the same label.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-zA-Z_][a-zA-Z0-9_]*$"))]
    pub cluster_label: String,
}

impl Default for Monitor {
    fn default() -> Self {
        let interval = "15s".to_owned();
        let cluster_label = "cluster".to_owned();
        Self { labels: BTreeMap::new(), interval, cluster_label }
    }
}

/// The super-nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "SuperNodes::default")]
pub struct SuperNodes {
    /// How many: 1, 3, 5 or 7. Three survive the loss of one, five that of two.
    #[x_kube(validation = (
        "self in [1, 3, 5, 7]",
        "superNodes.replicas must be 1, 3, 5 or 7: an even number tolerates no more failures \
         than the odd number below it"
    ))]
    pub replicas: i32,
    /// The volume of each super-node.
    pub storage: SuperStorage,
    /// The resources of each super-node.
    pub resources: Resources,
    /// Where they run, and additions to their pods. They are always spread over zones and
    /// Kubernetes nodes.
    pub pod: PodOptions,
    /// Seconds after which an unreachable super-node is replaced, even if its volume still exists.
    #[schemars(range(min = 60, max = 86_400))]
    pub replace_after_seconds: i32,
}

impl Default for SuperNodes {
    fn default() -> Self {
        Self {
            replicas: 3,
            storage: SuperStorage::default(),
            resources: Resources::default(),
            pod: PodOptions::default(),
            replace_after_seconds: 300,
        }
    }
}

/// A super-node's volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default = "SuperStorage::default")]
pub struct SuperStorage {
    /// Its size. Existing volumes grow if their storage class allows that, and never shrink.
    #[schemars(schema_with = "super::common::size")]
    pub size: Quantity,
    /// The storage class; defaults to the Kubernetes cluster's default class. Existing volumes keep
    /// their class.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the volume of a super-node that has left the tier.
    pub retention: Retention,
}

impl Default for SuperStorage {
    fn default() -> Self {
        let size = Quantity("10Gi".to_owned());
        Self { size, storage_class_name: None, retention: Retention::default() }
    }
}

/// What happens to a volume that is no longer used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Retention {
    /// It is deleted after the tier has confirmed the removal of its super-node.
    #[default]
    Delete,
    /// It is retained without an owner. Shoal never uses it again.
    Retain,
}

/// How members are restarted for a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Upgrade {
    /// Whether the operator restarts the pods one by one, or only when somebody deletes them.
    pub strategy: Strategy,
    /// Seconds for which all super-nodes must have been ready before the next one is restarted.
    #[schemars(range(min = 0, max = 3_600))]
    pub min_ready_seconds: i32,
    /// Seconds after which the condition Degraded reports a pod that is not ready.
    #[schemars(range(min = 30, max = 86_400))]
    pub progress_deadline_seconds: i32,
    /// Whether to wait before the leader is restarted, which is the last super-node.
    pub pause_before_leader: bool,
}

impl Default for Upgrade {
    fn default() -> Self {
        Self {
            strategy: Strategy::default(),
            min_ready_seconds: 10,
            progress_deadline_seconds: 600,
            pause_before_leader: false,
        }
    }
}

/// When pods are restarted for a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Strategy {
    /// One by one, the leader last.
    #[default]
    Rolling,
    /// When somebody deletes them.
    OnDelete,
}

/// How nodes leave.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Drain {
    /// What happens if a node cannot hand over its last copies.
    pub on_stall: OnStall,
    /// Seconds that a pod has to complete its requests after it was told to stop.
    #[schemars(range(min = 5, max = 3_600))]
    pub grace_seconds: i32,
}

impl Default for Drain {
    fn default() -> Self {
        Self { on_stall: OnStall::default(), grace_seconds: 60 }
    }
}

/// What happens to a drain without progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OnStall {
    /// The node keeps its copies and waits. A condition reports it.
    #[default]
    Wait,
    /// The node leaves. Objects of which it had the last copies are fetched from their origins
    /// again.
    Force,
}

/// Whether the operator changes anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Mode {
    /// It carries out its plan.
    #[default]
    Apply,
    /// It only shows its plan.
    Plan,
}

/// The observed state, and what the operator does.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterStatus {
    /// The generation of the spec to which this status applies.
    pub observed_generation: Option<i64>,
    /// The id by which members know their cluster, since it was founded.
    pub cluster_id: Option<String>,
    /// Whether the tier was founded. This happens only once.
    pub founded: bool,
    /// Voters that are up, and all voters: `3/3`. The first is `?` while running super-nodes do not
    /// report it.
    pub quorum: Option<String>,
    /// Super-nodes that can vote.
    pub voters: i32,
    /// Super-nodes that cannot vote yet.
    pub learners: i32,
    /// Nodes that the tier knows.
    pub nodes: i32,
    /// The leader.
    pub leader: Option<String>,
    /// Since when the leader has been the same, in Unix seconds.
    pub leader_since: Option<i64>,
    /// The identifier of the membership, which changes of it must contain.
    pub membership: Option<String>,
    /// The lowest version of a running member.
    pub version: Option<String>,
    /// What the operator does next, and what that waits for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<PlannedStep>,
    /// What is needed to continue from one super-node, if most are lost.
    pub recovery: Option<RecoveryStatus>,
    /// The warnings of `shoal status` and the operator, the most urgent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<ClusterFinding>,
    /// Ready, Available, Progressing, Degraded, Healthy, QuorumAtRisk, Paused, RecoveryRequired,
    /// Reporting, VolumesDiffer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}

/// A step of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedStep {
    /// What to do.
    pub op: String,
    /// The member.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// The reason.
    pub why: String,
    /// The gate for which the step waits; empty if it does not wait.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub blocked_by: String,
    /// Why the gate is closed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// What is needed to continue from one super-node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryStatus {
    /// Super-nodes that still exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub survivors: Vec<String>,
    /// What to do.
    pub remedy: String,
}
