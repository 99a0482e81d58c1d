//! A pool's `registryMirror`.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::number;

const CONTAINERD_DIR: &str = "/etc/containerd/certs.d";
const CRI_O_DIR: &str = "/etc/containers/registries.conf.d";

/// Makes the container runtime on each Kubernetes node of the pool pull through the local Shoal node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "!has(self.runtime) || self.runtime != 'CRI-O' || self.registries.all(r, !r.contains('*'))",
    "CRI-O does not name the registry to the mirror of a pattern: name each registry"
), validation = (
    "!has(self.fallback) || self.fallback != 'WhenUnready' || \
     self.registries.all(r, !r.contains('*'))",
    "with a pattern, fallback: WhenUnready would block all other registries: name each registry"
))]
pub struct RegistryMirror {
    /// The registries, by their names in images: `docker.io`, `registry.example.com:5000`, or a
    /// pattern such as `*.azurecr.io`. A site of the cluster must serve them for the host `127.0.0.1`.
    #[schemars(
        length(min = 1, max = 32),
        inner(
            length(max = 253),
            regex(
                pattern = r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?|([a-z0-9*][-a-z0-9*]*\.)+[a-z][a-z0-9]*)(:[0-9]{1,5})?$"
            )
        )
    )]
    pub registries: Vec<String>,
    /// The runtime whose configuration the pods write; `Containerd` by default. With `Manual`, they
    /// only open the port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<MirrorRuntime>,
    /// The folder with the runtime's registry configuration on the Kubernetes nodes: containerd's
    /// `config_path`. For CRI-O, the default stands for `/etc/containers/registries.conf.d`.
    #[serde(default = "hosts_dir")]
    #[schemars(length(max = 256), regex(pattern = r"^(/\.?[A-Za-z0-9_][-A-Za-z0-9_.]*)+/?$"))]
    pub hosts_dir: String,
    /// The port on each Kubernetes node's loopback address at which the runtime reaches the node.
    #[serde(default = "number::<7_480>")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// When the runtime pulls from the registry itself; `OnError` by default. Deny rules need
    /// `WhenUnready`. If the site has deny rules and this field is unset, the pool is Degraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<MirrorFallback>,
}

fn hosts_dir() -> String {
    CONTAINERD_DIR.to_owned()
}

impl RegistryMirror {
    /// The runtime, or its default.
    pub fn runtime(&self) -> MirrorRuntime {
        self.runtime.unwrap_or(MirrorRuntime::Containerd)
    }

    /// Whether the runtime pulls from the registry after the node has refused a pull.
    pub fn falls_back_on_error(&self) -> bool {
        self.fallback != Some(MirrorFallback::WhenUnready)
    }

    /// `hostsDir`, or the runtime's default. A CRD's defaults cannot depend on another field.
    pub fn folder(&self) -> &str {
        match self.runtime() {
            MirrorRuntime::CriO if self.hosts_dir == CONTAINERD_DIR => CRI_O_DIR,
            _ => &self.hosts_dir,
        }
    }
}

/// The runtime whose configuration the pods write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MirrorRuntime {
    /// One folder per registry, each with a `hosts.toml`.
    Containerd,
    /// One file in `registries.conf.d`.
    #[serde(rename = "CRI-O")]
    CriO,
    /// No files: an administrator configures the runtime.
    Manual,
}

/// When the runtime pulls from the registry instead of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MirrorFallback {
    /// After every error of the node, including the 403 of a deny rule.
    OnError,
    /// Only while the node is not ready, so that its own image can be pulled.
    WhenUnready,
}
