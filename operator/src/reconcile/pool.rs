//! Reconciles a CachePool, so that the number and settings of its nodes match the spec. A leaving
//! node hands over its last copies first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use super::parts::ReconcileParts;
use super::scaling::{self, DesiredSize};
use super::{authority, certificates, front, get_cluster, machines, starting, zones};
use crate::clock::{random_suffix, unix_s};
use crate::context::{ConditionReason, Context, Error, KubeResultExt, Result};
use crate::control::{CallError, ControlClient};
use crate::crd::cluster::{Mode, OnStall};
use crate::crd::pool::PoolStatus;
use crate::crd::{CacheCluster, CachePool};
use crate::observe::{self, Pods, Volumes, pods};
use crate::plan::pool::{self, DesiredPool, DrainReport, ObservedPool, PoolNodeFacts};
use crate::plan::{Gate, Op, Plan, Step};
use crate::resources::{mirror, names, pods as templates, shared, sizes, template};
use crate::status::{self, condition_update, count};

/// Interval between two reconciliations while something changes, and otherwise.
const BUSY_WAIT: Duration = Duration::from_secs(5);
const IDLE_WAIT: Duration = Duration::from_secs(30);

/// The state of a pool at one moment.
pub(super) struct PoolSnapshot {
    pub(super) now_s: i64,
    pub(super) pods: Pods,
    volumes: Volumes,
    drains: BTreeMap<String, DrainReport>,
    pub(super) caller: ControlClient,
}

/// Reconciles a pool.
///
/// # Errors
/// When the reconciliation failed and must be retried.
pub async fn reconcile(pool: Arc<CachePool>, context: Arc<Context>) -> Result<Action> {
    if pool.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let (context, pool, namespace) = (&*context, &*pool, names::namespace(&*pool));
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
    let seen = observe_pool(context, pool, cluster).await?;
    let desired = match pool.spec.per_machine {
        true => DesiredSize::fixed(machines::count(context, pool, &seen.pods).await?),
        false => scaling::desired_size(context, pool, &seen).await,
    };
    let facts = seen.facts(cluster, pool);
    let plan = pool::plan(&facts, &wanted(cluster, pool, desired.size));
    let mut parts = ReconcileParts::new(context, pool);
    if observe::may_act(cluster) {
        let budget = shared::pool_budget(pool, desired.size, facts.ready().count());
        let work = async { context.ensure(&budget).await.during("apply the pool's budget") };
        parts.run("budget", work).await;
        front::ensure(&mut parts, cluster).await;
    }
    // Certificates are renewed even if everything else is paused.
    let since_s = authority::read(context, cluster).await?.map_or(0, |ca| ca.since_s);
    let renewed = |pod: &&Pod| {
        pod.metadata.deletion_timestamp.is_none() && !pods::is_from_earlier_cluster(cluster, pod)
    };
    for pod in seen.pods.values().filter(renewed) {
        let name = pod.name_any();
        let work = certificates::ensure(context, cluster, pod, &name, since_s);
        parts.run(&names::certificate(&name), work).await;
    }
    parts.run("zones", zones::write(context, pool, &seen.pods)).await;
    let trouble = certificates::check_client_tls(context, cluster).await?;
    let trouble = trouble
        .or_else(|| starting::first_problem(seen.now_s, cluster, &seen.pods, &seen.volumes))
        .or_else(|| Some(("RegistryMirror", mirror::report(seen.pods.values())?)))
        .or(parts.refused)
        .or_else(|| context.last_failure(pool, ""));
    let status = pool_status(pool, &facts, &plan, desired, trouble);
    context.write_status(pool, &status).await.during("write the pool's status")?;
    for step in plan.ready() {
        execute(context, cluster, pool, &seen, step).await?;
        context.record_step(pool, step).await;
    }
    let gates = plan.blocked().map(|blocked| blocked.by.to_string()).collect();
    context.metrics.set_waiting("CachePool", (&namespace, &pool.name_any()), gates);
    let idle = plan.is_done() && pool.spec.autoscaling.is_none();
    Ok(Action::requeue(if idle { IDLE_WAIT } else { BUSY_WAIT }))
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
        desired_replicas: pool.spec.replicas,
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
    let labels = [(names::POOL, &*pool.name_any()), (names::CLUSTER, &*cluster.name_any())];
    let pods = observe::by_name(context.list::<Pod>(pool, &labels).await.during("list nodes")?);
    let volumes = context.list::<PersistentVolumeClaim>(pool, &labels).await;
    let mut volumes = volumes.during("list volumes")?;
    // No node can start on a volume that is being deleted.
    volumes.retain(|volume| volume.metadata.deletion_timestamp.is_none());
    let caller = observe::caller(context, cluster).await?;
    let leaving = pods.iter().filter(|(_, pod)| {
        pod.annotations().contains_key(names::LEAVING)
            && !pods::is_from_earlier_cluster(cluster, pod)
    });
    let leaving = leaving.filter_map(|(name, pod)| Some((name.clone(), pods::address(pod)?)));
    let drains = caller.get_all(leaving, "/v1/drain").await.into_iter();
    let drains = drains.filter_map(|(name, drain)| Some((name, drain.ok()?))).collect();
    Ok(PoolSnapshot { now_s: unix_s(), pods, volumes: observe::by_name(volumes), drains, caller })
}

fn wanted(cluster: &CacheCluster, pool: &CachePool, size: usize) -> DesiredPool {
    let to_usize = |number: i32| usize::try_from(number).unwrap_or_default();
    let update = &pool.spec.update_strategy;
    // A Kubernetes node has no room for a second node of the pool.
    let (max_surge, max_unavailable) = match pool.spec.per_machine {
        true => (0, to_usize(update.max_unavailable).max(1)),
        false => (to_usize(update.max_surge), to_usize(update.max_unavailable)),
    };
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

impl PoolSnapshot {
    /// The observed state: PURE.
    fn facts(&self, cluster: &CacheCluster, pool: &CachePool) -> ObservedPool {
        let template = template::node_template(cluster, pool);
        let with_pod = self.pods.iter().map(|(name, pod)| {
            let facts = pods::facts(pod, &template);
            let earlier = pods::is_from_earlier_cluster(cluster, pod);
            let volume = self.volumes.get(&names::volume(name));
            PoolNodeFacts {
                name: name.clone(),
                leaving: pod.annotations().contains_key(names::LEAVING),
                pod: true,
                terminating: facts.terminating,
                running: facts.running,
                ended: facts.ended,
                ready_since_s: facts.ready_since_s,
                unready_since_s: pods::unready_since(pod),
                current: facts.current && !earlier,
                earlier,
                volume: volume.is_some(),
                away_since_s: pods::stranded_since(pod, volume, self.now_s),
                drain: self.drains.get(name).copied(),
            }
        });
        let alone = self.volumes.keys().filter_map(|name| names::volume_member(name));
        let alone = alone.filter(|name| !self.pods.contains_key(*name)).map(|name| PoolNodeFacts {
            name: name.to_owned(),
            volume: true,
            ..PoolNodeFacts::default()
        });
        ObservedPool { now_s: self.now_s, nodes: with_pod.chain(alone).collect() }
    }
}

/// Carries out a step.
async fn execute(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
    seen: &PoolSnapshot,
    step: &Step,
) -> Result {
    let (name, target) = (pool.name_any(), step.op.target());
    tracing::info!(pool = name, step = step.op.name(), target, why = step.why, "step");
    match (&step.op, seen.pods.get(target)) {
        (Op::CreateNode, _) => {
            start(context, cluster, pool, seen, &format!("{name}-{}", random_suffix()?)).await
        }
        (Op::RestoreNode { .. }, _) => start(context, cluster, pool, seen, target).await,
        (Op::DrainNode { .. }, Some(pod)) => {
            if !pod.annotations().contains_key(names::LEAVING) {
                let patch = json!({ "metadata": { "annotations": { names::LEAVING: "true" } } });
                context.merge(pod, patch).await.during("mark a node as leaving")?;
            }
            match pods::is_from_earlier_cluster(cluster, pod) {
                true => Ok(()),
                false => drain(&seen.caller, pod, Method::POST).await,
            }
        }
        (Op::KeepNode { .. }, Some(pod)) => {
            drain(&seen.caller, pod, Method::DELETE).await?;
            let patch = json!({ "metadata": { "annotations": { names::LEAVING: null } } });
            context.merge(pod, patch).await.during("keep a node")
        }
        (Op::DeletePod { .. }, Some(pod)) => {
            context.delete(pod).await.during("delete a node's pod")
        }
        (Op::DeleteNode { .. }, pod) => {
            if let Some(volume) = seen.volumes.get(&names::volume(target)) {
                context.delete(volume).await.during("delete a node's volume")?;
            }
            match pod {
                Some(pod) => context.delete(pod).await.during("delete a node"),
                None => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

/// Creates a node's volume, pod and certificate. The pod waits for the certificate, which belongs
/// to it.
async fn start(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
    seen: &PoolSnapshot,
    name: &str,
) -> Result {
    if !cluster.spec.service_account.is_empty() {
        // A pod that is created before the annotations never receives its cloud identity.
        context.ensure(&shared::account(cluster)).await.during("apply the account")?;
    }
    let mut pod = templates::node(cluster, pool, name);
    context.platform.adapt(&mut pod);
    if let Some(volume) = shared::node_volume(pool, name) {
        let ensured = context.ensure(&volume).await;
        match (&ensured, seen.volumes.get(&volume.name_any())) {
            (Err(error), Some(there)) => {
                // An existing volume that cannot grow can still be used, with its own size.
                let refused = Error::volume(name.to_owned(), error).to_string();
                context.event(pool, EventType::Warning, "VolumeRefused", &refused).await;
                sizes::fit_store_to_volume(&mut pod, there);
            }
            _ => ensured.during("create a node's volume")?,
        }
    }
    let pod = context.create(&pod).await.during("create a node's pod")?;
    certificates::ensure(context, cluster, &pod, name, 0).await
}

/// Starts or cancels a drain. A node that does not run cannot be asked.
async fn drain(caller: &ControlClient, pod: &Pod, method: Method) -> Result {
    let Some(host) = pods::address(pod) else { return Ok(()) };
    match caller.send::<Value>(host, &method, "/v1/drain", &Value::Null).await {
        Ok(_) | Err(CallError::InvalidResponse { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The pool's status: PURE.
fn pool_status(
    pool: &CachePool,
    facts: &ObservedPool,
    plan: &Plan,
    desired_size: DesiredSize,
    problem: Option<ConditionReason>,
) -> PoolStatus {
    let before = pool.status.as_ref().map(|status| &*status.conditions).unwrap_or_default();
    let generation = pool.metadata.generation;
    let number = |which: &dyn Fn(&PoolNodeFacts) -> bool| {
        let pods = facts.nodes.iter().filter(|node| node.pod && !node.terminating);
        count(pods.filter(|node| which(node)).count())
    };
    let (ready, desired) = (count(facts.ready().count()), count(desired_size.size));
    let stalled = plan.blocked().find(|blocked| blocked.by == Gate::Stalled);
    let stalled = stalled.map(|blocked| ("Stalled", blocked.detail.clone()));
    let is_ready = ready >= desired;
    let summary = format!("{ready} nodes are ready, {desired} are wanted");
    let mut conditions = vec![
        condition_update(
            "Ready",
            is_ready,
            if is_ready { "AsWanted" } else { "NotYet" },
            summary.clone(),
        ),
        match plan.is_done() && !is_ready {
            true => condition_update("Progressing", true, "Waiting", summary),
            false => status::progress(plan),
        },
        status::degraded(stalled.or(problem)),
    ];
    conditions.extend(desired_size.conditions(pool));
    let (cluster, name) = (&pool.spec.cluster_ref.name, pool.name_any());
    PoolStatus {
        observed_generation: generation,
        replicas: number(&|_| true),
        desired_replicas: desired,
        ready_replicas: ready,
        updated_replicas: number(&|node| node.current),
        draining_replicas: number(&|node| node.leaving),
        selector: format!("{}={cluster},{}={name}", names::CLUSTER, names::POOL),
        autoscaling: desired_size.status,
        plan: status::planned(plan),
        conditions: status::conditions(before, facts.now_s, generation, conditions),
    }
}
