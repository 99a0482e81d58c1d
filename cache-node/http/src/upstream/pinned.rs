//! PURE. What pins need to know of an upstream's protocol.
//!
//! Clients also request things that no pin can list: optional files that do not exist, any folder of a
//! model, or an image's referrers of one type. A pin therefore keeps *notes* with some of its URLs,
//! from which these responses are derived. A client that may read such a URL, the *subject*, may also
//! read the responses derived from its notes.
//!
//! Invariant: notes answer only what the upstream has stated. They have no text that could name the
//! caller who made the pin.

pub use super::pin_protocol::{BranchTarget, NotedResponse};

use super::select;
use crate::message::hop::HeaderLookup;
use crate::site::Site;
use crate::uri::target;

/// Splits a target that names a branch, a tag or a commit of a repository.
pub fn split_branch(site: &Site, target: &str) -> Option<BranchTarget> {
    select(site).pin_protocol()?.split_branch(target)
}

/// Whether a `404` says that only a file or folder is missing, in a revision that the client may read.
pub fn is_missing_entry(site: &Site, response: &impl HeaderLookup) -> bool {
    select(site).pin_protocol().is_some_and(|protocol| protocol.is_missing_entry(response))
}

/// The target of the subject whose notes may answer `target`.
pub fn find_subject(site: &Site, target: &str) -> Option<String> {
    select(site).pin_protocol()?.find_subject(&target::normalize(target))
}

/// The response to `target` according to the notes of its subject; `None` if the notes do not cover it.
pub fn answer_from_notes(site: &Site, target: &str, notes: &[u8]) -> Option<NotedResponse> {
    select(site).pin_protocol()?.answer_from_notes(&target::normalize(target), notes)
}
