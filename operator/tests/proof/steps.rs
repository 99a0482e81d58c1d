//! Steps for planned changes: install and resize.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;

use crate::StepOutcome;
use crate::faults::{pods, with_operator_kills};
use crate::kube::{CLUSTER, Kube, NAMESPACE, OPERATOR, POOL, ProofStopwatch, name, serves};
use crate::machines::requests_served;
use crate::objects::{self, HOST, ORIGIN};
use crate::origin;

/// Release of the operator.
pub(crate) const OPERATOR_RELEASE: &str = "shoal";
/// The maximum that the origin may resend while new nodes warm up: two of the largest objects.
/// Nodes that fetched from the origin instead of from peers would need several times as much.
pub(crate) const WARM_UP_BYTES_MAX: u64 = 8 << 20;
/// Requests that each node answers until it counts as warm.
const WARM_UP_REQUESTS: u64 = 60;

pub(crate) fn chart() -> String {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/helm/shoal");
    chart.display().to_string()
}

/// Installs or upgrades the operator.
pub(crate) fn operator(kube: &Kube, chart: &str, version: &str) -> Result<(), String> {
    let values = json!({
        "registry": kube.settings.registry,
        "image": { "pullPolicy": kube.settings.pull_policy },
        "operator": { "image": { "tag": version } },
    });
    let args = ["upgrade", "--install", OPERATOR_RELEASE, chart, "--namespace", OPERATOR];
    let more = ["--create-namespace", "--wait", "--timeout", "120s"];
    kube.helm(&[&args[..], &more].concat(), &values).map(|_| ())
}

/// Installs or upgrades the cluster, its pool and its site.
pub(crate) fn cluster(kube: &Kube, chart: &str, version: &str) -> Result<(), String> {
    let values = json!({
        "registry": kube.settings.registry,
        "image": { "tag": version, "pullPolicy": kube.settings.pull_policy },
        "operator": { "enabled": false },
        "cluster": { "enabled": true, "spec": {
            "superNodes": { "replicas": 3, "storage": { "size": "1Gi" } },
        } },
        "pools": { POOL: {
            "replicas": 2, "storage": { "size": "1Gi" }, "memory": "64Mi", "perMachine": false,
        } },
        "nodeLocal": { "enabled": true, "pool": POOL, "nodePort": 0 },
        "sites": { "files": {
            "hosts": [HOST, "*"], "origin": format!("http://{ORIGIN}.{NAMESPACE}.svc"),
        } },
    });
    let args = ["upgrade", "--install", CLUSTER, chart, "--namespace", NAMESPACE];
    kube.helm(&args, &values).map(|_| ())
}

/// Installs everything, and returns the seconds until the first response, with a note for the
/// report. It installs the last release if the run will upgrade it, and otherwise this version.
pub(crate) fn install(kube: &Kube) -> Result<(f64, String), String> {
    let space = objects::namespace;
    kube.apply(&[space(NAMESPACE), space(OPERATOR)])?;
    if let Some(definitions) = &kube.settings.prometheus_crds {
        // With these CRDs, the chart creates its Prometheus objects.
        let definitions = definitions.display().to_string();
        kube.kubectl(&["apply", "--server-side", "-f", &definitions])?;
        kube.kubectl(&["wait", "--for=condition=Established", "-f", &definitions])?;
    }
    kube.apply(&objects::origin(kube))?;
    kube.wait(90.0, "the origin is not ready", || {
        if serves(&kube.get("pod", ORIGIN)) {
            Ok(())
        } else {
            Err("its pod is not ready".to_owned())
        }
    })?;
    let [old, new] = &kube.settings.versions;
    let (chart, version) = if kube.settings.wants(crate::upgrade::OPERATOR_STEP) {
        (kube.settings.release_chart.clone(), old)
    } else {
        (chart(), new)
    };
    let watch = ProofStopwatch::start();
    operator(kube, &chart, version)?;
    let operator_s = watch.seconds();
    cluster(kube, &chart, version)?;
    let ready_path = format!("/api/v1/namespaces/{NAMESPACE}/services/{CLUSTER}:http/proxy/ready");
    kube.wait(180.0, "the first response", || {
        kube.kubectl(&["get", "--raw", &ready_path]).map(|_| ())
    })?;
    let seconds = watch.seconds();
    kube.wait_ready(180.0)?;
    let all_ready_s = watch.seconds();
    let note =
        format!("{version}: operator after {operator_s:.0} s, all ready after {all_ready_s:.0} s");
    Ok((seconds, note))
}

/// Counts the serving pods by role and version.
pub(crate) fn serving(kube: &Kube) -> BTreeMap<(String, String), usize> {
    let mut seen = BTreeMap::new();
    for pod in kube.list("pods", &format!("shoal.dev/cluster={CLUSTER}")) {
        let role = pod["metadata"]["labels"]["shoal.dev/role"].as_str().unwrap_or_default();
        let image = pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default();
        let version = image.rsplit(':').next().unwrap_or_default();
        if serves(&pod) {
            *seen.entry((role.to_owned(), version.to_owned())).or_default() += 1;
        }
    }
    seen
}

fn super_nodes(kube: &Kube, replicas: usize) -> StepOutcome {
    kube.patch(
        "cachecluster",
        CLUSTER,
        &json!({ "spec": { "superNodes": { "replicas": replicas } } }),
    )?;
    kube.wait_ready(400.0)?;
    let quorum = kube.get("cachecluster", CLUSTER)["status"]["quorum"].clone();
    let members = kube.list("cachemembers", "app.kubernetes.io/instance=demo").len();
    if quorum != format!("{replicas}/{replicas}") {
        return Err(format!("ready, and the quorum is {quorum}"));
    }
    Ok(format!("quorum {quorum}, {members} CacheMembers"))
}

pub(crate) fn more_super_nodes(kube: &Kube) -> StepOutcome {
    with_operator_kills(kube, || super_nodes(kube, 5))
}

pub(crate) fn fewer_super_nodes(kube: &Kube) -> StepOutcome {
    with_operator_kills(kube, || super_nodes(kube, 3))
}

/// Scales the pool, and waits until it has that many pods.
pub(crate) fn scale_pool(kube: &Kube, replicas: usize) -> StepOutcome {
    let to = format!("--replicas={replicas}");
    kube.kubectl(&["scale", "cachepool", POOL, &to])?;
    kube.wait_ready(400.0)?;
    let selector = format!("shoal.dev/pool={POOL}");
    kube.wait(120.0, "the pods", || match kube.list("pods", &selector).len() {
        count if count == replicas => Ok(()),
        count => Err(format!("{count} pods")),
    })?;
    let pods = kube.list("pods", &selector);
    let mut names: Vec<String> = pods.iter().map(name).collect();
    names.sort();
    Ok(names.join(" "))
}

/// Waits until each node has answered enough requests.
pub(crate) fn warm(kube: &Kube) -> Result<(), String> {
    kube.wait(90.0, "warm nodes", || {
        for node in pods(kube, "node").iter().map(name) {
            let count = requests_served(kube, &node)?;
            if count < WARM_UP_REQUESTS {
                return Err(format!("{node} has answered {count} of {WARM_UP_REQUESTS} requests"));
            }
        }
        Ok(())
    })
}

/// New nodes fetch from their peers, not from the origin.
pub(crate) fn more_nodes(kube: &Kube) -> StepOutcome {
    let before = origin::OriginAccessLog::read(kube)?.len();
    let names = scale_pool(kube, 6)?;
    warm(kube)?;
    let again = origin::OriginAccessLog::read(kube)?.redundant_bytes(before);
    if again > WARM_UP_BYTES_MAX {
        return Err(format!(
            "the origin sent {again} bytes again that other nodes had, more than {WARM_UP_BYTES_MAX}"
        ));
    }
    Ok(format!("{names}; {again} bytes from the origin that other nodes had"))
}

pub(crate) fn fewer_nodes(kube: &Kube) -> StepOutcome {
    scale_pool(kube, 2)
}
