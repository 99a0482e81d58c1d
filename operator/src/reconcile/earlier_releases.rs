//! Updates or deletes the objects that operators of earlier releases created.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;

use crate::context::{Context, KubeResultExt, Result};
use crate::crd::CachePool;
use crate::observe::{Volumes, pods};
use crate::resources::names;

/// The label of the pods with which the DaemonSets of release 0.2 marked Kubernetes nodes.
const PLACEHOLDER_FOR: &str = "shoal.dev/placeholder-for";

/// Deletes the placeholders of release 0.2, which keep a DaemonSet from creating a pod.
pub(super) async fn delete_placeholders(context: &Context, pool: &CachePool) -> Result {
    let found = context.list::<Pod>(pool, &[(PLACEHOLDER_FOR, &pool.name_any())]).await;
    for pod in found.during("list placeholders")? {
        context.delete(&pod).await.during("delete a placeholder")?;
    }
    Ok(())
}

/// Records the pod's Kubernetes node on its volume, if an earlier operator created the volume.
pub(super) async fn record_machine(context: &Context, volumes: &Volumes, pod: &Pod) -> Result {
    let volume = volumes.get(&names::volume(&pod.name_any()));
    let volume = volume.filter(|volume| !volume.annotations().contains_key(names::MACHINE));
    let Some((volume, machine)) = volume.zip(pods::machine(pod)) else { return Ok(()) };
    let patch = json!({ "metadata": { "annotations": { names::MACHINE: machine } } });
    context.merge(volume, patch).await.during("record a volume's Kubernetes node")
}
