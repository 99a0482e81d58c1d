//! Sites, purges and prefetches as objects.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams};
use serde_json::json;
use shoal_operator::crd::{CachePrefetch, CachePurge, CacheSite};

use crate::members::locked;
use crate::plane::eventually;
use crate::stage::{Stage, object, of_demo};

pub(crate) async fn sites_and_runs(stage: &Stage) {
    let site = json!({ "hosts": ["docs.example.com"], "origin": "https://origin.example.com" });
    stage.make::<CacheSite>(object(stage.space, "CacheSite", "docs", of_demo(site))).await;
    stage.comes::<CacheSite>("docs", "Ready", "True").await;
    assert_eq!(locked(&stage.tier).sites["docs"]["origin"], "https://origin.example.com");
    let purge = json!({ "purges": [{ "site": "docs" }] });
    stage.make::<CachePurge>(object(stage.space, "CachePurge", "all", of_demo(purge))).await;
    stage.comes::<CachePurge>("all", "Complete", "True").await;
    let purged = locked(&stage.tier).purged.clone();
    assert_eq!(purged, [json!({ "purges": [{ "site": "docs" }], "soft": false })], "once");
    let unknown = json!({ "purges": [{ "site": "unknown" }] });
    stage.make::<CachePurge>(object(stage.space, "CachePurge", "none", of_demo(unknown))).await;
    let told = stage.comes::<CachePurge>("none", "Complete", "False").await;
    assert_eq!(told["reason"], "Refused", "{told}");
    assert!(told["message"].as_str().unwrap().contains("no site \"unknown\""), "{told}");
    let urls = json!({ "urls": ["http://docs.example.com/a", "http://docs.example.com/b"] });
    stage.make::<CachePrefetch>(object(stage.space, "CachePrefetch", "warm", of_demo(urls))).await;
    stage.comes::<CachePrefetch>("warm", "Complete", "True").await;
    let done = stage.api::<CachePrefetch>().get("warm").await.unwrap().status.unwrap();
    assert_eq!((done.done, done.bytes), (2, 9), "{done:?}");
    runs_that_are_over_go(stage).await;
    run_that_comes_before_its_site(stage).await;
    prefetch_whose_node_goes(stage).await;
    stage.api::<CacheSite>().delete("docs", &DeleteParams::default()).await.unwrap();
    eventually("the site's end", || async {
        let gone = stage.api::<CacheSite>().get_opt("docs").await.unwrap().is_none();
        (gone && !locked(&stage.tier).sites.contains_key("docs")).then_some(())
    })
    .await;
}

/// Who says for how long a run is of interest finds it gone after that, and the others still there.
async fn runs_that_are_over_go(stage: &Stage) {
    let purges = locked(&stage.tier).purged.len();
    let purge = json!({ "purges": [{ "site": "docs" }], "ttlSecondsAfterFinished": 1 });
    stage.make::<CachePurge>(object(stage.space, "CachePurge", "brief", of_demo(purge))).await;
    let urls = json!({ "urls": ["http://docs.example.com/brief"], "ttlSecondsAfterFinished": 0 });
    let brief = object(stage.space, "CachePrefetch", "brief", of_demo(urls));
    stage.make::<CachePrefetch>(brief).await;
    eventually("the end of runs that are over", || async {
        let purge = stage.api::<CachePurge>().get_opt("brief").await.unwrap();
        let prefetch = stage.api::<CachePrefetch>().get_opt("brief").await.unwrap();
        (purge.is_none() && prefetch.is_none()).then_some(())
    })
    .await;
    assert_eq!(locked(&stage.tier).purged.len(), purges + 1, "it ran before it went");
    assert!(stage.api::<CachePurge>().get_opt("all").await.unwrap().is_some());
    assert!(stage.api::<CachePrefetch>().get_opt("warm").await.unwrap().is_some());
}

/// Files that are applied together come in any order.
async fn run_that_comes_before_its_site(stage: &Stage) {
    let purge = json!({ "purges": [{ "site": "late" }] });
    stage.make::<CachePurge>(object(stage.space, "CachePurge", "early", of_demo(purge))).await;
    let told = stage.comes::<CachePurge>("early", "Complete", "False").await;
    assert_eq!(told["reason"], "Refused", "{told}");
    let site = json!({ "hosts": ["late.example.com"], "origin": "http://127.0.0.1:81" });
    stage.make::<CacheSite>(object(stage.space, "CacheSite", "late", of_demo(site))).await;
    stage.comes::<CachePurge>("early", "Complete", "True").await;
}

/// The node that was asked for a prefetch is replaced half-way: another one is asked.
async fn prefetch_whose_node_goes(stage: &Stage) {
    let asked_before = {
        let mut tier = locked(&stage.tier);
        tier.endless_run = Some(tier.runs + 1);
        tier.runs
    };
    let urls = json!({ "urls": ["http://docs.example.com/c"] });
    stage.make::<CachePrefetch>(object(stage.space, "CachePrefetch", "moved", of_demo(urls))).await;
    let host = eventually("a node that prefetches", || async {
        stage.api::<CachePrefetch>().get("moved").await.unwrap().status?.asked
    })
    .await;
    let pods = stage.api::<Pod>();
    let all = pods.list(&ListParams::default()).await.unwrap();
    let has = |pod: &&Pod| pod.status.as_ref().and_then(|it| it.pod_ip.as_ref()) == Some(&host);
    let node = all.iter().find(has).unwrap().name_any();
    locked(&stage.tier).bereft.insert(node.clone());
    pods.delete(&node, &DeleteParams::default()).await.unwrap();
    stage.comes::<CachePrefetch>("moved", "Complete", "True").await;
    assert_eq!(locked(&stage.tier).runs - asked_before, 2, "asked of two nodes, once each");
}
