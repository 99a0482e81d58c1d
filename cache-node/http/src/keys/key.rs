//! Cache keys: keyed hashes, so that neither the index nor logs contain URLs.
//!
//! Invariants: different inputs have different encodings, since every field is preceded by its
//! length. Path and query are normalised (see `target` and `spellings`). Keys of variants are derived from these
//! keys (see `vary`).

use shoal_proto::ObjectKey;

use super::invalidate::find_linked_object;
use crate::hash::{add_field, to_key};
use crate::message::digest::UrlDigest;
use crate::site::Site;
use crate::upstream::earlier_releases::former_key_digest;
use crate::upstream::{self, spellings};
use crate::uri::earlier_releases::earlier_spellings;
use crate::uri::target;

/// The domains of keys for sites without and with `access = "origin"`.
const SHARED: &[u8] = b"shoal key v1";
const PRIVATE: &[u8] = b"shoal asks v1";

/// The key of `target` (path and query, in any spelling) for a client that requested the host
/// `client_authority`.
///
/// The key contains the host that the origin sees in `Host`, so that requests through different
/// edges or ports share a key if the origin cannot distinguish them (RFC 9111 section 2: the target
/// URI). If the site sends `X-Forwarded-Host` or `Forwarded`, the key contains the client's host.
pub fn object_key(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
) -> ObjectKey {
    request_key(secret, site, client_authority, target, upstream::shared_digest(site, target))
}

/// The key of `target` for a request that has already been classified. `digest`, if any, replaces
/// the URL in the key.
pub fn request_key(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
    digest: Option<UrlDigest>,
) -> ObjectKey {
    let domain = domain(site, target);
    let usual = spellings::find_usual(site, target);
    key_for_spelling(secret, domain, site, client_authority, &usual, digest)
}

/// The key of a request whose URL has the key `url`. A path that is encoded needlessly gets an object
/// of its own, which purges of the URL cover like a variant.
pub fn spelled_key(secret: &[u8; 32], url: ObjectKey, target: &str) -> ObjectKey {
    let Some(path) = target::find_needlessly_encoded_path(target) else { return url };
    let mut hasher = blake3::Hasher::new_keyed(secret);
    to_key(hasher.update(b"shoal spelled v1").update(url.as_bytes()).update(path.as_bytes()))
}

/// Whether a change of a site, or of its path rules, gives URLs other keys. Purges by URL then miss the
/// objects under the former keys, which an opposite change would bring back.
pub fn moves_keys(before: &Site, after: &Site) -> bool {
    let describe =
        |site: &Site| (object_key(&[0; 32], site, "sample.invalid", "/"), site.key.clone());
    let describe_all = |site: &Site| {
        let own = describe(site);
        let rules = site.paths.iter().map(|rule| (rule.paths.clone(), describe(&rule.site)));
        (rules.filter(|(_, keys)| *keys != own).collect::<Vec<_>>(), own)
    };
    describe_all(before) != describe_all(after)
}

/// The key of the content that a redirect leads to, derived from the key of the requested URL.
pub fn redirected_key(secret: &[u8; 32], key: &ObjectKey, destination: &[u8; 32]) -> ObjectKey {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    to_key(hasher.update(b"shoal redirected v1").update(key.as_bytes()).update(destination))
}

/// The key of an error that is stored beside the content under `key`.
pub fn error_key(secret: &[u8; 32], key: &ObjectKey) -> ObjectKey {
    to_key(blake3::Hasher::new_keyed(secret).update(b"shoal error v1").update(key.as_bytes()))
}

/// Separates the keys of content that is stored under different rules, so that a change of the rules
/// cannot publish it.
fn domain(site: &Site, target: &str) -> &'static [u8] {
    if site.origin_authorizes() {
        PRIVATE
    } else if site.credentials.is_open_to_all()
        && !site.credentials.may_read(target, upstream::resource(site, target))
    {
        // Such URLs were fetched with the site's credentials by release 0.1, or before the site
        // restricted their use.
        b"shoal closed v1"
    } else if upstream::has_adapter(site) {
        // Release 0.1 stored private responses for these sites.
        b"shoal adapted v1"
    } else {
        SHARED
    }
}

/// All keys that a purge of `target` covers, starting with its current one. Release 0.1 used a separate
/// key for every spelling, and other keys for content with a digest. `%2A` also means an asterisk,
/// since commands treat an unencoded asterisk as a pattern.
pub fn purged_keys(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
) -> Vec<ObjectKey> {
    list_keys(secret, site, client_authority, target, former_key_digest(site, target))
}

/// The keys that an upload to `target` invalidates. Unlike a purge, it spares other URLs with the same
/// digest, since their content cannot have changed.
pub fn uploaded_keys(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
) -> Vec<ObjectKey> {
    list_keys(secret, site, client_authority, target, None)
}

fn list_keys(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
    former_digest: Option<UrlDigest>,
) -> Vec<ObjectKey> {
    let of_clients = spellings::list_all(site, target).into_iter().map(|text| {
        let digest = upstream::shared_digest(site, &text);
        key_for_spelling(secret, domain(site, &text), site, client_authority, &text, digest)
    });
    let normal = spellings::find_usual(site, target);
    let mut spellings = vec![normal.clone().into_owned()];
    spellings.extend(earlier_spellings(&normal));
    spellings.extend([target.to_owned(), normal.replace("%2A", "*")]);
    spellings.dedup();
    let former = if site.origin_authorizes() { PRIVATE } else { SHARED };
    let keys = spellings
        .iter()
        .map(|text| key_for_spelling(secret, former, site, client_authority, text, former_digest));
    let mut distinct = vec![object_key(secret, site, client_authority, target)];
    for key in keys.chain(of_clients) {
        if !distinct.contains(&key) {
            distinct.push(key);
        }
    }
    distinct
}

/// The keys by which a member of any version may purge `target`, starting with its current one. The
/// first builds of release 0.1 had no keys for private content. Behind a proxy, a node may see
/// another scheme than the client used, so a purge of a host covers the default ports of both. A
/// purge of an object covers the signed links to it.
pub fn keys_of_all_versions(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
) -> Vec<ObjectKey> {
    let mut keys = purged_keys(secret, site, client_authority, target);
    if site.origin_authorizes() || former_key_digest(site, target).is_some() {
        keys.push(key_for_spelling(secret, SHARED, site, client_authority, target, None));
    }
    let bare = [":80", ":443"].into_iter().find_map(|port| client_authority.strip_suffix(port));
    let of_bare = bare.map(|host| object_key(secret, site, host, target));
    keys.extend(of_bare.filter(|key| !keys.contains(key)));
    let linked = find_linked_object(site, target);
    let of_linked = linked.map(|object| object_key(secret, site, client_authority, &object));
    keys.extend(of_linked.filter(|key| !keys.contains(key)));
    keys
}

/// The key under which release 0.1 may have stored `target`; `None` if that is the current key, or
/// if purges do not cover it.
pub fn legacy_key(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
) -> Option<ObjectKey> {
    let normal = spellings::find_usual(site, target);
    let is_known = normal != target
        && earlier_spellings(&normal).iter().any(|spelling| spelling == target)
        && domain(site, target) == SHARED;
    is_known.then(|| key_for_spelling(secret, SHARED, site, client_authority, target, None))
}

fn key_for_spelling(
    secret: &[u8; 32],
    domain: &[u8],
    site: &Site,
    client_authority: &str,
    target: &str,
    digest: Option<UrlDigest>,
) -> ObjectKey {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(domain);
    let mut add = |bytes: &[u8]| add_field(&mut hasher, bytes);
    add(site.name().as_bytes());
    if let Some(digest) = digest {
        // No host has this name.
        add(b"sha256:");
        add(digest.kind.name().as_bytes());
        add(&digest.sha256);
    } else {
        add(site.host_in_keys(client_authority).as_bytes());
        add(target.as_bytes());
        // Another path at the origin has other content.
        if site.routing.maps_paths() {
            add(site.routing.stripped.as_bytes());
            add(site.routing.added.as_bytes());
        }
    }
    to_key(&hasher)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::site::Sites;

    const SECRET: [u8; 32] = [7; 32];

    fn site(name: &str, host_header: &str) -> Arc<Site> {
        let text = format!(
            "name = {name:?}\nhosts = [\"*\"]\norigin = \"http://o.test\"\nhost_header = \
             {host_header:?}"
        );
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get(name).unwrap()
    }

    #[test]
    fn keys_differ_only_if_the_origin_can_distinguish_the_requests() {
        let origin_host_site = site("a", "origin");
        let key = |host, target| object_key(&SECRET, &origin_host_site, host, target);
        assert_eq!(key("edge1:8080", "/x?q=1"), key("edge2", "/x?q=1"));
        for other in ["/x", "/x?q=2", "/X?q=1", "/x?q=1&", "//x?q=1", "/x?Q=1", "/x%3Fq=1"] {
            assert_ne!(key("edge", "/x?q=1"), key("edge", other), "{other}");
        }
        assert_eq!(key("edge", "/x?q=1"), key("edge", "/%78?%71=1"));
        let client_host_site = site("a", "client");
        let key = |host| object_key(&SECRET, &client_host_site, host, "/x");
        assert_ne!(key("edge1"), key("edge2"));
        assert_eq!(key("Edge1:80"), key("edge1:80"));
    }

    #[test]
    fn content_with_a_digest_has_one_key() {
        let site = |more: &str| {
            let text = format!("name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n{more}");
            Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
        };
        let key =
            |site: &Site, target: &str| object_key(&SECRET, site, "edge", &site.key.target(target));
        let hex = "ab".repeat(32);
        let digest_url = |name: &str, kind: &str| format!("/v2/{name}/{kind}/sha256:{hex}");
        let shared = site("digests = true\naccess = \"origin\"");
        for plain in [site(""), site("digests = true")] {
            assert_ne!(
                key(&plain, &digest_url("a", "blobs")),
                key(&plain, &digest_url("b", "blobs"))
            );
        }
        let purged = purged_keys(&SECRET, &site("model_hub = true"), "edge", "/a");
        assert_eq!(purged[1..], [key(&site(""), "/a")], "what release 0.1 stored is only purged");
        assert_eq!(
            key(&shared, &digest_url("a", "blobs")),
            key(&shared, &digest_url("b", "blobs"))
        );
        assert_ne!(
            key(&shared, &digest_url("a", "blobs")),
            key(&shared, &digest_url("a", "manifests"))
        );
        assert_ne!(key(&shared, "/v2/a/manifests/1"), key(&shared, "/v2/b/manifests/1"));
    }

    #[test]
    fn keys_omit_credentials_and_separate_private_content() {
        let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\naccess = \"origin\"";
        let private_site =
            Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        let key =
            |target| object_key(&SECRET, &private_site, "edge", &private_site.key.target(target));
        assert_eq!(key("/x?X-Amz-Signature=1&v=2"), key("/x?v=2&X-Amz-Signature=3"));
        assert_ne!(key("/x?v=1"), key("/x?v=2"));
        let open = site("a", "origin");
        assert_ne!(key("/x"), object_key(&SECRET, &open, "edge", "/x"));
        let purged_by_first_builds = object_key(&SECRET, &open, "edge", "/x");
        let keys = keys_of_all_versions(&SECRET, &private_site, "edge", "/x");
        assert_eq!(keys, [key("/x"), purged_by_first_builds]);
        assert_eq!(open.key.target("/x?token=1"), "/x?token=1");
    }

    #[test]
    fn purges_cover_what_release_0_1_stored() {
        let site = site("a", "origin");
        let purged = |target| purged_keys(&SECRET, &site, "edge", target);
        let own = |target| object_key(&SECRET, &site, "edge", target);
        let earlier = |target| key_for_spelling(&SECRET, SHARED, &site, "edge", target, None);
        assert_eq!(purged("/x-y?q=1"), [own("/x-y?q=1")], "one key for most");
        for named in ["/é%2f", "/%c3%a9%2F", "/%C3%A9%2F"] {
            let found = purged(named);
            assert_eq!(found[0], own("/%C3%A9%2F"), "{named}");
            for stored in ["/%C3%A9%2F", "/%c3%a9%2f", "/é%2F", named] {
                assert!(found.contains(&earlier(stored)), "{named} {stored}");
            }
        }
        assert!(purged("/~me").contains(&earlier("/%7Eme")));
        assert!(purged("/a%2A").contains(&own("/a*")) && !purged("/a*").contains(&own("/a%2A")));
        let read = |target| legacy_key(&SECRET, &site, "edge", target);
        assert_eq!(read("/@a%2fb"), Some(earlier("/@a%2fb")));
        assert_eq!(read("/é"), Some(earlier("/é")));
        for target in ["/a", "/@a%2Fb", "/~me", "/a*", "/%61"] {
            assert_eq!(read(target), None, "{target}");
        }
    }

    #[test]
    fn key_depends_on_site_secret_and_part_boundaries() {
        let a = object_key(&SECRET, &site("a", "client"), "b", "/c");
        assert_ne!(a, object_key(&SECRET, &site("b", "client"), "b", "/c"));
        assert_ne!(a, object_key(&[8; 32], &site("a", "client"), "b", "/c"));
        assert_ne!(a, object_key(&SECRET, &site("a", "client"), "b/", "c"));
        assert_ne!(a, object_key(&SECRET, &site("ab", "client"), "", "/c"));
    }

    #[test]
    fn an_upload_spares_other_paths_with_its_digest() {
        let text = "name = 'a'\nhosts = ['*']\norigin = 'http://o.test'\ndigests = true\naccess = 'origin'";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        let [own, other] = ["a", "b"].map(|name| format!("/{name}/lfs/objects/{:064}", 0));
        let covers = |keys: &[ObjectKey], target| {
            keys_of_all_versions(&SECRET, &site, "edge", target).iter().any(|it| keys.contains(it))
        };
        let uploaded = uploaded_keys(&SECRET, &site, "edge", &own);
        assert!(covers(&uploaded, &own) && !covers(&uploaded, &other));
        assert!(covers(&purged_keys(&SECRET, &site, "edge", &own), &other));
    }
}
