//! PURE. The trait by which a kind of upstream supports pins. [`super::pinned`] explains the terms.

use http::StatusCode;

use crate::message::hop::HeaderLookup;

/// The header in which a hub names the commit of a response.
pub const COMMIT_HEADER: &str = "x-repo-commit";

/// The rules for pins of one kind of upstream.
pub(super) trait PinProtocol: Sync {
    /// See [`super::pinned::split_branch`].
    fn split_branch(&self, _target: &str) -> Option<BranchTarget> {
        None
    }

    /// See [`super::pinned::is_missing_entry`].
    fn is_missing_entry(&self, _response: &dyn HeaderLookup) -> bool {
        false
    }

    /// See [`super::pinned::find_subject`].
    fn find_subject(&self, target: &str) -> Option<String>;

    /// See [`super::pinned::answer_from_notes`].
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
        let commit = str::from_utf8(document.value(COMMIT_HEADER)?).ok()?;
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
