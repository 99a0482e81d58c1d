//! PURE. Builds the complete Kubernetes objects of a cluster from its spec. The same spec gives the
//! same objects.
//!
//! | file | purpose |
//! |---|---|
//! | `names` | names, labels and annotations |
//! | `config` | the members' configuration file |
//! | `pods` | pods of super-nodes and nodes, with what users add, and where they run |
//! | `daemon_set` | the DaemonSet of a pool with `perMachine` |
//! | `placement` | the Kubernetes nodes of such a pool |
//! | `template` | hashes the settings that restart pods |
//! | `platform` | adapts pods to OpenShift and IPv6 |
//! | `sizes` | quantities in bytes, and the memory and disk that members need |
//! | `front` | the service, Ingress and route of a pool |
//! | `mirror` | the container that configures containerd or CRI-O |
//! | `image_pins` | the CachePins of a cluster's `pinImages` |
//! | `earlier_releases` | reads the errors of older members about pins |
//! | `monitor` | the PodMonitor of a cluster |
//! | `shared` | services, budgets, accounts, secrets, volumes |
//! | `volumes` | compares existing volumes with the spec |
//! | `foreign` | kinds of other projects |
//! | `manifest` | builds typed objects from JSON |
//!
//! Must not know clients of any kind.

pub mod config;
pub mod daemon_set;
mod earlier_releases;
pub mod foreign;
pub mod front;
pub mod image_pins;
pub(crate) mod manifest;
pub mod mirror;
pub mod monitor;
pub mod names;
pub mod placement;
pub mod platform;
pub mod pods;
pub mod shared;
pub mod sizes;
pub mod template;
pub mod volumes;
