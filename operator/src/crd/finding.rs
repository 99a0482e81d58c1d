//! The findings in a cluster's status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A problem of a cluster, or of one of its sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterFinding {
    /// Whether it needs attention now.
    pub critical: bool,
    /// Its code in `shoal status --json`, such as `site_loops`.
    pub code: String,
    /// The site, by its name in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The cause and the remedy. `shoal status` also has the figures.
    pub message: String,
}
