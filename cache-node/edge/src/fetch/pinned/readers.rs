//! Decides who may read the answer of a pin.
//!
//! Invariant: a client gets an answer only if the pin is open, if [`pinned::may_everybody_read`]
//! allows it, or if the site accepts the client's earlier permission for that content or its
//! repository.

use std::sync::Arc;

use shoal_http::rights::pinned::{self, OriginLapse};
use shoal_http::rights::{AccessDecision, ContentLocator, Permission, PermissionBasis, may_serve};
use shoal_proto::ObjectHead;

use crate::directory::{GuestAccess, PinnedMatch};
use crate::fetch::FetcherState;
use crate::fetch::request::types::FetchRequest;

/// Who may read an answer.
pub(super) enum AnswerReaders {
    Everybody,
    /// The client, if this permission from before the outage covers the answer.
    Permitted(Arc<Permission>),
}

impl AnswerReaders {
    pub(super) fn include(&self, request: &FetchRequest, head: &ObjectHead) -> bool {
        let Self::Permitted(permission) = self else { return true };
        let locator = permission.locator(&request.policy);
        // Entity-tags behind different redirects cannot be compared.
        !matches!(locator, Some(ContentLocator::Redirect(_)))
            && may_serve(&request.policy, permission, PermissionBasis::Outage, head, locator)
                == AccessDecision::Serve
    }
}

impl FetcherState {
    /// Who may read an answer after this lapse; `None` if the client certainly may not.
    pub(super) fn find_readers(
        &self,
        request: &FetchRequest,
        answer: PinnedMatch,
        lapse: OriginLapse,
    ) -> Option<AnswerReaders> {
        let is_public = if request.site.origin_authorizes() {
            answer.guests == GuestAccess::Allowed
        } else {
            !answer.is_refused
        };
        if answer.is_open || pinned::may_everybody_read(&request.site, lapse, is_public) {
            return Some(AnswerReaders::Everybody);
        }
        if !lapse.is_undecided() {
            return None;
        }
        // A pin proves that its content is in the repository.
        if self.was_reader_of_scope(request) {
            return Some(AnswerReaders::Everybody);
        }
        self.find_earlier_permission(request).map(AnswerReaders::Permitted)
    }
}
