//! The permission that a request holds while it is served. `private/authorization.rs` obtains it.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use shoal_http::rights::{AccessClaim, Permission, PermissionBasis};
use shoal_proto::Header;
use tokio::sync::Notify;

use super::classified::ClassifiedResponse;

/// A permission, as one request holds it.
#[derive(Clone)]
pub(crate) struct HeldPermission {
    pub(crate) permission: Arc<Permission>,
    pub(crate) basis: PermissionBasis,
    /// Headers of the origin's response that only this request may receive.
    pub(crate) once: Vec<Header>,
    /// The response was for this request alone, so no other request may rely on it.
    pub(crate) is_personal: bool,
}

/// The authorisation state of one client request, shared by all requests made on its behalf.
pub(crate) struct Authorization {
    pub(crate) claim: AccessClaim,
    pub(crate) arrived: Instant,
    /// The latest permission.
    pub(crate) grant: Mutex<Option<HeldPermission>>,
    /// The probe's response, if it contains the body that the client wants.
    pub(crate) probe_response: Mutex<Option<ClassifiedResponse>>,
    /// Signals that the origin has refused the client's probes, except by a challenge for a token.
    pub(crate) refused: Notify,
}

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorization").finish_non_exhaustive()
    }
}

impl Authorization {
    /// Replaces the latest permission.
    pub(crate) fn set_permission(
        &self,
        permission: Option<Arc<Permission>>,
        basis: PermissionBasis,
    ) {
        *self.grant.lock() = permission.map(|permission| HeldPermission {
            permission,
            basis,
            once: Vec::new(),
            is_personal: false,
        });
    }

    /// The latest permission.
    pub(crate) fn grant(&self) -> Option<HeldPermission> {
        self.grant.lock().clone()
    }
}
