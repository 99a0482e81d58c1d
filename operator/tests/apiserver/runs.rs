//! Tests CacheSite, CachePurge and CachePrefetch.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams};
use serde_json::json;
use shoal_operator::crd::{CachePrefetch, CachePurge, CacheSite};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::plane::eventually;

pub(crate) async fn sites_and_runs(fixture: &OperatorFixture) {
    let site = json!({ "hosts": ["docs.example.com"], "origin": "https://origin.example.com" });
    fixture
        .create::<CacheSite>(object(fixture.space, "CacheSite", "docs", with_cluster_ref(site)))
        .await;
    fixture.wait_for_condition::<CacheSite>("docs", "Ready", "True").await;
    assert_eq!(locked(&fixture.tier).sites["docs"]["origin"], "https://origin.example.com");
    two_spellings_of_a_key_must_agree(fixture).await;
    let purge = json!({ "purges": [{ "site": "docs" }] });
    fixture
        .create::<CachePurge>(object(fixture.space, "CachePurge", "all", with_cluster_ref(purge)))
        .await;
    fixture.wait_for_condition::<CachePurge>("all", "Complete", "True").await;
    let purged = locked(&fixture.tier).purged.clone();
    assert_eq!(purged, [json!({ "purges": [{ "site": "docs" }], "soft": false })], "once");
    let unknown = json!({ "purges": [{ "site": "unknown" }] });
    fixture
        .create::<CachePurge>(object(
            fixture.space,
            "CachePurge",
            "none",
            with_cluster_ref(unknown),
        ))
        .await;
    let reported = fixture.wait_for_condition::<CachePurge>("none", "Complete", "False").await;
    assert_eq!(reported["reason"], "Refused", "{reported}");
    assert!(reported["message"].as_str().unwrap().contains("no site \"unknown\""), "{reported}");
    let urls = json!({ "urls": ["http://docs.example.com/a", "http://docs.example.com/b"] });
    fixture
        .create::<CachePrefetch>(object(
            fixture.space,
            "CachePrefetch",
            "warm",
            with_cluster_ref(urls),
        ))
        .await;
    fixture.wait_for_condition::<CachePrefetch>("warm", "Complete", "True").await;
    let done = fixture.api::<CachePrefetch>().get("warm").await.unwrap().status.unwrap();
    assert_eq!((done.done, done.bytes), (2, 9), "{done:?}");
    finished_runs_are_deleted_after_their_ttl(fixture).await;
    run_that_comes_before_its_site(fixture).await;
    failed_purge_is_reported_and_repeated(fixture).await;
    prefetch_restarts_when_its_node_is_deleted(fixture).await;
    fixture.api::<CacheSite>().delete("docs", &DeleteParams::default()).await.unwrap();
    eventually("removal of the site", || async {
        let gone = fixture.api::<CacheSite>().get_opt("docs").await.unwrap().is_none();
        (gone && !locked(&fixture.tier).sites.contains_key("docs")).then_some(())
    })
    .await;
}

async fn two_spellings_of_a_key_must_agree(fixture: &OperatorFixture) {
    fixture.patch_site("docs", json!({ "ttl": { "default_s": 5, "defaultS": 6 } })).await;
    let refused = fixture.wait_for_condition::<CacheSite>("docs", "Stalled", "True").await;
    assert!(refused["message"].as_str().unwrap().contains("spec.ttl.defaultS"), "{refused}");
    fixture.patch_site("docs", json!({ "ttl": { "default_s": null } })).await;
    fixture.wait_for_condition::<CacheSite>("docs", "Ready", "True").await;
    assert_eq!(locked(&fixture.tier).sites["docs"]["ttl"], json!({ "default_s": 6 }));
}

async fn failed_purge_is_reported_and_repeated(fixture: &OperatorFixture) {
    locked(&fixture.tier).purges_fail = true;
    let purge = with_cluster_ref(json!({ "purges": [{ "site": "docs" }] }));
    fixture.create::<CachePurge>(object(fixture.space, "CachePurge", "unconfirmed", purge)).await;
    let reported =
        fixture.wait_for_condition::<CachePurge>("unconfirmed", "Complete", "False").await;
    assert_eq!(reported["message"], "1 purges failed: too few nodes; look");
    locked(&fixture.tier).purges_fail = false;
    fixture.wait_for_condition::<CachePurge>("unconfirmed", "Complete", "True").await;
}

/// A run with a TTL is deleted after it; other runs stay.
async fn finished_runs_are_deleted_after_their_ttl(fixture: &OperatorFixture) {
    let purges = locked(&fixture.tier).purged.len();
    let purge = json!({ "purges": [{ "site": "docs" }], "ttlSecondsAfterFinished": 1 });
    fixture
        .create::<CachePurge>(object(fixture.space, "CachePurge", "brief", with_cluster_ref(purge)))
        .await;
    let urls = json!({ "urls": ["http://docs.example.com/brief"], "ttlSecondsAfterFinished": 0 });
    let brief = object(fixture.space, "CachePrefetch", "brief", with_cluster_ref(urls));
    fixture.create::<CachePrefetch>(brief).await;
    eventually("deletion of finished runs", || async {
        let purge = fixture.api::<CachePurge>().get_opt("brief").await.unwrap();
        let prefetch = fixture.api::<CachePrefetch>().get_opt("brief").await.unwrap();
        (purge.is_none() && prefetch.is_none()).then_some(())
    })
    .await;
    assert_eq!(locked(&fixture.tier).purged.len(), purges + 1, "it ran before it was deleted");
    assert!(fixture.api::<CachePurge>().get_opt("all").await.unwrap().is_some());
    assert!(fixture.api::<CachePrefetch>().get_opt("warm").await.unwrap().is_some());
}

/// Objects that are applied together arrive in any order.
async fn run_that_comes_before_its_site(fixture: &OperatorFixture) {
    let purge = json!({ "purges": [{ "site": "late" }] });
    fixture
        .create::<CachePurge>(object(fixture.space, "CachePurge", "early", with_cluster_ref(purge)))
        .await;
    let reported = fixture.wait_for_condition::<CachePurge>("early", "Complete", "False").await;
    assert_eq!(reported["reason"], "Refused", "{reported}");
    let site = json!({ "hosts": ["late.example.com"], "origin": "http://127.0.0.1:81" });
    fixture
        .create::<CacheSite>(object(fixture.space, "CacheSite", "late", with_cluster_ref(site)))
        .await;
    fixture.wait_for_condition::<CachePurge>("early", "Complete", "True").await;
}

/// If the node that runs a prefetch is replaced half-way, another node takes over.
async fn prefetch_restarts_when_its_node_is_deleted(fixture: &OperatorFixture) {
    let runs_before = {
        let mut tier = locked(&fixture.tier);
        tier.endless_run = Some(tier.runs + 1);
        tier.runs
    };
    let urls = json!({ "urls": ["http://docs.example.com/c"] });
    fixture
        .create::<CachePrefetch>(object(
            fixture.space,
            "CachePrefetch",
            "moved",
            with_cluster_ref(urls),
        ))
        .await;
    let host = eventually("a node that prefetches", || async {
        fixture.api::<CachePrefetch>().get("moved").await.unwrap().status?.asked
    })
    .await;
    let pods = fixture.api::<Pod>();
    let all = pods.list(&ListParams::default()).await.unwrap();
    let has = |pod: &&Pod| pod.status.as_ref().and_then(|it| it.pod_ip.as_ref()) == Some(&host);
    let node = all.iter().find(has).unwrap().name_any();
    locked(&fixture.tier).handoff_exempt.insert(node.clone());
    pods.delete(&node, &DeleteParams::default()).await.unwrap();
    fixture.wait_for_condition::<CachePrefetch>("moved", "Complete", "True").await;
    assert_eq!(
        locked(&fixture.tier).runs - runs_before,
        2,
        "the prefetch started once on each of two nodes"
    );
}
