//! Tests a `perMachine` pool with real kubelets: machines that start and stop matching it, and an
//! image that does not exist.

use serde_json::{Value, json};

use crate::kube::{CLUSTER, Kube, NAMESPACE, OPERATOR, ProofStopwatch, name, serves};
use crate::objects::HOST;
use crate::{StepOutcome, machines, mirror, pools};

pub(crate) const POOL: &str = "local";
/// The label of the machines that the pool selects.
const LABEL: &str = "example.com/cache";

fn is_in_daemon_set(pod: &Value) -> bool {
    let mut owners = pod["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|owner| owner["kind"] == "DaemonSet" && owner["controller"] == true)
}

/// Waits until the pool is Ready, with one pod on each of these machines and no others, all
/// controlled by its DaemonSet.
pub(crate) fn wait_for_nodes_on(kube: &Kube, machines: &[String]) -> Result<(), String> {
    let mut wanted: Vec<&str> = machines.iter().map(String::as_str).collect();
    wanted.sort_unstable();
    kube.wait(120.0, "a node on each machine", || {
        let pods = pools::pods_of(kube, POOL);
        if let Some(pod) = pods.iter().find(|pod| !serves(pod) || !is_in_daemon_set(pod)) {
            return Err(format!("{} does not serve, or is not a DaemonSet's", name(pod)));
        }
        let mut found: Vec<&str> =
            pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
        found.sort_unstable();
        if found != wanted {
            return Err(format!("there are nodes on {found:?}, not on {wanted:?}"));
        }
        kube.is_ready("cachepool", POOL)
    })
}

pub(crate) fn follow_machines(kube: &Kube) -> StepOutcome {
    let all = machines::all(kube);
    let Some((last, others)) = all.split_last().filter(|(_, others)| !others.is_empty()) else {
        return Ok("skipped: the cluster has one machine only".to_owned());
    };
    others.iter().try_for_each(|machine| select(kube, machine, true))?;
    let service = json!({ "ipFamilyPolicy": "PreferDualStack" });
    let spec = json!({ "perMachine": true, "pod": { "nodeSelector": { LABEL: "yes" } }, "service": service });
    pools::create(kube, POOL, spec)?;
    let found = wait_for_nodes_on(kube, others).and_then(|()| {
        let watch = ProofStopwatch::start();
        select(kube, last, true)?;
        wait_for_nodes_on(kube, &all)?;
        let joined_s = watch.seconds();
        let stalled = roll_to_missing_image(kube, &all)?;
        check_zones_and_families(kube)?;
        cordon_and_work_without_operator(kube, &all)?;
        select(kube, last, false)?;
        wait_for_nodes_on(kube, others)?;
        Ok(format!("{last} served {joined_s:.0} s after its label, and left without it; {stalled}"))
    });
    pools::delete(kube, POOL)?;
    all.iter().try_for_each(|machine| select(kube, machine, false))?;
    found
}

fn select(kube: &Kube, machine: &str, selected: bool) -> Result<(), String> {
    let labels = json!({ LABEL: selected.then_some("yes") });
    kube.patch("node", machine, &json!({ "metadata": { "labels": labels } }))
}

/// The rollout stalls after one machine, and the previous image repairs it.
fn roll_to_missing_image(kube: &Kube, all: &[String]) -> StepOutcome {
    let repository = kube.settings.repository("shoal");
    let policy = &kube.settings.pull_policy;
    let image = json!({ "repository": repository, "tag": "missing", "pullPolicy": policy });
    kube.patch("cachepool", POOL, &json!({ "spec": { "image": image } }))?;
    let message = kube.wait_for_condition(POOL, "Stalled")?;
    let serving = pools::pods_of(kube, POOL).iter().filter(|pod| serves(pod)).count();
    let is_ready = kube.is_ready("cachepool", POOL).is_ok();
    if is_ready || serving + 1 != all.len() || !message.contains(":missing") {
        return Err(format!("Stalled with {serving} serving nodes, Ready {is_ready}: {message}"));
    }
    kube.patch("cachepool", POOL, &json!({ "spec": { "image": null } }))?;
    wait_for_nodes_on(kube, all)?;
    Ok("a missing image stalled the roll at one machine".to_owned())
}

/// Each node knows its machine's zone, and the pool answers at each address of its Service.
fn check_zones_and_families(kube: &Kube) -> Result<(), String> {
    for pod in pools::pods_of(kube, POOL) {
        let machine = kube.get("node", pod["spec"]["nodeName"].as_str().unwrap_or_default());
        let zone = machine["metadata"]["labels"]["topology.kubernetes.io/zone"]
            .as_str()
            .unwrap_or_default();
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}:9400/proxy/metrics", name(&pod));
        if !kube.kubectl(&["get", "--raw", &path])?.contains(&format!("zone=\"{zone}\"")) {
            return Err(format!("{} does not report the zone {zone}", name(&pod)));
        }
    }
    let service = kube.get("service", &format!("{POOL}-edge"));
    let addresses = service["spec"]["clusterIPs"].as_array().ok_or("the pool has no Service")?;
    // Only the test's own cluster has a route from here to its Services.
    if kube.settings.machines.is_none() {
        return Ok(());
    }
    addresses.iter().filter_map(Value::as_str).try_for_each(|address| {
        kube.request_repeatedly(&format!("http://{}/ready", mirror::format_url_host(address)), 3)
    })
}

/// The only copy of a pin moves off a cordoned machine. That machine's pod then restarts without the
/// operator.
fn cordon_and_work_without_operator(kube: &Kube, all: &[String]) -> Result<(), String> {
    let path = crate::origin::OriginAccessLog::read(kube)?
        .find_path(1 << 20)
        .ok_or("no object of 1 MiB")?
        .to_string();
    let spec = json!({ "clusterRef": { "name": CLUSTER }, "name": format!("http://{HOST}{path}"), "copies": 1 });
    let metadata = json!({ "name": "one", "namespace": NAMESPACE });
    kube.apply(&[json!({ "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePin", "metadata": metadata, "spec": spec })])?;
    kube.wait(60.0, "the pin", || kube.is_ready("cachepin", "one"))?;
    let list_keepers = || -> Vec<String> {
        let keeps = |pod: &&Value| {
            machines::sum_metric(kube, &name(pod), "shoal_pinned_bytes").is_ok_and(|it| it > 0)
        };
        let nodes = kube.list("pods", "shoal.dev/role=node");
        nodes
            .iter()
            .filter(keeps)
            .filter_map(|pod| Some(pod["spec"]["nodeName"].as_str()?.to_owned()))
            .collect()
    };
    let machine = list_keepers().pop().ok_or("no node keeps the pin")?;
    kube.kubectl(&["cordon", &machine])?;
    let moved =
        kube.wait(30.0, "the pinned copy on another machine", || match &list_keepers()[..] {
            [other] if *other != machine => kube.is_ready("cachepool", POOL),
            keepers => Err(format!("it is on {keepers:?}")),
        });
    kube.kubectl(&["uncordon", &machine])?;
    kube.kubectl(&["delete", "cachepin", "one"])?;
    moved?;

    let operator = kube.within(OPERATOR);
    let replicas =
        operator.list("deployments", "").pop().unwrap_or_default()["spec"]["replicas"].to_string();
    operator.kubectl(&["scale", "deployment", "--all", "--replicas=0"])?;
    let there = format!("--field-selector=spec.nodeName={machine}");
    let deleted =
        kube.kubectl(&["delete", "pods", "-l", &format!("shoal.dev/pool={POOL}"), &there]);
    let restarted = deleted.and_then(|_| {
        kube.wait(120.0, "a new node without the operator", || {
            let count = pools::pods_of(kube, POOL).iter().filter(|pod| serves(pod)).count();
            if count == all.len() { Ok(()) } else { Err(format!("{count} serve")) }
        })
    });
    operator.kubectl(&["scale", "deployment", "--all", "--replicas", &replicas])?;
    restarted
}
