//! Tests what nodes do to their Kubernetes node: they request its disk, configure its container
//! runtime, and report a mirror that pulls do not go through.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool, CacheSite};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::machines::is_ready;
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, grant};

const SPACE: &str = "mirrors";
/// containerd's `config_path` on Talos.
const HOSTS_DIR: &str = "/etc/cri/conf.d/hosts";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_shares_its_machines_disk_and_is_their_mirror() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let read_nodes = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get"] });
    grant(&fixture.client, SPACE, read_nodes).await;
    fixture.add_machine("a", 9).await;
    let image = json!({ "repository": "registry.example.com/shoal", "tag": "1" });
    let cluster = json!({ "image": image, "superNodes": { "replicas": 1 } });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    let mut spec = oversized_pool(&fixture);
    spec["registryMirror"] =
        json!({ "registries": ["docker.io", "ghcr.io"], "hostsDir": HOSTS_DIR });
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", spec)).await;
    // The status that an operator without storage requests has left.
    let earlier = Patch::Merge(json!({ "status": { "selector": "shoal.dev/pool=edge" } }));
    let pools = fixture.api::<CachePool>();
    pools.patch_status("edge", &PatchParams::default(), &earlier).await.unwrap();
    let operator = Operator::start(&plane, SPACE, &operator_env);

    only_a_new_pool_requests_its_storage(&fixture).await;
    registries_without_a_site_are_reported(&fixture).await;
    deny_rules_without_effect_are_reported(&plane, &fixture).await;
    an_ignored_mirror_is_reported(&fixture).await;
    errors_of_the_sidecar_are_reported(&fixture).await;
    the_runtime_selects_the_sidecar(&fixture).await;
    // A deleted pool is not drained, and its DaemonSet may replace a pod before it is deleted too.
    locked(&fixture.tier).faults.retain(|fault| !fault.starts_with("new-machines-"));
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// A pool whose storage is larger than the disk of its Kubernetes node.
fn oversized_pool(fixture: &OperatorFixture) -> Value {
    let pod = fixture.on_own_machines();
    with_cluster_ref(json!({ "perMachine": true, "pod": pod, "storage": { "size": "10Ti" } }))
}

async fn find_node(fixture: &OperatorFixture, pool: &str) -> Option<Pod> {
    fixture.list_pods(&format!("shoal.dev/pool={pool}")).await.pop()
}

/// Waits until the pool is ready, and returns the spec of its only pod.
async fn wait_for_node(fixture: &OperatorFixture, pool: &str) -> Value {
    fixture.wait_for_condition::<CachePool>(pool, "Ready", "True").await;
    let pod = find_node(fixture, pool).await.unwrap();
    // With one machine, no other node can take its copies in a rollout.
    locked(&fixture.tier).handoff_exempt.extend(pod.metadata.name);
    json!(pod.spec)
}

fn storage_request(pod_spec: &Value) -> &Value {
    &pod_spec["containers"][0]["resources"]["requests"]["ephemeral-storage"]
}

/// Changes the spec without replacing a pod, which makes the operator check the mirror at once.
/// Returns the condition Degraded after that check.
async fn check_mirror(fixture: &OperatorFixture) -> Value {
    let pools = fixture.api::<CachePool>();
    let seconds = pools.get("edge").await.unwrap().spec.replace_after_seconds + 1;
    fixture.patch_pool("edge", json!({ "replaceAfterSeconds": seconds })).await;
    eventually("a check of the mirror", || async {
        let pool = pools.get("edge").await.unwrap();
        let status = pool.status.filter(|it| it.observed_generation == pool.metadata.generation)?;
        Some(json!(status.conditions.iter().find(|it| it.type_ == "Degraded")?))
    })
    .await
}

async fn wait_for_report(fixture: &OperatorFixture, reason: &str, part: &str) {
    eventually(&format!("{reason}: {part} (log: {})", fixture.log.display()), || async {
        let degraded = check_mirror(fixture).await;
        (degraded["reason"] == reason && degraded["message"].as_str()?.contains(part)).then_some(())
    })
    .await;
}

async fn only_a_new_pool_requests_its_storage(fixture: &OperatorFixture) {
    let earlier = wait_for_node(fixture, "edge").await;
    assert_eq!(storage_request(&earlier), &Value::Null);
    let keep_free = json!({ "name": "SHOAL_STORE_KEEP_FREE_PERCENT", "value": "20" });
    assert!(earlier["containers"][0]["env"].as_array().unwrap().contains(&keep_free), "{earlier}");

    fixture.create::<CachePool>(object(SPACE, "CachePool", "new", oversized_pool(fixture))).await;
    eventually("the scheduler's refusal", || async {
        let status = json!(find_node(fixture, "new").await?.status).to_string();
        status.contains("Insufficient ephemeral-storage").then_some(())
    })
    .await;
    fixture.wait_for_condition::<CachePool>("new", "Ready", "False").await;
    fixture.patch_pool("new", json!({ "storage": { "size": "50Gi" } })).await;
    assert_eq!(storage_request(&wait_for_node(fixture, "new").await), "50Gi");
    fixture.assert_no_faults();
    fixture.api::<CachePool>().delete("new", &DeleteParams::default()).await.unwrap();
}

async fn registries_without_a_site_are_reported(fixture: &OperatorFixture) {
    wait_for_report(fixture, "RegistryNotServed", "no site has the host 127.0.0.1").await;
    let site = with_cluster_ref(json!({
        "hosts": ["127.0.0.1"], "origin": "http://127.0.0.1:1", "registries": ["docker.io"],
    }));
    fixture.create::<CacheSite>(object(SPACE, "CacheSite", "images", site)).await;
    wait_for_report(fixture, "RegistryNotServed", "images does not list ghcr.io,").await;
    let both = Patch::Merge(json!({ "spec": { "registries": ["docker.io", "ghcr.io"] } }));
    fixture.api::<CacheSite>().patch("images", &PatchParams::default(), &both).await.unwrap();
    wait_for_report(fixture, "Sound", "").await;
}

async fn deny_rules_without_effect_are_reported(plane: &ControlPlane, fixture: &OperatorFixture) {
    let rule = Patch::Merge(json!({ "spec": { "path": [{ "prefix": "/v2/a/", "deny": true }] } }));
    fixture.api::<CacheSite>().patch("images", &PatchParams::default(), &rule).await.unwrap();
    wait_for_report(fixture, "DenyRulesBypassed", "the site images has deny rules").await;
    let shown = crate::plugin::shoal(plane, SPACE, &["mirror"]).unwrap();
    for part in ["CachePool/edge", "\nmirrors-a ", "\nDenyRulesBypassed: the site images"] {
        assert!(shown.contains(part), "{shown}");
    }
    fixture.patch_pool("edge", json!({ "registryMirror": { "fallback": "OnError" } })).await;
    wait_for_report(fixture, "Sound", "").await;
}

async fn an_ignored_mirror_is_reported(fixture: &OperatorFixture) {
    let machines: Api<Node> = Api::all(fixture.client.clone());
    let list_images = async |names: &[&str]| {
        let images: Vec<_> = names.iter().map(|name| json!({ "names": [name] })).collect();
        let status = Patch::Merge(json!({ "status": { "images": images } }));
        machines.patch_status("mirrors-a", &PatchParams::default(), &status).await.unwrap();
    };
    let count_requests = |requests: u32| {
        locked(&fixture.tier).more_metrics = format!(
            "shoal_site_requests_total{{site=\"images/ghcr.io\",tier=\"peer\"}} {requests}"
        );
    };
    let images = ["docker.io/old@sha256:1", "quay.io/other@sha256:2", "ghcr.io/app@sha256:3"];
    list_images(&images[..1]).await;
    count_requests(0);
    assert_eq!(check_mirror(fixture).await["status"], "False", "the image is older than the node");
    list_images(&images[..2]).await;
    assert_eq!(check_mirror(fixture).await["status"], "False", "the registry is not mirrored");
    list_images(&images).await;
    wait_for_report(fixture, "MirrorIgnored", "mirrors-a pulled ghcr.io/app@sha256:3").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    count_requests(1);
    wait_for_report(fixture, "Sound", "").await;
}

async fn errors_of_the_sidecar_are_reported(fixture: &OperatorFixture) {
    let status = |container: &str, ended: Value| {
        json!({ "name": container, "ready": true, "restartCount": 0, "image": "a", "imageID": "a",
            "state": { "running": { "startedAt": "2026-01-01T00:00:00Z" } }, "lastState": ended })
    };
    let ended =
        json!({ "terminated": { "exitCode": 1, "message": "shoal: /a/hosts.toml is yours" } });
    let both = [status("shoal", json!({})), status("registry-mirror", ended)];
    let reported = Patch::Merge(json!({ "status": { "containerStatuses": both } }));
    let name = find_node(fixture, "edge").await.unwrap().name_any();
    fixture.api::<Pod>().patch_status(&name, &PatchParams::default(), &reported).await.unwrap();
    wait_for_report(fixture, "RegistryMirror", "on mirrors-a: shoal: /a/hosts.toml is yours").await;
}

async fn the_runtime_selects_the_sidecar(fixture: &OperatorFixture) {
    let cri_o = json!({ "runtime": "CRI-O", "hostsDir": null });
    let drop_ins = "/etc/containers/registries.conf.d";
    let smaller = json!({ "size": "1Gi", "request": true });
    for (change, folder, port) in [
        (json!({}), Some(HOSTS_DIR), json!(7_480)),
        (json!({ "registryMirror": cri_o }), Some(drop_ins), json!(7_480)),
        (json!({ "registryMirror": { "runtime": "Manual" } }), None, json!(7_480)),
        (json!({ "registryMirror": null, "storage": smaller }), None, Value::Null),
    ] {
        fixture.patch_pool("edge", change).await;
        fixture.wait_for_status("a roll", is_ready).await;
        let spec = wait_for_node(fixture, "edge").await;
        let mut volumes = spec["volumes"].as_array().unwrap().iter();
        assert_eq!(volumes.find_map(|it| it["hostPath"]["path"].as_str()), folder, "{spec}");
        let sidecar = &spec["containers"][1];
        assert_eq!(sidecar["name"].as_str(), folder.map(|_| "registry-mirror"), "{spec}");
        assert_eq!(sidecar["command"].to_string().contains("--cri-o"), folder == Some(drop_ins));
        let http = &spec["containers"][0]["ports"][0];
        let address = port.is_number().then_some("127.0.0.1");
        assert_eq!((http["hostIP"].as_str(), &http["hostPort"]), (address, &port));
        assert_eq!(storage_request(&spec).as_str(), port.is_null().then_some("1Gi"));
    }
    fixture.wait_for_condition::<CachePool>("edge", "Degraded", "False").await;
}
