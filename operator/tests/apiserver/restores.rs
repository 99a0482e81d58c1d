//! Restores a namespace as Velero does: new objects without owners or status, custom resources last.

use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::ListParams;
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePin};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::machines::is_ready;
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually};

const SPACE: &str = "restores";
const BUILT_IN: &str = "pvc,secrets,configmaps,serviceaccounts,pods,services,pdb";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_namespace_is_adopted_with_its_volumes() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;

    let operator = Operator::start(&plane, SPACE, &operator_env);
    let kubectl = |line: &str| fixture.kubectl(&plane, line).unwrap();
    fixture.create_cluster_and_pool(3, json!({ "storage": { "type": "Volume" } })).await;
    fixture.wait_for_status("a ready pool", is_ready).await;
    let pin = with_cluster_ref(json!({ "name": "image:a.test/app:1" }));
    fixture.create::<CachePin>(object(SPACE, "CachePin", "app", pin)).await;
    fixture.wait_for_condition::<CachePin>("app", "Ready", "True").await;
    wait_for_pin_with(&fixture, "shoal.dev/pinned-as").await;
    let own = format!("{BUILT_IN} -l shoal.dev/cluster");
    let files = [&*own, "cacheclusters", "cachemembers,cachepins,cachepools"].map(|kinds| {
        let mut list: Value = kubectl(&format!("get {kinds} -o json")).parse().unwrap();
        for object in list["items"].as_array_mut().unwrap() {
            object["status"].take();
            let metadata = object["metadata"].as_object_mut().unwrap();
            metadata.retain(|key, _| ["name", "labels", "annotations"].contains(&key.as_str()));
        }
        let file = plane.file(&format!("backup-{}.json", kinds.len()));
        std::fs::write(&file, list.to_string()).unwrap();
        format!("create --validate=false -f {}", file.display())
    });
    let before = kubectl(&format!("get {own} -o name"));
    let voters = locked(&fixture.tier).voters.clone();
    kubectl("delete cacheclusters,cachepools --all");
    eventually("an empty namespace", || async {
        let is_empty = kubectl(&format!("get cachemembers,{own} -o name")).is_empty();
        (is_empty && locked(&fixture.tier).up.is_empty()).then_some(())
    })
    .await;
    kubectl("delete cachepins --all");
    locked(&fixture.tier).content.is_down = true;
    locked(&fixture.tier).faults.clear();
    locked(&fixture.tier).history.clear();

    kubectl(&files[0]);
    kubectl(&files[1]);
    assert_eq!(
        fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await["reason"],
        "Restoring"
    );
    kubectl(&files[2]);
    fixture.wait_for_status("a ready pool", is_ready).await;
    fixture.wait_for_reason("Ready", "AsWanted").await;
    fixture.wait_for_reason("Degraded", "Sound").await;
    wait_for_pin_with(&fixture, "the former content stays pinned").await;
    assert_eq!(kubectl(&format!("get {own} -o name")), before);
    assert_eq!(locked(&fixture.tier).voters, voters);
    assert_eq!(locked(&fixture.tier).history, [""; 0]);
    let volumes =
        fixture.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap();
    assert!(volumes.iter().all(|volume| volume.owner_references().len() == 1));
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

async fn wait_for_pin_with(fixture: &OperatorFixture, text: &str) {
    eventually(text, || async {
        let pin = fixture.api::<CachePin>().get("app").await.unwrap();
        json!(pin).to_string().contains(text).then_some(())
    })
    .await;
}
