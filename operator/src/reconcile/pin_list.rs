//! Lists the pins of each cluster, and removes those of deleted CachePins.
//!
//! A pin's id contains the first uid of its CachePin, so CachePins need no finalizer: a pin with such an
//! id and no CachePin is obsolete. The list also shows which CachePins have an outdated status, so
//! that the others cost no requests.
//!
//! Invariant: a pin is removed only if its CachePin is missing from a list that the API server returned
//! after the pin was seen. An operator that cannot read CachePins removes nothing.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use kube::{Api, ResourceExt};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{NODES_TRIED_MAX, call_first_nodes, node_listeners};
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::documents::{PinListResponse, PinResponse};
use crate::crd::{CacheCluster, CachePin};
use crate::observe;
use crate::resources::names;

/// Seconds between two lists, each of which queries all nodes: while there are CachePins or after a
/// failure, and otherwise.
const LIST_EVERY_S: i64 = 55;
const LIST_IDLE_EVERY_S: i64 = 900;
/// Seconds for which a cached list is used instead of querying single pins.
const LIST_AGE_S_MAX: i64 = 120;
/// Timeout for listing and removing pins.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// The ids of the operator's pins are this prefix and a uid.
const ID_PREFIX: &str = "k8s-";
const UID_BYTES: usize = 36;

type GuardedPin = DeserializeGuard<CachePin>;
type PinsById = HashMap<String, PinResponse>;

/// The id of a CachePin's pin.
pub(super) fn pin_id(pin: &impl ResourceExt) -> String {
    format!("{ID_PREFIX}{}", read_first_uid(pin).or_else(|| pin.uid()).unwrap_or_default())
}

/// The recorded uid. A copy under another name has none, so that it gets its own pin.
fn read_first_uid(pin: &impl ResourceExt) -> Option<String> {
    let (name, uid) = pin.annotations().get(names::PINNED_AS)?.split_once('/')?;
    let is_uid = uid.len() == UID_BYTES && uid.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    (is_uid && name == pin.name_any()).then(|| uid.to_owned())
}

/// Records the uid in an annotation, so that a restored CachePin keeps its pin.
pub(super) async fn record_first_uid(context: &Context, pin: &CachePin) -> Result {
    if read_first_uid(pin).is_some() {
        return Ok(());
    }
    let value = format!("{}/{}", pin.name_any(), pin.uid().unwrap_or_default());
    let patch = json!({ "annotations": { names::PINNED_AS: value } });
    context.patch_metadata(pin, patch).await.during("record a pin's id")
}

/// The watched CachePins, and the last list of each cluster's pins.
#[derive(Default)]
pub struct PinCache {
    watches: Mutex<Vec<Store<GuardedPin>>>,
    /// By the cluster's namespace and name.
    lists: Mutex<HashMap<(String, String), ListedPins>>,
}

struct ListedPins {
    at_s: i64,
    /// The operator's pins; `None` after a failure.
    pins: Option<PinsById>,
}

fn cluster_key(pin: &CachePin) -> (String, String) {
    (names::namespace(pin), pin.spec.cluster_ref.name.clone())
}

impl PinCache {
    /// Adds the watch of a namespace, or of all.
    pub fn add_watch(&self, store: Store<GuardedPin>) {
        self.watches.lock().push(store);
    }

    /// A cluster's CachePins, and the unparsable ones of its namespace. They may be outdated.
    pub(super) fn find_objects(&self, cluster: &CacheCluster) -> Vec<Arc<GuardedPin>> {
        let mut all: Vec<_> = self.watches.lock().iter().flat_map(Store::state).collect();
        let namespace = cluster.namespace();
        let name = cluster.name_any();
        let is_foreign = |pin: &CachePin| pin.spec.cluster_ref.name != name;
        all.retain(|it| it.namespace() == namespace && !it.0.as_ref().is_ok_and(is_foreign));
        all
    }

    /// Whether there is a recent list in which this pin's entry satisfies the predicate `holds`.
    pub(super) fn is_listed_as(
        &self,
        pin: &CachePin,
        holds: impl FnOnce(Option<&PinResponse>) -> bool,
    ) -> bool {
        let lists = self.lists.lock();
        let list = lists.get(&cluster_key(pin)).filter(|it| unix_s() - it.at_s < LIST_AGE_S_MAX);
        list.and_then(|it| it.pins.as_ref()).is_some_and(|pins| holds(pins.get(&pin_id(pin))))
    }

    /// Records that the operator has requested a pin, so that its entry is no longer used.
    pub(super) fn record_request(&self, pin: &CachePin) {
        let mut lists = self.lists.lock();
        let key = cluster_key(pin);
        let unknown = PinResponse { state: "building".to_owned(), ..PinResponse::default() };
        match lists.get_mut(&key).and_then(|list| list.pins.as_mut()) {
            Some(pins) => drop(pins.insert(pin_id(pin), unknown)),
            None => drop(lists.remove(&key)),
        }
    }
}

/// Whether to list a cluster's pins again. `wanted` has the ids of its CachePins: PURE.
fn is_due(last: &ListedPins, wanted: &BTreeSet<String>, now_s: i64) -> bool {
    match &last.pins {
        Some(pins) if pins.keys().any(|id| !wanted.contains(id)) => true,
        Some(_) if wanted.is_empty() => now_s - last.at_s >= LIST_IDLE_EVERY_S,
        _ => now_s - last.at_s >= LIST_EVERY_S,
    }
}

/// Lists a cluster's pins and removes the obsolete ones, if that is due.
pub(super) async fn update_pin_list(context: &Context, cluster: &CacheCluster) {
    let cache = &context.pins;
    let key = (names::namespace(cluster), cluster.name_any());
    let wanted: BTreeSet<_> = cache.find_objects(cluster).iter().map(|it| pin_id(&**it)).collect();
    let is_current = cache.lists.lock().get(&key).is_some_and(|it| !is_due(it, &wanted, unix_s()));
    if is_current || node_listeners(context, cluster).await.unwrap_or_default().is_empty() {
        return;
    }
    let listed = tokio::time::timeout(LIST_TIMEOUT, sweep_pins(context, cluster, &wanted)).await;
    let listed = listed.map_err(|late| late.to_string());
    let listed = listed.and_then(|listed| listed.map_err(|error| error.to_string()));
    if let Err(error) = &listed {
        tracing::info!(cluster = key.1, error, "cannot list or remove pins; will retry");
    }
    let mut lists = cache.lists.lock();
    let at_s = unix_s();
    lists.retain(|_, list| at_s - list.at_s < LIST_IDLE_EVERY_S);
    lists.insert(key, ListedPins { at_s, pins: listed.ok() });
}

/// Removes the obsolete pins, and returns the operator's other pins.
async fn sweep_pins(
    context: &Context,
    cluster: &CacheCluster,
    wanted: &BTreeSet<String>,
) -> Result<PinsById> {
    let call =
        call_first_nodes(context, cluster, NODES_TRIED_MAX, Method::GET, "/v1/pins", Value::Null);
    let (node, listed): (_, PinListResponse) = match call.await {
        // Members of earlier versions have no pins.
        Err(Error::Call(error)) if error.is_not_found() => return Ok(PinsById::new()),
        listed => listed?,
    };
    let mut pins: PinsById = listed.pins.into_iter().map(|pin| (pin.id.clone(), pin)).collect();
    pins.retain(|id, _| id.strip_prefix(ID_PREFIX).is_some_and(|uid| uid.len() == UID_BYTES));
    let mut obsolete: BTreeSet<_> =
        pins.keys().filter(|id| !wanted.contains(*id)).cloned().collect();
    if obsolete.is_empty() {
        return Ok(pins);
    }
    let api = Api::<GuardedPin>::namespaced(context.client.clone(), &names::namespace(cluster));
    for object in api.list(&ListParams::default()).await.during("list CachePins")? {
        obsolete.remove(&pin_id(&object));
    }
    let caller = observe::caller(context, cluster).await?;
    for id in obsolete {
        let path = format!("/v1/pins/{id}");
        match caller.send::<Value>(node, &Method::DELETE, &path, &Value::Null).await {
            Err(error) if !error.is_not_found() => return Err(Error::Call(error)),
            _ => drop(pins.remove(&id)),
        }
    }
    Ok(pins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_record_for_the_same_name_replaces_the_uid() {
        let id_with = |annotation: String| {
            let annotations = json!({ names::PINNED_AS: annotation });
            let pin = json!({
                "metadata": { "name": "app", "uid": "new", "annotations": annotations },
                "spec": { "clusterRef": { "name": "demo" }, "name": "image:a" },
            });
            pin_id(&serde_json::from_value::<CachePin>(pin).unwrap())
        };
        let first = "0".repeat(UID_BYTES);
        assert_eq!(id_with(format!("app/{first}")), format!("k8s-{first}"));
        assert_eq!(id_with(format!("other/{first}")), "k8s-new");
        assert_eq!(id_with(format!("app/{}", "/".repeat(UID_BYTES))), "k8s-new");
    }

    #[test]
    fn pins_are_listed_after_a_deletion_and_otherwise_at_intervals() {
        let first_due_s = |listed: Option<&[&str]>, wanted: &[&str]| {
            let entry = |id: &&str| ((*id).to_owned(), PinResponse::default());
            let last =
                ListedPins { at_s: 0, pins: listed.map(|it| it.iter().map(entry).collect()) };
            let wanted = wanted.iter().map(|id| (*id).to_owned()).collect();
            (0..=LIST_IDLE_EVERY_S).find(|now_s| is_due(&last, &wanted, *now_s))
        };
        assert_eq!(first_due_s(Some(&["a", "b"]), &["a"]), Some(0));
        assert_eq!(first_due_s(Some(&["a"]), &["a", "b"]), Some(LIST_EVERY_S));
        assert_eq!(first_due_s(None, &[]), Some(LIST_EVERY_S));
        assert_eq!(first_due_s(Some(&[]), &[]), Some(LIST_IDLE_EVERY_S));
    }
}
