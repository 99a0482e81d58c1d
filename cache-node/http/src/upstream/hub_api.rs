//! PURE. The targets and documents of a model hub's API, for prefetches, pins and public records.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::targets::{list_parameters, split_query};

/// The header in which a hub names the commit of a response.
pub const COMMIT_HEADER: &str = "x-repo-commit";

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
pub(crate) struct EntryTarget<'a> {
    /// `models/ID` or `datasets/ID`.
    pub(crate) repository: String,
    pub(crate) revision: &'a str,
    /// The encoded path within the repository; empty for its root.
    pub(crate) path: &'a str,
    pub(crate) is_listing: bool,
    /// The text before the revision.
    pub(crate) before: &'a str,
}

impl<'a> EntryTarget<'a> {
    pub(crate) fn parse(target: &'a str) -> Option<Self> {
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

/// The target by which the hub's own client reads the same facts. llama.cpp requests the list of
/// branches instead of the revision `main`, and words the query for all files differently.
pub fn find_equivalent(target: &str) -> Option<String> {
    let Some(entry) = EntryTarget::parse(target) else {
        return Some(format!("{}/revision/main", target.strip_suffix("/refs")?));
    };
    let lists_all = entry.is_listing && entry.path.is_empty() && read_recursion(target)?;
    lists_all.then(|| tree_target(&entry.repository, entry.revision)).filter(|it| it != target)
}

/// The body for `target`, given the body for [`find_equivalent`] of it.
pub fn convert_equivalent(target: &str, body: &[u8]) -> Option<Vec<u8>> {
    if EntryTarget::parse(target).is_some() {
        return Some(body.to_vec());
    }
    Some(describe_branches(&read_commit(body)?).into_bytes())
}

/// A list of branches in which `main` has this commit.
pub(crate) fn describe_branches(commit: &str) -> String {
    let main = json!({ "name": "main", "ref": "refs/heads/main", "targetCommit": commit });
    let document = json!({ "branches": [main], "tags": [], "converts": [] });
    document.to_string()
}

/// Whether a listing includes all levels; `None` if its query requests further details.
pub(crate) fn read_recursion(target: &str) -> Option<bool> {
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
