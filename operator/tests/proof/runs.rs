//! Steps that run once and have a result: a purge, a prefetch, and the chart's two tests.

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::faults::pods;
use crate::kube::{CLUSTER, Kube, NAMESPACE, name};
use crate::objects::HOST;
use crate::origin::OriginAccessLog;
use crate::steps;

/// URLs of the prefetch.
const URLS: usize = 20;
/// The TTL of a finished purge or prefetch, in seconds: longer than one poll takes.
const KEPT_S: u64 = 8;
/// The scenario of the chart's load test, and overrides that shrink it. It purges, so the job must
/// also find the nodes' admin listeners.
const SCENARIO: (&str, [&str; 2]) = ("purge-storm", ["--set=duration=10s", "--set=rate=50"]);

/// The chart's test of the cluster.
pub(crate) fn helm_test(kube: &Kube) -> StepOutcome {
    let args = ["test", CLUSTER, "--namespace", NAMESPACE, "--timeout", "90s", "--logs"];
    let passed = kube
        .plain_helm("helm", &args)
        .map(|_| "the tier reported all its members, and a node answered".to_owned());
    passed.map_err(|why| {
        let log = kube.kubectl(&["logs", &format!("{CLUSTER}-test")]);
        format!("{why}; its pod: {}", log.unwrap_or_else(|none| none))
    })
}

/// Purges everything under load, then prefetches some of the objects.
pub(crate) fn purge_and_prefetch(kube: &Kube) -> StepOutcome {
    let log = OriginAccessLog::read(kube)?;
    let nodes = pods(kube, "node").len() as u64;
    let paths: Vec<&str> = log.sent(0).into_iter().take(URLS).collect();
    let urls: Vec<String> = paths.iter().map(|path| format!("http://{HOST}{path}")).collect();
    let purge = "cachepurge";
    let prefetch = "cacheprefetch";
    let purges = json!({ "purges": [{ "site": "files" }] });
    let purged = complete(kube, purge, "CachePurge", purges)?;
    let acknowledged = purged["nodesAcknowledged"].as_u64();
    if purged["done"] != 1 || purged["failed"] != 0 || acknowledged < Some(nodes) {
        return Err(format!("{nodes} nodes, but the purge's status is {purged}"));
    }
    let fetched = complete(kube, prefetch, "CachePrefetch", json!({ "urls": urls }))?;
    let total = fetched["total"].as_u64();
    let done = fetched["done"].as_u64();
    if done != total || total < Some(urls.len() as u64 * nodes) || fetched["failed"] != 0 {
        return Err(format!(
            "{} URLs, {nodes} nodes, but the prefetch's status is {fetched}",
            urls.len()
        ));
    }
    let after = OriginAccessLog::read(kube)?;
    let sent = after.sent(log.len());
    if let Some(kept) = paths.iter().find(|path| !sent.contains(*path)) {
        return Err(format!("{kept} was purged and was not fetched from the origin again"));
    }
    kube.wait(60.0, "deletion of finished runs", || {
        let exists = |kind: &&str| !kube.get(kind, "proof").is_null();
        match [purge, prefetch].into_iter().find(exists) {
            None => Ok(()),
            Some(kind) => Err(format!("the {kind} is still there")),
        }
    })?;
    Ok(format!(
        "purged on {} nodes; {} objects prefetched",
        acknowledged.unwrap_or_default(),
        done.unwrap_or_default()
    ))
}

/// Creates a run, waits until it is complete, and returns its status.
pub(crate) fn complete(
    kube: &Kube,
    resource: &str,
    kind: &str,
    mut spec: Value,
) -> Result<Value, String> {
    // An object left by an earlier run is immutable.
    kube.kubectl(&["delete", resource, "proof", "--ignore-not-found"])?;
    spec["clusterRef"] = json!({ "name": CLUSTER });
    spec["ttlSecondsAfterFinished"] = json!(KEPT_S);
    kube.apply(&[json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": kind,
        "metadata": { "name": "proof", "namespace": NAMESPACE }, "spec": spec,
    })])?;
    let mut status = Value::Null;
    kube.wait(90.0, kind, || {
        status = kube.get(resource, "proof")["status"].clone();
        match condition(&status, "Complete") {
            Some(complete) if complete["status"] == "True" => Ok(()),
            not_yet => Err(format!("its Complete condition is {not_yet:?}")),
        }
    })?;
    Ok(status)
}

fn condition<'a>(status: &'a Value, which: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|condition| condition["type"] == which)
}

/// Runs the chart's load test as a job beside the background load, then removes it.
pub(crate) fn load_test(kube: &Kube) -> StepOutcome {
    let (scenario, args) = SCENARIO;
    let image = json!({ "tag": kube.settings.versions[1] });
    let wanted = json!({
        "enabled": true, "image": image, "scenario": scenario, "args": args, "purges": true,
    });
    set_load_test(kube, wanted)?;
    let report = load_test_report(kube);
    set_load_test(kube, json!({ "enabled": false }))?;
    let report = report?;
    let requests = &report["requests"];
    let summary = format!("{} requests, {} failed", requests["verified"], requests["failed"]);
    if report["ok"] != true || requests["verified"].as_u64() < Some(1) {
        return Err(format!("{scenario}: {summary}, thresholds {}", report["thresholds"]));
    }
    kube.wait(60.0, "removal of its site", || {
        if kube.get("cachesite", &format!("{CLUSTER}-load-test")).is_null() {
            kube.is_ready("cachesite", "files")
        } else {
            Err("it is still there".to_owned())
        }
    })?;
    Ok(format!("{scenario}: {summary}"))
}

fn set_load_test(kube: &Kube, values: Value) -> Result<(), String> {
    let chart = steps::chart();
    let args = ["upgrade", CLUSTER, &chart, "--namespace", NAMESPACE, "--reuse-values"];
    kube.helm(&args, &json!({ "loadTest": values })).map(|_| ())
}

/// Reads the report at the end of the job's log: JSON, followed by an HTML page.
fn load_test_report(kube: &Kube) -> Result<Value, String> {
    let job = format!("{CLUSTER}-load-test");
    let mut status = Value::Null;
    kube.wait(180.0, "the load test", || {
        status = kube.get("job", &job)["status"].clone();
        let over = |which| condition(&status, which).is_some_and(|it| it["status"] == "True");
        if over("Complete") || over("Failed") { Ok(()) } else { Err(status.to_string()) }
    })?;
    // Pods that started before the site was applied have failed, and have no report.
    let mut log = String::new();
    for pod in kube.list("pods", &format!("batch.kubernetes.io/job-name={job}")) {
        let pod_log = kube.kubectl(&["logs", &name(&pod), "-c", "load-test"]);
        log = pod_log.ok().filter(|said| said.contains("<!doctype html>")).unwrap_or(log);
    }
    let begin = log.find("{\n").ok_or_else(|| format!("there is no report; the job: {status}"))?;
    let report = serde_json::Deserializer::from_str(&log[begin..]).into_iter().next();
    let report = report.ok_or("the report is empty")?;
    report.map_err(|error| format!("the report is not valid JSON: {error}"))
}
