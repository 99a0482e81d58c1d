//! PURE. Pins of a model hub. The notes of a commit are the list of all its files and folders,
//! including those that the pin leaves out. Their subject is the first page of that list.
//!
//! A repository's list of branches is derived from the pin of `main`. A stored list could name a newer
//! commit, whose files no node has.

use http::StatusCode;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::hub::{ModelHub, is_commit};
use super::pin_protocol::{BranchTarget, NotedResponse, PinProtocol};
use super::targets::{list_parameters, plain_segments, split_query};
use crate::message::hop::HeaderLookup;

pub use super::pin_protocol::COMMIT_HEADER;

/// The header by which clients distinguish a missing file from a missing repository, and its value for
/// a missing file.
const ERROR_HEADER: &str = "x-error-code";
const MISSING_ENTRY: &str = "EntryNotFound";
const JSON: &str = "application/json; charset=utf-8";
/// Precedes the commit in the internal target of a list of branches in which `main` has that commit.
const REFS_AT: &str = "/refs?main=";

/// A file or folder in a hub's list.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct TreeEntry {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    oid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lfs: Option<LargeFile>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LargeFile {
    /// Hidden from users without access to a gated repository.
    pub(crate) oid: Option<String>,
    size: Option<u64>,
    pointer_size: Option<u64>,
}

/// The target of the first page of all files of a commit. `repository` is `models/ID` or
/// `datasets/ID`.
pub(crate) fn tree_target(repository: &str, commit: &str) -> String {
    format!("/api/{repository}/tree/{commit}?recursive=true&expand=false")
}

/// The commit in a hub's document about a repository or a revision.
pub fn read_commit(document: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct RevisionDocument {
        sha: String,
    }
    serde_json::from_slice(document).ok().map(|document: RevisionDocument| document.sha)
}

/// A request for a file, or for the list of a folder.
struct EntryTarget<'a> {
    /// `models/ID` or `datasets/ID`.
    repository: String,
    revision: &'a str,
    /// The encoded path within the repository; empty for its root.
    path: &'a str,
    is_listing: bool,
    /// The text before the revision.
    before: &'a str,
}

impl<'a> EntryTarget<'a> {
    fn parse(target: &'a str) -> Option<Self> {
        let whole = split_query(target).0;
        let is_listing = whole.starts_with("/api/");
        let (name, rest) = whole.split_once(if is_listing { "/tree/" } else { "/resolve/" })?;
        let repository = match name.strip_prefix("/api/") {
            Some(repository) => repository.to_owned(),
            None if name.starts_with("/datasets/") => name[1..].to_owned(),
            None => format!("models{name}"),
        };
        let (revision, path) = rest.split_once('/').unwrap_or((rest, ""));
        let before = &whole[..whole.len() - rest.len()];
        (is_listing || !path.is_empty()).then_some(Self {
            repository,
            revision,
            path,
            is_listing,
            before,
        })
    }
}

/// The repository and the commit in a target with [`REFS_AT`].
fn split_refs(target: &str) -> Option<(&str, &str)> {
    target.strip_prefix("/api/")?.split_once(REFS_AT).filter(|(_, commit)| is_commit(commit))
}

/// The target by which the hub's own client reads the same facts. llama.cpp requests the list of
/// branches instead of the revision `main`, and words the query for all files differently.
pub fn find_equivalent(target: &str) -> Option<String> {
    let Some(entry) = EntryTarget::parse(target) else {
        return Some(ModelHub.split_branch(target)?.document);
    };
    let lists_all = entry.is_listing && entry.path.is_empty() && read_recursion(target)?;
    lists_all.then(|| tree_target(&entry.repository, entry.revision)).filter(|it| it != target)
}

/// The body for `target`, given the body for [`find_equivalent`] of it.
pub fn convert_equivalent(target: &str, body: &[u8]) -> Option<Vec<u8>> {
    if EntryTarget::parse(target).is_some() {
        return Some(body.to_vec());
    }
    Some(describe_branches(&read_commit(body)?).body)
}

fn describe_branches(commit: &str) -> NotedResponse {
    let main = json!({ "name": "main", "ref": "refs/heads/main", "targetCommit": commit });
    let document = json!({ "branches": [main], "tags": [], "converts": [] });
    NotedResponse::new(StatusCode::OK, JSON, document.to_string())
}

impl PinProtocol for ModelHub {
    fn split_branch(&self, target: &str) -> Option<BranchTarget> {
        if let Some(repository) = target.strip_suffix("/refs")
            && EntryTarget::parse(target).is_none()
        {
            let around = [format!("{repository}{REFS_AT}"), String::new()];
            return Some(BranchTarget { document: format!("{repository}/revision/main"), around });
        }
        let EntryTarget { repository, revision, before, .. } = EntryTarget::parse(target)?;
        let after = &target[before.len() + revision.len()..];
        let document = format!("/api/{repository}/revision/{revision}");
        Some(BranchTarget { document, around: [before, after].map(str::to_owned) })
    }

    fn is_missing_entry(&self, response: &dyn HeaderLookup) -> bool {
        response.value(COMMIT_HEADER).is_some()
            || response.value(ERROR_HEADER) == Some(MISSING_ENTRY.as_bytes())
    }

    fn find_subject(&self, target: &str) -> Option<String> {
        if let Some((repository, commit)) = split_refs(target) {
            return Some(tree_target(repository, commit));
        }
        let entry = EntryTarget::parse(target).filter(|entry| is_commit(entry.revision))?;
        Some(tree_target(&entry.repository, entry.revision))
    }

    fn answer_from_notes(&self, target: &str, notes: &[u8]) -> Option<NotedResponse> {
        if let Some((_, commit)) = split_refs(target) {
            return Some(describe_branches(commit));
        }
        let EntryTarget { revision, path, is_listing, .. } = EntryTarget::parse(target)?;
        let path = percent_decode_str(path).decode_utf8().ok()?;
        let entries: Vec<TreeEntry> = serde_json::from_slice(notes).ok()?;
        let folder = if path.is_empty() { String::new() } else { format!("{path}/") };
        let own = entries.iter().find(|entry| entry.path == path);
        let below = || entries.iter().filter(|entry| entry.path.starts_with(&folder));
        if !path.is_empty() && own.is_none() && below().next().is_none() {
            // The hub may resolve another spelling to a file that exists.
            plain_segments(&format!("/{path}"))?;
            return Some(describe_missing_entry(revision));
        }
        if !is_listing || own.is_some_and(|entry| entry.kind == "file") {
            return None;
        }
        let is_recursive = read_recursion(target)?;
        let listed = below().filter(|it| is_recursive || !it.path[folder.len()..].contains('/'));
        let body = serde_json::to_vec(&listed.collect::<Vec<_>>()).ok()?;
        Some(NotedResponse::new(StatusCode::OK, JSON, body))
    }
}

/// Whether a listing includes all levels; `None` if its query requests details that the notes lack.
fn read_recursion(target: &str) -> Option<bool> {
    let mut is_recursive = false;
    for (name, value) in list_parameters(target) {
        // Earlier clients write Python's `True` and `False`.
        match (name, value.to_ascii_lowercase().as_str()) {
            ("recursive", "true" | "1") => is_recursive = true,
            ("recursive" | "expand", "false" | "0") => {}
            _ => return None,
        }
    }
    Some(is_recursive)
}

fn describe_missing_entry(commit: &str) -> NotedResponse {
    NotedResponse::new(StatusCode::NOT_FOUND, JSON, r#"{"error":"Entry not found"}"#)
        .with_header(ERROR_HEADER, MISSING_ENTRY)
        .with_header("x-error-message", "Entry not found")
        .with_header(COMMIT_HEADER, commit)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";

    /// The status and the listed paths for a target with `@` instead of the commit.
    fn answer(target: &str) -> Option<String> {
        let entry = |kind, path| json!({ "type": kind, "path": path });
        let notes = json!([
            entry("file", "a b.json"),
            entry("directory", "onnx"),
            entry("directory", "onnx/q"),
            entry("file", "onnx/q/m"),
            entry("file", "onnx2")
        ]);
        let target = target.replace('@', COMMIT);
        let response = ModelHub.answer_from_notes(&target, notes.to_string().as_bytes())?;
        let listed: Vec<Value> = serde_json::from_slice(&response.body).unwrap_or_default();
        let paths: Vec<_> = listed.iter().map(|entry| entry["path"].as_str().unwrap()).collect();
        Some(format!("{} {}", response.status.as_u16(), paths.join(",")))
    }

    #[test]
    fn notes_list_folders_and_deny_only_what_does_not_exist() {
        for (target, expected) in [
            ("/o/m/resolve/@/other.json", Some("404 ")),
            ("/o/m/resolve/@/onnx/m?download=true", Some("404 ")),
            ("/o/m/resolve/@/a%20b.json", None),
            ("/o/m/resolve/@/onnx", None),
            ("/o/m/resolve/@/onnx/../onnx2", None),
            ("/api/models/o/m/tree/@", Some("200 a b.json,onnx,onnx2")),
            ("/api/models/o/m/tree/@/onnx?recursive=False&expand=False", Some("200 onnx/q")),
            ("/api/models/o/m/tree/@/onnx?recursive=True", Some("200 onnx/q,onnx/q/m")),
            ("/api/models/o/m/tree/@/onnx%2Fq", Some("200 onnx/q/m")),
            ("/api/models/o/m/tree/@/on", Some("404 ")),
            ("/api/models/o/m/tree/@/onnx2", None),
            ("/api/models/o/m/tree/@?expand=true", None),
            ("/api/models/o/m/tree/@?cursor=2", None),
        ] {
            assert_eq!(answer(target).as_deref(), expected, "{target}");
        }
    }

    #[test]
    fn files_and_folders_of_a_branch_name_its_revision_document() {
        for (target, document, by_commit) in [
            ("/o/m/resolve/main/a/b", "/api/models/o/m/revision/main", "/o/m/resolve/@/a/b"),
            ("/datasets/d/resolve/v1/a", "/api/datasets/d/revision/v1", "/datasets/d/resolve/@/a"),
            ("/api/models/m/tree/v1?a=1", "/api/models/m/revision/v1", "/api/models/m/tree/@?a=1"),
        ] {
            let branch = ModelHub.split_branch(target).unwrap();
            assert_eq!((&*branch.document, &*branch.around.join("@")), (document, by_commit));
            assert_eq!(ModelHub.find_subject(target), None);
            let subject = ModelHub.find_subject(&branch.around.join(COMMIT)).unwrap();
            assert!(subject.starts_with(document.split("revision").next().unwrap()), "{subject}");
        }
    }
}
