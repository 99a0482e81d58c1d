//! Tests what administrators do to the DaemonSet of a pool, and to its Kubernetes nodes.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::json;
use shoal_base::tasks::Tasks;
use shoal_base::tls::claims_name;

use crate::chart::apply_templates;
use crate::fixture::OperatorFixture;
use crate::machines::is_ready;
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, grant};

const SPACE: &str = "daemons";
const EXCLUDE_ALL: &str = r#"patch daemonset/edge-machines -p {"spec":{"template":{"spec":{"nodeSelector":{"nowhere":"x"}}}}}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_daemon_set_behaves_like_any_other() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;

    let verbs = ["get", "list", "watch", "patch"];
    grant(
        &fixture.client,
        SPACE,
        json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": verbs }),
    )
    .await;
    let start = |timeout_s| {
        Operator::start_with(&plane, SPACE, &operator_env, &["--startup-taint-timeout", timeout_s])
    };
    let operator = start("3600");
    let kubectl = |line: &str| fixture.kubectl(&plane, line).unwrap();
    for name in ["a", "b"] {
        fixture.add_machine(name, 9).await;
    }
    kubectl("create quota exact --hard=pods=3");
    let spec = json!({ "perMachine": true, "replicas": 3, "pod": fixture.on_own_machines() });
    fixture.create_cluster_and_pool(1, spec).await;
    // The ignored field can be removed.
    fixture.patch_pool("edge", json!({ "replicas": null })).await;
    let before = fixture.wait_for_nodes(&["a", "b"]).await;
    pods_get_only_the_secrets_of_their_pool(&fixture, &before[0]).await;
    let refusal = fixture.kubectl(&plane, "scale cachepool/edge --replicas=5").unwrap_err();
    assert!(refusal.contains("pod.nodeSelector"), "{refusal}");
    the_policy_refuses_an_edited_selector(&plane, &fixture).await;

    kubectl("set image daemonset/edge-machines shoal=other:1");
    wait_until_gone(&kubectl, "get daemonset -o yaml", "other:1").await;
    fixture.wait_for_status("a ready pool", is_ready).await;
    assert_eq!(fixture.wait_for_nodes(&["a", "b"]).await, before);
    a_corrected_selector_replaces_nothing(&fixture, &before).await;
    kubectl("rollout restart daemonset/edge-machines");
    for node in &before {
        wait_until_gone(&kubectl, "get pods", node).await;
    }
    let nodes = fixture.wait_for_nodes(&["a", "b"]).await;
    fixture.assert_no_faults();
    departures_are_reported(&fixture, &kubectl, &nodes[1]).await;

    locked(&fixture.tier).handoff_exempt.extend(nodes);
    kubectl("delete validatingadmissionpolicybinding shoal-operator-placement");
    eventually("an accepted edit", || async { fixture.kubectl(&plane, EXCLUDE_ALL).ok() }).await;
    wait_until_gone(&kubectl, "get daemonset -o yaml", "nowhere").await;
    fixture.wait_for_status("two nodes", |it| is_ready(it) && it.ready_replicas == 2).await;

    // Pods start without the operator. It replaces those of an edited template when it returns.
    drop(operator);
    kubectl("delete quota exact");
    kubectl("set image daemonset/edge-machines shoal=other:1");
    fixture.add_machine("c", 9).await;
    fixture.add_machine("full", 0).await;
    kubectl("taint node daemons-c daemons-full shoal.dev/starting:NoSchedule");
    fixture.wait_for_nodes(&["a", "b", "c"]).await;
    let operator = start("3600");
    wait_until_gone(&kubectl, "get pods -o yaml", "other:1").await;
    wait_until_gone(&kubectl, "get node daemons-c -o yaml", "shoal.dev/starting").await;
    assert!(kubectl("get node daemons-full -o yaml").contains("shoal.dev/starting"));
    drop(operator);
    let operator = start("1");
    wait_until_gone(&kubectl, "get node daemons-full -o yaml", "shoal.dev/starting").await;
    assert!(kubectl("get node daemons-full -o jsonpath={.spec.taints}").contains("reserved-for"));
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

pub(crate) async fn wait_until_gone(kubectl: &impl Fn(&str) -> String, line: &str, text: &str) {
    eventually(&format!("{line} without {text}"), || async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        (!kubectl(line).contains(text)).then_some(())
    })
    .await;
}

async fn pods_get_only_the_secrets_of_their_pool(fixture: &OperatorFixture, node: &str) {
    let data = fixture.api::<Secret>().get("edge-machines-tls").await.unwrap().data.unwrap();
    let certificate = CertificateDer::from_pem_slice(&data["tls.crt"].0).unwrap();
    assert!(claims_name(&certificate, node));
    for other in [&fixture.pods("super").await[0], "other-machines-bcdfg"] {
        assert!(!claims_name(&certificate, other), "{other}");
    }
    for pod in fixture.list_pods("shoal.dev/cluster").await {
        let spec = json!(pod.spec);
        let shared = spec["volumes"].as_array().unwrap().iter().find(|it| it["name"] == "shared");
        assert_eq!(
            shared.unwrap()["secret"]["items"],
            json!([{ "key": "cluster-secret", "path": "cluster-secret" }])
        );
        assert_eq!(spec["nodeSelector"]["kubernetes.io/os"], "linux");
    }
}

async fn departures_are_reported(
    fixture: &OperatorFixture,
    kubectl: &impl Fn(&str) -> String,
    node: &str,
) {
    for (line, expected) in [
        ("cordon daemons-b", Some(node)),
        ("uncordon daemons-b", None),
        ("taint node daemons-b karpenter.sh/disrupted:NoSchedule", Some(node)),
    ] {
        kubectl(line);
        eventually(line, || async {
            locked(&fixture.tier).cordoned.iter().eq(expected).then_some(())
        })
        .await;
    }
    locked(&fixture.tier).down = [node, "edge-machines-zgone"].map(str::to_owned).into();
    locked(&fixture.tier).lost_pins = 2;
    assert!(fixture.wait_for_reason("Degraded", "PinsLost").await.starts_with("2 of the pins"));
    locked(&fixture.tier).lost_pins = 0;
    locked(&fixture.tier).reports_blockers = true;
    let message = fixture.wait_for_reason("Degraded", "MostNodesDown").await;
    assert!(message.contains(&format!("{node} is running, but disconnected")), "{message}");
    locked(&fixture.tier).reports_blockers = false;
    fixture.wait_for_reason("Degraded", "Sound").await;
    let down = std::mem::take(&mut locked(&fixture.tier).down);
    assert_eq!(Vec::from_iter(down), [node], "a node with a pod may return");
    most_nodes_vanish(fixture, kubectl, node).await;
}

/// The machine of `node` stops reporting, but keeps its Node object. Three others are gone entirely.
async fn most_nodes_vanish(
    fixture: &OperatorFixture,
    kubectl: &impl Fn(&str) -> String,
    node: &str,
) {
    let set_ready = |status: &str| {
        let patch = json!({ "status": { "conditions": [
            { "type": "Ready", "status": status, "lastTransitionTime": "2020-01-01T00:00:00Z" },
            { "type": "ContainersReady", "status": "True" },
        ]}});
        kubectl(&format!("patch pod/{node} --subresource=status -p {patch}"));
    };
    set_ready("False");
    let gone = [node, "edge-machines-x", "edge-machines-y", "edge-machines-forgotten"];
    locked(&fixture.tier).down = gone.map(str::to_owned).into();
    eventually("all are declared lost", || async {
        fixture.touch().await;
        tokio::time::sleep(Duration::from_millis(400)).await;
        locked(&fixture.tier).down.is_empty().then_some(())
    })
    .await;
    set_ready("True");
    fixture.wait_for_status("a ready pool", is_ready).await;
}

async fn a_corrected_selector_replaces_nothing(fixture: &OperatorFixture, before: &[String]) {
    locked(&fixture.tier).drains_hang = true;
    for (name, sign) in [("typo", "Unschedulable"), ("a", "HandOff")] {
        fixture.patch_pool("edge", json!({ "pod": { "nodeSelector": { "name": name } } })).await;
        fixture.wait_for_status(sign, |status| json!(status).to_string().contains(sign)).await;
        fixture.patch_pool("edge", json!({ "pod": { "nodeSelector": { "name": null } } })).await;
        fixture.wait_for_status("a ready pool", is_ready).await;
        assert_eq!(fixture.wait_for_nodes(&["a", "b"]).await, before);
    }
    locked(&fixture.tier).drains_hang = false;
}

/// The policy stays in force, so later steps show that it admits other edits and the operator's.
async fn the_policy_refuses_an_edited_selector(plane: &ControlPlane, fixture: &OperatorFixture) {
    apply_templates(plane, SPACE, &["--set=operator.machines=true"], &["placement-policy"]);
    let dry_run = format!("{EXCLUDE_ALL} --dry-run=server");
    let refusal =
        eventually("the policy", || async { fixture.kubectl(plane, &dry_run).err() }).await;
    assert!(refusal.contains("change spec.pod of the CachePool"), "{refusal}");
    let rolling = json!({ "spec": { "updateStrategy": { "type": "RollingUpdate" } } });
    let line = format!("patch daemonset/edge-machines -p {rolling} --dry-run=server");
    let refusal = fixture.kubectl(plane, &line).unwrap_err();
    assert!(refusal.contains("other than OnDelete"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_becomes_ready_when_it_excludes_a_dead_machine() {
    const SPACE: &str = "dead-machine";
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let verbs = ["get", "list", "watch"];
    let read_nodes = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": verbs });
    grant(&fixture.client, SPACE, read_nodes).await;
    let operator = Operator::start(&plane, SPACE, &operator_env);
    let kubectl = |line: &str| fixture.kubectl(&plane, line).unwrap();
    for name in ["a", "b", "c"] {
        fixture.add_machine(name, 9).await;
    }
    let spec = json!({ "perMachine": true, "pod": fixture.on_own_machines() });
    fixture.create_cluster_and_pool(1, spec).await;
    fixture.wait_for_nodes(&["a", "b", "c"]).await;

    kubectl("taint node dead-machine-c node.kubernetes.io/unreachable:NoSchedule");
    kubectl("label node dead-machine-a dead-machine-b works=yes");
    fixture.patch_pool("edge", json!({ "pod": { "nodeSelector": { "works": "yes" } } })).await;
    fixture.wait_for_status("two nodes", |it| is_ready(it) && it.replicas == 2).await;
    let faults = locked(&fixture.tier).faults.clone();
    assert_eq!(faults.len(), 1, "only the dead machine's node stops without a drain: {faults:?}");
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}
