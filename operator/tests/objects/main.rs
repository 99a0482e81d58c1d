//! Tests the Kubernetes objects of a cluster: what restarts pods, their security settings, and the
//! configuration file.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod additions;
mod health;
mod identities;
mod mirror;
mod mirror_check;
mod storage;

use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use shoal_operator::crd::{CacheCluster, CacheMember, CachePool};
use shoal_operator::observe;
use shoal_operator::resources::platform::Platform;
use shoal_operator::resources::{config, names, pods, shared, sizes, template};

fn cluster(more: serde_json::Value) -> CacheCluster {
    let mut spec = json!({ "image": { "repository": "registry.example.com/shoal", "tag": "1" } });
    for (key, value) in more.as_object().into_iter().flatten() {
        spec[key] = value.clone();
    }
    let manifest = json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheCluster",
        "metadata": { "name": "demo", "namespace": "web", "uid": "u-1" }, "spec": spec,
    });
    serde_json::from_value(manifest).unwrap()
}

fn member() -> CacheMember {
    serde_json::from_value(json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheMember",
        "metadata": { "name": "demo-super-b2c4d", "namespace": "web", "uid": "u-2" },
        "spec": { "clusterRef": { "name": "demo" } },
    }))
    .unwrap()
}

fn pool(spec: serde_json::Value) -> CachePool {
    serde_json::from_value(json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool",
        "metadata": { "name": "edge", "namespace": "web", "uid": "u-3" }, "spec": spec,
    }))
    .unwrap()
}

fn assert_restricted(pod: &Pod) {
    let spec = pod.spec.as_ref().unwrap();
    assert_eq!(spec.automount_service_account_token, Some(false));
    let pod_security = spec.security_context.as_ref().unwrap();
    assert_eq!(pod_security.run_as_non_root, Some(true));
    assert_eq!(pod_security.seccomp_profile.as_ref().unwrap().type_, "RuntimeDefault");
    for container in &spec.containers {
        let own = container.security_context.as_ref().unwrap();
        assert_eq!(own.allow_privilege_escalation, Some(false));
        assert_eq!(own.read_only_root_filesystem, Some(true));
        assert_eq!(own.capabilities.as_ref().unwrap().drop, Some(vec!["ALL".to_owned()]));
        let path = |probe: &Option<k8s_openapi::api::core::v1::Probe>| {
            probe.as_ref().unwrap().http_get.as_ref().unwrap().path.clone().unwrap()
        };
        assert_eq!(path(&container.readiness_probe), "/readyz");
        assert_eq!(path(&container.liveness_probe), "/livez");
        assert_eq!(path(&container.startup_probe), "/livez");
        let startup = container.startup_probe.as_ref().unwrap();
        let patience_s = startup.failure_threshold.unwrap() * startup.period_seconds.unwrap();
        assert!(patience_s >= 600, "a large store opens within {patience_s} s");
    }
}

fn both(cluster: &CacheCluster) -> [Pod; 2] {
    let pool = pool(json!({ "clusterRef": { "name": "demo" } }));
    [pods::super_node(cluster, &member(), false), pods::node(cluster, &pool, "edge-x")]
}

fn variable(pod: &Pod, name: &str) -> Option<String> {
    let env = pod.spec.as_ref()?.containers[0].env.as_ref()?;
    env.iter().find(|it| it.name == name)?.value.clone()
}

#[test]
fn pods_are_restricted() {
    for mut pod in both(&cluster(json!({}))) {
        assert_restricted(&pod);
        let user = |pod: &Pod| pod.spec.as_ref()?.security_context.as_ref()?.run_as_user;
        assert!(user(&pod).is_some_and(|user| user > 0));
        // OpenShift assigns the user id.
        Platform { assigns_users: true, ..Platform::default() }.adapt(&mut pod);
        assert_restricted(&pod);
        assert_eq!(user(&pod), None);
    }
}

/// A terminating pod keeps serving briefly and finishes its requests before it can be killed.
#[test]
fn grace_period_covers_stop_wait_and_requests() {
    let [super_node, node] = both(&cluster(json!({ "drain": { "graceSeconds": 100 } })));
    let grace_s = |pod: &Pod| pod.spec.as_ref().unwrap().termination_grace_period_seconds.unwrap();
    let seconds = |name: &str| -> i64 {
        let text = variable(&node, name).unwrap();
        text.strip_suffix('s').unwrap().parse().unwrap()
    };
    let wait_s = seconds("SHOAL_STOP_WAIT");
    let finish_s = seconds("SHOAL_FINISH_WITHIN");
    assert!(wait_s >= 5, "{wait_s} s is too short for endpoint updates to spread");
    assert_eq!(finish_s, 100);
    assert!(grace_s(&node) > wait_s + finish_s, "{} s", grace_s(&node));
    assert!(grace_s(&super_node) > finish_s, "{} s", grace_s(&super_node));
}

/// Pods of each role are spread over zones and machines, but are still scheduled where that is
/// impossible.
#[test]
fn pods_are_spread() {
    let pods = both(&cluster(json!({})));
    for pod in &pods {
        let spread = pod.spec.as_ref().unwrap().topology_spread_constraints.as_ref().unwrap();
        let over: Vec<_> = spread.iter().map(|it| it.topology_key.as_str()).collect();
        assert_eq!(over, ["topology.kubernetes.io/zone", "kubernetes.io/hostname"]);
        for constraint in spread {
            assert_eq!(constraint.max_skew, 1);
            assert_eq!(constraint.when_unsatisfiable, "ScheduleAnyway");
            let like = constraint.label_selector.as_ref().unwrap().match_labels.as_ref().unwrap();
            let among = |pod: &Pod| {
                let labels = pod.metadata.labels.as_ref().unwrap();
                like.iter().all(|(key, value)| labels.get(key) == Some(value))
            };
            assert_eq!(pods.iter().filter(|it| among(it)).count(), 1, "{like:?}");
            assert!(among(pod), "it counts itself: {like:?}");
        }
    }
}

/// Only nodes get the certificate for clients, and the Service then has an HTTPS port.
#[test]
fn client_tls_enables_https_on_nodes() {
    let plain = cluster(json!({}));
    let with = cluster(json!({ "clientTls": { "secretName": "web-tls" } }));
    let ports = |cluster: &CacheCluster| -> Vec<i32> {
        let service = shared::client_service(cluster).spec.unwrap();
        service.ports.unwrap().iter().map(|port| port.port).collect()
    };
    assert_eq!((ports(&plain), ports(&with)), (vec![80], vec![80, 443]));
    for pod in both(&plain).iter().chain(&both(&with)[..1]) {
        let text = serde_json::to_string(pod).unwrap();
        assert!(!text.contains("SHOAL_EDGE_TLS") && !text.contains("https"), "{text}");
    }
    let [_, node] = both(&with);
    let spec = node.spec.as_ref().unwrap();
    let volume = spec.volumes.as_ref().unwrap().iter().find(|volume| {
        volume.secret.as_ref().and_then(|it| it.secret_name.as_deref()) == Some("web-tls")
    });
    let container = &spec.containers[0];
    let mounts = container.volume_mounts.as_ref().unwrap();
    let at = &mounts.iter().find(|mount| mount.name == volume.unwrap().name).unwrap().mount_path;
    assert_eq!(variable(&node, "SHOAL_EDGE_TLS_CERT"), Some(format!("{at}/tls.crt")));
    assert_eq!(variable(&node, "SHOAL_EDGE_TLS_KEY"), Some(format!("{at}/tls.key")));
    let port = container.ports.as_ref().unwrap().iter().find(|it| it.container_port == 8443);
    assert_eq!(port.unwrap().name.as_deref(), Some("https"), "the service sends them there");

    let pool = pool(json!({ "clusterRef": { "name": "demo" } }));
    assert_ne!(template::node_template(&plain, &pool), template::node_template(&with, &pool));
    assert_eq!(template::super_template(&plain), template::super_template(&with));
}

/// Nodes find the copies of further Secrets in `edge.tls.dir`, and start without them.
#[test]
fn more_client_certificates_are_mounted_in_one_directory() {
    let with = |names: &[&str]| {
        cluster(json!({ "clientTls": { "secretName": "web-tls", "moreSecretNames": names } }))
    };
    let [super_node, node] = both(&with(&["shop", "blog", "shop"]));
    assert_eq!(variable(&super_node, "SHOAL_EDGE_TLS_DIR"), None);
    assert_eq!(both(&with(&[]))[1], node, "the list restarts nothing");
    let folder = variable(&node, "SHOAL_EDGE_TLS_DIR").unwrap();
    let spec = node.spec.unwrap();
    let mounts = spec.containers[0].volume_mounts.as_ref().unwrap();
    let mount = mounts.iter().find(|mount| mount.mount_path == folder).unwrap();
    let volume = spec.volumes.iter().flatten().find(|volume| volume.name == mount.name).unwrap();
    let sources = &json!(volume)["projected"]["sources"];
    assert_eq!(sources[3]["secret"], json!({ "name": "demo-client-tls-3", "optional": true }));
}

/// Each pod declares its admin listener's scheme to the member, the kubelet, Prometheus and the
/// operator. The pods of a cluster without the setting are unchanged.
#[test]
fn admin_https_switches_listeners_and_probes() {
    let plain = cluster(json!({ "tls": { "validHours": 2_000 } }));
    let with = cluster(json!({ "tls": { "adminHttps": true } }));
    let schemes = |pod: &Pod| -> Vec<Option<String>> {
        let container = &pod.spec.as_ref().unwrap().containers[0];
        [&container.startup_probe, &container.readiness_probe, &container.liveness_probe]
            .map(|probe| probe.as_ref().unwrap().http_get.as_ref().unwrap().scheme.clone())
            .into()
    };
    let annotation = |pod: &Pod| {
        pod.metadata.annotations.as_ref().unwrap().get("shoal.dev/admin-scheme").cloned()
    };
    let status = json!({
        "podIP": "192.0.2.1", "containerStatuses": [{
            "name": "shoal", "image": "i", "imageID": "i", "ready": true, "restartCount": 0,
            "state": { "running": {} },
        }],
    });
    let called_by_https = |pod: &Pod| {
        let status = serde_json::from_value(status.clone()).unwrap();
        observe::pods::address(&Pod { status: Some(status), ..pod.clone() }).unwrap().https
    };
    for pod in both(&plain) {
        assert_eq!(schemes(&pod), [None, None, None]);
        assert_eq!((variable(&pod, "SHOAL_ADMIN_TLS_CERT"), annotation(&pod)), (None, None));
        assert!(!called_by_https(&pod));
    }
    for pod in both(&with) {
        assert_eq!(schemes(&pod), vec![Some("HTTPS".to_owned()); 3]);
        assert_eq!(annotation(&pod).as_deref(), Some("https"));
        assert!(called_by_https(&pod));
        let mounts = pod.spec.as_ref().unwrap().containers[0].volume_mounts.clone().unwrap();
        let own = &mounts.iter().find(|mount| mount.name == "tls").unwrap().mount_path;
        let files = ["CERT", "KEY"].map(|file| variable(&pod, &format!("SHOAL_ADMIN_TLS_{file}")));
        assert_eq!(files, ["tls.crt", "tls.key"].map(|file| Some(format!("{own}/{file}"))));
    }
    let pool = pool(json!({ "clusterRef": { "name": "demo" } }));
    assert_ne!(template::super_template(&plain), template::super_template(&with));
    assert_ne!(template::node_template(&plain, &pool), template::node_template(&with, &pool));
    assert_eq!(template::super_template(&plain), template::super_template(&cluster(json!({}))));
}

#[test]
fn only_pod_settings_change_the_template_hash() {
    let plain = template::super_template(&cluster(json!({})));
    for same in [json!({ "paused": true }), json!({ "superNodes": { "replicas": 5 } })] {
        assert_eq!(template::super_template(&cluster(same.clone())), plain, "{same}");
    }
    for other in [
        json!({ "image": { "repository": "registry.example.com/shoal", "tag": "2" } }),
        json!({ "logLevel": "debug" }),
        json!({ "superNodes": { "resources": { "requests": { "cpu": "1" } } } }),
    ] {
        assert_ne!(template::super_template(&cluster(other.clone())), plain, "{other}");
    }
}

/// All members read the file only at startup.
#[test]
fn otlp_change_restarts_all_members() {
    let otlp = |more: serde_json::Value| cluster(json!({ "telemetry": { "otlp": more } }));
    let pool = pool(json!({ "clusterRef": { "name": "demo" } }));
    let url = "http://otel.monitoring.svc:4317";
    let templates: Vec<_> = [
        cluster(json!({})),
        otlp(json!({ "endpoint": url })),
        otlp(json!({ "endpoint": url, "ratio": 0.25 })),
        otlp(json!({ "endpoint": "https://otel.test", "ratio": 0.25 })),
    ]
    .iter()
    .map(|cluster| (template::super_template(cluster), template::node_template(cluster, &pool)))
    .collect();
    for pair in templates.windows(2) {
        assert_ne!(pair[0].0, pair[1].0, "super-nodes");
        assert_ne!(pair[0].1, pair[1].1, "nodes");
    }
    let nothing = cluster(json!({ "telemetry": {} }));
    assert_eq!(template::super_template(&nothing), templates[0].0);
}

/// Adding a field to the CRD must not restart existing pods.
#[test]
fn unused_settings_do_not_change_the_hash() {
    // The API server has stored the default size of earlier releases in their pools.
    let pool = pool(json!({ "clusterRef": { "name": "demo" }, "storage": { "size": "20Gi" } }));
    let plain = cluster(json!({}));
    assert_eq!(template::super_template(&plain), "ea65216126226163");
    assert_eq!(template::node_template(&plain, &pool), "88e0a5a4378fcf67");
}

#[test]
fn config_file_contains_the_otlp_settings() {
    let text = |telemetry: serde_json::Value| {
        let cluster = cluster(json!({ "telemetry": telemetry }));
        config::render(&cluster, &[], b"").unwrap()
    };
    let url = "http://otel.monitoring.svc:4317";
    assert!(!text(json!({})).contains("telemetry"));
    let all = text(json!({ "otlp": { "endpoint": url } }));
    assert!(all.ends_with(&format!("[telemetry.otlp]\nendpoint = \"{url}\"\n")), "{all}");
    let some = text(json!({ "otlp": { "endpoint": url, "ratio": 0.25 } }));
    assert!(some.ends_with(&format!("endpoint = \"{url}\"\nratio = 0.25\n")), "{some}");
    let integer_ratio = text(json!({ "otlp": { "endpoint": url, "ratio": 1 } }));
    assert!(integer_ratio.ends_with("ratio = 1.0\n"), "{integer_ratio}");
}

#[test]
fn only_the_founder_bootstraps() {
    let cluster = cluster(json!({}));
    let founds = |pod: &Pod| serde_json::to_string(pod).unwrap().contains("SHOAL_BOOTSTRAP");
    assert!(founds(&pods::super_node(&cluster, &member(), true)));
    assert!(!founds(&pods::super_node(&cluster, &member(), false)));
    let founder = serde_json::to_string(&pods::super_node(&cluster, &member(), true)).unwrap();
    assert!(founder.contains("SHOAL_LOST_TIER"), "pools would refuse their cluster's successor");
}

#[test]
fn config_file_lists_seeds_and_secret_paths() {
    let members = ["demo-super-b2c4d".to_owned()];
    let text = config::render(&cluster(json!({})), &members, b"abc\n").unwrap();
    for part in [
        "id = \"web.demo\"",
        "demo-super.web.svc:7400",
        "demo-super-b2c4d.demo-super.web.svc:7400",
        "sha256 = \"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad\"",
        "secret_file = \"/etc/shoal/shared/cluster-secret\"",
    ] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
}

/// Argo CD may mistake the instance label for its own, and delete objects that have it but no
/// owner.
#[test]
fn retained_volume_has_no_instance_label() {
    let labels = |retention: &str| {
        let storage = json!({ "storage": { "retention": retention } });
        let volume = shared::super_volume(&cluster(json!({ "superNodes": storage })), &member());
        (volume.metadata.owner_references.unwrap().len(), volume.metadata.labels.unwrap())
    };
    let instance = "app.kubernetes.io/instance";
    let (owners, own) = labels("Delete");
    assert!(owners == 1 && own.contains_key(instance));
    let (owners, kept) = labels("Retain");
    assert!(owners == 0 && !kept.contains_key(instance) && kept.contains_key(names::CLUSTER));
}

#[test]
fn tier_budget_keeps_a_quorum_of_current_and_desired_voters() {
    let least = |replicas: i32, voters: usize| {
        let cluster = cluster(json!({ "superNodes": { "replicas": replicas } }));
        let budget = shared::tier_budget(&cluster, voters)?;
        let policy = budget.spec.as_ref().unwrap().unhealthy_pod_eviction_policy.clone();
        assert_eq!(
            policy.as_deref(),
            Some("IfHealthyBudget"),
            "a leaderless tier must not be evicted all at once"
        );
        budget.spec.unwrap().min_available.map(|least| serde_json::to_value(least).unwrap())
    };
    assert_eq!(least(3, 3), Some(json!(2)));
    assert_eq!(least(5, 3), Some(json!(3)));
    assert_eq!(least(3, 5), Some(json!(3)));
    assert_eq!(least(1, 1), None);
}

#[test]
fn pool_budget_allows_one_eviction() {
    let least = |wanted: usize, ready: usize| {
        let pool = pool(json!({ "clusterRef": { "name": "demo" }, "replicas": 7 }));
        let spec = shared::pool_budget(&pool, wanted, ready).spec.unwrap();
        assert_eq!(spec.max_unavailable, None, "maxUnavailable would depend on spec.replicas");
        assert_eq!(spec.unhealthy_pod_eviction_policy.as_deref(), Some("AlwaysAllow"));
        let selected = spec.selector.unwrap().match_labels.unwrap();
        assert_eq!(selected.get(names::POOL).map(String::as_str), Some("edge"));
        serde_json::to_value(spec.min_available).unwrap()
    };
    assert_eq!(least(3, 3), json!(2));
    assert_eq!(least(3, 2), json!(2), "one node is missing");
    assert_eq!(least(5, 3), json!(4), "two nodes are not ready yet");
    assert_eq!(least(2, 5), json!(4), "three nodes are surplus");
    assert_eq!(least(1, 1), json!(0));
    assert_eq!(least(0, 0), json!(0));
}

#[test]
fn quantities_are_parsed() {
    for (text, bytes) in [
        ("0", 0),
        ("1024", 1_024),
        ("10Gi", 10 << 30),
        ("1.5Gi", 3 << 29),
        ("5M", 5_000_000),
        ("5x", 0),
    ] {
        assert_eq!(sizes::parse_bytes(text), bytes, "{text}");
    }
}

/// Any form other than the API server's would always count as a difference.
#[test]
fn volume_sizes_are_canonical() {
    let size = |size: &str| {
        let cluster = cluster(json!({ "superNodes": { "storage": { "size": size } } }));
        let spec = shared::super_volume(&cluster, &member()).spec.unwrap();
        spec.resources.unwrap().requests.unwrap()["storage"].0.clone()
    };
    for (written, read) in [
        ("10Gi", "10Gi"),
        ("1024Mi", "1Gi"),
        ("1.5Gi", "1536Mi"),
        ("5000M", "5G"),
        ("1073741824", "1073741824"),
    ] {
        assert_eq!(size(written), read, "{written}");
    }
}

#[test]
fn a_retained_volume_has_no_owner() {
    let deleted = shared::super_volume(&cluster(json!({})), &member());
    assert!(deleted.metadata.owner_references.is_some());
    let kept = cluster(json!({ "superNodes": { "storage": { "retention": "Retain" } } }));
    let kept = shared::super_volume(&kept, &member());
    assert_eq!(kept.metadata.owner_references, Some(Vec::new()), "a previous owner is removed");
    assert_eq!(kept.metadata.name.as_deref(), Some("data-demo-super-b2c4d"));
    assert_eq!(names::address("demo", "web", "m"), "m.demo-super.web.svc:7400");
}

/// Members refuse an id of more than 64 bytes. Shorter ids must not change, since stored data is
/// tied to the id.
#[test]
fn a_long_namespace_gives_an_id_that_members_accept() {
    let id = |namespace: &str, name: &str| {
        let mut cluster = cluster(json!({}));
        cluster.metadata.namespace = Some(namespace.to_owned());
        cluster.metadata.name = Some(name.to_owned());
        names::cluster_id(&cluster)
    };
    assert_eq!(
        id(&"n".repeat(23), &"c".repeat(40)),
        format!("{}.{}", "n".repeat(23), "c".repeat(40))
    );
    let long = id(&"n".repeat(63), &"c".repeat(40));
    assert!(long.len() == 64 && long.starts_with("nnn"), "{long}");
    assert_ne!(long, id(&"n".repeat(63), "other"), "two clusters, two ids");
}

/// A node refuses more memory for bodies than its store has.
#[test]
fn body_memory_is_capped_at_the_store_budget() {
    let node = |storage: &str, memory: &str| {
        let spec = json!({
            "clusterRef": { "name": "demo" }, "storage": { "size": storage }, "memory": memory,
        });
        let pod = pods::node(&cluster(json!({})), &pool(spec), "edge-x");
        ["BUDGET", "MEMORY"].map(|it| variable(&pod, &format!("SHOAL_STORE_{it}")).unwrap())
    };
    let [budget, memory] = node("100M", "256Mi");
    assert_eq!((budget.as_str(), memory.as_str()), ("50000000", "50000000"));
    assert_eq!(node("1G", "1Mi")[1], "1048576");
}

#[test]
fn store_budget_fits_the_existing_volume() {
    let spec = json!({
        "clusterRef": { "name": "demo" }, "storage": { "size": "20G", "type": "Volume" },
    });
    let mut pod = pods::node(&cluster(json!({})), &pool(spec), "edge-x");
    let volume = serde_json::from_value(json!({
        "spec": { "resources": { "requests": { "storage": "10G" } } },
    }));
    sizes::fit_store_to_volume(&mut pod, &volume.unwrap());
    assert_eq!(variable(&pod, "SHOAL_STORE_BUDGET").as_deref(), Some("9000000000"));
}

/// In an IPv6-only cluster, a member that listens on IPv4 is unreachable.
#[test]
fn members_listen_on_ipv6_in_ipv6_clusters() {
    for mut pod in both(&cluster(json!({}))) {
        assert_eq!(variable(&pod, "SHOAL_CLUSTER_LISTEN"), None);
        Platform { ipv6: true, ..Platform::default() }.adapt(&mut pod);
        for (name, port) in [("CLUSTER", 7400), ("ADMIN", 9400), ("EDGE", 8080)] {
            let listen = variable(&pod, &format!("SHOAL_{name}_LISTEN"));
            assert_eq!(listen, Some(format!("[::]:{port}")));
        }
    }
}
