//! Removes the startup taint from each Kubernetes node once its nodes are ready, so that its first
//! pulls use the mirror. A timeout removes it anyway: a broken cache must not keep machines unused.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::clock::unix_s;
use crate::context::Context;
use crate::observe::pods;
use crate::resources::names::STARTUP_TAINT;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Never returns.
pub async fn remove_startup_taints(context: Arc<Context>, timeout_s: u32) {
    let mut tainted = HashMap::new();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let (machines, now_s) = (context.machines.list().unwrap_or_default(), unix_s());
        let found =
            machines.values().filter(|it| it.taints.iter().any(|it| it.key == STARTUP_TAINT));
        tainted =
            found.map(|it| (it.name.clone(), *tainted.get(&it.name).unwrap_or(&now_s))).collect();
        if tainted.is_empty() {
            continue;
        }
        let mut are_ready = HashMap::new();
        for pod in context.pods.list_everywhere() {
            *are_ready.entry(pods::machine(&pod)).or_insert(true) &=
                pods::unready_since(&pod).is_none();
        }
        for (machine, since_s) in &tainted {
            let is_ready = are_ready.get(&Some(machine.clone())) == Some(&true);
            if is_ready || now_s - since_s >= timeout_s.into() {
                match remove_taint(&context, machine).await {
                    Ok(()) => tracing::info!(machine, is_ready, "removed the startup taint"),
                    Err(error) => {
                        tracing::warn!(machine, %error, "cannot remove the startup taint")
                    }
                }
            }
        }
    }
}

async fn remove_taint(context: &Context, machine: &str) -> kube::Result<()> {
    let api = Api::<Node>::all(context.client.clone());
    let node = api.get(machine).await?;
    // The patch replaces the whole list, so it must fail if somebody else has changed it.
    let metadata = json!({ "resourceVersion": node.resource_version() });
    let mut taints = node.spec.and_then(|spec| spec.taints).unwrap_or_default();
    taints.retain(|taint| taint.key != STARTUP_TAINT);
    let patch = Patch::Merge(json!({ "metadata": metadata, "spec": { "taints": taints } }));
    context.metrics.writes.inc();
    api.patch(machine, &PatchParams::default(), &patch).await.map(drop)
}
