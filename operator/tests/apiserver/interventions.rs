//! Tests manual changes to a running pool: edited pods and selectors, restarts, cordons and taints.

use std::time::Duration;

use serde_json::json;
use shoal_base::tasks::Tasks;

use crate::daemon_sets::wait_until_gone;
use crate::fixture::OperatorFixture;
use crate::machines::is_ready;
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, grant};
use crate::plugin::shoal;

const SPACE: &str = "interventions";
const MACHINES: [&str; 3] = ["a", "b", "c"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_changes_are_undone_or_reported() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let verbs = ["get", "list", "watch"];
    let read_nodes = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": verbs });
    grant(&fixture.client, SPACE, read_nodes).await;
    let operator = Operator::start(&plane, SPACE, &operator_env);
    for name in MACHINES {
        fixture.add_machine(name, 9).await;
    }
    let mut pod = fixture.on_own_machines();
    let tolerate = |key| json!({ "key": key, "operator": "Exists" });
    pod["tolerations"] = json!(["reserved-for", "node.kubernetes.io/not-ready"].map(tolerate));
    fixture.create_cluster_and_pool(3, json!({ "perMachine": true, "pod": pod })).await;
    fixture.wait_for_status("a ready pool", is_ready).await;

    pods_with_edited_images_are_replaced(&plane, &fixture).await;
    an_added_selector_key_is_removed(&plane, &fixture).await;
    successive_cordons_reach_each_node(&plane, &fixture).await;
    a_roll_names_the_cordons_that_block_it(&plane, &fixture).await;
    a_restart_outlives_the_daemon_set(&plane, &fixture).await;
    a_wait_does_not_pass_before_a_restart_ends(&plane, &fixture).await;
    a_missing_pod_is_still_wanted(&plane, &fixture).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

async fn pods_with_edited_images_are_replaced(plane: &ControlPlane, fixture: &OperatorFixture) {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    let before = fixture.wait_for_nodes(&MACHINES).await;
    let super_node = fixture.pods("super").await.remove(0);
    kubectl(&format!("set image pod/{} pod/{super_node} shoal=other:1", before[0]));
    wait_until_gone(&kubectl, "get pods -o yaml", "other:1").await;
    let after = fixture.wait_for_nodes(&MACHINES).await;
    assert_eq!(after[1..], before[1..]);
    fixture.wait_for_status("a ready pool", is_ready).await;
}

async fn an_added_selector_key_is_removed(plane: &ControlPlane, fixture: &OperatorFixture) {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    let patch = json!({ "spec": { "selector": { "matchLabels": { "stray": "x" } } } });
    kubectl(&format!("patch pdb/demo-super --type=merge -p {patch}"));
    fixture.touch().await;
    wait_until_gone(&kubectl, "get pdb/demo-super -o jsonpath={.spec}", "stray").await;
}

/// Earlier nodes stay cordoned, so that pinned copies never move back to them.
async fn successive_cordons_reach_each_node(plane: &ControlPlane, fixture: &OperatorFixture) {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    let nodes = fixture.wait_for_nodes(&MACHINES).await;
    for (index, machine) in MACHINES.into_iter().enumerate() {
        kubectl(&format!("cordon {SPACE}-{machine}"));
        let mut expected = nodes[..=index].to_vec();
        expected.sort();
        eventually(&format!("cordons of {expected:?}"), || async {
            locked(&fixture.tier).cordoned.iter().eq(&expected).then_some(())
        })
        .await;
    }
}

/// Leaves a restart waiting for its first drain.
async fn a_roll_names_the_cordons_that_block_it(plane: &ControlPlane, fixture: &OperatorFixture) {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    locked(&fixture.tier).drains_hang = true;
    kubectl("rollout restart daemonset/edge-machines");
    fixture.wait_for_status("the remedy", |it| json!(it).to_string().contains("uncordon")).await;
    kubectl(&format!("uncordon -l reserved-for={SPACE}"));
    fixture.wait_for_status("no cordon", |it| !json!(it).to_string().contains("uncordon")).await;
}

async fn a_restart_outlives_the_daemon_set(plane: &ControlPlane, fixture: &OperatorFixture) {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    let before = fixture.wait_for_nodes(&MACHINES).await;
    // With this option, the pods are released before the next DaemonSet exists.
    kubectl("delete daemonset/edge-machines --cascade=orphan");
    assert_eq!(fixture.wait_for_nodes(&MACHINES).await, before);
    let status = fixture.wait_for_status("a drain", |it| it.draining_replicas == 1).await;
    assert_eq!((status.updated_replicas, status.desired_replicas), (0, 3), "{status:?}");
    locked(&fixture.tier).drains_hang = false;
    fixture.wait_for_status("the end of the restart", is_ready).await;
    let after = fixture.wait_for_nodes(&MACHINES).await;
    assert!(after.iter().all(|node| !before.contains(node)), "{before:?} {after:?}");
}

/// The plugin raises the pool's generation, which `kubectl wait` compares. `rollout restart` does not
/// write the pool, so a script must first wait for `status.restartedAt`.
async fn a_wait_does_not_pass_before_a_restart_ends(
    plane: &ControlPlane,
    fixture: &OperatorFixture,
) {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    let wait = "wait cachepool/edge --for=condition=Ready --timeout=3s";
    for uses_plugin in [true, false] {
        locked(&fixture.tier).drains_hang = true;
        if uses_plugin {
            shoal(plane, SPACE, &["restart", "edge"]).unwrap();
        } else {
            kubectl("rollout restart daemonset/edge-machines");
            let path = r"{.spec.template.metadata.annotations.kubectl\.kubernetes\.io/restartedAt}";
            let at = kubectl(&format!("get daemonset/edge-machines -o jsonpath={path}"));
            kubectl(&format!("wait cachepool/edge --for=jsonpath={{.status.restartedAt}}={at}"));
        }
        let error = fixture.kubectl(plane, wait).unwrap_err();
        assert!(error.contains("timed out"), "{error}");
        locked(&fixture.tier).drains_hang = false;
        fixture.wait_for_status("the end of the restart", is_ready).await;
    }
}

/// The DaemonSet does not count a tainted Kubernetes node, and an outdated DaemonSet has no valid count.
async fn a_missing_pod_is_still_wanted(plane: &ControlPlane, fixture: &OperatorFixture) {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    let missing = fixture.wait_for_nodes(&MACHINES).await.remove(1);
    kubectl(&format!("taint node {SPACE}-a dedicated:NoSchedule"));
    kubectl("create quota none --hard=pods=0");
    kubectl("wait quota/none --for=jsonpath={.status.hard.pods}=0");
    locked(&fixture.tier).handoff_exempt.insert(missing.clone());
    kubectl(&format!("delete pod {missing}"));
    // The taint alone does not make the controller count again.
    kubectl("wait daemonset/edge-machines --for=jsonpath={.status.numberMisscheduled}=1");
    let summary = "2 nodes are ready, 2 have the current spec, 3 are wanted";
    fixture.wait_for_status(summary, |it| json!(it).to_string().contains(summary)).await;

    fixture.patch_cluster(json!({ "paused": true })).await;
    fixture.patch_pool("edge", json!({ "memory": "128Mi" })).await;
    let summary = "2 nodes are ready, 0 have the current spec, 3 are wanted";
    fixture.wait_for_status(summary, |it| json!(it).to_string().contains(summary)).await;
}
