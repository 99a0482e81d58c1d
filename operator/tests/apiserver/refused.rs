//! Tests writes that the API server refuses: each results in a condition with a reason and a
//! remedy, is retried with backoff, and stops no serving member.

use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaim, Pod, ResourceQuota, Secret, Service,
};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually};

const SPACE: &str = "refused";

fn cluster() -> Value {
    json!({
        "image": { "repository": "registry.example.com/shoal", "tag": "1" },
        "superNodes": { "replicas": 3 }, "upgrade": { "minReadySeconds": 0 },
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_writes_are_reported_and_retried_with_backoff() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, "refused").await;
    let operator = Operator::start(&plane, "refused", &operator_env);
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster())).await;
    let pool = with_cluster_ref(json!({ "replicas": 2 }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;

    a_name_that_is_taken(&fixture).await;
    a_quota(&fixture, &operator).await;
    a_port_that_somebody_changed(&fixture).await;
    a_rule_against_the_service(&fixture).await;
    a_certificate_with_a_foreign_owner(&fixture).await;
    volumes_that_cannot_grow(&fixture).await;
    retries_back_off(&fixture, &operator).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// A user gives the cluster the name of a web server's existing Service.
async fn a_name_that_is_taken(fixture: &OperatorFixture) {
    let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
    let meta = json!({ "name": "web", "namespace": SPACE });
    fixture.create::<Service>(json!({ "metadata": meta, "spec": spec })).await;
    let before = fixture.api::<Service>().get("web").await.unwrap();
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "web", cluster())).await;
    let reported = fixture.wait_for_condition::<CacheCluster>("web", "Degraded", "True").await;
    assert_eq!(reported["reason"], "NameTaken", "{reported}");
    let message = reported["message"].as_str().unwrap();
    assert!(message.contains("the Service web") && message.contains("another name"), "{message}");
    assert_eq!(
        fixture.api::<Service>().get("web").await.unwrap(),
        before,
        "the existing Service is unchanged"
    );
    fixture.api::<CacheCluster>().delete("web", &DeleteParams::default()).await.unwrap();
}

/// The namespace's pod quota is exhausted, and later raised.
async fn a_quota(fixture: &OperatorFixture, operator: &Operator) {
    let quota = |pods: &str| json!({ "spec": { "hard": { "pods": pods } } });
    let mut manifest = quota("5");
    manifest["metadata"] = json!({ "name": "all", "namespace": SPACE });
    fixture.create::<ResourceQuota>(manifest).await;
    eventually("the quota", || async {
        let status = fixture.api::<ResourceQuota>().get("all").await.unwrap().status?;
        status.used.filter(|used| !used.is_empty())
    })
    .await;
    fixture.scale(4).await;
    let reported = fixture.wait_for_condition::<CachePool>("edge", "Degraded", "True").await;
    assert_eq!(reported["reason"], "Refused", "{reported}");
    let message = reported["message"].as_str().unwrap();
    assert!(message.contains("exceeded quota") && message.contains("namespace"), "{message}");
    let failures = || operator.metric("shoal_operator_failures_total");
    let before = failures();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let more = failures() - before;
    // The backoff doubles: 0.5, 1, 2, 4 s. If each failure triggered the next try, there would be
    // dozens.
    assert!(more <= 5.0, "{more} failures in five seconds");
    fixture.wait_for_condition::<CachePool>("edge", "Degraded", "True").await;
    let api = fixture.api::<ResourceQuota>();
    let by = PatchParams::default();
    api.patch("all", &by, &Patch::Merge(quota("50"))).await.unwrap();
    fixture.wait_for_condition::<CachePool>("edge", "Degraded", "False").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    assert_eq!(fixture.pods("node").await.len(), 4);
}

/// Server-side apply alone would be refused for the first port, and would leave the second in
/// place.
async fn a_port_that_somebody_changed(fixture: &OperatorFixture) {
    let wanted = fixture.api::<Service>().get("demo").await.unwrap().spec.unwrap().ports;
    for name in ["http", "other"] {
        let ports = json!([{ "name": name, "port": 81, "targetPort": "http" }]);
        let patch = json!({ "spec": { "ports": ports } });
        let by = PatchParams::default();
        fixture.api::<Service>().patch("demo", &by, &Patch::Merge(patch)).await.unwrap();
        eventually("the port as it was", || async {
            let ports = fixture.api::<Service>().get("demo").await.unwrap().spec.unwrap().ports;
            (ports == wanted).then_some(())
        })
        .await;
    }
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
}

/// An admission policy forbids the desired Service. Certificates are still renewed and pods still
/// created.
async fn a_rule_against_the_service(fixture: &OperatorFixture) {
    let rule = json!({ "metadata": { "name": "no-port-80" }, "spec": {
        "matchConstraints": { "resourceRules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"],
            "resources": ["services"],
        }]},
        "validations": [{
            "expression": "object.spec.ports.all(p, p.port != 80)", "message": "no port 80 here",
        }],
    }});
    let binding = json!({ "metadata": { "name": "no-port-80" }, "spec": {
        "policyName": "no-port-80", "validationActions": ["Deny"],
        "matchResources": { "namespaceSelector": {
            "matchLabels": { "kubernetes.io/metadata.name": SPACE },
        }},
    }});
    let rules: Api<ValidatingAdmissionPolicy> = Api::all(fixture.client.clone());
    let bindings: Api<ValidatingAdmissionPolicyBinding> = Api::all(fixture.client.clone());
    let by = PostParams::default();
    rules.create(&by, &serde_json::from_value(rule).unwrap()).await.unwrap();
    bindings.create(&by, &serde_json::from_value(binding).unwrap()).await.unwrap();
    eventually("the rule", || async { with_port(fixture, 80, true).await.err() }).await;
    with_port(fixture, 81, false).await.unwrap();
    fixture.touch().await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert_eq!(reported["reason"], "Refused", "{reported}");
    assert!(reported["message"].as_str().unwrap().contains("no port 80 here"), "{reported}");

    other_parts_still_reconcile(fixture).await;
    bindings.delete("no-port-80", &DeleteParams::default()).await.unwrap();
    rules.delete("no-port-80", &DeleteParams::default()).await.unwrap();
    eventually("no rule", || async { with_port(fixture, 80, false).await.ok() }).await;
    // A changed spec is tried at once.
    fixture.patch_cluster(json!({ "upgrade": { "progressDeadlineSeconds": 700 } })).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
}

/// Sets the Service's only port, optionally as a dry run.
async fn with_port(
    fixture: &OperatorFixture,
    port: i32,
    dry_run: bool,
) -> Result<Service, kube::Error> {
    let ports = json!([{ "name": "http", "port": port, "targetPort": "http" }]);
    let round = json!({ "round": format!("{:?}", crate::plane::now()) });
    let patch = json!({ "metadata": { "annotations": round }, "spec": { "ports": ports } });
    let by = PatchParams { dry_run, ..PatchParams::default() };
    fixture.api::<Service>().patch("demo", &by, &Patch::Merge(patch)).await
}

async fn other_parts_still_reconcile(fixture: &OperatorFixture) {
    let pods = fixture.api::<Pod>();
    let secrets = fixture.api::<Secret>();
    let name = fixture.pods("super").await.remove(0);
    let certificate = format!("{name}-tls");
    let certificate_data = |secret: &Secret| secret.data.clone().unwrap()["tls.crt"].clone();
    let before = (
        pods.get(&name).await.unwrap().uid(),
        certificate_data(&secrets.get(&certificate).await.unwrap()),
    );
    let due = json!({ "metadata": { "annotations": { "shoal.dev/renew-at": "1" } } });
    secrets.patch(&certificate, &PatchParams::default(), &Patch::Merge(due)).await.unwrap();
    pods.delete(&name, &DeleteParams::default()).await.unwrap();
    eventually("another certificate and another pod", || async {
        let pod = pods.get_opt(&name).await.unwrap()?;
        let certificate = certificate_data(&secrets.get(&certificate).await.unwrap());
        (pod.uid() != before.0 && certificate != before.1).then_some(())
    })
    .await;
    let quorum = || async {
        let quorum = fixture.api::<CacheCluster>().get("demo").await.unwrap().status?.quorum?;
        (quorum == "3/3").then_some(())
    };
    eventually("all three", quorum).await;
}

/// One super-node's certificate has a foreign owner. Another super-node's pod is still re-created.
async fn a_certificate_with_a_foreign_owner(fixture: &OperatorFixture) {
    let pods = fixture.api::<Pod>();
    let secrets = fixture.api::<Secret>();
    let mut supers = fixture.pods("super").await;
    let other = supers.remove(1);
    let certificate = format!("{}-tls", supers[0]);
    let somebody = fixture.api::<ConfigMap>().get("kube-root-ca.crt").await.unwrap();
    let owner = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "name": somebody.name_any(),
        "uid": somebody.uid(), "controller": true,
    });
    let taken = json!({ "metadata": {
        "ownerReferences": [owner], "annotations": { "shoal.dev/renew-at": "1" },
    }});
    let by = PatchParams::default();
    secrets.patch(&certificate, &by, &Patch::Merge(taken)).await.unwrap();
    fixture.touch().await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert_eq!(reported["reason"], "NameTaken", "{reported}");
    assert!(reported["message"].as_str().unwrap().contains(&certificate), "{reported}");

    let before = pods.get(&other).await.unwrap().uid();
    pods.delete(&other, &DeleteParams::default()).await.unwrap();
    eventually("another pod", || async {
        let pod = pods.get_opt(&other).await.unwrap()?;
        (pod.uid() != before).then_some(())
    })
    .await;
    secrets.delete(&certificate, &DeleteParams::default()).await.unwrap();
    fixture.patch_cluster(json!({ "upgrade": { "progressDeadlineSeconds": 800 } })).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
    secrets.get(&certificate).await.unwrap();
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
}

/// In Plan mode no volume is touched. Then the storage class refuses the expansion, and everything
/// else continues.
async fn volumes_that_cannot_grow(fixture: &OperatorFixture) {
    let sizes = || async {
        let volumes = fixture.api::<PersistentVolumeClaim>();
        let all = volumes.list(&ListParams::default()).await.unwrap();
        let size = |volume: &PersistentVolumeClaim| {
            let requests = volume.spec.clone()?.resources?.requests?;
            Some((volume.name_any(), requests["storage"].0.clone()))
        };
        all.iter().filter_map(size).collect::<Vec<_>>()
    };
    let before = sizes().await;
    assert_eq!(before.len(), 3);
    let larger = json!({ "mode": "Plan", "superNodes": { "storage": { "size": "20Gi" } } });
    fixture.patch_cluster(larger).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
    assert_eq!(sizes().await, before, "nothing is done in mode Plan");
    fixture.patch_cluster(json!({ "mode": "Apply", "superNodes": { "replicas": 5 } })).await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert_eq!(reported["reason"], "VolumeRefused", "{reported}");
    assert!(reported["message"].as_str().unwrap().contains("allowVolumeExpansion"), "{reported}");
    let all_five_up = || async {
        let quorum = fixture.api::<CacheCluster>().get("demo").await.unwrap().status?.quorum?;
        (quorum == "5/5").then_some(())
    };
    eventually("two more super-nodes", all_five_up).await;

    let name = before[0].0.strip_prefix("data-").unwrap();
    let pods = fixture.api::<Pod>();
    let uid = pods.get(name).await.unwrap().uid();
    pods.delete(name, &DeleteParams::default()).await.unwrap();
    eventually("another pod on a volume that stays as it is", || async {
        (pods.get_opt(name).await.unwrap()?.uid() != uid).then_some(())
    })
    .await;
    eventually("all five", all_five_up).await;
}

/// A refused write is not retried in every reconciliation.
async fn retries_back_off(fixture: &OperatorFixture, operator: &Operator) {
    fixture.wait_for_condition::<CacheCluster>("demo", "Progressing", "False").await;
    let read_counters = || {
        let reconciliations =
            operator.metric("shoal_operator_reconciles_total{kind=\"CacheCluster\"}");
        (reconciliations, operator.metric("shoal_operator_writes_total"))
    };
    let before = read_counters();
    eventually("eight reconciliations", || async {
        fixture.touch().await;
        (read_counters().0 - before.0 >= 8.0).then_some(())
    })
    .await;
    let now = read_counters();
    let rounds = now.0 - before.0;
    let writes = now.1 - before.1;
    // Three volumes are refused.
    assert!(writes < 2.0 * rounds, "{writes} writes in {rounds} reconciliations");
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
}
