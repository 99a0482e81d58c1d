//! Puts a container registry behind Shoal, as in `deploy/examples/registry-mirror`: each machine's
//! containerd pulls an image through its local node. The registry is not reachable in any other
//! way.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::faults::pods;
use crate::kube::{CLUSTER, Kube, NAMESPACE, name, serves};
use crate::machines::sum_metric;
use crate::objects;
use crate::private;

/// The example's file for containerd, and the registry that it names.
const HOSTS: &str = include_str!("../../../deploy/examples/registry-mirror/hosts.toml");
const REGISTRY: &str = "registry.example.com";
/// The URL at which `operator/tests/e2e/cluster.sh` serves the registry, and the registry's image.
const ORIGIN: &str = "http://registry.e2e:5000";
const IMAGE: &str = "registry.example.com/pulled:1";
/// A name of the folder in which the machines' containerd looks for `hosts.toml` files. As on Talos
/// and GKE, it is not `certs.d`.
pub(crate) const HOSTS_DIR: &str = "run/containerd/hosts.d";
/// The image's minimum size: the script's random data.
pub(crate) const IMAGE_BYTES: u64 = 3_000_000;

/// Runs a pod on every machine, with an image pulled through the node-local `service`.
pub(crate) fn pull(kube: &Kube, service: &Value, machines: &[Value]) -> StepOutcome {
    let Some(folder) = &kube.settings.machines else {
        return Ok("no image was pulled: these machines' containerd is out of reach".to_owned());
    };
    let address = service["spec"]["clusterIP"].as_str().ok_or("the service has no address")?;
    let address = &format_url_host(address);
    kube.apply(&[json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheSite",
        "metadata": { "name": "registry", "namespace": NAMESPACE },
        "spec": { "clusterRef": { "name": CLUSTER }, "hosts": [address], "origin": ORIGIN },
    })])?;
    kube.wait(60.0, "the registry's site", || kube.is_ready("cachesite", "registry"))?;
    for machine in machines.iter().map(name) {
        write_hosts(folder, &machine, address)?;
        pull_on(kube, &machine)?;
    }
    kube.kubectl(&["delete", "cachesite", "registry"])?;
    let private = private::pull(kube, machines)?;
    Ok(format!("{} machines pulled an image through their nodes; {private}", machines.len()))
}

/// Formats an address for URLs and `Host` headers.
pub(crate) fn format_url_host(address: &str) -> String {
    if address.contains(':') { format!("[{address}]") } else { address.to_owned() }
}

/// Writes the example's `hosts.toml`, which makes a machine's containerd use Shoal as a registry
/// mirror.
fn write_hosts(folder: &Path, machine: &str, address: &str) -> Result<(), String> {
    if !HOSTS.contains("SERVICE_ADDRESS") || !HOSTS.contains(REGISTRY) {
        return Err(
            "the example's hosts.toml has no SERVICE_ADDRESS, or another registry".to_owned()
        );
    }
    let hosts = HOSTS.replace("SERVICE_ADDRESS", address);
    let own = folder.join(machine).join(HOSTS_DIR).join(REGISTRY);
    let written = fs::create_dir_all(&own).and_then(|()| fs::write(own.join("hosts.toml"), hosts));
    written.map_err(|error| format!("{}: {error}", own.display()))
}

fn pull_on(kube: &Kube, machine: &str) -> Result<(), String> {
    run(kube, machine, IMAGE, None)?;
    let nodes = pods(kube, "node");
    let own = |node: &&Value| node["spec"]["nodeName"] == machine && serves(node);
    let own = nodes.iter().find(own).map(name);
    let own = own.ok_or(format!("no node on {machine}"))?;
    match sum_metric(kube, &own, "shoal_site_requests_total{site=\"registry\"")? {
        0 => Err(format!("{machine} pulled an image, and not from its own node {own}")),
        _ => Ok(()),
    }
}

/// Pulls and runs an image on a machine.
pub(crate) fn run(
    kube: &Kube,
    machine: &str,
    image: &str,
    secret: Option<&str>,
) -> Result<(), String> {
    let pod = format!("pulled-{machine}");
    kube.kubectl(&["delete", "pod", &pod, "--ignore-not-found"])?;
    kube.apply(&[objects::pulled(&pod, machine, image, secret)])?;
    kube.wait(60.0, &format!("a pulled image on {machine}"), || {
        let status = kube.get("pod", &pod)["status"].clone();
        if status["phase"] == "Running" {
            Ok(())
        } else {
            Err(status["containerStatuses"][0]["state"].to_string())
        }
    })?;
    kube.kubectl(&["delete", "pod", &pod, "--wait=false"]).map(|_| ())
}
