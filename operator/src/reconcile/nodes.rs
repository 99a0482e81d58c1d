//! Carries out the steps of a pool's plan, several at a time.

use std::collections::HashMap;
use std::time::Duration;

use http::Method;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use super::pool::PoolSnapshot;
use super::tasks::ReconcileTasks;
use super::{certificates, earlier_releases};
use crate::clock::random_suffix;
use crate::context::{ConditionReason, Context, Error, KubeResultExt, Result};
use crate::control::{CallError, ControlClient};
use crate::crd::pool::StorageType;
use crate::crd::{CacheCluster, CachePool};
use crate::observe::pods;
use crate::plan::pool::{DrainState, ObservedPool};
use crate::plan::{Op, Plan, Step};
use crate::resources::{names, placement, pods as templates, shared, sizes, volumes};

/// The maximum number of steps of one kind in one reconciliation, so that no kind delays another
/// for long. The steps' own writes cause the next reconciliation.
const STEPS_PER_KIND_MAX: usize = 64;

/// The maximum number of steps of one reconciliation that are reported in events.
const EVENTS_MAX: usize = 8;
/// Timeout for a call to a node. The whole pool waits meanwhile.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// What the steps of one reconciliation work on.
pub(super) struct NodeSteps<'a> {
    pub(super) context: &'a Context,
    pub(super) cluster: &'a CacheCluster,
    pub(super) pool: &'a CachePool,
    pub(super) seen: &'a PoolSnapshot,
}

/// The pod of the node `name`, for this Kubernetes cluster.
pub(super) fn build_pod(
    context: &Context,
    cluster: &CacheCluster,
    pool: &CachePool,
    name: &str,
) -> Pod {
    let mut pod = templates::node(cluster, pool, name);
    context.platform.adapt(&mut pod);
    pod
}

/// The steps that are ready, with the names under which their failures are remembered.
fn name_steps(plan: &Plan) -> impl Iterator<Item = (String, &Step)> {
    plan.ready().enumerate().map(|(index, step)| match step.op.target() {
        "" => (format!("{} {index}", step.op.name()), step),
        target => (format!("{} {target}", step.op.name()), step),
    })
}

impl NodeSteps<'_> {
    /// Carries out the steps that are ready. A failed step backs off without delaying the others.
    pub(super) async fn execute_all(&self, plan: &Plan) {
        let mut counts = HashMap::new();
        let mut work = Vec::new();
        for (name, step) in name_steps(plan) {
            let count = counts.entry(step.op.name()).or_insert(0);
            if *count < STEPS_PER_KIND_MAX
                && self.context.remaining_backoff(self.pool, &name).is_none()
            {
                *count += 1;
                work.push((name, self.execute_and_record(step, work.len() < EVENTS_MAX)));
            }
        }
        ReconcileTasks::new(self.context, self.pool).run_all(work).await;
    }

    /// Why a step that is still planned has failed.
    pub(super) fn find_failure(&self, plan: &Plan) -> Option<ConditionReason> {
        name_steps(plan).find_map(|(name, _)| self.context.last_failure(self.pool, &name))
    }

    async fn execute_and_record(&self, step: &Step, with_event: bool) -> Result {
        let pool = self.pool.name_any();
        let name = step.op.name();
        let target = step.op.target();
        tracing::info!(pool, step = name, target, why = step.why, "step");
        self.execute(&step.op).await?;
        if with_event {
            self.context.record_step(self.pool, step).await
        } else {
            self.context.metrics.steps.with_label_values(&[name]).inc()
        }
        Ok(())
    }

    async fn execute(&self, op: &Op) -> Result {
        let Self { context, cluster, pool, seen } = *self;
        let new_name = || random_suffix().map(|suffix| format!("{}-{suffix}", pool.name_any()));
        let volume = seen.volumes.get(&names::volume(op.target()));
        match (op, seen.pods.get(op.target()).map(|pod| &**pod)) {
            (Op::CreateNode, _) => self.start(&new_name()?, None).await,
            (Op::CreateNodeOn { machine }, _) => self.start(&new_name()?, Some(machine)).await,
            (Op::RestoreNode { node }, _) => {
                let machine = volume.and_then(|volume| volume.annotations().get(names::MACHINE));
                self.start(node, if pool.spec.per_machine { machine } else { None }).await
            }

            (Op::DrainNode { .. }, Some(pod)) => {
                if !pod.annotations().contains_key(names::LEAVING) {
                    let patch = json!({ "annotations": { names::LEAVING: "true" } });
                    context.patch_metadata(pod, patch).await.during("mark a node as leaving")?;
                }
                // The next plan reports a node that does not respond, and repeats the call.
                if !pods::is_from_earlier_cluster(cluster, pod) {
                    call_node(&seen.caller, pod, Method::POST, "/v1/drain").await?;
                }
                Ok(())
            }
            (Op::KeepNode { .. }, Some(pod)) => {
                if call_node(&seen.caller, pod, Method::DELETE, "/v1/drain").await?.is_none() {
                    return Ok(());
                }
                let patch = json!({ "annotations": { names::LEAVING: null } });
                context.patch_metadata(pod, patch).await.during("keep a node")
            }
            (Op::DeletePod { .. }, Some(pod)) => {
                earlier_releases::record_machine(context, &seen.volumes, pod).await?;
                context.delete(pod).await.during("delete a node's pod")
            }
            (Op::DeleteNode { node }, pod) => {
                // A drained node still serves, and may have stored another last copy.
                if let Some(pod) = pod
                    && seen.drains.get(node).is_some_and(|it| it.state == DrainState::Drained)
                {
                    let consent = call_node(&seen.caller, pod, Method::GET, "/v1/may-stop").await?;
                    if consent.is_none_or(|consent| consent["safe"] == false) {
                        return Ok(());
                    }
                }
                if let Some(volume) = volume {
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

    /// Creates a node's volume, pod and certificate. The pod waits for the certificate, which
    /// belongs to it.
    async fn start(&self, name: &str, machine: Option<&String>) -> Result {
        let Self { context, cluster, pool, seen } = *self;
        if !cluster.spec.service_account.is_empty() {
            // A pod that is created before the annotations never receives its cloud identity.
            context.ensure(&shared::account(cluster)).await.during("apply the account")?;
        }
        let mut pod = build_pod(context, cluster, pool, name);
        if let Some(machine) = machine {
            placement::pin(&mut pod, machine);
        } else if pool.spec.storage.r#type == StorageType::Ephemeral {
            templates::spread_by_template(&mut pod, pool, seen.pods.values().map(|it| &**it));
        }
        if let Some(mut volume) = shared::node_volume(pool, name) {
            volume
                .annotations_mut()
                .extend(machine.map(|it| (names::MACHINE.to_owned(), it.clone())));
            let existing = seen.volumes.get(&volume.name_any());
            if let Some(existing) = existing {
                volumes::fit_to_existing(&mut volume, existing);
            }
            let ensured = context.ensure(&volume).await;
            match (&ensured, existing) {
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
        certificates::ensure(context, cluster, &pod, name, 0).await.map(drop)
    }
}

/// Retries the enlargements that were refused when nodes started. One refusal ends the attempt,
/// because the volumes of a pool usually share their class.
pub(super) async fn grow_volumes(
    context: &Context,
    pool: &CachePool,
    seen: &PoolSnapshot,
    facts: &ObservedPool,
) -> Result {
    for node in facts.with_pods().filter(|node| node.current && !node.leaving) {
        let Some(existing) = seen.volumes.get(&names::volume(&node.name)) else { continue };
        let Some(wanted) = shared::node_volume(pool, &node.name) else { continue };
        if volumes::requested_bytes(existing) < volumes::requested_bytes(&wanted) {
            let patch = json!({ "spec": { "resources": wanted.spec.and_then(|it| it.resources) } });
            let grown = context.merge(existing, patch).await;
            grown.map_err(|error| Error::volume(node.name.clone(), &error))?;
        }
    }
    Ok(())
}

/// Calls a node. Returns `None` if it runs but does not respond, and null if it does not run or its
/// version lacks the call.
pub(super) async fn call_node(
    caller: &ControlClient,
    pod: &Pod,
    method: Method,
    path: &str,
) -> Result<Option<Value>> {
    let Some(host) = pods::address(pod) else { return Ok(Some(Value::Null)) };
    match tokio::time::timeout(CALL_TIMEOUT, caller.send(host, &method, path, &Value::Null)).await {
        Ok(Ok(answer)) => Ok(Some(answer)),
        Ok(Err(CallError::InvalidResponse { .. } | CallError::Refused { status: 404, .. })) => {
            Ok(Some(Value::Null))
        }
        Ok(Err(refused @ CallError::Refused { .. })) => Err(refused.into()),
        Ok(Err(CallError::Unreachable { .. })) | Err(_) => {
            tracing::warn!(node = pod.name_any(), path, "no response to a call");
            Ok(None)
        }
    }
}
