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
//! | `pin` | CachePin, and a cluster's `pinImages` |
//! | `content` | content by name |
//! | `finding` | the findings in a cluster's status |
//! | `tls` | a cluster's certificates |
//! | `token` | a cluster's scoped tokens |
//! | `front` | how clients reach a pool |
//! | `mirror` | a pool's `registryMirror` |
//! | `options` | members' options by their configuration keys |
//! | `pod` | users' options for members' pods |
//! | `common` | types that several kinds share |

#![expect(unreachable_pub, reason = "the derive KubeSchema copies the types into functions")]
#![expect(clippy::duplicated_attributes, reason = "columns of several kinds are alike")]

pub mod cluster;
pub mod common;
pub mod content;
pub mod finding;
pub mod front;
pub mod member;
pub mod mirror;
pub mod options;
pub mod pin;
pub mod pod;
pub mod pool;
pub mod run;
pub mod site;
mod site_schema;
pub mod sites;
pub mod tls;
pub mod token;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON,
};
use kube::CustomResourceExt;
use serde_json::json;

pub use cluster::CacheCluster;
pub use member::CacheMember;
pub use pin::CachePin;
pub use pool::CachePool;
pub use run::{CachePrefetch, CachePurge};
pub use site::CacheSite;

/// The API group of all kinds.
pub const GROUP: &str = "shoal.dev";

/// All CRDs, in the order in which they are written.
pub fn all() -> Vec<CustomResourceDefinition> {
    vec![
        with_default_status(CacheCluster::crd()),
        with_default_status(CachePool::crd()),
        CacheMember::crd(),
        with_default_status(CacheSite::crd()),
        CachePurge::crd(),
        CachePrefetch::crd(),
        with_default_status(CachePin::crd()),
    ]
}

/// Marks a new object as not yet observed. Helm and Flux treat an object without a status as ready.
fn with_default_status(mut definition: CustomResourceDefinition) -> CustomResourceDefinition {
    let versions = definition.spec.versions.iter_mut();
    let schemas = versions.filter_map(|it| it.schema.as_mut()?.open_api_v3_schema.as_mut());
    for status in schemas.filter_map(|schema| schema.properties.as_mut()?.get_mut("status")) {
        status.default = Some(JSON(json!({ "observedGeneration": -1 })));
    }
    definition
}

/// A CRD as YAML.
///
/// # Errors
/// When it cannot be written as YAML, which is a bug.
pub fn yaml(definition: &CustomResourceDefinition) -> Result<String, serde_saphyr::ser::Error> {
    serde_saphyr::to_string(definition)
}
