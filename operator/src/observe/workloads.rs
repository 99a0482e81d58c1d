//! Watches pods and workloads in the namespaces of `--pin-namespaces`, and keeps only their images.
//!
//! Invariant: while any watch is not up to date, no images are reported, so that the operator never
//! mistakes an image for unused.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::Value;
use shoal_base::tasks::Tasks;
use shoal_http::names::ContentName;

use crate::plan::images::UsedImages;
use crate::resources::names;

/// In `--pin-namespaces`, this stands for all namespaces.
pub const ALL_NAMESPACES: &str = "*";
/// Objects per page of a list. Each page is held in memory in full.
const PAGE_OBJECTS_MAX: u32 = 100;
/// The delay before a failed watch starts again.
const RESTART_WAIT: Duration = Duration::from_secs(10);
/// Longer image names are ignored, because a CachePin cannot hold them.
const IMAGE_BYTES_MAX: usize = 900;

/// The watches of pods and workloads; none unless the operator may pin images.
#[derive(Default)]
pub struct WorkloadCache {
    namespaces: Vec<String>,
    watches: Vec<Arc<Mutex<WorkloadWatch>>>,
}

/// The state of the watch of one kind, in one namespace or in all.
enum WorkloadWatch {
    Listing,
    /// The API server's refusal.
    Forbidden(String),
    Current(ImagesByObject),
}

/// By the object's namespace and name.
type ImagesByObject = HashMap<(String, String), Box<[ImageUse]>>;

/// An image that an object names.
#[derive(Debug, PartialEq, Eq)]
struct ImageUse {
    /// Its canonical name, as in `image:docker.io/library/nginx:1.27`.
    image: String,
    /// For a pod that has pulled it: when the pod was created in Unix seconds, and the digest.
    running: Option<(i64, String)>,
}

impl WorkloadCache {
    /// Starts the watches of these namespaces.
    pub fn start(tasks: &Tasks, client: &Client, mut namespaces: Vec<String>) -> Self {
        namespaces.retain(|name| !name.is_empty());
        if namespaces.iter().any(|name| name == ALL_NAMESPACES) {
            namespaces = vec![ALL_NAMESPACES.to_owned()];
        }
        let kinds = [
            ApiResource::erase::<Pod>(&()),
            ApiResource::erase::<Deployment>(&()),
            ApiResource::erase::<StatefulSet>(&()),
            ApiResource::erase::<DaemonSet>(&()),
            ApiResource::erase::<ReplicaSet>(&()),
            ApiResource::erase::<Job>(&()),
            ApiResource::erase::<CronJob>(&()),
        ];
        let mut watches = Vec::new();
        for namespace in &namespaces {
            for kind in &kinds {
                let api = match namespace.as_str() {
                    ALL_NAMESPACES => Api::all_with(client.clone(), kind),
                    one => Api::namespaced_with(client.clone(), one, kind),
                };
                let state = Arc::new(Mutex::new(WorkloadWatch::Listing));
                watches.push(Arc::clone(&state));
                tasks.spawn_until_stopped("workloads", run_watch(api, kind.kind.clone(), state));
            }
        }
        Self { namespaces, watches }
    }

    /// The watched namespaces, or only [`ALL_NAMESPACES`].
    pub fn namespaces(&self) -> &[String] {
        &self.namespaces
    }

    /// The images in use in these namespaces; `None` while a watch is not up to date.
    ///
    /// # Errors
    /// When the operator lacks the permission for a watch; with the API server's message.
    pub fn used_images(&self, namespaces: &BTreeSet<String>) -> Result<Option<UsedImages>, String> {
        let mut newest: BTreeMap<String, Option<(i64, String)>> = BTreeMap::new();
        for watch in &self.watches {
            let watch = watch.lock();
            let objects = match &*watch {
                WorkloadWatch::Listing => return Ok(None),
                WorkloadWatch::Forbidden(why) => return Err(why.clone()),
                WorkloadWatch::Current(objects) => objects,
            };
            let selected = objects.iter().filter(|((space, _), _)| namespaces.contains(space));
            for found in selected.flat_map(|(_, images)| images) {
                let known = newest.entry(found.image.clone()).or_default();
                if found.running > *known {
                    known.clone_from(&found.running);
                }
            }
        }
        Ok(Some(newest.into_iter().map(|(image, pod)| (image, pod.map(|it| it.1))).collect()))
    }
}

/// Watches one kind, and lists it again after every error; never returns.
async fn run_watch(api: Api<DynamicObject>, kind: String, state: Arc<Mutex<WorkloadWatch>>) {
    loop {
        let config = watcher::Config::default().page_size(PAGE_OBJECTS_MAX);
        let mut events = pin!(watcher(api.clone(), config));
        let mut listed = ImagesByObject::new();
        while let Some(event) = events.next().await {
            match event {
                Ok(event) => apply_event(&mut state.lock(), &mut listed, &kind, event),
                Err(error) => {
                    tracing::warn!(%error, kind, "cannot watch workloads; will retry");
                    *state.lock() = state_after(error);
                    break;
                }
            }
        }
        tokio::time::sleep(RESTART_WAIT).await;
    }
}

fn state_after(error: watcher::Error) -> WorkloadWatch {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
            if status.code == 403 =>
        {
            WorkloadWatch::Forbidden(status.message.clone())
        }
        _ => WorkloadWatch::Listing,
    }
}

fn apply_event(
    state: &mut WorkloadWatch,
    listed: &mut ImagesByObject,
    kind: &str,
    event: Event<DynamicObject>,
) {
    let key = |object: &DynamicObject| (names::namespace(object), object.name_any());
    let update = |all: &mut ImagesByObject, object: &DynamicObject| {
        match find_images(kind, object) {
            images if images.is_empty() => all.remove(&key(object)),
            images => all.insert(key(object), images.into()),
        };
    };
    match (event, state) {
        (Event::Init, state @ WorkloadWatch::Current(_)) => *state = WorkloadWatch::Listing,
        (Event::Init, _) => listed.clear(),
        (Event::InitApply(object), _) => update(listed, &object),
        (Event::InitDone, state) => *state = WorkloadWatch::Current(std::mem::take(listed)),
        (Event::Apply(object), WorkloadWatch::Current(all)) => update(all, &object),
        (Event::Delete(object), WorkloadWatch::Current(all)) => drop(all.remove(&key(&object))),
        (Event::Apply(_) | Event::Delete(_), _) => {}
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The spec of the pods that an object runs or may start; `None` if it is finished: PURE.
fn find_pod_spec<'a>(kind: &str, object: &'a DynamicObject) -> Option<&'a Value> {
    let spec = &object.data["spec"];
    let status = &object.data["status"];
    let is_final =
        |it: &Value| it["status"] == "True" && (it["type"] == "Complete" || it["type"] == "Failed");
    match kind {
        "Pod" if status["phase"] == "Succeeded" || status["phase"] == "Failed" => None,
        "Pod" => Some(spec),
        "Job" if items(&status["conditions"]).any(is_final) => None,
        // A Deployment keeps its former ReplicaSets only as a history.
        "ReplicaSet" if object.owner_references().iter().any(|it| it.kind == "Deployment") => None,
        "CronJob" => Some(&spec["jobTemplate"]["spec"]["template"]["spec"]),
        _ => Some(&spec["template"]["spec"]),
    }
}

/// The images that kubelets may pull for an object: PURE.
fn find_images(kind: &str, object: &DynamicObject) -> Vec<ImageUse> {
    let Some(spec) = find_pod_spec(kind, object) else { return Vec::new() };
    let created_s = object.creation_timestamp().map_or(0, |at| at.0.as_second());
    let status = &object.data["status"];
    let find_running = |container: &Value| {
        let mut all =
            items(&status["containerStatuses"]).chain(items(&status["initContainerStatuses"]));
        let own = all.find(|it| it["name"] == container["name"])?;
        Some((created_s, own["imageID"].as_str()?.split_once('@')?.1.to_owned()))
    };
    let containers = items(&spec["containers"]).chain(items(&spec["initContainers"]));
    let containers = containers.map(|it| (&it["image"], &it["imagePullPolicy"], find_running(it)));
    let volumes = items(&spec["volumes"]).map(|volume| &volume["image"]);
    let volumes = volumes.map(|it| (&it["reference"], &it["pullPolicy"], None));
    let pulled = containers.chain(volumes).filter(|(_, policy, _)| **policy != "Never");
    let found = pulled.filter_map(|(image, _, running)| {
        let image = image.as_str().filter(|image| image.len() <= IMAGE_BYTES_MAX)?;
        let image = ContentName::parse(&format!("image:{image}")).ok()?.to_string();
        Some(ImageUse { image, running })
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn images(kind: &str, mut object: Value) -> Vec<String> {
        object["metadata"]["name"] = json!("a");
        let found = find_images(kind, &serde_json::from_value(object).unwrap());
        found.into_iter().map(|found| found.image).collect()
    }

    #[test]
    fn only_images_that_may_be_pulled_count() {
        let spec = json!({
            "containers": [
                { "image": "nginx:1" }, { "image": "Not an image" },
                { "image": "imported:1", "imagePullPolicy": "Never" },
            ],
            "initContainers": [{ "image": "a.test:5000/init:1" }],
            "volumes": [{ "emptyDir": {} }, { "image": { "reference": "a.test/data:1" } }],
        });
        let all = ["docker.io/library/nginx:1", "a.test:5000/init:1", "a.test/data:1"];
        let all = all.map(|image| format!("image:{image}"));
        let workload = json!({ "spec": { "replicas": 0, "template": { "spec": spec } } });
        assert_eq!(images("Pod", json!({ "spec": spec })), all);
        assert_eq!(images("Deployment", workload.clone()), all);
        assert_eq!(images("CronJob", json!({ "spec": { "jobTemplate": workload } })), all);

        let mut job = workload.clone();
        let mut history = workload;
        job["status"] = json!({ "conditions": [{ "type": "Complete", "status": "True" }] });
        history["metadata"]["ownerReferences"] =
            json!([{ "apiVersion": "apps/v1", "kind": "Deployment", "name": "a", "uid": "1" }]);
        let finished = json!({ "spec": spec, "status": { "phase": "Succeeded" } });
        for (kind, object) in [("Job", job), ("ReplicaSet", history), ("Pod", finished)] {
            assert_eq!(images(kind, object), [""; 0], "{kind}");
        }
    }
}
