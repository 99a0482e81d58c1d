//! Watches the pods of pools, so that a reconciliation reads them without a request. Only the
//! fields that the operator uses are kept: a whole pod takes several times the memory.
//!
//! Invariant: a reader sees every write to these pods that the API server has confirmed to this
//! operator. Otherwise a plan would create or stop a node twice.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, PodStatus};
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::Pods;
use crate::context::{Error, Result};
use crate::resources::pods::CONTAINER;
use crate::resources::{names, placement};

/// Pods per page of the initial list. Each page is held in memory in full, including the pods' large
/// managed fields.
const PAGE_PODS_MAX: u32 = 50;
/// How long a reader waits for the first list, or for the operator's own writes to appear.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Shortest interval between two reports of changed pools. It must exceed the controllers'
/// debounce, which never ends while reports keep arriving.
const REPORT_EVERY: Duration = Duration::from_millis(400);

/// The watches of all namespaces that the operator manages.
#[derive(Default)]
pub struct PodCache {
    /// By namespace; the watch of all namespaces has an empty key.
    watches: Mutex<HashMap<String, Arc<PodWatch>>>,
}

/// The pods of one namespace, or of all.
#[derive(Default)]
pub struct PodWatch {
    by_namespace: Mutex<HashMap<String, Pods>>,
    /// The greatest resource version that the watch has delivered; `None` before the first list.
    seen: watch::Sender<Option<u64>>,
    /// The greatest resource version of the operator's writes.
    written: AtomicU64,
    /// Namespace and name of the pools whose pods have changed since the last report.
    changed: Mutex<BTreeSet<(String, String)>>,
    has_changes: Notify,
}

impl PodCache {
    /// Adds the watch of a namespace, or of all. The caller runs it.
    pub fn add_watch(&self, namespace: Option<&String>) -> Arc<PodWatch> {
        let watch = Arc::<PodWatch>::default();
        self.watches.lock().insert(namespace.cloned().unwrap_or_default(), Arc::clone(&watch));
        watch
    }

    fn find_watch(&self, namespace: &str) -> Option<Arc<PodWatch>> {
        let watches = self.watches.lock();
        watches.get(namespace).or_else(|| watches.get("")).cloned()
    }

    /// Makes later readers wait for `written`, the API server's response to a write, if it is a
    /// watched pod.
    pub fn record_write<K: Resource<DynamicType = ()>>(&self, written: &K) {
        let role = written.labels().get(names::ROLE).map(String::as_str);
        if K::kind(&()) == Pod::kind(&())
            && role == Some(names::NODE)
            && let Some(watch) = self.find_watch(&names::namespace(written))
        {
            watch.written.fetch_max(resource_version(written), Ordering::Relaxed);
        }
    }

    /// The nodes of all namespaces, as far as the watches have delivered them.
    pub fn list_everywhere(&self) -> Vec<Arc<Pod>> {
        let mut all = Vec::new();
        for watch in self.watches.lock().values() {
            all.extend(watch.by_namespace.lock().values().flat_map(Pods::values).cloned());
        }
        all
    }

    /// The nodes in the namespace of `neighbour` that have these labels.
    ///
    /// # Errors
    /// When the watch does not catch up in time.
    pub async fn list(
        &self,
        neighbour: &impl ResourceExt,
        labels: &[(&str, &str)],
    ) -> Result<Pods> {
        let namespace = names::namespace(neighbour);
        let watch = self.find_watch(&namespace).ok_or(Error::PodWatch)?;
        let written = watch.written.load(Ordering::Relaxed);
        let mut seen = watch.seen.subscribe();
        let caught_up = seen.wait_for(|seen| *seen >= Some(written));
        if tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await.is_err() {
            return Err(Error::PodWatch);
        }
        let has_labels = |pod: &Pod| {
            labels.iter().all(|(key, value)| pod.labels().get(*key).is_some_and(|it| it == value))
        };
        let all = watch.by_namespace.lock();
        let found = all.get(&namespace).into_iter().flatten().filter(|(_, pod)| has_labels(pod));
        Ok(found.map(|(name, pod)| (name.clone(), Arc::clone(pod))).collect())
    }
}

impl PodWatch {
    /// Watches the pods; never returns.
    pub async fn run(self: Arc<Self>, api: Api<Pod>) {
        let roles = format!("{}={}", names::ROLE, names::NODE);
        let config = watcher::Config::default().labels(&roles).page_size(PAGE_PODS_MAX);
        let mut events = pin!(watcher(api, config).default_backoff());
        let mut listed = HashMap::new();
        let mut version = 0;
        while let Some(event) = events.next().await {
            match event {
                // A list contains all earlier writes, even to pods that no longer exist.
                Ok(Event::Init) => {
                    listed = HashMap::new();
                    version = self.written.load(Ordering::Relaxed);
                }
                Ok(Event::InitApply(pod)) => {
                    version = version.max(resource_version(&pod));
                    insert_pod(&mut listed, pod);
                }
                Ok(Event::InitDone) => self.replace_all(std::mem::take(&mut listed), version),
                Ok(Event::Apply(pod)) => self.update(pod, insert_pod),
                Ok(Event::Delete(pod)) => self.update(pod, remove_pod),
                Err(error) => tracing::warn!(%error, "cannot watch the pods of pools; will retry"),
            }
        }
    }

    fn replace_all(&self, listed: HashMap<String, Pods>, version: u64) {
        let mut all = self.by_namespace.lock();
        let pods = all.values().chain(listed.values()).flat_map(BTreeMap::values);
        self.changed.lock().extend(pods.filter_map(|pod| find_pool(pod)));
        *all = listed;
        self.seen.send_replace(Some(version));
        self.has_changes.notify_one();
    }

    fn update(&self, pod: Pod, change: fn(&mut HashMap<String, Pods>, Pod)) {
        let pool = find_pool(&pod);
        let version = resource_version(&pod);
        change(&mut self.by_namespace.lock(), pod);
        self.seen.send_modify(|seen| *seen = (*seen).max(Some(version)));
        self.changed.lock().extend(pool);
        self.has_changes.notify_one();
    }

    /// Yields the namespace and name of each pool whose pods have changed.
    pub fn changed_pools(self: Arc<Self>) -> impl Stream<Item = (String, String)> {
        let reports = stream::unfold(self, |watch| async move {
            tokio::time::sleep(REPORT_EVERY).await;
            watch.has_changes.notified().await;
            let pools = std::mem::take(&mut *watch.changed.lock());
            Some((stream::iter(pools), watch))
        });
        reports.flatten()
    }
}

/// Resource versions of one kind are increasing integers.
fn resource_version(object: &impl ResourceExt) -> u64 {
    object.resource_version().and_then(|version| version.parse().ok()).unwrap_or_default()
}

fn find_pool(pod: &Pod) -> Option<(String, String)> {
    Some((pod.namespace()?, pod.labels().get(names::POOL)?.clone()))
}

fn insert_pod(all: &mut HashMap<String, Pods>, pod: Pod) {
    all.entry(names::namespace(&pod))
        .or_default()
        .insert(pod.name_any(), Arc::new(strip_unused_fields(pod)));
}

fn remove_pod(all: &mut HashMap<String, Pods>, pod: Pod) {
    let namespace = names::namespace(&pod);
    if let Some(pods) = all.get_mut(&namespace) {
        pods.remove(&pod.name_any());
        if pods.is_empty() {
            all.remove(&namespace);
        }
    }
}

/// Drops the fields that the operator does not read: PURE. Annotates a DaemonSet's pod with its
/// Kubernetes node, like the pods that the operator creates.
fn strip_unused_fields(mut pod: Pod) -> Pod {
    if let Some(machine) = placement::find_pinned(&pod)
        && super::pods::is_from_daemon_set(&pod)
    {
        pod.annotations_mut().insert(names::MACHINE.to_owned(), machine);
    }
    if !super::pods::has_edited_image(&pod) {
        pod.metadata.managed_fields = None;
    }
    let mut metadata = pod.metadata;
    let is_used = |key: &str| {
        names::is_own(key) || [names::ZONE, names::GENERATION, names::RESTARTED_AT].contains(&key)
    };
    let annotations = metadata.annotations.take().into_iter().flatten();
    metadata.annotations = Some(annotations.filter(|(key, _)| is_used(key)).collect());
    let labels = metadata.labels.take().into_iter().flatten();

    metadata.labels = Some(labels.filter(|(key, _)| is_used(key)).collect());

    Pod { metadata, spec: pod.spec.map(strip_spec), status: pod.status.map(strip_status) }
}

fn strip_spec(spec: PodSpec) -> PodSpec {
    let own = spec.containers.into_iter().find(|container| container.name == CONTAINER);
    let own = own.map(|Container { name, image, readiness_probe, .. }| Container {
        name,
        image,
        readiness_probe,
        ..Container::default()
    });
    let mut tolerations = spec.tolerations.unwrap_or_default();
    tolerations.retain(|it| {
        it.key
            .as_ref()
            .is_none_or(|key| !key.starts_with("node.kubernetes.io/") && !names::is_own(key))
    });
    tolerations.shrink_to_fit();
    PodSpec {
        node_name: spec.node_name,
        tolerations: Some(tolerations),
        containers: Vec::from_iter(own),
        ..PodSpec::default()
    }
}

fn strip_status(status: PodStatus) -> PodStatus {
    let slim_container = |ContainerStatus { name, state, last_state, .. }| ContainerStatus {
        name,
        state,
        last_state,
        ..ContainerStatus::default()
    };
    let mut containers: Vec<_> =
        status.container_statuses.into_iter().flatten().map(slim_container).collect();
    let mut conditions = status.conditions.unwrap_or_default();
    conditions.retain(|it| ["Ready", "ContainersReady", "PodScheduled"].contains(&&*it.type_));
    containers.shrink_to_fit();
    conditions.shrink_to_fit();
    PodStatus {
        phase: status.phase,
        pod_ip: status.pod_ip,
        conditions: Some(conditions),
        container_statuses: Some(containers),
        ..PodStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::json;

    use super::*;

    fn pod(name: &str, role: &str, version: u64) -> Pod {
        serde_json::from_value(json!({ "metadata": {
            "name": name, "namespace": "web", "resourceVersion": version.to_string(),
            "labels": { names::ROLE: role, names::POOL: "edge" },
        }}))
        .unwrap()
    }

    #[tokio::test]
    async fn reader_waits_for_the_first_list_and_for_own_writes() {
        let cache = PodCache::default();
        let first = pod("a", names::NODE, 5);
        let watch = cache.add_watch(None);
        let count = || cache.list(&first, &[]).now_or_never().map(|pods| pods.unwrap().len());
        assert_eq!(count(), None);
        watch.replace_all(HashMap::new(), 0);
        assert_eq!(count(), Some(0));
        cache.record_write(&first);
        assert_eq!(count(), None);
        watch.update(first.clone(), insert_pod);
        assert_eq!(count(), Some(1));
        cache.record_write(&pod("b", names::SUPER, 9));
        assert_eq!(count(), Some(1), "the watch never delivers a super-node");
    }
}
