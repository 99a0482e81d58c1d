//! Tests the operator under adverse conditions: missing CRDs, a second operator, missing
//! permissions, and unparsable objects.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::{Value, json};
use shoal_operator::crd::{CacheCluster, CachePool};

use crate::operator::{Operator, OperatorEnv};
use crate::plane::{ControlPlane, eventually, namespace, operators_token};

async fn wait_until_degraded<K>(client: &Client, space: &str, name: &str) -> Value
where
    K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::Serialize
        + serde::de::DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(client.clone(), space);
    eventually(name, || async {
        let object = serde_json::to_value(api.get(name).await.unwrap()).unwrap();
        let all = object["status"]["conditions"].as_array()?.clone();
        all.iter().find(|c| c["type"] == "Degraded" && c["status"] == "True").cloned()
    })
    .await
}

fn pool(name: &str) -> CachePool {
    serde_json::from_value(json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool", "metadata": { "name": name },
        "spec": { "clusterRef": { "name": "nowhere" } },
    }))
    .unwrap()
}

#[tokio::test]
async fn operator_waits_for_crds_and_skips_unparsable_objects() {
    let plane = ControlPlane::start();
    let client = plane.client().await;
    namespace(&client, "alone").await;
    let kubeconfig = plane.file("kubeconfig");
    let operator_env = OperatorEnv { kubeconfig, namespace: "alone", admin_port: 1 };
    let operator = Operator::start(&plane, "alone", &operator_env);
    let why = eventually("unready", || async {
        let (status, text) = operator.page("/readyz");
        (status == 503 && text.contains("CacheCluster")).then_some(text)
    })
    .await;
    assert!(why.contains("apply deploy/crds"), "{why}");
    assert_eq!(operator.page("/livez").0, 200, "the operator waits instead of exiting");

    plane.install_crds().await;
    eventually("ready", || async { (operator.page("/readyz").0 == 200).then_some(()) }).await;

    // An older CRD admitted an object that the operator cannot parse.
    let open = json!({ "spec": { "versions": [{
        "name": "v1alpha1", "served": true, "storage": true, "subresources": { "status": {} },
        "schema": { "openAPIV3Schema": {
            "type": "object", "x-kubernetes-preserve-unknown-fields": true,
        }},
    }]}});
    let crds: Api<CustomResourceDefinition> = Api::all(client.clone());
    let params = PatchParams::default();
    crds.patch("cachepools.shoal.dev", &params, &Patch::Merge(open)).await.unwrap();
    let resource = kube::api::ApiResource::erase::<CachePool>(&());
    let pools: Api<DynamicObject> = Api::namespaced_with(client.clone(), "alone", &resource);
    let bad: DynamicObject = serde_json::from_value(json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool", "metadata": { "name": "bad" },
        "spec": { "replicas": "many" },
    }))
    .unwrap();
    eventually("the permissive CRD", || async {
        pools.create(&PostParams::default(), &bad).await.ok()
    })
    .await;
    let pools: Api<CachePool> = Api::namespaced(client.clone(), "alone");
    pools.create(&PostParams::default(), &pool("good")).await.unwrap();
    let reported = wait_until_degraded::<CachePool>(&client, "alone", "good").await;
    assert_eq!(reported["reason"], "ClusterMissing", "{reported}");
    assert!(operator.metric("shoal_operator_unreadable_objects_total") >= 1.0);
}

#[tokio::test]
async fn standby_operator_takes_over_when_the_leader_exits() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, "two").await;
    let kubeconfig = plane.file("kubeconfig");
    let operator_env = OperatorEnv { kubeconfig, namespace: "two", admin_port: 1 };
    let leads = |operator: &Operator| operator.metric("shoal_operator_leading") > 0.5;
    let first = Operator::start(&plane, "two-first", &operator_env);
    eventually("a leader", || async { leads(&first).then_some(()) }).await;
    let second = Operator::start(&plane, "two-second", &operator_env);
    eventually("readiness", || async { (second.page("/readyz").0 == 200).then_some(()) }).await;
    assert!(!leads(&second), "only one operator leads");
    assert!(first.terminate(), "it exits cleanly on SIGTERM");
    eventually("the other leads", || async { leads(&second).then_some(()) }).await;
}

/// Operators for different namespaces may run in one namespace. A new operator waits for its own
/// predecessor to release the shared lease of version 0.1.0, but not for other operators.
#[tokio::test]
async fn operators_in_one_namespace_use_separate_leases() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, "both").await;
    let kubeconfig = plane.file("kubeconfig");
    let operator_env = OperatorEnv { kubeconfig, namespace: "both", admin_port: 1 };
    let leads = |operator: &Operator| operator.metric("shoal_operator_leading") > 0.5;
    let former = Operator::start(&plane, "first-7d9c", &operator_env);
    eventually("a leader", || async { leads(&former).then_some(()) }).await;
    let second = Operator::start_with(&plane, "second-5f6b", &operator_env, &["--lease", "second"]);
    eventually("another leader", || async { leads(&second).then_some(()) }).await;
    let first = Operator::start_with(&plane, "first-8e0d", &operator_env, &["--lease", "first"]);
    eventually("readiness", || async { (first.page("/readyz").0 == 200).then_some(()) }).await;
    tokio::time::sleep(std::time::Duration::from_secs(7)).await;
    assert!(!leads(&first), "the previous operator still acts");
    assert!(former.terminate());
    eventually("the new one leads", || async { leads(&first).then_some(()) }).await;
    assert!(leads(&second));
}

#[tokio::test]
async fn missing_permissions_are_reported() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, "few").await;
    let token = operators_token(&client, "few", "secrets").await;
    let kubeconfig = plane.kubeconfig_file("few-rights", &token);
    let operator_env = OperatorEnv { kubeconfig, namespace: "few", admin_port: 1 };
    let _operator = Operator::start(&plane, "few", &operator_env);
    let clusters: Api<CacheCluster> = Api::namespaced(client.clone(), "few");
    let cluster: CacheCluster = serde_json::from_value(json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheCluster",
        "metadata": { "name": "demo" },
        "spec": { "image": { "repository": "registry.example.com/shoal", "tag": "1" } },
    }))
    .unwrap();
    clusters.create(&PostParams::default(), &cluster).await.unwrap();
    let reported = wait_until_degraded::<CacheCluster>(&client, "few", "demo").await;
    assert_eq!(reported["reason"], "Forbidden", "{reported}");
    let message = reported["message"].as_str().unwrap();
    assert!(message.contains("secrets") && message.contains("chart"), "{message}");
}
