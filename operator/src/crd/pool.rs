//! CachePool: nodes that cache and serve clients.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use super::common::{Image, LocalRef, Resources, number};
use super::front::{GatewayRef, PoolIngress, PoolService};
use super::mirror::RegistryMirror;
use super::options::Options;
use super::pod::PodOptions;

/// Nodes of a cluster that cache and serve clients; a cluster may have several pools.
#[derive(Clone, Debug, PartialEq, CustomResource, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CachePool",
    namespaced,
    status = "PoolStatus",
    shortname = "cpool",
    category = "shoal",
    derive = "PartialEq",
    doc = "Nodes of a Shoal cluster that cache and serve clients; a cluster may have several pools.",
    selectable = ".spec.clusterRef.name",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    validation = (
        "self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')",
        "a pool's name has 1 to 40 lower-case letters, digits and '-', and begins with a letter: \
         pods and certificates are named after it; choose another name"
    ),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".status.desiredReplicas"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas"),
    printcolumn(name = "Updated", type_ = "integer", json_path = ".status.updatedReplicas"),
    printcolumn(name = "Draining", type_ = "integer", json_path = ".status.drainingReplicas",
        priority = 1),
    printcolumn(name = "Status", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Progressing\")].message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "self.clusterRef.name == oldSelf.clusterRef.name",
    "clusterRef cannot change: the nodes' data belongs to their cluster; make a new pool"
), validation = (
    "!self.perMachine || !has(self.autoscaling)",
    "perMachine and autoscaling both set the number of nodes: leave one of them out"
), validation = (
    "!has(self.registryMirror) || self.perMachine",
    "registryMirror needs perMachine: true, so that every Kubernetes node has a node of its own"
), validation = (
    // Removing the field sets it to its default.
    "!self.perMachine || !oldSelf.perMachine || self.replicas in [oldSelf.replicas, 2]",
    "a pool with perMachine cannot be scaled: leave replicas as it is, and choose its Kubernetes \
     nodes with pod.nodeSelector, or set perMachine to false"
))]
pub struct CachePoolSpec {
    /// The cluster. It cannot change.
    pub cluster_ref: LocalRef,
    /// The number of nodes. With autoscaling, only the initial number.
    #[serde(default = "number::<2>")]
    #[schemars(range(min = 0, max = 1_000))]
    pub replicas: i32,
    /// Whether to run one node on each Kubernetes node that `pod` allows, instead of `replicas`
    /// nodes: for clients that use the node on their own Kubernetes node. A DaemonSet creates
    /// their pods, unless they have volumes. They are replaced without a surge.
    #[serde(default)]
    pub per_machine: bool,
    /// The nodes' image; the cluster's by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
    /// Where a node stores objects.
    #[serde(default)]
    pub storage: PoolStorage,
    /// How much memory each node uses for the bodies of popular objects.
    #[serde(default = "memory")]
    #[schemars(schema_with = "super::common::memory_size")]
    pub memory: Quantity,
    /// The resources of each node.
    #[serde(default)]
    pub resources: Resources,
    /// Where the nodes run, and additions to their pods. They are always spread over zones and
    /// Kubernetes nodes.
    #[serde(default)]
    pub pod: PodOptions,
    /// How nodes are updated for a new image or other options. A node with a volume restarts on it;
    /// other nodes are replaced.
    #[serde(default)]
    pub update_strategy: UpdateStrategy,
    /// Seconds for which a node must be ready before it counts as available.
    #[serde(default)]
    #[schemars(range(min = 0, max = 3_600))]
    pub min_ready_seconds: i32,
    /// Options of the nodes, by their configuration keys. They have precedence over the cluster's
    /// options.
    #[serde(default, skip_serializing_if = "Options::is_empty")]
    #[schemars(schema_with = "super::options::schema")]
    pub config: Options,
    /// A service for clients with only the nodes of this pool, in addition to the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<PoolService>,
    /// An Ingress to this pool with the sites' published hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<PoolIngress>,
    /// The Gateways that route the sites' published hosts to this pool.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub gateways: Vec<GatewayRef>,
    /// Makes the container runtime on each Kubernetes node pull through the local Shoal node.
    /// Needs `perMachine`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry_mirror: Option<RegistryMirror>,
    /// Seconds after which a node is replaced, with an empty volume, if no Kubernetes node can run
    /// it on its volume: a local disk is lost with its machine.
    #[serde(default = "number::<600>")]
    #[schemars(range(min = 60, max = 86_400))]
    pub replace_after_seconds: i32,
    /// Lets the operator choose the number of nodes, by their load and by what another node would
    /// save.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscaling: Option<Autoscaling>,
}

impl CachePoolSpec {
    /// Whether the pool has an Ingress or HTTPRoutes.
    pub fn has_routes(&self) -> bool {
        self.ingress.is_some() || !self.gateways.is_empty()
    }

    /// Whether a DaemonSet creates the pods.
    pub fn has_daemon_set(&self) -> bool {
        self.per_machine && self.storage.r#type == StorageType::Ephemeral
    }
}

fn memory() -> Quantity {
    Quantity("256Mi".to_owned())
}

/// Where a node stores objects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "PoolStorage::default")]
#[x_kube(
    validation = (
        "self.type == oldSelf.type",
        "storage.type cannot change: make a new pool, and delete this one when it is ready"
    ),
)]
pub struct PoolStorage {
    /// The kind of storage. It cannot change.
    pub r#type: StorageType,
    /// Its size. The store uses up to nine tenths of it, and a smaller part below 1Gi. Existing
    /// volumes grow if their storage class allows that, and never shrink.
    #[schemars(schema_with = "super::common::store_size")]
    pub size: Quantity,
    /// The storage class of volumes; defaults to the Kubernetes cluster's default class. Existing
    /// volumes keep their class.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// Whether nodes with `Ephemeral` storage request `size` from their Kubernetes nodes. If unset,
    /// a new pool does, and an existing pool stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<bool>,
}

impl Default for PoolStorage {
    fn default() -> Self {
        // GKE Autopilot refuses pods that request more ephemeral storage. The API server stores the
        // default when a pool is created, so existing pools keep theirs.
        let size = Quantity("10Gi".to_owned());
        Self { r#type: StorageType::default(), size, storage_class_name: None, request: None }
    }
}

/// A kind of storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StorageType {
    /// The Kubernetes node's own storage. It is deleted with the pod.
    #[default]
    Ephemeral,
    /// A volume for each node. For disks of the Kubernetes nodes, choose a class of local volumes.
    Volume,
}

/// How nodes are updated for a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "UpdateStrategy::default")]
#[x_kube(validation = (
    "string(self.maxSurge) != '0' || string(self.maxUnavailable) != '0'",
    "updateStrategy needs maxSurge or maxUnavailable above 0, or no node could ever be replaced"
))]
pub struct UpdateStrategy {
    /// Most additional nodes during an update: a number, or a percentage such as `10%`, rounded up.
    /// None for nodes with volumes or with `perMachine`.
    #[schemars(schema_with = "number_or_percentage")]
    pub max_surge: IntOrString,
    /// Most missing nodes during an update: a number, or a percentage such as `10%`, rounded down
    /// to at least one. At least one for nodes with volumes or with `perMachine`.
    #[schemars(schema_with = "number_or_percentage")]
    pub max_unavailable: IntOrString,
}

impl Default for UpdateStrategy {
    fn default() -> Self {
        Self { max_surge: IntOrString::Int(1), max_unavailable: IntOrString::Int(0) }
    }
}

impl UpdateStrategy {
    /// `maxSurge` and `maxUnavailable` in nodes, for a pool of this size.
    pub fn resolve(&self, size: usize) -> (usize, usize) {
        let nodes = |amount: &IntOrString, round_up: usize| match amount {
            IntOrString::Int(number) => usize::try_from(*number).unwrap_or_default(),
            IntOrString::String(text) => {
                let percent: usize = text.trim_end_matches('%').parse().unwrap_or_default();
                ((size * percent + round_up) / 100).max(1)
            }
        };
        (nodes(&self.max_surge, 99), nodes(&self.max_unavailable, 0))
    }
}

fn number_or_percentage(_: &mut SchemaGenerator) -> Schema {
    schemars::json_schema!({
        "x-kubernetes-int-or-string": true,
        "minimum": 0,
        "maximum": 100,
        "pattern": "^([1-9][0-9]?|100)%$",
        "maxLength": 4,
    })
}

/// How the operator chooses the number of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = (
        "self.minReplicas <= self.maxReplicas",
        "autoscaling.minReplicas must not be above autoscaling.maxReplicas"
    ),
    validation = (
        "has(self.requestsPerSecond) || has(self.egressMebibytesPerSecond) || \
         has(self.cpuPercent) || has(self.originSavedPercent)",
        "autoscaling needs a target: requestsPerSecond, egressMebibytesPerSecond, cpuPercent or \
         originSavedPercent"
    ),
)]
pub struct Autoscaling {
    /// Fewest nodes.
    #[schemars(range(min = 1, max = 1_000))]
    pub min_replicas: i32,
    /// Most nodes.
    #[schemars(range(min = 1, max = 1_000))]
    pub max_replicas: i32,
    /// Target for each node: requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub requests_per_second: Option<i32>,
    /// Target for each node: mebibytes per second to clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub egress_mebibytes_per_second: Option<i32>,
    /// Target for each node: percent of a processor core.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 12_800))]
    pub cpu_percent: Option<i32>,
    /// Adds a node if that would save at least this percentage of the origin's traffic, according
    /// to the nodes' miss curves. A node stays while it saves half as much.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub origin_saved_percent: Option<i32>,
    /// Seconds for which more nodes must have been needed before nodes are added.
    #[serde(default = "number::<30>")]
    #[schemars(range(min = 0, max = 3_600))]
    pub scale_up_after_seconds: i32,
    /// Seconds for which fewer nodes must have been needed before nodes are removed.
    #[serde(default = "number::<600>")]
    #[schemars(range(min = 30, max = 86_400))]
    pub scale_down_after_seconds: i32,
    /// With `originSavedPercent`: seconds for which a node stays after its disk was last needed.
    #[serde(default = "number::<90_000>")]
    #[schemars(range(min = 60, max = 2_678_400))]
    pub keep_cache_seconds: i32,
}

/// The observed state, and what the operator does.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PoolStatus {
    /// The generation of the spec to which this status applies.
    pub observed_generation: Option<i64>,
    /// All nodes, including those that are leaving.
    pub replicas: i32,
    /// The wanted number of nodes, by the spec or by autoscaling.
    pub desired_replicas: i32,
    /// Nodes that are ready.
    pub ready_replicas: i32,
    /// Nodes with the current settings.
    pub updated_replicas: i32,
    /// Nodes that are leaving.
    pub draining_replicas: i32,
    /// Selects the nodes, for autoscalers.
    pub selector: String,
    /// Whether new nodes request `storage.size` as ephemeral storage.
    pub storage_requested: bool,
    /// With `perMachine`: the Kubernetes nodes whose nodes an update is replacing now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replacing: Vec<String>,
    /// The time of the last `kubectl rollout restart` that the operator has seen.
    pub restarted_at: Option<String>,
    /// The last decision of autoscaling.
    pub autoscaling: Option<AutoscalingStatus>,
    /// What the operator does next, and what that waits for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<super::cluster::PlannedStep>,
    /// Ready, Progressing, Degraded, ScalingActive, ScalingLimited, VolumesDiffer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}

/// The last decision of autoscaling.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutoscalingStatus {
    /// The number of nodes.
    pub desired_replicas: i32,
    /// The latest load, and its target. Events have the reasons for earlier changes.
    pub reason: String,
    /// When the number last changed, in Unix seconds.
    pub changed_at: i64,
    /// The number of nodes after the running delay, if the load stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_replicas: Option<i32>,
    /// The value of `spec.replicas`, which has no effect once autoscaling has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignored_replicas: Option<i32>,
    /// The most nodes whose disks were needed within `keepCacheSeconds`, and lower needs since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disk_needs: Vec<DiskNeedStatus>,
}

/// A number of nodes whose disks were needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiskNeedStatus {
    /// The number of nodes.
    pub replicas: i32,
    /// When they were last needed, in Unix seconds.
    pub needed_at: i64,
}
