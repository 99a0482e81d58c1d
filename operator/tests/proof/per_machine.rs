//! Tests a `perMachine` pool with real kubelets: machines that start and stop matching it, and an
//! image that does not exist.

use serde_json::{Value, json};

use crate::kube::{Kube, ProofStopwatch, name, serves};
use crate::{StepOutcome, machines, pools};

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
    let spec = json!({ "perMachine": true, "pod": { "nodeSelector": { LABEL: "yes" } } });
    pools::create(kube, POOL, spec)?;
    let found = wait_for_nodes_on(kube, others).and_then(|()| {
        let watch = ProofStopwatch::start();
        select(kube, last, true)?;
        wait_for_nodes_on(kube, &all)?;
        let joined_s = watch.seconds();
        let stalled = roll_to_missing_image(kube, &all)?;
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

/// The roll stalls after one machine, and the previous image repairs it.
fn roll_to_missing_image(kube: &Kube, all: &[String]) -> StepOutcome {
    let (repository, policy) = (kube.settings.repository("shoal"), &kube.settings.pull_policy);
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
