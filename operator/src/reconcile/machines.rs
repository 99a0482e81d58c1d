//! Computes the size of a pool with `perMachine`: one node for each Kubernetes node that accepts
//! the pool's pods or already runs one. A pod is not replaced on a Kubernetes node that accepts no
//! new pods, such as one that is being drained.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, Taint, Toleration,
};
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use crate::context::{Context, KubeResultExt, Result};
use crate::crd::CachePool;
use crate::observe::Pods;

/// Kubernetes nodes that are listed at a time.
const PAGE_MAX: u32 = 500;
/// The maximum number of pages. Pools with `perMachine` are not suited for larger Kubernetes
/// clusters.
const PAGES_MAX: usize = 20;

/// Counts the nodes that `pool` should have.
///
/// # Errors
/// When the API server does not answer, or the operator may not read Kubernetes nodes.
pub(super) async fn count(context: &Context, pool: &CachePool, pods: &Pods) -> Result<usize> {
    let api: Api<Node> = Api::all(context.client.clone());
    let mut machines = Vec::new();
    let mut page = ListParams::default().limit(PAGE_MAX);
    for _ in 0..PAGES_MAX {
        let list = api.list(&page).await.during("list Kubernetes nodes for a perMachine pool")?;
        machines.extend(list.items);
        let Some(next) = list.metadata.continue_.filter(|next| !next.is_empty()) else { break };
        page = page.continue_token(&next);
    }
    Ok(count_machines(&machines, pool, pods))
}

/// Counts the Kubernetes nodes that accept the pool's pods or already run one: PURE.
fn count_machines(machines: &[Node], pool: &CachePool, pods: &Pods) -> usize {
    let allowed = machines.iter().filter(|machine| allows(machine, pool));
    let staying = pods.values().filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let taken = staying.filter_map(|pod| pod.spec.as_ref()?.node_name.clone());
    allowed.map(ResourceExt::name_any).chain(taken).collect::<BTreeSet<_>>().len()
}

/// Whether a Kubernetes node takes new pods of the pool.
fn allows(machine: &Node, pool: &CachePool) -> bool {
    let (options, labels) = (&pool.spec.pod, machine.labels());
    let spec = machine.spec.clone().unwrap_or_default();
    let tolerated = |taint: &Taint| {
        taint.effect == "PreferNoSchedule"
            || options.tolerations.iter().any(|toleration| tolerates(toleration, taint))
    };
    let affinity = options.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required =
        affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    machine.metadata.deletion_timestamp.is_none()
        && !spec.unschedulable.unwrap_or_default()
        && options.node_selector.iter().all(|(key, value)| labels.get(key) == Some(value))
        && spec.taints.unwrap_or_default().iter().all(tolerated)
        && required.is_none_or(|it| it.node_selector_terms.iter().any(|t| matches(machine, t)))
}

/// Whether a Kubernetes node matches a term of a required affinity. An empty term matches none.
fn matches(machine: &Node, term: &NodeSelectorTerm) -> bool {
    let name = machine.name_any();
    let labels = term.match_expressions.iter().flatten();
    let labels = labels.map(|want| (machine.labels().get(&want.key).map(String::as_str), want));
    let fields = term.match_fields.iter().flatten().map(|want| (Some(name.as_str()), want));
    let mut all = labels.chain(fields).peekable();
    all.peek().is_some() && all.all(|(value, want)| meets(value, want))
}

fn meets(value: Option<&str>, want: &NodeSelectorRequirement) -> bool {
    let values = want.values.as_deref().unwrap_or_default();
    let listed = value.is_some_and(|value| values.iter().any(|it| it == value));
    let number = |text: &str| text.parse::<i64>().ok();
    let numbers = value.and_then(number).zip(values.first().and_then(|text| number(text)));
    match want.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, limit)| value > limit),
        "Lt" => numbers.is_some_and(|(value, limit)| value < limit),
        _ => false,
    }
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let (key, effect) = (text(&toleration.key), text(&toleration.effect));
    let exists = toleration.operator.as_deref() == Some("Exists");
    (effect.is_empty() || effect == taint.effect)
        && (key == taint.key || (key.is_empty() && exists))
        && (exists || text(&toleration.value) == text(&taint.value))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{Value, json};

    use super::*;

    fn machine(name: &str, spec: Value) -> Node {
        let labels = json!({ "disk": if name == "c" { "slow" } else { "fast" } });
        let meta = json!({ "name": name, "labels": labels });
        serde_json::from_value(json!({ "metadata": meta, "spec": spec })).unwrap()
    }

    fn pool(options: Value) -> CachePool {
        serde_json::from_value(json!({
            "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool", "metadata": { "name": "edge" },
            "spec": { "clusterRef": { "name": "demo" }, "perMachine": true, "pod": options },
        }))
        .unwrap()
    }

    fn pod(name: &str, on: &str, going: bool) -> (String, Pod) {
        let mut pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": name }, "spec": { "nodeName": on, "containers": [] },
        }))
        .unwrap();
        if going {
            pod.metadata.deletion_timestamp =
                serde_json::from_value(json!("2026-01-01T00:00:00Z")).ok();
        }
        (name.to_owned(), pod)
    }

    fn taint(effect: &str) -> Value {
        json!({ "taints": [{ "key": "team", "value": "a", "effect": effect }] })
    }

    #[test]
    fn machines_that_take_no_pods_do_not_count() {
        let all = [
            machine("a", json!({})),
            machine("b", json!({ "unschedulable": true })),
            machine("c", json!({})),
            machine("d", taint("NoSchedule")),
            machine("e", taint("PreferNoSchedule")),
        ];
        let count = |options: Value| count_machines(&all, &pool(options), &BTreeMap::new());
        assert_eq!(count(json!({})), 3, "a, c, e");
        assert_eq!(count(json!({ "nodeSelector": { "disk": "fast" } })), 2, "a, e");
        let with_affinity = |operator: &str, values: &[&str]| {
            let term = json!([{ "key": "disk", "operator": operator, "values": values }]);
            let terms = json!([{ "matchExpressions": term }]);
            let required = json!({ "nodeSelectorTerms": terms });
            let key = "requiredDuringSchedulingIgnoredDuringExecution";
            count(json!({ "affinity": { "nodeAffinity": { key: required } } }))
        };
        assert_eq!(with_affinity("In", &["slow"]), 1, "c");
        assert_eq!(with_affinity("NotIn", &["slow"]), 2, "a, e");
        assert_eq!((with_affinity("Exists", &[]), with_affinity("DoesNotExist", &[])), (3, 0));
        let tolerations = |toleration: Value| json!({ "tolerations": [toleration] });
        assert_eq!(count(tolerations(json!({ "operator": "Exists" }))), 4, "and d");
        assert_eq!(count(tolerations(json!({ "key": "team", "value": "a" }))), 4, "and d");
        assert_eq!(count(tolerations(json!({ "key": "team", "value": "b" }))), 3);
        let other = json!({ "key": "team", "operator": "Exists", "effect": "NoExecute" });
        assert_eq!(count(tolerations(other)), 3);
    }

    #[test]
    fn cordoned_machine_counts_until_its_pod_terminates() {
        let all = [machine("a", json!({})), machine("b", json!({ "unschedulable": true }))];
        let count = |pods: &[(String, Pod)]| {
            count_machines(
                &all,
                &pool(json!({})),
                &pods.iter().cloned().collect::<BTreeMap<_, _>>(),
            )
        };
        assert_eq!(count(&[pod("x", "a", false), pod("y", "b", false)]), 2, "a cordon alone");
        assert_eq!(count(&[pod("x", "a", false), pod("y", "b", true)]), 1, "a drain");
        assert_eq!(
            count(&[pod("z", "gone", false)]),
            2,
            "the pod of a deleted machine still counts"
        );
    }
}
