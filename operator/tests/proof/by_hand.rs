//! Steps that users run from the command line: `kubectl shoal`, and upgrades with Helm 3 and 4.

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::faults::pods;
use crate::kube::{CLUSTER, Kube, NAMESPACE, POOL, name};
use crate::objects::{self, HOST, ORIGIN};
use crate::steps;

/// The two Helm programs, each with the namespace of its release.
const HELMS: [(&str, &str); 2] = [("helm3", "shoal-helm3"), ("helm", "shoal-helm4")];
/// The names of the release and its cluster, and of its pool.
const RELEASE: &str = "again";
const RELEASE_POOL: &str = "main";

/// Every command of the plugin.
pub(crate) fn plugin(kube: &Kube) -> StepOutcome {
    let status = kube.plugin(&["status"])?;
    for part in ["cachecluster.shoal.dev/demo", "cachepool.shoal.dev/edge", "cachesite.shoal.dev"] {
        if !status.contains(part) {
            return Err(format!("`status` does not list {part}: {status}"));
        }
    }
    kube.plugin(&["purge", CLUSTER, &format!("http://{HOST}/o/1/a")])?;
    let before = nodes(kube);
    let top = kube.plugin(&["top"])?;
    if let Some(missing) = before.iter().find(|node| !top.contains(*node)) {
        return Err(format!("`top` does not list {missing}: {top}"));
    }
    if top.contains("does not answer") {
        return Err(top);
    }
    kube.plugin(&["restart", POOL])?;
    let mut planned = false;
    kube.wait(300.0, "restarted nodes", || {
        planned |= kube.plugin(&["plan"])?.contains("Node ");
        if let Some(old) = nodes(kube).iter().find(|node| before.contains(node)) {
            return Err(format!("{old} is still there"));
        }
        kube.is_ready("cachepool", POOL)
    })?;
    kube.wait_ready(120.0)?;
    if planned {
        Ok(format!("{} nodes restarted; `plan` showed the steps", before.len()))
    } else {
        Err("`plan` never showed a step while nodes were replaced".to_owned())
    }
}

fn nodes(kube: &Kube) -> Vec<String> {
    pods(kube, "node").iter().map(name).collect()
}

/// Installs a release with each major version of Helm, scales it by hand, upgrades it and rolls it
/// back as the manual describes. The manually chosen number of nodes must stay.
pub(crate) fn helm_upgrades(kube: &Kube) -> StepOutcome {
    let found = upgrade_and_roll_back(kube);
    for (helm, namespace) in HELMS {
        kube.plain_helm(helm, &["uninstall", RELEASE, "--namespace", namespace])?;
        kube.kubectl(&["delete", "namespace", namespace, "--wait=false"])?;
    }
    found
}

fn upgrade_and_roll_back(kube: &Kube) -> StepOutcome {
    let [old, new] = &kube.settings.versions;
    let mut lines = Vec::new();
    for (helm, namespace) in HELMS {
        lines.push(kube.plain_helm(helm, &["version", "--short"])?.trim().to_owned());
        kube.apply(&[objects::namespace(namespace)])?;
        release(kube, helm, "install", namespace, old)?;
    }
    wait_for_releases(kube, old, 1)?;
    for (helm, namespace) in HELMS {
        let scale = ["scale", "cachepool", RELEASE_POOL, "--replicas=2"];
        kube.within(namespace).kubectl(&scale)?;
        release(kube, helm, "upgrade", namespace, new)?;
    }
    wait_for_releases(kube, new, 2)?;
    for (helm, namespace) in HELMS {
        release(kube, helm, "upgrade", namespace, old)?;
    }
    wait_for_releases(kube, old, 2)?;
    Ok(format!("{}: upgraded to {new} and back, with the nodes that were scaled", lines.join(", ")))
}

/// `helm test` fails for a cluster that has a healthy tier and no node.
pub(crate) fn test_without_nodes(kube: &Kube) -> StepOutcome {
    const SPACE: &str = "shoal-empty";
    let values = json!({
        "registry": kube.settings.registry,
        "image": { "tag": kube.settings.versions[1], "pullPolicy": kube.settings.pull_policy },
        "operator": { "enabled": false },
        "cluster": { "enabled": true, "spec": {
            "superNodes": { "replicas": 1, "storage": { "size": "1Gi" } },
        } },
    });
    kube.apply(&[objects::namespace(SPACE)])?;
    kube.helm(&["install", RELEASE, &steps::chart(), "--namespace", SPACE], &values)?;
    let own = kube.within(SPACE);
    let ready = kube.wait(180.0, "the tier", || own.is_ready("cachecluster", RELEASE));
    let test = ["test", RELEASE, "--namespace", SPACE, "--timeout", "90s"];
    let tested = kube.plain_helm("helm", &test);
    let pod = own.get("pod", &format!("{RELEASE}-test"));
    kube.plain_helm("helm", &["uninstall", RELEASE, "--namespace", SPACE])?;
    kube.kubectl(&["delete", "namespace", SPACE, "--wait=false"])?;
    ready?;
    let mut containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    let request = containers.find(|it| it["name"] == "request");
    match (tested, request.and_then(|it| it["state"]["terminated"]["exitCode"].as_u64())) {
        (Err(_), Some(1..)) => Ok("the test's request failed, as it must".to_owned()),
        found => Err(format!("the test and its request ended with {found:?}")),
    }
}

fn release(kube: &Kube, helm: &str, verb: &str, namespace: &str, tag: &str) -> Result<(), String> {
    let values = json!({
        "registry": kube.settings.registry,
        "image": { "tag": tag, "pullPolicy": kube.settings.pull_policy },
        "operator": { "enabled": false },
        "cluster": { "enabled": true, "spec": {
            "superNodes": { "replicas": 1, "storage": { "size": "1Gi" } },
        } },
        "pools": { RELEASE_POOL: { "replicas": 1, "storage": { "size": "1Gi" }, "memory": "64Mi" } },
        "sites": { "files": {
            "hosts": [HOST], "origin": format!("http://{ORIGIN}.{NAMESPACE}.svc"),
        } },
    });
    let args = [verb, RELEASE, &steps::chart(), "--namespace", namespace];
    kube.run_helm_program(helm, &args, &values).map(|_| ())
}

/// Waits until the clusters of both releases run `version` with this many nodes.
fn wait_for_releases(kube: &Kube, version: &str, nodes: u64) -> Result<(), String> {
    for (helm, namespace) in HELMS {
        let own = kube.within(namespace);
        kube.wait(300.0, &format!("the release of {helm}"), || {
            own.is_ready("cachecluster", RELEASE)?;
            own.is_ready("cachepool", RELEASE_POOL)?;
            let cluster: Value = own.get("cachecluster", RELEASE);
            let pool = own.get("cachepool", RELEASE_POOL);
            // A release build appends its commit.
            let found = (
                cluster["status"]["version"].as_str().and_then(|it| it.split('+').next()),
                pool["spec"]["replicas"].as_u64(),
            );
            if found == (Some(version), Some(nodes)) {
                Ok(())
            } else {
                Err(format!("version and nodes are {found:?}, not {version}, {nodes}"))
            }
        })?;
    }
    Ok(())
}
