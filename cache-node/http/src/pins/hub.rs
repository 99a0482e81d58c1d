//! PURE. Pins of a model hub. The metadata of a commit is the list of all its files and folders,
//! including those that the pin leaves out. It is stored with the first page of that list.
//!
//! A repository's list of branches is derived from the pin of `main`. A stored list could name a newer
//! commit, whose files no node has.

use http::StatusCode;
use percent_encoding::percent_decode_str;

use super::protocol::{BranchTarget, DerivedResponse, PinProtocol};
use crate::message::hop::HeaderLookup;
use crate::upstream::hub_api::{
    COMMIT_HEADER, EntryTarget, TreeEntry, describe_branches, read_recursion, tree_target,
};
use crate::upstream::is_commit;
use crate::upstream::targets::plain_segments;

/// The header by which clients distinguish a missing file from a missing repository, and its value for
/// a missing file.
const ERROR_HEADER: &str = "x-error-code";
const MISSING_ENTRY: &str = "EntryNotFound";
const JSON: &str = "application/json; charset=utf-8";
/// Marks the internal target of a list of branches. The commit of `main` follows it.
const REFS_AT: &str = "/refs?main=";

/// The rules for pins of a model hub.
pub(super) struct HubPins;

/// The repository and the commit in a target with [`REFS_AT`].
fn split_refs(target: &str) -> Option<(&str, &str)> {
    target.strip_prefix("/api/")?.split_once(REFS_AT).filter(|(_, commit)| is_commit(commit))
}

impl PinProtocol for HubPins {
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

    fn find_described_target(&self, target: &str) -> Option<String> {
        if let Some((repository, commit)) = split_refs(target) {
            return Some(tree_target(repository, commit));
        }
        let entry = EntryTarget::parse(target).filter(|entry| is_commit(entry.revision))?;
        Some(tree_target(&entry.repository, entry.revision))
    }

    fn derive_response(&self, target: &str, metadata: &[u8]) -> Option<DerivedResponse> {
        if let Some((_, commit)) = split_refs(target) {
            return Some(DerivedResponse::new(StatusCode::OK, JSON, describe_branches(commit)));
        }
        let EntryTarget { revision, path, is_listing, .. } = EntryTarget::parse(target)?;
        let path = percent_decode_str(path).decode_utf8().ok()?;
        let entries: Vec<TreeEntry> = serde_json::from_slice(metadata).ok()?;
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
        Some(DerivedResponse::new(StatusCode::OK, JSON, body))
    }
}

fn describe_missing_entry(commit: &str) -> DerivedResponse {
    DerivedResponse::new(StatusCode::NOT_FOUND, JSON, r#"{"error":"Entry not found"}"#)
        .with_header(ERROR_HEADER, MISSING_ENTRY)
        .with_header("x-error-message", "Entry not found")
        .with_header(COMMIT_HEADER, commit)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";

    /// The status and the listed paths for a target with `@` instead of the commit.
    fn answer(target: &str) -> Option<String> {
        let entry = |kind, path| json!({ "type": kind, "path": path });
        let metadata = json!([
            entry("file", "a b.json"),
            entry("directory", "onnx"),
            entry("directory", "onnx/q"),
            entry("file", "onnx/q/m"),
            entry("file", "onnx2")
        ]);
        let target = target.replace('@', COMMIT);
        let response = HubPins.derive_response(&target, metadata.to_string().as_bytes())?;
        let listed: Vec<Value> = serde_json::from_slice(&response.body).unwrap_or_default();
        let paths: Vec<_> = listed.iter().map(|entry| entry["path"].as_str().unwrap()).collect();
        Some(format!("{} {}", response.status.as_u16(), paths.join(",")))
    }

    #[test]
    fn metadata_lists_folders_and_denies_only_what_does_not_exist() {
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
            let branch = HubPins.split_branch(target).unwrap();
            assert_eq!((&*branch.document, &*branch.around.join("@")), (document, by_commit));
            assert_eq!(HubPins.find_described_target(target), None);
            let described = HubPins.find_described_target(&branch.around.join(COMMIT)).unwrap();
            assert!(
                described.starts_with(document.split("revision").next().unwrap()),
                "{described}"
            );
        }
    }
}
