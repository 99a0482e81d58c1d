//! The permission that a request holds while it is served. `private/authorization.rs` obtains it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_http::rights::{AccessClaim, Permission, PermissionBasis};
use shoal_proto::Header;

use super::origin_response::ClassifiedResponse;
use super::types::FetchRequest;
use crate::clock;
use crate::fetch::FetcherState;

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
}

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorization").finish_non_exhaustive()
    }
}

impl Authorization {
    /// Starts with the client's remembered permission, if there is one.
    pub(crate) fn new(inner: &FetcherState, request: &FetchRequest) -> Self {
        let FetchRequest { site, policy, key, client_authority, method, headers, .. } = request;
        let sent = (method, request.own_target(), headers);
        let mut claim =
            AccessClaim::new(&inner.secret, (site, policy), (key, client_authority), sent);
        if request.is_from_node {
            claim = claim.for_node();
        }
        let (period, arrived) = (Duration::from_secs(site.rights.remember_s), clock::monotonic());
        let remembered = inner.permissions.find(&claim, policy, period, arrived);
        let this =
            Self { claim, arrived, grant: Mutex::default(), probe_response: Mutex::default() };
        this.set_permission(remembered, PermissionBasis::Remembered);
        this
    }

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
