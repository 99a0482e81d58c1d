//! Tests the Helm chart: one command installs the operator and a cluster, an upgrade updates old
//! CRDs, and an uninstall cleans up. Helm, the API server and the controllers are real. The test
//! replaces the kubelet for Helm's job: it runs the operator's binary under the pod's service
//! account.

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
use crate::operator::{Operator, OperatorEnv};
use crate::plane::{ControlPlane, eventually};

const SPACE: &str = "one";

/// The folder with `helm`, the previous major version `helm3`, and other chart tools.
pub(crate) fn tools() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/control-plane/tools.sh");
    let output = Command::new(&script).arg("helm3").stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{} failed", script.display());
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

/// Runs `helm` and the pods of its jobs.
struct HelmRunner<'a> {
    plane: &'a ControlPlane,
    client: Client,
    helm: PathBuf,
    running: BTreeMap<String, Child>,
    /// Arguments of the jobs' pods, in order.
    ran: Vec<String>,
}

impl<'a> HelmRunner<'a> {
    fn new(plane: &'a ControlPlane, client: Client) -> Self {
        let helm = tools().join("helm");
        Self { plane, client, helm, running: BTreeMap::new(), ran: Vec::new() }
    }

    /// Runs `helm` with these values until it exits. Returns its output, as an error if it failed.
    async fn helm(&mut self, args: &[&str], values: &Value) -> Result<String, String> {
        let log_path = self.plane.file("helm.log");
        let file = self.plane.file("values.json");
        std::fs::write(&file, values.to_string()).unwrap();
        let log = std::fs::File::create(&log_path).unwrap();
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
            self.run_job_pods().await;
            if let Some(status) = child.try_wait().unwrap() {
                break status;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        };
        let output = std::fs::read_to_string(log_path).unwrap();
        if status.success() { Ok(output) } else { Err(output) }
    }

    async fn run_job_pods(&mut self) {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), SPACE);
        let of_jobs = "batch.kubernetes.io/job-name,app.kubernetes.io/component=definitions";
        let of_jobs = ListParams::default().labels(of_jobs);
        for pod in pods.list(&of_jobs).await.unwrap() {
            let name = pod.name_any();
            if let Some(child) = self.running.get_mut(&name) {
                let Some(status) = child.try_wait().unwrap() else { continue };
                let phase = if status.success() { "Succeeded" } else { "Failed" };
                let patch = Patch::Merge(json!({ "status": { "phase": phase } }));
                // The pod may have been deleted with its job by now.
                let _ = pods.patch_status(&name, &PatchParams::default(), &patch).await;
            } else {
                let child = self.start_job_pod(&pod).await;
                self.running.insert(name, child);
            }
        }
    }

    async fn start_job_pod(&mut self, pod: &Pod) -> Child {
        let spec = pod.spec.as_ref().unwrap();
        let account = spec.service_account_name.as_deref().unwrap();
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), SPACE);
        let by = PostParams::default();
        let request = TokenRequest::default();
        let answer = accounts.create_token_request(account, &by, &request).await.unwrap();
        let token = answer.status.unwrap().token;
        self.assert_minimal_permissions(&token).await;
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

    /// The job may neither delete a CRD nor read Secrets.
    async fn assert_minimal_permissions(&self, token: &str) {
        let client = self.plane.client_with_token(token).await;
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

/// Applies some templates of an operator that watches only the namespace `space`.
pub(crate) fn apply_templates(
    plane: &ControlPlane,
    space: &str,
    values: &[&str],
    templates: &[&str],
) {
    let rendered = Command::new(tools().join("helm"))
        .args([
            "template",
            "shoal",
            chart().as_str(),
            "--namespace",
            space,
            "--kube-version",
            "1.35.0",
        ])
        .arg(format!("--set=operator.namespaces={{{space}}},operator.userRoles=false"))
        .args(values)
        .args(templates.iter().map(|name| format!("--show-only=templates/operator/{name}.yaml")))
        .output()
        .unwrap();
    assert!(rendered.status.success(), "{rendered:?}");
    let file = plane.file(&format!("{space}-templates.yaml"));
    std::fs::write(&file, rendered.stdout).unwrap();
    kubectl(plane, &["apply", "-f", file.to_str().unwrap()]).unwrap();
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

/// Upgrades keep a manually scaled pool and a manually patched image until the values change, even
/// for objects that the chart of version 0.1.0 created.
async fn keeps_what_changed_at_run_time(runner: &mut HelmRunner<'_>) {
    let chart = chart();
    let plane = runner.plane;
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
    runner.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(now(both), "5/9.9.9");

    kubectl(plane, &["scale", "cachepool/main", "--replicas=6", "--namespace", SPACE]).unwrap();
    patch("cachepool/main", r#"{"metadata":{"annotations":{"shoal.dev/chart-replicas":null}}}"#);
    patch("cachecluster/cdn", r#"{"metadata":{"annotations":{"shoal.dev/chart-image":null}}}"#);
    runner.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(now(both), "6/9.9.9");

    let mut values = values("new.example.com");
    values["pools"]["main"]["replicas"] = 3.into();
    let force = [&upgrade[..], &["--force-conflicts"]].concat();
    runner.helm(&force, &values).await.unwrap();
    assert_eq!(now(both), "3/9.9.9", "only changed values are applied");
}

/// Upgrades also keep manual changes with Helm 3, which writes objects differently.
async fn upgrades_with_helm_3(runner: &mut HelmRunner<'_>) {
    let chart = chart();
    let newer = runner.helm.clone();
    runner.helm = tools().join("helm3");
    let mut values = values("third.example.com");
    values["operator"] = json!({ "enabled": false });
    values["pools"] = json!({ "third": { "replicas": 2 } });
    values["sites"] = json!({});
    runner.helm(&["install", "third", &chart], &values).await.unwrap();
    let pool = ["cachepool/third", "--namespace", SPACE];
    kubectl(runner.plane, &[&["scale", "--replicas=5"], &pool[..]].concat()).unwrap();
    values["pools"]["third"]["memory"] = "128Mi".into();
    runner.helm(&["upgrade", "third", &chart], &values).await.unwrap();
    let now = ["get", "--output=jsonpath={.spec.replicas}/{.spec.memory}"];
    assert_eq!(kubectl(runner.plane, &[&now[..], &pool].concat()).unwrap(), "5/128Mi");
    runner.helm(&["uninstall", "third"], &json!({})).await.unwrap();
    runner.helm = newer;
}

/// The API server accepts what the value `mirror` creates, from both versions of Helm.
async fn installs_a_mirror(runner: &mut HelmRunner<'_>) {
    let chart = chart();
    for (helm, distribution) in [("helm3", "gke"), ("helm", "k3s")] {
        runner.helm = tools().join(helm);
        let mirror = json!({ "distribution": distribution, "registries": ["*.a.test", "..."] });
        let values = json!({ "operator": { "enabled": false }, "mirror": mirror });
        let notes = runner.helm(&["install", "images", &chart], &values).await.unwrap();
        assert!(notes.contains("kubectl shoal mirror"), "{notes}");
        let objects = ["cachecluster/images", "cachepool/mirror", "cachesite/mirror"];
        kubectl(runner.plane, &[&["get", "--namespace", SPACE], &objects[..]].concat()).unwrap();
        runner.helm(&["uninstall", "images"], &json!({})).await.unwrap();
    }
}

/// The load test's job is left alone by upgrades that would change it, and does not run again by itself.
async fn load_test_runs_once(runner: &mut HelmRunner<'_>) {
    let chart = chart();
    let upgrade = ["upgrade", "cdn", chart.as_str()];
    let mut values = values("new.example.com");
    values["pools"]["main"]["replicas"] = 3.into();
    let jobs: Api<Job> = Api::namespaced(runner.client.clone(), SPACE);
    values["loadTest"] = json!({ "enabled": true });
    let client = runner.client.clone();
    runner.helm(&upgrade, &values).await.unwrap();
    let first = jobs.get("cdn-load-test").await.unwrap();
    values["loadTest"]["rate"] = 7.into();
    runner.helm(&upgrade, &values).await.unwrap();
    assert_eq!(jobs.get("cdn-load-test").await.unwrap().uid(), first.uid());
    jobs.delete("cdn-load-test", &DeleteParams::foreground()).await.unwrap();
    eventually("deletion of the job", || async {
        jobs.get_opt("cdn-load-test").await.unwrap().is_none().then_some(())
    })
    .await;
    runner.helm(&upgrade, &values).await.unwrap();
    assert_eq!(names::<Job>(&client).await, Vec::<String>::new(), "the job does not run again");
    values["loadTest"]["run"] = 2.into();
    runner.helm(&upgrade, &values).await.unwrap();
    assert_eq!(names::<Job>(&client).await, ["cdn-load-test-2"]);
}

/// An installation without a registry is refused while no Kubernetes node has the images.
async fn install_requires_images(runner: &mut HelmRunner<'_>, install: &[&str]) {
    let nodes: Api<Node> = Api::all(runner.client.clone());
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
        let refused = runner.helm(install, &values("old.example.com")).await.unwrap_err();
        let expected = format!("no Kubernetes node has the image {missing}:{version}: push");
        assert!(refused.contains(&expected), "{refused}");
    }
}

/// All objects in the namespace, and the release's cluster-scoped objects.
fn remaining_objects(plane: &ControlPlane) -> Vec<String> {
    let kinds = |more: &str| {
        let all = ["api-resources", "--verbs=list", "--output=name", more];
        let all = kubectl(plane, &all).unwrap();
        let all: Vec<&str> = all.lines().filter(|kind| !kind.starts_with("events")).collect();
        all.join(",")
    };
    let inside = kinds("--namespaced=true");
    let beside = kinds("--namespaced=false");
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

/// Installs a CRD with a field that was removed since, and none of the newer fields.
async fn install_older_site_crd(definitions: &Api<CustomResourceDefinition>) {
    let older = json!({ "spec": { "versions": [{
        "name": "v1alpha1", "served": true, "storage": true, "subresources": { "status": {} },
        "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": {
            "type": "object", "x-kubernetes-preserve-unknown-fields": true,
            "properties": { "gone": { "type": "string" } },
        }}}},
    }]}});
    let by = PatchParams::default();
    definitions.patch("cachesites.shoal.dev", &by, &Patch::Merge(older)).await.unwrap();
}

#[tokio::test]
async fn chart_installs_upgrades_and_uninstalls() {
    let plane = ControlPlane::start();
    let client = plane.client().await;
    let mut runner = HelmRunner::new(&plane, client.clone());
    define_monitors(&plane).await;
    let chart = chart();
    let install = ["install", "cdn", &chart, "--create-namespace"];
    install_requires_images(&mut runner, &install).await;
    runner.helm(&install, &values("old.example.com")).await.unwrap();
    assert_eq!(names::<CacheCluster>(&client).await, ["cdn"]);
    assert_eq!(names::<CachePool>(&client).await, ["main"]);
    assert_eq!(names::<CacheSite>(&client).await, ["docs"]);
    assert_eq!(runner.ran, Vec::<String>::new(), "the definitions came with the chart");
    let watch = ["get", "podmonitors,prometheusrules", "--namespace", SPACE, "--output=name"];
    let watched = kubectl(&plane, &watch).unwrap();
    assert_eq!(watched.lines().count(), 3, "scrapes of both, and the rules: {watched}");

    let second = ["install", "other", &chart];
    let refused = runner.helm(&second, &json!({})).await.unwrap_err();
    assert!(refused.contains("already manages all namespaces"), "{refused}");

    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    install_older_site_crd(&definitions).await;
    let upgrade = ["upgrade", "cdn", &chart];
    runner.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(runner.ran, ["crds --apply"]);
    for wanted in crd::all() {
        let installed = definitions.get(&wanted.name_any()).await.unwrap();
        let versions =
            [&installed, &wanted].map(|of| serde_json::to_value(&of.spec.versions).unwrap());
        assert_eq!(versions[0], versions[1], "{}", wanted.name_any());
    }
    let sites: Api<CacheSite> = Api::namespaced(client.clone(), SPACE);
    assert_eq!(sites.get("docs").await.unwrap().spec.hosts.unwrap(), ["new.example.com"]);
    runner.helm(&upgrade, &values("new.example.com")).await.unwrap();
    assert_eq!(runner.ran.len(), 1, "there is nothing to bring up to date");

    keeps_what_changed_at_run_time(&mut runner).await;
    upgrades_with_helm_3(&mut runner).await;
    installs_a_mirror(&mut runner).await;
    load_test_runs_once(&mut runner).await;

    let lists: Api<ConfigMap> = Api::namespaced(client.clone(), SPACE);
    let place =
        OperatorEnv { kubeconfig: plane.file("kubeconfig"), namespace: SPACE, admin_port: 1 };
    let operator = Operator::start(&plane, "one", &place);
    eventually("a super-node, and a site that is listed", || async {
        let listed = lists.get_opt("cdn-sites").await.unwrap()?.data?.contains_key("docs");
        (listed && !names::<CacheMember>(&client).await.is_empty()).then_some(())
    })
    .await;
    // Helm deletes the operator and the cluster together, so nothing may wait for the operator.
    drop(operator);
    runner.helm(&["uninstall", "cdn"], &json!({})).await.unwrap();
    assert_eq!(runner.ran.len(), 1, "no job is needed for it");
    assert_eq!(names::<CacheSite>(&client).await, Vec::<String>::new());
    assert_eq!(names::<CacheCluster>(&client).await, Vec::<String>::new());
    eventually("deletion of all objects of the release", || async {
        let left = remaining_objects(&plane);
        // The manual documents that the lease remains.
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
