//! Preserves pinned content when Kubernetes nodes are removed. A Shoal node on a departing Kubernetes
//! node hands over its pinned copies while it still runs. A node that has disappeared with its storage
//! is declared lost at once, and any other node once it has been away for minutes. Purges fail
//! while most nodes are silent, so this must not wait for an administrator.
//!
//! Invariant: a node whose pod is ready is never declared lost. It may only be cut off from the tier,
//! and would serve clients what was purged without it. The super-node refuses any other node that it
//! still reaches.

use std::collections::BTreeMap;

use futures::future::join_all;
use http::Method;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::nodes::call_node;
use super::pool::PoolSnapshot;
use super::tasks::ReconcileTasks;
use crate::context::{ConditionReason, Context, KubeResultExt, Result};
use crate::control::ControlClient;
use crate::control::documents::StatusResponse;
use crate::crd::{CacheCluster, CachePool};
use crate::observe::{ClusterSnapshot, Pods, pods};
use crate::resources::names;

/// The maximum number of nodes that one reconciliation cordons.
const CORDONS_MAX: usize = 64;
/// The maximum number of nodes that one reconciliation declares lost.
const LOST_NODES_MAX: usize = 256;
/// How many nodes are declared lost at once. The super-node first waits a second for each to answer.
const LOST_AT_ONCE: usize = 16;
/// How long a node with a pod or a volume may be away before it is declared lost, in seconds. By
/// default, Kubernetes waits as long before it evicts the pods of an unreachable machine.
const AWAY_S_MAX: i64 = 300;

fn find_machine(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

/// Cordons the nodes of departing Kubernetes nodes, and uncordons the others.
pub(super) async fn sync_cordons(tasks: &mut ReconcileTasks<'_, CachePool>, seen: &PoolSnapshot) {
    let context = tasks.context;
    let mut work = Vec::new();
    let Some(machines) = context.machines.list() else { return };
    for (name, pod) in seen.pods.iter().filter(|(_, pod)| pods::unready_since(pod).is_none()) {
        let machine = find_machine(pod).and_then(|name| machines.get(name));
        // A restart ends a cordon.
        let started = pods::container(pod)
            .and_then(|it| it.state.as_ref()?.running.as_ref()?.started_at.as_ref());
        let departing_since =
            if machine.is_some_and(|it| it.is_departing) { started } else { None };
        let wanted = departing_since.map(|at| at.0.to_string());
        if pod.annotations().get(names::CORDONED) != wanted.as_ref() && work.len() < CORDONS_MAX {
            work.push((format!("cordon {name}"), async move {
                let method = if wanted.is_some() { Method::POST } else { Method::DELETE };
                if call_node(&seen.caller, pod, method, "/v1/cordon").await?.is_none() {
                    return Ok(());
                }
                let patch = json!({ "annotations": { names::CORDONED: wanted } });
                context.patch_metadata(&**pod, patch).await.during("record a node's cordon")
            }));
        }
    }
    tasks.run_all(work).await;
}

/// Declares the nodes lost that are down, and are not expected back.
pub(super) async fn declare_lost(
    context: &Context,
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    nodes: &Pods,
) -> Result {
    let Some((host, _)) = &seen.tier else { return Ok(()) };
    let machines = context.machines.list();
    let mut lost = Vec::new();
    for name in &seen.down_nodes {
        // Kubernetes deletes the pods of a deleted machine only a minute later.
        let pod = nodes.get(name).filter(|pod| {
            machines
                .as_ref()
                .zip(find_machine(pod))
                .is_none_or(|(all, name)| all.contains_key(name))
        });
        let is_lost = match pod {
            Some(pod) => is_pod_lost(pod, seen.now_s),
            None => {
                let pool = find_restoring_pool(context, cluster, name).await?;
                pool.is_none_or(|pool| is_restore_overdue(&pool, seen.now_s))
            }
        };
        lost.extend(is_lost.then_some(name));
        if lost.len() == LOST_NODES_MAX {
            break;
        }
    }
    let declare = async |name: &String| {
        let path = format!("/v1/nodes/{name}");
        let error =
            seen.caller.send::<Value>(*host, &Method::DELETE, &path, &Value::Null).await.err()?;
        tracing::debug!(%error, node = name, "cannot declare a node lost; will retry");
        Some(error)
    };
    for names in lost.chunks(LOST_AT_ONCE) {
        let mut calls = Vec::new();
        for name in names {
            calls.push(declare(name));
        }
        // A node that has returned or still runs must not delay the others.
        if join_all(calls).await.iter().flatten().any(|error| !error.is_final()) {
            break;
        }
    }
    Ok(())
}

/// Whether a pod has long been stopped, pending, or on an unreachable machine: PURE. Kubernetes
/// keeps such a pod for as long as its Node object exists.
fn is_pod_lost(pod: &Pod, now_s: i64) -> bool {
    !pods::is_known_to_run(pod)
        && pods::unready_since(pod).is_some_and(|since_s| now_s - since_s >= AWAY_S_MAX)
}

/// The pool that would start a node again on its volume; `None` if either is gone.
async fn find_restoring_pool(
    context: &Context,
    cluster: &CacheCluster,
    node: &str,
) -> Result<Option<CachePool>> {
    let volumes = context.api::<PersistentVolumeClaim>(cluster);
    let volume = volumes.get_opt(&names::volume(node)).await.during("read a volume")?;
    let volume = volume.filter(|volume| volume.metadata.deletion_timestamp.is_none());
    let Some(pool) = volume.as_ref().and_then(|volume| volume.labels().get(names::POOL)) else {
        return Ok(None);
    };
    context.api::<CachePool>(cluster).get_opt(pool).await.during("read a pool")
}

/// Whether a pool has long had unfinished steps: PURE. A node without a pod has no time of its own.
fn is_restore_overdue(pool: &CachePool, now_s: i64) -> bool {
    pool.status.iter().flat_map(|status| &status.conditions).any(|condition| {
        condition.type_ == "Progressing"
            && condition.status == "True"
            && now_s - condition.last_transition_time.0.as_second() >= AWAY_S_MAX
    })
}

/// The number of pins by state; `None` if the node does not answer.
pub(super) async fn count_pins(
    caller: &ControlClient,
    node: &Pod,
) -> Option<BTreeMap<String, u64>> {
    let status = caller.get::<StatusResponse>(pods::address(node)?, "/status").await.ok()?;
    Some(status.pins.unwrap_or_default())
}

/// Queries a ready node for lost pins, and reports them.
pub(super) async fn find_lost_pins(seen: &ClusterSnapshot, node: &Pod) -> Option<ConditionReason> {
    let lost = count_pins(&seen.caller, node).await?.remove("lost").filter(|count| *count > 0)?;
    let remedy = "`kubectl get cachepins` or `shoal pins` shows them; restore their upstreams, or unpin them";
    Some(("PinsLost", format!("{lost} of the pins have lost content: {remedy}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_condition(kind: &str, status: &str) -> Value {
        json!({
            "type": kind, "status": status, "reason": "Test", "message": "",
            "lastTransitionTime": "1970-01-01T00:00:00Z",
        })
    }

    #[test]
    fn a_pod_is_lost_after_minutes_unless_it_is_known_to_run() {
        for (case, state, ready, containers_ready, is_lost) in [
            ("on a vanished machine", "running", "False", "True", true),
            ("stopped with its machine", "terminated", "False", "False", true),
            ("waiting for its volume", "waiting", "False", "False", true),
            ("cut off from the tier", "running", "True", "True", false),
            ("running, but not ready", "running", "False", "False", false),
        ] {
            let conditions = [
                build_condition("Ready", ready),
                build_condition("ContainersReady", containers_ready),
            ];
            let pod: Pod = serde_json::from_value(json!({ "status": {
                "conditions": conditions,
                "containerStatuses": [{ "name": "shoal", "state": { state: {} } }],
            }}))
            .unwrap();
            assert!(!is_pod_lost(&pod, AWAY_S_MAX - 1), "{case}");
            assert_eq!(is_pod_lost(&pod, AWAY_S_MAX), is_lost, "{case}");
        }
    }

    #[test]
    fn a_volume_without_a_pod_is_lost_once_its_pool_is_stuck() {
        for (progressing, is_lost) in [("True", true), ("False", false)] {
            let mut pool: CachePool = serde_json::from_value(json!({
                "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool",
                "metadata": { "name": "edge" }, "spec": { "clusterRef": { "name": "demo" } },
            }))
            .unwrap();
            let condition = serde_json::from_value(build_condition("Progressing", progressing));
            pool.status.get_or_insert_default().conditions.push(condition.unwrap());
            assert!(!is_restore_overdue(&pool, AWAY_S_MAX - 1));
            assert_eq!(is_restore_overdue(&pool, AWAY_S_MAX), is_lost);
        }
    }
}
