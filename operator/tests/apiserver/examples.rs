//! Applies the manifests and examples as users do. An API server with the CRDs and their CEL rules
//! must accept every one.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::chart::tools;
use crate::plane::{ControlPlane, eventually, programs};

/// Runs `kubectl` as an administrator. Returns its output, as an error if it failed.
pub(crate) fn kubectl(plane: &ControlPlane, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(programs().join("kubectl"));
    command.arg("--cache-dir").arg(plane.file("kubectl")).args(args);
    let output = command.env("KUBECONFIG", plane.file("kubeconfig")).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Installs the CRDs of the Prometheus operator, and waits until the API server serves them.
pub(crate) async fn define_monitors(plane: &ControlPlane) {
    let folder = tools().join("definitions").display().to_string();
    kubectl(plane, &["apply", "--server-side", "--filename", &folder]).unwrap();
    eventually("the kinds of Prometheus' operator", || async {
        kubectl(plane, &["get", "podmonitors,prometheusrules"]).ok()
    })
    .await;
}

/// The manual's command updates CRDs that another program created, and uninstalling the operator
/// does not delete the clusters.
#[tokio::test]
async fn definitions_are_updated_by_hand_and_outlive_the_operator() {
    let plane = ControlPlane::start();
    let client = plane.client().await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let at = |path: &str| root.join(path).display().to_string();
    let own = at("deploy/crds");
    a_pool_keeps_the_default_size_of_its_release(&plane, &root).await;
    let old = r#"{"spec":{"names":{"shortNames":["older"]}}}"#;
    let crd = "crd/cachepools.shoal.dev";
    let patch = ["patch", crd, "--type=merge", "--field-manager=helm", "--patch", old];
    kubectl(&plane, &patch).unwrap();
    let manual = std::fs::read_to_string(at("docs/kubernetes.md")).unwrap();
    let command = manual
        .split('`')
        .find(|it| it.starts_with("kubectl apply") && it.ends_with("deploy/crds/"));
    let words: Vec<&str> = command.unwrap().split(' ').skip(1).collect();
    let words: Vec<&str> = words
        .iter()
        .map(|word| if *word == "deploy/crds/" { own.as_str() } else { word })
        .collect();
    kubectl(&plane, &words).unwrap();
    let names = kubectl(&plane, &["get", crd, "--output=jsonpath={.spec.names.shortNames}"]);
    assert_eq!(names.unwrap(), r#"["cpool"]"#);

    let operator = at("deploy/manifests/operator");
    let apply = ["apply", "--server-side", "--force-conflicts", "--kustomize", &operator];
    kubectl(&plane, &apply).unwrap();
    eventually("a cluster", || async {
        kubectl(&plane, &["apply", "--kustomize", &at("deploy/manifests/cluster")]).ok()
    })
    .await;
    for folder in ["manifests/cluster", "examples/web-origin", "examples/object-store"] {
        assert_no_drift(&plane, &at(&format!("deploy/{folder}")));
    }
    let delete = ["delete", "--wait=false", "--kustomize", &operator];
    eventually("the policy", || async {
        let dry = ["delete", "--dry-run=server", crd];
        kubectl(&plane, &dry).err().filter(|why| why.contains("Shoal's CRDs stay"))
    })
    .await;
    let error = kubectl(&plane, &delete).unwrap_err();
    assert!(error.contains("Shoal's CRDs stay"), "{error}");
    let left = kubectl(&plane, &["get", "cacheclusters,cachepools", "--all-namespaces"]).unwrap();
    assert_eq!(left.lines().filter(|line| line.starts_with("shoal ")).count(), 2, "{left}");
    let gone =
        kubectl(&plane, &["get", "deployments", "--all-namespaces", "--output=name"]).unwrap();
    assert_eq!(gone, "");
    drop(client);
    eventually("removal of the policy", || async {
        kubectl(&plane, &["delete", "--filename", &own]).ok()
    })
    .await;
}

/// Creates pools under the CRDs of release 0.4, whose default size is larger, and then updates the CRDs.
async fn a_pool_keeps_the_default_size_of_its_release(plane: &ControlPlane, root: &Path) {
    let at = |path: &str| root.join(path).display().to_string();
    let crds = ["apply", "--server-side", "--field-manager=helm", "--filename"];
    kubectl(plane, &[&crds[..], &[&at("ci/compat/0.4-bd49145/surface/crds")]].concat()).unwrap();
    let apply = |name: &str, storage: Value, how: &str| {
        let mut spec = json!({ "clusterRef": { "name": "a" }, "storage": storage });
        spec.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        let pool = json!({
            "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool", "metadata": { "name": name },
            "spec": spec,
        });
        let file = plane.file("pool.json").display().to_string();
        std::fs::write(&file, pool.to_string()).unwrap();
        let size = "--output=jsonpath={.spec.storage.size}";
        kubectl(plane, &["apply", "--filename", &file, size, how]).ok()
    };
    let apply_all = || {
        Some([
            apply("client", Value::Null, "--server-side=false")?,
            apply("server", Value::Null, "--server-side")?,
            apply("volume", json!({ "type": "Volume" }), "--server-side")?,
        ])
    };
    assert_eq!(eventually("the old CRD", || async { apply_all() }).await, ["20Gi"; 3]);
    kubectl(plane, &[&crds[..], &[&at("deploy/crds")]].concat()).unwrap();
    eventually("the new default", || async {
        apply("new", Value::Null, "--dry-run=server").filter(|size| size == "10Gi")
    })
    .await;
    assert_eq!(apply_all().unwrap(), ["20Gi"; 3]);
}

/// Applies a folder as Argo CD does, and asserts that Argo CD would report no drift: the API server
/// must store every field as it was written.
fn assert_no_drift(plane: &ControlPlane, folder: &str) {
    let by = ["--server-side", "--force-conflicts", "--field-manager=argocd-controller"];
    kubectl(plane, &[&["apply"][..], &by[..], &["--kustomize", folder]].concat()).unwrap();
    let text = kubectl(plane, &["kustomize", folder]).unwrap();
    for document in text.split("\n---\n") {
        let wanted: Value = serde_saphyr::from_str(document).unwrap();
        let [kind, name] =
            [&wanted["kind"], &wanted["metadata"]["name"]].map(|it| it.as_str().unwrap());
        let space = wanted["metadata"]["namespace"].as_str().unwrap_or("default");
        let get = ["get", kind, name, "--namespace", space, "--output=json"];
        let actual: Value = serde_json::from_str(&kubectl(plane, &get).unwrap()).unwrap();
        assert_eq!(difference(&wanted, &actual), None, "{folder}: {kind} {name}");
    }
}

/// The first field of `wanted` that has a different value in `actual`.
fn difference(wanted: &Value, actual: &Value) -> Option<String> {
    match (wanted, actual) {
        (Value::Object(wanted), Value::Object(_)) => wanted.iter().find_map(|(key, value)| {
            difference(value, &actual[key]).map(|found| format!("{key}.{found}"))
        }),
        (Value::Array(all), Value::Array(now)) if all.len() == now.len() => {
            all.iter().zip(now).find_map(|(value, there)| difference(value, there))
        }
        _ => (wanted != actual).then(|| format!("{wanted} is {actual}")),
    }
}

#[tokio::test]
async fn all_manifests_and_examples_are_accepted() {
    let plane = ControlPlane::shared();
    plane.install_crds().await;
    define_monitors(&plane).await;
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    // A dry run creates no namespace, but namespaced objects need theirs to exist.
    for owner in ["operator", "cluster"] {
        let file = deploy.join(format!("manifests/{owner}/namespace.yaml")).display().to_string();
        kubectl(&plane, &["apply", "--server-side", "--filename", &file]).unwrap();
    }
    let mut taken = 0;
    let mut refused = Vec::new();
    for group in ["manifests", "examples"] {
        for entry in std::fs::read_dir(deploy.join(group)).unwrap() {
            let folder = entry.unwrap().path();
            if !folder.join("kustomization.yaml").is_file() {
                continue;
            }
            let folder = folder.display().to_string();
            let how = ["apply", "--server-side", "--force-conflicts", "--dry-run=server"];
            match kubectl(&plane, &[&how[..], &["--kustomize", &folder]].concat()) {
                Ok(_) => taken += 1,
                Err(why) => refused.push(format!("{folder}: {why}")),
            }
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    assert!(taken >= 9, "only {taken} folders were found");
}

/// Renders an example with further `settings` of Kustomize, and returns its object of this kind.
fn kustomize(example: &str, settings: &str, kind: &str) -> Value {
    let folder = tempfile::tempdir().unwrap();
    // Kustomize accepts only relative paths.
    let up = "../".repeat(folder.path().components().count());
    let base = format!("{up}{}/../deploy/examples/{example}", env!("CARGO_MANIFEST_DIR"));
    let text = format!("resources: [{base}]\n{settings}");
    std::fs::write(folder.path().join("kustomization.yaml"), text).unwrap();
    let mut command = Command::new(programs().join("kubectl"));
    let output = command.arg("kustomize").arg(folder.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let rendered = String::from_utf8(output.stdout).unwrap();
    let found = rendered.split("\n---\n").find(|it| it.contains(&format!("kind: {kind}\n")));
    serde_saphyr::from_str(found.unwrap()).unwrap()
}

#[test]
fn kustomize_changes_the_image_of_the_members() {
    let images = "images: [{name: shoal, newName: 'a.test:5/s', newTag: v9}]";
    let cluster = kustomize("web-origin", images, "CacheCluster");
    let cluster: shoal_operator::crd::CacheCluster = serde_json::from_value(cluster).unwrap();
    assert_eq!(cluster.spec.image.reference(), "a.test:5/s:v9");
}

#[test]
fn references_follow_a_name_prefix() {
    let spec = |example, kind| kustomize(example, "namePrefix: a-", kind)["spec"].clone();
    for kind in ["CachePool", "CacheSite", "CachePurge"] {
        assert_eq!(spec("web-origin", kind)["clusterRef"]["name"], "a-shoal", "{kind}");
    }
    assert_eq!(spec("web-origin", "CachePurge")["purges"][0]["site"], "a-docs");
    let service = spec("registry-mirror", "Service");
    assert_eq!(service["selector"]["shoal.dev/cluster"], "a-shoal");
    assert_eq!(service["selector"]["shoal.dev/pool"], "a-nodes");
}
