//! Cache keys: keyed hashes, so that neither the index nor logs contain URLs.
//!
//! Invariants: different inputs have different encodings, since every part is preceded by its
//! length. Path and query are normalised (see `target`). Keys of variants are derived from these
//! keys (see `vary`).

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};

use http::header::COOKIE;
use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_proto::ObjectKey;

use super::digest::UrlDigest;
use super::hash::{add_part, to_key};
use super::options::glob_matches;
use super::rights::credentials::IdentityRules;
use super::site::Site;
use super::{hop, target, upstream};

/// The domains of keys for sites without and with `access = "origin"`.
const SHARED: &[u8] = b"shoal key v1";
const PRIVATE: &[u8] = b"shoal asks v1";

/// The parts of a request, besides the path, that belong to the cache key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRules {
    /// The only query parameters in the key; `None` for all.
    pub(super) query: Option<BTreeSet<String>>,
    pub(super) ignore: Vec<String>,
    pub(super) sort: bool,
    pub(super) headers: Vec<HeaderName>,
    pub(super) cookies: Vec<String>,
    pub(super) scheme: bool,
    /// The credentials to leave out, if clients with different ones read the same content.
    pub(super) bare: Option<IdentityRules>,
}

impl KeyRules {
    /// Removes query parameters that are not part of the key. The origin is requested with the same
    /// target, so these parameters cannot change what other clients receive.
    pub fn target<'a>(&self, target: &'a str) -> Cow<'a, str> {
        match self.bare.as_ref().map(|rules| rules.resource(target)) {
            Some(Cow::Owned(bare)) => Cow::Owned(self.filter_query(&bare).into_owned()),
            Some(Cow::Borrowed(bare)) => self.filter_query(bare),
            None => self.filter_query(target),
        }
    }

    fn filter_query<'a>(&self, target: &'a str) -> Cow<'a, str> {
        let plain = self.query.is_none() && self.ignore.is_empty() && !self.sort;
        let Some((path, query)) = target.split_once('?').filter(|_| !plain) else {
            return Cow::Borrowed(target);
        };
        let is_in_key = |pair: &&str| {
            let name = parameter(pair);
            let named = self.query.as_ref().is_none_or(|names| names.contains(&*name));
            named && !self.ignore.iter().any(|glob| glob_matches(glob, &name))
        };
        let mut pairs: Vec<&str> = query.split('&').filter(is_in_key).collect();
        if self.sort {
            pairs.sort_by_cached_key(|pair| parameter(pair).into_owned());
        }
        target::with_parameters(path, &pairs)
    }

    /// Removes the cookies that are not part of the key.
    pub fn keep_keyed_cookies(&self, headers: &mut HeaderMap) {
        if self.headers.contains(&COOKIE) {
            return;
        }
        let pair = |name: &String| Some([name.as_bytes(), b"=", cookie(headers, name)?].concat());
        let kept = self.cookies.iter().filter_map(pair).collect::<Vec<_>>().join(&b"; "[..]);
        match kept.is_empty() {
            true => drop(headers.remove(COOKIE)),
            false => hop::set(headers, COOKIE, kept),
        }
    }

    /// Whether all requests for a URL have the same key.
    pub fn depends_only_on_url(&self) -> bool {
        self.headers.is_empty() && self.cookies.is_empty() && !self.scheme
    }

    /// The key of a request for the URL whose own key is `url`. They differ if headers, cookies or
    /// the scheme belong to the key. A purge of the URL covers all of these keys, as it does
    /// variants.
    pub fn key(
        &self,
        secret: &[u8; 32],
        url: ObjectKey,
        headers: &HeaderMap,
        secure: bool,
    ) -> ObjectKey {
        if self.depends_only_on_url() {
            return url;
        }
        let mut hasher = blake3::Hasher::new_keyed(secret);
        hasher.update(b"shoal keyed v1").update(url.as_bytes());
        let mut part = |found: Option<&[u8]>| {
            hasher.update(&[u8::from(found.is_some())]);
            add_part(&mut hasher, found.unwrap_or_default());
        };
        for name in &self.headers {
            let lines: Vec<_> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
            let joined = (!lines.is_empty()).then(|| lines.join(&b", "[..]));
            part(joined.as_deref());
        }
        for name in &self.cookies {
            part(cookie(headers, name));
        }
        part(self.scheme.then_some(&[u8::from(secure)]));
        to_key(&hasher)
    }
}

/// The normalised name of a query parameter.
fn parameter(pair: &str) -> Cow<'_, str> {
    target::normalize(pair.split('=').next().unwrap_or(pair))
}

/// The value of the first cookie with this name.
fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let lines = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes);
    let pairs = lines.flat_map(|line| line.split(|byte| *byte == b';')).map(<[u8]>::trim_ascii);
    pairs.filter_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=")).next()
}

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

/// The key of `target` for a request that is classified already, with the digest that replaces its URL.
pub fn request_key(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
    digest: Option<UrlDigest>,
) -> ObjectKey {
    let domain = domain(site, target);
    key_for_spelling(secret, (domain, site), client_authority, &target::normalize(target), digest)
}

/// The key of the content that a redirect leads to, below the key of the requested URL.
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
        // Release 0.1 read such URLs with the site's credentials, as did the site itself before
        // their use was limited.
        b"shoal closed v1"
    } else if upstream::has_adapter(site) {
        // Release 0.1 stored private responses for these sites.
        b"shoal adapted v1"
    } else {
        SHARED
    }
}

/// All keys that a purge of `target` covers, starting with its current one. Release 0.1 used a
/// separate key for every spelling, and other keys for content with a digest. `%2A` also means an asterisk, since commands treat a plain one
/// as a pattern.
pub fn purged_keys(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
) -> Vec<ObjectKey> {
    let normal = target::normalize(target);
    let mut spellings = vec![normal.clone().into_owned()];
    spellings.extend(target::earlier_spellings(&normal));
    spellings.extend([target.to_owned(), normal.replace("%2A", "*")]);
    let mut seen = HashSet::new();
    let former = (if site.origin_authorizes() { PRIVATE } else { SHARED }, site);
    let digest = upstream::former_key_digest(site, target);
    let keys = spellings
        .iter()
        .map(|text| key_for_spelling(secret, former, client_authority, text, digest));
    let current = object_key(secret, site, client_authority, target);
    std::iter::once(current).chain(keys).filter(|key| seen.insert(*key)).collect()
}

/// The keys by which a member of any version may purge `target`, starting with its current one. The
/// first builds of release 0.1 had no keys for private content.
pub fn keys_of_all_versions(
    secret: &[u8; 32],
    site: &Site,
    client_authority: &str,
    target: &str,
) -> Vec<ObjectKey> {
    let mut keys = purged_keys(secret, site, client_authority, target);
    if site.origin_authorizes() || upstream::former_key_digest(site, target).is_some() {
        keys.push(key_for_spelling(secret, (SHARED, site), client_authority, target, None));
    }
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
    let normal = target::normalize(target);
    let is_known = normal != target
        && target::earlier_spellings(&normal).iter().any(|spelling| spelling == target)
        && domain(site, target) == SHARED;
    is_known.then(|| key_for_spelling(secret, (SHARED, site), client_authority, target, None))
}

fn key_for_spelling(
    secret: &[u8; 32],
    (domain, site): (&[u8], &Site),
    client_authority: &str,
    target: &str,
    digest: Option<UrlDigest>,
) -> ObjectKey {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(domain);
    let mut part = |bytes: &[u8]| add_part(&mut hasher, bytes);
    part(site.name().as_bytes());
    if let Some(digest) = digest {
        // No host has this name.
        part(b"sha256:");
        part(digest.kind.name().as_bytes());
        part(&digest.sha256);
    } else {
        part(site.host_in_keys(client_authority).as_bytes());
        part(target.as_bytes());
    }
    to_key(&hasher)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::site::Sites;
    use super::*;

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

    fn rules(text: &str) -> KeyRules {
        super::super::options::read_key(&toml::from_str(text).unwrap()).unwrap()
    }

    #[test]
    fn parameters_outside_the_key_are_removed_from_the_target() {
        let filtered = |text: &str, target: &str| rules(text).target(target).into_owned();
        assert_eq!(filtered("", "/a?b=1&a=2&"), "/a?b=1&a=2&");
        assert_eq!(filtered("query = \"none\"", "/a?b=1"), "/a");
        assert_eq!(filtered("query = [\"v\", \"w\"]", "/a?x=1&v=2&v=1&w"), "/a?v=2&v=1&w");
        assert_eq!(filtered("query = [\"v\"]", "/a?x=1"), "/a");
        let ignore = "ignore = [\"utm_*\", \"fbclid\"]\nsort = true";
        assert_eq!(filtered(ignore, "/a?utm_source=x&b=2&a=9&a=1&fbclid=z"), "/a?a=9&a=1&b=2");
        assert_eq!(filtered(ignore, "/a"), "/a");
        assert_eq!(
            filtered(ignore, "/a?%75tm_source=x&%62=2&a=9"),
            "/a?a=9&%62=2",
            "as it was sent"
        );
        assert_eq!(
            filtered("query = [\"größe\"]", "/a?gr%c3%b6%c3%9fe=1&x=2"),
            "/a?gr%c3%b6%c3%9fe=1"
        );
    }

    #[test]
    fn key_includes_only_configured_headers_cookies_and_scheme() {
        let mut headers = HeaderMap::new();
        headers.insert("x-tenant", HeaderValue::from_static("a"));
        headers.insert(COOKIE, HeaderValue::from_static("lang=de; theme=dark"));
        let url = ObjectKey::new([1; 32]);
        let key = |text: &str, headers: &HeaderMap, secure| {
            rules(text).key(&SECRET, url, headers, secure)
        };
        assert_eq!(key("", &headers, true), url);
        let tenant = "headers = [\"X-Tenant\"]";
        let mut other = headers.clone();
        other.insert("x-tenant", HeaderValue::from_static("b"));
        assert_ne!(key(tenant, &headers, true), key(tenant, &other, true));
        assert_ne!(key(tenant, &headers, true), key(tenant, &HeaderMap::new(), true));
        assert_eq!(key(tenant, &headers, true), key(tenant, &headers, false));
        let cookie = "cookies = [\"lang\"]";
        other.insert(COOKIE, HeaderValue::from_static("theme=light; lang=de"));
        assert_eq!(key(cookie, &headers, true), key(cookie, &other, true));
        other.insert(COOKIE, HeaderValue::from_static("xlang=de; lang=en"));
        assert_ne!(key(cookie, &headers, true), key(cookie, &other, true));
        assert_ne!(key("scheme = true", &headers, true), key("scheme = true", &headers, false));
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
        let earlier = |target| key_for_spelling(&SECRET, (SHARED, &site), "edge", target, None);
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
}
