//! Tests the routes and certificates through which clients reach a pool.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::certs::create_authority;
use shoal_operator::crd::CacheSite;
use shoal_operator::crd::pool::PoolStatus;

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::machines::is_ready;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually};

const SPACE: &str = "fronts";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_and_certificates_follow_the_sites() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;

    let operator = Operator::start(&plane, SPACE, &operator_env);
    let kubectl = |line: &str| fixture.kubectl(&plane, line).unwrap();
    fixture
        .create_cluster_and_pool(1, json!({ "replicas": 1, "gateways": [{ "name": "public" }] }))
        .await;
    let wait_for_routes = async |expected: &[usize]| {
        eventually(&format!("routes with {expected:?} hosts"), || async {
            fixture.wait_for_status("a ready pool", is_ready).await;
            let list: Value = kubectl("get httproutes -o json").parse().unwrap();
            let counts = list["items"]
                .as_array()?
                .iter()
                .map(|it| it["spec"]["hostnames"].as_array().unwrap().len());
            counts.eq(expected.iter().copied()).then_some(())
        })
        .await;
    };
    let hosts: Vec<_> = (0..17).map(|number| format!("h{number}.test")).collect();
    let site = with_cluster_ref(json!({ "hosts": hosts, "origin": "http://127.0.0.1:81" }));
    fixture.create::<CacheSite>(object(SPACE, "CacheSite", "many", site)).await;
    let names_cause = |it: &PoolStatus| json!(it.conditions).to_string().contains("Gateway API");
    fixture.wait_for_status("a report of the missing kind", names_cause).await;
    std::fs::write(plane.file("routes.json"), define_routes().to_string()).unwrap();
    kubectl(&format!("apply -f {}", plane.file("routes.json").display()));
    kubectl("wait --for=condition=Established crd/httproutes.gateway.networking.k8s.io");
    wait_for_routes(&[16, 1]).await;
    kubectl("delete cachesite many");
    wait_for_routes(&[]).await;

    let [own, other] = ["own", "other"].map(|name| create_authority(0, name).unwrap());
    for (name, key) in [("web", &own.key), ("blog", &own.key), ("shop", &other.key)] {
        let data = json!({ "tls.crt": own.cert, "tls.key": key });
        fixture.create::<Secret>(json!({ "metadata": { "name": name }, "stringData": data })).await;
    }
    let plain = fixture.pods("node").await.remove(0);
    fixture.patch_cluster(json!({ "clientTls": { "secretName": "web" } })).await;
    fixture
        .wait_for_status("a new node", |it| is_ready(it) && !kubectl("get pods").contains(&plain))
        .await;
    let nodes = fixture.pods("node").await;
    let read_copies = || kubectl("get secrets -o yaml");
    fixture
        .patch_cluster(json!({ "clientTls": { "moreSecretNames": ["blog", "shop", "wiki"] } }))
        .await;
    let message = fixture.wait_for_reason("Degraded", "ClientCertificate").await;
    assert!(
        message.contains("wiki does not exist") && message.contains("shop has a key that is not"),
        "{message}"
    );
    assert!(read_copies().contains("blog.key") && !read_copies().contains("shop.key"));
    fixture.patch_cluster(json!({ "clientTls": { "moreSecretNames": null } })).await;
    fixture.wait_for_reason("Degraded", "Sound").await;
    assert!(!read_copies().contains("blog.key"));
    assert_eq!(fixture.pods("node").await, nodes);
    fixture.patch_cluster(json!({ "clientTls": { "secretName": "shop" } })).await;
    assert!(
        fixture
            .wait_for_reason("Degraded", "ClientCertificate")
            .await
            .contains("shop, which has a key")
    );
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// A CRD of HTTPRoute without its validation.
fn define_routes() -> Value {
    let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let approval = json!({ "api-approved.kubernetes.io": "unapproved" });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "httproutes.gateway.networking.k8s.io", "annotations": approval },
        "spec": {
            "group": "gateway.networking.k8s.io", "scope": "Namespaced",
            "names": { "kind": "HTTPRoute", "plural": "httproutes" },
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": { "openAPIV3Schema": schema },
            }],
        },
    })
}
