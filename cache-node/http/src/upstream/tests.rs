//! How requests are classified at each kind of upstream.

use std::sync::Arc;

use super::*;
use crate::headers_tests::headers;
use crate::message::digest::DigestKind;
use crate::site::Sites;

const HEX: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const REGISTRY: &str = "access = \"origin\"\ndigests = true\npreset = \"registry\"";
const HUB: &str = "access = \"origin\"\ndigests = true\nmodel_hub = true";
const STORE: &str = "access = \"origin\"\ndigests = true\npreset = \"s3\"";

fn site(more: &str) -> Arc<Site> {
    let text = format!("name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n{more}");
    Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
}

#[test]
fn digests_are_read_from_urls_that_name_their_content() {
    let hex = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let stored = format!("/docker/registry/v2/blobs/sha256/e3/{hex}/data?X-Amz-Signature=1");
    for (target, kind) in [
        (format!("/v2/team/app/blobs/sha256:{hex}"), Some(DigestKind::Blob)),
        (format!("/v2/app/blobs/sha256%3a{hex}?ns=x"), Some(DigestKind::Blob)),
        (format!("/v2/app/manifests/sha256:{hex}"), Some(DigestKind::Manifest)),
        (stored, Some(DigestKind::Stored)),
        (format!("/a/b.git/info/lfs/objects/{hex}"), Some(DigestKind::Lfs)),
        (format!("/a/b.git/gitlab-lfs/objects/{hex}"), Some(DigestKind::Lfs)),
        (format!("/a/objects/{hex}"), None),
        (format!("/v2/app/blobs/sha256:{}", hex.to_uppercase()), None),
        (format!("/v2/app/blobs/sha256:{}", &hex[1..]), None),
        (format!("/v2/app/blobs/sha512:{hex}"), None),
        (format!("/v2/blobs/sha256:{hex}"), None),
        (format!("/v2/app/blobs/sha256:{hex}/x"), None),
        (format!("/x/blobs/sha256/ab/{hex}/data"), None),
        ("/v2/app/manifests/latest".to_owned(), None),
    ] {
        let found = named_digest(&site("digests = true"), &target);
        assert_eq!(found.map(|digest| digest.kind), kind, "{target}");
        assert!(found.is_none_or(|digest| digest.sha256[..2] == [0xe3, 0xb0]), "{target}");
    }
}

#[test]
fn only_registries_have_scopes_and_share_by_digest() {
    let blob = format!("/v2/team/app/blobs/sha256:{HEX}");
    let signed = "authorization: AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host, Signature=b";
    for (settings, target, lines, scope, is_shared) in [
        (REGISTRY, blob.clone(), "", Some("team/app"), true),
        (REGISTRY, format!("{blob}?ns=docker.io"), "", Some("team/app"), true),
        (REGISTRY, "/v2/team/app/manifests/latest".into(), "", Some("team/app"), false),
        (REGISTRY, format!("{blob}?file=other"), "", None, false),
        (REGISTRY, blob.clone(), signed, None, false),
        (REGISTRY, blob.replace("team", ".."), "", None, false),
        (REGISTRY, blob.replace("team", "a%2F.."), "", None, false),
        (REGISTRY, blob.replace("team", ""), "", None, false),
        (REGISTRY, "/v2/team/app/blobs/7".into(), "", None, false),
        (REGISTRY, "/v2/team/app/tags/list".into(), "", None, false),
        (REGISTRY, "/v2/manifests/1".into(), "", None, false),
        (REGISTRY, format!("/a.git/info/lfs/objects/{HEX}"), "", None, false),
        (STORE, blob.clone(), "", None, false),
        (HUB, format!("/v2/model/resolve/main/blobs/sha256:{HEX}"), "", None, false),
        (HUB, "/org/model/resolve/main/README.md".into(), "", None, false),
        ("access = \"origin\"", blob.clone(), "", None, false),
        ("digests = true", blob.clone(), "", Some("team/app"), false),
    ] {
        let policy = classify(&site(settings), &target, &headers(lines));
        let found = (policy.scope.as_deref(), policy.shared_digest.is_some());
        assert_eq!(found, (scope, is_shared), "{settings} {target} {lines}");
    }
}

#[test]
fn listings_settings_and_tokens_are_not_content() {
    use ResourceKind::{Content, Control, Listing, Other};
    for (settings, target, expected) in [
        ("", "/a/b?acl", Content),
        ("", "/docs/token", Content),
        ("", "/service/token", Control),
        ("", "/jwt/auth?service=registry", Control),
        ("", "/t?scope=repository%3Aa%3Apull,push", Control),
        ("", "/api/models/a/b/XET-write-token/main", Control),
        ("", "/v2/%5Fcatalog/", Listing),
        (REGISTRY, "/v2/", Content),
        (REGISTRY, "/v2/a/manifests/1?ns=b", Content),
        (REGISTRY, "/v2/a/tags/list?n=2", Listing),
        (REGISTRY, "/v2/_catalog", Listing),
        (REGISTRY, "/api/v2.0/robots", Other),
        (REGISTRY, "/v2/../api/blobs/a", Other),
        (HUB, "/org/model/resolve/main/a/b.bin", Content),
        (HUB, "/api/models/org/model/revision/main", Content),
        (HUB, "/api/datasets/org/data/tree/main?recursive=true", Content),
        (HUB, "/api/models?author=org", Listing),
        (HUB, "/api/whoami-v2", Other),
        (HUB, "/api/models/org/model/user-access-request/pending", Other),
        (HUB, "/a/resolve/main/../../../settings/tokens", Other),
        (STORE, "/bucket/key?versionId=1&x-id=GetObject", Content),
        (STORE, "/index.html", Content),
        (STORE, "/LICENSE", Content),
        (STORE, "/", Listing),
        (STORE, "/bucket/", Listing),
        (STORE, "/my.bucket?list-type=2", Listing),
        (STORE, "/bucket/key?uploadId=1", Listing),
        (STORE, "/bucket/key?%61cl", Control),
        (STORE, "/bucket/key?a=b&Policy=", Control),
    ] {
        assert_eq!(resource(&site(settings), target), expected, "{settings} {target}");
    }
    let policy = classify(&site(STORE), "/my.bucket", &HeaderMap::new());
    let is_listing = |lines| policy.is_hidden_listing(StatusCode::OK, &headers(lines));
    assert!(is_listing("content-type: application/xml"));
    assert!(!is_listing("content-type: application/xml | etag: \"1\""));
}

#[test]
fn the_revisions_of_one_repository_share_by_digest() {
    let commit = format!("/datasets/org/a/resolve/{}/b/c.bin", &HEX[..40]);
    for (settings, target, expected) in [
        (HUB, "/org/a/resolve/main/b.bin?download=true", Some(("/org/a/", false))),
        (HUB, &commit, Some(("/datasets/org/a/", true))),
        (HUB, "/org/a/resolve/main/../../../b/resolve/main/b.bin", None),
        (HUB, "/api/models/org/a", None),
        ("model_hub = true\ndigests = true", &commit, None),
        ("model_hub = true\naccess = \"origin\"", &commit, None),
        (STORE, &commit, None),
    ] {
        let group = classify(&site(settings), target, &HeaderMap::new()).digest_group;
        let found = group.as_ref().map(|group| (group.prefix.as_str(), group.is_immutable));
        assert_eq!(found, expected, "{settings} {target}");
    }
}

#[test]
fn a_part_of_an_upload_never_gets_a_range() {
    for (settings, lines, expected) in [
        (STORE, "", AllowedConditions::Slice),
        ("", "if-match: \"1\"", AllowedConditions::Slice),
        (STORE, "range: bytes=0-1", AllowedConditions::Fixed),
        (STORE, "authorization: SharedKey a:b", AllowedConditions::Fixed),
    ] {
        let policy = classify(&site(settings), "/b/k?partNumber=2", &headers(lines));
        assert_eq!(policy.conditions, expected, "{settings} {lines}");
    }
}

#[test]
fn only_the_configuration_of_an_index_is_declared_as_json() {
    const INDEX: &str = "links = [\"files.test\"]";
    for (settings, target, is_json) in [
        (INDEX, "/config.json", true),
        (INDEX, "/index/config.json?a", true),
        (INDEX, "/se/rd/serde", false),
        (INDEX, "/.shoal/https/files.test/config.json", false),
        ("", "/config.json", false),
    ] {
        let found = packages::document_type(&site(settings), target);
        assert_eq!(found, is_json.then_some("application/json"), "{settings} {target}");
    }
}

#[test]
fn a_download_path_keeps_the_token_of_the_repository_that_redirected_to_it() {
    let site = site(REGISTRY);
    let blob = format!("/v2/team/app/blobs/sha256:{HEX}");
    let mut policy = classify(&site, &blob, &HeaderMap::new());
    policy.follow_redirect(&site, &blob, "/downloads/1");
    policy.follow_redirect(&site, "/downloads/1", "/v2/team/pkg/blobs/downloads/2");
    assert_eq!((policy.resource, &policy.redirected_from), (ResourceKind::Content, &Some(blob)));
    policy.follow_redirect(&site, "/downloads/1", &format!("/v2/other/blobs/sha256:{HEX}"));
    assert_eq!(policy.redirected_from, None, "another repository has its own token");
    policy.follow_redirect(&site, "/downloads/1", "/v2/_catalog");
    assert_eq!(policy.resource, ResourceKind::Listing);
}

#[test]
fn the_account_at_an_npm_registry_is_not_content() {
    let npm = site("preset = \"npm\"");
    for target in [
        "/-/whoami",
        "/-/npm/v1/tokens?page=1",
        "/repository/a/-/npm/v1/user",
        "/%2D//WhoAmI/",
        "/-/npm/v1/keys/../tokens",
        "/-/package/a/collaborators",
    ] {
        assert_eq!(resource(&npm, target), ResourceKind::Control, "{target}");
    }
    for target in [
        "/whoami",
        "/npm/-/npm-1.tgz",
        "/@a%2fb",
        "/-/npm/v1/keys",
        "/-/v1/search?text=a",
        "/-/package/@a%2fb/dist-tags",
    ] {
        assert_eq!(resource(&npm, target), ResourceKind::Content, "{target}");
    }
}
