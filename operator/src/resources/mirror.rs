//! Builds the sidecar container that configures a node as a registry mirror in containerd or
//! CRI-O. It is Shoal's only container that runs as root and has access to a folder of the
//! Kubernetes node. It has no capabilities.
//!
//! The runtime reaches the node at the loopback address, which other machines cannot reach. If no
//! node runs, the connection is refused at once.
//!
//! Because this is a host port, no other pod can receive the requests and credentials instead of
//! the node. The network plug-in must support host ports. With IPv6, the machine's own address is
//! used.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::config::CA_KEY;
use super::manifest::object;
use super::names;
use super::pods::from_field;
use crate::crd::mirror::{MirrorRuntime, RegistryMirror};
use crate::crd::{CacheCluster, CachePool};

/// The container's name.
pub const MIRROR: &str = "registry-mirror";
/// The address at which the runtime reaches the node.
pub(crate) const LOOPBACK: &str = "127.0.0.1";
/// The variable with the Kubernetes node's own address.
const ADDRESS: &str = "SHOAL_MIRROR_ADDRESS";
/// The volume with the folder of the Kubernetes node.
const HOSTS: &str = "registry-hosts";
/// The folder with the last report of the container.
const REPORT_DIR: &str = "/run/shoal";
const CA_DIR: &str = "/etc/shoal/ca";

/// Adds the container to the pod of the node `member`, unless an administrator configures the
/// runtime.
pub(super) fn add(
    cluster: &CacheCluster,
    pool: &CachePool,
    mirror: &RegistryMirror,
    member: &str,
    pod: &mut Value,
) {
    if mirror.runtime() == MirrorRuntime::Manual {
        return;
    }
    let folder = mirror.folder();
    let is_cri_o = mirror.runtime() == MirrorRuntime::CriO;
    let pool = format!("{}/{}", names::namespace(pool), pool.name_any());
    let port = mirror.port.to_string();
    let report = format!("{REPORT_DIR}/report");
    let mut command = vec!["shoal", "registry-mirror", "--pool", &pool, "--port", &port];
    command.extend(["--address", LOOPBACK, "--hosts-dir", folder, "--report", &report]);
    command.extend(is_cri_o.then_some("--cri-o"));
    command.extend((!mirror.falls_back_on_error()).then_some("--no-fallback"));
    // The folder has the same path as on the host, so that paths in messages are correct.
    let mut mounts = vec![
        json!({ "name": HOSTS, "mountPath": folder }),
        json!({ "name": "registry-report", "mountPath": REPORT_DIR }),
    ];
    let mut volumes = vec![
        json!({ "name": HOSTS, "hostPath": { "path": folder, "type": "DirectoryOrCreate" } }),
        json!({ "name": "registry-report", "emptyDir": { "medium": "Memory", "sizeLimit": "1Mi" } }),
    ];
    let ca = format!("{CA_DIR}/{CA_KEY}");
    if cluster.spec.tls.admin_https {
        command.extend(["--admin", "https://127.0.0.1:9400", "--admin-ca", &ca]);
        mounts.push(json!({ "name": "registry-ca", "mountPath": CA_DIR, "readOnly": true }));
        // The CA without the member's key.
        let items = json!([{ "key": CA_KEY, "path": CA_KEY }]);
        let secret = json!({ "secretName": names::certificate(member), "items": items });
        volumes.push(json!({ "name": "registry-ca", "secret": secret }));
    }
    command.extend(mirror.registries.iter().flat_map(|name| ["--registry", name]));
    let own = &pod["containers"][0];
    let container = json!({
        "name": MIRROR,
        "image": own["image"],
        "imagePullPolicy": own["imagePullPolicy"],
        "command": command,
        "volumeMounts": mounts,
        "resources": {
            "requests": { "cpu": "10m", "memory": "32Mi" },
            "limits": { "memory": "128Mi" },
        },
        // The operator reads errors from the termination message.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "runAsUser": 0,
            "runAsGroup": 0,
            "runAsNonRoot": false,
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
            // CRI-O usually runs with SELinux, which lets no ordinary container write to /etc.
            "seLinuxOptions": is_cri_o.then(|| json!({ "type": "spc_t" })),
        },
    });
    for (list, more) in [("volumes", volumes), ("containers", vec![container])] {
        pod[list].as_array_mut().into_iter().for_each(|all| all.extend(more.iter().cloned()));
    }
}

/// Lets the runtime use the Kubernetes node's own address, because host ports do not work on the
/// IPv6 loopback address.
pub(super) fn use_host_address(pod: &mut Pod) {
    let containers = pod.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    for container in containers {
        container.ports.iter_mut().flatten().for_each(|port| port.host_ip = None);
        if container.name == MIRROR {
            let address = object(from_field(ADDRESS, "status.hostIP"));
            container.env.get_or_insert_default().push(address);
            let words = container.command.iter_mut().flatten();
            words.filter(|word| *word == LOOPBACK).for_each(|word| *word = format!("$({ADDRESS})"));
        }
    }
}

/// The error with which the mirror's container of one of these pods last ended.
pub fn report<'a>(pods: impl IntoIterator<Item = &'a Pod>) -> Option<String> {
    pods.into_iter().find_map(|pod| {
        let mut all = pod.status.as_ref()?.container_statuses.as_ref()?.iter();
        let mirror = all.find(|status| status.name == MIRROR)?;
        let ended = mirror.last_state.as_ref()?.terminated.as_ref()?;
        let error = if ended.exit_code != 0 { ended.message.as_deref() } else { None };
        let error = error?.trim();
        let machine = pod.spec.as_ref()?.node_name.as_deref().unwrap_or("a Kubernetes node");
        (!error.is_empty()).then(|| format!("registryMirror on {machine}: {error}"))
    })
}
