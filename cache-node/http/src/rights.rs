//! PURE. Access control: which clients may read stored content.
//!
//! With `access = "origin"` the origin decides: **a client gets stored bytes only if the origin's
//! final response to that client's own request identifies exactly these bytes.** [`may_serve`]
//! applies this rule.
//!
//! | module | purpose |
//! |---|---|
//! | [`credentials`] | which headers and parameters identify a client |
//! | `claim` | the client and URLs that a cached permission covers |
//! | `probe` | a cheap version of the client's request, and the meaning of its status |
//! | `permission` | the version that a response identifies, and the access decision |
//! | [`public`] | records of anonymously readable content, for outages |
//! | [`headers`] | which headers of private content reach which client |

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::rules::LifetimeMode;

mod claim;
pub mod credentials;
pub mod headers;
mod permission;
mod probe;
pub mod public;

pub use claim::{AccessClaim, PermissionKey, ScopeClaim};
pub use permission::{
    AccessDecision, ContentLocator, ContentVersion, Permission, PermissionBasis, may_serve,
};
pub use probe::{AuthProbe, ProbeResult, shared_basis, validator};

/// Who decides which clients may read what is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// Nobody: only responses that HTTP allows to share are stored.
    #[default]
    Shared,
    /// The origin, which is asked for each client. Private content is stored once for all who may
    /// read it.
    Origin,
}

impl Access {
    /// How lifetimes are determined where this access applies.
    pub(super) fn lifetimes(self) -> LifetimeMode {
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
    /// Also what the client itself was allowed to read before.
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
