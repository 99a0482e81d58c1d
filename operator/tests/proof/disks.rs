//! Tests a pool with a volume for each node: a rolling update keeps the volumes and their data.

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::kube::{Kube, name};
use crate::origin;
use crate::pools;
use crate::steps::{WARM_UP_BYTES_MAX, warm};

pub(crate) const POOL: &str = "disks";

/// Creates the pool with further spec fields, and waits until its two nodes are warm.
pub(crate) fn create_pool(kube: &Kube, mut spec: Value) -> Result<(), String> {
    spec["replicas"] = json!(2);
    spec["storage"] = json!({ "type": "Volume", "size": "1Gi" });
    pools::create(kube, POOL, spec)?;
    kube.wait(180.0, "the pool with volumes", || kube.is_ready("cachepool", POOL))?;
    warm(kube)
}

pub(crate) fn roll(kube: &Kube) -> StepOutcome {
    create_pool(kube, json!({}))?;
    let found = change(kube);
    kube.kubectl(&["delete", "cachepool", POOL])?;
    kube.wait_ready(60.0)?;
    found
}

fn change(kube: &Kube) -> StepOutcome {
    let selector = format!("shoal.dev/pool={POOL}");
    let uids = |kind: &str| {
        let all = kube.list(kind, &selector).into_iter();
        let mut uids: Vec<_> =
            all.map(|it| (name(&it), it["metadata"]["uid"].to_string())).collect();
        uids.sort();
        uids
    };
    let claims = uids("persistentvolumeclaims");
    let pods = uids("pods");
    let before = origin::OriginAccessLog::read(kube)?.len();
    let annotation = json!({ "spec": { "pod": { "annotations": { "example.com/round": "2" } } } });
    kube.patch("cachepool", POOL, &annotation)?;
    kube.wait(400.0, "restarted nodes", || {
        let now = uids("pods");
        if now.len() != pods.len() || now.iter().any(|pod| pods.contains(pod)) {
            return Err(format!("{now:?}"));
        }
        kube.is_ready("cachepool", POOL)
    })?;
    let now = uids("persistentvolumeclaims");
    if now != claims {
        return Err(format!("the claims were {claims:?}, and are {now:?}"));
    }
    let again = origin::OriginAccessLog::read(kube)?.redundant_bytes(before);
    if again > WARM_UP_BYTES_MAX {
        return Err(format!("the origin sent {again} bytes again that were on the volumes"));
    }
    Ok(format!("{} volumes kept; {again} bytes from the origin again", claims.len()))
}
