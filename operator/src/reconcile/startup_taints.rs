//! Removes the startup taint from each Kubernetes node once its Shoal nodes are ready, so that its
//! first pulls use the mirror. After a timeout the taint is removed anyway: a broken cache must not
//! keep Kubernetes nodes idle.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::clock::unix_s;
use crate::context::Context;
use crate::crd::CachePool;
use crate::observe::pods;
use crate::resources::names::{POOL, STARTUP_TAINT};
use crate::resources::placement::Machine;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Periodically removes the startup taints that are due; never returns.
pub async fn remove_startup_taints(context: Arc<Context>, namespaces: Vec<String>, timeout_s: u32) {
    let mut tainted = HashMap::new();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let machines = context.machines.list().unwrap_or_default();
        let now_s = unix_s();
        let found =
            machines.values().filter(|it| it.taints.iter().any(|it| it.key == STARTUP_TAINT));
        tainted =
            found.map(|it| (it.name.clone(), *tainted.get(&it.name).unwrap_or(&now_s))).collect();
        if tainted.is_empty() {
            continue;
        }
        let pools = list_pools(&context, &namespaces).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the pools that startup taints wait for");
            Vec::new()
        });
        let mut ready = HashSet::new();
        for pod in context.pods.list_everywhere() {
            if pods::unready_since(&pod).is_none() {
                ready.insert((
                    pods::machine(&pod),
                    pod.namespace(),
                    pod.labels().get(POOL).cloned(),
                ));
            }
        }
        for (machine, since_s) in &tainted {
            let awaited = select_awaited(&pools, &machines[machine]);
            let has_node = |pool: &&CachePool| {
                ready.contains(&(Some(machine.clone()), pool.namespace(), Some(pool.name_any())))
            };
            let is_ready = !awaited.is_empty() && awaited.iter().all(has_node);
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

/// PURE. Selects the pools to wait for: this Kubernetes node's pools with a registry mirror, or else
/// all its `perMachine` pools. Pools that tolerate its other taints are preferred, because the rest may
/// be blocked by another startup taint.
fn select_awaited<'a>(pools: &'a [CachePool], machine: &Machine) -> Vec<&'a CachePool> {
    let own = pools.iter().filter(|it| it.spec.per_machine && machine.is_selected_by(&it.spec.pod));
    let rank =
        |pool: &CachePool| (pool.spec.registry_mirror.is_some(), machine.accepts(&pool.spec.pod));
    let best = own.clone().map(rank).max();
    own.filter(|pool| Some(rank(pool)) == best).collect()
}

async fn list_pools(context: &Context, namespaces: &[String]) -> kube::Result<Vec<CachePool>> {
    let named =
        namespaces.iter().map(|name| Api::<CachePool>::namespaced(context.client.clone(), name));
    let apis: Vec<_> =
        named.chain(namespaces.is_empty().then(|| Api::all(context.client.clone()))).collect();
    let mut pools = Vec::new();
    for api in apis {
        pools.extend(api.list(&ListParams::default()).await?);
    }
    Ok(pools)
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
