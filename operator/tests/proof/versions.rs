//! Tests an operator and members of adjacent versions, with each side being the older one in turn.

use std::collections::BTreeSet;

use serde_json::json;

use crate::StepOutcome;
use crate::faults::{self, pods};
use crate::kube::{CLUSTER, Kube, POOL, ProofStopwatch, sleep_s};
use crate::steps;

/// If the operator restarted members because of its own version, one would be gone within this
/// time.
const WATCHED_S: u64 = 15;

/// The members' pods that are not stopping. An idle pool may still have a pod from an earlier step
/// that is about to end.
pub(crate) fn uids(kube: &Kube) -> BTreeSet<String> {
    let members = [pods(kube, "super"), pods(kube, "node")].concat();
    let staying = members.iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    staying.filter_map(|pod| pod["metadata"]["uid"].as_str().map(str::to_owned)).collect()
}

/// The single version that the members run, and the other version under test.
fn versions(kube: &Kube) -> Result<(String, String), String> {
    let seen: BTreeSet<String> = steps::serving(kube).into_keys().map(|(_, it)| it).collect();
    let [old, new] = &kube.settings.versions;
    match (seen.contains(old), seen.contains(new)) {
        (true, false) => Ok((old.clone(), new.clone())),
        (false, true) => Ok((new.clone(), old.clone())),
        _ => Err(format!("the members run {seen:?}")),
    }
}

/// Checks that the operator can manage members of the other version, and that members of both
/// versions work together.
pub(crate) fn version_skew(kube: &Kube) -> StepOutcome {
    let (members, other) = versions(kube)?;
    let before = uids(kube);
    let watch = ProofStopwatch::start();
    steps::operator(kube, &steps::chart(), &other)?;
    sleep_s(WATCHED_S);
    kube.wait_idle(120.0)?;
    if uids(kube) != before {
        return Err(format!("the operator of version {other} restarted members of {members}"));
    }
    let first_s = watch.seconds();
    steps::scale_pool(kube, 3)?;
    steps::scale_pool(kube, 2)?;
    faults::change_site(kube)?;
    // Nodes of the other version beside super-nodes of this one.
    let repository = kube.settings.repository("shoal");
    let policy = &kube.settings.pull_policy;
    let image = json!({ "repository": repository, "tag": other, "pullPolicy": policy });
    kube.patch("cachepool", POOL, &json!({ "spec": { "image": image } }))?;
    kube.wait_idle(400.0)?;
    let mixed = steps::serving(kube);
    let has =
        |role: &str, version: &String| mixed.contains_key(&(role.to_owned(), version.clone()));
    if !has("super", &members) || !has("node", &other) {
        return Err(format!("there are {mixed:?}"));
    }
    let reported = kube.get("cachecluster", CLUSTER)["status"]["version"].clone();
    kube.patch("cachepool", POOL, &json!({ "spec": { "image": null } }))?;
    steps::operator(kube, &steps::chart(), &members)?;
    kube.wait_idle(400.0)?;
    Ok(format!(
        "operator {other} with members {members}: no member restarted in {first_s:.0} s; then \
         nodes of {other} beside super-nodes of {members}, reported as {reported}"
    ))
}
