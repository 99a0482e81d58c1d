//! Removes the pins of deleted CachePins.
//!
//! A pin's id contains the uid of its CachePin, so CachePins need no finalizer: a pin with such an
//! id and no CachePin is obsolete. Listing a cluster's pins queries all its nodes, so the operator
//! does that only after a deletion, and at long intervals for deletions that it has missed.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use http::Method;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};
use parking_lot::Mutex;
use serde_json::Value;

use super::node_listeners;
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::ControlClient;
use crate::control::documents::PinListResponse;
use crate::crd::{CacheCluster, CachePin};
use crate::resources::names;

/// Seconds after which a cluster's pins are listed again, although no deletion was seen.
const SWEEP_EVERY_S: i64 = 900;
/// Timeout for listing and removing pins.
const REMOVAL_WAIT: Duration = Duration::from_secs(15);
/// The ids of the operator's pins are this prefix and a uid.
const ID_PREFIX: &str = "k8s-";
const UID_BYTES: usize = 36;

/// The id of a CachePin's pin.
pub(super) fn pin_id(pin: &impl ResourceExt) -> String {
    format!("{ID_PREFIX}{}", pin.uid().unwrap_or_default())
}

/// The last removal of obsolete pins from each cluster, by its uid.
#[derive(Default)]
pub struct PinSweeps(Mutex<HashMap<Option<String>, PinSweep>>);

struct PinSweep {
    at_s: i64,
    /// The operator's pins that may exist.
    ids: BTreeSet<String>,
}

impl PinSweeps {
    /// Records that the operator creates a pin.
    pub(super) fn record_request(&self, cluster: &CacheCluster, id: String) {
        if let Some(sweep) = self.0.lock().get_mut(&cluster.uid()) {
            sweep.ids.insert(id);
        }
    }
}

/// Lists a cluster's CachePins, including those that cannot be parsed.
pub(super) async fn list_cache_pins(
    context: &Context,
    cluster: &CacheCluster,
) -> Result<Vec<DeserializeGuard<CachePin>>> {
    let api = Api::namespaced(context.client.clone(), &names::namespace(cluster));
    let own = ListParams::default().fields(&format!("spec.clusterRef.name={}", cluster.name_any()));
    Ok(api.list(&own).await.during("list CachePins")?.items)
}

/// Removes obsolete pins, if there may be any. After a failure, the next call tries again.
pub(super) async fn remove_obsolete(
    context: &Context,
    cluster: &CacheCluster,
    caller: &ControlClient,
    objects: &[DeserializeGuard<CachePin>],
) {
    let (wanted, now_s): (BTreeSet<String>, _) = (objects.iter().map(pin_id).collect(), unix_s());
    {
        let mut sweeps = context.pin_sweeps.0.lock();
        sweeps.retain(|_, sweep| now_s - sweep.at_s < SWEEP_EVERY_S);
        if sweeps.get(&cluster.uid()).is_some_and(|sweep| sweep.ids.is_subset(&wanted)) {
            return;
        }
        sweeps.insert(cluster.uid(), PinSweep { at_s: now_s, ids: wanted });
    }
    let removed = tokio::time::timeout(REMOVAL_WAIT, sweep(context, cluster, caller)).await;
    if let Ok(Err(error)) = &removed {
        tracing::info!(cluster = cluster.name_any(), %error, "cannot remove obsolete pins yet");
    }
    if !matches!(removed, Ok(Ok(true))) {
        context.pin_sweeps.0.lock().remove(&cluster.uid());
    }
}

/// Returns false if the cluster has no node to call.
async fn sweep(context: &Context, cluster: &CacheCluster, caller: &ControlClient) -> Result<bool> {
    let nodes = node_listeners(context, cluster).await?;
    let Some(&node) = nodes.first() else { return Ok(false) };
    let stored: PinListResponse = match caller.get(node, "/v1/pins").await {
        // Members of earlier versions have no pins.
        Err(error) if error.is_not_found() => return Ok(true),
        listed => listed?,
    };
    let mut obsolete: BTreeSet<String> = stored.pins.into_iter().map(|pin| pin.id).collect();
    obsolete.retain(|id| id.strip_prefix(ID_PREFIX).is_some_and(|uid| uid.len() == UID_BYTES));
    // The CachePins are read after the pins, so that the pin of a new CachePin is never obsolete.
    for object in list_cache_pins(context, cluster).await? {
        obsolete.remove(&pin_id(&object));
    }
    for id in obsolete {
        let path = format!("/v1/pins/{id}");
        match caller.send::<Value>(node, &Method::DELETE, &path, &Value::Null).await {
            Err(error) if !error.is_not_found() => return Err(Error::Call(error)),
            _ => {}
        }
    }
    Ok(true)
}
