//! PURE. The keys of cached permissions: keyed hashes of the client's identity and the URLs that a
//! permission covers.
//!
//! Invariants: a claim contains no credentials and no URL. A permission covers one upstream host,
//! one URL, one method and one identity, unless the request's policy has a scope. Clients that differ only in
//! analytics cookies share a second permission.

use http::{HeaderMap, Method};
use shoal_proto::ObjectKey;

use crate::config::known_names::is_analytics_cookie;
use crate::hash::add_field;
use crate::site::Site;
use crate::upstream::{RequestPolicy, spellings};

/// The keyed hash under which a permission is cached.
pub type PermissionKey = [u8; 32];

/// The permissions that would let a client read a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessClaim {
    /// For this client and this URL.
    pub own: PermissionKey,
    /// For this URL, and all clients that differ from this one only in their analytics cookies. `None` if
    /// it has none. Such a permission never covers a `private` response.
    pub similar: Option<PermissionKey>,
    /// The wider permissions, if the upstream's protocol has them.
    pub scope: Option<ScopeClaim>,
}

/// The permissions within a scope, whose content is the same for all authorised readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopeClaim {
    /// For an anonymous client and this URL. It covers all clients, unless `presence` is set.
    pub anonymous: PermissionKey,
    /// For the whole scope: this client's permission, then an anonymous client's.
    pub readers: [PermissionKey; 2],
    /// Records that the URL, which names a digest, exists in the scope. It is valid only together
    /// with one of `readers`.
    pub presence: Option<PermissionKey>,
}

/// A request with the target and headers that the origin receives, so that nothing else can influence
/// the origin's decision.
#[derive(Clone, Copy)]
pub struct ClaimedRequest<'a> {
    /// The client's method.
    pub method: &'a Method,
    /// The host that the client requested.
    pub authority: &'a str,
    /// The path and query.
    pub target: &'a str,
    /// The headers, including credentials.
    pub headers: &'a HeaderMap,
}

impl AccessClaim {
    /// The claim of a request with the cache key `key`.
    pub fn new(
        secret: &[u8; 32],
        site: &Site,
        policy: &RequestPolicy,
        key: &ObjectKey,
        request: &ClaimedRequest<'_>,
    ) -> Self {
        let ClaimedRequest { method, authority, target, headers } = *request;
        let identity = site.identity.headers(headers);
        let origin = site.origin();
        let host = site.host_in_keys(authority);
        let permission_key = |what: &[&[u8]], identity: &[(&str, &[u8])]| {
            let mut hasher = blake3::Hasher::new_keyed(secret);
            hasher.update(b"shoal right v2");
            if let Some(settings) = site.stamp.probes() {
                hasher.update(b" with ").update(settings);
            }
            let upstream = [site.label(), &origin, &host].map(str::as_bytes);
            let who = identity.iter().flat_map(|(name, value)| [name.as_bytes(), value]);
            for field in upstream.into_iter().chain(what.iter().copied()).chain(who) {
                add_field(&mut hasher, field);
            }
            *hasher.finalize().as_bytes()
        };
        let url = spellings::find_usual(site, &site.identity.claimed(target)).into_owned();
        // Permissions for a scope apply to `GET` and `HEAD` alike.
        let method = if policy.scope.is_some() { "read" } else { method.as_str() };
        let resource = [&b"url"[..], method.as_bytes(), key.as_bytes(), url.as_bytes()];
        let scope = policy.scope.as_ref().map(|scope| {
            let scope = [&b"scope"[..], scope.as_bytes()];
            ScopeClaim {
                anonymous: permission_key(&resource, &[]),
                readers: [permission_key(&scope, &identity), permission_key(&scope, &[])],
                presence: policy
                    .digest
                    .map(|_| permission_key(&[b"presence", url.as_bytes()], &[])),
            }
        });
        let mut common = identity.clone();
        common.retain(|(name, value)| !(*name == "cookie" && is_analytics_cookie(value)));
        let similar = (scope.is_none() && common.len() < identity.len())
            .then(|| permission_key(&[b"similar", &permission_key(&resource, &common)], &[]));
        Self { own: permission_key(&resource, &identity), similar, scope }
    }

    /// The claim that the client shares with similar ones.
    pub fn for_similar_clients(&self) -> Option<Self> {
        Some(Self { own: self.similar?, similar: None, scope: None })
    }

    /// The claim of the same request from a node itself. The origin may trust a node, or refuse
    /// what proxies add to the requests of clients, so the two share no permission.
    #[must_use]
    pub fn for_node(self) -> Self {
        let derive = |key: PermissionKey| *blake3::keyed_hash(&key, b"shoal node v1").as_bytes();
        let scope = self.scope.map(|scope| ScopeClaim {
            anonymous: derive(scope.anonymous),
            readers: scope.readers.map(derive),
            presence: scope.presence,
        });
        Self { own: derive(self.own), similar: None, scope }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;
    use crate::upstream::classify;

    const MIRROR: &str = "digests = true\nregistries = [\"one.test\", \"two.test\"]";

    fn claim(more: &str, method: &str, target: &str, lines: &str) -> AccessClaim {
        let text = format!(
            "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\naccess = \"origin\"\n{more}"
        );
        let sites = Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap();
        let site = sites.get("a").unwrap().for_target(target);
        let headers = headers(lines);
        let policy = classify(&site, target, &headers);
        let key = ObjectKey::new([1; 32]);
        let method = &method.parse().unwrap();
        let request = ClaimedRequest { method, authority: "a.test", target, headers: &headers };
        AccessClaim::new(&[7; 32], &site, &policy, &key, &request)
    }

    #[test]
    fn a_permission_is_for_one_url_method_and_identity() {
        let file = "/org/model/resolve/main/a?token=1";
        let ann = "authorization: Bearer ann";
        let claim = |method, target, lines| claim("model_hub = true", method, target, lines);
        let one = claim("GET", file, ann);
        assert_eq!(one.scope, None);
        assert_eq!(one, claim("GET", file, "authorization: Bearer ann | x-amzn-trace-id: 5"));
        for (method, target, lines) in [
            ("HEAD", file, ann),
            ("GET", "/org/model/resolve/main/b?token=1", ann),
            ("GET", "/org/model/resolve/main/a?token=2", ann),
            ("GET", file, "authorization: Bearer bob"),
            ("GET", file, "authorization: Bearer ann | cookie: x=1"),
            ("GET", file, "cookie: Bearer ann"),
            ("GET", file, ""),
        ] {
            assert_ne!(one.own, claim(method, target, lines).own, "{method} {target} {lines}");
        }
    }

    #[test]
    fn no_permission_outlasts_a_change_of_forwarding() {
        let claim_with = |keys| claim(keys, "GET", "/a", "").own;
        assert_ne!(claim_with(""), claim_with("forwarded.send = \"x-forwarded\""));
    }

    #[test]
    fn a_scope_is_one_repository_of_one_registry() {
        let blob =
            |name: &str, ns: &str| format!("/v2/{name}/blobs/sha256:{}?ns={ns}", "ab".repeat(32));
        let scope = |target: &str, lines| claim(MIRROR, "GET", target, lines).scope.unwrap();
        let one = scope(&blob("app", "one.test"), "authorization: a");
        let tag = scope("/v2/app/manifests/1?ns=one.test", "authorization: a");
        assert_eq!((one.readers, tag.presence), (tag.readers, None));
        let bobs = scope(&blob("app", "one.test"), "authorization: b");
        assert!(bobs.readers[0] != one.readers[0] && bobs.readers[1] == one.readers[1]);
        assert_eq!(one.anonymous, claim(MIRROR, "HEAD", &blob("app", "one.test"), "").own);
        for target in [blob("other", "one.test"), blob("app", "two.test")] {
            let other = scope(&target, "authorization: a");
            assert!(other.readers.iter().all(|key| !one.readers.contains(key)), "{target}");
            assert!(other.presence != one.presence && other.anonymous != one.anonymous, "{target}");
        }
    }
}
