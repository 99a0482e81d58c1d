//! PURE. Explains why a pod does not start and suggests a remedy, from what the kubelet and the
//! scheduler report.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use crate::context::ConditionReason;
use crate::crd::CacheCluster;
use crate::observe::{Pods, Volumes, pods};
use crate::resources::names;
use crate::resources::pods::CONTAINER;

/// Time for the scheduler and the provisioners of volumes before anything is reported.
const SCHEDULING_WAIT_S: i64 = 30;

/// The first pod of a cluster or pool that does not start, and why.
pub(super) fn first_problem(
    now_s: i64,
    cluster: &CacheCluster,
    pods: &Pods,
    volumes: &Volumes,
) -> Option<ConditionReason> {
    let known = pods.iter().map(|(name, pod)| (pod, volumes.get(&names::volume(name))));
    let problems = known.filter_map(|(pod, volume)| startup_problem(now_s, pod, volume));
    // One full Kubernetes node must not hide a wrong image.
    let why = problems.min_by_key(|(reason, _)| *reason == "Unschedulable");
    // A draining node is not ready on purpose.
    let staying = pods.values().filter(|pod| !pod.annotations().contains_key(names::LEAVING));
    why.or_else(|| first_overdue(now_s, cluster, staying))
}

/// The first pod that has missed the progress deadline.
pub(super) fn first_overdue<'a>(
    now_s: i64,
    cluster: &CacheCluster,
    mut pods: impl Iterator<Item = &'a Arc<Pod>>,
) -> Option<ConditionReason> {
    let deadline_s = i64::from(cluster.spec.upgrade.progress_deadline_seconds);
    pods.find_map(|pod| deadline_problem(now_s, pod, deadline_s))
}

/// A pod that is not ready after the progress deadline, whatever the reason.
fn deadline_problem(now_s: i64, pod: &Pod, deadline_s: i64) -> Option<ConditionReason> {
    let since_s = pods::unready_since(pod)?;
    if pod.metadata.deletion_timestamp.is_some() || now_s - since_s <= deadline_s {
        return None;
    }
    let name = pod.name_any();
    let message = format!(
        "{name} is not ready after the cluster's spec.upgrade.progressDeadlineSeconds \
         ({deadline_s} s): see `kubectl describe pod {name}` and `kubectl logs {name}`"
    );
    Some(("NotReady", message))
}

/// Why `pod` does not start. `volume` is its own, if it has one.
fn startup_problem(
    now_s: i64,
    pod: &Pod,
    volume: Option<&PersistentVolumeClaim>,
) -> Option<ConditionReason> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    container_problem(pod).or_else(|| scheduling_problem(now_s, pod, volume))
}

/// The container has no image, or does not start.
fn container_problem(pod: &Pod) -> Option<ConditionReason> {
    let name = pod.name_any();
    let waiting = pods::container(pod)?.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().unwrap_or_default();
    let report = waiting.message.as_deref().unwrap_or_default();
    let own = pod.spec.as_ref()?.containers.iter().find(|it| it.name == CONTAINER);
    let image = own.and_then(|it| it.image.as_deref()).unwrap_or_default();
    Some(match reason {
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => (
            "Image",
            format!(
                "{name} cannot pull the image {image:?} ({reason}: {report}): correct \
                 spec.image, or name the registry's credentials in spec.image.pullSecrets"
            ),
        ),
        "CrashLoopBackOff" => (
            "Crashing",
            format!(
                "{name} exits as soon as it starts: see `kubectl logs {name} --previous`; \
                 another spec.image replaces it"
            ),
        ),
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
            ("Container", format!("{name} cannot be started ({reason}: {report})"))
        }
        _ => return None,
    })
}

/// The pod has no Kubernetes node, or no volume.
fn scheduling_problem(
    now_s: i64,
    pod: &Pod,
    volume: Option<&PersistentVolumeClaim>,
) -> Option<ConditionReason> {
    let created_s = pod.metadata.creation_timestamp.as_ref()?.0.as_second();
    if !pods::is_pending(pod) || now_s - created_s < SCHEDULING_WAIT_S {
        return None;
    }
    let name = pod.name_any();
    let unplaced = pods::condition(pod, "PodScheduled").filter(|c| c.status == "False");
    let report = unplaced.and_then(|c| c.message.clone()).unwrap_or_default();
    if let Some(volume) = volume.filter(|volume| !pods::is_bound(volume)) {
        let class = volume.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref());
        let class = class.map_or("the default storage class".to_owned(), |class| {
            format!("storage class {class:?}")
        });
        let claim = volume.name_any();
        let message = format!(
            "{name} waits for its volume {claim} of {class} ({report}): see `kubectl describe \
             persistentvolumeclaim {claim}`; if there is no such class, create it, or correct \
             storageClassName in the spec"
        );
        return Some(("Volume", message));
    }
    let remedy = if report.contains("free ports") {
        "choose another registryMirror.port"
    } else {
        "add Kubernetes nodes, or request fewer resources or a smaller storage.size in the spec"
    };
    let message = format!("no Kubernetes node can run {name}: {report}; {remedy}");
    unplaced.map(|_| ("Unschedulable", message))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW_S: i64 = 1_767_225_700;

    fn pod(status: Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": { "name": "a", "creationTimestamp": "2026-01-01T00:00:00Z" },
            "spec": { "containers": [{ "name": "shoal", "image": "shoal:9" }] },
            "status": status,
        }))
        .unwrap()
    }

    fn waiting(reason: &str) -> Pod {
        pod(json!({ "phase": "Pending", "containerStatuses": [{
            "name": "shoal", "ready": false, "restartCount": 0, "image": "", "imageID": "",
            "state": { "waiting": { "reason": reason, "message": "not found" } },
        }]}))
    }

    fn volume(phase: &str) -> PersistentVolumeClaim {
        serde_json::from_value(json!({
            "metadata": { "name": "data-a" }, "spec": { "storageClassName": "nope" },
            "status": { "phase": phase },
        }))
        .unwrap()
    }

    #[test]
    fn kubelet_errors_are_reported_with_a_remedy() {
        let (reason, message) = startup_problem(NOW_S, &waiting("ImagePullBackOff"), None).unwrap();
        assert_eq!(reason, "Image");
        assert!(
            message.contains("\"shoal:9\"") && message.contains("correct spec.image"),
            "{message}"
        );
        assert_eq!(
            startup_problem(NOW_S, &waiting("CrashLoopBackOff"), None).unwrap().0,
            "Crashing"
        );
        assert_eq!(startup_problem(NOW_S, &waiting("ContainerCreating"), None), None);
    }

    /// A service mesh may inject its proxy container before or after the member's container.
    #[test]
    fn an_injected_container_is_not_the_member() {
        let status = |name: &str, state: Value| {
            json!({ "name": name, "ready": false, "restartCount": 0, "image": "", "imageID": "",
                "state": state })
        };
        let runs = json!({ "running": { "startedAt": "2026-01-01T00:00:00Z" } });
        let fails = json!({ "waiting": { "reason": "ImagePullBackOff", "message": "not found" } });
        let both = |proxy: &Value, own: &Value| {
            pod(json!({ "phase": "Pending", "podIP": "192.0.2.1", "containerStatuses": [
                status("a-proxy", proxy.clone()), status("shoal", own.clone()),
            ]}))
        };
        assert_eq!(startup_problem(NOW_S, &both(&runs, &fails), None).unwrap().0, "Image");
        assert_eq!(
            startup_problem(NOW_S, &both(&fails, &runs), None),
            None,
            "a problem of the proxy is ignored"
        );
        assert!(pods::facts(&both(&fails, &runs), "").running);
        assert!(!pods::facts(&both(&runs, &fails), "").running);
        assert_eq!(pods::address(&both(&runs, &fails)), None, "the member is not listening yet");
    }

    #[test]
    fn unready_pod_is_reported_after_the_progress_deadline() {
        let ready = |status: &str| {
            pod(json!({ "phase": "Running", "conditions": [{
                "type": "Ready", "status": status, "lastTransitionTime": "2026-01-01T00:00:00Z",
            }]}))
        };
        let (reason, message) = deadline_problem(NOW_S, &ready("False"), 60).unwrap();
        assert_eq!(reason, "NotReady");
        assert!(message.contains("(60 s)") && message.contains("kubectl logs a"), "{message}");
        assert_eq!(deadline_problem(NOW_S, &ready("False"), 600), None);
        assert_eq!(deadline_problem(NOW_S, &ready("True"), 60), None);
    }

    #[test]
    fn unscheduled_pod_is_reported_after_a_delay() {
        let unplaced = pod(json!({ "phase": "Pending", "conditions": [{
            "type": "PodScheduled", "status": "False", "message": "no room",
        }]}));
        let (reason, message) =
            startup_problem(NOW_S, &unplaced, Some(&volume("Pending"))).unwrap();
        assert_eq!(reason, "Volume");
        assert!(message.contains("storage class \"nope\""), "{message}");
        assert_eq!(
            startup_problem(NOW_S, &unplaced, Some(&volume("Bound"))).unwrap().0,
            "Unschedulable"
        );
        assert_eq!(startup_problem(NOW_S, &unplaced, None).unwrap().0, "Unschedulable");
        let early = NOW_S - 95;
        assert_eq!(startup_problem(early, &unplaced, None), None, "too early to report");
        assert_eq!(
            startup_problem(NOW_S, &pod(json!({ "phase": "Running" })), Some(&volume("Pending"))),
            None
        );
    }
}
