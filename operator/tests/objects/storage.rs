//! Tests how nodes share the disk of their Kubernetes node.

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use shoal_operator::resources::pods;

use crate::{cluster, pool, variable};

fn node(mut spec: Value, status: Value) -> Pod {
    spec["clusterRef"] = json!({ "name": "demo" });
    let mut pool = pool(spec);
    pool.status = serde_json::from_value(status).unwrap();
    pods::node(&cluster(json!({})), &pool, "edge-x")
}

#[test]
fn new_pools_request_their_storage_and_running_pools_stay_as_they_are() {
    let storage = |storage: Value| json!({ "storage": storage });
    let own = |kind: &str| json!({ "resources": { kind: { "ephemeral-storage": "1Gi" } } });
    let new = Value::Null;
    let earlier = json!({ "selector": "a=b" });
    let requesting = json!({ "selector": "a=b", "storageRequested": true });
    for (spec, status, request) in [
        (json!({}), &new, json!("10Gi")),
        (json!({}), &json!({ "desiredReplicas": 2 }), json!("10Gi")),
        (json!({}), &requesting, json!("10Gi")),
        (json!({}), &earlier, Value::Null),
        (storage(json!({ "request": true, "size": "1.5Gi" })), &earlier, json!("1536Mi")),
        (storage(json!({ "request": false })), &requesting, Value::Null),
        (storage(json!({ "type": "Volume", "request": true })), &new, Value::Null),
        (json!({ "resources": { "limits": { "cpu": "1" } } }), &new, json!("10Gi")),
        (own("requests"), &new, json!("1Gi")),
        // Kubernetes copies the limit, and would refuse a larger request.
        (own("limits"), &new, Value::Null),
    ] {
        let pod = json!(node(spec.clone(), status.clone()));
        let requests = &pod["spec"]["containers"][0]["resources"]["requests"];
        assert_eq!(requests["ephemeral-storage"], request, "{spec} {status}");
    }
}

#[test]
fn nodes_leave_a_fifth_of_their_machines_disk_free() {
    let percent = |spec: Value| {
        let pod = node(spec, json!({ "selector": "a=b" }));
        assert!(json!(pod).to_string().matches("KEEP_FREE").count() <= 1);
        variable(&pod, "SHOAL_STORE_KEEP_FREE_PERCENT")
    };
    assert_eq!(percent(json!({})).unwrap(), "20");
    assert_eq!(percent(json!({ "config": { "store.keep_free_percent": 0 } })).unwrap(), "0");
    assert_eq!(percent(json!({ "storage": { "type": "Volume" } })), None);
}

#[test]
fn small_volumes_leave_room_for_rocksdb() {
    for (size, budget_mib) in [("20Mi", 16), ("128Mi", 64), ("500Mi", 400), ("2000Mi", 1_800)] {
        let pod = node(json!({ "storage": { "size": size } }), Value::Null);
        let expected: u64 = budget_mib << 20;
        assert_eq!(variable(&pod, "SHOAL_STORE_BUDGET"), Some(expected.to_string()), "{size}");
    }
}
