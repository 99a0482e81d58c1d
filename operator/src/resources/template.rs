//! The hash of the settings from which a pod is created. A pod whose hash differs is restarted.
//!
//! The hash covers the settings and not the pod itself: a new operator that builds pods differently
//! restarts nothing, unless [`TEMPLATE_REVISION`] changes. Settings that were added later are part
//! of it only if they are used.

use serde::Serialize;
use serde_json::{Value, json};

use super::names;
use crate::crd::cluster::Telemetry;
use crate::crd::common::{Image, Resources};
use crate::crd::mirror::RegistryMirror;
use crate::crd::pod::PodOptions;
use crate::crd::{CacheCluster, CachePool};

/// Increment this only if existing pods must be restarted to get a new pod layout.
const TEMPLATE_REVISION: u32 = 1;

/// The order of the fields is part of the hash.
#[derive(Serialize)]
struct Template<'a> {
    revision: u32,
    image: &'a Image,
    resources: &'a Resources,
    pod: &'a PodOptions,
    copies: i32,
    log_level: &'a str,
    cluster_id: String,
    grace_s: i32,
    more: Value,
    #[serde(skip_serializing_if = "Telemetry::is_empty")]
    telemetry: &'a Telemetry,
}

/// The hash for the pods of super-nodes.
pub fn super_template(cluster: &CacheCluster) -> String {
    let spec = &cluster.spec.super_nodes;
    hash(cluster, &cluster.spec.image, &spec.resources, &spec.pod, Value::Null)
}

/// The hash for the pods of a pool.
pub fn node_template(cluster: &CacheCluster, pool: &CachePool) -> String {
    let spec = &pool.spec;
    let mut more = json!({ "memory": spec.memory, "storage": spec.storage });
    if spec.per_machine {
        more["perMachine"] = true.into();
    }
    if let Some(tls) = &cluster.spec.client_tls {
        more["clientTls"] = tls.secret_name.clone().into();
        // Pods of release 0.2 do not mount the copies of further certificates.
        more["moreClientTls"] = true.into();
    }
    if let Some(mirror) = &spec.registry_mirror {
        // Stating the default changes no pod.
        let fallback = mirror.fallback.filter(|_| !mirror.falls_back_on_error());
        more["registryMirror"] = json!(RegistryMirror { fallback, ..mirror.clone() });
    }
    if !cluster.spec.service_account.is_empty() {
        more["serviceAccount"] = json!(cluster.spec.service_account);
    }
    if !spec.config.is_empty() {
        more["poolConfig"] = json!(spec.config);
    }
    let image = spec.image.as_ref().unwrap_or(&cluster.spec.image);
    hash(cluster, image, &spec.resources, &spec.pod, more)
}

fn hash(
    cluster: &CacheCluster,
    image: &Image,
    resources: &Resources,
    pod: &PodOptions,
    mut more: Value,
) -> String {
    let spec = &cluster.spec;
    if !spec.config.is_empty() {
        more["config"] = json!(spec.config);
    }
    // Members read the token only at their start.
    if let Some(revision) = spec.token_revision.filter(|revision| *revision > 0) {
        more["tokenRevision"] = revision.into();
    }
    if !spec.tokens.is_empty() {
        more["tokens"] = json!(spec.tokens);
    }
    if spec.tls.admin_https {
        more["adminHttps"] = true.into();
    }
    let template = Template {
        revision: TEMPLATE_REVISION,
        image,
        resources,
        pod,
        copies: spec.copies,
        log_level: &spec.log_level,
        cluster_id: names::cluster_id(cluster),
        grace_s: spec.drain.grace_seconds,
        more,
        telemetry: &spec.telemetry,
    };
    // Every field can be written as JSON.
    names::hash(serde_json::to_vec(&template).unwrap_or_default())
}
