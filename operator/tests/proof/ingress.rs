//! Runs Traefik as a pod. It reads Ingresses, their Secrets and their endpoints from the API server,
//! ends TLS, and sets `X-Forwarded-Proto`; the test gives it no route.

use std::fs;

use serde_json::{Value, json};

use crate::kube::{Kube, run, serves};
use crate::mirror::format_url_host;
use crate::objects::restricted;

/// The name of the ingress class, and of all other objects of the controller.
pub(crate) const CLASS: &str = "traefik";
/// The image that `operator/tests/e2e/run.sh` gives to the machines.
const IMAGE: &str = "traefik:proof";
/// The host and the TLS Secret that the manual's values name.
pub(crate) const HOST: &str = "shop.example.com";
const SECRET: &str = "shop-tls";

/// A running ingress controller.
pub(crate) struct IngressProxy {
    /// Its pod's address.
    pub(crate) address: String,
    /// The file with the certificate of [`HOST`].
    certificate: String,
}

impl IngressProxy {
    /// Starts the controller, and creates the site's certificate.
    pub(crate) fn start(kube: &Kube) -> Result<Self, String> {
        let certificate = create_certificate(kube)?;
        kube.apply(&list_objects(kube))?;
        let mut address = String::new();
        kube.wait(120.0, "the ingress controller", || {
            let pod = kube.get("pod", CLASS);
            address = pod["status"]["podIP"].as_str().unwrap_or_default().to_owned();
            if serves(&pod) { Ok(()) } else { Err(format!("{:?}", kube.kubectl(&["logs", CLASS]))) }
        })?;
        Ok(Self { address, certificate })
    }

    /// Runs `curl` with the proxy as the server of every URL, and accepts only the site's certificate.
    pub(crate) fn curl(&self, args: &[&str]) -> Result<String, String> {
        let host = format_url_host(&self.address);
        let (http, https) = (format!(":80:{host}:8000"), format!(":443:{host}:8443"));
        let route = ["--connect-to", &http, "--connect-to", &https, "--noproxy", "*"];
        let options = ["--no-progress-meter", "--max-time", "30", "--cacert", &self.certificate];
        run("curl", &[&route[..], &options, args].concat(), "")
    }
}

/// Deletes the controller's objects that belong to no namespace.
pub(crate) fn delete(kube: &Kube) -> Result<(), String> {
    let kinds = "ingressclass,clusterrolebinding,clusterrole";
    kube.kubectl(&["delete", kinds, CLASS, "--ignore-not-found"]).map(drop)
}

fn create_certificate(kube: &Kube) -> Result<String, String> {
    let [certificate, key] =
        ["shop.crt", "shop.key"].map(|file| kube.settings.out.join(file).display().to_string());
    let request = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN={HOST} \
         -addext subjectAltName=DNS:{HOST}"
    );
    let args: Vec<&str> =
        request.split(' ').chain(["-out", &certificate, "-keyout", &key]).collect();
    run("openssl", &args, "")?;
    kube.kubectl(&["create", "secret", "tls", SECRET, "--cert", &certificate, "--key", &key])?;
    fs::remove_file(&key).map_err(|error| format!("{key}: {error}"))?;
    Ok(certificate)
}

fn list_objects(kube: &Kube) -> Vec<Value> {
    let metadata = json!({ "name": CLASS, "namespace": kube.namespace });
    let rbac = "rbac.authorization.k8s.io";
    let read = |group: &str, resources: &[&str]| json!({ "apiGroups": [group], "resources": resources, "verbs": ["get", "list", "watch"] });
    let mut pod = restricted(json!({
        "serviceAccountName": CLASS, "terminationGracePeriodSeconds": 0,
        "containers": [{
            "name": CLASS, "image": IMAGE, "imagePullPolicy": "Never",
            "args": [
                "--entrypoints.http.address=:8000", "--entrypoints.https.address=:8443",
                "--entrypoints.https.http.tls=true", "--providers.kubernetesingress=true",
                format!("--providers.kubernetesingress.namespaces={}", kube.namespace),
                "--global.checknewversion=false", "--global.sendanonymoususage=false",
            ],
            "readinessProbe": { "tcpSocket": { "port": 8443 }, "periodSeconds": 1 },
        }],
    }));
    pod["automountServiceAccountToken"] = json!(true);
    vec![
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata }),
        json!({
            "apiVersion": format!("{rbac}/v1"), "kind": "ClusterRole", "metadata": { "name": CLASS },
            "rules": [
                read("", &["services", "secrets", "nodes"]),
                read("discovery.k8s.io", &["endpointslices"]),
                read("networking.k8s.io", &["ingresses", "ingressclasses"]),
            ],
        }),
        json!({
            "apiVersion": format!("{rbac}/v1"), "kind": "ClusterRoleBinding",
            "metadata": { "name": CLASS },
            "roleRef": { "apiGroup": rbac, "kind": "ClusterRole", "name": CLASS },
            "subjects": [{ "kind": "ServiceAccount", "name": CLASS, "namespace": kube.namespace }],
        }),
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
            "metadata": { "name": CLASS }, "spec": { "controller": "traefik.io/ingress-controller" },
        }),
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod }),
    ]
}
