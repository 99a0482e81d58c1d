//! Tests user mistakes on a serving cluster: each results in a condition with a reason and a
//! remedy, and serving members are left alone. `rules` covers what the API server refuses itself,
//! and `resilience` an operator with missing permissions.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Pod, Secret};
use k8s_openapi::api::rbac::v1::Role;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool, CacheSite};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually};

const SPACE: &str = "bad";

fn text(condition: &Value) -> String {
    condition["message"].as_str().unwrap_or_default().to_owned()
}

/// The names of the running pods.
async fn running(fixture: &OperatorFixture) -> Vec<String> {
    let pods = fixture.api::<Pod>().list(&ListParams::default()).await.unwrap();
    let runs = |pod: &&Pod| {
        let status = pod.status.clone().unwrap_or_default();
        status.phase.as_deref() == Some("Running") && pod.metadata.deletion_timestamp.is_none()
    };
    pods.iter().filter(runs).map(ResourceExt::name_any).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_reported_and_serving_members_are_left_alone() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, "bad").await;
    let operator = Operator::start(&plane, "bad", &operator_env);
    let cluster = json!({
        "image": { "repository": "registry.example.com/shoal", "tag": "1" },
        "superNodes": { "replicas": 3 }, "upgrade": { "minReadySeconds": 0 },
    });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster.clone())).await;
    let pool = with_cluster_ref(json!({ "replicas": 2 }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;

    a_second_cluster_of_the_name(&fixture, cluster).await;
    another_clusters_tier(&fixture).await;
    an_image_that_never_starts(&fixture).await;
    an_unknown_storage_class(&fixture).await;
    an_origin_without_an_address(&fixture).await;
    a_missing_client_certificate(&fixture).await;
    a_missing_permission_for_daemon_sets(&fixture).await;
    a_namespace_that_refuses_its_pods(&fixture).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

async fn a_second_cluster_of_the_name(fixture: &OperatorFixture, spec: Value) {
    let second = serde_json::from_value(object(SPACE, "CacheCluster", "demo", spec)).unwrap();
    let api = fixture.api::<CacheCluster>();
    let error = api.create(&PostParams::default(), &second).await.unwrap_err().to_string();
    assert!(error.contains("already exists"), "{error}");
}

/// The pods report another cluster's id, as after a CacheCluster was re-created under an old name.
async fn another_clusters_tier(fixture: &OperatorFixture) {
    let before = running(fixture).await;
    locked(&fixture.tier).cluster_id = "other.demo".to_owned();
    fixture.patch_cluster(json!({ "superNodes": { "replicas": 5 } })).await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert!(text(&reported).contains("the tier is cluster \"other.demo\""), "{reported}");
    let plan = fixture.api::<CacheCluster>().get("demo").await.unwrap().status.unwrap().plan;
    assert_eq!(plan[0].blocked_by, "ClusterId", "{plan:?}");
    assert_eq!(running(fixture).await, before);
    locked(&fixture.tier).cluster_id = format!("{SPACE}.demo");
    fixture.patch_cluster(json!({ "superNodes": { "replicas": 3 } })).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
}

async fn an_image_that_never_starts(fixture: &OperatorFixture) {
    let supers = fixture.pods("super").await;
    let nodes = fixture.pods("node").await;
    fixture.patch_cluster(json!({ "image": { "tag": "never" } })).await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert_eq!(reported["reason"], "Image", "{reported}");
    assert!(text(&reported).contains("correct spec.image"), "{reported}");
    fixture.wait_for_condition::<CacheCluster>("demo", "Available", "True").await;
    let degraded = eventually("the pool's Degraded condition", || async {
        fixture.touch().await;
        let pool = fixture.api::<CachePool>().get("edge").await.unwrap().status?;
        pool.conditions.into_iter().find(|c| c.type_ == "Degraded" && c.status == "True")
    })
    .await;
    assert_eq!(degraded.reason, "Image", "{degraded:?}");
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "False").await;
    fixture.wait_for_condition::<CachePool>("edge", "Stalled", "True").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let runs = running(fixture).await;
    let left = supers.iter().filter(|name| runs.contains(name)).count();
    assert_eq!(left, 2, "one super-node waits for its image, and no second one: {runs:?}");
    assert!(nodes.iter().all(|name| runs.contains(name)), "nodes keep serving: {runs:?}");
    fixture.patch_cluster(json!({ "image": { "tag": "1" } })).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    eventually("the pool's recovery", || async {
        fixture.touch().await;
        let pool = fixture.api::<CachePool>().get("edge").await.unwrap().status?;
        let sound = pool.conditions.iter().any(|c| c.type_ == "Degraded" && c.status == "False");
        (sound && pool.replicas == 2 && pool.plan.is_empty()).then_some(())
    })
    .await;
}

async fn an_unknown_storage_class(fixture: &OperatorFixture) {
    let before = running(fixture).await;
    // A pod that waits for its volume does not run.
    locked(&fixture.tier).never_run_prefix = Some("slow-".to_owned());
    let storage = json!({ "type": "Volume", "size": "1Gi", "storageClassName": "nope" });
    let pool = with_cluster_ref(json!({ "replicas": 1, "storage": storage }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "slow", pool)).await;
    let reported = fixture.wait_for_condition::<CachePool>("slow", "Degraded", "True").await;
    assert_eq!(reported["reason"], "Volume", "{reported}");
    assert!(text(&reported).contains("storage class \"nope\""), "{reported}");
    assert_eq!(running(fixture).await, before);
    fixture.api::<CachePool>().delete("slow", &Default::default()).await.unwrap();
}

async fn an_origin_without_an_address(fixture: &OperatorFixture) {
    let site = json!({ "hosts": ["docs.example.com"], "origin": "https://nowhere.invalid" });
    fixture.create::<CacheSite>(object(SPACE, "CacheSite", "docs", with_cluster_ref(site))).await;
    let reported = fixture.wait_for_condition::<CacheSite>("docs", "OriginResolves", "False").await;
    assert_eq!(reported["reason"], "NoAddress", "{reported}");
    assert!(
        text(&reported).contains("nowhere.invalid")
            && text(&reported).contains("correct spec.origin")
    );
    fixture.wait_for_condition::<CacheSite>("docs", "Ready", "True").await;
    let right = Patch::Merge(json!({ "spec": { "origin": "http://127.0.0.1:81" } }));
    let by = PatchParams::default();
    fixture.api::<CacheSite>().patch("docs", &by, &right).await.unwrap();
    fixture.wait_for_condition::<CacheSite>("docs", "OriginResolves", "True").await;
}

/// `clientTls` names a Secret that does not exist yet. No pod is restarted for it while the cluster
/// is paused.
async fn a_missing_client_certificate(fixture: &OperatorFixture) {
    let before = running(fixture).await;
    fixture.patch_cluster(json!({ "paused": true, "clientTls": { "secretName": "web" } })).await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert_eq!(reported["reason"], "ClientCertificate", "{reported}");
    assert!(text(&reported).contains("secret web, which does not exist"), "{reported}");
    let pair = shoal_operator::certs::create_authority(0, "web").unwrap();
    let data = json!({ "tls.crt": pair.cert, "tls.key": pair.key });
    let meta = json!({ "name": "web", "namespace": SPACE });
    let secret = json!({ "metadata": meta, "type": "kubernetes.io/tls", "stringData": data });
    fixture.create::<Secret>(secret).await;
    fixture.touch().await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
    fixture.patch_cluster(json!({ "paused": false, "clientTls": null })).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Paused", "False").await;
    assert_eq!(running(fixture).await, before);
}

/// A `perMachine` pool, first without and then with the operator's permissions for DaemonSets, as
/// when only the operator's image was upgraded.
async fn a_missing_permission_for_daemon_sets(fixture: &OperatorFixture) {
    let roles = fixture.api::<Role>();
    let by = PostParams::default();
    let mut role = roles.get("shoal-operator").await.unwrap();
    let rules = role.rules.clone();
    role.rules.as_mut().unwrap().retain(|rule| !json!(rule).to_string().contains("daemonsets"));
    role = roles.replace("shoal-operator", &by, &role).await.unwrap();
    let before = running(fixture).await;
    let pool = with_cluster_ref(json!({ "perMachine": true, "pod": fixture.on_own_machines() }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "every", pool)).await;
    let reported = fixture.wait_for_condition::<CachePool>("every", "Degraded", "True").await;
    assert_eq!(reported["reason"], "Forbidden", "{reported}");
    let message = text(&reported);
    assert!(message.contains("daemonsets") && message.contains("chart"), "{message}");
    assert_eq!(running(fixture).await, before);
    roles.replace("shoal-operator", &by, &Role { rules, ..role }).await.unwrap();
    fixture.wait_for_condition::<CachePool>("every", "Ready", "True").await;
}

/// A mirror's pods need the Pod Security level `privileged`. Only the DaemonSet controller sees the
/// refusal.
async fn a_namespace_that_refuses_its_pods(fixture: &OperatorFixture) {
    let spaces = Api::<Namespace>::all(fixture.client.clone());
    let by = PatchParams::default();
    let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
    let restrict = Patch::Merge(json!({ "metadata": { "labels": labels } }));
    spaces.patch(SPACE, &by, &restrict).await.unwrap();
    let mirror = json!({ "spec": { "registryMirror": { "registries": ["docker.io"] } } });
    let pools = fixture.api::<CachePool>();
    pools.patch("every", &by, &Patch::Merge(mirror)).await.unwrap();
    fixture.wait_for_condition::<CachePool>("every", "Ready", "True").await;
    fixture.add_machine("a", 9).await;

    let reported = fixture.wait_for_condition::<CachePool>("every", "Stalled", "True").await;
    assert!(text(&reported).contains("violates PodSecurity"), "{reported}");
}
