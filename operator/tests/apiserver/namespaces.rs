//! Sites of other namespaces, and sites that have the same hosts.

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool, CachePurge, CacheSite};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::operator::{Operator, OperatorEnv};
use crate::plane::{ControlPlane, eventually, namespace};
use crate::plugin::shoal;

const SPACE: &str = "spaces";
const TEAM: &str = "spaces-team";

fn site(hosts: &[&str]) -> Value {
    json!({ "hosts": hosts, "origin": "http://127.0.0.1:81" })
}

/// The condition Ready of a site in the team's namespace, once it has this reason.
async fn wait_for_ready_reason(fixture: &OperatorFixture, reason: &str) -> Value {
    let sites: Api<CacheSite> = Api::namespaced(fixture.client.clone(), TEAM);
    eventually(reason, || async {
        let site = serde_json::to_value(sites.get("docs").await.unwrap()).unwrap();
        let all = site["status"]["conditions"].as_array()?.clone();
        all.into_iter().find(|c| c["type"] == "Ready" && c["reason"] == reason)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sites_of_other_namespaces_are_served_if_the_cluster_allows_them() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, fixture_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    namespace(&fixture.client, TEAM).await;
    // This operator manages both namespaces.
    let operator_env = OperatorEnv { kubeconfig: plane.file("kubeconfig"), ..fixture_env };
    let operator = Operator::start_with(&plane, SPACE, &operator_env, &["--namespaces", TEAM]);
    let image = json!({ "repository": "registry.example.com/shoal", "tag": "1" });
    let cluster = json!({ "image": image, "superNodes": { "replicas": 1 } });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    let pool = with_cluster_ref(json!({ "replicas": 1, "ingress": {} }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;

    let mut spec = site(&["docs.test"]);
    spec["clusterRef"] = json!({ "name": "demo", "namespace": SPACE });
    let foreign: CacheSite =
        serde_json::from_value(object(TEAM, "CacheSite", "docs", spec)).unwrap();
    let sites: Api<CacheSite> = Api::namespaced(fixture.client.clone(), TEAM);
    sites.create(&PostParams::default(), &foreign).await.unwrap();
    let refused = wait_for_ready_reason(&fixture, "NotAllowed").await;
    assert!(refused["message"].as_str().unwrap().contains("spec.allowedSites"), "{refused}");
    let rule = json!({ "from": "Selector", "selector": { "matchLabels": { "cache": "yes" } } });
    fixture.patch_cluster(json!({ "allowedSites": { "namespaces": rule } })).await;
    let label = Patch::Merge(json!({ "metadata": { "labels": { "cache": "yes" } } }));
    let spaces: Api<Namespace> = Api::all(fixture.client.clone());
    spaces.patch(TEAM, &PatchParams::default(), &label).await.unwrap();
    wait_for_ready_reason(&fixture, "Served").await;
    assert_eq!(locked(&fixture.tier).sites["spaces-team_docs"]["hosts"], json!(["docs.test"]));

    let with_credentials =
        json!({ "spec": { "credentials": { "scheme": "basic", "secret": "a" } } });
    sites.patch("docs", &PatchParams::default(), &Patch::Merge(with_credentials)).await.unwrap();
    wait_for_ready_reason(&fixture, "NotAllowed").await;
    let none = json!({ "spec": { "credentials": null } });
    sites.patch("docs", &PatchParams::default(), &Patch::Merge(none)).await.unwrap();
    wait_for_ready_reason(&fixture, "Served").await;

    for (tls, reason) in [(json!({ "client_cert": "a" }), "NotAllowed"), (json!(null), "Served")] {
        let patch = Patch::Merge(json!({ "spec": { "originTls": tls } }));
        sites.patch("docs", &PatchParams::default(), &patch).await.unwrap();
        wait_for_ready_reason(&fixture, reason).await;
    }

    for (secret, reason) in [(json!("demo-shared"), "NotAllowed"), (json!(null), "Served")] {
        let patch = Patch::Merge(json!({ "spec": { "certificate": secret } }));
        sites.patch("docs", &PatchParams::default(), &patch).await.unwrap();
        wait_for_ready_reason(&fixture, reason).await;
    }

    the_older_site_has_the_host(&fixture).await;
    presets_bring_their_hosts(&fixture).await;
    a_team_purges_only_its_own_site(&plane, &fixture).await;
    fixture.patch_cluster(json!({ "allowedSites": null })).await;
    eventually("removal of the site", || async {
        (!locked(&fixture.tier).sites.contains_key("spaces-team_docs")).then_some(())
    })
    .await;
    wait_for_ready_reason(&fixture, "NotAllowed").await;
    drop(operator);
    spaces.delete(TEAM, &DeleteParams::default()).await.unwrap();
    tasks.shutdown(Duration::from_secs(5)).await;
}

async fn the_older_site_has_the_host(fixture: &OperatorFixture) {
    // Creation timestamps have a resolution of one second.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let younger = with_cluster_ref(site(&["docs.test", "young.test"]));
    fixture.create::<CacheSite>(object(SPACE, "CacheSite", "young", younger)).await;
    let taken = fixture.wait_for_condition::<CacheSite>("young", "Ready", "False").await;
    assert_eq!(taken["reason"], "HostTaken", "{taken}");
    let taken_message = taken["message"].as_str().unwrap();
    assert!(
        taken_message.contains("spaces-team_docs") && taken_message.contains("docs.test"),
        "{taken_message}"
    );
    let by = PatchParams::default();
    let own = Patch::Merge(json!({ "spec": { "hosts": ["young.test"] } }));
    fixture.api::<CacheSite>().patch("young", &by, &own).await.unwrap();
    fixture.wait_for_condition::<CacheSite>("young", "Ready", "True").await;

    // The older site requests more hosts, but it is in another namespace.
    let sites: Api<CacheSite> = Api::namespaced(fixture.client.clone(), TEAM);
    let hosts = |hosts: &[&str]| Patch::Merge(json!({ "spec": { "hosts": hosts } }));
    let wildcard = hosts(&["young.test", "*.young.test"]);
    fixture.api::<CacheSite>().patch("young", &by, &wildcard).await.unwrap();
    let served = |name: &str| locked(&fixture.tier).sites[name]["hosts"].clone();
    eventually("the wildcard", || async { served("young").get(1).map(drop) }).await;
    for host in ["young.test", "*.eu.young.test", "Pay.young.test"] {
        sites.patch("docs", &by, &hosts(&["docs.test", host])).await.unwrap();
        eventually(host, || async {
            let message = wait_for_ready_reason(fixture, "HostTaken").await["message"].to_string();
            message.contains(&format!("the host {} ", host.to_lowercase())).then_some(())
        })
        .await;
        assert_eq!(served("spaces-team_docs"), json!(["docs.test"]));
    }
    let shared = json!({ "metadata": { "annotations": { "shoal.dev/share-hosts-with": TEAM } } });
    fixture.api::<CacheSite>().patch("young", &by, &Patch::Merge(shared)).await.unwrap();
    wait_for_ready_reason(fixture, "Served").await;

    // A host is free once its site is gone.
    fixture.api::<CacheSite>().delete("young", &DeleteParams::default()).await.unwrap();
    sites.patch("docs", &by, &hosts(&["docs.test", "young.test"])).await.unwrap();
    eventually("another owner", || async {
        (served("spaces-team_docs") == json!(["docs.test", "young.test"])).then_some(())
    })
    .await;
}

/// The Ingress includes the hosts that members derive from a preset, but neither short names nor IP
/// addresses.
async fn presets_bring_their_hosts(fixture: &OperatorFixture) {
    let preset = with_cluster_ref(json!({ "preset": "pypi" }));
    fixture.create::<CacheSite>(object(SPACE, "CacheSite", "python", preset)).await;
    let address = with_cluster_ref(site(&["127.0.0.1"]));
    fixture.create::<CacheSite>(object(SPACE, "CacheSite", "local", address)).await;
    fixture.wait_for_condition::<CacheSite>("python", "Ready", "True").await;
    eventually("an Ingress with all hosts", || async {
        fixture.touch().await;
        let rules = fixture.api::<Ingress>().get_opt("edge-edge").await.unwrap()?.spec?.rules?;
        let hosts: Vec<_> = rules.into_iter().filter_map(|rule| rule.host).collect();
        (hosts == ["docs.test", "upstream.test", "young.test"]).then_some(())
    })
    .await;
}

async fn a_team_purges_only_its_own_site(plane: &ControlPlane, fixture: &OperatorFixture) {
    let purge = |line: &str| {
        let line = format!("purge {SPACE}/demo {line}");
        shoal(plane, TEAM, &line.split(' ').collect::<Vec<_>>())
    };
    purge("--site docs --deployment --yes").unwrap();
    purge("http://docs.test/a --prefix=http://young.test/b/ --site docs --tag \"t\\ --soft")
        .unwrap();
    let mixed = [
        json!({ "url": "http://docs.test/a" }),
        json!({ "prefix": "http://young.test/b/" }),
        json!({ "site": "spaces-team_docs", "tag": "\"t\\" }),
    ];
    let whole = [json!({ "site": "spaces-team_docs", "deployment": true })];
    let sent =
        [json!({ "purges": whole, "soft": false }), json!({ "purges": mixed, "soft": true })];
    assert_eq!(locked(&fixture.tier).purged, sent);

    for line in ["--site python --yes", "http://docs.test/a http://upstream.test/a", "image:nginx"]
    {
        purge(&format!("{line} --timeout 1s")).unwrap_err();
    }
    let purges: Api<CachePurge> = Api::namespaced(fixture.client.clone(), TEAM);
    eventually("three refusals", || async {
        let all = purges.list(&Default::default()).await.unwrap();
        let conditions = all.into_iter().filter_map(|it| it.status).flat_map(|it| it.conditions);
        (conditions.filter(|it| it.type_ == "Complete" && it.reason == "Refused").count() == 3)
            .then_some(())
    })
    .await;
    assert_eq!(locked(&fixture.tier).purged, sent);
}
