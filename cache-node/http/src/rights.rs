//! PURE. Who decides which clients may read stored content.
//!
//! With `access = "origin"` the origin does: **a client gets stored bytes only if the origin's final
//! answer to that client's own request names exactly these bytes.** [`may_serve`] decides that.
//!
//! | module | purpose |
//! |---|---|
//! | [`credentials`] | which headers and parameters say who a client is |
//! | `claim` | whom and what a remembered permission covers |
//! | `probe` | the client's own request, made cheap, and what its status means |
//! | `permission` | the bytes that an answer names, and the decision |
//! | [`public`] | what the origin has shown to everybody, for outages |
//! | [`headers`] | which headers of private content reach which client |

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::rules::Lifetimes;

mod claim;
pub mod credentials;
pub mod headers;
mod permission;
mod probe;
pub mod public;

pub use claim::{Claim, Right, ScopeClaim};
pub use permission::{Basis, ContentPlace, Decision, Permission, Version, may_serve};
pub use probe::{Probe, ProbeResult, shared_basis, validator};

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
    pub(super) fn lifetimes(self) -> Lifetimes {
        match self {
            Self::Shared => Lifetimes::Stated,
            Self::Origin => Lifetimes::Confirmed,
        }
    }
}

/// What a client with a remembered right gets while the origin cannot be asked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Unreachable {
    /// An error, once the origin's decision has expired.
    #[default]
    Refuse,
    /// What the origin has shown to clients without credentials.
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
    pub unreachable: Unreachable,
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
            unreachable: Unreachable::Refuse,
            credential_headers: Vec::new(),
            credential_parameters: Vec::new(),
            harmless_headers: Vec::new(),
            harmless_parameters: Vec::new(),
        }
    }
}
