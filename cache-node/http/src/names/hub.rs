//! PURE. Expands a model or a dataset as `snapshot_download` does: it resolves the revision to a
//! commit, lists that commit's files, and requests each file by the commit.

use std::sync::Arc;

use http::header::LINK;
use serde::Deserialize;

use super::expander::{DocumentKind, Expander};
use super::grammar::{ContentName, HubRepository};
use super::{Expansion, NamedRequest, ReadDocument, RequestRole, encode_component, encode_path};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::message::digest::read_hex;
use crate::message::hop::link_members;
use crate::uri::reference::{relative, split_reference};

/// The revision of a name without one.
const DEFAULT_REVISION: &str = "main";
/// Number of hexadecimal digits in a commit hash.
const COMMIT_DIGITS: usize = 40;

#[derive(Deserialize)]
struct HubRevision {
    sha: String,
}

#[derive(Deserialize)]
struct HubTreeEntry {
    #[serde(rename = "type")]
    kind: String,
    path: String,
    size: Option<u64>,
    lfs: Option<HubLargeFile>,
}

#[derive(Deserialize)]
struct HubLargeFile {
    /// Hidden from users without access to a gated repository.
    oid: Option<String>,
}

impl HubRepository {
    /// `models/ID` or `datasets/ID`, as in the paths of the API.
    fn api_name(&self) -> String {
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
    let (files, revision) = (repository.files_path(), repository.encoded_revision());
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
        let (name, revision) = (repository.api_name(), repository.encoded_revision());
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
        let revision: Option<HubRevision> = serde_json::from_slice(document.body).ok();
        let commit = revision.map(|revision| revision.sha).filter(|sha| is_commit(sha));
        let commit =
            commit.ok_or_else(|| self.invalid_document(url, "a revision with a commit"))?;
        self.add_commit(repository, commit)
    }

    fn add_commit(
        &mut self,
        repository: &HubRepository,
        commit: String,
    ) -> Result<(), ResolveError> {
        let tree =
            format!("/api/{}/tree/{commit}?recursive=true&expand=false", repository.api_name());
        self.resolved = Some(commit);
        self.add_pointer(self.base.url(tree)?, DocumentKind::Tree)
    }

    pub(super) fn add_tree(
        &mut self,
        repository: &HubRepository,
        url: &ResolvedUrl,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let entries: Vec<HubTreeEntry> = serde_json::from_slice(document.body)
            .map_err(|_| self.invalid_document(url, "a list of files"))?;
        let folder = repository.files_path() + self.resolved.as_deref().unwrap_or_default();
        for HubTreeEntry { kind, path, size, lfs } in entries {
            if kind != "file" || !self.selects(&path) {
                continue;
            }
            if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
                return Err(self.invalid_document(url, "a list of paths within the repository"));
            }
            let file = self.base.url(format!("{folder}/{}", encode_path(&path)))?;
            let sha256 = lfs.and_then(|lfs| read_hex(&lfs.oid?));
            self.add_request(NamedRequest { bytes: size, sha256, ..NamedRequest::new(file) })?;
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
}

/// Clients accept a commit only in lower case.
fn is_commit(revision: &str) -> bool {
    revision.len() == COMMIT_DIGITS
        && revision.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The reference in the `Link` with the relation `next`.
fn find_next_page(document: ReadDocument<'_>) -> Option<String> {
    let lines = document.headers.get_all(LINK).iter();
    lines.flat_map(|line| link_members(line.as_bytes())).find_map(|member| {
        let member = String::from_utf8_lossy(member);
        let (reference, parameters) = member.trim().strip_prefix('<')?.split_once('>')?;
        let mut relations = parameters.split(';').filter_map(|it| it.trim().strip_prefix("rel="));
        relations.any(|relation| relation.trim_matches('"') == "next").then(|| reference.to_owned())
    })
}
