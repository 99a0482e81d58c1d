//! The chart as people use it: one command for the operator and a cluster, an upgrade that finds old
//! definitions, the end. Helm, API server and controllers are the real ones; what a kubelet would do
//! with Helm's job is done here: the operator's binary runs, under the pod's own account.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod, ServiceAccount};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use shoal_operator::crd::{self, CacheCluster, CacheMember, CachePool, CacheSite};

use crate::examples::{define_monitors, kubectl};
use crate::operator::{Operator, Place};
use crate::plane::{Plane, eventually};

const SPACE: &str = "one";

/// The folder with `helm`, with `helm3` of the line before, and with what else looks at charts.
pub(crate) fn tools() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/control-plane/tools.sh");
    let output = Command::new(&script).arg("helm3").stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{} failed", script.display());
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

/// `helm`, and whoever runs the pods of its jobs.
struct Hands<'a> {
    plane: &'a Plane,
    client: Client,
    helm: PathBuf,
    running: BTreeMap<String, Child>,
    /// Arguments of the jobs' pods, in order.
    ran: Vec<String>,
}

impl<'a> Hands<'a> {
    fn new(plane: &'a Plane, client: Client) -> Self {
        let helm = tools().join("helm");
        Self { plane, client, helm, running: BTreeMap::new(), ran: Vec::new() }
    }

    /// Runs `helm` with these values to its end; what it said, as an error where it failed.
    async fn helm(&mut self, args: &[&str], values: &Value) -> Result<String, String> {
        let (said, file) = (self.plane.file("helm.log"), self.plane.file("values.json"));
        std::fs::write(&file, values.to_string()).unwrap();
        let log = std::fs::File::create(&said).unwrap();
        let mut command = Command::new(&self.helm);
        command.args(args).args(["--namespace", SPACE, "--timeout", "170s"]);
        if args[0] != "uninstall" {
            command.arg("--values").arg(file);
        }
        let home = self.plane.file("helm");
        for name in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"] {
            command.env(name, &home);
        }
        command.env("KUBECONFIG", self.plane.file("kubeconfig")).stdin(Stdio::null());
        let mut child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let status = loop {
            self.work().await;
            if let Some(status) = child.try_wait().unwrap() {
                break status;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        };
        let said = std::fs::read_to_string(said).unwrap();
        if status.success() { Ok(said) } else { Err(said) }
    }

    async fn work(&mut self) {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), SPACE);
        let of_jobs = "batch.kubernetes.io/job-name,app.kubernetes.io/component=definitions";
        let of_jobs = ListParams::default().labels(of_jobs);
        for pod in pods.list(&of_jobs).await.unwrap() {
            let name = pod.name_any();
            if let Some(child) = self.running.get_mut(&name) {
                let Some(status) = child.try_wait().unwrap() else { continue };
                let phase = if status.success() { "Succeeded" } else { "Failed" };
                let patch = Patch::Merge(json!({ "status": { "phase": phase } }));
                // It may be gone with its job by now.
                let _ = pods.patch_status(&name, &PatchParams::default(), &patch).await;
            } else {
                let child = self.begin(&pod).await;
                self.running.insert(name, child);
            }
        }
    }

    async fn begin(&mut self, pod: &Pod) -> Child {
        let spec = pod.spec.as_ref().unwrap();
        let account = spec.service_account_name.as_deref().unwrap();
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), SPACE);
        let (by, request) = (PostParams::default(), TokenRequest::default());
        let answer = accounts.create_token_request(account, &by, &request).await.unwrap();
        let token = answer.status.unwrap().token;
        self.has_no_more_rights(&token).await;
        let args = spec.containers[0].args.clone().unwrap();
        self.ran.push(args.join(" "));
        let log = std::fs::File::create(self.plane.file(&format!("{account}.log"))).unwrap();
        Command::new(env!("CARGO_BIN_EXE_shoal-operator"))
            .args(args)
            .env("KUBECONFIG", self.plane.kubeconfig_file(account, &token))
            .env("POD_NAMESPACE", SPACE)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap()
    }

    /// The job may not take a definition away, or look at a secret.
    async fn has_no_more_rights(&self, token: &str) {
        let client = self.plane.client_of(token).await;
        let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
        let secrets: Api<k8s_openapi::api::core::v1::Secret> = Api::namespaced(client, SPACE);
        let delete = definitions.delete("cachesites.shoal.dev", &DeleteParams::default()).await;
        let list = secrets.list(&ListParams::default()).await;
        for refused in [delete.map(drop), list.map(drop)] {
            let Err(kube::Error::Api(status)) = refused else { panic!("{refused:?}") };
            assert_eq!(status.code, 403, "{status:?}");
        }
    }
}

fn chart() -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/helm/shoal").display().to_string()
}

fn values(host: &str) -> Value {
    json!({
        "cluster": { "enabled": true },
        "pools": { "main": { "replicas": 2 } },
        "sites": { "docs": { "hosts": [host], "origin": "http://origin.example.com" } },
    })
}

/// The names of all objects of a kind.
async fn names<K>(client: &Client) -> Vec<String>
where
    K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(client.clone(), SPACE);
    api.list(&ListParams::default()).await.unwrap().iter().map(ResourceExt::name_any).collect()
}

/// Nodes were scaled and the image was patched, by people: upgrades leave both alone, also where the chart of
/// version 0.1.0 made the objects, until the values change.
async fn keeps_what_changed_at_run_time(hands: &mut Hands<'_>) {
    let (chart, plane) = (chart(), hands.plane);
    let upgrade = ["upgrade", "cdn", chart.as_str()];
    let patch = |object: &str, patch: &str| {
        let what = ["patch", object, "--type=merge", "--namespace", SPACE, "--patch", patch];
        kubectl(plane, &what).unwrap();
    };
    let now = |what: &str| {
        let what = format!("jsonpath={{{what}}}");
        let objects = ["get", "cachepool/main", "cachecluster/cdn", "--namespace", SPACE];
        kubectl(plane, &[&objects[..], &["--output", &what]].concat()).unwrap()
    };
    let both = ".items[0].spec.replicas}/{.items[1].spec.image.tag";
    kubectl(plane, &["scale", "cachepool/main", "--replicas=5", "--namespace", SPACE]).unwrap();
    patch("cachecluster/cdn", r#"{"spec":{"image":{"tag":"9.9.9"}}}"#);
    hands.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(now(both), "5/9.9.9");

    kubectl(plane, &["scale", "cachepool/main", "--replicas=6", "--namespace", SPACE]).unwrap();
    patch("cachepool/main", r#"{"metadata":{"annotations":{"shoal.dev/chart-replicas":null}}}"#);
    patch("cachecluster/cdn", r#"{"metadata":{"annotations":{"shoal.dev/chart-image":null}}}"#);
    hands.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(now(both), "6/9.9.9");

    let mut values = values("new.example.com");
    values["pools"]["main"]["replicas"] = 3.into();
    let force = [&upgrade[..], &["--force-conflicts"]].concat();
    hands.helm(&force, &values).await.unwrap();
    assert_eq!(now(both), "3/9.9.9", "what the values say anew, and nothing else");
}

/// The same with a release of Helm 3's own, which writes objects in another way.
async fn upgrades_by_the_line_before(hands: &mut Hands<'_>) {
    let (chart, newer) = (chart(), hands.helm.clone());
    hands.helm = tools().join("helm3");
    let mut values = values("third.example.com");
    values["operator"] = json!({ "enabled": false });
    values["pools"] = json!({ "third": { "replicas": 2 } });
    values["sites"] = json!({});
    hands.helm(&["install", "third", &chart], &values).await.unwrap();
    let pool = ["cachepool/third", "--namespace", SPACE];
    kubectl(hands.plane, &[&["scale", "--replicas=5"], &pool[..]].concat()).unwrap();
    values["pools"]["third"]["memory"] = "128Mi".into();
    hands.helm(&["upgrade", "third", &chart], &values).await.unwrap();
    let now = ["get", "--output=jsonpath={.spec.replicas}/{.spec.memory}"];
    assert_eq!(kubectl(hands.plane, &[&now[..], &pool].concat()).unwrap(), "5/128Mi");
    hands.helm(&["uninstall", "third"], &json!({})).await.unwrap();
    hands.helm = newer;
}

/// The load test's job is left alone by upgrades that would change it, and does not run again by itself.
async fn loads_once(hands: &mut Hands<'_>) {
    let chart = chart();
    let upgrade = ["upgrade", "cdn", chart.as_str()];
    let mut values = values("new.example.com");
    values["pools"]["main"]["replicas"] = 3.into();
    let jobs: Api<Job> = Api::namespaced(hands.client.clone(), SPACE);
    values["loadTest"] = json!({ "enabled": true });
    let client = hands.client.clone();
    hands.helm(&upgrade, &values).await.unwrap();
    let first = jobs.get("cdn-load-test").await.unwrap();
    values["loadTest"]["rate"] = 7.into();
    hands.helm(&upgrade, &values).await.unwrap();
    assert_eq!(jobs.get("cdn-load-test").await.unwrap().uid(), first.uid());
    jobs.delete("cdn-load-test", &DeleteParams::foreground()).await.unwrap();
    eventually("the end of the job", || async {
        jobs.get_opt("cdn-load-test").await.unwrap().is_none().then_some(())
    })
    .await;
    hands.helm(&upgrade, &values).await.unwrap();
    assert_eq!(names::<Job>(&client).await, Vec::<String>::new(), "it ran");
    values["loadTest"]["run"] = 2.into();
    hands.helm(&upgrade, &values).await.unwrap();
    assert_eq!(names::<Job>(&client).await, ["cdn-load-test-2"]);
}

/// An installation without a registry is refused while no Kubernetes node has the images.
async fn wants_images(hands: &mut Hands<'_>, install: &[&str]) {
    let nodes: Api<Node> = Api::all(hands.client.clone());
    let node = serde_json::from_value(json!({ "metadata": { "name": "machine" } })).unwrap();
    nodes.create(&PostParams::default(), &node).await.unwrap();
    let version = env!("CARGO_PKG_VERSION");
    let shoal = format!("docker.io/library/shoal:{version}");
    let operator = format!("docker.io/library/shoal-operator:{version}");
    for (names, missing) in [
        (vec!["registry.k8s.io/pause:3.10"], Some("shoal-operator")),
        (vec!["docker.io/library/not-shoal:0.1.0", &operator], Some("shoal")),
        (vec![&shoal, &operator], None),
    ] {
        let images: Vec<_> = names.iter().map(|name| json!({ "names": [name] })).collect();
        let status = Patch::Merge(json!({ "status": { "images": images } }));
        nodes.patch_status("machine", &PatchParams::default(), &status).await.unwrap();
        let Some(missing) = missing else { continue };
        let refused = hands.helm(install, &values("old.example.com")).await.unwrap_err();
        let expected = format!("no Kubernetes node has the image {missing}:{version}: push");
        assert!(refused.contains(&expected), "{refused}");
    }
}

/// All objects in the namespace, of every kind, and those of the release beside it.
fn left(plane: &Plane) -> Vec<String> {
    let kinds = |more: &str| {
        let all = ["api-resources", "--verbs=list", "--output=name", more];
        let all = kubectl(plane, &all).unwrap();
        let all: Vec<&str> = all.lines().filter(|kind| !kind.starts_with("events")).collect();
        all.join(",")
    };
    let (inside, beside) = (kinds("--namespaced=true"), kinds("--namespaced=false"));
    let get = |more: &[&str]| {
        let get = ["get", "--ignore-not-found", "--output=name"];
        kubectl(plane, &[&get[..], more].concat()).unwrap()
    };
    let release = "--selector=app.kubernetes.io/instance=cdn";
    let all = get(&[&inside, "--namespace", SPACE]) + &get(&[&beside, release]);
    let objects = all.lines().filter(|line| line.contains('/') && !line.contains(' '));
    let mut all: Vec<String> = objects.map(str::to_owned).collect();
    all.sort();
    all.dedup();
    all
}

#[tokio::test]
async fn one_command_installs_and_upgrades_and_ends() {
    let plane = Plane::start();
    let client = plane.client().await;
    let mut hands = Hands::new(&plane, client.clone());
    define_monitors(&plane).await;
    let chart = chart();
    let install = ["install", "cdn", &chart, "--create-namespace"];
    wants_images(&mut hands, &install).await;
    hands.helm(&install, &values("old.example.com")).await.unwrap();
    assert_eq!(names::<CacheCluster>(&client).await, ["cdn"]);
    assert_eq!(names::<CachePool>(&client).await, ["main"]);
    assert_eq!(names::<CacheSite>(&client).await, ["docs"]);
    assert_eq!(hands.ran, Vec::<String>::new(), "the definitions came with the chart");
    let watch = ["get", "podmonitors,prometheusrules", "--namespace", SPACE, "--output=name"];
    let watched = kubectl(&plane, &watch).unwrap();
    assert_eq!(watched.lines().count(), 3, "scrapes of both, and the rules: {watched}");

    let second = ["install", "other", &chart];
    let refused = hands.helm(&second, &json!({})).await.unwrap_err();
    assert!(refused.contains("already manages all namespaces"), "{refused}");

    // As an older version had it: a field that is gone since, and none of what came later.
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    let older = json!({ "spec": { "versions": [{
        "name": "v1alpha1", "served": true, "storage": true, "subresources": { "status": {} },
        "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": {
            "type": "object", "x-kubernetes-preserve-unknown-fields": true,
            "properties": { "gone": { "type": "string" } },
        }}}},
    }]}});
    let by = PatchParams::default();
    definitions.patch("cachesites.shoal.dev", &by, &Patch::Merge(older)).await.unwrap();
    let upgrade = ["upgrade", "cdn", &chart];
    hands.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(hands.ran, ["crds --apply"]);
    for wanted in crd::all() {
        let there = definitions.get(&wanted.name_any()).await.unwrap();
        let versions = [&there, &wanted].map(|of| serde_json::to_value(&of.spec.versions).unwrap());
        assert_eq!(versions[0], versions[1], "{}", wanted.name_any());
    }
    let sites: Api<CacheSite> = Api::namespaced(client.clone(), SPACE);
    assert_eq!(sites.get("docs").await.unwrap().spec.hosts.unwrap(), ["new.example.com"]);
    hands.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(hands.ran.len(), 1, "there is nothing to bring up to date");

    keeps_what_changed_at_run_time(&mut hands).await;
    upgrades_by_the_line_before(&mut hands).await;
    loads_once(&mut hands).await;

    let lists: Api<ConfigMap> = Api::namespaced(client.clone(), SPACE);
    let place = Place { kubeconfig: plane.file("kubeconfig"), namespace: SPACE, admin_port: 1 };
    let operator = Operator::start(&plane, "one", &place);
    eventually("a super-node, and a site that is listed", || async {
        let listed = lists.get_opt("cdn-sites").await.unwrap()?.data?.contains_key("docs");
        (listed && !names::<CacheMember>(&client).await.is_empty()).then_some(())
    })
    .await;
    // Helm takes operator and cluster at once: nothing waits for one that is gone.
    drop(operator);
    hands.helm(&["uninstall", "cdn"], &json!({})).await.unwrap();
    assert_eq!(hands.ran.len(), 1, "no job is needed for it");
    assert_eq!(names::<CacheSite>(&client).await, Vec::<String>::new());
    assert_eq!(names::<CacheCluster>(&client).await, Vec::<String>::new());
    eventually("the end of all that was the release's", || async {
        let left = left(&plane);
        // The manual names the lease.
        let known = [
            "configmap/kube-root-ca.crt",
            "lease.coordination.k8s.io/shoal-operator",
            "serviceaccount/default",
        ];
        (left == known).then_some(()).or_else(|| {
            println!("left: {left:?}");
            None
        })
    })
    .await;
    assert!(definitions.get_opt("cachesites.shoal.dev").await.unwrap().is_some());
}
