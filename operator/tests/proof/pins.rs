//! Proves that `pinImages` keeps a Deployment startable: its registry stops for good, the machine
//! that fetched its image is destroyed, the cache is flooded, and a new machine pulls it by tag.
//!
//! A second image gets the same treatment without a pin. It must be lost, or the flood was too
//! weak.

use serde_json::{Value, json};

use crate::faults::pods;
use crate::kube::{CLUSTER, Kube, NAMESPACE, OPERATOR, POOL, name, serves};
use crate::mirror::{self, HOSTS_DIR};
use crate::objects::{self, HOST};
use crate::origin::OriginAccessLog;
use crate::{StepOutcome, lost, machines, runs, steps};

/// The step that destroys a machine, and may therefore lose requests.
pub(crate) const LOSS_STEP: &str = "pins: registry and node lost";
/// The Deployment's namespace, which is the only one whose images are pinned.
const APPS: &str = "shoal-proof-apps";
/// The registry's name in images, which has no address, and where `cluster.sh registry` serves it.
const REGISTRY: &str = "pinned.example.com";
const ORIGIN: &str = "http://registry.e2e:5010";
const PINNED: &str = "pinned.example.com/pinned:1";
const UNPINNED: &str = "pinned.example.com/unpinned:1";
const SITE: &str = "pinned";
/// The size of each node's volume, and of the store on it.
const VOLUME: &str = "128Mi";
const STORE_MIB: usize = 64;
/// Requests per flooding object. The store evicts objects with fewer uses first, which would spare
/// the images.
const FLOOD_USES: usize = 4;

/// Runs and pins the Deployment, stops the registry, and destroys the Deployment's machine.
pub(crate) fn lose_sources(kube: &Kube) -> StepOutcome {
    let others = machines::others(kube);
    if kube.settings.machines.is_none() || others.is_empty() {
        return Ok("skipped: this test does not control the machines".to_owned());
    }
    let machine = lost::choose_victim(kube, &others)?;
    lost::cluster(&["registry", "start"])?;
    let pinned = set_up(kube).and_then(|()| prefetch_and_purge(kube));
    let pinned = pinned.and_then(|()| run_and_pin(kube, &machine));
    lost::cluster(&["registry", "stop"])?;
    let pinned = pinned?;
    lost::set_replace_after(kube, Some(lost::REPLACE_AFTER_S))?;
    kube.wait_idle(120.0)?;
    lost::destroy(kube, &machine)?;
    Ok(format!("{pinned}; then the registry stopped, and {machine} was destroyed"))
}

fn set_pin_namespaces(kube: &Kube, namespaces: &[&str]) -> Result<(), String> {
    let chart = steps::chart();
    let args = ["upgrade", steps::OPERATOR_RELEASE, &chart, "--namespace", OPERATOR];
    let args = [&args[..], &["--reuse-values", "--wait", "--timeout", "120s"]].concat();
    kube.helm(&args, &json!({ "operator": { "pinNamespaces": namespaces } })).map(drop)
}

/// Makes every machine pull through a small node of its own.
fn set_up(kube: &Kube) -> Result<(), String> {
    let site = json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheSite",
        "metadata": { "name": SITE, "namespace": NAMESPACE },
        "spec": {
            "clusterRef": { "name": CLUSTER }, "hosts": ["127.0.0.1"], "preset": "registry",
            "origin": ORIGIN, "registries": [format!("{REGISTRY}={ORIGIN}")],
        },
    });
    kube.apply(&[objects::namespace(APPS), site])?;
    set_pin_namespaces(kube, &[APPS])?;
    machines::set_pod_security(kube, "privileged")?;
    let spec = json!({
        "perMachine": true, "storage": { "size": VOLUME }, "memory": "16Mi",
        "registryMirror": { "registries": [REGISTRY], "hostsDir": format!("/{HOSTS_DIR}") },
    });
    kube.patch("cachepool", POOL, &json!({ "spec": spec }))?;
    kube.wait_idle(400.0)?;
    kube.wait(60.0, "the registry's site", || kube.is_ready("cachesite", SITE))
}

/// A prefetch by name fetches an image once, and fetches it again only after a purge by name.
fn prefetch_and_purge(kube: &Kube) -> Result<(), String> {
    let names = json!([{ "name": format!("image:{UNPINNED}") }]);
    let expect_fetch = |is_missing: bool| {
        let spec = json!({ "names": names, "to": { "pool": POOL, "count": 1 } });
        let status = runs::complete(kube, "cacheprefetch", "CachePrefetch", spec)?;
        let has_image = |key: &str| status[key].as_u64() >= Some(mirror::IMAGE_BYTES);
        if has_image("readyBytes") && has_image("bytes") == is_missing {
            Ok(())
        } else {
            Err(format!("the image was missing: {is_missing}; its prefetch: {status}"))
        }
    };
    expect_fetch(true)?;
    expect_fetch(false)?;
    runs::complete(kube, "cachepurge", "CachePurge", json!({ "purges": names }))?;
    expect_fetch(true)
}

/// Pinning starts after the pull, so that the machine's own node has fetched the image.
fn run_and_pin(kube: &Kube, machine: &str) -> StepOutcome {
    kube.apply(&[objects::deployment(APPS, machine, PINNED)])?;
    let digest = wait_for_deployment(kube)?;
    mirror::run(kube, machine, UNPINNED, None)?;
    let settings = json!({ "namespaceSelector": {} });
    kube.patch("cachecluster", CLUSTER, &json!({ "spec": { "pinImages": settings } }))?;
    kube.wait(180.0, "the image's pin", || match &kube.list("cachepins", "")[..] {
        [pin] => kube.is_ready("cachepin", &name(pin)),
        all => Err(format!("there are {} CachePins", all.len())),
    })?;
    let status = pin_status(kube);
    if status["resolved"] != *digest || status["bytes"].as_u64() < Some(mirror::IMAGE_BYTES) {
        return Err(format!("the Deployment runs {digest}, but the pin's status is {status}"));
    }
    Ok(format!("{} bytes were pinned in {} copies", status["bytes"], status["copies"]))
}

fn pin_status(kube: &Kube) -> Value {
    kube.list("cachepins", "").first().map(|pin| pin["status"].clone()).unwrap_or_default()
}

/// Waits until the Deployment's pod runs, and returns the digest of its image.
fn wait_for_deployment(kube: &Kube) -> Result<String, String> {
    let mut digest = String::new();
    kube.wait(300.0, "the Deployment's pod", || {
        let all = kube.within(APPS).list("pods", "");
        let states = || json!(all.iter().map(|pod| &pod["status"]).collect::<Vec<_>>()).to_string();
        let pod = all.iter().find(|pod| serves(pod)).ok_or_else(states)?;
        let id = pod["status"]["containerStatuses"][0]["imageID"].as_str().unwrap_or_default();
        digest = id.rsplit('@').next().unwrap_or_default().to_owned();
        Ok(())
    })?;
    Ok(digest)
}

/// Floods the remaining nodes, and starts the Deployment on a new machine.
pub(crate) fn start_on_new_machine(kube: &Kube) -> StepOutcome {
    let Some(folder) = &kube.settings.machines else {
        return Ok("skipped: no machine was lost".to_owned());
    };
    let machine = lost::find_lost(kube, folder)?;
    let replaced = kube.wait(lost::REPLACED_WITHIN_S, "the loss of the machine's pods", || {
        let pods = [kube.within(APPS).list("pods", ""), kube.list("pods", "")].concat();
        if let Some(pod) = pods.iter().find(|pod| pod["spec"]["nodeName"] == *machine) {
            return Err(format!("{} is still there", name(pod)));
        }
        kube.is_ready("cachecluster", CLUSTER)?;
        let quorum = kube.get("cachecluster", CLUSTER)["status"]["quorum"].clone();
        if quorum == "3/3" { Ok(()) } else { Err(format!("the quorum is {quorum}")) }
    });
    let flooded = replaced.and_then(|()| flood(kube));
    lost::renew(kube, &machine)?;
    let flooded_mib = flooded?;
    let digest = wait_for_deployment(kube)?;
    let pinned = pin_status(kube);
    if pinned["resolved"] != *digest {
        return Err(format!("the Deployment runs {digest}, but the pin's status is {pinned}"));
    }
    expect_failed_pull(kube, &machine)?;
    clean_up(kube)?;
    Ok(format!(
        "after a flood of {flooded_mib} MiB, the new {machine} started the Deployment by tag; an \
         image without a pin was lost"
    ))
}

/// Requests twice a store's size of new objects from each node. Returns their size in MiB.
fn flood(kube: &Kube) -> Result<usize, String> {
    let log = OriginAccessLog::read(kube)?;
    let path = log.find_path(1 << 20).ok_or("the origin has sent no object of 1 MiB")?;
    let host = format!("Host: {HOST}");
    let count = 2 * STORE_MIB;
    let nodes: Vec<Value> = pods(kube, "node").into_iter().filter(serves).collect();
    for node in &nodes {
        let address = mirror::format_url_host(node["status"]["podIP"].as_str().unwrap_or_default());
        for number in 0..count {
            let url = format!("http://{address}:8080{path}?flood={}-{number}", name(node));
            let request = ["-o", "/dev/null", url.as_str()].repeat(FLOOD_USES);
            kube.curl(&[&["-H", host.as_str()], &request[..]].concat())?;
        }
    }
    let sent_mib = OriginAccessLog::read(kube)?.bytes().saturating_sub(log.bytes()) >> 20;
    match count * nodes.len() {
        total if total > 0 && sent_mib >= total as u64 => Ok(total),
        total => Err(format!("a flood of {total} MiB fetched {sent_mib} MiB from the origin")),
    }
}

fn expect_failed_pull(kube: &Kube, machine: &str) -> Result<(), String> {
    let pod = "unpinned";
    kube.kubectl(&["delete", "pod", pod, "--ignore-not-found"])?;
    kube.apply(&[objects::pulled(pod, machine, UNPINNED, None)])?;
    kube.wait(120.0, "a failed pull of the image without a pin", || {
        let state = kube.get("pod", pod)["status"]["containerStatuses"][0]["state"].clone();
        match state["waiting"]["reason"].as_str() {
            Some("ErrImagePull" | "ImagePullBackOff") => Ok(()),
            _ => Err(state.to_string()),
        }
    })?;
    kube.kubectl(&["delete", "pod", pod, "--wait=false"]).map(drop)
}

/// Releases the pin, and restores the pool and the operator.
fn clean_up(kube: &Kube) -> Result<(), String> {
    kube.patch("cachecluster", CLUSTER, &json!({ "spec": { "pinImages": null } }))?;
    kube.wait(90.0, "the release of the pin", || match kube.list("cachepins", "").len() {
        0 => Ok(()),
        left => Err(format!("{left} CachePins are left")),
    })?;
    set_pin_namespaces(kube, &[])?;
    kube.kubectl(&["delete", "namespace", APPS])?;
    kube.kubectl(&["delete", "cachesite", SITE])?;
    let spec = json!({
        "perMachine": false, "storage": { "size": "1Gi" }, "memory": "64Mi", "registryMirror": null,
    });
    kube.patch("cachepool", POOL, &json!({ "spec": spec }))?;
    kube.wait_idle(400.0)?;
    machines::set_pod_security(kube, "restricted")
}
