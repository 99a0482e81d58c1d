//! Builds the DaemonSet of a pool with `perMachine`. Kubernetes creates the pods but does not update
//! them: the operator drains and deletes outdated pods.
//!
//! The pods share one certificate, as they share the cluster's secret. The pool is their second owner,
//! so deleting the DaemonSet stops no node.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;

use super::manifest::object;
use super::names;
use crate::crd::CachePool;

const ON_DELETE: &str = "OnDelete";
/// The annotation in which the API server counts the changes of a DaemonSet's template.
const GENERATION: &str = "deprecated.daemonset.template.generation";
/// The value of [`GENERATION`] after the operator's last write. A higher generation reveals an edit,
/// regardless of how defaults and webhooks have changed the template.
const WRITTEN_GENERATION: &str = "shoal.dev/template-generation";

/// The DaemonSet that creates copies of `pod`. It keeps the selector and the restarts of `existing`.
pub fn build(pool: &CachePool, mut pod: Pod, existing: Option<&DaemonSet>) -> DaemonSet {
    let name = pool.name_any();
    let options = &pool.spec.pod;
    let selector =
        names::map([(names::PLACEMENT, existing.and_then(read_selector).unwrap_or(&name))]);
    pod.labels_mut().extend(selector.clone());
    if let Some(at) = find_restart(pool, existing) {
        pod.annotations_mut().entry(names::RESTARTED_AT.to_owned()).or_insert_with(|| at.clone());
    }
    let spec = json!({
        "selector": { "matchLabels": selector },
        "updateStrategy": { "type": ON_DELETE },
        "template": {
            "metadata": { "labels": pod.labels(), "annotations": pod.annotations() },
            "spec": pod.spec,
        },
    });
    let affinity = options.affinity.as_ref().map(|affinity| &affinity.node_affinity);
    let placement = json!([pool.uid(), options.node_selector, options.tolerations, affinity]);
    let generation = existing.and_then(|set| set.annotations().get(GENERATION));
    let mut metadata = names::pool_meta(pool, names::daemon_set(&name));
    metadata.annotations = Some(names::map([
        (names::TEMPLATE, &names::hash(spec.to_string())),
        (names::PLACEMENT, &names::hash(placement.to_string())),
        (WRITTEN_GENERATION, generation.map_or("1", String::as_str)),
    ]));
    object(json!({ "metadata": metadata, "spec": spec }))
}

/// The value of the label by which the DaemonSet selects its pods.
pub fn read_selector(set: &DaemonSet) -> Option<&String> {
    set.spec.as_ref()?.selector.match_labels.as_ref()?.get(names::PLACEMENT)
}

/// The time of the last `kubectl rollout restart`. The pool's status keeps it without a DaemonSet.
pub fn find_restart<'a>(pool: &'a CachePool, set: Option<&'a DaemonSet>) -> Option<&'a String> {
    let Some(set) = set else {
        return if pool.spec.has_daemon_set() {
            pool.status.as_ref()?.restarted_at.as_ref()
        } else {
            None
        };
    };
    set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(names::RESTARTED_AT)
}

/// Whether `existing` needs no update.
pub fn is_current(existing: &DaemonSet, wanted: &DaemonSet) -> bool {
    let strategy =
        existing.spec.as_ref().and_then(|it| it.update_strategy.as_ref()?.type_.as_deref());
    strategy == Some(ON_DELETE)
        && wanted
            .annotations()
            .iter()
            .all(|(key, value)| existing.annotations().get(key) == Some(value))
}

/// Whether both DaemonSets select the same Kubernetes nodes. Release 0.2 stores the placement hash in
/// the selector.
pub fn has_same_placement(existing: &DaemonSet, wanted: &DaemonSet) -> bool {
    existing.annotations().get(names::PLACEMENT).or(read_selector(existing))
        == wanted.annotations().get(names::PLACEMENT)
}

/// Whether the pod is one of the DaemonSet's.
pub fn selects(set: &DaemonSet, pod: &Pod) -> bool {
    pod.labels().get(names::PLACEMENT) == read_selector(set)
}

/// Whether the pod was created from a template that somebody else has written.
pub fn is_from_edit(set: &DaemonSet, pod: &Pod) -> bool {
    let parse = |text: Option<&String>| text?.parse::<u64>().ok();
    let own = parse(pod.labels().get(names::GENERATION));
    parse(set.annotations().get(WRITTEN_GENERATION)).is_some_and(|written| own > Some(written))
}
