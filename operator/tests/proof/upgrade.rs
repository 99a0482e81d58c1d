//! Upgrades the last release to this version with Helm: first the operator and its CRDs, then the
//! members. A `perMachine` pool with a registry mirror serves part of the load throughout.

use std::collections::BTreeMap;

use serde_json::json;

use crate::faults::{pods, with_operator_kills};
use crate::kube::{CLUSTER, Kube, POOL, name};
use crate::{StepOutcome, machines, per_machine, pools, private, steps, versions};

pub(crate) const OPERATOR_STEP: &str = "upgrade: operator";
/// Release 0.1 accepts only a folder of this name.
const HOSTS_DIR: &str = "run/containerd/certs.d";

/// The new operator rewrites the DaemonSet of a `perMachine` pool, and restarts no
/// member.
pub(crate) fn upgrade_operator(kube: &Kube) -> StepOutcome {
    machines::set_pod_security(kube, "privileged")?;
    let mirror = private::registry_mirror_spec(kube, HOSTS_DIR);
    let mut spec = json!({ "perMachine": true });
    if !mirror.is_null() {
        spec["registryMirror"] = mirror;
    }
    pools::create(kube, per_machine::POOL, spec)?;
    kube.wait_for_condition(per_machine::POOL, "Ready")?;
    private::wait_for_hosts(kube, HOSTS_DIR, true)?;
    steps::warm(kube)?;
    let before = versions::uids(kube);
    let all = machines::all(kube);
    let [old, new] = &kube.settings.versions;
    steps::operator(kube, &steps::chart(), new)?;
    per_machine::wait_for_nodes_on(kube, &all)?;
    kube.wait_idle(120.0)?;
    if versions::uids(kube) != before {
        return Err(format!("the operator of version {new} restarted members of {old}"));
    }
    Ok(format!("{old} to {new}; the DaemonSet kept {} running pods, none restarted", all.len()))
}

/// Rolls all members to this version, then deletes the `perMachine` pool.
pub(crate) fn upgrade_members(kube: &Kube) -> StepOutcome {
    let requested: Vec<_> = pods(kube, "node").iter().map(describe_storage).collect();
    steps::cluster(kube, &steps::chart(), &kube.settings.versions[1])?;
    let found = with_operator_kills(kube, || wait_for_rollout(kube));
    let found = found.and_then(|note| check_upgraded_nodes(kube, &requested).map(|()| note));
    pools::delete(kube, per_machine::POOL)?;
    machines::set_pod_security(kube, "restricted")?;
    private::wait_for_hosts(kube, HOSTS_DIR, false)?;
    found
}

/// A node's pool, and the ephemeral storage that it requests.
fn describe_storage(pod: &serde_json::Value) -> String {
    format!("{} {}", pod["metadata"]["labels"]["shoal.dev/pool"], pools::storage_request(pod))
}

fn check_upgraded_nodes(kube: &Kube, requested: &[String]) -> Result<(), String> {
    per_machine::wait_for_nodes_on(kube, &machines::all(kube))?;
    private::wait_for_hosts(kube, HOSTS_DIR, true)?;
    // A request that the pool did not have before might fit on no machine.
    match pods(kube, "node").iter().find(|pod| !requested.contains(&describe_storage(pod))) {
        Some(pod) => Err(format!("the upgrade changed the ephemeral storage of {}", name(pod))),
        None => Ok(()),
    }
}

/// Both versions have to be seen serving side by side.
fn wait_for_rollout(kube: &Kube) -> StepOutcome {
    let [old, new] = &kube.settings.versions;
    let nodes = 2 + machines::all(kube).len();
    let mut mixed = [0_usize; 2];
    let mut polls = 0;
    let count = |seen: &BTreeMap<_, usize>, role: &str, version: &String| {
        seen.get(&(role.to_owned(), version.clone())).copied().unwrap_or_default()
    };
    kube.wait(600.0, "the upgrade", || {
        let seen = steps::serving(kube);
        polls += 1;
        for (mixed, role) in mixed.iter_mut().zip(["super", "node"]) {
            let both = count(&seen, role, old) > 0 && count(&seen, role, new) > 0;
            *mixed += usize::from(both);
        }
        if count(&seen, "super", new) < 3 || count(&seen, "node", new) < nodes {
            return Err(format!("{seen:?} {:?}", kube.is_ready("cachecluster", CLUSTER)));
        }
        kube.is_ready("cachecluster", CLUSTER)?;
        kube.is_ready("cachepool", POOL)?;
        kube.is_ready("cachepool", per_machine::POOL)
    })?;
    // The last member that left counts as up until its lease expires.
    kube.wait(60.0, "the version that members report", || {
        let version = kube.get("cachecluster", CLUSTER)["status"]["version"].clone();
        // A release build appends its commit.
        if version.as_str().and_then(|it| it.split('+').next()) == Some(new) {
            Ok(())
        } else {
            Err(format!("they report version {version}, not {new}"))
        }
    })?;
    if mixed.contains(&0) {
        return Err(format!("both versions were never seen side by side: {mixed:?}"));
    }
    let [supers, nodes] = mixed;
    Ok(format!(
        "{old} to {new}; both served side by side in {supers} (super-nodes) and {nodes} (nodes) \
         of {polls} polls"
    ))
}
