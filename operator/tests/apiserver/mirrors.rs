//! Tests a pool whose nodes are containerd mirrors: the API server accepts the pods, problems are
//! reported, and removing `registryMirror` removes the container.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, grant};

const SPACE: &str = "mirrors";

async fn only_node(fixture: &OperatorFixture) -> Option<(String, Value)> {
    let names = fixture.pods("node").await;
    let [name] = names.as_slice() else { return None };
    let pod = fixture.api::<Pod>().get_opt(name).await.unwrap()?;
    Some((name.clone(), serde_json::to_value(pod.spec).unwrap()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_is_a_mirror_for_containerd() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, (SPACE, SPACE)).await;
    let read_nodes = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list"] });
    grant(&fixture.client, SPACE, read_nodes).await;
    // The taint keeps the pods of other tests away.
    let machine = json!({
        "metadata": { "name": "mirrored" },
        "spec": { "taints": [{ "key": "mirrors", "effect": "NoSchedule" }] },
    });
    let machines: Api<Node> = Api::all(fixture.client.clone());
    let machine = serde_json::from_value(machine).unwrap();
    machines.create(&PostParams::default(), &machine).await.unwrap();
    let operator = Operator::start(&plane, SPACE, &operator_env);
    let image = json!({ "repository": "registry.example.com/shoal", "tag": "1" });
    let cluster = json!({ "image": image, "superNodes": { "replicas": 1 } });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    // No kubelet ever reports this Kubernetes node as ready.
    let tolerations = ["mirrors", "node.kubernetes.io/not-ready"];
    let tolerations = tolerations.map(|key| json!({ "key": key, "operator": "Exists" }));
    let pool = with_cluster_ref(json!({
        "perMachine": true, "registryMirror": { "registries": ["docker.io"] },
        "pod": { "tolerations": tolerations },
    }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    let (name, spec) = eventually("a node", || only_node(&fixture)).await;
    assert_eq!(spec["containers"][1]["name"], "registry-mirror", "{spec}");
    let port = &spec["containers"][0]["ports"][0];
    assert_eq!((&port["hostIP"], &port["hostPort"]), (&json!("127.0.0.1"), &json!(7_480)));

    let status = |container: &str, ended: Value| {
        json!({ "name": container, "ready": true, "restartCount": 0, "image": "a", "imageID": "a",
            "state": { "running": { "startedAt": "2026-01-01T00:00:00Z" } }, "lastState": ended })
    };
    let ended =
        json!({ "terminated": { "exitCode": 1, "message": "shoal: /a/hosts.toml is yours" } });
    let both = [status("shoal", json!({})), status("registry-mirror", ended)];
    let reported = Patch::Merge(json!({ "status": { "containerStatuses": both } }));
    fixture.api::<Pod>().patch_status(&name, &PatchParams::default(), &reported).await.unwrap();
    let condition = fixture.wait_for_condition::<CachePool>("edge", "Degraded", "True").await;
    assert_eq!(condition["reason"], "RegistryMirror", "{condition}");
    assert!(
        condition["message"].as_str().unwrap().ends_with("/a/hosts.toml is yours"),
        "{condition}"
    );

    let off = Patch::Merge(json!({ "spec": { "registryMirror": null } }));
    fixture.api::<CachePool>().patch("edge", &PatchParams::default(), &off).await.unwrap();
    eventually("a node without it", || async {
        let (_, spec) = only_node(&fixture).await?;
        let plain = spec["containers"].as_array()?.len() == 1;
        (plain && spec["containers"][0]["ports"][0]["hostPort"].is_null()).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CachePool>("edge", "Degraded", "False").await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}
