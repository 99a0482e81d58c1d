//! PURE. What the APIs of Google Cloud Storage and Azure Blob Storage add to the S3 API, so that a
//! node's identity reads only objects there.

use super::targets::{decode_leniently, plain_segments, split_query};
use crate::config::credentials::CloudIdentity;
use crate::uri::resource::ResourceKind;

/// How the paths of Google's JSON API begin.
const GOOGLE_API_PATHS: [&str; 4] =
    ["/storage/v", "/download/storage/v", "/upload/storage/v", "/batch/storage/v"];
/// Query parameters of Google's XML API that read a setting, in lower case.
const GOOGLE_SETTINGS: [&str; 4] =
    ["defaultobjectacl", "encryptionconfig", "storageclass", "websiteconfig"];

/// Classifies a target in a cloud's object store. [`ResourceKind::Content`] if the rules of S3 decide.
pub(super) fn classify_target(identity: Option<CloudIdentity>, target: &str) -> ResourceKind {
    let decoded = decode_leniently(target);
    let parameters: Vec<&str> = decoded.split(['?', '&', ';']).skip(1).collect();
    let has = |name: &str| parameters.iter().any(|pair| pair.split('=').next() == Some(name));
    match identity {
        Some(CloudIdentity::Azure) => {
            let is_setting = |pair: &&str| pair.starts_with("comp=") && *pair != "comp=list";
            match (parameters.iter().any(is_setting), has("comp"), has("restype")) {
                (false, true, _) => ResourceKind::Listing,
                (false, false, false) => ResourceKind::Content,
                _ => ResourceKind::Control,
            }
        }
        Some(CloudIdentity::Google)
            if parameters.contains(&"projection=full") || GOOGLE_SETTINGS.into_iter().any(has) =>
        {
            ResourceKind::Control
        }
        Some(CloudIdentity::Google) => classify_google_path(split_query(target).0),
        Some(CloudIdentity::Aws) | None => ResourceKind::Content,
    }
}

fn classify_google_path(path: &str) -> ResourceKind {
    let decoded = decode_leniently(path);
    let is_plain = plain_segments(&decoded).is_some();
    let is_api = GOOGLE_API_PATHS.iter().any(|start| decoded.starts_with(start))
        || (!is_plain && decoded.contains("storage"));
    if !is_api {
        return ResourceKind::Content;
    }
    // In this API, the slashes in an object's name are encoded.
    let segments = plain_segments(path.strip_prefix("/download").unwrap_or(path));
    let segments = if is_plain { segments } else { None };
    match segments.as_deref() {
        Some(["storage", "v1", "b", _, "o", _]) => ResourceKind::Content,
        Some(["storage", "v1", "b", _, "o"]) => ResourceKind::Listing,
        _ => ResourceKind::Control,
    }
}

#[cfg(test)]
mod tests {
    use super::CloudIdentity::{Azure, Google};
    use super::ResourceKind::{Content, Control, Listing};
    use super::*;

    #[test]
    fn listings_and_settings_are_not_content() {
        for (cloud, target, expected) in [
            (Azure, "/container/a/b.bin?versionid=1", Content),
            (Azure, "/container?restype=container&comp=list", Listing),
            (Azure, "/container?restype=container&comp=list&%43omp=acl", Control),
            (Azure, "/container/a?comp=tags", Control),
            (Azure, "/a.b?restype=account", Control),
            (Google, "/bucket/storage/v1/a.bin", Content),
            (Google, "/storage/v1/b/bucket/o/a%2Fb?alt=media", Content),
            (Google, "/download/storage/v1/b/bucket/o/a?alt=media", Content),
            (Google, "/storage/v1/b/bucket/o", Listing),
            (Google, "/storage/v1/b/bucket/o/a/acl", Control),
            (Google, "/storage/v1/b/bucket/o/a?projection=full", Control),
            (Google, "/storage/v1/b/bucket/o/%2e%2e", Control),
            (Google, "/storage/v1/b/bucket/iam", Control),
            (Google, "/%73torage/v1/projects/p/hmacKeys", Control),
            (Google, "/bucket/../storage/v1/b/bucket/iam", Control),
            (Google, "/my_bucket?storageClass", Control),
        ] {
            assert_eq!(classify_target(Some(cloud), target), expected, "{target}");
            assert_eq!(classify_target(None, target), Content, "{target}");
        }
    }
}
