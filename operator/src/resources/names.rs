//! Names, labels and annotations of the objects that the operator creates.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use sha2::{Digest, Sha256};

use crate::crd::{CacheCluster, CachePool};

/// Label: the cluster, for tools that show related objects together.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// Label: the cluster.
pub const CLUSTER: &str = "shoal.dev/cluster";
/// Label: the pool.
pub const POOL: &str = "shoal.dev/pool";
/// Label of pods of a pool that runs at most one node per Kubernetes node.
pub const PER_MACHINE: &str = "shoal.dev/per-machine";
/// Label by which a pool's DaemonSet selects its pods. As its annotation: a hash of the options
/// that select Kubernetes nodes.
pub const PLACEMENT: &str = "shoal.dev/placement";

/// Kubernetes' label of a DaemonSet's pods: the generation of their template.
pub const GENERATION: &str = "pod-template-generation";
/// Kubernetes' label of its nodes, and in newer versions of their pods: the zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Label: the role of a pod, [`SUPER`] or [`NODE`].
pub const ROLE: &str = "shoal.dev/role";
/// Label of super-nodes that can vote.
pub const VOTER: &str = "shoal.dev/voter";
/// Value of [`ROLE`]: a super-node.
pub const SUPER: &str = "super";
/// Value of [`ROLE`]: a node.
pub const NODE: &str = "node";
/// The taint that the operator removes from a Kubernetes node once the local Shoal node is ready.
pub const STARTUP_TAINT: &str = "shoal.dev/starting";
/// Label: [`MANAGER`], on everything that the operator creates.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Annotation of a DaemonSet's pod: a line with its zone, which may be empty.
pub const ZONE_LINE: &str = "shoal.dev/zone";
/// Annotation of a cordoned node's pod: the start of the process that was cordoned.
pub const CORDONED: &str = "shoal.dev/cordoned";
/// Annotation of a node's pod and volume: the Kubernetes node to which they belong.
pub const MACHINE: &str = "shoal.dev/machine";
/// The annotation that `kubectl rollout restart` adds to a DaemonSet's template.
pub const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// Annotation: the hash of the settings from which a pod was created.
pub const TEMPLATE: &str = "shoal.dev/template";
/// Annotation of the pod of a node that is leaving.
pub const LEAVING: &str = "shoal.dev/leaving";
/// Annotation of a node's pod: the uid of its cluster, which distinguishes clusters of one name.
pub const CLUSTER_UID: &str = "shoal.dev/cluster-uid";
/// Annotation of pods whose admin listener speaks HTTPS: `https`. Prometheus uses it.
pub const ADMIN_SCHEME: &str = "shoal.dev/admin-scheme";
/// Annotation of a certificate: when to replace it, in Unix seconds.
pub const RENEW_AT: &str = "shoal.dev/renew-at";
/// Annotation of a certificate: when it was issued, in Unix seconds.
pub const ISSUED_AT: &str = "shoal.dev/issued-at";
/// Annotation of the shared secret: the `tokenRevision` of its token.
pub const TOKEN_REVISION: &str = "shoal.dev/token-revision";
/// Annotation of applied objects: a hash of the names of the applied fields.
pub const FIELDS: &str = "shoal.dev/fields";
/// Annotation of a new claim: the size and class in the spec. Kubernetes fills in a default class.
pub const REQUESTED: &str = "shoal.dev/requested";
/// Annotation of a node's pod: the size of its volume, which could not grow when the pod was created.
pub const VOLUME_SIZE: &str = "shoal.dev/volume-size";
/// Annotation of a CacheSite: the namespaces whose sites may take hosts under its wildcards,
/// separated by commas, or `*`.
pub const SHARE_HOSTS: &str = "shoal.dev/share-hosts-with";
/// Annotation of an image's CachePin: since when nothing has used the image, in Unix seconds.
pub const UNUSED_SINCE: &str = "shoal.dev/unused-since";
/// Annotation of a CachePin: its name and first uid, as `NAME/UID`. A backup keeps no uids.
pub const PINNED_AS: &str = "shoal.dev/pinned-as";
/// Label of a Secret that the operator may send to upstreams: `true`.
pub const LOGIN: &str = "shoal.dev/login";
/// The field manager of everything that the operator writes.
pub const MANAGER: &str = "shoal-operator";
/// Longest `cluster.id` that members accept.
const CLUSTER_ID_BYTES_MAX: usize = 64;
/// Bytes of a digest in names and annotations.
const HASH_BYTES: usize = 8;

/// Whether a label or an annotation is one of Shoal's.
pub fn is_own(key: &str) -> bool {
    key.starts_with("shoal.dev/")
}

/// An object's namespace; empty for an object without one.
pub fn namespace(object: &impl ResourceExt) -> String {
    object.namespace().unwrap_or_default()
}

/// The id by which members know their cluster. If the default is too long, it ends with a hash.
pub fn cluster_id(cluster: &CacheCluster) -> String {
    let default = || format!("{}.{}", namespace(cluster), cluster.name_any());
    let id = cluster.spec.cluster_id.clone().unwrap_or_else(default);
    if id.len() <= CLUSTER_ID_BYTES_MAX {
        return id;
    }
    let hash = hash(&id);
    let kept = CLUSTER_ID_BYTES_MAX - hash.len() - 1;
    format!("{}-{hash}", id.get(..kept).unwrap_or_default())
}

/// The beginning of a SHA-256 digest, in hexadecimal.
pub fn hash(data: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(data)[..HASH_BYTES])
}

/// Bytes in hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The headless service by which super-nodes find each other.
pub fn tier_service(cluster: &str) -> String {
    format!("{cluster}-super")
}

/// The secret that all members share.
pub fn shared_secret(cluster: &str) -> String {
    format!("{cluster}-shared")
}

/// The secret with the cluster's CA.
pub fn authority_secret(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The copies of the Secrets in `clientTls.moreSecretNames`. One Secret would be too small.
pub fn client_certificates(cluster: &str) -> [String; 4] {
    [0, 1, 2, 3].map(|number| format!("{cluster}-client-tls-{number}"))
}

/// The members' configuration.
pub fn config_map(cluster: &str) -> String {
    format!("{cluster}-config")
}

/// The list of the cluster's sites.
pub fn sites(cluster: &str) -> String {
    format!("{cluster}-sites")
}

/// A cluster's PodMonitor.
pub fn monitor(cluster: &str) -> String {
    format!("{cluster}-metrics")
}

/// A pool's service, Ingress and HTTPRoute.
pub fn front(pool: &str) -> String {
    format!("{pool}-edge")
}

/// The DaemonSet of a pool with `perMachine`.
pub fn daemon_set(pool: &str) -> String {
    format!("{pool}-machines")
}

/// The zones of a pool's nodes.
pub fn zones(pool: &str) -> String {
    format!("{pool}-zones")
}

/// The certificate of a member, or of the members `GROUP-*`.
pub fn certificate(member: &str) -> String {
    format!("{}-tls", member.trim_end_matches("-*"))
}

/// A member's volume.
pub fn volume(member: &str) -> String {
    format!("data-{member}")
}

/// The member to which a volume belongs.
pub fn volume_member(volume: &str) -> Option<&str> {
    volume.strip_prefix("data-")
}

/// A super-node's cluster address.
pub fn address(cluster: &str, namespace: &str, member: &str) -> String {
    format!("{member}.{}.{namespace}.svc:7400", tier_service(cluster))
}

/// Labels or annotations.
pub fn map<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// Selects a cluster's members with one role.
pub fn selector(cluster: &str, role: &str) -> BTreeMap<String, String> {
    map([(CLUSTER, cluster), (ROLE, role)])
}

/// Selects a pool's nodes.
pub fn pool_selector(pool: &CachePool) -> BTreeMap<String, String> {
    map([(CLUSTER, &pool.spec.cluster_ref.name), (ROLE, NODE), (POOL, &pool.name_any())])
}

/// The metadata of an object that belongs to `cluster` and has this owner.
pub fn meta<K: Resource<DynamicType = ()>>(
    owner: &K,
    cluster: &str,
    role: Option<&str>,
    name: String,
) -> ObjectMeta {
    let mut labels = map([
        ("app.kubernetes.io/name", "shoal"),
        (INSTANCE, cluster),
        (MANAGED_BY, MANAGER),
        (CLUSTER, cluster),
    ]);
    labels.extend(role.map(|role| (ROLE.to_owned(), role.to_owned())));
    ObjectMeta {
        name: Some(name),
        namespace: owner.namespace(),
        labels: Some(labels),
        owner_references: owned_by(owner),
        ..ObjectMeta::default()
    }
}

/// The metadata of an object that belongs to a pool's nodes.
pub fn pool_meta(pool: &CachePool, name: String) -> ObjectMeta {
    let mut metadata = meta(pool, &pool.spec.cluster_ref.name, Some(NODE), name);
    metadata.labels.get_or_insert_default().insert(POOL.to_owned(), pool.name_any());
    metadata
}

/// A reference to an owner that the API server has stored.
pub fn owned_by<K: Resource<DynamicType = ()>>(owner: &K) -> Option<Vec<OwnerReference>> {
    owner.controller_owner_ref(&()).map(|reference| vec![reference])
}
