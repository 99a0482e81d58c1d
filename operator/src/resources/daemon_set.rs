//! Builds the DaemonSet of a pool with `perMachine`, and ties pods to their Kubernetes nodes.
//!
//! The pods that a DaemonSet creates are all alike, but each node needs its own key, zone and
//! volume. So the DaemonSet creates only *placeholders*: pods with a scheduling gate, which never
//! run. For each, the operator creates the node's pod. Once that pod is scheduled, the operator
//! makes the DaemonSet its controller. The DaemonSet then has two pods for one Kubernetes node, and
//! deletes the one that is not scheduled.
//!
//! Kubernetes thus decides where nodes run, and autoscalers and `kubectl drain` treat them like any
//! DaemonSet's pods. The pool stays a second owner, so deleting the DaemonSet stops no node.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use super::manifest::object;
use super::platform::Platform;
use super::{names, pods};
use crate::crd::{CacheCluster, CachePool};

/// The update strategy with which Kubernetes replaces no pod: nodes must drain first.
const ON_DELETE: &str = "OnDelete";
/// The annotation in which the API server counts the changes of a DaemonSet's template.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
/// The field by which a DaemonSet ties a pod to its Kubernetes node.
const MACHINE_FIELD: &str = "metadata.name";
/// The taints under `node.kubernetes.io/` that every pod of a DaemonSet tolerates.
const TOLERATED: [(&str, &str); 6] = [
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
];

/// The value of the label [`names::PLACEMENT`]: a hash of the options that select Kubernetes nodes.
pub fn placement(pool: &CachePool) -> String {
    let options = &pool.spec.pod;
    let affinity = options.affinity.as_ref().map(|affinity| &affinity.node_affinity);
    let all = json!([pool.uid(), options.node_selector, options.tolerations, affinity]);
    names::hash(all.to_string())
}

/// A placeholder. It has a node's resources and ports, from which autoscalers compute the size of
/// new Kubernetes nodes. It lacks the labels of cluster and pool, so that no service, monitor or
/// earlier operator takes it for a node.
pub fn placeholder(cluster: &CacheCluster, pool: &CachePool, platform: Platform) -> Pod {
    let mut pod = pods::node(cluster, pool, &names::daemon_set(&pool.name_any()));
    platform.adapt(&mut pod);
    pod.metadata.owner_references = None;
    pod.labels_mut().retain(|key, _| !names::is_own(key));
    pod.labels_mut().extend(names::map([
        (names::ROLE, names::PLACEHOLDER),
        (names::PLACEHOLDER_FOR, &pool.name_any()),
        (names::PLACEMENT, &placement(pool)),
    ]));
    let spec = pod.spec.take().unwrap_or_default();
    let without_files = |container| Container { env: None, volume_mounts: None, ..container };
    pod.spec = Some(PodSpec {
        containers: spec.containers.into_iter().map(without_files).collect(),
        volumes: None,
        topology_spread_constraints: None,
        scheduling_gates: Some(vec![object(json!({ "name": names::PLACEHOLDER_GATE }))]),
        ..spec
    });
    pod
}

/// The DaemonSet that creates copies of `placeholder`.
pub fn build(pool: &CachePool, placeholder: &Pod) -> DaemonSet {
    let (labels, annotations) = (placeholder.labels(), placeholder.annotations());
    let spec = json!({
        "selector": { "matchLabels": { names::PLACEMENT: placement(pool) } },
        "updateStrategy": { "type": ON_DELETE },
        "template": {
            "metadata": { "labels": labels, "annotations": annotations },
            "spec": placeholder.spec,
        },
    });
    let mut metadata = names::pool_meta(pool, names::daemon_set(&pool.name_any()));
    metadata.annotations = Some(names::map([(names::TEMPLATE, &names::hash(spec.to_string()))]));
    object(json!({ "metadata": metadata, "spec": spec }))
}

/// Whether two DaemonSets are for the same Kubernetes nodes.
pub fn has_same_placement(existing: &DaemonSet, wanted: &DaemonSet) -> bool {
    let selector = |set: &DaemonSet| set.spec.as_ref().map(|spec| spec.selector.clone());
    selector(existing) == selector(wanted)
}

/// Whether `existing` needs no update. This compares hashes, because the API server rewrites
/// quantities. It also notices edits after which Kubernetes would start or replace pods itself.
pub fn is_current(existing: &DaemonSet, wanted: &DaemonSet) -> bool {
    let essentials = |set: &DaemonSet| {
        let spec = set.spec.clone().unwrap_or_default();
        let strategy = spec.update_strategy.and_then(|strategy| strategy.type_);
        let gates = spec.template.spec.and_then(|spec| spec.scheduling_gates);
        (set.annotations().get(names::TEMPLATE).cloned(), strategy, gates)
    };
    essentials(existing) == essentials(wanted)
}

/// Ties a node's pod to one Kubernetes node, as a DaemonSet does. No other Kubernetes node can take
/// the pod, so no autoscaler adds one for it.
pub fn pin(pod: &mut Pod, machine: &str, zone: &str) {
    pod.annotations_mut().insert(names::MACHINE.to_owned(), machine.to_owned());
    let spec = pod.spec.get_or_insert_default();
    let field = json!({ "key": MACHINE_FIELD, "operator": "In", "values": [machine] });
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution =
        Some(object(json!({ "nodeSelectorTerms": [{ "matchFields": [field] }] })));
    spec.topology_spread_constraints = None;
    spec.tolerations.get_or_insert_default().extend(TOLERATED.map(|(key, effect)| {
        let key = format!("node.kubernetes.io/{key}");
        object(json!({ "key": key, "operator": "Exists", "effect": effect }))
    }));
    let variables = spec.containers.iter_mut().flat_map(|it| it.env.iter_mut().flatten());
    for variable in variables.filter(|variable| variable.name == pods::ZONE) {
        (variable.value, variable.value_from) = (Some(zone.to_owned()), None);
    }
}

/// The Kubernetes node to which a DaemonSet has tied a pod.
pub fn pinned_machine(pod: &Pod) -> Option<String> {
    let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let mut fields = required.node_selector_terms.first()?.match_fields.iter().flatten();
    fields.find(|field| field.key == MACHINE_FIELD)?.values.as_ref()?.first().cloned()
}

/// The patch that makes `set` the controller of a node's pod. The DaemonSet's status counts the pod
/// as updated if it is `current`.
pub fn adoption(pool: &CachePool, set: &DaemonSet, current: bool) -> Value {
    let generation = set.annotations().get(TEMPLATE_GENERATION).filter(|_| current);
    json!({
        "labels": { names::PLACEMENT: placement(pool), names::GENERATION: generation },
        "ownerReferences": [pool.owner_ref(&()), set.controller_owner_ref(&())],
    })
}

/// Whether a pod needs no [`adoption`].
pub fn has_adopted(set: &DaemonSet, pod: &Pod, current: bool) -> bool {
    let generation = set.annotations().get(TEMPLATE_GENERATION);
    pod.owner_references().iter().any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
        && (!current || pod.labels().get(names::GENERATION) == generation)
}
