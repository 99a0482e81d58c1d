//! Steps that inject faults (lost pods, lost volumes, a killed operator) or change a running
//! cluster.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::kube::{CLUSTER, Kube, OPERATOR, POOL, name, sleep_s};
use crate::steps;

/// Delay before the first kill, short enough that even a short step sees one.
const FIRST_KILL_AFTER: Duration = Duration::from_secs(1);
/// Interval between kills. The other operator takes over within 5 s, and makes progress before it
/// is killed in turn.
const KILL_EVERY: Duration = Duration::from_secs(8);
/// Poll interval while there is no leader.
const NO_LEADER_WAIT: Duration = Duration::from_millis(500);

pub(crate) fn pods(kube: &Kube, role: &str) -> Vec<Value> {
    kube.list("pods", &format!("shoal.dev/cluster={CLUSTER},shoal.dev/role={role}"))
}

/// The leader loses its pod and its volume at once, and a super-node with a new identity replaces
/// it.
pub(crate) fn lose_volume(kube: &Kube) -> StepOutcome {
    let leader = kube.get("cachecluster", CLUSTER)["status"]["leader"].clone();
    let leader = leader.as_str().ok_or("there is no leader")?.to_owned();
    let volume = format!("data-{leader}");
    kube.kubectl(&["delete", "persistentvolumeclaim", &volume, "--wait=false"])?;
    kube.kubectl(&["delete", "pod", &leader, "--wait=false"])?;
    kube.wait(300.0, "replacement of the lost super-node", || {
        if kube.get("cachemember", &leader)["metadata"]["name"].is_string() {
            return Err(format!("{leader} is still there"));
        }
        kube.is_ready("cachecluster", CLUSTER)
    })?;
    kube.wait_ready(120.0)?;
    let quorum = kube.get("cachecluster", CLUSTER)["status"]["quorum"].clone();
    Ok(format!("the leader, {leader}; then quorum {quorum}"))
}

/// Deletes a node's pod, as a user might.
pub(crate) fn delete_node(kube: &Kube) -> StepOutcome {
    let pod = pods(kube, "node").first().map(name).ok_or("no node")?;
    kube.kubectl(&["delete", "pod", &pod, "--wait=true"])?;
    kube.wait_ready(180.0)?;
    Ok(pod)
}

/// Removes the site's host for a moment; requests during that time must fail.
pub(crate) fn lose_host(kube: &Kube) -> StepOutcome {
    let hosts = kube.get("cachesite", "files")["spec"]["hosts"].clone();
    let other = json!({ "spec": { "hosts": ["other.proof.invalid"] } });
    kube.patch("cachesite", "files", &other)?;
    sleep_s(5);
    kube.patch("cachesite", "files", &json!({ "spec": { "hosts": hosts } }))?;
    kube.wait(60.0, "the site", || kube.is_ready("cachesite", "files"))?;
    sleep_s(2);
    Ok("the site had another host for a while: requests have to fail".to_owned())
}

/// Runs `act` while the leading operator is killed repeatedly, at arbitrary points between its
/// calls.
pub(crate) fn with_operator_kills(kube: &Kube, act: impl FnOnce() -> StepOutcome) -> StepOutcome {
    // The killer stops when `act` returns or panics.
    let (acting, over) = channel::<()>();
    thread::scope(|scope| {
        let killer = scope.spawn(move || kill_leaders(kube, &over));
        let found = act();
        drop(acting);
        let kills = killer.join().map_err(|_| "the thread that kills the operator panicked")?;
        match (found?, kills) {
            (_, 0) => Err("the operator was never killed".to_owned()),
            (note, kills) => Ok(format!("{note}; the operator killed {kills} times")),
        }
    })
}

fn kill_leaders(kube: &Kube, over: &Receiver<()>) -> usize {
    let mut kills = 0;
    let mut wait = FIRST_KILL_AFTER;
    while over.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
        let killed = kill_leader(kube).is_ok();
        kills += usize::from(killed);
        wait = if killed { KILL_EVERY } else { NO_LEADER_WAIT };
    }
    kills
}

fn kill_leader(kube: &Kube) -> Result<(), String> {
    let lease = ["get", "lease", "shoal-operator", "-o", "jsonpath={.spec.holderIdentity}"];
    let leader = kube.kubectl(&[&["--namespace", OPERATOR], &lease[..]].concat())?;
    if leader.is_empty() {
        return Err("there is no leader".to_owned());
    }
    let delete = ["--namespace", OPERATOR, "delete", "pod", leader.as_str(), "--wait=false"];
    kube.kubectl(&delete).map(|_| ())
}

/// All of the operator's pods are killed at once, in the middle of a change.
pub(crate) fn kill_operator(kube: &Kube) -> StepOutcome {
    kube.kubectl(&["scale", "cachepool", POOL, "--replicas=3"])?;
    sleep_s(2);
    let selector = "app.kubernetes.io/component=operator";
    let args = ["delete", "pods", "-l", selector, "--force", "--grace-period=0"];
    let deleted = kube.kubectl(&[&["--namespace", OPERATOR], &args[..]].concat())?;
    steps::scale_pool(kube, 3)?;
    steps::scale_pool(kube, 2)?;
    Ok(format!("{} pods, while the pool grew from 2 to 3", deleted.lines().count()))
}

/// Replaces every member's certificate, and waits until all members have loaded theirs.
pub(crate) fn rotate_certificates(kube: &Kube) -> StepOutcome {
    let all = format!("shoal.dev/cluster={CLUSTER}");
    let secrets = || {
        let secrets = kube.list("secrets", &all);
        let own = secrets.into_iter().filter(|secret| name(secret).ends_with("-tls"));
        own.map(|secret| (name(&secret), secret["data"]["tls.crt"].clone())).collect::<Vec<_>>()
    };
    let before = secrets();
    for (secret, _) in &before {
        kube.kubectl(&["annotate", "secret", secret, "--overwrite", "shoal.dev/renew-at=1"])?;
    }
    kube.wait(120.0, "new certificates", || {
        let same = secrets().into_iter().filter(|entry| before.contains(entry)).count();
        if same == 0 { Ok(()) } else { Err(format!("{same} are unchanged")) }
    })?;
    // The kubelet updates a changed Secret within about a minute; members log when they load it.
    kube.wait(180.0, "reload of the certificates", || {
        let members = [pods(kube, "super"), pods(kube, "node")].concat();
        let read = members.iter().filter(|pod| has_loaded_certificate(kube, &name(pod))).count();
        if read == members.len() {
            Ok(())
        } else {
            Err(format!("{read} of {} members have loaded theirs", members.len()))
        }
    })?;
    kube.wait_ready(60.0)?;
    Ok(format!("{} certificates replaced, and loaded without a restart", before.len()))
}

fn has_loaded_certificate(kube: &Kube, pod: &str) -> bool {
    let log = kube.kubectl(&["logs", pod, "--since=10m"]).unwrap_or_default();
    log.lines().any(|line| line.contains("there is a new certificate"))
}

/// The site's policy is changed.
pub(crate) fn change_site(kube: &Kube) -> StepOutcome {
    let site = kube.get("cachesite", "files");
    let before = site["status"]["revision"].clone();
    let bytes = site["spec"]["maxObjectBytes"].as_u64().unwrap_or(64 << 20) + 1;
    kube.patch("cachesite", "files", &json!({ "spec": { "maxObjectBytes": bytes } }))?;
    kube.wait(60.0, "the site", || kube.is_ready("cachesite", "files"))?;
    let status = kube.get("cachesite", "files")["status"].clone();
    if status["revision"] == before {
        return Err(format!("the revision is still {before}"));
    }
    Ok(format!("revision {} on {} members", status["revision"], status["appliedOn"]))
}
