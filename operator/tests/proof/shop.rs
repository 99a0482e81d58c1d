//! The web application of `web_site`: Deployments of nginx behind one Service.
//!
//! Each release has only its own script, and its pages stay fresh for an hour, so only a purge can
//! replace them. Every body is one line that names its release; a page also names the pod that sent it.

use serde_json::{Value, json};

use crate::kube::Kube;
use crate::objects::restricted;

/// The name of the Service and of the first Deployment, as in the manual.
pub(crate) const NAME: &str = "shop";
/// An old pod answers on its open connections for this many seconds after its rollout has stopped it.
const STOPPING_S: u64 = 8;

/// The rate limit makes account pages take time, so that nodes need several connections.
const NGINX: &str = r#"
daemon off;
worker_processes 1;
pid /tmp/nginx.pid;
error_log /dev/stderr error;
events { worker_connections 512; }
http {
    client_body_temp_path /tmp/body;
    proxy_temp_path /tmp/proxy;
    fastcgi_temp_path /tmp/fastcgi;
    uwsgi_temp_path /tmp/uwsgi;
    scgi_temp_path /tmp/scgi;
    access_log off;
    types { text/javascript js; }
    default_type text/html;
    keepalive_timeout 300s;
    limit_req_zone $server_port zone=work:1m rate=50r/s;
    server {
        listen [::]:8080 ipv6only=off;
        location / {
            add_header Cache-Control "public, max-age=3600";
            return 200 "page RELEASE $hostname $http_x_forwarded_proto $request_id\n";
        }
        location /account/ {
            limit_req zone=work burst=1000;
            try_files /none @account;
        }
        location @account {
            add_header Cache-Control "private, no-store";
            return 200 "account RELEASE $hostname $http_x_forwarded_proto $request_id\n";
        }
        location = /assets/app-RELEASE.js {
            add_header Cache-Control "public, max-age=31536000, immutable";
            return 200 "script RELEASE\n";
        }
        location /assets/ { return 404; }
    }
}
"#;

/// The Service, which selects the pods of the Deployment [`NAME`].
pub(crate) fn service(kube: &Kube) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": NAME, "namespace": kube.namespace },
        "spec": { "selector": { "app": NAME }, "ports": [{ "port": 80, "targetPort": "http" }] },
    })
}

/// Creates a Deployment with three pods of `release`, or starts its rollout to that release.
pub(crate) fn deploy(kube: &Kube, name: &str, release: u32) -> Result<(), String> {
    let config = format!("release-{release}");
    let labels = json!({ "app": name });
    let mut pod = restricted(json!({
        "volumes": [
            { "name": "tmp", "emptyDir": {} }, { "name": "config", "configMap": { "name": config } },
        ],
        "containers": [{
            "name": "nginx", "image": kube.settings.nginx,
            "imagePullPolicy": kube.settings.pull_policy,
            "command": ["nginx", "-e", "/dev/stderr", "-c", "/config/nginx.conf"],
            "ports": [{ "name": "http", "containerPort": 8080 }],
            "readinessProbe": { "tcpSocket": { "port": "http" }, "periodSeconds": 1 },
            "lifecycle": { "preStop": { "sleep": { "seconds": STOPPING_S } } },
            "volumeMounts": [
                { "name": "tmp", "mountPath": "/tmp" }, { "name": "config", "mountPath": "/config" },
            ],
        }],
    }));
    pod["containers"][0]["resources"]["requests"]["cpu"] = json!("20m");
    kube.apply(&[
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": config, "namespace": kube.namespace },
            "data": { "nginx.conf": NGINX.replace("RELEASE", &release.to_string()) },
        }),
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": { "name": name, "namespace": kube.namespace },
            "spec": {
                "replicas": 3, "selector": { "matchLabels": labels },
                "template": { "metadata": { "labels": labels }, "spec": pod },
            },
        }),
    ])
}

/// Waits as a pipeline does: old pods may still be stopping afterwards.
pub(crate) fn wait_for_rollout(kube: &Kube, name: &str) -> Result<(), String> {
    kube.kubectl(&["rollout", "status", "deployment", name, "--timeout=180s"]).map(drop)
}

/// The names of a Deployment's pods whose containers may run, each with whether it is stopping.
pub(crate) fn list_pods(kube: &Kube, name: &str) -> Vec<(String, bool)> {
    let pods = kube.list("pods", &format!("app={name}"));
    let has_ended =
        |pod: &&Value| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let describe =
        |pod: &Value| (crate::kube::name(pod), pod["metadata"]["deletionTimestamp"].is_string());
    pods.iter().filter(|pod| !has_ended(pod)).map(describe).collect()
}
