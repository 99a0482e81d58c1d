//! The objects that the test creates itself: an nginx origin with static files, and the load.

use serde_json::{Value, json};

use crate::kube::{CLUSTER, Kube, NAMESPACE, name};

/// The objects that the origin serves and the load requests.
const OBJECTS: &[&str] =
    &["--objects=200", "--sizes=4KiB:60,64KiB:30,1MiB:8,4MiB:2", "--seed=7", "--prefix=proof"];
/// The site's host name.
pub(crate) const HOST: &str = "files.proof.invalid";
/// The origin's name.
pub(crate) const ORIGIN: &str = "origin";

const NGINX: &str = r#"
daemon off;
worker_processes 1;
pid /tmp/nginx.pid;
error_log /dev/stderr warn;
events { worker_connections 512; }
http {
    client_body_temp_path /tmp/body;
    proxy_temp_path /tmp/proxy;
    fastcgi_temp_path /tmp/fastcgi;
    uwsgi_temp_path /tmp/uwsgi;
    scgi_temp_path /tmp/scgi;
    log_format answer escape=json
        '{"at":$msec,"bytes":$body_bytes_sent,"status":$status,"uri":"$uri"}';
    access_log /dev/stdout answer;
    default_type application/octet-stream;
    sendfile on;
    keepalive_timeout 300s;
    server {
        listen [::]:8080 ipv6only=off;
        root /content;
        location = /ready { return 200 "ready"; }
        location / { add_header Cache-Control "max-age=120"; }
    }
}
"#;

/// Makes a pod's spec fit the Pod Security level `restricted`.
pub(crate) fn restricted(mut pod: Value) -> Value {
    pod["automountServiceAccountToken"] = json!(false);
    pod["securityContext"] = json!({
        "runAsNonRoot": true, "runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532,
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    for list in ["containers", "initContainers"] {
        for container in pod[list].as_array_mut().into_iter().flatten() {
            // Without a request, a busy machine starves the load, which then reports timeouts.
            container["resources"] = json!({ "requests": { "cpu": "200m" } });
            container["securityContext"] = json!({
                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
                "capabilities": { "drop": ["ALL"] },
            });
        }
    }
    pod
}

fn meta(name: &str) -> Value {
    json!({ "name": name, "namespace": NAMESPACE, "labels": { "app": name } })
}

/// A namespace that refuses pods with more rights than they need.
pub(crate) fn namespace(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": { "name": name, "labels": {
            "pod-security.kubernetes.io/enforce": "restricted",
        } },
    })
}

/// The machine that runs the origin and the load. It is never drained.
pub(crate) fn home_machine(kube: &Kube) -> String {
    let machines = kube.list("nodes", "!node-role.kubernetes.io/control-plane");
    machines.iter().map(name).min().unwrap_or_default()
}

/// The origin.
pub(crate) fn origin(kube: &Kube) -> Vec<Value> {
    let s = &kube.settings;
    let volume = |name: &str, path: &str| json!({ "name": name, "mountPath": path });
    let args = [&["objects", "/content"], OBJECTS].concat();
    let pod = json!({
        "nodeName": home_machine(kube),
        "volumes": [
            { "name": "content", "emptyDir": {} }, { "name": "tmp", "emptyDir": {} },
            { "name": "config", "configMap": { "name": ORIGIN } },
        ],
        "initContainers": [{
            "name": "content", "image": s.image("shoal-loadtest", &s.versions[1]),
            "imagePullPolicy": s.pull_policy,
            "args": args,
            "volumeMounts": [volume("content", "/content")],
        }],
        "containers": [{
            "name": "nginx", "image": s.nginx, "imagePullPolicy": s.pull_policy,
            "command": ["nginx", "-e", "/dev/stderr", "-c", "/config/nginx.conf"],
            "ports": [{ "name": "http", "containerPort": 8080 }],
            "readinessProbe": { "tcpSocket": { "port": "http" }, "periodSeconds": 1 },
            "volumeMounts": [
                volume("content", "/content"), volume("tmp", "/tmp"), volume("config", "/config"),
            ],
        }],
    });
    vec![
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": meta(ORIGIN),
            "data": { "nginx.conf": NGINX },
        }),
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": meta(ORIGIN),
            "spec": {
                "selector": { "app": ORIGIN },
                "ports": [{ "name": "http", "port": 80, "targetPort": "http" }],
            },
        }),
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": meta(ORIGIN), "spec": restricted(pod) }),
    ]
}

/// The load pod. It uses three names of the service, to get three sets of connections, and closes a
/// connection after every eighth request.
pub(crate) fn load(kube: &Kube, name: &str) -> Value {
    let s = &kube.settings;
    let edge = |end: &str| format!("--edge=http://{CLUSTER}.{NAMESPACE}{end}");
    let mut args = vec!["run".to_owned(), edge(""), edge(".svc"), edge(".svc.cluster.local")];
    args.push(format!("--host={HOST}"));
    args.push(format!("--rate={}", s.rate));
    let fixed = [
        "--duration=24h",
        "--allow-early-end",
        "--resend",
        "--close-every=8",
        "--follow",
        "--json",
    ];
    args.extend(fixed.iter().chain(OBJECTS).map(|arg| (*arg).to_owned()));
    let pod = json!({
        "nodeName": home_machine(kube), "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 60,
        "containers": [{
            "name": "load", "image": s.image("shoal-loadtest", &s.versions[1]),
            "imagePullPolicy": s.pull_policy, "args": args,
        }],
    });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": meta(name), "spec": restricted(pod) })
}

/// A load pod that never closes its connections.
pub(crate) fn persistent_load(kube: &Kube, name: &str, rate: u64) -> Value {
    let mut args = vec!["run".to_owned(), format!("--edge=http://{CLUSTER}.{NAMESPACE}.svc")];
    args.extend([format!("--host={HOST}"), format!("--rate={rate}")]);
    let fixed = ["--duration=15m", "--http2", "--connections=24", "--follow"];
    args.extend(fixed.iter().chain(OBJECTS).map(|arg| (*arg).to_owned()));
    let mut pod = load(kube, name);
    pod["spec"]["containers"][0]["args"] = json!(args);
    pod
}

/// A load pod on `machine` that uses the node-local service.
pub(crate) fn local_load(kube: &Kube, name: &str, machine: &str, rate: u64, seconds: u64) -> Value {
    let s = &kube.settings;
    let mut args = vec!["run".to_owned()];
    args.push(format!("--edge=http://{CLUSTER}-local.{NAMESPACE}.svc"));
    args.extend([format!("--host={HOST}"), format!("--rate={rate}")]);
    args.push(format!("--duration={seconds}s"));
    args.extend(["--follow", "--json"].iter().chain(OBJECTS).map(|arg| (*arg).to_owned()));
    let pod = json!({
        "nodeName": machine, "restartPolicy": "Never",
        "containers": [{
            "name": "load", "image": s.image("shoal-loadtest", &s.versions[1]),
            "imagePullPolicy": s.pull_policy, "args": args,
        }],
    });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": meta(name), "spec": restricted(pod) })
}

/// A Deployment with one pod, which runs only on `machine` and always pulls its image.
pub(crate) fn deployment(namespace: &str, machine: &str, image: &str) -> Value {
    let labels = json!({ "app": "app" });
    let pod = json!({
        "nodeSelector": { "kubernetes.io/hostname": machine }, "terminationGracePeriodSeconds": 0,
        "containers": [{ "name": "app", "image": image, "imagePullPolicy": "Always" }],
    });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": "app", "namespace": namespace },
        "spec": {
            "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": restricted(pod) },
        },
    })
}

/// A pod on `machine` that always pulls its image, with the credentials in `secret` if given.
pub(crate) fn pulled(name: &str, machine: &str, image: &str, secret: Option<&str>) -> Value {
    let secrets: Vec<Value> = secret.into_iter().map(|name| json!({ "name": name })).collect();
    let pod = json!({
        "nodeName": machine, "restartPolicy": "Never", "terminationGracePeriodSeconds": 0,
        "imagePullSecrets": secrets,
        "containers": [{ "name": "pulled", "image": image, "imagePullPolicy": "Always" }],
    });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": meta(name), "spec": restricted(pod) })
}
