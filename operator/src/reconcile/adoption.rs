//! Takes over what the operator has not created itself: the pods of a DaemonSet, and objects that a
//! backup tool has restored without their owners. `apply` adopts the objects that are read by name.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::tasks::ReconcileTasks;
use super::zones;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::crd::{CacheCluster, CacheMember, CachePool};
use crate::observe::{Pods, is_owned, pods};
use crate::resources::names;

const OPERATION: &str = "adopt an object without an owner";

/// Adopts restored super-nodes. Fails while some have no CacheMember yet, because the cluster would be
/// founded a second time.
pub(super) async fn adopt_super_nodes(context: &Context, cluster: &CacheCluster) -> Result {
    let name = cluster.name_any();
    let owners = names::owned_by(cluster).unwrap_or_default();
    let supers = [(names::CLUSTER, &*name), (names::ROLE, names::SUPER)];
    let mut members = BTreeSet::new();
    for member in context.list::<CacheMember>(cluster, &supers).await.during(OPERATION)? {
        members.insert(context.adopt(member, &owners).await.during(OPERATION)?.name_any());
    }
    let pods = context.list::<Pod>(cluster, &supers).await.during(OPERATION)?;
    for pod in pods.into_iter().filter(|pod| members.contains(&pod.name_any())) {
        context.adopt(pod, &owners).await.during(OPERATION)?;
    }
    let shared = names::shared_secret(&name);
    let secret = context.api::<Secret>(cluster).get_opt(&shared).await.during(OPERATION)?;
    if secret.is_none_or(|secret| !secret.owner_references().is_empty()) {
        return Ok(());
    }
    for volume in context.list::<PersistentVolumeClaim>(cluster, &supers).await.during(OPERATION)? {
        let claim = volume.name_any();
        // A retained volume lacks this label, and may have outlived its member.
        let needs_member = members.is_empty() || volume.labels().contains_key(names::INSTANCE);
        if needs_member && names::volume_member(&claim).is_some_and(|it| !members.contains(it)) {
            let message = format!(
                "the restored volume {claim} has no CacheMember: restore the CacheMembers too, or \
                 delete the volume and its pod"
            );
            return Err(Error::Report(("Restoring", message)));
        }
    }
    Ok(())
}

/// Makes the pool an owner of its pods. Returns whether any has changed.
pub(super) async fn adopt_nodes(
    tasks: &mut ReconcileTasks<'_, CachePool>,
    cluster: &CacheCluster,
    all: &Pods,
) -> bool {
    let context = tasks.context;
    let pool = tasks.object;
    let mut work = Vec::new();
    for (name, pod) in all.iter().filter(|(_, pod)| pod.metadata.deletion_timestamp.is_none()) {
        let owners = pod.owner_references();
        let has_pool = owners.iter().any(|owner| owner.kind == CachePool::kind(&()));
        let has_controller = owners.iter().any(|owner| owner.controller == Some(true));
        if !has_pool || (is_owned(pool, &**pod) && !has_controller && !pool.spec.has_daemon_set()) {
            work.push((format!("adopt {name}"), adopt_node(context, cluster, pool, pod)));
        }
    }
    let has_work = !work.is_empty();
    tasks.run_all(work).await;
    has_work
}

async fn adopt_node(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
    pod: &Pod,
) -> Result {
    let set = pod.owner_references().iter().find(|owner| owner.controller == Some(true));
    let is_second = set.is_some() || pool.spec.has_daemon_set();
    let own = if is_second { pool.owner_ref(&()) } else { pool.controller_owner_ref(&()) };
    let mut patch =
        json!({ "ownerReferences": Vec::from_iter(set.cloned().into_iter().chain(own)) });
    if pod.owner_references().is_empty() {
        // A pod without owners was restored from a backup, together with the cluster's secrets.
        patch["annotations"][names::CLUSTER_UID] = json!(cluster.uid());
    }
    if let Some(machine) = pods::machine(pod)
        && pods::is_from_daemon_set(pod)
    {
        let zone = zones::machine_zone(context, &machine).await?;
        patch["annotations"][names::ZONE_LINE] = format!("{zone}\n").into();
        patch["labels"][names::ZONE] = zone.into();
    }
    context.patch_metadata(pod, patch).await.during(OPERATION)
}
