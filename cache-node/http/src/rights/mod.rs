//! PURE. Access control: which clients may read stored content.
//!
//! With `access = "origin"` the origin decides: **a client gets stored bytes only if the origin's
//! final response to that client's own request identifies exactly these bytes.** [`may_serve`]
//! applies this rule.
//!
//! | module | purpose |
//! |---|---|
//! | `claim` | the client and URLs that a cached permission covers |
//! | `probe` | a cheap version of the client's request, and the meaning of its status |
//! | `permission` | the version that a response identifies, and the access decision |
//! | [`public`] | records of anonymously readable content, for outages |
//! | [`headers`] | which headers of private content reach which client |
//! | [`secret_headers`] | which of a client's headers are sent with the site's own secret |

mod claim;
pub mod headers;
mod permission;
mod probe;
pub mod public;
pub mod secret_headers;

pub use claim::{AccessClaim, ClaimedRequest, PermissionKey, ScopeClaim};
pub use permission::{
    AccessDecision, ContentLocator, Permission, PermissionBasis, may_serve, may_serve_unverified,
};
pub use probe::{AuthProbe, ProbeResult, shared_basis, validator};
