//! Zones: each node learns the zone of its Kubernetes node. The zone is known only after the pod
//! was scheduled, and only newer versions of Kubernetes copy it to pods. Therefore the pod reads it
//! from a ConfigMap, and its container does not start before the operator has written it there.
//! The pods of a DaemonSet must start without the operator, and get an annotation instead (`adoption`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, ResourceExt};
use serde_json::{Map, Value, json};

use crate::context::{Context, KubeResultExt, Result};
use crate::crd::CachePool;
use crate::observe::Pods;
use crate::observe::pods::is_from_daemon_set;
use crate::resources::names::{PLACEMENT, ZONE};
use crate::resources::shared;

/// Writes the zones of nodes that were scheduled recently, and removes those of nodes without a
/// pod: the next pod may be scheduled elsewhere. Returns the zones by node.
pub(super) async fn write(
    context: &Context,
    pool: &CachePool,
    pods: &Pods,
) -> Result<BTreeMap<String, String>> {
    let map = shared::zones(pool);
    let existing = context.get_owned(&map).await.during("read the nodes' zones")?;
    let known = existing.as_ref().and_then(|map| map.data.clone()).unwrap_or_default();
    let mut zones = known.clone();
    let mut changes = Map::new();
    for (name, machine, pod) in find_pods_without_zone(&known, pods) {
        let zone = match pod.labels().get(ZONE) {
            Some(zone) => zone.clone(),
            None => machine_zone(context, machine).await?,
        };
        zones.insert(name.to_owned(), zone.clone());
        changes.insert(name.to_owned(), zone.into());
    }
    changes.extend(obsolete(&known, pods).map(|name| (name.to_owned(), Value::Null)));
    if changes.is_empty() {
        return Ok(zones);
    }
    if existing.is_none() {
        context.create(&map).await.during("create the list of zones")?;
    }
    context.merge(&map, json!({ "data": changes })).await.during("write the nodes' zones")?;
    Ok(zones)
}

/// Pods that are scheduled and whose zones are unknown, with their Kubernetes nodes: PURE.
fn find_pods_without_zone<'a>(
    known: &BTreeMap<String, String>,
    pods: &'a Pods,
) -> impl Iterator<Item = (&'a str, &'a str, &'a Pod)> {
    let new = pods.iter().filter(|(name, _)| !known.contains_key(*name));
    let new =
        new.filter(|(_, pod)| !is_from_daemon_set(pod) && !pod.labels().contains_key(PLACEMENT));
    new.filter_map(|(name, pod)| Some((&**name, pod.spec.as_ref()?.node_name.as_deref()?, &**pod)))
}

/// Members with a zone and without a pod: PURE.
fn obsolete<'a>(
    known: &'a BTreeMap<String, String>,
    pods: &Pods,
) -> impl Iterator<Item = &'a String> {
    known.keys().filter(|name| !pods.contains_key(*name))
}

/// The zone of a Kubernetes node; empty if it has none, or the operator may not read it.
pub(super) async fn machine_zone(context: &Context, machine: &str) -> Result<String> {
    if let Some(known) = context.machines.list().as_ref().and_then(|all| all.get(machine)) {
        return Ok(known.labels.get(ZONE).cloned().unwrap_or_default());
    }
    let node = match Api::<Node>::all(context.client.clone()).get_opt(machine).await {
        Err(kube::Error::Api(status)) if status.code == 403 => None,
        read => read.during("read the zone of a Kubernetes node")?,
    };
    Ok(node.and_then(|node| node.labels().get(ZONE).cloned()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_is_written_once_and_removed_with_the_pod() {
        let pod = |machine: Option<&str>| -> Pod {
            serde_json::from_value(json!({ "spec": { "nodeName": machine, "containers": [] } }))
                .unwrap()
        };
        let pods: Pods = [
            ("edge-a".to_owned(), pod(Some("m1")).into()),
            ("edge-b".to_owned(), pod(None).into()),
            ("edge-c".to_owned(), pod(Some("m2")).into()),
        ]
        .into();
        let names = ["edge-a", "edge-gone"];
        let known = names.map(|name| (name.to_owned(), "z".to_owned())).into();
        let found: Vec<_> =
            find_pods_without_zone(&known, &pods).map(|(name, on, _)| (name, on)).collect();
        assert_eq!(found, [("edge-c", "m2")]);
        let gone: Vec<_> = obsolete(&known, &pods).collect();
        assert_eq!(gone, ["edge-gone"]);
    }
}
