//! Tests that no member stops for a pod that would be refused, and that `Ready` is true.

use std::time::Duration;

use k8s_openapi::api::core::v1::{LimitRange, ResourceQuota};
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::json;
use shoal_base::tasks::Tasks;
use shoal_operator::crd::CachePool;
use shoal_operator::crd::pool::PoolStatus;

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::machines::is_ready;
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, grant};

const SPACE: &str = "admission";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_keep_running_if_their_next_pods_would_be_refused() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;

    let operator = Operator::start(&plane, SPACE, &operator_env);
    let kubectl = |line: &str| fixture.kubectl(&plane, line).unwrap();
    locked(&fixture.tier).never_run_prefix = Some("edge".to_owned());
    fixture.create_cluster_and_pool(3, json!({ "storage": { "type": "Volume" } })).await;
    // An idle cluster is polled only every 30 seconds, so the pool must trigger this.
    kubectl("wait --for=condition=Ready=false cachecluster/demo --timeout=20s");
    fixture.wait_for_reason("Ready", "NoNodes").await;
    locked(&fixture.tier).never_run_prefix = None;
    fixture.wait_for_status("a ready pool", is_ready).await;
    fixture.wait_for_reason("Ready", "AsWanted").await;

    kubectl("create quota exact --hard=pods=5,requests.cpu=600m");
    eventually("a counted quota", || async {
        fixture.api::<ResourceQuota>().get("exact").await.ok()?.status?.used
    })
    .await;
    let count_stops =
        || locked(&fixture.tier).history.iter().filter(|it| it.starts_with("end ")).count();
    let request = |cpu| json!({ "resources": { "requests": { "cpu": cpu } }, "pod": null });
    let unknown_class = json!({ "pod": { "priorityClassName": "missing" } });
    for (change, cause) in [(unknown_class, "PriorityClass"), (request("0.21"), "exceeded quota")] {
        fixture.patch_cluster(json!({ "superNodes": change })).await;
        fixture.patch_pool("edge", change).await;
        assert!(fixture.wait_for_reason("Degraded", "Refused").await.contains(cause));
        let waits = |it: &PoolStatus| it.plan.iter().any(|step| step.blocked_by == "Admission");
        assert!(
            fixture.wait_for_status("a closed gate", waits).await.plan[0].detail.contains(cause)
        );
        assert_eq!(count_stops(), 0);
    }
    // Each new pod fits the quota only after its predecessor is deleted.
    fixture.patch_cluster(json!({ "superNodes": request("120m") })).await;
    fixture.patch_pool("edge", request("120m")).await;
    fixture.wait_for_status("a ready pool", is_ready).await;
    fixture.wait_for_reason("Ready", "AsWanted").await;
    assert_eq!(count_stops(), 5);

    // The tier still counts a super-node whose pod terminates.
    let pod = fixture.pods("super").await.remove(0);
    kubectl(&format!(r#"patch pod {pod} -p {{"metadata":{{"finalizers":["example.com/slow"]}}}}"#));
    kubectl(&format!("delete pod {pod} --wait=false"));
    assert!(fixture.wait_for_reason("Ready", "NotYet").await.starts_with("3 of 3"));

    // Reconciliations go on while one step is refused.
    fixture.scale(4).await;
    fixture
        .wait_for_status("a refusal", |it| {
            json!(it.conditions).to_string().contains("exceeded quota")
        })
        .await;
    let count_passes = || operator.metric("shoal_operator_reconciles_total{kind=\"CachePool\"");
    let wanted = count_passes() + 5.0;
    fixture.wait_for_status("further passes", |_| count_passes() >= wanted).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// Admission can add to a pod's charge, so the pod that the operator sends does not show it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_limits_count_against_the_quota() {
    const SPACE: &str = "limit-ranges";
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let operator = Operator::start(&plane, SPACE, &operator_env);
    let set_default = |cpu| {
        let spec = json!({ "limits": [{ "type": "Container", "default": { "cpu": cpu } }] });
        let patch = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "LimitRange", "metadata": { "name": "cpu" }, "spec": spec,
        }));
        let api = fixture.api::<LimitRange>();
        async move { api.patch("cpu", &PatchParams::apply("tests"), &patch).await.unwrap() }
    };
    set_default("1").await;
    fixture.kubectl(&plane, "create quota cpu --hard=limits.cpu=2").unwrap();
    // A pod that is created before the first count may stay uncounted for five minutes.
    eventually("a quota with a status", || async {
        fixture.api::<ResourceQuota>().get("cpu").await.ok()?.status?.used?.remove("limits.cpu")
    })
    .await;
    let volume = json!({ "replicas": 1, "storage": { "type": "Volume" } });
    fixture.create_cluster_and_pool(1, volume).await;
    fixture.wait_for_status("a ready pool", is_ready).await;
    // Until then, the API server does not enforce the quota.
    eventually("a quota that counts both pods", || async {
        let used = fixture.api::<ResourceQuota>().get("cpu").await.ok()?.status?.used?;
        (used.get("limits.cpu")?.0 == "2").then_some(())
    })
    .await;
    let has_stopped = || locked(&fixture.tier).history.iter().any(|it| it.starts_with("end "));

    set_default("1500m").await;
    // The API server reads limits from a cache.
    eventually("an applied default", || async {
        let refusal = fixture.kubectl(&plane, "run probe --image=none --dry-run=server").err()?;
        refusal.contains("limits.cpu=1500m").then_some(())
    })
    .await;
    fixture.patch_pool("edge", json!({ "memory": "128Mi" })).await;
    let waits = |it: &PoolStatus| it.plan.iter().any(|step| step.blocked_by == "Admission");
    fixture.wait_for_status("a closed gate", |it| waits(it) || has_stopped()).await;
    assert!(!has_stopped());

    set_default("1").await;
    fixture.wait_for_status("a new node", |it| is_ready(it) && has_stopped()).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_daemon_set_rolls_exactly_when_its_next_pods_can_run() {
    const SPACE: &str = "successors";
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let verbs = ["get", "list", "watch"];
    let read_nodes = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": verbs });
    grant(&fixture.client, SPACE, read_nodes).await;
    let operator = Operator::start(&plane, SPACE, &operator_env);
    let kubectl = |line: &str| fixture.kubectl(&plane, line).unwrap();
    let wait_for_text = |text: &'static str| {
        fixture.wait_for_status(text, move |it| json!(it).to_string().contains(text))
    };
    let request = |cpu| json!({ "resources": { "requests": { "cpu": cpu } } });
    let mut spec = request("2");
    (spec["perMachine"], spec["pod"]) = (true.into(), fixture.on_own_machines());
    let tolerate = |key| json!({ "key": key, "operator": "Exists" });
    spec["pod"]["tolerations"] =
        json!(["reserved-for", "node.kubernetes.io/not-ready"].map(tolerate));
    kubectl("create quota cpu --hard=requests.cpu=4900m");
    fixture.create_cluster_and_pool(1, spec).await;
    assert!(!is_ready(&wait_for_text("no Kubernetes node matches").await));
    fixture.wait_for_reason("Ready", "NoNodes").await;

    for name in ["a", "b", "c"] {
        fixture.add_machine(name, 9).await;
    }
    wait_for_text("exceeded quota").await;
    fixture.patch_pool("edge", request("1")).await;
    fixture.wait_for_status("three smaller nodes", is_ready).await;
    let before = fixture.wait_for_nodes(&["a", "b", "c"]).await;

    fixture.patch_cluster(json!({ "clientTls": { "secretName": "missing" } })).await;
    assert!(wait_for_text("Admission").await.plan[0].detail.contains("spec.clientTls"));
    fixture.patch_cluster(json!({ "clientTls": null })).await;
    fixture.wait_for_status("a ready pool", is_ready).await;

    kubectl("taint node -l reserved-for=successors dedicated:NoSchedule");
    kubectl("rollout restart daemonset/edge-machines");
    assert!(!is_ready(&wait_for_text("the taint dedicated").await));
    assert_eq!(fixture.wait_for_nodes(&["a", "b", "c"]).await, before);

    // A toleration that the spec drops excludes the machine.
    let keys = ["reserved-for", "node.kubernetes.io/not-ready", "dedicated"].map(tolerate);
    fixture.patch_pool("edge", json!({ "pod": { "tolerations": keys } })).await;
    fixture.wait_for_status("a roll", is_ready).await;
    kubectl("taint node successors-a dedicated-");
    fixture.patch_pool("edge", json!({ "pod": { "tolerations": keys[..2] } })).await;
    fixture.wait_for_status("one node", |it| is_ready(it) && it.replicas == 1).await;
    single_nodes_of_two_pools_drain_in_turn(&fixture).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

async fn single_nodes_of_two_pools_drain_in_turn(fixture: &OperatorFixture) {
    let mut spec = json!({ "perMachine": true, "pod": fixture.on_own_machines() });
    spec["pod"]["nodeSelector"]["name"] = "b".into();
    fixture
        .create::<CachePool>(object(fixture.space, "CachePool", "other", with_cluster_ref(spec)))
        .await;
    fixture.wait_for_condition::<CachePool>("other", "Ready", "True").await;
    locked(&fixture.tier).drains_hang = true;
    let change = |name| fixture.patch_pool(name, json!({ "memory": "128Mi" }));
    tokio::join!(change("edge"), change("other"));
    eventually("one drain, and one node that waits", || async {
        let pools = fixture.api::<CachePool>().list(&ListParams::default()).await.unwrap();
        let text = json!(pools.items).to_string();
        (text.contains("waits for another node") && text.contains("HandOff")).then_some(())
    })
    .await;
    assert_eq!(locked(&fixture.tier).draining.len(), 1);
}
