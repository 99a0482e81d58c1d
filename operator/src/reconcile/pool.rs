//! Reconciles a CachePool, so that the number and settings of its nodes match the spec. A leaving
//! node hands over its last copies first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::runtime::controller::Action;

use super::admission::Replacement;
use super::nodes::{NodeSteps, build_pod, grow_volumes};
use super::scaling::{self, DesiredSize};
use super::tasks::ReconcileTasks;
use super::{
    admission, adoption, client_tls, departures, earlier_releases, front, get_cluster, machines,
    mirror, renewals, starting, zones,
};
use crate::clock::unix_s;
use crate::context::{ConditionReason, Context, KubeResultExt, Result};
use crate::control::ControlClient;
use crate::crd::cluster::{Mode, OnStall};
use crate::crd::pool::{PoolStatus, StorageType};
use crate::crd::{CacheCluster, CachePool};
use crate::observe::{self, Pods, Volumes, pods};
use crate::plan::machines::MachinePlan;
use crate::plan::pool::{DesiredPool, DrainReport, ObservedPool, PoolNodeFacts};
use crate::plan::{self, Gate, Plan};
use crate::resources::{daemon_set, names, shared, sizes, template, volumes};
use crate::status::{self, condition_update, count};

/// Interval between two reconciliations while certificates wait to be read, while something
/// changes, and otherwise. A change of a pod causes one at once.
const BACKLOG_WAIT: Duration = Duration::from_millis(200);
const BUSY_WAIT: Duration = Duration::from_secs(5);
const IDLE_WAIT: Duration = Duration::from_secs(30);

/// The state of a pool at one moment.
pub(super) struct PoolSnapshot {
    pub(super) now_s: i64,
    pub(super) pods: Pods,
    pub(super) volumes: Volumes,
    /// With `perMachine`, the DaemonSet for the current spec.
    pub(super) daemon_set: Option<DaemonSet>,
    /// The pods of the cluster's other pools.
    pub(super) others: Pods,
    pub(super) drains: BTreeMap<String, DrainReport>,
    /// The zones of scheduled nodes, except those of a DaemonSet.
    zones: BTreeMap<String, String>,
    pub(super) caller: ControlClient,
}

/// What one reconciliation has decided.
struct PoolDecision {
    facts: ObservedPool,
    desired: DesiredSize,
    plan: Plan,
    /// The Kubernetes nodes in the rollout of a pool with `perMachine`.
    replacing: BTreeSet<String>,
    /// The number of its Kubernetes nodes is not known, or none matches.
    is_uncounted: bool,
    /// Why the pool gets no further pods.
    problem: Option<ConditionReason>,
}

/// Reconciles a pool.
///
/// # Errors
/// When the reconciliation failed and must be retried.
pub async fn reconcile(pool: Arc<CachePool>, context: Arc<Context>) -> Result<Action> {
    if pool.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let context = &*context;
    let namespace = names::namespace(&*pool);
    let pool = &*pool;
    let name = &pool.spec.cluster_ref.name;
    let Some(cluster) = get_cluster(context, &namespace, name).await? else {
        let remedy = format!("create the CacheCluster {name}, or name another in a new pool");
        return wait_for_cluster(context, pool, "ClusterMissing", remedy).await;
    };
    let cluster = &cluster;
    if !cluster.status.as_ref().is_some_and(|status| status.founded) {
        let remedy = format!("the CacheCluster {name} has no tier yet; waiting for it");
        return wait_for_cluster(context, pool, "ClusterNotFounded", remedy).await;
    }
    let _turn = machines::wait_for_turn(context, pool).await;
    let mut tasks = ReconcileTasks::new(context, pool);
    let mut seen = observe_pool(context, pool, cluster).await?;
    if adoption::adopt_nodes(&mut tasks, cluster, &seen.pods).await {
        seen = observe_pool(context, pool, cluster).await?;
    }
    // Certificates are renewed even if everything else is paused.
    let has_backlog = renewals::renew(&mut tasks, cluster, &seen.pods).await?;
    departures::sync_cordons(&mut tasks, &seen).await;
    if pool.spec.has_daemon_set() {
        let ensured = async {
            seen.daemon_set =
                machines::ensure_daemon_set(context, cluster, pool, &seen.pods).await?;
            Ok(())
        };
        tasks.run("DaemonSet", ensured).await;
    }
    let written = async { zones::write(context, pool, &seen.pods).await.map(|it| seen.zones = it) };
    tasks.run("zones", written).await;
    let tls_problem = client_tls::check_default(context, cluster).await?;
    let decision = decide(context, cluster, pool, &seen, tls_problem.clone()).await?;
    if observe::may_act(cluster) {
        ensure_objects(&mut tasks, cluster, &seen, &decision).await;
    }

    let mirror_problem = mirror::find_problem(context, pool, &seen.pods, &seen.caller).await;
    let plan = &decision.plan;
    let steps = NodeSteps { context, cluster, pool, seen: &seen };
    let trouble = tls_problem
        .or_else(|| starting::first_problem(seen.now_s, cluster, &seen.pods, &seen.volumes))
        .or(tasks.refused)
        .or_else(|| steps.find_failure(plan))
        .or_else(|| decision.problem.clone())
        .or_else(|| context.last_failure(pool, ""))
        .or(mirror_problem);
    let silent = seen.pods.values().filter(|pod| !seen.drains.contains_key(&pod.name_any()));
    let overdue = starting::first_overdue(seen.now_s, cluster, silent);
    let status = pool_status(pool, &seen, &decision, trouble, overdue);
    context.write_status(pool, &status).await.during("write the pool's status")?;
    steps.execute_all(plan).await;
    let gates = plan.blocked().map(|blocked| blocked.by.to_string()).collect();
    context.metrics.set_waiting("CachePool", &namespace, &pool.name_any(), gates);
    let idle =
        plan.is_done() && decision.is_ready() && pool.spec.autoscaling.is_none() && !tasks.failed;
    Ok(Action::requeue(match (has_backlog, idle) {
        (true, _) => BACKLOG_WAIT,
        (false, false) => BUSY_WAIT,
        (false, true) => IDLE_WAIT,
    }))
}

async fn decide(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
    seen: &PoolSnapshot,
    mut problem: Option<ConditionReason>,
) -> Result<PoolDecision> {
    let mut facts = seen.facts(cluster, pool);
    let machines = if pool.spec.per_machine {
        Some(machines::observe_machines(context, pool, seen, &mut facts).await?)
    } else {
        None
    };
    let count = machines.as_ref().and_then(|it| it.count);
    let outdated = || facts.with_pods().filter(|node| node.running && !node.current);
    // A DaemonSet reports refused pods only in events.
    let expected = if pool.spec.has_daemon_set() { count } else { None };
    let missing = expected.unwrap_or(0).saturating_sub(seen.pods.len());
    // Missing pods compete for the room that a rollout frees, so then the whole pool must fit.
    let old_count = if missing > 0 { outdated().count() } else { 1 };
    let replaced = outdated().next().map(|node| Replacement {
        name: &node.name,
        old_count,
        new_count: old_count + missing,
    });
    if problem.is_none() && (replaced.is_some() || missing > 0) {
        let next = build_pod(context, cluster, pool, &pool.name_any());
        problem = admission::find_refusal(context, next, replaced).await;
    }
    facts.refusal = problem.clone().map(|(_, message)| message);
    let Some(machines) = machines else {
        let desired = scaling::desired_size(context, pool, seen).await;
        let plan = plan::pool::plan(&facts, &wanted(cluster, pool, desired.size));
        let replacing = BTreeSet::new();
        return Ok(PoolDecision { facts, desired, plan, replacing, is_uncounted: false, problem });
    };
    let is_blind = !pool.spec.has_daemon_set() && context.machines.list().is_none();
    if is_blind {
        let message = "new Kubernetes nodes get no node with a volume, because the operator cannot \
                       watch them; set operator.machines in the chart";
        problem = problem.or(Some(("Forbidden", message.to_owned())));
    }
    // An empty pool beside others may belong to a group of machines that has scaled to zero.
    let has_no_place =
        count == Some(0) && (is_blind || facts.other_nodes == 0 || !seen.pods.is_empty());
    let problem = problem.or(has_no_place.then(machines::describe_no_match));
    // Without the DaemonSet, a node that leaves would get no successor.
    let wanted = wanted(cluster, pool, count.unwrap_or(0));
    let MachinePlan { plan, replacing } = plan::machines::plan(&facts, &machines.observed, &wanted);
    let last_count = pool.status.as_ref().and_then(|it| usize::try_from(it.desired_replicas).ok());
    let desired = DesiredSize::fixed(count.or(last_count).unwrap_or(seen.pods.len()));
    let is_uncounted = count.is_none() || has_no_place;
    Ok(PoolDecision { facts, desired, plan, replacing, is_uncounted, problem })
}

/// Applies the objects that the pool has besides its nodes, and deletes those of the other kind of
/// pool. With `perMachine` it has no disruption budget, which would keep autoscalers from removing
/// any Kubernetes node while one node is missing.
async fn ensure_objects(
    tasks: &mut ReconcileTasks<'_, CachePool>,
    cluster: &CacheCluster,
    seen: &PoolSnapshot,
    decision: &PoolDecision,
) {
    let context = tasks.context;
    let pool = tasks.object;
    let name = tasks.object.name_any();
    let size = decision.desired.size;
    let ready = decision.facts.ready().count();
    let budget = (!pool.spec.per_machine).then(|| shared::pool_budget(pool, size, ready));
    let applied = context.ensure_or_delete(pool, &name, budget);
    tasks.run("budget", async { applied.await.during("apply the pool's budget") }).await;
    if !pool.spec.has_daemon_set() {
        let set = names::daemon_set(&name);
        let deleted = context.ensure_or_delete(pool, &set, None::<DaemonSet>);
        tasks.run("DaemonSet", async { deleted.await.during("delete the pool's DaemonSet") }).await;
    } else if seen.count_unknown_pods() > 0 {
        tasks.run("placeholders", earlier_releases::delete_placeholders(context, pool)).await;
    }
    tasks.run("volumes", grow_volumes(context, pool, seen, &decision.facts)).await;
    front::ensure(tasks, cluster).await;
}

/// Reports in the pool's status that it waits for its cluster, and changes nothing else.
async fn wait_for_cluster(
    context: &Context,
    pool: &CachePool,
    reason: &'static str,
    remedy: String,
) -> Result<Action> {
    let before = pool.status.clone().unwrap_or_default();
    let generation = pool.metadata.generation;
    let all = vec![
        condition_update("Ready", false, reason, remedy.clone()),
        condition_update("Progressing", false, reason, remedy.clone()),
        condition_update("Degraded", true, reason, remedy),
    ];
    let status = PoolStatus {
        observed_generation: generation,
        desired_replicas: if pool.spec.per_machine {
            before.desired_replicas
        } else {
            pool.spec.replicas
        },
        conditions: status::conditions(&before.conditions, unix_s(), generation, all),
        ..before
    };
    context.write_status(pool, &status).await.during("write the pool's status")?;
    Ok(Action::requeue(BUSY_WAIT))
}

async fn observe_pool(
    context: &Context,
    pool: &CachePool,
    cluster: &CacheCluster,
) -> Result<PoolSnapshot> {
    let name = pool.name_any();
    let cluster_name = cluster.name_any();
    let labels = [(names::CLUSTER, &*cluster_name), (names::POOL, &*name)];
    let nodes = context.pods.list(pool, &labels[..1]).await?.into_iter();
    let (pods, mut others): (Pods, Pods) =
        nodes.partition(|(_, pod)| pod.labels().get(names::POOL) == Some(&name));
    others.retain(|_, pod| !pods::is_from_earlier_cluster(cluster, pod));
    let mut volumes: Vec<PersistentVolumeClaim> = match pool.spec.storage.r#type {
        StorageType::Volume => context.list(pool, &labels).await.during("list volumes")?,
        StorageType::Ephemeral => Vec::new(),
    };
    // No node can start on a volume that is being deleted.
    volumes.retain(|volume| volume.metadata.deletion_timestamp.is_none());
    for volume in volumes.iter().filter(|volume| volume.owner_references().is_empty()) {
        let owners = names::owned_by(pool).unwrap_or_default();
        context.adopt(volume.clone(), &owners).await.during("adopt a restored volume")?;
    }
    let caller = observe::caller(context, cluster).await?;
    let leaving = pods.iter().filter(|(_, pod)| {
        pod.annotations().contains_key(names::LEAVING)
            && !pods::is_from_earlier_cluster(cluster, pod)
    });
    let leaving = leaving.filter_map(|(name, pod)| Some((name.clone(), pods::address(pod)?)));
    let drains = caller.get_all(leaving, "/v1/drain").await.into_iter();
    let drains = drains.filter_map(|(name, drain)| Some((name, drain.ok()?))).collect();
    let volumes = observe::by_name(volumes);
    let daemon_set = None;
    let zones = BTreeMap::new();
    Ok(PoolSnapshot { now_s: unix_s(), pods, volumes, daemon_set, others, drains, zones, caller })
}

fn wanted(cluster: &CacheCluster, pool: &CachePool, size: usize) -> DesiredPool {
    let (max_surge, max_unavailable) = pool.spec.update_strategy.resolve(size);
    DesiredPool {
        size,
        max_surge,
        max_unavailable,
        min_ready_s: i64::from(pool.spec.min_ready_seconds),
        replace_after_s: i64::from(pool.spec.replace_after_seconds),
        force: cluster.spec.drain.on_stall == OnStall::Force,
        paused: cluster.spec.paused,
        plan_only: cluster.spec.mode == Mode::Plan,
    }
}

/// The running nodes that are not leaving.
pub(super) fn list_staying(all: &Pods) -> impl Iterator<Item = &Pod> {
    let running = all.values().map(|pod| &**pod).filter(|pod| pods::address(pod).is_some());
    running.filter(|pod| !pod.annotations().contains_key(names::LEAVING))
}

impl PoolSnapshot {
    /// The number of pods that the DaemonSet counts but that are missing from this snapshot.
    fn count_unknown_pods(&self) -> i32 {
        let Some(set) = &self.daemon_set else { return 0 };
        let known = self.pods.values().filter(|pod| daemon_set::selects(set, pod)).count();
        set.status.as_ref().map_or(0, |status| status.current_number_scheduled) - count(known)
    }

    /// The observed state: PURE.
    fn facts(&self, cluster: &CacheCluster, pool: &CachePool) -> ObservedPool {
        let template = template::node_template(cluster, pool);
        let restart = daemon_set::find_restart(pool, self.daemon_set.as_ref());
        let with_pod = self.pods.iter().map(|(name, pod)| {
            let facts = pods::facts(pod, &template);
            let earlier = pods::is_from_earlier_cluster(cluster, pod);
            let volume = self.volumes.get(&names::volume(name));
            let current = facts.current
                && volume.is_none_or(|it| !volumes::has_outgrown(it, pod))
                && !earlier
                && self.daemon_set.as_ref().is_none_or(|set| daemon_set::selects(set, pod))
                && restart.is_none_or(|at| pod.annotations().get(names::RESTARTED_AT) == Some(at));
            let outdated_claim = volume.is_some_and(|existing| {
                shared::node_volume(pool, name)
                    .is_some_and(|wanted| volumes::awaits_outdated_claim(pod, existing, &wanted))
            });

            PoolNodeFacts {
                name: name.clone(),
                leaving: pod.annotations().contains_key(names::LEAVING),
                pod: true,
                terminating: facts.terminating,
                running: facts.running,
                ended: facts.ended,
                ready_since_s: facts.ready_since_s,
                // A pod that has never started has no copies to wait for.
                unready_since_s: if pods::is_pending(pod) {
                    None
                } else {
                    pods::unready_since(pod)
                },
                current,
                earlier,
                volume: volume.is_some(),
                outdated_claim,
                away_since_s: pods::stranded_since(pod, volume, self.now_s),
                drain: self.drains.get(name).copied(),
                machine: pods::machine(pod),
                scheduled_on: facts.machine,
                zone: self.zones.get(name).cloned(),
                unreachable: pods::is_unreachable(pod),
            }
        });
        let alone = self.volumes.iter().filter_map(|(name, volume)| {
            let name = names::volume_member(name).filter(|name| !self.pods.contains_key(*name))?;
            Some(PoolNodeFacts {
                name: name.to_owned(),
                volume: true,
                machine: volume.annotations().get(names::MACHINE).cloned(),
                ..PoolNodeFacts::default()
            })
        });
        let nodes = with_pod.chain(alone).collect();
        let staying = || list_staying(&self.pods).chain(list_staying(&self.others));
        let is_cordoned = |pod: &Pod| pod.annotations().contains_key(names::CORDONED);
        ObservedPool {
            now_s: self.now_s,
            nodes,
            other_nodes: list_staying(&self.others).count(),
            is_cordoned: staying().next().is_some() && staying().all(is_cordoned),
            refusal: None,
        }
    }
}

impl PoolDecision {
    /// Whether exactly the desired nodes run, all ready and with the current spec: PURE.
    fn is_ready(&self) -> bool {
        let pods = || self.facts.with_pods();
        pods().count() == self.desired.size
            && pods().all(|node| node.current && node.ready_since_s.is_some() && !node.leaving)
            && self.plan.ready().next().is_none()
            && !self.is_uncounted
    }
}

/// The pool's status: PURE. `overdue` is a pod that has missed the progress deadline.
fn pool_status(
    pool: &CachePool,
    seen: &PoolSnapshot,
    decision: &PoolDecision,
    problem: Option<ConditionReason>,
    overdue: Option<ConditionReason>,
) -> PoolStatus {
    let PoolDecision { facts, plan, desired: desired_size, .. } = decision;
    let before = pool.status.as_ref().map(|status| &*status.conditions).unwrap_or_default();
    let generation = pool.metadata.generation;
    let number = |which: &dyn Fn(&PoolNodeFacts) -> bool| {
        count(facts.with_pods().filter(|node| which(node)).count())
    };
    let ready = count(facts.ready().count());
    let desired = count(desired_size.size);
    let updated = number(&|node| node.current);
    let is_ready = decision.is_ready();
    let stalled = plan.blocked().find(|blocked| blocked.by == Gate::Stalled);
    let stalled = stalled.map(|blocked| ("Stalled", blocked.detail.clone()));
    let summary =
        format!("{ready} nodes are ready, {updated} have the current spec, {desired} are wanted");
    let not_yet = overdue.as_ref().map_or("NotYet", |(reason, _)| *reason);
    let reason = if is_ready { "AsWanted" } else { not_yet };
    let mut conditions = vec![
        condition_update("Ready", is_ready, reason, summary.clone()),
        if plan.is_done() && !is_ready {
            condition_update("Progressing", true, "Waiting", summary)
        } else {
            status::progress(plan)
        },
        status::degraded(stalled.or(problem).or(overdue)),
    ];
    conditions.extend(desired_size.conditions(pool));
    let storage = &pool.spec.storage;
    if storage.r#type == StorageType::Volume {
        let class = storage.storage_class_name.as_deref();
        conditions.push(status::compare_volumes(seen.volumes.values(), &storage.size, class));
    }
    let cluster = &pool.spec.cluster_ref.name;
    let name = pool.name_any();
    PoolStatus {
        observed_generation: generation,
        replicas: number(&|_| true),
        desired_replicas: desired,
        ready_replicas: ready,
        updated_replicas: updated,
        draining_replicas: number(&|node| node.leaving),
        selector: format!("{}={cluster},{}={name}", names::CLUSTER, names::POOL),
        storage_requested: sizes::requests_storage(pool),
        replacing: decision.replacing.iter().cloned().collect(),
        restarted_at: daemon_set::find_restart(pool, seen.daemon_set.as_ref()).cloned(),
        autoscaling: desired_size.status.clone(),
        plan: status::planned(plan),
        conditions: status::conditions(before, facts.now_s, generation, conditions),
    }
}
