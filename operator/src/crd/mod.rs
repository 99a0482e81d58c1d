//! Shoal's custom resources, group `shoal.dev`, version `v1alpha1`: the specs that users write, and
//! the status that the operator writes. The CRDs in `deploy/crds/` are generated from these types,
//! and `kubectl explain` shows their comments.
//!
//! Invariants: every field has a default or a rule with a remedy; no CRD contains a whole pod
//! template. There is no logic except defaults.
//!
//! | file | purpose |
//! |---|---|
//! | `cluster` | CacheCluster |
//! | `pool` | CachePool |
//! | `member` | CacheMember, which only the operator writes |
//! | `site` | CacheSite |
//! | `site_schema` | CacheSite's schema, generated from the nodes' site settings |
//! | `sites` | the references between CacheSites and clusters |
//! | `run` | CachePurge and CachePrefetch |
//! | `tls` | a cluster's certificates |
//! | `front` | how clients reach a pool |
//! | `mirror` | a pool's `registryMirror` |
//! | `options` | members' options by their configuration keys |
//! | `pod` | users' options for members' pods |
//! | `common` | types that several kinds share |

#![expect(unreachable_pub, reason = "the derive KubeSchema copies the types into functions")]
#![expect(clippy::duplicated_attributes, reason = "columns of several kinds are alike")]

pub mod cluster;
pub mod common;
pub mod front;
pub mod member;
pub mod mirror;
pub mod options;
pub mod pod;
pub mod pool;
pub mod run;
pub mod site;
mod site_schema;
pub mod sites;
pub mod tls;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;

pub use cluster::CacheCluster;
pub use member::CacheMember;
pub use pool::CachePool;
pub use run::{CachePrefetch, CachePurge};
pub use site::CacheSite;

/// The API group of all kinds.
pub const GROUP: &str = "shoal.dev";

/// All CRDs, in the order in which they are written.
pub fn all() -> Vec<CustomResourceDefinition> {
    vec![
        CacheCluster::crd(),
        CachePool::crd(),
        CacheMember::crd(),
        CacheSite::crd(),
        CachePurge::crd(),
        CachePrefetch::crd(),
    ]
}

/// A CRD as YAML.
///
/// # Errors
/// When it cannot be written as YAML, which is a bug.
pub fn yaml(definition: &CustomResourceDefinition) -> Result<String, serde_saphyr::ser::Error> {
    serde_saphyr::to_string(definition)
}
