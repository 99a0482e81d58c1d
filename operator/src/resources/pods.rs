//! Builds the pods of super-nodes and nodes. All comply with the Pod Security level "restricted".
//!
//! The *startup* probe succeeds when the process is up, and allows more time than the other probes.
//! The *readiness* probe succeeds while the member can do its work. The *liveness* probe only needs
//! a response, because a tier without a quorum is not a reason to restart members.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt;
use kube::api::ObjectMeta;
use serde_json::{Value, json};

use super::config::{
    CA_KEY, CLIENT_TLS_DIR, CONFIG_DIR, CONFIG_FILE, DATA_DIR, MORE_CLIENT_TLS_DIR, SECRET_KEY,
    SHARED_DIR, TLS_DIR,
};
use super::manifest::{object, unless_empty};
use super::sizes::{MemoryNeed, STORE_BUDGET, memory, share_machine_disk, store_budget};
use super::template::{node_template, super_template};
use super::{mirror, names, placement};
use crate::crd::common::{Image, Resources};
use crate::crd::options::{self, Options};
use crate::crd::pod::PodOptions;
use crate::crd::pool::StorageType;
use crate::crd::{CacheCluster, CacheMember, CachePool};

/// The name of a member's own container.
pub const CONTAINER: &str = "shoal";
/// The variable with a member's zone.
const ZONE: &str = "SHOAL_ZONE";
/// Newer versions of Kubernetes copy this label from the Kubernetes node to its pods.
const ZONE_LABEL: &str = "metadata.labels['topology.kubernetes.io/zone']";
/// The folder with the zone of a DaemonSet's pod.
const ZONE_DIR: &str = "/etc/shoal/zone";
/// The folder with the list of the sites that have a CacheSite.
const SITE_OWNERS_DIR: &str = "/etc/shoal/site-owners";
/// The user and group of members.
const USER: i64 = 65_532;
/// A node that is told to stop still serves for this long and asks clients to reconnect. By then,
/// all Kubernetes nodes know that it is no longer an endpoint, and connections in use have ended
/// with a response. This takes a few seconds at most, unless machines are overloaded.
const STOP_WAIT_S: i32 = 10;
/// After its last request, a member finishes its work for others, hands leadership over, and
/// flushes its store.
const SHUTDOWN_S: i32 = 30;
/// A store may take this many periods of 5 s to open.
const STARTUP_TRIES: i32 = 120;
/// Without this, the cluster autoscaler removes no Kubernetes node with a custom controller's pod
/// or a local volume. Disruption budgets still apply.
const SAFE_TO_EVICT: (&str, &str) = ("cluster-autoscaler.kubernetes.io/safe-to-evict", "true");
/// The folder with the image's CA certificates.
const IMAGE_CAS: &str = "/etc/ssl/certs";
/// The parent of the folders with further CA certificates.
const CA_DIR: &str = "/etc/shoal/ca";
/// The label of Kubernetes nodes with their names.
const KUBERNETES_NODE: &str = "kubernetes.io/hostname";
/// The scheme of a probe that uses TLS.
const PROBE_HTTPS: &str = "HTTPS";

/// A super-node's pod. `founds` is true only before the tier was founded.
pub fn super_node(cluster: &CacheCluster, member: &CacheMember, founds: bool) -> Pod {
    let spec = &cluster.spec;
    let super_spec = &cluster.spec.super_nodes;
    let name = member.name_any();
    let cluster_name = cluster.name_any();
    let mut builder = PodBuilder::new(cluster, &name, volume_claim(&name));
    // Only shown in status.
    builder.env.push(from_field(ZONE, ZONE_LABEL));
    builder.set("SHOAL_ROLE", "super");
    let address = names::address(&cluster_name, &names::namespace(cluster), &name);
    builder.set("SHOAL_ADVERTISE", address.trim_end_matches(":7400"));
    builder.set_options(&spec.config, &Options::new());
    if founds {
        builder.set("SHOAL_BOOTSTRAP", "true");
        // Pools outlive their CacheCluster, and their nodes must join its successor. The status
        // records whether the tier was founded, so this never replaces a live tier.
        builder.set("SHOAL_REPLACE_LOST_TIER", "true");
        // The predecessor may itself have been founded as a replacement. The greatest id covers
        // every tier.
        builder.set("SHOAL_LOST_TIER", &u64::MAX.to_string());
    }
    let selector = names::selector(&cluster_name, names::SUPER);
    let mut pod = builder.spec(
        cluster,
        &spec.image,
        &super_spec.pod,
        &super_spec.resources,
        MemoryNeed::SUPER_NODE,
    );
    pod["topologySpreadConstraints"] = json!(spread(&super_spec.pod, &selector));
    pod["hostname"] = json!(name);
    pod["subdomain"] = json!(names::tier_service(&cluster_name));
    // It belongs to the cluster and not to the CacheMember, whose deletion must not stop a voter.
    let mut metadata = names::meta(cluster, &cluster_name, Some(names::SUPER), name);
    decorate(&mut metadata, cluster, &super_spec.pod, super_template(cluster));
    object(json!({ "metadata": metadata, "spec": pod }))
}

/// The pod of the node `name`, or the template of the DaemonSet `name`.
pub fn node(cluster: &CacheCluster, pool: &CachePool, name: &str) -> Pod {
    let spec = &pool.spec;
    let pool_name = pool.name_any();
    let data = match spec.storage.r#type {
        StorageType::Ephemeral => json!({ "emptyDir": { "sizeLimit": spec.storage.size } }),
        StorageType::Volume => volume_claim(name),
    };
    let mut builder = PodBuilder::new(cluster, name, data);
    if spec.has_daemon_set() {
        builder.env.push(from_field(ZONE, ZONE_LABEL));
        let line = json!({ "fieldPath": format!("metadata.annotations['{}']", names::ZONE_LINE) });
        let source = json!({ "downwardAPI": { "items": [{ "path": "zone", "fieldRef": line }] } });
        builder.mount("zone", source, ZONE_DIR, true);
        builder.set("SHOAL_ZONE_FILE", &format!("{ZONE_DIR}/zone"));
    } else {
        // The operator writes the zone when the pod is scheduled. The container waits for it.
        let zone = json!({ "configMapKeyRef": { "name": names::zones(&pool_name), "key": name } });
        builder.env.push(json!({ "name": ZONE, "valueFrom": zone }));
    }
    builder.set("SHOAL_ROLE", "node");
    builder.env.push(from_field("SHOAL_ADVERTISE", "status.podIP"));
    builder.set("SHOAL_STOP_WAIT", &format!("{STOP_WAIT_S}s"));
    builder.set("SHOAL_FINISH_WITHIN", &format!("{}s", cluster.spec.drain.grace_seconds));
    builder.set(STORE_BUDGET, &store_budget(&spec.storage.size).to_string());
    builder.set("SHOAL_STORE_MEMORY", &memory(pool).to_string());
    builder.set_options(&cluster.spec.config, &spec.config);
    let mut http = port("http", 8080);
    if let Some(mirror) = &spec.registry_mirror {
        http["hostPort"] = mirror.port.into();
        http["hostIP"] = mirror::LOOPBACK.into();
    }
    builder.ports.insert(0, http);
    if let Some(tls) = &cluster.spec.client_tls {
        // The node reads the files again when they change.
        builder.mount("client-tls", secret(&tls.secret_name), CLIENT_TLS_DIR, true);
        builder.ports.push(port("https", 8443));
        builder.set("SHOAL_EDGE_TLS_CERT", &format!("{CLIENT_TLS_DIR}/tls.crt"));
        builder.set("SHOAL_EDGE_TLS_KEY", &format!("{CLIENT_TLS_DIR}/tls.key"));
        let copies = names::client_certificates(&cluster.name_any())
            .map(|name| json!({ "secret": { "name": name, "optional": true } }));
        let source = json!({ "projected": { "sources": copies, "defaultMode": 0o440 } });
        builder.mount("more-client-tls", source, MORE_CLIENT_TLS_DIR, true);
        builder.set("SHOAL_EDGE_TLS_DIR", MORE_CLIENT_TLS_DIR);
    }
    let image = spec.image.as_ref().unwrap_or(&cluster.spec.image);
    let memory = MemoryNeed::for_node(cluster, pool);
    let mut pod = builder.spec(cluster, image, &spec.pod, &spec.resources, memory);
    share_machine_disk(pool, &mut pod["containers"][0]);

    let mut metadata = names::pool_meta(pool, name.to_owned());
    if spec.per_machine {
        metadata
            .labels
            .get_or_insert_default()
            .insert(names::PER_MACHINE.to_owned(), "true".to_owned());
        pod["tolerations"] = json!(placement::list_tolerations(&spec.pod));
    } else {
        pod["topologySpreadConstraints"] = json!(spread(&spec.pod, &names::pool_selector(pool)));
    }
    decorate(&mut metadata, cluster, &spec.pod, node_template(cluster, pool));
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(names::CLUSTER_UID.to_owned(), cluster.uid().unwrap_or_default());
    if let Some(options) = &spec.registry_mirror {
        mirror::add(cluster, pool, options, name, &mut pod);
    }
    object(json!({ "metadata": metadata, "spec": pod }))
}

/// The settings of a pod that depend on its member.
struct PodBuilder {
    env: Vec<Value>,
    ports: Vec<Value>,
    volumes: Vec<Value>,
    mounts: Vec<Value>,
}

impl PodBuilder {
    /// The settings that all members have. `data` is the source of the volume with the member's data.
    fn new(cluster: &CacheCluster, name: &str, data: Value) -> Self {
        let cluster_name = cluster.name_any();
        let mut builder = Self {
            env: vec![from_field("SHOAL_NAME", "metadata.name")],
            ports: vec![port("cluster", 7400), port("admin", 9400)],
            volumes: Vec::new(),
            mounts: Vec::new(),
        };
        builder.mount("data", data, DATA_DIR, false);
        builder.mount("tmp", json!({ "emptyDir": {} }), "/tmp", false);
        let config = json!({ "configMap": { "name": names::config_map(&cluster_name) } });
        builder.mount("config", config, CONFIG_DIR, true);
        // The kubelet waits until the secret has these keys.
        let tls = secret_keys(&names::certificate(name), &[CA_KEY, "tls.crt", "tls.key"]);
        builder.mount("tls", tls, TLS_DIR, true);
        // Without the operator's token: the configuration has its hash.
        let shared = secret_keys(&names::shared_secret(&cluster_name), &[SECRET_KEY]);
        builder.mount("shared", shared, SHARED_DIR, true);
        // The list exists once the cluster has had a CacheSite.
        let sites =
            json!({ "configMap": { "name": names::sites(&cluster_name), "optional": true } });
        builder.mount("site-owners", sites, SITE_OWNERS_DIR, true);
        builder.set("SHOAL_SITE_OWNERS_DIR", SITE_OWNERS_DIR);
        if cluster.spec.tls.admin_https {
            builder.set("SHOAL_ADMIN_TLS_CERT", &format!("{TLS_DIR}/tls.crt"));
            builder.set("SHOAL_ADMIN_TLS_KEY", &format!("{TLS_DIR}/tls.key"));
        }
        builder
    }

    /// Sets a variable of the member.
    fn set(&mut self, name: &str, value: &str) {
        self.env.push(json!({ "name": name, "value": value }));
    }

    fn set_options(&mut self, cluster: &Options, pool_options: &Options) {
        options::variables(cluster, pool_options).for_each(|(name, value)| self.set(name, &value));
    }

    /// Adds a volume to the member's container.
    fn mount(&mut self, name: &str, mut source: Value, folder: &str, read_only: bool) {
        source["name"] = name.into();
        self.volumes.push(source);
        let read_only = read_only.then_some(true);
        self.mounts.push(json!({ "name": name, "mountPath": folder, "readOnly": read_only }));
    }

    /// The pod's spec.
    fn spec(
        mut self,
        cluster: &CacheCluster,
        image: &Image,
        options: &PodOptions,
        resources: &Resources,
        memory: MemoryNeed,
    ) -> Value {
        add_options(options, &mut self);
        let scheme = cluster.spec.tls.admin_https.then_some(PROBE_HTTPS);
        let probe = |path: &str, period_s: i32, failures: i32| {
            json!({
                "httpGet": { "path": path, "port": "admin", "scheme": scheme },
                "periodSeconds": period_s,
                "timeoutSeconds": 3,
                "failureThreshold": failures,
            })
        };
        let container = json!({
            "name": CONTAINER,
            "image": image.reference(),
            "imagePullPolicy": image.pull_policy,
            "command": ["shoal", "node", "--config", format!("{CONFIG_DIR}/{CONFIG_FILE}")],
            "env": self.env,
            "ports": self.ports,
            "resources": resources_of(resources, memory),
            "volumeMounts": self.mounts,
            "startupProbe": probe("/livez", 5, STARTUP_TRIES),
            "readinessProbe": probe("/readyz", 2, 2),
            "livenessProbe": probe("/livez", 10, 6),
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "runAsNonRoot": true,
                "capabilities": { "drop": ["ALL"] },
                "seccompProfile": { "type": "RuntimeDefault" },
            },
        });
        json!({
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "serviceAccountName": cluster.name_any(),
            "nodeSelector": placement::build_selector(options),
            "tolerations": unless_empty(&options.tolerations),
            "affinity": options.affinity,
            "priorityClassName": options.priority_class_name,
            "runtimeClassName": options.runtime_class_name,
            "schedulerName": options.scheduler_name,
            "imagePullSecrets": unless_empty(&image.pull_secrets),
            "terminationGracePeriodSeconds": cluster.spec.drain.grace_seconds + STOP_WAIT_S + SHUTDOWN_S,
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": USER,
                "runAsGroup": USER,
                "fsGroup": USER,
                "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "volumes": self.volumes,
            "containers": [container],
        })
    }
}

/// Adds the variables, volumes and CA certificates of the options to a pod that is otherwise complete.
/// The operator's own settings have precedence.
fn add_options(options: &PodOptions, builder: &mut PodBuilder) {
    for (at, volume) in options.volumes.iter().enumerate() {
        let mut source = source(&volume.secret, &volume.config_map, Value::Null);
        let claim = volume.persistent_volume_claim.as_ref();
        source["persistentVolumeClaim"] =
            claim.map_or(Value::Null, |it| json!({ "claimName": it }));
        let read_only = !volume.writable || claim.is_none();
        builder.mount(&format!("more-{at}"), source, &volume.mount_path, read_only);
    }
    let mut folders = IMAGE_CAS.to_owned();
    for (at, bundle) in options.ca_bundles.iter().enumerate() {
        let items = json!([{ "key": bundle.key, "path": format!("ca-{at}.pem") }]);
        let folder = format!("{CA_DIR}/{at}");
        let source = source(&bundle.secret, &bundle.config_map, items);
        builder.mount(&format!("ca-{at}"), source, &folder, true);
        folders = format!("{folders}:{folder}");
    }
    if !options.ca_bundles.is_empty() {
        builder.set("SSL_CERT_DIR", &folders);
    }
    for variable in &options.env {
        if !builder.env.iter().any(|own| own["name"] == *variable.name) {
            builder.env.push(json!(variable));
        }
    }
}

/// The source of a volume: a secret or a ConfigMap, or some of its keys.
fn source(secret: &Option<String>, config_map: &Option<String>, items: Value) -> Value {
    // The members' group can read the files of secrets.
    let secret = secret
        .as_ref()
        .map(|name| json!({ "secretName": name, "defaultMode": 0o440, "items": items }));
    let config_map = config_map.as_ref().map(|name| json!({ "name": name, "items": items }));
    json!({ "secret": secret, "configMap": config_map })
}

/// The resources of a container: those of the spec, or else a request for the memory at startup and
/// a limit at the member's peak memory. Without requests, the pod would be the first to be evicted;
/// without a limit, it could displace other pods.
fn resources_of(given: &Resources, memory: MemoryNeed) -> Value {
    if *given != Resources::default() {
        return json!(given);
    }
    json!({
        "requests": { "cpu": "100m", "memory": memory.start_bytes.to_string() },
        "limits": { "memory": memory.peak_bytes.to_string() },
    })
}

/// Spreads pods over zones and Kubernetes nodes where possible, unless the options have a
/// constraint for the same topology.
fn spread(
    options: &PodOptions,
    selector: &BTreeMap<String, String>,
) -> Vec<TopologySpreadConstraint> {
    let mut all = options.topology_spread_constraints.clone();
    for key in ["topology.kubernetes.io/zone", KUBERNETES_NODE] {
        if !all.iter().any(|constraint| constraint.topology_key == key) {
            all.push(TopologySpreadConstraint {
                max_skew: 1,
                topology_key: key.to_owned(),
                when_unsatisfiable: "ScheduleAnyway".to_owned(),
                ..TopologySpreadConstraint::default()
            });
        }
    }
    for constraint in &mut all {
        constraint.label_selector.get_or_insert_with(|| matching(selector));
    }
    all
}

/// Labels a new node with its template. If one of the pool's `others` has another template, the
/// scheduler spreads the node among the new nodes only: counting nodes that are about to leave can
/// leave a zone empty. Strict constraints stay as they are, because they could block the surge.
pub fn spread_by_template<'a>(
    pod: &mut Pod,
    pool: &CachePool,
    mut others: impl Iterator<Item = &'a Pod>,
) {
    let Some(template) = pod.annotations().get(names::TEMPLATE).cloned() else { return };
    pod.labels_mut().insert(names::TEMPLATE.to_owned(), template.clone());
    // Outside a rollout all nodes count, including those of earlier releases, which lack the label.
    if others.all(|other| other.annotations().get(names::TEMPLATE) == Some(&template)) {
        return;
    }
    let mut labels = names::pool_selector(pool);
    let whole_pool = Some(matching(&labels));
    labels.insert(names::TEMPLATE.to_owned(), template);
    let constraints = pod.spec.as_mut().and_then(|spec| spec.topology_spread_constraints.as_mut());
    for constraint in constraints.into_iter().flatten() {
        if constraint.when_unsatisfiable == "ScheduleAnyway"
            && constraint.label_selector == whole_pool
            && constraint.match_label_keys.is_none()
        {
            constraint.label_selector = Some(matching(&labels));
        }
    }
}

fn matching(labels: &BTreeMap<String, String>) -> LabelSelector {
    LabelSelector { match_labels: Some(labels.clone()), match_expressions: None }
}

/// Adds the labels and annotations of the options and those of the operator, which have precedence.
fn decorate(
    metadata: &mut ObjectMeta,
    cluster: &CacheCluster,
    options: &PodOptions,
    template: String,
) {
    let own = metadata.labels.take().unwrap_or_default();
    metadata.labels = Some(options.labels.clone().into_iter().chain(own).collect());
    let mut annotations: BTreeMap<String, String> = names::map([SAFE_TO_EVICT]);
    annotations.extend(options.annotations.clone());
    annotations.insert(names::TEMPLATE.to_owned(), template);
    if cluster.spec.tls.admin_https {
        annotations.insert(names::ADMIN_SCHEME.to_owned(), "https".to_owned());
    }
    metadata.annotations = Some(annotations);
}

/// Whether the pod's admin listener speaks HTTPS, according to its own readiness probe. While pods
/// are replaced one by one, this differs from pod to pod.
pub fn speaks_https(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut own = containers.filter(|container| container.name == CONTAINER);
    own.any(|container| {
        let request = container.readiness_probe.as_ref().and_then(|probe| probe.http_get.as_ref());
        request.and_then(|request| request.scheme.as_deref()) == Some(PROBE_HTTPS)
    })
}

/// The source of a volume with the files of a secret.
pub(super) fn secret(name: &str) -> Value {
    json!({ "secret": { "secretName": name, "defaultMode": 0o440 } })
}

fn secret_keys(name: &str, keys: &[&str]) -> Value {
    let mut source = secret(name);
    source["secret"]["items"] = keys.iter().map(|key| json!({ "key": key, "path": key })).collect();
    source
}

fn volume_claim(member: &str) -> Value {
    json!({ "persistentVolumeClaim": { "claimName": names::volume(member) } })
}

/// A variable with a field of the pod.
pub(super) fn from_field(name: &str, field: &str) -> Value {
    json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": field } } })
}

fn port(name: &str, number: u16) -> Value {
    json!({ "name": name, "containerPort": number })
}
