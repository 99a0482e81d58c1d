//! PURE. A site's `access` and `rights` settings: who decides which clients may read stored content.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::rules::LifetimeMode;

/// Who decides which clients may read what is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// No authorisation: only responses that HTTP allows a cache to share are stored.
    #[default]
    Shared,
    /// The origin authorises each client. Private content is stored once for all authorised
    /// clients.
    Origin,
}

impl Access {
    /// How lifetimes are determined where this access applies.
    pub(crate) fn lifetimes(self) -> LifetimeMode {
        match self {
            Self::Shared => LifetimeMode::Stated,
            Self::Origin => LifetimeMode::Confirmed,
        }
    }
}

/// What a client with a cached permission gets while the origin is unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OutagePolicy {
    /// An error, once the origin's decision has expired.
    #[default]
    Refuse,
    /// Content that the origin has served to clients without credentials.
    Public,
    /// Also content that this client was allowed to read before.
    Allow,
}

/// How long the origin's decisions hold.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RightsConfig {
    /// How long a permission is remembered, in seconds.
    #[serde(deserialize_with = "amounts::seconds")]
    pub remember_s: u64,
    /// What stays available while the origin fails: nothing (`refuse`), what it has shown to
    /// anonymous clients (`public`), or also what the client could read before (`allow`).
    pub unreachable: OutagePolicy,
    /// Usually harmless request headers by which this origin identifies clients.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub credential_headers: Vec<String>,
    /// Query parameters that are signatures or tokens, besides the known ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub credential_parameters: Vec<String>,
    /// Request headers that do not identify the client, besides the known ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub harmless_headers: Vec<String>,
    /// Query parameters that select neither a client nor content.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub harmless_parameters: Vec<String>,
}

impl Default for RightsConfig {
    fn default() -> Self {
        Self {
            remember_s: 300,
            unreachable: OutagePolicy::Refuse,
            credential_headers: Vec::new(),
            credential_parameters: Vec::new(),
            harmless_headers: Vec::new(),
            harmless_parameters: Vec::new(),
        }
    }
}
