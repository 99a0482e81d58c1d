//! Further tokens of a cluster's control API.
//!
//! Invariant: the schema accepts only what members accept, since none starts with an invalid token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The scopes that members know.
const SCOPE_PATTERN: &str = "^([*]|members|verify|drain|recover|read|(sites|follow)(:site=[-.0-9A-Z_a-z]+)?|\
    (purge|prefetch)(:site=[-.0-9A-Z_a-z]+(:prefix=/([!-~]*/)?)?)?)$";

/// A token for control calls. The fields are those of `admin.tokens` in the members' configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScopedToken {
    /// The caller's name in logs and in the history.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[-.0-9A-Z_a-z]+$"))]
    pub name: String,
    /// The token's hash, from `printf %s "$TOKEN" | sha256sum`.
    #[schemars(length(max = 64), regex(pattern = r"^[0-9a-f]{64}$"))]
    pub sha256: String,
    /// What it allows, such as `read` or `purge:site=docs`. A site of another namespace is called
    /// `NAMESPACE_NAME`.
    #[schemars(length(min = 1, max = 64), inner(length(max = 512), regex(pattern = SCOPE_PATTERN)))]
    pub scopes: Vec<String>,
}
