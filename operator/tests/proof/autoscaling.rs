//! The operator grows and shrinks the pool by itself: with its requests, and with its working set.

use serde_json::{Value, json};

use crate::kube::{CLUSTER, Kube, OPERATOR, POOL, ProofStopwatch, name, serves, sleep_s};
use crate::origin::OriginAccessLog;
use crate::{StepOutcome, machines, objects, pools};

const CROWD: &str = "crowd";
/// Objects of 1 MiB. With the load's objects they exceed one store of 64 MiB, and fit into two.
const WORKING_SET: u64 = 60;
/// How long the grown pool must keep its size: longer than both delays and a sample.
const STEADY_S: f64 = 130.0;

pub(crate) fn follow_requests(kube: &Kube) -> StepOutcome {
    let rate: u64 = kube.settings.rate.parse().map_err(|error| format!("E2E_RATE: {error}"))?;
    let spec = json!({ "config": { "edge.connection_age": "20s" } });
    let found = with_autoscaling(kube, spec, json!({ "requestsPerSecond": rate * 3 / 2 }), || {
        kube.apply(&[objects::persistent_load(kube, CROWD, rate * 11 / 4)])?;
        kube.wait(240.0, "three nodes", || has_size(kube, 3))?;
        let shares = wait_for_even_load(kube)?;
        let verified = stop_crowd(kube)?;
        kube.wait(300.0, "one node", || has_size(kube, 1))?;
        Ok(format!(
            "1 to 3 to 1; the nodes served {shares:?}; {verified} requests on open connections"
        ))
    });
    kube.kubectl(&["delete", "pod", CROWD, "--ignore-not-found"])?;
    found
}

pub(crate) fn follow_working_set(kube: &Kube) -> StepOutcome {
    let spec = json!({ "storage": { "size": "128Mi" }, "memory": "8Mi" });
    let targets = json!({ "originSavedPercent": 20, "keepCacheSeconds": 60 });
    with_autoscaling(kube, spec, targets, || {
        let url = find_url(kube)?;
        let read_all = || kube.request_repeatedly(&url, WORKING_SET).map(|()| sleep_s(5));
        let watch = ProofStopwatch::start();
        while let Err(status) = has_size(kube, 2) {
            if watch.seconds() > 300.0 {
                return Err(format!("the pool did not grow: {status}"));
            }
            read_all()?;
        }
        let grown_s = watch.seconds();
        kube.within(OPERATOR).kubectl(&["delete", "pods", "--all", "--wait=false"])?;
        while watch.seconds() < grown_s + STEADY_S {
            read_all()?;
            has_size(kube, 2).map_err(|status| format!("the size changed again: {status}"))?;
        }
        let reason = kube.get("cachepool", POOL)["status"]["autoscaling"]["reason"].take();
        kube.wait(300.0, "one node", || has_size(kube, 1))?;
        Ok(format!("1 to 2 in {grown_s:.0} s, steady for {STEADY_S} s, then back to 1; {reason}"))
    })
}

/// Runs `act` with a pool that has `spec`, and follows `targets` from one node on. Restores the pool.
fn with_autoscaling(
    kube: &Kube,
    mut spec: Value,
    mut targets: Value,
    act: impl FnOnce() -> StepOutcome,
) -> StepOutcome {
    let change = |spec: Value| {
        kube.patch("cachepool", POOL, &json!({ "spec": spec }))?;
        kube.wait_idle(400.0)
    };
    let before = kube.get("cachepool", POOL)["spec"].take();
    spec["replicas"] = json!(1);
    change(spec)?;
    targets["minReplicas"] = json!(1);
    targets["maxReplicas"] = json!(4);
    targets["scaleUpAfterSeconds"] = json!(15);
    targets["scaleDownAfterSeconds"] = json!(30);
    let found = change(json!({ "autoscaling": targets })).and_then(|()| act());
    let fields = ["autoscaling", "config", "memory", "replicas", "storage"];
    change(fields.into_iter().map(|field| (field, before[field].clone())).collect())?;
    found
}

fn has_size(kube: &Kube, size: usize) -> Result<(), String> {
    let status = kube.get("cachepool", POOL)["status"].take();
    let counts = ["desiredReplicas", "readyReplicas", "replicas"];
    if counts.iter().all(|count| status[count] == size) {
        Ok(())
    } else {
        Err(format!("{} are ready; {}", status["readyReplicas"], status["autoscaling"]))
    }
}

/// Waits until no node serves most requests, and returns each node's. If the crowd's connections stayed
/// at the first node, it would serve four fifths.
fn wait_for_even_load(kube: &Kube) -> Result<Vec<u64>, String> {
    let pods = pools::pods_of(kube, POOL);
    let nodes: Vec<String> = pods.iter().filter(|pod| serves(pod)).map(name).collect();
    let count = || -> Result<Vec<u64>, String> {
        nodes.iter().map(|node| machines::requests_served(kube, node)).collect()
    };
    let mut shares = Vec::new();
    kube.wait(120.0, "an even load", || {
        let before = count()?;
        sleep_s(10);
        shares = count()?.iter().zip(before).map(|(now, then)| now.saturating_sub(then)).collect();
        let all: u64 = shares.iter().sum();
        if shares.iter().all(|share| share * 2 < all) { Ok(()) } else { Err(format!("{shares:?}")) }
    })?;
    Ok(shares)
}

/// Returns the number of the crowd's requests, unless one has failed.
fn stop_crowd(kube: &Kube) -> Result<u64, String> {
    let line = kube.kubectl(&["logs", CROWD, "--tail=1"])?;
    kube.kubectl(&["delete", "pod", CROWD])?;
    let totals: Value = serde_json::from_str(&line).unwrap_or_default();
    match totals["verified"].as_u64() {
        Some(verified) if totals["failed"] == 0 && totals["wrong"] == 0 => Ok(verified),
        _ => Err(format!("the crowd reports: {line}")),
    }
}

/// The URL of an object of 1 MiB at the cluster's service.
fn find_url(kube: &Kube) -> Result<String, String> {
    let log = OriginAccessLog::read(kube)?;
    let path = log.find_path(1 << 20).ok_or("the origin has sent no object of 1 MiB")?;
    let service = kube.get("service", CLUSTER);
    let address = service["spec"]["clusterIP"].as_str().and_then(|it| it.parse().ok());
    let address = address.ok_or("the cluster's service has no address")?;
    Ok(format!("http://{}{path}", std::net::SocketAddr::new(address, 80)))
}
