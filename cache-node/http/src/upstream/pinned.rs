//! PURE. What pins need to know of an upstream's protocol.
//!
//! Clients also request things that no pin can list: optional files that do not exist, any folder
//! of a model, or an image's referrers of one type. A pin therefore keeps *notes* with some of its
//! URLs, from which these responses are derived. Whoever may read such a URL, the *subject*, may
//! read what its notes answer.
//!
//! Invariant: notes answer only what the upstream has stated. They have no text that could name the
//! caller who made the pin.

use http::StatusCode;

use super::select;
use crate::message::hop::HeaderLookup;
use crate::site::Site;
use crate::uri::target;

/// The rules for pins of one kind of upstream.
pub(super) trait PinProtocol: Sync {
    /// See [`split_branch`].
    fn split_branch(&self, _target: &str) -> Option<BranchTarget> {
        None
    }

    /// See [`is_missing_entry`].
    fn is_missing_entry(&self, _response: &dyn HeaderLookup) -> bool {
        false
    }

    /// See [`find_subject`].
    fn find_subject(&self, target: &str) -> Option<String>;

    /// See [`answer_from_notes`].
    fn answer_from_notes(&self, target: &str, notes: &[u8]) -> Option<NotedResponse>;
}

/// A target that names a branch, while pins know its content by the commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchTarget {
    /// The target of the document that names the branch's commit.
    pub document: String,
    /// The text before and after the branch.
    pub(super) around: [String; 2],
}

impl BranchTarget {
    /// The same target for the commit in the head of the pinned `document`.
    pub fn for_commit_of(&self, document: &impl HeaderLookup) -> Option<String> {
        let commit = str::from_utf8(document.value(super::hub_pins::COMMIT_HEADER)?).ok()?;
        Some(self.around.join(commit))
    }
}

/// A response that is derived from notes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotedResponse {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: Vec<(&'static str, String)>,
    /// Its body.
    pub body: Vec<u8>,
}

impl NotedResponse {
    pub(super) fn new(status: StatusCode, content_type: &str, body: impl Into<Vec<u8>>) -> Self {
        let headers = [("content-type", content_type), ("cache-control", "no-store")];
        let headers = headers.map(|(name, value)| (name, value.to_owned())).into();
        Self { status, headers, body: body.into() }
    }

    pub(super) fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }
}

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

/// The response to `target` according to the notes of its subject; `None` if they do not tell.
pub fn answer_from_notes(site: &Site, target: &str, notes: &[u8]) -> Option<NotedResponse> {
    select(site).pin_protocol()?.answer_from_notes(&target::normalize(target), notes)
}

/// The names and values of a target's query parameters, as they are spelled.
pub(super) fn list_parameters(target: &str) -> impl Iterator<Item = (&str, &str)> {
    let query = target.split_once('?').map_or("", |(_, query)| query);
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}
