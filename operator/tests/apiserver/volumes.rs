//! Tests that mistakes in the size and class of volumes can be taken back, and that no volume with
//! data is lost meanwhile. Kubernetes binds the claims to volumes that the test creates.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::kubelet::MUST_BE_SCHEDULED;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually};

/// The namespace, and the storage class that exists.
const SPACE: &str = "claims";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_in_storage_can_be_taken_back() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let operator = Operator::start(&plane, SPACE, &operator_env);
    apply_class(&fixture, false).await;
    create_volumes(&fixture).await;
    fixture.add_machine("a", 9).await;

    wrong_classes_are_corrected(&fixture).await;
    let claims = [
        wait_for_claim(&fixture, "super", SPACE).await,
        wait_for_claim(&fixture, "node", SPACE).await,
    ];
    a_refused_enlargement_is_taken_back(&fixture).await;
    a_refused_enlargement_is_retried(&fixture).await;
    bound_volumes_keep_their_class(&fixture).await;
    for claim in claims {
        let now = fixture.api::<PersistentVolumeClaim>().get(&claim.name_any()).await.unwrap();
        assert_eq!((now.uid(), now.metadata.deletion_timestamp), (claim.uid(), None));
    }
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

async fn apply_class(fixture: &OperatorFixture, can_grow: bool) {
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": SPACE },
        "provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": can_grow,
    });
    let classes = Api::<StorageClass>::all(fixture.client.clone());
    classes.patch(SPACE, &PatchParams::apply("test"), &Patch::Apply(class)).await.unwrap();
}

async fn create_volumes(fixture: &OperatorFixture) {
    let volumes = Api::<PersistentVolume>::all(fixture.client.clone());
    for name in ["claims-a", "claims-b"] {
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name },
            "spec": {
                "storageClassName": SPACE, "capacity": { "storage": "1Gi" },
                "accessModes": ["ReadWriteOnce"], "hostPath": { "path": "/unused" },
            },
        });
        volumes.patch(name, &PatchParams::apply("test"), &Patch::Apply(volume)).await.unwrap();
    }
}

/// Waits for a claim of this class, which must be bound if the class exists.
async fn wait_for_claim(
    fixture: &OperatorFixture,
    role: &str,
    class: &str,
) -> PersistentVolumeClaim {
    let selector = ListParams::default().labels(&format!("shoal.dev/role={role}"));
    eventually(&format!("a claim of class {class} for a {role}"), || async {
        let claims = fixture.api::<PersistentVolumeClaim>().list(&selector).await.unwrap();
        claims.into_iter().find(|claim| {
            let claim = json!(claim);
            claim["spec"]["storageClassName"] == class
                && (class != SPACE || claim["status"]["phase"] == "Bound")
        })
    })
    .await
}

async fn patch_pool_storage(fixture: &OperatorFixture, storage: Value) {
    fixture.patch_pool("edge", json!({ "storage": storage })).await;
}

/// Changes the storage of super-nodes and nodes, and waits until both are ready.
async fn change_storage(fixture: &OperatorFixture, storage: Value) {
    fixture.patch_cluster(json!({ "superNodes": { "storage": storage } })).await;
    patch_pool_storage(fixture, storage).await;
    wait_for_both(fixture, "Ready", "True").await;
}

async fn wait_for_both(fixture: &OperatorFixture, kind: &str, status: &str) -> [Value; 2] {
    [
        fixture.wait_for_condition::<CacheCluster>("demo", kind, status).await,
        fixture.wait_for_condition::<CachePool>("edge", kind, status).await,
    ]
}

async fn wrong_classes_are_corrected(fixture: &OperatorFixture) {
    let mut pod = fixture.on_own_machines();
    pod["labels"] = json!({ MUST_BE_SCHEDULED: "true" });
    let mut storage = json!({ "size": "1Gi", "storageClassName": "typo" });
    let cluster = json!({
        "image": { "repository": "registry.example.com/shoal", "tag": "1" },
        "superNodes": { "replicas": 1, "storage": storage, "pod": pod },
    });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    wait_for_claim(fixture, "super", "typo").await;
    let right = json!({ "storageClassName": SPACE });
    fixture.patch_cluster(json!({ "superNodes": { "storage": right } })).await;
    wait_for_claim(fixture, "super", SPACE).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;

    storage["type"] = json!("Volume");
    let pool = with_cluster_ref(json!({ "replicas": 1, "storage": storage, "pod": pod }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    wait_for_claim(fixture, "node", "typo").await;
    patch_pool_storage(fixture, right).await;
    wait_for_claim(fixture, "node", SPACE).await;
    wait_for_both(fixture, "Ready", "True").await;
    eventually("deletion of the wrong claims", || async {
        let claims = fixture.api::<PersistentVolumeClaim>().list(&ListParams::default()).await;
        (claims.unwrap().items.len() == 2).then_some(())
    })
    .await;
}

async fn a_refused_enlargement_is_taken_back(fixture: &OperatorFixture) {
    change_storage(fixture, json!({ "size": "20Gi" })).await;
    for reported in wait_for_both(fixture, "VolumesDiffer", "True").await {
        let message = reported["message"].as_str().unwrap();
        assert!(message.contains("has 1Gi, and storage.size is 20Gi"), "{message}");
    }
    for reported in wait_for_both(fixture, "Degraded", "True").await {
        assert_eq!(reported["reason"], "VolumeRefused", "{reported}");
    }
    change_storage(fixture, json!({ "size": "1Gi" })).await;
    wait_for_both(fixture, "VolumesDiffer", "False").await;
    wait_for_both(fixture, "Degraded", "False").await;
}

async fn a_refused_enlargement_is_retried(fixture: &OperatorFixture) {
    patch_pool_storage(fixture, json!({ "size": "10G" })).await;
    fixture.wait_for_condition::<CachePool>("edge", "Degraded", "True").await;
    let name = fixture.pods("node").await.remove(0);
    apply_class(fixture, true).await;
    eventually("a node with the larger store", || async {
        let pod = json!(fixture.api::<Pod>().get_opt(&name).await.unwrap()?);
        let budget = json!({ "name": "SHOAL_STORE_BUDGET", "value": "9000000000" });
        pod["spec"]["containers"][0]["env"].as_array()?.contains(&budget).then_some(())
    })
    .await;
    let claim = json!(wait_for_claim(fixture, "node", SPACE).await);
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "10G");
}

async fn bound_volumes_keep_their_class(fixture: &OperatorFixture) {
    change_storage(fixture, json!({ "size": "512Mi", "storageClassName": "other" })).await;
    for reported in wait_for_both(fixture, "VolumesDiffer", "True").await {
        assert_eq!(reported["reason"], "OtherClass", "{reported}");
    }
    wait_for_both(fixture, "Degraded", "False").await;
}
