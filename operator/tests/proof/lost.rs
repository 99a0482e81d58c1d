//! Loses a machine and its local disks without warning. Requests to it may fail until Kubernetes
//! notices; after that none may fail.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::kube::{CLUSTER, Kube, POOL, ProofStopwatch, name, serves, sleep_s};
use crate::{StepOutcome, disks, faults, machines};

/// Seconds after which the operator replaces the members of a lost machine: the minimum allowed.
pub(crate) const REPLACE_AFTER_S: u64 = 60;
/// Timeout for Kubernetes to notice the loss; this cluster's controller waits 20 s.
const NOTICED_WITHIN_S: f64 = 90.0;
/// The load's request timeout.
const LOAD_TIMEOUT_S: u64 = 30;
/// Timeout for Kubernetes to delete the lost machine's pods, and for new members to start.
pub(crate) const REPLACED_WITHIN_S: f64 = 420.0;

fn is_in_pool(pod: &Value, pool: &str) -> bool {
    pod["metadata"]["labels"]["shoal.dev/pool"] == pool
}

fn disks_on(kube: &Kube) -> Vec<(String, String)> {
    let pods = kube.list("pods", &format!("shoal.dev/cluster={CLUSTER}"));
    let own = pods.iter().filter(|pod| is_in_pool(pod, disks::POOL) && serves(pod));
    own.map(|pod| (name(pod), pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()))
        .collect()
}

/// `None` restores the default.
pub(crate) fn set_replace_after(kube: &Kube, seconds: Option<u64>) -> Result<(), String> {
    let patch = json!({ "spec": { "superNodes": { "replaceAfterSeconds": seconds } } });
    kube.patch("cachecluster", CLUSTER, &patch)
}

/// The machine among `candidates` with the most super-nodes, unless those are the majority. A replaced
/// super-node stays beside another one, even after a new machine has joined.
pub(crate) fn choose_victim(kube: &Kube, candidates: &[String]) -> Result<String, String> {
    let supers = faults::pods(kube, "super");
    let count =
        |machine: &String| supers.iter().filter(|pod| pod["spec"]["nodeName"] == **machine).count();
    let harmless = candidates.iter().filter(|machine| count(machine) * 2 < supers.len());
    let victim = harmless.max_by_key(|machine| count(machine)).cloned();
    victim.ok_or_else(|| format!("the tier would survive the loss of none of {candidates:?}"))
}

/// Kills a machine that has a super-node and a node with a volume.
pub(crate) fn kill_machine(kube: &Kube) -> StepOutcome {
    if kube.settings.machines.is_none() {
        return Ok("skipped: this test does not control the machines".to_owned());
    }
    disks::create_pool(kube, json!({ "replaceAfterSeconds": REPLACE_AFTER_S }))?;
    set_replace_after(kube, Some(REPLACE_AFTER_S))?;
    kube.wait_idle(120.0)?;
    let others = machines::others(kube);
    let with_volumes = disks_on(kube).into_iter().map(|(_, machine)| machine);
    let candidates: Vec<String> = with_volumes.filter(|machine| others.contains(machine)).collect();
    let lost = choose_victim(kube, &candidates)?;
    let members = machines::members_on(kube, &lost);
    let noticed_s = destroy(kube, &lost)?;
    Ok(format!("{lost} with {members} members; Kubernetes noticed after {noticed_s:.0} s"))
}

/// Kills a machine and deletes its disks. Returns the seconds until Kubernetes noticed.
pub(crate) fn destroy(kube: &Kube, lost: &str) -> Result<f64, String> {
    let watch = ProofStopwatch::start();
    cluster(&["lose", number(lost)])?;
    kube.wait(NOTICED_WITHIN_S, &format!("the loss of {lost}"), || {
        let node = kube.get("node", lost);
        let conditions = node["status"]["conditions"].as_array().cloned().unwrap_or_default();
        if conditions.iter().any(|it| it["type"] == "Ready" && it["status"] != "True") {
            Ok(())
        } else {
            Err("it is still Ready".to_owned())
        }
    })?;
    let noticed_s = watch.seconds();
    // Delete the Node object, as a cloud controller or an administrator would.
    kube.kubectl(&["delete", "node", lost, "--wait=false"])?;
    sleep_s(LOAD_TIMEOUT_S);
    Ok(noticed_s)
}

/// The machine that Kubernetes no longer lists.
pub(crate) fn find_lost(kube: &Kube, folder: &Path) -> Result<String, String> {
    let present: BTreeSet<String> = machines::all(kube).into_iter().collect();
    let known = std::fs::read_to_string(folder.join("nodes")).unwrap_or_default();
    let known = 1..=known.trim().parse::<u32>().map_err(|error| error.to_string())?;
    let lost = known.map(|number| format!("node-{number}")).find(|it| !present.contains(it));
    lost.ok_or_else(|| "no machine is lost: run the step before this one, too".to_owned())
}

/// Starts a new machine instead of a lost one, and restores the delay for replacements.
pub(crate) fn renew(kube: &Kube, lost: &str) -> Result<(), String> {
    cluster(&["renew", number(lost)])?;
    set_replace_after(kube, None)
}

/// Waits until the lost members are replaced elsewhere, then starts a new machine.
pub(crate) fn replace(kube: &Kube) -> StepOutcome {
    let Some(folder) = &kube.settings.machines else {
        return Ok("skipped: no machine was lost".to_owned());
    };
    let lost = find_lost(kube, folder)?;
    let watch = ProofStopwatch::start();
    let back = kube.wait(REPLACED_WITHIN_S, "the members of the lost machine, elsewhere", || {
        let nodes = disks_on(kube);
        if nodes.len() != 2 || nodes.iter().any(|(_, machine)| *machine == lost) {
            return Err(format!("nodes with volumes: {nodes:?}"));
        }
        for (kind, name) in
            [("cachepool", disks::POOL), ("cachepool", POOL), ("cachecluster", CLUSTER)]
        {
            kube.is_ready(kind, name)?;
        }
        let quorum = kube.get("cachecluster", CLUSTER)["status"]["quorum"].clone();
        if quorum == "3/3" { Ok(()) } else { Err(format!("the quorum is {quorum}")) }
    });
    let seconds = watch.seconds();
    renew(kube, &lost)?;
    kube.kubectl(&["delete", "cachepool", disks::POOL])?;
    back?;
    kube.wait_ready(120.0)?;
    Ok(format!(
        "all members replaced after another {seconds:.0} s, including the configured delay of \
         {REPLACE_AFTER_S} s"
    ))
}

fn number(machine: &str) -> &str {
    machine.trim_start_matches("node-")
}

/// Runs the script that started the machines.
pub(crate) fn cluster(args: &[&str]) -> Result<(), String> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/cluster.sh");
    let status = Command::new(script).args(args).status();
    if status.map_err(|error| format!("{script}: {error}"))?.success() {
        Ok(())
    } else {
        Err(format!("{script} {} failed", args.join(" ")))
    }
}
