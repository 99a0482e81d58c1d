//! Watches the Kubernetes nodes, if the operator has the permission. Their status is not parsed,
//! because it is large and changes constantly.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use k8s_openapi::api::core::v1::{Node, NodeSpec};
use kube::api::{ListParams, ObjectMeta};
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Deserialize;
use tokio::sync::watch;

use crate::resources::placement::Machine;

/// The taints with which the cluster autoscaler, Karpenter and GKE announce a removal.
const DEPARTURE_TAINTS: [&str; 3] = [
    "ToBeDeletedByClusterAutoscaler",
    "karpenter.sh/disrupted",
    "cloud.google.com/impending-node-termination",
];
/// Kubernetes nodes per page of the initial list. Each page is held in memory in full.
const PAGE_MACHINES_MAX: u32 = 100;
/// Pause before the operator checks again whether it may list Kubernetes nodes.
const REFUSED_WAIT: Duration = Duration::from_secs(60);
/// Shortest interval between two reports of changes.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Kubernetes nodes by name.
pub type Machines = BTreeMap<String, Arc<Machine>>;

/// The watched Kubernetes nodes; unknown before the initial list, or if the operator may not list them.
#[derive(Clone, Default)]
pub struct MachineCache(watch::Sender<Option<Arc<Machines>>>);

#[derive(Clone, Debug, Deserialize, Resource)]
#[resource(inherit = Node)]
struct NodeWithoutStatus {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: NodeSpec,
}

impl From<NodeWithoutStatus> for Machine {
    fn from(NodeWithoutStatus { metadata, spec }: NodeWithoutStatus) -> Self {
        let taints = spec.taints.unwrap_or_default();
        let is_departing = spec.unschedulable == Some(true)
            || metadata.deletion_timestamp.is_some()
            || taints.iter().any(|taint| DEPARTURE_TAINTS.contains(&&*taint.key));
        let name = metadata.name.unwrap_or_default();
        let labels = metadata.labels.unwrap_or_default();
        Self { name, labels, taints, is_departing }
    }
}

impl MachineCache {
    /// All Kubernetes nodes, if they are known.
    pub fn list(&self) -> Option<Arc<Machines>> {
        self.0.borrow().clone()
    }

    /// Watches the Kubernetes nodes; never returns.
    pub async fn run(self, client: Client) {
        let api = Api::<NodeWithoutStatus>::all(client);
        // The permission is optional, and a watcher would log each refusal.
        while matches!(api.list(&ListParams::default().limit(1)).await, Err(kube::Error::Api(it)) if it.code == 403)
        {
            tokio::time::sleep(REFUSED_WAIT).await;
        }
        let config = watcher::Config::default().page_size(PAGE_MACHINES_MAX);
        let mut events = pin!(watcher(api, config).default_backoff());
        let mut listed = Machines::new();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(node)) => {
                    drop(listed.insert(node.name_any(), Arc::new(node.into())))
                }
                Ok(Event::InitDone) => {
                    drop(self.0.send_replace(Some(std::mem::take(&mut listed).into())))
                }
                Ok(Event::Apply(node)) => self.update(node.name_any(), Some(Arc::new(node.into()))),
                Ok(Event::Delete(node)) => self.update(node.name_any(), None),
                Err(error) => tracing::warn!(%error, "cannot watch Kubernetes nodes; will retry"),
            }
        }
    }

    fn update(&self, name: String, machine: Option<Arc<Machine>>) {
        self.0.send_if_modified(|all| {
            let all = Arc::make_mut(all.get_or_insert_default());
            let has_changed = all.remove(&name) != machine;
            all.extend(machine.map(|machine| (name, machine)));
            has_changed
        });
    }

    /// A stream that yields when Kubernetes nodes have changed.
    pub fn changes(&self) -> impl Stream<Item = ()> + use<> {
        stream::unfold(self.0.subscribe(), |mut changes| async move {
            tokio::time::sleep(REPORT_EVERY).await;
            changes.changed().await.ok().map(|()| ((), changes))
        })
    }
}
