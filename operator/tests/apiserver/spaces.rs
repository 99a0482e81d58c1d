//! Sites of other namespaces, and sites that have the same hosts.

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool, CacheSite};

use crate::members::locked;
use crate::operator::{Operator, Place};
use crate::plane::{Plane, eventually, namespace};
use crate::stage::{Stage, object, of_demo};

const SPACE: &str = "spaces";
const TEAM: &str = "spaces-team";

fn site(hosts: &[&str]) -> Value {
    json!({ "hosts": hosts, "origin": "http://127.0.0.1:81" })
}

/// The condition Ready of a site in the team's namespace, once it has this reason.
async fn told(stage: &Stage, reason: &str) -> Value {
    let sites: Api<CacheSite> = Api::namespaced(stage.client.clone(), TEAM);
    eventually(reason, || async {
        let site = serde_json::to_value(sites.get("docs").await.unwrap()).unwrap();
        let all = site["status"]["conditions"].as_array()?.clone();
        all.into_iter().find(|c| c["type"] == "Ready" && c["reason"] == reason)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sites_of_other_namespaces_are_served_if_the_cluster_allows_them() {
    let plane = Plane::shared();
    let tasks = Tasks::new();
    let (stage, own) = Stage::set(&plane, &tasks, (SPACE, SPACE)).await;
    namespace(&stage.client, TEAM).await;
    // An operator of both namespaces.
    let place = Place { kubeconfig: plane.file("kubeconfig"), ..own };
    let operator = Operator::start_with(&plane, SPACE, &place, &["--namespaces", TEAM]);
    let image = json!({ "repository": "registry.example.com/shoal", "tag": "1" });
    let cluster = json!({ "image": image, "superNodes": { "replicas": 1 } });
    stage.make::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    let pool = of_demo(json!({ "replicas": 1, "ingress": {} }));
    stage.make::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    stage.comes::<CachePool>("edge", "Ready", "True").await;

    let mut spec = site(&["docs.test"]);
    spec["clusterRef"] = json!({ "name": "demo", "namespace": SPACE });
    let foreign: CacheSite =
        serde_json::from_value(object(TEAM, "CacheSite", "docs", spec)).unwrap();
    let sites: Api<CacheSite> = Api::namespaced(stage.client.clone(), TEAM);
    sites.create(&PostParams::default(), &foreign).await.unwrap();
    let refused = told(&stage, "NotAllowed").await;
    assert!(refused["message"].as_str().unwrap().contains("spec.allowedSites"), "{refused}");
    let rule = json!({ "from": "Selector", "selector": { "matchLabels": { "cache": "yes" } } });
    stage.change(json!({ "allowedSites": { "namespaces": rule } })).await;
    let label = Patch::Merge(json!({ "metadata": { "labels": { "cache": "yes" } } }));
    let spaces: Api<Namespace> = Api::all(stage.client.clone());
    spaces.patch(TEAM, &PatchParams::default(), &label).await.unwrap();
    told(&stage, "Served").await;
    assert_eq!(locked(&stage.tier).sites["spaces-team_docs"]["hosts"], json!(["docs.test"]));

    let lent = json!({ "spec": { "credentials": { "scheme": "basic", "secret": "a" } } });
    sites.patch("docs", &PatchParams::default(), &Patch::Merge(lent)).await.unwrap();
    told(&stage, "NotAllowed").await;
    let none = json!({ "spec": { "credentials": null } });
    sites.patch("docs", &PatchParams::default(), &Patch::Merge(none)).await.unwrap();
    told(&stage, "Served").await;

    for (tls, reason) in [(json!({ "client_cert": "a" }), "NotAllowed"), (json!(null), "Served")] {
        let patch = Patch::Merge(json!({ "spec": { "originTls": tls } }));
        sites.patch("docs", &PatchParams::default(), &patch).await.unwrap();
        told(&stage, reason).await;
    }

    the_older_site_has_the_host(&stage).await;
    presets_bring_their_hosts(&stage).await;
    stage.change(json!({ "allowedSites": null })).await;
    eventually("the end of the site", || async {
        (!locked(&stage.tier).sites.contains_key("spaces-team_docs")).then_some(())
    })
    .await;
    told(&stage, "NotAllowed").await;
    drop(operator);
    spaces.delete(TEAM, &DeleteParams::default()).await.unwrap();
    tasks.shutdown(Duration::from_secs(5)).await;
}

async fn the_older_site_has_the_host(stage: &Stage) {
    // Kubernetes notes when something was created by the second.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let younger = of_demo(site(&["docs.test", "young.test"]));
    stage.make::<CacheSite>(object(SPACE, "CacheSite", "young", younger)).await;
    let taken = stage.comes::<CacheSite>("young", "Ready", "False").await;
    assert_eq!(taken["reason"], "HostTaken", "{taken}");
    let said = taken["message"].as_str().unwrap();
    assert!(said.contains("spaces-team_docs") && said.contains("docs.test"), "{said}");
    let by = PatchParams::default();
    let own = Patch::Merge(json!({ "spec": { "hosts": ["young.test"] } }));
    stage.api::<CacheSite>().patch("young", &by, &own).await.unwrap();
    stage.comes::<CacheSite>("young", "Ready", "True").await;

    // The older one asks for more, but it is in another namespace.
    let sites: Api<CacheSite> = Api::namespaced(stage.client.clone(), TEAM);
    let hosts = |hosts: &[&str]| Patch::Merge(json!({ "spec": { "hosts": hosts } }));
    let wildcard = hosts(&["young.test", "*.young.test"]);
    stage.api::<CacheSite>().patch("young", &by, &wildcard).await.unwrap();
    let served = |name: &str| locked(&stage.tier).sites[name]["hosts"].clone();
    eventually("the wildcard", || async { served("young").get(1).map(drop) }).await;
    for host in ["young.test", "*.eu.young.test", "Pay.young.test"] {
        sites.patch("docs", &by, &hosts(&["docs.test", host])).await.unwrap();
        eventually(host, || async {
            let message = told(stage, "HostTaken").await["message"].to_string();
            message.contains(&format!("the host {} ", host.to_lowercase())).then_some(())
        })
        .await;
        assert_eq!(served("spaces-team_docs"), json!(["docs.test"]));
    }
    let shared = json!({ "metadata": { "annotations": { "shoal.dev/share-hosts-with": TEAM } } });
    stage.api::<CacheSite>().patch("young", &by, &Patch::Merge(shared)).await.unwrap();
    told(stage, "Served").await;

    // A host is free once its site is gone.
    stage.api::<CacheSite>().delete("young", &DeleteParams::default()).await.unwrap();
    sites.patch("docs", &by, &hosts(&["docs.test", "young.test"])).await.unwrap();
    eventually("another owner", || async {
        (served("spaces-team_docs") == json!(["docs.test", "young.test"])).then_some(())
    })
    .await;
}

/// Members know the hosts of a preset, and the Ingress has them too, except what no Ingress may have.
async fn presets_bring_their_hosts(stage: &Stage) {
    let preset = of_demo(json!({ "preset": "pypi" }));
    stage.make::<CacheSite>(object(SPACE, "CacheSite", "python", preset)).await;
    let address = of_demo(site(&["127.0.0.1"]));
    stage.make::<CacheSite>(object(SPACE, "CacheSite", "local", address)).await;
    stage.comes::<CacheSite>("python", "Ready", "True").await;
    eventually("an Ingress with all hosts", || async {
        stage.touch().await;
        let rules = stage.api::<Ingress>().get_opt("edge-edge").await.unwrap()?.spec?.rules?;
        let hosts: Vec<_> = rules.into_iter().filter_map(|rule| rule.host).collect();
        (hosts == ["docs.test", "python", "upstream.test", "young.test"]).then_some(())
    })
    .await;
}
