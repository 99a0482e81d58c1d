//! Tests deletion: nothing blocks it, whether or not an operator runs, and an object that is
//! re-created at once under the same name works again.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::context::Context;
use shoal_operator::crd::cluster::ClusterStatus;
use shoal_operator::crd::{CacheCluster, CacheMember, CachePool, CacheSite};
use shoal_operator::metrics::OperatorMetrics;
use shoal_operator::resources::platform::Platform;

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, namespace};

const SPACE: &str = "anew";

fn cluster(space: &str) -> Value {
    let spec = json!({
        "image": { "repository": "registry.example.com/shoal", "tag": "1" },
        "superNodes": { "replicas": 3 }, "upgrade": { "minReadySeconds": 0 },
    });
    object(space, "CacheCluster", "demo", spec)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_can_be_deleted_and_recreated() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, "anew").await;
    let operator = Operator::start(&plane, "anew", &operator_env);
    fixture.create::<CacheCluster>(cluster(SPACE)).await;
    let pool = with_cluster_ref(json!({ "replicas": 2 }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    let site = json!({ "hosts": ["docs.example.com"], "origin": "http://127.0.0.1:81" });
    fixture.create::<CacheSite>(object(SPACE, "CacheSite", "docs", with_cluster_ref(site))).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    fixture.wait_for_condition::<CacheSite>("docs", "Ready", "True").await;

    deletes_a_cache_member(&fixture).await;
    recreates_the_cluster(&fixture).await;
    drop(operator);
    fixture.api::<CacheSite>().delete("docs", &DeleteParams::default()).await.unwrap();
    assert!(
        fixture.api::<CacheSite>().get_opt("docs").await.unwrap().is_none(),
        "the CacheSite is deleted at once"
    );
    assert!(
        locked(&fixture.tier).sites.contains_key("docs"),
        "the tier keeps the site while no operator runs"
    );
    let operator = Operator::start(&plane, "anew", &operator_env);
    eventually("removal of the site", || async {
        locked(&fixture.tier).sites.is_empty().then_some(())
    })
    .await;
    drop(operator);
    deletes_the_namespace_without_an_operator(&fixture).await;
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// A reconciliation may end after its cluster was deleted and re-created.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_cluster_does_not_inherit_a_status() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    let space = "successor";
    plane.install_crds().await;
    namespace(&client, space).await;
    let api: Api<CacheCluster> = Api::namespaced(client.clone(), space);
    let metrics = OperatorMetrics::new("test").unwrap();
    let context = Context::new(client, metrics, 0, Platform::default(), "test".to_owned());
    let manifest: CacheCluster = serde_json::from_value(cluster(space)).unwrap();
    let founded = |voters| ClusterStatus { founded: true, voters, ..ClusterStatus::default() };

    let first = api.create(&PostParams::default(), &manifest).await.unwrap();
    // At the second write, `first` is an outdated copy of the same object.
    for voters in [1, 2] {
        context.write_status(&first, &founded(voters)).await.unwrap();
        assert_eq!(api.get("demo").await.unwrap().status.unwrap().voters, voters);
    }

    api.delete("demo", &DeleteParams::default()).await.unwrap();
    api.create(&PostParams::default(), &manifest).await.unwrap();
    context.write_status(&first, &founded(3)).await.unwrap();
    assert!(!api.get("demo").await.unwrap().status.unwrap_or_default().founded);
}

/// The pod of a deleted CacheMember keeps voting until it is replaced. Then it leaves gracefully,
/// and its volume is deleted.
async fn deletes_a_cache_member(fixture: &OperatorFixture) {
    let gone = fixture.pods("super").await.remove(0);
    fixture.api::<CacheMember>().delete(&gone, &DeleteParams::default()).await.unwrap();
    let volumes = fixture.api::<PersistentVolumeClaim>();
    eventually("a replacement super-node", || async {
        let pods = fixture.pods("super").await;
        let kept = volumes.get_opt(&format!("data-{gone}")).await.unwrap().is_some();
        (pods.len() == 3 && !pods.contains(&gone) && !kept).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Progressing", "False").await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    assert_eq!(
        fixture.api::<CacheMember>().list(&ListParams::default()).await.unwrap().items.len(),
        3
    );
    fixture.assert_no_faults();
}

/// Switches to retained volumes, and returns their names once they have no owner.
async fn keeps_volumes(fixture: &OperatorFixture) -> Vec<String> {
    fixture.patch_cluster(json!({ "superNodes": { "storage": { "retention": "Retain" } } })).await;
    let volumes = fixture.api::<PersistentVolumeClaim>();
    eventually("volumes without an owner", || async {
        let all = volumes.list(&ListParams::default()).await.unwrap();
        let free = all.iter().all(|volume| volume.owner_references().is_empty());
        free.then(|| all.iter().map(ResourceExt::name_any).collect())
    })
    .await
}

/// Deletes and re-creates the cluster, as `kubectl replace --force` does and as error messages
/// advise for immutable fields.
async fn recreates_the_cluster(fixture: &OperatorFixture) {
    let kept = keeps_volumes(fixture).await;
    let before = [fixture.pods("super").await, fixture.pods("node").await].concat();
    {
        let mut tier = locked(&fixture.tier);
        tier.may_refound = true;
        tier.handoff_exempt = before.iter().cloned().collect();
    }
    fixture.api::<CacheCluster>().delete("demo", &DeleteParams::default()).await.unwrap();
    fixture.create::<CacheCluster>(cluster(SPACE)).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    eventually("the nodes of another cluster", || async {
        let pods = [fixture.pods("super").await, fixture.pods("node").await].concat();
        (pods.len() == 5 && !pods.iter().any(|name| before.contains(name))).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    eventually("the site in the other cluster", || async {
        locked(&fixture.tier).sites.contains_key("docs").then_some(())
    })
    .await;
    let volumes =
        fixture.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap();
    let current: Vec<String> = volumes.iter().map(ResourceExt::name_any).collect();
    assert!(kept.len() == 3 && current.len() == 6, "{kept:?} of {current:?}");
    assert!(kept.iter().all(|name| current.contains(name)), "{kept:?} of {current:?}");
    // The first cluster was meant to lose its quorum when it was deleted.
    locked(&fixture.tier).faults.retain(|fault| !fault.contains("left no majority"));
    fixture.assert_no_faults();
}

async fn deletes_the_namespace_without_an_operator(fixture: &OperatorFixture) {
    let spaces: Api<Namespace> = Api::all(fixture.client.clone());
    spaces.delete(SPACE, &DeleteParams::default()).await.unwrap();
    eventually("deletion of the namespace", || async {
        let pods = fixture.api::<Pod>().list(&ListParams::default()).await.unwrap();
        (pods.items.is_empty() && spaces.get_opt(SPACE).await.unwrap().is_none()).then_some(())
    })
    .await;
}
