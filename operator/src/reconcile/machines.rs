//! Pools with `perMachine`: keeps their DaemonSet up to date, reads which Kubernetes nodes it has
//! chosen, and passes that to `plan::machines`. The operator never lists Kubernetes nodes.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::PostParams;
use serde_json::json;

use super::pool::PoolSnapshot;
use crate::context::{Context, KubeResultExt, Result};
use crate::crd::{CacheCluster, CachePool};
use crate::observe::{self, pods};
use crate::plan::machines::ObservedMachines;
use crate::plan::pool::ObservedPool;
use crate::resources::{daemon_set, names};

/// A Kubernetes node without a pod or placeholder leaves the roll after this many seconds. For a
/// moment, every Kubernetes node in the roll has neither.
const GONE_AFTER_S: i64 = 5;
/// Interval between two calls of [`recount`] that write, in seconds.
const RECOUNT_EVERY_S: i64 = 15;

/// The Kubernetes nodes of a pool.
pub(super) struct PoolMachines {
    pub(super) observed: ObservedMachines,
    /// How many need a node.
    pub(super) count: usize,
    /// The DaemonSet has counted its Kubernetes nodes, and each has a pod or a placeholder.
    pub(super) complete: bool,
}

/// Creates or updates the pool's DaemonSet, unless the cluster is paused. Returns it if it is for
/// the Kubernetes nodes of the current spec.
pub(super) async fn ensure_daemon_set(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
) -> Result<Option<DaemonSet>> {
    let wanted = daemon_set::build(pool, &daemon_set::placeholder(cluster, pool, context.platform));
    let read = || async { context.get_owned(&wanted).await.during("read the pool's DaemonSet") };
    let mut existing = read().await?;
    let is_current = existing.as_ref().is_some_and(|set| daemon_set::is_current(set, &wanted));
    if !is_current && observe::may_act(cluster) {
        // After an update, the DaemonSet would at once delete the pods that it no longer allows.
        // A new DaemonSet leaves them to the roll.
        if let Some(old) = existing.filter(|set| !daemon_set::has_same_placement(set, &wanted)) {
            context.delete(&old).await.during("replace the pool's DaemonSet")?;
        }
        context.ensure(&wanted).await.during("apply the pool's DaemonSet")?;
        existing = read().await?;
    }
    Ok(existing.filter(|set| {
        set.metadata.deletion_timestamp.is_none() && daemon_set::has_same_placement(set, &wanted)
    }))
}

/// Reads the pool's Kubernetes nodes, and records in `facts` since when volumes are unused.
pub(super) async fn observe_machines(
    context: &Context,
    pool: &CachePool,
    seen: &PoolSnapshot,
    facts: &mut ObservedPool,
) -> Result<PoolMachines> {
    let placement = daemon_set::placement(pool);
    let labels = [(names::ROLE, names::PLACEHOLDER), (names::PLACEMENT, &placement)];
    let found = context.pods.list(pool, &labels).await?;
    let found = found.values().filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let placeholders: BTreeSet<String> = found.filter_map(|pod| pods::machine(pod)).collect();
    // The watch may not have delivered the last status yet.
    let latest = context.api::<CachePool>(pool).get(&pool.name_any()).await;
    let mut replacing = latest.during("read the pool")?.status.unwrap_or_default().replacing;

    let with_pod = || facts.nodes.iter().filter(|node| node.pod);
    let present: BTreeSet<_> = with_pod().flat_map(|it| &it.machine).chain(&placeholders).collect();
    let staying = with_pod().filter(|it| !it.terminating && (it.adopted || it.current));
    let chosen: BTreeSet<_> = staying.flat_map(|it| &it.machine).chain(&placeholders).collect();
    let counted = seen.daemon_set.as_ref().and_then(count_machines);
    let count = chosen.len().max(counted.unwrap_or_default());
    let complete = counted.is_some_and(|counted| present.len() >= counted);

    let idle = facts.nodes.iter().filter(|node| !node.pod);
    let idle = idle.map(|node| names::volume(&node.name));
    let absent = replacing.iter().filter(|machine| complete && !present.contains(machine));
    let since = record_absent(context, pool, seen.now_s, absent.cloned().chain(idle));
    replacing.retain(|machine| since.get(machine).is_none_or(|s| seen.now_s - s < GONE_AFTER_S));
    for node in facts.nodes.iter_mut().filter(|node| !node.pod) {
        node.away_since_s = since.get(&names::volume(&node.name)).copied();
    }
    let observed = ObservedMachines { placeholders, replacing: replacing.into_iter().collect() };
    Ok(PoolMachines { observed, count, complete })
}

/// The number of Kubernetes nodes that match a DaemonSet; `None` before it has counted them: PURE.
fn count_machines(set: &DaemonSet) -> Option<usize> {
    let status = set.status.as_ref().filter(|status| status.observed_generation.is_some())?;
    usize::try_from(status.desired_number_scheduled).ok()
}

/// Returns since when each of `absent` has been absent without a break, in Unix seconds.
fn record_absent(
    context: &Context,
    pool: &CachePool,
    now_s: i64,
    absent: impl Iterator<Item = String>,
) -> BTreeMap<String, i64> {
    context.with_pool_memory(pool, |memory| {
        let since = |name: String| {
            let since_s = memory.absent_since_s.get(&name).copied().unwrap_or(now_s);
            (name, since_s)
        };
        memory.absent_since_s = absent.map(since).collect();
        memory.absent_since_s.clone()
    })
}

/// Makes Kubernetes check the DaemonSet's Kubernetes nodes again. It does not do so when one is
/// deleted, so the placeholder and the unscheduled pod of a full one would stay.
pub(super) async fn recount(context: &Context, set: &DaemonSet, now_s: i64) -> Result {
    let last_s = set.annotations().get(names::RECOUNTED_AT).and_then(|at| at.parse::<i64>().ok());
    if last_s.is_some_and(|last_s| (now_s - last_s).abs() < RECOUNT_EVERY_S) {
        return Ok(());
    }
    let patch =
        json!({ "metadata": { "annotations": { names::RECOUNTED_AT: now_s.to_string() } } });
    context.merge(set, patch).await.during("annotate the pool's DaemonSet")
}

/// Finds out whether the namespace refuses placeholders. The DaemonSet reports that only in events.
pub(super) async fn check_admission(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
) -> Result {
    let placeholder = daemon_set::placeholder(cluster, pool, context.platform);
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };
    let created = context.api::<Pod>(pool).create(&dry_run, &placeholder).await;
    created.during("create the pods of the pool's DaemonSet").map(drop)
}
