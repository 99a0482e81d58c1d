//! Pools with `perMachine`: keeps their DaemonSet up to date, undoes edits of it, and finds their
//! Kubernetes nodes for `plan::machines`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use k8s_openapi::api::core::v1::Pod;
use kube::api::Patch;
use kube::{Resource, ResourceExt};
use serde_json::json;
use tokio::sync::MutexGuard;

use super::pool::{PoolSnapshot, list_staying};
use super::{departures, nodes};
use crate::context::{ConditionReason, Context, Error, KubeResultExt, Result};
use crate::crd::{CacheCluster, CachePool};
use crate::observe::machines::Machines;
use crate::observe::{self, Pods, pods};
use crate::plan::machines::ObservedMachines;
use crate::plan::pool::ObservedPool;
use crate::resources::{daemon_set, names, shared};
use crate::status;

/// A Kubernetes node without a pod is dropped from the rollout after this many seconds. The delay is
/// needed because each one briefly has no pod during its update.
const GONE_AFTER_S: i64 = 5;
const UNREACHABLE_TAINT: &str = "node.kubernetes.io/unreachable";

/// The Kubernetes nodes of a pool.
pub(super) struct PoolMachines {
    pub(super) observed: ObservedMachines,
    /// The number of Kubernetes nodes that need a Shoal node; `None` until the current DaemonSet has
    /// counted them.
    pub(super) count: Option<usize>,
}

/// Serialises the reconciliation of single-node pools. Otherwise two could drain into each other at
/// once.
pub(super) async fn wait_for_turn<'a>(
    context: &'a Context,
    pool: &CachePool,
) -> Option<MutexGuard<'a, ()>> {
    let is_single = pool.spec.per_machine && pool.status.as_ref()?.ready_replicas <= 1;
    if is_single { Some(context.single_node_turn.lock().await) } else { None }
}

/// Creates or updates the pool's DaemonSet, unless the cluster is paused. Returns it if it is current.
pub(super) async fn ensure_daemon_set(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
    pods: &Pods,
) -> Result<Option<DaemonSet>> {
    const OPERATION: &str = "apply the pool's DaemonSet";
    let pod = nodes::build_pod(context, cluster, pool, &names::daemon_set(&pool.name_any()));
    let build = |existing: Option<&DaemonSet>| daemon_set::build(pool, pod.clone(), existing);
    let existing = context.get_owned(&build(None)).await.during(OPERATION)?;
    let wanted = build(existing.as_ref());
    let is_current = existing.as_ref().is_some_and(|set| daemon_set::is_current(set, &wanted));
    // A DaemonSet whose controller has not observed its latest spec might delete the pods returned to
    // it.
    let is_settled = existing.as_ref().is_none_or(|set| is_current && read_status(set).is_some());
    if is_settled && observe::may_act(cluster) && return_pods(context, pool, &wanted, pods).await? {
        return Ok(None);
    }
    if is_current || !observe::may_act(cluster) {
        return Ok(existing.filter(|set| is_current && set.metadata.deletion_timestamp.is_none()));
    }
    // A pod that is created before the account's annotations never receives its cloud identity.
    context.ensure(&shared::account(cluster)).await.during("apply the account")?;
    let Some(set) = existing else {
        return context.create(&wanted).await.during(OPERATION).map(Some);
    };
    let has_moved = !daemon_set::has_same_placement(&set, &wanted);
    if has_moved {
        let accepts_none = |all: Arc<Machines>| !all.values().any(|it| it.accepts(&pool.spec.pod));
        if !pods.is_empty() && context.machines.list().is_some_and(accepts_none) {
            return Err(Error::Report(describe_no_match()));
        }
        // The DaemonSet replaces the pods that are released below. Those replacements must not start.
        let gates = json!({ "schedulingGates": [{ "name": names::PLACEMENT }] });
        let template =
            json!({ "metadata": { "annotations": { names::TEMPLATE: null } }, "spec": gates });
        context.merge(&set, json!({ "spec": { "template": template } })).await.during(OPERATION)?;
    }
    for pod in pods.values().filter(|pod| daemon_set::selects(&set, pod)) {
        let patch = if has_moved && !may_stay(context, pool, pod) {
            // Detach the pod, because the updated DaemonSet would delete it without a drain.
            json!({ "labels": { names::PLACEMENT: null }, "ownerReferences": names::owned_by(pool) })
        } else if daemon_set::is_from_edit(&set, pod) {
            json!({ "annotations": { names::TEMPLATE: null } })
        } else {
            continue;
        };
        context.patch_metadata(&**pod, patch).await.during("mark a node as outdated")?;
    }
    // Unlike an apply, this also removes the fields that others have added.
    let mut patch =
        json!({ "metadata": { "annotations": wanted.annotations() }, "spec": wanted.spec });
    patch["spec"]["$patch"] = "replace".into();
    let set = context.patch(&set, Patch::Strategic(patch)).await.during(OPERATION)?;
    let written = json!({ "annotations": build(Some(&set)).annotations() });
    context.patch_metadata(&set, written).await.during(OPERATION).map(|()| Some(set))
}

/// The status, if it describes the current spec.
fn read_status(set: &DaemonSet) -> Option<&DaemonSetStatus> {
    set.status.as_ref().filter(|status| status.observed_generation == set.metadata.generation)
}

/// Whether the pod's Kubernetes node is known to match the pool.
fn may_stay(context: &Context, pool: &CachePool, pod: &Pod) -> bool {
    let machine = context.machines.list().and_then(|all| all.get(&pods::machine(pod)?).cloned());
    machine.is_some_and(|machine| machine.accepts(&pool.spec.pod))
}

/// Lets the DaemonSet adopt the pool's other pods on its Kubernetes nodes, so that no Kubernetes node
/// runs two Shoal nodes. Returns whether there were any such pods.
async fn return_pods(
    context: &Context,
    pool: &CachePool,
    set: &DaemonSet,
    all: &Pods,
) -> Result<bool> {
    // Ignore pods without the annotation: they come from a temporary or edited template.
    let staying = all.values().filter(|pod| {
        pod.metadata.deletion_timestamp.is_none() && pod.annotations().contains_key(names::TEMPLATE)
    });
    let (own, mut others): (Vec<_>, Vec<_>) =
        staying.partition(|pod| daemon_set::selects(set, pod));
    let used: BTreeSet<_> = own.into_iter().map(|pod| pods::machine(pod)).collect();
    others.retain(|pod| may_stay(context, pool, pod) || used.contains(&pods::machine(pod)));
    for pod in &others {
        let labels = json!({ names::PLACEMENT: daemon_set::read_selector(set) });
        let patch = json!({ "labels": labels, "ownerReferences": [pool.owner_ref(&())] });
        context.patch_metadata(&***pod, patch).await.during("return a node to the DaemonSet")?;
    }
    Ok(!others.is_empty())
}

/// Reads the pool's Kubernetes nodes, and records in `facts` which nodes and volumes have none.
pub(super) async fn observe_machines(
    context: &Context,
    pool: &CachePool,
    seen: &PoolSnapshot,
    facts: &mut ObservedPool,
) -> Result<PoolMachines> {
    // The status of a pod that has never run does not show this.
    let all = context.machines.list().unwrap_or_default();
    for node in &mut facts.nodes {
        let machine = node.machine.as_ref().and_then(|name| all.get(name));
        node.unreachable |=
            machine.is_some_and(|it| it.taints.iter().any(|taint| taint.key == UNREACHABLE_TAINT));
    }
    let mut to_fill = BTreeSet::new();
    let (count, is_complete) = if let Some(set) = &seen.daemon_set {
        let own = seen.pods.values().filter(|pod| daemon_set::selects(set, pod));
        let staying = own.clone().filter(|pod| pod.metadata.deletion_timestamp.is_none());
        // An existing pod stays on a Kubernetes node whose taints block new pods. The DaemonSet counts
        // it as misscheduled, like the pods that it is deleting.
        let used = staying.clone().filter_map(|pod| all.get(&pods::machine(pod)?));
        let tainted = status::count(used.filter(|it| !it.accepts(&pool.spec.pod)).count());
        let counted = read_status(set)
            .map(|it| it.desired_number_scheduled + it.number_misscheduled.min(tainted))
            .and_then(|it| usize::try_from(it).ok());
        (counted.map(|it| it.max(staying.count())), counted.is_some_and(|it| own.count() >= it))
    } else if pool.spec.has_daemon_set() {
        (None, false)
    } else {
        to_fill = select_machines(context, pool, facts);
        (Some(to_fill.len()), true)
    };
    // The watch may not have delivered the last status yet.
    let latest = context.api::<CachePool>(pool).get(&pool.name_any()).await;
    let mut replacing = latest.during("read the pool")?.status.unwrap_or_default().replacing;
    let with_pod = facts.nodes.iter().filter(|node| node.pod);
    let present: BTreeSet<_> = with_pod.flat_map(|it| &it.machine).chain(&to_fill).collect();
    let idle = facts.nodes.iter().filter(|node| !node.pod).map(|node| names::volume(&node.name));
    let absent = replacing.iter().filter(|machine| is_complete && !present.contains(machine));
    let since = record_absent(context, pool, seen.now_s, absent.cloned().chain(idle));
    replacing.retain(|machine| since.get(machine).is_none_or(|s| seen.now_s - s < GONE_AFTER_S));
    for node in facts.nodes.iter_mut().filter(|node| !node.pod) {
        node.away_since_s = since.get(&names::volume(&node.name)).copied();
    }
    let mut observed = ObservedMachines {
        to_fill,
        replacing: replacing.into_iter().collect(),
        has_other_pods: !seen.others.is_empty(),
        has_other_recipient: list_staying(&seen.others)
            .any(|pod| pods::unready_since(pod).is_none()),
        ..Default::default()
    };
    find_obstacles(context, pool, seen, facts, &mut observed).await;
    Ok(PoolMachines { observed, count })
}

/// Records what keeps outdated nodes from being replaced in the usual way.
async fn find_obstacles(
    context: &Context,
    pool: &CachePool,
    seen: &PoolSnapshot,
    facts: &ObservedPool,
    observed: &mut ObservedMachines,
) {
    let all = context.machines.list().unwrap_or_default();
    let options = &pool.spec.pod;
    let staying = || facts.with_pods().filter(|it| it.running && !it.leaving && !it.unreachable);
    let is_alone = staying().count() == 1;
    for node in staying().filter(|node| !node.current) {
        let Some(pod) = seen.pods.get(&node.name) else { continue };
        if is_alone {
            let pins = departures::count_pins(&seen.caller, pod).await;
            observed.has_sole_keeper =
                pins.is_none_or(|pins| pins.values().any(|count| *count > 0));
        }
        let Some(machine) = node.machine.as_ref().and_then(|name| all.get(name)) else { continue };
        if let Some(taint) = machine.find_later_taint(options, pod) {
            observed.tainted.insert(machine.name.clone(), taint);
        } else if !machine.accepts(options) {
            observed.excluded.insert(machine.name.clone());
        }
    }
    // An unreachable Kubernetes node always has taints, so only its labels can exclude it.
    let down = facts.with_pods().filter(|node| node.unreachable && !node.current);
    let down = down.filter_map(|node| all.get(node.machine.as_ref()?));
    let excluded = down.filter(|machine| !machine.is_selected_by(options));
    observed.excluded.extend(excluded.map(|machine| machine.name.clone()));
}

/// The condition reason and message for a pool that matches no Kubernetes node.
pub(super) fn describe_no_match() -> ConditionReason {
    (
        "Unschedulable",
        "no Kubernetes node matches spec.pod; correct its selector or tolerations".to_owned(),
    )
}

/// Selects the Kubernetes nodes for a pool with volumes, and marks Shoal nodes elsewhere as outdated.
/// While the list of Kubernetes nodes is unknown, the pool keeps its current placement.
fn select_machines(
    context: &Context,
    pool: &CachePool,
    facts: &mut ObservedPool,
) -> BTreeSet<String> {
    let Some(all) = context.machines.list() else {
        return facts.nodes.iter().filter_map(|node| node.machine.clone()).collect();
    };
    let open = all.values().filter(|machine| machine.accepts(&pool.spec.pod));
    let mut selected: BTreeSet<_> = open.map(|machine| machine.name.clone()).collect();
    for node in facts.nodes.iter_mut().filter(|node| node.pod) {
        let machine = node.machine.as_ref().and_then(|name| all.get(name));
        match machine.filter(|machine| machine.is_selected_by(&pool.spec.pod)) {
            Some(machine) => drop(selected.insert(machine.name.clone())),
            None => node.current = false,
        }
    }
    selected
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
