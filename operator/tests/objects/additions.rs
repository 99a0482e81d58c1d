//! Tests what users add to members' pods.

use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use shoal_operator::resources::{pods, sizes};

use crate::{assert_restricted, cluster, member, pool, variable};

fn with_options(options: &serde_json::Value) -> [Pod; 2] {
    let cluster = cluster(json!({ "superNodes": { "pod": options } }));
    let pool = pool(json!({ "clusterRef": { "name": "demo" }, "pod": options }));
    [pods::super_node(&cluster, &member(), false), pods::node(&cluster, &pool, "edge-x")]
}

/// Variables, volumes and CAs reach both kinds of members, and override none of the operator's
/// settings.
#[test]
fn pods_get_extra_variables_volumes_and_cas() {
    let pods = with_options(&json!({
        "env": [
            { "name": "HTTPS_PROXY", "value": "http://proxy:3128" },
            { "name": "TOKEN", "valueFrom": { "secretKeyRef": { "name": "origin", "key": "token" } } },
            { "name": "SHOAL_ROLE", "value": "auto" },
        ],
        "volumes": [{ "mountPath": "/etc/origin", "secret": "origin" }],
        "caBundles": [{ "configMap": "company" }, { "secret": "other", "key": "root.pem" }],
        "runtimeClassName": "gvisor",
    }));
    for pod in &pods {
        assert_restricted(pod);
        let spec = pod.spec.as_ref().unwrap();
        let container = &spec.containers[0];
        let volumes = spec.volumes.as_ref().unwrap();
        let env = container.env.as_ref().unwrap();
        assert_eq!(variable(pod, "HTTPS_PROXY").as_deref(), Some("http://proxy:3128"));
        let token = env.iter().find(|it| it.name == "TOKEN").unwrap().value_from.clone().unwrap();
        assert_eq!(token.secret_key_ref.unwrap().key, "token");
        assert_eq!(env.iter().filter(|it| it.name == "SHOAL_ROLE").count(), 1);
        assert_ne!(variable(pod, "SHOAL_ROLE").as_deref(), Some("auto"));
        let at = |path: &str| {
            let mounts = container.volume_mounts.as_ref().unwrap();
            let mount = mounts.iter().find(|mount| mount.mount_path == path).unwrap();
            assert_eq!(mount.read_only, Some(true), "{path}");
            volumes.iter().find(|volume| volume.name == mount.name).unwrap()
        };
        let secret = at("/etc/origin").secret.as_ref().unwrap();
        assert_eq!(secret.secret_name.as_deref(), Some("origin"));
        let folders = variable(pod, "SSL_CERT_DIR").unwrap();
        let folders: Vec<&str> = folders.split(':').collect();
        assert_eq!((folders[0], folders.len()), ("/etc/ssl/certs", 3), "beside the image's own");
        assert_eq!(at(folders[1]).config_map.as_ref().unwrap().name, "company");
        let items = at(folders[2]).secret.as_ref().unwrap().items.as_ref().unwrap();
        assert_eq!(items[0].key, "root.pem");
        assert_eq!(spec.runtime_class_name.as_deref(), Some("gvisor"));
    }
}

#[test]
fn pods_get_affinity_and_spread_constraints() {
    let zone = "topology.kubernetes.io/zone";
    let arm = json!([{ "matchExpressions": [{ "key": "arch", "operator": "Exists" }] }]);
    let pods = with_options(&json!({
        "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": arm,
        } } },
        "topologySpreadConstraints": [
            { "maxSkew": 2, "topologyKey": zone, "whenUnsatisfiable": "DoNotSchedule" },
        ],
    }));
    for pod in &pods {
        let spec = pod.spec.as_ref().unwrap();
        let spread = spec.topology_spread_constraints.as_ref().unwrap();
        let over: Vec<_> = spread
            .iter()
            .map(|it| (it.topology_key.as_str(), it.when_unsatisfiable.as_str()))
            .collect();
        assert_eq!(over, [(zone, "DoNotSchedule"), ("kubernetes.io/hostname", "ScheduleAnyway")]);
        assert!(
            spread.iter().all(|it| it.label_selector.is_some()),
            "every constraint has a selector"
        );
        assert!(spec.affinity.as_ref().unwrap().node_affinity.is_some());
    }
}

/// Pods without any request are the first to be evicted. The memory limit is the sum of the node's
/// own limits.
#[test]
fn pods_have_requests_and_a_limit_that_fits() {
    let effective = |resources: serde_json::Value| {
        let pool = pool(json!({
            "clusterRef": { "name": "demo" }, "resources": resources,
            "storage": { "size": "20Gi", "request": false },
        }));
        let pod = pods::node(&cluster(json!({})), &pool, "edge-x");
        let resources = pod.spec.unwrap().containers[0].resources.clone().unwrap();
        [resources.requests, resources.limits].map(|it| serde_json::to_value(it).unwrap())
    };
    let mib = |mib: u64| (mib << 20).to_string();
    let own = json!({ "cpu": "100m", "memory": mib(512) });
    assert_eq!(effective(json!({})), [own, json!({ "memory": mib(1_760) })]);
    assert_eq!(
        effective(json!({ "requests": { "cpu": "2" } })),
        [json!({ "cpu": "2" }), json!(null)]
    );
    let limit = json!({ "memory": "2Gi" });
    assert_eq!(
        effective(json!({ "limits": limit })),
        [json!(null), limit],
        "Kubernetes uses the limit as the request"
    );
}

#[test]
fn memory_limit_grows_with_the_nodes_own_limits() {
    let limit_mib = |more: serde_json::Value| {
        let mut spec = json!({ "clusterRef": { "name": "demo" }, "storage": { "size": "20Gi" } });
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        sizes::MemoryNeed::for_node(&cluster(json!({})), &pool(spec)).peak_bytes >> 20
    };
    // Bodies, the objects of 18 GiB, the process, the transfers of 8,192 connections, and the buffers.
    let with_headroom = |mib: u64| (mib * 16).div_ceil(15).next_multiple_of(32);
    assert_eq!(limit_mib(json!({})), with_headroom(256 + 288 + 64 + 960 + 64));
    assert_eq!(limit_mib(json!({ "memory": "1Gi" })), with_headroom(1_024 + 288 + 64 + 960 + 64));
    assert_eq!(limit_mib(json!({ "storage": {} })), 1_600, "the default in docs/kubernetes.md");
    let few = json!({ "config": { "store.objects": 16_384, "edge.connections_max": 1_024 } });
    assert_eq!(limit_mib(few), with_headroom(256 + 2 + 64 + 256 + 64));
    for (size, mib) in [("1GiB", 1_024), ("2048KiB", 2), ("0B", 0)] {
        let limit = limit_mib(json!({ "config": { "edge.buffer_memory": size } }));
        assert_eq!(limit, with_headroom(1_568 + mib));
    }
    // A node stores no more objects than fit into a third of its limit.
    let large = limit_mib(json!({ "storage": { "size": "1Ti" } }));
    let objects_mib = ((1_u64 << 40) / 10 * 9 / 8_192 * 128) >> 20;
    assert!(large / 3 >= objects_mib, "{large} MiB");
}
