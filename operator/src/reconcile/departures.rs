//! Preserves pinned content when Kubernetes nodes are removed. A Shoal node on a departing Kubernetes
//! node hands over its pinned copies while it still runs. A node that has disappeared with its storage
//! is reported to the tier at once.

use std::collections::BTreeMap;

use http::Method;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::nodes::call_node;
use super::parts::ReconcileParts;
use super::pool::PoolSnapshot;
use crate::context::{ConditionReason, Context, KubeResultExt, Result};
use crate::control::ControlClient;
use crate::control::documents::StatusResponse;
use crate::crd::{CacheCluster, CachePool};
use crate::observe::{ClusterSnapshot, Pods, pods};
use crate::resources::names;

/// The maximum number of nodes that one reconciliation cordons.
const CORDONS_MAX: usize = 64;

fn find_machine(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

/// Cordons the nodes of departing Kubernetes nodes, and uncordons the others.
pub(super) async fn sync_cordons(parts: &mut ReconcileParts<'_, CachePool>, seen: &PoolSnapshot) {
    let (context, mut work) = (parts.context, Vec::new());
    let Some(machines) = context.machines.list() else { return };
    for (name, pod) in seen.pods.iter().filter(|(_, pod)| pods::unready_since(pod).is_none()) {
        let machine = find_machine(pod).and_then(|name| machines.get(name));
        // A restart ends a cordon.
        let started = pods::container(pod)
            .and_then(|it| it.state.as_ref()?.running.as_ref()?.started_at.as_ref());
        let wanted = started
            .filter(|_| machine.is_some_and(|it| it.is_departing))
            .map(|at| at.0.to_string());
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
    parts.run_all(work).await;
}

/// Declares a node lost if it is down and has neither a pod nor a volume.
pub(super) async fn declare_lost(
    context: &Context,
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    nodes: &Pods,
) -> Result {
    let (Some((host, _)), machines) = (&seen.tier, context.machines.list()) else { return Ok(()) };
    let volumes = context.api::<PersistentVolumeClaim>(cluster);
    for name in &seen.down_nodes {
        // Kubernetes deletes the pods of a deleted machine only a minute later.
        let has_pod = nodes.get(name).is_some_and(|pod| {
            machines
                .as_ref()
                .zip(find_machine(pod))
                .is_none_or(|(all, name)| all.contains_key(name))
        });
        if has_pod || volumes.get_opt(&names::volume(name)).await.during("read a volume")?.is_some()
        {
            continue;
        }
        let path = format!("/v1/nodes/{name}");
        if let Err(error) =
            seen.caller.send::<Value>(*host, &Method::DELETE, &path, &Value::Null).await
        {
            tracing::debug!(%error, node = name, "cannot declare a node lost; will retry");
            break;
        }
    }
    Ok(())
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
