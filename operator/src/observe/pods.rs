//! PURE. Interprets the status of pods.

use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use crate::control::AdminListener;
use crate::crd::CacheCluster;
use crate::plan::facts::Pod as PodFacts;
use crate::resources::{names, pods};

fn seconds(time: &Time) -> i64 {
    time.0.as_second()
}

/// A condition of a pod.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == kind)
}

/// What the kubelet reports about the member's own container. Others may have been injected.
pub fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let mut all = pod.status.as_ref()?.container_statuses.iter().flatten();
    all.find(|status| status.name == pods::CONTAINER)
}

/// Whether the member's container runs.
pub fn is_running(pod: &Pod) -> bool {
    let state = container(pod).and_then(|status| status.state.as_ref());
    state.is_some_and(|state| state.running.is_some())
}

/// Whether the pod has not started yet.
pub fn is_pending(pod: &Pod) -> bool {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending")
}

/// Whether the pod's kubelet has stopped reporting. Kubernetes then changes only the condition
/// `Ready`, and leaves the last report about the containers.
pub fn is_unreachable(pod: &Pod) -> bool {
    let ready = condition(pod, "Ready").filter(|ready| ready.status == "False");
    ready.is_some_and(|ready| ready.reason.as_deref() != Some("ReadinessGatesNotReady"))
        && condition(pod, "ContainersReady").is_some_and(|ready| ready.status == "True")
}

/// Whether Kubernetes currently reports that the member's container runs.
pub fn is_known_to_run(pod: &Pod) -> bool {
    is_running(pod) && !is_unreachable(pod)
}

/// Whether a DaemonSet has created the pod. The operator names its own pods itself.
pub fn is_from_daemon_set(pod: &Pod) -> bool {
    pod.metadata.generate_name.is_some() || pod.annotations().contains_key(names::ZONE_LINE)
}

/// The Kubernetes node to which the pod of a `perMachine` pool belongs. Earlier
/// operators left that choice to the scheduler.
pub fn machine(pod: &Pod) -> Option<String> {
    let scheduled = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
    let scheduled = if pod.labels().contains_key(names::PER_MACHINE) { scheduled } else { None };
    pod.annotations().get(names::MACHINE).or(scheduled).cloned()
}

/// Whether somebody has changed a container's image, as `kubectl set image` does. The pod's creator
/// then still manages the container's command, but not its image. A comparison with the spec would
/// also match the images that webhooks rewrite on admission.
pub fn has_edited_image(pod: &Pod) -> bool {
    let managed = pod.managed_fields().iter().filter_map(|entry| entry.fields_v1.as_ref());
    let lists = managed.filter_map(|fields| fields.0["f:spec"]["f:containers"].as_object());
    let mut containers = lists.flat_map(|list| list.values());
    containers.any(|fields| fields.get("f:command").is_some() && fields.get("f:image").is_none())
}

/// The admin listener of a pod's member, if it can be called.
pub fn address(pod: &Pod) -> Option<AdminListener> {
    let callable = pod.metadata.deletion_timestamp.is_none() && is_running(pod);
    let ip = if callable { pod.status.as_ref()?.pod_ip.as_ref() } else { None };
    let ip = ip?.parse().ok()?;
    Some(AdminListener { ip, https: pods::speaks_https(pod) })
}

/// Whether a node belongs to a deleted cluster with the same name. Such a node does not have the
/// current cluster's secrets.
pub fn is_from_earlier_cluster(cluster: &CacheCluster, node: &Pod) -> bool {
    let cluster_uid = node.annotations().get(names::CLUSTER_UID);
    cluster_uid.is_some_and(|uid| Some(uid) != cluster.uid().as_ref())
}

/// Whether the claim is bound to a volume.
pub fn is_bound(volume: &PersistentVolumeClaim) -> bool {
    volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
}

/// Since when a pod has been unable to run on its volume: either it is unschedulable although the
/// volume exists, or its kubelet has not confirmed its termination by the deadline.
pub fn stranded_since(
    pod: &Pod,
    volume: Option<&PersistentVolumeClaim>,
    now_s: i64,
) -> Option<i64> {
    if let Some(stops) = &pod.metadata.deletion_timestamp {
        return Some(seconds(stops)).filter(|stops_s| *stops_s < now_s);
    }
    let unplaced =
        condition(pod, "PodScheduled").filter(|condition| condition.status == "False")?;
    volume.filter(|volume| is_bound(volume)).and_then(|_| since(pod, Some(unplaced)))
}

/// Since when a pod is not ready; `None` if it is.
pub fn unready_since(pod: &Pod) -> Option<i64> {
    let ready = condition(pod, "Ready");
    if ready.is_some_and(|condition| condition.status == "True") { None } else { since(pod, ready) }
}

/// The time of the condition's last transition, or else the pod's creation time.
fn since(pod: &Pod, condition: Option<&PodCondition>) -> Option<i64> {
    let changed = condition.and_then(|condition| condition.last_transition_time.as_ref());
    changed.or(pod.metadata.creation_timestamp.as_ref()).map(seconds)
}

/// What a plan needs to know about a pod. `template` is the hash of the current settings.
pub fn facts(pod: &Pod, template: &str) -> PodFacts {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let ready = condition(pod, "Ready").filter(|condition| condition.status == "True");
    // An edit restarts the container. An outdated pod that does not run is deleted without a drain.
    let is_edited = is_running(pod) && has_edited_image(pod);
    PodFacts {
        running: is_running(pod),
        ready_since_s: ready.map(|it| it.last_transition_time.as_ref().map_or(0, seconds)),
        created_s: pod.metadata.creation_timestamp.as_ref().map_or(0, seconds),
        terminating: pod.metadata.deletion_timestamp.is_some(),
        ended: matches!(phase, Some("Failed" | "Succeeded")),
        current: pod.annotations().get(names::TEMPLATE).is_some_and(|hash| hash == template)
            && !is_edited,
        machine: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
    }
}
