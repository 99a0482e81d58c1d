//! CacheMember: a super-node. Only the operator writes these.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::LocalRef;

/// A super-node of a cluster, with its pod and its volume. Only the operator creates, changes and
/// deletes these objects: change the CacheCluster instead.
#[derive(Clone, Debug, PartialEq, Eq, CustomResource, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CacheMember",
    namespaced,
    status = "MemberStatus",
    shortname = "cmember",
    category = "shoal",
    derive = "PartialEq",
    doc = "One super-node of a Shoal cluster. Written by the operator: change the CacheCluster.",
    selectable = ".spec.clusterRef.name",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Role", type_ = "string", json_path = ".status.role"),
    printcolumn(name = "Leader", type_ = "boolean", json_path = ".status.leader"),
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.lag", priority = 1),
    printcolumn(name = "Id", type_ = "string", json_path = ".status.memberId", priority = 1),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = (
        "self.clusterRef.name == oldSelf.clusterRef.name",
        "clusterRef cannot change; a super-node belongs to one cluster permanently"
    ),
    validation = (
        "self.leaving || !oldSelf.leaving",
        "leaving cannot be taken back: the id of a super-node that left can never rejoin"
    ),
)]
pub struct CacheMemberSpec {
    /// Its cluster.
    pub cluster_ref: LocalRef,
    /// Whether it founds the tier, if that was not founded yet.
    #[serde(default)]
    pub founder: bool,
    /// Whether it leaves the tier.
    #[serde(default)]
    pub leaving: bool,
}

/// The observed state of a super-node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// Its id in the tier, 16 hexadecimal digits, since it first joined.
    pub member_id: Option<String>,
    /// Its role in the tier.
    pub role: Option<MemberRole>,
    /// Whether it is the leader.
    pub leader: bool,
    /// How many log entries it is behind; shown only if the lag is large.
    pub lag: Option<i64>,
    /// Its pod.
    pub pod_uid: Option<String>,
    /// Its first volume.
    pub volume_uid: Option<String>,
    /// Since when its volume is missing, in Unix seconds.
    pub volume_missing_since: Option<i64>,
    /// Since when the tier has not heard from it, in Unix seconds.
    pub silent_since: Option<i64>,
    /// Its version.
    pub version: Option<String>,
    /// Joined, Ready, VersionDrifted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}

/// The role of a super-node in the tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberRole {
    /// It has not joined yet.
    Joining,
    /// It cannot vote yet.
    Learner,
    /// It can vote.
    Voter,
    /// It is leaving.
    Leaving,
    /// It was removed permanently.
    Removed,
}
