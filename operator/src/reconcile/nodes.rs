//! Carries out the steps of a pool's plan, several at a time.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use super::pool::PoolSnapshot;
use super::{certificates, zones};
use crate::clock::random_suffix;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::CallError;
use crate::crd::{CacheCluster, CachePool};
use crate::observe::pods;
use crate::plan::{Op, Plan, Step};
use crate::resources::{daemon_set, names, pods as templates, shared, sizes, template};

/// The maximum number of steps of one kind in one reconciliation, so that no kind delays another
/// for long. The steps' own writes cause the next reconciliation.
const STEPS_PER_KIND_MAX: usize = 64;
/// Steps that run at a time.
const CONCURRENT_STEPS_MAX: usize = 16;
/// The maximum number of steps of one reconciliation that are reported in events.
const EVENTS_MAX: usize = 8;
/// Timeout for starting or cancelling a drain. The whole pool waits meanwhile.
const DRAIN_CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// What the steps of one reconciliation work on.
pub(super) struct NodeSteps<'a> {
    pub(super) context: &'a Context,
    pub(super) cluster: &'a CacheCluster,
    pub(super) pool: &'a CachePool,
    pub(super) seen: &'a PoolSnapshot,
}

impl NodeSteps<'_> {
    /// Carries out the steps that are ready. One that fails stops no other; the first error is
    /// returned.
    pub(super) async fn execute_all(&self, plan: &Plan) -> Result {
        let (mut counts, mut work) = (HashMap::new(), Vec::new());
        for step in plan.ready() {
            let count = counts.entry(step.op.name()).or_insert(0);
            *count += 1;
            if *count <= STEPS_PER_KIND_MAX {
                work.push(self.execute_and_record(step, work.len() < EVENTS_MAX));
            }
        }
        let results: Vec<_> =
            stream::iter(work).buffer_unordered(CONCURRENT_STEPS_MAX).collect().await;
        results.into_iter().collect()
    }

    async fn execute_and_record(&self, step: &Step, with_event: bool) -> Result {
        let (pool, name, target) = (self.pool.name_any(), step.op.name(), step.op.target());
        tracing::info!(pool, step = name, target, why = step.why, "step");
        self.execute(&step.op).await?;
        match with_event {
            true => self.context.record_step(self.pool, step).await,
            false => self.context.metrics.steps.with_label_values(&[name]).inc(),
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
                self.start(node, machine.filter(|_| pool.spec.per_machine)).await
            }
            (Op::AdoptNode { .. }, Some(pod)) => {
                let Some(set) = &seen.daemon_set else { return Ok(()) };
                self.record_machine(pod).await?;
                let current =
                    pods::is_current(cluster, pod, &template::node_template(cluster, pool));
                let adoption = daemon_set::adoption(pool, set, current);
                self.patch_metadata(pod, adoption, "pass a node to the pool's DaemonSet").await
            }
            (Op::DrainNode { .. }, Some(pod)) => {
                if !pod.annotations().contains_key(names::LEAVING) {
                    let patch = json!({ "annotations": { names::LEAVING: "true" } });
                    self.patch_metadata(pod, patch, "mark a node as leaving").await?;
                }
                // The next plan reports a node that does not respond, and repeats the call.
                if !pods::is_from_earlier_cluster(cluster, pod) {
                    self.call_drain(pod, Method::POST).await?;
                }
                Ok(())
            }
            (Op::KeepNode { .. }, Some(pod)) => {
                if !self.call_drain(pod, Method::DELETE).await? {
                    return Ok(());
                }
                let patch = json!({ "annotations": { names::LEAVING: null } });
                self.patch_metadata(pod, patch, "keep a node").await
            }
            (Op::DeletePod { .. }, Some(pod)) => {
                self.record_machine(pod).await?;
                context.delete(pod).await.during("delete a node's pod")
            }
            (Op::DeleteNode { .. }, pod) => {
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

    /// Changes exactly this pod. It is not an error if the pod no longer exists.
    async fn patch_metadata(&self, pod: &Pod, mut metadata: Value, doing: &'static str) -> Result {
        metadata["uid"] = json!(pod.uid());
        match self.context.merge(pod, json!({ "metadata": metadata })).await {
            Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => Ok(()),
            other => other.during(doing),
        }
    }

    /// Records the pod's Kubernetes node on its volume, if an earlier operator created the volume.
    async fn record_machine(&self, pod: &Pod) -> Result {
        let volume = self.seen.volumes.get(&names::volume(&pod.name_any()));
        let volume = volume.filter(|volume| !volume.annotations().contains_key(names::MACHINE));
        let Some((volume, machine)) = volume.zip(pods::machine(pod)) else { return Ok(()) };
        let patch = json!({ "metadata": { "annotations": { names::MACHINE: machine } } });
        self.context.merge(volume, patch).await.during("record a volume's Kubernetes node")
    }

    /// Creates a node's volume, pod and certificate. The pod waits for the certificate, which
    /// belongs to it.
    async fn start(&self, name: &str, machine: Option<&String>) -> Result {
        let Self { context, cluster, pool, seen } = *self;
        if !cluster.spec.service_account.is_empty() {
            // A pod that is created before the annotations never receives its cloud identity.
            context.ensure(&shared::account(cluster)).await.during("apply the account")?;
        }
        let mut pod = templates::node(cluster, pool, name);
        context.platform.adapt(&mut pod);
        if let Some(machine) = machine {
            daemon_set::pin(&mut pod, machine, &zones::machine_zone(context, machine).await?);
        }
        if let Some(mut volume) = shared::node_volume(pool, name) {
            volume.metadata.annotations = machine.map(|it| names::map([(names::MACHINE, it)]));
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
        certificates::ensure(context, cluster, &pod, name, 0).await.map(drop)
    }

    /// Starts or cancels a drain. Returns false if the node runs but does not respond: that is no
    /// error, because the whole pool would back off.
    async fn call_drain(&self, pod: &Pod, method: Method) -> Result<bool> {
        let Some(host) = pods::address(pod) else { return Ok(true) };
        let call = self.seen.caller.send::<Value>(host, &method, "/v1/drain", &Value::Null);
        match tokio::time::timeout(DRAIN_CALL_TIMEOUT, call).await {
            Ok(Ok(_) | Err(CallError::InvalidResponse { .. })) => Ok(true),
            Ok(Err(refused @ CallError::Refused { .. })) => Err(refused.into()),
            Ok(Err(CallError::Unreachable { .. })) | Err(_) => {
                tracing::warn!(node = pod.name_any(), "no response to a call about its drain");
                Ok(false)
            }
        }
    }
}
