//! PURE. Expands a model or a dataset as `snapshot_download` does: it resolves the revision to a
//! commit, lists that commit's files, and requests each file by the commit. A pin also has
//! the other documents that `from_pretrained` reads, and metadata about all files.

use std::sync::Arc;

use super::expander::{DocumentKind, Expander};
use super::grammar::{ContentName, HubRepository};
use super::{
    Expansion, NamedRequest, ReadDocument, RequestRole, encode_component, encode_path,
    find_next_page,
};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::message::digest::read_hex;
use crate::upstream::hub_api::{TreeEntry, read_commit, tree_target};
use crate::uri::reference::{relative, split_reference};

/// The revision of a name without one.
const DEFAULT_REVISION: &str = "main";
/// Number of hexadecimal digits in a commit hash.
const COMMIT_DIGITS: usize = 40;
/// Most files and folders of a commit that has metadata.
const METADATA_ENTRIES_MAX: usize = 20_000;

impl HubRepository {
    /// `models/ID` or `datasets/ID`, as in the paths of the API.
    pub(super) fn api_name(&self) -> String {
        format!("{}/{}", if self.is_dataset { "datasets" } else { "models" }, self.id)
    }

    /// The path below which the files of all revisions are.
    fn files_path(&self) -> String {
        format!("{}/{}/resolve/", if self.is_dataset { "/datasets" } else { "" }, self.id)
    }

    fn encoded_revision(&self) -> String {
        encode_component(self.revision.as_deref().unwrap_or(DEFAULT_REVISION))
    }
}

/// The paths that cover a whole repository; none if the name selects a revision.
pub(super) fn list_prefixes(repository: &HubRepository) -> Vec<String> {
    if repository.revision.is_some() {
        return Vec::new();
    }
    let name = repository.api_name();
    vec![repository.files_path(), format!("/api/{name}"), format!("/api/resolve-cache/{name}/")]
}

/// The URL of a hub's file under the branch or tag that the name has. Clients that download single
/// files request it first. `None` for other requests, and if the name has a commit.
pub fn branch_url(expansion: &Expansion, request: &NamedRequest) -> Option<ResolvedUrl> {
    let ContentName::Repository(repository) = ContentName::parse(&expansion.name).ok()? else {
        return None;
    };
    let files = repository.files_path();
    let revision = repository.encoded_revision();
    let commit = expansion.resolved.as_deref().filter(|commit| *commit != revision)?;
    let path = request.url.target.strip_prefix(&files)?.strip_prefix(commit)?;
    let target = format!("{files}{revision}{path}");
    let site = Arc::clone(&expansion.site).for_target(&target);
    Some(ResolvedUrl { site, target, ..request.url.clone() })
}

impl Expander {
    pub(super) fn begin_repository(
        &mut self,
        repository: &HubRepository,
    ) -> Result<(), ResolveError> {
        let name = repository.api_name();
        let revision = repository.encoded_revision();
        let url = self.base.url(format!("/api/{name}/revision/{revision}"))?;
        if !is_commit(&revision) {
            return self.add_pointer(url, DocumentKind::Revision);
        }
        // Only older clients resolve a commit.
        self.add_request(NamedRequest { role: RequestRole::Pointer, ..NamedRequest::new(url) })?;
        self.add_commit(repository, revision)
    }

    pub(super) fn add_revision(
        &mut self,
        repository: &HubRepository,
        url: &ResolvedUrl,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let commit = read_commit(document.body).filter(|sha| is_commit(sha));
        let commit =
            commit.ok_or_else(|| self.invalid_document(url, "a revision with a commit"))?;
        self.queue_description(format!("/api/{}/revision/{commit}", repository.api_name()))?;
        self.add_commit(repository, commit)
    }

    fn queue_description(&mut self, target: String) -> Result<(), ResolveError> {
        if !self.is_for_pin() {
            return Ok(());
        }
        self.queue_document(self.base.url(target)?, DocumentKind::Description)
    }

    pub(super) fn add_description(
        &mut self,
        url: &ResolvedUrl,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        if read_commit(document.body).is_none() {
            return Ok(());
        }
        let request = NamedRequest { role: RequestRole::Pointer, ..NamedRequest::new(url.clone()) };
        self.add_request(request).map(drop)
    }

    fn add_commit(
        &mut self,
        repository: &HubRepository,
        commit: String,
    ) -> Result<(), ResolveError> {
        self.queue_description(format!("/api/{}", repository.api_name()))?;
        let tree = tree_target(&repository.api_name(), &commit);
        self.resolved = Some(commit);
        self.add_pointer(self.base.url(tree)?, DocumentKind::Tree)
    }

    pub(super) fn add_tree(
        &mut self,
        repository: &HubRepository,
        url: &ResolvedUrl,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let entries: Vec<TreeEntry> = serde_json::from_slice(document.body)
            .map_err(|_| self.invalid_document(url, "a list of files"))?;
        let folder = repository.files_path() + self.resolved.as_deref().unwrap_or_default();
        let branch = Some(repository.files_path() + &repository.encoded_revision())
            .filter(|branch| self.is_for_pin() && *branch != folder);
        if self.is_for_pin() && self.tree_metadata.len() <= METADATA_ENTRIES_MAX {
            self.tree_metadata.extend_from_slice(&entries);
        }
        for TreeEntry { kind, path, size, lfs, .. } in entries {
            if kind != "file" || !self.selects(&path) {
                continue;
            }
            if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
                return Err(self.invalid_document(url, "a list of paths within the repository"));
            }
            let file = self.base.url(format!("{folder}/{}", encode_path(&path)))?;
            let sha256 = lfs.and_then(|lfs| read_hex(&lfs.oid?));
            let branch_target = branch.as_ref().map(|it| format!("{it}/{}", encode_path(&path)));
            self.add_request(NamedRequest {
                bytes: size,
                sha256,
                branch_target,
                ..NamedRequest::new(file)
            })?;
        }
        let Some(link) = find_next_page(document) else { return Ok(()) };
        // The page is requested from the site, whichever host the link names.
        let next = relative(split_reference(&link).2, &url.target);
        let next = url.site.routing.map_to_client(&next).map_or_else(|| next.clone(), String::from);
        if !next.starts_with("/api/") || !next.contains("/tree/") || next.contains("/..") {
            return Err(self.invalid_document(url, "a page that links to another list of files"));
        }
        self.add_pointer(self.base.url(next)?, DocumentKind::Tree)
    }

    /// The metadata about a repository, if `url` is the URL that it describes.
    pub(super) fn find_tree_metadata(
        &self,
        repository: &HubRepository,
        url: &ResolvedUrl,
    ) -> Option<Vec<u8>> {
        let is_described =
            url.target == tree_target(&repository.api_name(), self.resolved.as_ref()?);
        let is_complete = (1..=METADATA_ENTRIES_MAX).contains(&self.tree_metadata.len());
        (is_described && is_complete).then(|| serde_json::to_vec(&self.tree_metadata).ok())?
    }
}

/// Clients accept a commit only in lower case.
pub(super) fn is_commit(revision: &str) -> bool {
    revision.len() == COMMIT_DIGITS
        && revision.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
