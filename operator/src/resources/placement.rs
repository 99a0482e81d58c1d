//! Decides on which Kubernetes nodes a pool with `perMachine` runs, by the rules of a DaemonSet. Pools
//! with volumes need this, because the pods of a DaemonSet cannot keep a claim each.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    NodeSelectorRequirement, NodeSelectorTerm, Pod, Taint, Toleration,
};
use kube::ResourceExt;
use serde_json::json;

use super::manifest::object;
use super::names;
use crate::crd::pod::PodOptions;

/// The taints under `node.kubernetes.io/` that every pod of a DaemonSet tolerates.
const TOLERATED: [(&str, &str); 6] = [
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
];
/// With this annotation, the cluster autoscaler treats a pod like that of a DaemonSet.
const LIKE_DAEMON_SET: (&str, &str) = ("cluster-autoscaler.kubernetes.io/daemonset-pod", "true");

/// What the operator knows about a Kubernetes node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Machine {
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its taints.
    pub taints: Vec<Taint>,
    /// It is cordoned, or about to be removed.
    pub is_departing: bool,
}

/// The labels that a member's Kubernetes node must have.
pub(super) fn build_selector(options: &PodOptions) -> BTreeMap<String, String> {
    let linux = names::map([("kubernetes.io/os", "linux")]);
    linux.into_iter().chain(options.node_selector.clone()).collect()
}

/// The tolerations of the pods of a pool with `perMachine`.
pub(super) fn list_tolerations(options: &PodOptions) -> Vec<Toleration> {
    let usual = TOLERATED.map(|(key, effect)| (format!("node.kubernetes.io/{key}"), Some(effect)));
    let own = usual
        .into_iter()
        .chain([(names::STARTUP_TAINT.to_owned(), None)])
        .map(|(key, effect)| object(json!({ "key": key, "operator": "Exists", "effect": effect })));
    options.tolerations.iter().cloned().chain(own).collect()
}

impl Machine {
    /// Whether the selector and the required affinity match.
    pub fn is_selected_by(&self, options: &PodOptions) -> bool {
        let affinity = options.affinity.as_ref().and_then(|it| it.node_affinity.as_ref());
        let required =
            affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
        build_selector(options).iter().all(|(key, value)| self.labels.get(key) == Some(value))
            && required
                .is_none_or(|it| it.node_selector_terms.iter().any(|term| self.matches(term)))
    }

    /// Whether a new pod matches this Kubernetes node and tolerates its taints.
    pub fn accepts(&self, options: &PodOptions) -> bool {
        self.is_selected_by(options) && self.list_obstacles(options).next().is_none()
    }

    /// The key of a taint that would stop the pod's successor, and that the pod does not tolerate either.
    pub fn find_later_taint(&self, options: &PodOptions, pod: &Pod) -> Option<String> {
        let own = || pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
        let taint =
            self.list_obstacles(options).find(|taint| !own().any(|it| tolerates(it, taint)))?;
        self.is_selected_by(options).then(|| taint.key.clone())
    }

    fn list_obstacles(&self, options: &PodOptions) -> impl Iterator<Item = &Taint> {
        let strict = self.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule");
        strict.filter(|taint| !list_tolerations(options).iter().any(|it| tolerates(it, taint)))
    }

    fn matches(&self, term: &NodeSelectorTerm) -> bool {
        let labels =
            term.match_expressions.iter().flatten().map(|it| meets(it, self.labels.get(&it.key)));
        let fields = term.match_fields.iter().flatten().map(|it| meets(it, Some(&self.name)));
        // An empty term matches nothing.
        labels.chain(fields).min() == Some(true)
    }
}

fn meets(requirement: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let parse = |text: Option<&String>| text?.parse::<i64>().ok();
    match (requirement.operator.as_str(), parse(value).zip(parse(values.first()))) {
        ("In", _) => value.is_some_and(|value| values.contains(value)),
        ("NotIn", _) => value.is_none_or(|value| !values.contains(value)),
        ("Exists", _) => value.is_some(),
        ("DoesNotExist", _) => value.is_none(),
        ("Gt", Some((value, bound))) => value > bound,
        ("Lt", Some((value, bound))) => value < bound,
        _ => false,
    }
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers =
        |own: &Option<String>, wanted| own.as_ref().is_none_or(|it| it.is_empty() || it == wanted);
    covers(&toleration.key, &taint.key)
        && covers(&toleration.effect, &taint.effect)
        && (toleration.operator.as_deref() == Some("Exists")
            || toleration.value.as_deref().unwrap_or("") == taint.value.as_deref().unwrap_or(""))
}

/// Ties a pod to one Kubernetes node. The pod can run nowhere else, so autoscalers add no Kubernetes
/// node for it.
pub fn pin(pod: &mut Pod, machine: &str) {
    pod.annotations_mut().extend(names::map([(names::MACHINE, machine), LIKE_DAEMON_SET]));
    let field = json!({ "key": "metadata.name", "operator": "In", "values": [machine] });
    let affinity = pod.spec.get_or_insert_default().affinity.get_or_insert_default();
    affinity
        .node_affinity
        .get_or_insert_default()
        .required_during_scheduling_ignored_during_execution =
        Some(object(json!({ "nodeSelectorTerms": [{ "matchFields": [field] }] })));
}

/// The Kubernetes node to which a DaemonSet, or [`pin`], has tied a pod.
pub fn find_pinned(pod: &Pod) -> Option<String> {
    let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let field = required.node_selector_terms.first()?.match_fields.as_ref()?.first()?;
    field.values.as_ref()?.first().cloned()
}
