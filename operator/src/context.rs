//! State that all reconcilers share: the client, metrics, events, and what is kept between
//! reconciliations.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use shoal_base::backoff::Backoff;
use shoal_base::clock;
use shoal_base::metrics::CURVE_PERCENTS;
use tokio::sync::OwnedMutexGuard;

use crate::apply::Writable;
use crate::autoscale::{DiskHistory, PendingScale, ScaleBound};
use crate::control::CallError;
use crate::crd::{CacheCluster, CachePool};
use crate::metrics::OperatorMetrics;
use crate::observe::cache::PodCache;
use crate::observe::machines::MachineCache;
use crate::observe::workloads::WorkloadCache;
use crate::plan::Step;
use crate::reconcile::applied_routes::RouteReading;
use crate::reconcile::mirror::MirrorCheck;
use crate::reconcile::pin_list::PinCache;
use crate::reconcile::renewals::Renewals;
use crate::resources::names::{self, MANAGER};
use crate::resources::platform::Platform;

/// The pauses after consecutive failures.
const FAILURE_BACKOFF: Backoff = Backoff::from_millis(500, 60_000);
/// The maximum number of objects whose failures are remembered.
const REMEMBERED_MAX: usize = 16_384;
/// Longest note of an event, in characters.
const NOTE_CHARS_MAX: usize = 1_000;
/// Longest action of an event, in characters.
const ACTION_CHARS_MAX: usize = 120;

/// Why a reconciliation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server refused a request or did not answer.
    #[error("{doing}: {source}")]
    Kube {
        /// The purpose of the request.
        doing: &'static str,
        /// The API server's error.
        source: Box<kube::Error>,
    },
    /// A member refused a call or did not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A problem that is only reported in the object's condition; nothing else has failed.
    #[error("{}", .0.1)]
    Report(ConditionReason),
    /// The watch of pods has not started, or lags.
    #[error(
        "the operator's watch of pods is not up to date; check its log, and that it may list and \
         watch pods"
    )]
    PodWatch,
    /// No certificate could be created.
    #[error("certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The spec asks for cert-manager, which is not installed.
    #[error(
        "spec.tls.issuer is CertManager, and the API server has no kind Certificate of \
         cert-manager.io/v1; install cert-manager, or re-create the cluster with issuer: \
         Operator"
    )]
    NoCertManager,
    /// The user's own CA cannot be used.
    #[error("the secret {secret} of spec.tls.caSecretName {fault}")]
    OwnCa {
        /// The secret with the CA.
        secret: String,
        /// The fault and its remedy.
        fault: &'static str,
    },
    /// The operating system provides no randomness.
    #[error("no randomness: {0}")]
    Random(#[from] std::io::Error),
    /// A volume cannot be changed as the spec asks.
    #[error(
        "the volume of {member} stays as it is; one grows only where its storage class has \
         allowVolumeExpansion: {why}"
    )]
    Volume {
        /// The member with the volume.
        member: String,
        /// The API server's message.
        why: String,
    },
    /// The members' configuration cannot be written.
    #[error("configuration: {0}")]
    Configuration(#[from] toml::ser::Error),
}

impl Error {
    /// The API server refused to change a member's volume.
    pub fn volume(member: String, error: &kube::Error) -> Self {
        let why = match error {
            kube::Error::Api(status) => status.message.clone(),
            other => other.to_string(),
        };
        Self::Volume { member, why }
    }
}

/// The result of a reconciliation or of one of its tasks.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Adds the purpose of a request to the API server's error.
pub trait KubeResultExt<T> {
    /// Adds the purpose.
    ///
    /// # Errors
    /// When the request failed.
    fn during(self, doing: &'static str) -> Result<T>;
}

impl<T> KubeResultExt<T> for kube::Result<T> {
    fn during(self, doing: &'static str) -> Result<T> {
        self.map_err(|source| Error::Kube { doing, source: Box::new(source) })
    }
}

/// The metrics of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeSample {
    /// Requests, bytes to clients, CPU seconds, and bytes from origins.
    pub load: [f64; 4],
    /// Requests that it has refused for lack of CPU time or memory.
    pub refusals: f64,
    /// The budget of its store.
    pub store_bytes: Option<f64>,
    /// The counters of its miss curve.
    pub miss_bytes: Option<[f64; CURVE_PERCENTS.len()]>,
}

/// The latest metrics of a pool's nodes, and the state of its autoscaling.
#[derive(Clone, Debug, Default)]
pub struct PoolSample {
    /// When the metrics were read, in Unix seconds.
    pub at_s: i64,
    /// The counters of each node that reported all of them.
    pub counters: HashMap<String, NodeSample>,
    /// The need for disks.
    pub disks: DiskHistory,
    /// For how long more or fewer nodes were wanted.
    pub pending: PendingScale,
    /// The bound that overrode the size that the metrics call for.
    pub limited: Option<ScaleBound>,
    /// Consecutive samples that lack the metrics of some node.
    pub incomplete_count: u32,
    /// Why a node provided no metrics in this sample.
    pub scrape_error: Option<String>,
}

/// What the operator remembers about a pool to save requests. Losing it only causes a delay.
#[derive(Debug, Default)]
pub struct PoolMemory {
    /// Distinguishes the pool from an earlier one with the same name.
    uid: Option<String>,
    /// The last sample for autoscaling.
    pub sample: Option<PoolSample>,
    /// The last check of the registry mirror.
    pub mirror_check: MirrorCheck,
    /// The last reading of the Ingress and routes.
    pub routes: Option<RouteReading>,
    /// When the nodes' certificates are due.
    pub renewals: Renewals,
    /// Since when a volume or a Kubernetes node in a rollout has had no pod, in Unix seconds.
    pub absent_since_s: BTreeMap<String, i64>,
}

/// The reason and message of a condition. The message contains the remedy.
pub type ConditionReason = (&'static str, String);

/// The last failures of an object, or of one task of its reconciliation.
struct Failures {
    count: u32,
    retry_at: Instant,
    /// The generation of the spec that failed.
    generation: Option<i64>,
    why: Option<ConditionReason>,
}

/// State that all reconcilers share.
pub struct Context {
    /// The client of the API server.
    pub client: Client,
    /// Held while a `perMachine` pool with a single node is reconciled.
    pub single_node_turn: tokio::sync::Mutex<()>,
    /// The operator's metrics.
    pub metrics: OperatorMetrics,
    /// The port of members' admin listeners.
    pub admin_port: u16,
    /// Properties of the Kubernetes cluster that affect members' pods.
    pub platform: Platform,
    /// The domain of the Kubernetes cluster's DNS, if it is known.
    pub dns_domain: Option<String>,
    /// CachePins, and the pins of clusters.
    pub pins: PinCache,
    /// The pods of pools.
    pub pods: PodCache,
    /// The Kubernetes nodes.
    pub machines: MachineCache,
    /// The images of pods and workloads, for `pinImages`.
    pub workloads: WorkloadCache,
    /// By the pool's namespace and name.
    pools: Mutex<HashMap<String, PoolMemory>>,
    recorder: Recorder,
    failures: Mutex<HashMap<String, Failures>>,
    /// The locks for hosts that are in use, by the cluster's namespace and name.
    host_locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Context {
    /// Creates the context of the operator called `instance`.
    pub fn new(
        client: Client,
        metrics: OperatorMetrics,
        admin_port: u16,
        platform: Platform,
        instance: String,
    ) -> Self {
        let reporter = Reporter { controller: MANAGER.to_owned(), instance: Some(instance) };
        let recorder = Recorder::new(client.clone(), reporter);
        Self {
            client,
            metrics,
            admin_port,
            platform,
            dns_domain: None,
            pins: PinCache::default(),
            pods: PodCache::default(),
            machines: MachineCache::default(),
            single_node_turn: tokio::sync::Mutex::default(),
            workloads: WorkloadCache::default(),
            pools: Mutex::default(),
            recorder,
            failures: Mutex::default(),
            host_locks: Mutex::default(),
        }
    }

    /// Waits until no other site of the cluster is adding hosts.
    pub async fn lock_hosts(&self, namespace: &str, cluster: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.host_locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let known = locks.entry(format!("{namespace}/{cluster}")).or_default();
            let lock = known.upgrade().unwrap_or_default();
            *known = Arc::downgrade(&lock);
            lock
        };
        lock.lock_owned().await
    }

    /// Accesses the objects of a kind in the namespace of `neighbour`.
    pub fn api<K: Writable>(&self, neighbour: &impl ResourceExt) -> Api<K> {
        Api::namespaced(self.client.clone(), &names::namespace(neighbour))
    }

    /// Lists the objects of a kind in the namespace of `neighbour` that have these labels.
    pub async fn list<K: Writable>(
        &self,
        neighbour: &impl ResourceExt,
        labels: &[(&str, &str)],
    ) -> kube::Result<Vec<K>> {
        let labels: Vec<_> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let labels = ListParams::default().labels(&labels.join(","));
        Ok(self.api(neighbour).list(&labels).await?.items)
    }

    /// Reads a secret in the namespace of `neighbour`.
    pub async fn secret(
        &self,
        neighbour: &impl ResourceExt,
        name: &str,
    ) -> kube::Result<Option<BTreeMap<String, ByteString>>> {
        let secret = self.api::<Secret>(neighbour).get_opt(name).await?;
        Ok(secret.map(|secret| secret.data.unwrap_or_default()))
    }

    /// Counts a completed step for `object` and reports it in an event.
    pub async fn record_step<K: Writable>(&self, object: &K, step: &Step) {
        let name = step.op.name();
        self.metrics.steps.with_label_values(&[name]).inc();
        let note = match step.op.target() {
            "" => step.why.clone(),
            target => format!("{target}: {}", step.why),
        };
        self.event(object, EventType::Normal, name, &note).await;
    }

    /// Reports something about `object`. For some minutes, events with the same reason whose notes
    /// are the same up to the first colon are counted as one.
    pub async fn event<K>(&self, object: &K, type_: EventType, reason: &str, note: &str)
    where
        K: Resource<DynamicType = ()>,
    {
        let action = note.split(':').next().unwrap_or(reason);
        let event = Event {
            type_,
            reason: reason.to_owned(),
            note: Some(note.chars().take(NOTE_CHARS_MAX).collect()),
            action: action.chars().take(ACTION_CHARS_MAX).collect(),
            secondary: None,
        };
        if let Err(error) = self.recorder.publish(&event, &object.object_ref(&())).await {
            tracing::debug!(%error, reason, "an event was not accepted");
        }
    }

    /// Records another failure of one task of the reconciliation of `object`; an empty `task` means
    /// the whole reconciliation. Returns the delay before the next attempt.
    pub fn record_failure<K: Writable>(
        &self,
        object: &K,
        task: &str,
        why: Option<ConditionReason>,
    ) -> Duration {
        let key = key(object, task);
        let mut failures = self.failures.lock();
        let count = failures.get(&key).map_or(0, |last| last.count);
        let wait = FAILURE_BACKOFF.pause_after(count);
        let retry_at = clock::monotonic() + wait;
        let generation = object.meta().generation;
        let last = Failures { count: count.saturating_add(1), retry_at, generation, why };
        if failures.len() >= REMEMBERED_MAX {
            failures.clear();
        }
        failures.insert(key, last);
        wait
    }

    /// The time until this task may be retried after failures with the current spec. Changes
    /// outside the spec, such as the operator's own status updates, do not end the backoff.
    pub fn remaining_backoff<K: Writable>(&self, object: &K, task: &str) -> Option<Duration> {
        let failures = self.failures.lock();
        let last = failures.get(&key(object, task))?;
        let left = last.retry_at.saturating_duration_since(clock::monotonic());
        (last.generation == object.meta().generation && !left.is_zero()).then_some(left)
    }

    /// The reason of the last failure, until this task succeeds.
    pub fn last_failure<K: Writable>(&self, object: &K, task: &str) -> Option<ConditionReason> {
        self.failures.lock().get(&key(object, task))?.why.clone()
    }

    /// Records a success; returns whether the previous try had failed.
    pub fn record_success<K: Writable>(&self, object: &K, task: &str) -> bool {
        self.failures.lock().remove(&key(object, task)).is_some()
    }

    /// Reads or changes what is remembered about a pool.
    pub fn with_pool_memory<T>(
        &self,
        pool: &CachePool,
        access: impl FnOnce(&mut PoolMemory) -> T,
    ) -> T {
        let key = format!("{}/{}", names::namespace(pool), pool.name_any());
        let mut pools = self.pools.lock();
        let memory = pools.entry(key).or_default();
        if memory.uid != pool.metadata.uid {
            *memory = PoolMemory { uid: pool.uid(), ..PoolMemory::default() };
        }
        access(memory)
    }

    /// Drops the metrics and the memory of an object that was deleted.
    pub fn forget(&self, kind: &'static str, namespace: &str, name: &str) {
        self.metrics.set_waiting(kind, namespace, name, Vec::new());
        if kind == CachePool::kind(&()) {
            self.pools.lock().remove(&format!("{namespace}/{name}"));
        } else if kind == CacheCluster::kind(&()) {
            self.metrics.set_unpinned(namespace, name, 0);
        }
    }
}

/// Uses the UID, so an object that is deleted and re-created gets a new key.
fn key<K: Writable>(object: &K, task: &str) -> String {
    format!("{}/{task}", object.uid().unwrap_or_default())
}
