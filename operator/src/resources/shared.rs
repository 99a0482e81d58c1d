//! Services, disruption budgets, the account, secrets, ConfigMaps and volumes.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaim, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use super::config::CONFIG_FILE;
use super::manifest::object;
use super::{names, sizes};
use crate::crd::cluster::Retention;
use crate::crd::pool::StorageType;
use crate::crd::{CacheCluster, CacheMember, CachePool};

/// The headless service of the super-nodes, which find each other before they are ready.
pub fn tier_service(cluster: &CacheCluster) -> Service {
    let name = cluster.name_any();
    object(json!({
        "metadata": names::meta(cluster, &name, Some(names::SUPER), names::tier_service(&name)),
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": names::selector(&name, names::SUPER),
            "ports": [port("cluster", 7400), port("admin", 9400)],
        },
    }))
}

/// The service for clients: all ready nodes of all pools.
pub fn client_service(cluster: &CacheCluster) -> Service {
    let name = cluster.name_any();
    object(json!({
        "metadata": names::meta(cluster, &name, Some(names::NODE), name.clone()),
        "spec": { "selector": names::selector(&name, names::NODE), "ports": client_ports(cluster) },
    }))
}

/// The ports of services for clients.
pub(super) fn client_ports(cluster: &CacheCluster) -> Vec<Value> {
    let https = cluster.spec.client_tls.is_some().then(|| port("https", 443));
    [port("http", 80)].into_iter().chain(https).collect()
}

/// A port of a service that leads to the container's port with the same name.
fn port(name: &str, number: u16) -> Value {
    json!({ "name": name, "port": number, "targetPort": name, "protocol": "TCP" })
}

/// The members' account, which has no permissions.
pub fn account(cluster: &CacheCluster) -> ServiceAccount {
    let name = cluster.name_any();
    let mut metadata = names::meta(cluster, &name, None, name.clone());
    for (key, value) in &cluster.spec.service_account.annotations {
        metadata.annotations.get_or_insert_default().entry(key.clone()).or_insert(value.clone());
    }
    ServiceAccount {
        metadata,
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    }
}

/// The list of a cluster's sites, still empty.
pub fn sites(cluster: &CacheCluster) -> ConfigMap {
    let name = cluster.name_any();
    let metadata = names::meta(cluster, &name, None, names::sites(&name));
    ConfigMap { metadata, ..ConfigMap::default() }
}

/// The list of the zones of a pool's nodes, still empty. It belongs to the pool, because nodes that
/// start need it even without their cluster.
pub fn zones(pool: &CachePool) -> ConfigMap {
    let cluster = &pool.spec.cluster_ref.name;
    let name = names::zones(&pool.name_any());
    let metadata = names::meta(pool, cluster, Some(names::NODE), name);
    ConfigMap { metadata, ..ConfigMap::default() }
}

/// The members' configuration.
pub fn config_map(cluster: &CacheCluster, text: String) -> ConfigMap {
    let name = cluster.name_any();
    ConfigMap {
        metadata: names::meta(cluster, &name, None, names::config_map(&name)),
        data: Some([(CONFIG_FILE.to_owned(), text)].into()),
        ..ConfigMap::default()
    }
}

/// A secret that belongs to `owner`.
pub fn secret<K: Resource<DynamicType = ()>>(
    owner: &K,
    cluster: &str,
    name: String,
    data: &[(&str, &str)],
) -> Secret {
    let entry =
        |(key, value): &(&str, &str)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec()));
    Secret {
        metadata: names::meta(owner, cluster, None, name),
        data: Some(data.iter().map(entry).collect()),
        ..Secret::default()
    }
}

/// The budget of the super-nodes: evictions leave a quorum of the present and of the future voters.
/// A single super-node has no budget, which would make its eviction impossible. A voter that is not
/// ready may be evicted only while enough others are ready: without a leader no voter is ready, and
/// the whole tier could be evicted at once.
pub fn tier_budget(cluster: &CacheCluster, voters: usize) -> Option<PodDisruptionBudget> {
    let wanted = usize::try_from(cluster.spec.super_nodes.replicas).unwrap_or_default();
    let most = wanted.max(voters);
    if most < 2 {
        return None;
    }
    let name = cluster.name_any();
    let metadata = names::meta(cluster, &name, Some(names::SUPER), names::tier_service(&name));
    let mut selector = names::selector(&name, names::SUPER);
    selector.insert(names::VOTER.to_owned(), "true".to_owned());
    Some(budget(metadata, selector, most / 2 + 1, "IfHealthyBudget"))
}

/// The disruption budget of a pool: at most one of the desired nodes may be evicted, or one of the
/// ready nodes if there are more, as during a scale-down. Nodes that are not ready yet do not
/// count: otherwise an update that never becomes ready would block the draining of Kubernetes
/// nodes.
///
/// The operator keeps `minAvailable` up to date instead of using `maxUnavailable`, for which the
/// disruption controller reads the pool's `scale` subresource. Right after the CRDs are installed,
/// that controller does not know the kind, allows no disruption, and retries only when a pod or the
/// budget changes. Also, `spec.replicas` is not the number of nodes of a pool with autoscaling.
pub fn pool_budget(pool: &CachePool, wanted: usize, ready: usize) -> PodDisruptionBudget {
    let metadata =
        names::meta(pool, &pool.spec.cluster_ref.name, Some(names::NODE), pool.name_any());
    let least = wanted.max(ready).saturating_sub(1);
    budget(metadata, names::pool_selector(pool), least, "AlwaysAllow")
}

fn budget(
    metadata: ObjectMeta,
    selector: BTreeMap<String, String>,
    min_available: usize,
    unhealthy: &str,
) -> PodDisruptionBudget {
    object(json!({
        "metadata": metadata,
        "spec": {
            "minAvailable": min_available,
            "selector": { "matchLabels": selector },
            "unhealthyPodEvictionPolicy": unhealthy,
        },
    }))
}

/// A super-node's volume, which is deleted with the cluster or retained without an owner.
pub fn super_volume(cluster: &CacheCluster, member: &CacheMember) -> PersistentVolumeClaim {
    let storage = &cluster.spec.super_nodes.storage;
    let volume = names::volume(&member.name_any());
    let mut metadata = names::meta(cluster, &cluster.name_any(), Some(names::SUPER), volume);
    if storage.retention == Retention::Retain {
        // An explicit list, which also removes a previous owner.
        metadata.owner_references = Some(Vec::new());
        // Argo CD deletes objects with this label that have no owner and are not in its repository.
        metadata.labels.get_or_insert_default().remove(names::INSTANCE);
    }
    claim(metadata, &storage.size, storage.storage_class_name.as_deref())
}

/// The volume of a node, if its pool has volumes.
pub fn node_volume(pool: &CachePool, name: &str) -> Option<PersistentVolumeClaim> {
    let storage = &pool.spec.storage;
    let metadata = names::pool_meta(pool, names::volume(name));
    let class = storage.storage_class_name.as_deref();
    (storage.r#type == StorageType::Volume).then(|| claim(metadata, &storage.size, class))
}

fn claim(mut metadata: ObjectMeta, size: &Quantity, class: Option<&str>) -> PersistentVolumeClaim {
    let requested = format!("{}/{}", sizes::canonical(size).0, class.unwrap_or_default());
    metadata.annotations.get_or_insert_default().insert(names::REQUESTED.to_owned(), requested);
    object(json!({
        "metadata": metadata,
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": class,
            "resources": { "requests": { "storage": sizes::canonical(size) } },
        },
    }))
}
