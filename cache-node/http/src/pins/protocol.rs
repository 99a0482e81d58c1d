//! PURE. The trait by which a kind of upstream supports pins. [`super::metadata`] explains the terms.

use http::StatusCode;

use crate::message::hop::HeaderLookup;
use crate::upstream::hub_api::COMMIT_HEADER;

/// The rules for pins of one kind of upstream.
pub(super) trait PinProtocol: Sync {
    /// See [`super::metadata::split_branch`].
    fn split_branch(&self, _target: &str) -> Option<BranchTarget> {
        None
    }

    /// See [`super::metadata::is_missing_entry`].
    fn is_missing_entry(&self, _response: &dyn HeaderLookup) -> bool {
        false
    }

    /// See [`super::metadata::find_described_target`].
    fn find_described_target(&self, target: &str) -> Option<String>;

    /// See [`super::metadata::derive_response`].
    fn derive_response(&self, target: &str, metadata: &[u8]) -> Option<DerivedResponse>;
}

/// A target that names a branch, whose content is pinned under its commit.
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

/// A response that is derived from metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DerivedResponse {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: Vec<(&'static str, String)>,
    /// Its body.
    pub body: Vec<u8>,
}

impl DerivedResponse {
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
