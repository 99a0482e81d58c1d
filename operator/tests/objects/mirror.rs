//! Tests the container that makes containerd pull images through a node.

use k8s_openapi::api::core::v1::{Container, Pod};
use serde_json::{Value, json};
use shoal_operator::resources::placement::Machine;
use shoal_operator::resources::platform::Platform;
use shoal_operator::resources::{mirror, pods};

use crate::{assert_restricted, cluster, pool};

fn node(cluster_spec: Value, mirror: Option<Value>) -> Pod {
    let mut spec = json!({ "clusterRef": { "name": "demo" }, "perMachine": true });
    if let Some(mirror) = mirror {
        spec["registryMirror"] = mirror;
    }
    pods::node(&cluster(cluster_spec), &pool(spec), "edge-x")
}

fn sidecar(pod: &mut Pod) -> Container {
    let containers = &mut pod.spec.as_mut().unwrap().containers;
    let at = containers.iter().position(|it| it.name == mirror::MIRROR).unwrap();
    containers.remove(at)
}

fn command(container: &Container) -> String {
    container.command.as_ref().unwrap().join(" ")
}

#[test]
fn containerd_reaches_the_node_only_on_loopback() {
    let plain = node(json!({}), None);
    assert_eq!(plain.spec.as_ref().unwrap().containers.len(), 1);
    let mut pod = node(json!({}), Some(json!({ "registries": ["docker.io", "a.test:5000"] })));
    let sidecar = sidecar(&mut pod);
    assert_eq!(
        command(&sidecar),
        "shoal registry-mirror --pool web/edge --port 7480 --address 127.0.0.1 --hosts-dir \
         /etc/containerd/certs.d --report /run/shoal/report --registry docker.io --registry a.test:5000"
    );
    assert_restricted(&pod);
    let spec = serde_json::to_value(pod.spec.unwrap()).unwrap();
    let port = &spec["containers"][0]["ports"][0];
    assert_eq!((&port["hostIP"], &port["hostPort"]), (&json!("127.0.0.1"), &json!(7_480)));
    let host_volumes: Vec<&Value> =
        spec["volumes"].as_array().unwrap().iter().filter(|it| !it["hostPath"].is_null()).collect();
    assert_eq!(host_volumes.len(), 1);
    assert_eq!(host_volumes[0]["hostPath"]["path"], "/etc/containerd/certs.d");
    let mounts = spec["containers"][0]["volumeMounts"].to_string();
    assert!(!mounts.contains("registry"), "the node itself sees none of it: {mounts}");
    let rights = sidecar.security_context.unwrap();
    assert_eq!(rights.capabilities.unwrap().drop, Some(vec!["ALL".to_owned()]));
    assert_eq!((rights.run_as_user, rights.allow_privilege_escalation), (Some(0), Some(false)));
    let own = sidecar.volume_mounts.unwrap();
    assert!(own.iter().all(|it| it.name.starts_with("registry-")), "no key, no secret: {own:?}");
}

#[test]
fn sidecar_follows_admin_https_and_ipv6() {
    let mirror = json!({ "registries": ["docker.io"], "port": 9_000 });
    let mut pod = node(json!({ "tls": { "adminHttps": true } }), Some(mirror.clone()));
    let https = command(&sidecar(&mut pod));
    let admin_flags = "--admin https://127.0.0.1:9400 --admin-ca /etc/shoal/ca/ca.crt";
    assert!(https.contains(admin_flags) && https.contains("--port 9000"), "{https}");
    let volumes = serde_json::to_value(pod.spec.unwrap().volumes).unwrap();
    let ca_volume =
        volumes.as_array().unwrap().iter().find(|it| it["name"] == "registry-ca").unwrap();
    assert_eq!(ca_volume["secret"]["items"], json!([{ "key": "ca.crt", "path": "ca.crt" }]));

    let mut pod = node(json!({}), Some(mirror));
    Platform { ipv6: true, ..Platform::default() }.adapt(&mut pod);
    let sidecar = sidecar(&mut pod);
    assert!(command(&sidecar).contains("--address $(SHOAL_MIRROR_ADDRESS)"), "{sidecar:?}");
    let port = pod.spec.unwrap().containers[0].ports.clone().unwrap().remove(0);
    assert_eq!((port.host_ip, port.host_port), (None, Some(9_000)));
}

#[test]
fn runtime_selects_the_folder_and_whether_there_is_a_sidecar() {
    let with = |runtime: &str, folder: &str| {
        let mirror = json!({ "registries": ["docker.io"], "runtime": runtime, "hostsDir": folder });
        node(json!({}), Some(mirror))
    };
    let default = "/etc/containerd/certs.d";
    let drop_ins = "/etc/containers/registries.conf.d";
    for (runtime, given, folder) in
        [("Containerd", default, default), ("CRI-O", default, drop_ins), ("CRI-O", "/a", "/a")]
    {
        let mut pod = with(runtime, given);
        let sidecar = sidecar(&mut pod);
        let is_cri_o = runtime == "CRI-O";
        assert!(command(&sidecar).contains(&format!("--hosts-dir {folder} ")), "{sidecar:?}");
        assert_eq!(command(&sidecar).contains("--cri-o"), is_cri_o);
        assert_eq!(sidecar.security_context.unwrap().se_linux_options.is_some(), is_cri_o);
        let mut volumes = pod.spec.unwrap().volumes.unwrap().into_iter();
        assert_eq!(volumes.find_map(|it| it.host_path).unwrap().path, folder);
    }
    let manual = with("Manual", default);
    assert_restricted(&manual);
    let text = json!(manual).to_string();
    assert!(text.contains("\"hostPort\":7480") && !text.contains("hostPath"), "{text}");
}

#[test]
fn only_another_fallback_changes_the_pods() {
    let with = |fallback: Value| {
        node(json!({}), Some(json!({ "registries": ["docker.io"], "fallback": fallback })))
    };
    assert_eq!(with(json!("OnError")), with(Value::Null));
    let mut strict = with(json!("WhenUnready"));
    assert_ne!(strict.metadata, with(Value::Null).metadata);
    assert!(command(&sidecar(&mut strict)).contains(" --no-fallback "));
}

#[test]
fn sidecar_error_is_reported_with_its_kubernetes_node() {
    let pod = |exit_code: i32, message: &str| -> Pod {
        let ended = json!({ "terminated": { "exitCode": exit_code, "message": message } });
        serde_json::from_value(json!({
            "spec": { "nodeName": "m1", "containers": [] },
            "status": { "containerStatuses": [{
                "name": "registry-mirror", "image": "", "imageID": "", "ready": true,
                "restartCount": 1, "lastState": ended,
            }]},
        }))
        .unwrap()
    };
    let reported = mirror::report(&[pod(0, ""), pod(1, "shoal: /a/hosts.toml was not written\n")]);
    assert_eq!(
        reported.as_deref(),
        Some("registryMirror on m1: shoal: /a/hosts.toml was not written")
    );
    assert_eq!(mirror::report(&[pod(0, "done"), pod(137, "")]), None);
}

#[test]
fn the_manuals_mirror_covers_tainted_machines_and_has_a_priority() {
    let manual = include_str!("../../../docs/kubernetes-content.md");
    let mut blocks = manual.split("```").filter_map(|block| block.strip_prefix("yaml"));
    let example = blocks.find(|block| block.contains("registryMirror:")).unwrap();
    let values: Value = serde_saphyr::from_str(example).unwrap();
    let mut spec = values["pools"]["nodes"].clone();
    spec["clusterRef"] = json!({ "name": "demo" });
    let options = pool(spec).spec.pod;
    let taint = json!({ "key": "example.com/gpu", "effect": "NoSchedule" });
    let machine = Machine {
        labels: [("kubernetes.io/os".to_owned(), "linux".to_owned())].into(),
        taints: vec![serde_json::from_value(taint).unwrap()],
        ..Machine::default()
    };
    assert!(machine.accepts(&options));
    assert!(options.priority_class_name.is_some());
}
