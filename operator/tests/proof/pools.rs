//! Creates and deletes further pools, and tests a pool's storage request and its scaling to zero.

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::kube::{CLUSTER, Kube, NAMESPACE, serves};

const POOL: &str = "extra";

/// Creates a pool of small nodes, with further spec fields.
pub(crate) fn create(kube: &Kube, pool: &str, mut spec: Value) -> Result<(), String> {
    spec["clusterRef"] = json!({ "name": CLUSTER });
    spec["memory"] = json!("64Mi");
    if spec["storage"].is_null() {
        spec["storage"] = json!({ "size": "1Gi" });
    }
    kube.apply(&[json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool",
        "metadata": { "name": pool, "namespace": NAMESPACE }, "spec": spec,
    })])
}

/// Deletes a pool, and waits until its pods are gone.
pub(crate) fn delete(kube: &Kube, pool: &str) -> Result<(), String> {
    kube.kubectl(&["delete", "cachepool", pool])?;
    wait_for_no_pods(kube, pool)
}

pub(crate) fn pods_of(kube: &Kube, pool: &str) -> Vec<Value> {
    kube.list("pods", &format!("shoal.dev/pool={pool}"))
}

fn wait_for_no_pods(kube: &Kube, pool: &str) -> Result<(), String> {
    kube.wait(120.0, &format!("the end of {pool}'s pods"), || match pods_of(kube, pool).len() {
        0 => Ok(()),
        left => Err(format!("{left} are left")),
    })
}

/// The ephemeral storage that a node's pod requests; null if none.
pub(crate) fn storage_request(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"]
}

/// A pool that is larger than the machines' disks is not scheduled. A smaller one is, and then
/// scales to zero.
pub(crate) fn request_storage(kube: &Kube) -> StepOutcome {
    create(kube, POOL, json!({ "replicas": 1, "storage": { "size": "10Ti" } }))?;
    let found = shrink_to_zero(kube);
    delete(kube, POOL)?;
    found
}

fn shrink_to_zero(kube: &Kube) -> StepOutcome {
    kube.wait(60.0, "the scheduler's refusal", || {
        let pods = pods_of(kube, POOL);
        let status = pods.first().map(|pod| pod["status"].to_string()).unwrap_or_default();
        if status.contains("Insufficient ephemeral-storage") { Ok(()) } else { Err(status) }
    })?;
    if kube.is_ready("cachepool", POOL).is_ok() {
        return Err("the pool of 10Ti is Ready".to_owned());
    }
    kube.patch("cachepool", POOL, &json!({ "spec": { "storage": { "size": "1Gi" } } }))?;
    kube.wait_for_condition(POOL, "Ready")?;
    let pods = pods_of(kube, POOL);
    if !pods.iter().any(|pod| serves(pod) && storage_request(pod) == "1Gi") {
        return Err("the pool is Ready without a node that requests 1Gi".to_owned());
    }
    kube.kubectl(&["scale", "cachepool", POOL, "--replicas=0"])?;
    wait_for_no_pods(kube, POOL)?;
    kube.wait_for_condition(POOL, "Ready")?;
    Ok("10Ti was not scheduled, 1Gi was; then scaled to 0".to_owned())
}
