//! A pool's `registryMirror`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::number;

const CONTAINERD_DIR: &str = "/etc/containerd/certs.d";
const CRI_O_DIR: &str = "/etc/containers/registries.conf.d";

/// Makes the container runtime on each Kubernetes node of the pool pull through the local Shoal node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RegistryMirror {
    /// The registries, by their names in images: `docker.io`, `registry.example.com:5000`. A site
    /// of the cluster must serve them for the host `127.0.0.1`.
    #[schemars(
        length(min = 1, max = 32),
        inner(
            length(max = 253),
            regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?(:[0-9]{1,5})?$")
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
}

fn hosts_dir() -> String {
    CONTAINERD_DIR.to_owned()
}

impl RegistryMirror {
    /// The runtime, or its default.
    pub fn runtime(&self) -> MirrorRuntime {
        self.runtime.unwrap_or(MirrorRuntime::Containerd)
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
