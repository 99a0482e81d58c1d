//! PURE. A *pinned response* is what a pin stores for one URL. This module defines its keys, its stored
//! form, and who may get it while the origin fails.
//!
//! The index has one version per key, so a URL's own key cannot keep a pinned version. A pinned response
//! is therefore a whole, immutable object under a key of its own. Content that is stored under its
//! digest never changes, so its pinned response has no body and only refers to that object.
//!
//! Invariants: a pinned response has only headers that all readers may get. Its internal header never
//! reaches a client, and an origin cannot set it. A pin keeps content for longer than the site would,
//! but only an open pin allows additional readers: see [`may_everybody_read`].

use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, StatusCode};
use shoal_proto::limits::LABELS_MAX;
use shoal_proto::{Header, Labels, ObjectHead, ObjectId, ObjectKey};

use crate::caching::vary;
use crate::config::access::OutagePolicy;
use crate::hash::{add_field, to_key};
use crate::message::resume::is_transient;
use crate::rights::headers::is_stored;
use crate::site::Site;
use crate::upstream::RequestPolicy;
use crate::uri::target;

/// The stored header that contains a [`PinHeader`].
const PIN_HEADER: &str = "shoal-pinned";
/// Its value for a pinned response that contains its body.
const OWN_BODY: &str = "own";
/// Headers that differ between two responses with the same content.
const VOLATILE_HEADERS: [&str; 3] = ["age", "date", "expires"];

/// The key by which pins list the response to a request whose cache key is `key`.
pub fn lookup_key(
    secret: &[u8; 32],
    site: &Site,
    policy: &RequestPolicy,
    key: &ObjectKey,
    authority: &str,
    target: &str,
) -> ObjectKey {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(b"shoal pin lookup v1");
    if !site.origin_authorizes() || policy.scope.is_none() {
        return to_key(hasher.update(&[0]).update(key.as_bytes()));
    }
    // All repositories share the cache key of a blob, and clients select one registry in several ways.
    // Two requests share a pinned response exactly if the registry receives the same request for both.
    hasher.update(&[1]);
    let origin = site.origin();
    let host = site.host_in_keys(authority);
    let sent = site.sent_target(target);
    for field in [site.name(), &origin, &host, &target::normalize(&sent)] {
        add_field(&mut hasher, field.as_bytes());
    }
    to_key(&hasher)
}

/// The key by which pins list the [metadata](crate::pins::metadata) of the URL with this lookup key.
/// No request maps to this key, so metadata is never mistaken for content that the origin has deleted.
pub fn metadata_lookup_key(secret: &[u8; 32], described: &ObjectKey) -> ObjectKey {
    to_key(
        blake3::Hasher::new_keyed(secret)
            .update(b"shoal pin notes v1")
            .update(described.as_bytes()),
    )
}

/// The key of a pinned response. Pins share it if `version`, which identifies the body, and the
/// headers are equal.
pub fn response_key(
    secret: &[u8; 32],
    lookup: &ObjectKey,
    version: &[u8],
    headers: &[Header],
) -> ObjectKey {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(b"shoal pin answer v1").update(lookup.as_bytes());
    add_field(&mut hasher, version);
    for header in headers.iter().filter(|it| !VOLATILE_HEADERS.contains(&it.name.as_str())) {
        add_field(&mut hasher, header.name.as_bytes());
        add_field(&mut hasher, &header.value);
    }
    to_key(&hasher)
}

/// The internal header of a pinned response, which says where its body is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PinHeader {
    /// The object that has the body, and its length, if the pinned response itself does not.
    pub body: Option<(ObjectKey, ObjectId, u64)>,
}

impl PinHeader {
    /// The headers that a pin stores for a response. A document keeps its links to further pages.
    pub fn add_to(self, site: &Site, mut headers: Vec<Header>, is_document: bool) -> Vec<Header> {
        headers.retain(|header| match header.name.as_str() {
            PIN_HEADER | "set-cookie" | "content-length" => false,
            _ if !site.origin_authorizes() => true,
            "content-disposition" => false,
            "link" => is_document,
            name => is_stored(site, name),
        });
        let body = self.body.map(|(key, object, length)| format!("{key} {object} {length}"));
        let value = body.unwrap_or_else(|| OWN_BODY.to_owned());
        headers.push(Header { name: PIN_HEADER.to_owned(), value: value.into() });
        headers
    }

    /// Splits the head of a pinned response into this header and the head that clients get; `None`
    /// if it is not a pinned response.
    pub fn split(pinned: &ObjectHead) -> Option<(Self, ObjectHead)> {
        let words: Vec<_> = str::from_utf8(pinned.header(PIN_HEADER)?).ok()?.split(' ').collect();
        let body = match words[..] {
            [OWN_BODY] => None,
            [key, object, length] => {
                Some((key.parse().ok()?, object.parse().ok()?, length.parse().ok()?))
            }
            _ => return None,
        };
        let mut head = pinned.clone();
        head.headers.retain(|header| header.name != PIN_HEADER);
        head.length = body.map(|(_, _, length)| length).or(head.length);
        // Downstream caches must not mistake the pinned response for a current response.
        head.freshness.lifetime_ms = 0;
        Some((Self { body }, head))
    }
}

/// Whether a pinned response is the variant for a request. Pinned responses are not encoded, which
/// suits every client. The clients of registries and model hubs accept the representation that a
/// pin requests. A pin may have the mark of a request from before the site's `request_headers`.
pub fn selects(
    secret: &[u8; 32],
    site: &Site,
    policy: &RequestPolicy,
    pinned: &ObjectHead,
    request: &HeaderMap,
) -> bool {
    let mut request = request.clone();
    request.remove(ACCEPT_ENCODING);
    policy.scope.is_some()
        || policy.adapter.is_some()
        || vary::selects(pinned, secret, &vary::as_sent(site, &request))
        || vary::selects(pinned, secret, &request)
}

/// Adds the labels of the captured response, which include its tags.
pub fn merge_labels(mut labels: Labels, response: &Labels) -> Labels {
    for label in &response.hashes {
        if !labels.hashes.contains(label) {
            labels.hashes.push(*label);
        }
    }
    labels.every_tag |= response.every_tag || labels.hashes.len() > LABELS_MAX;
    labels.hashes.truncate(LABELS_MAX);
    labels
}

/// The way in which the origin has not delivered the content. It decides which fallbacks may answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginLapse {
    /// The origin fails.
    Outage,
    /// The origin does not respond in time.
    Slow,
    /// The origin answers `401` or `403`.
    Refused,
    /// The origin answers `404` or `410`: it has deleted the content, or hides it from the client.
    Missing,
    /// A registry lacks the content, and shows its repository to clients without credentials.
    Deleted,
}

impl OriginLapse {
    /// Interprets a status.
    pub fn from_status(status: StatusCode) -> Option<Self> {
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Some(Self::Refused),
            StatusCode::NOT_FOUND | StatusCode::GONE => Some(Self::Missing),
            _ => is_transient(status).then_some(Self::Outage),
        }
    }

    /// Whether the origin has neither allowed nor refused the client.
    pub fn is_undecided(self) -> bool {
        matches!(self, Self::Outage | Self::Slow)
    }
}

/// Whether the site's rules let every client read a pinned response. `is_public`: the origin showed
/// the content to clients without credentials when it was pinned, and has not refused such a client
/// since.
pub fn may_everybody_read(site: &Site, lapse: OriginLapse, is_public: bool) -> bool {
    match lapse {
        OriginLapse::Refused => false,
        _ if !site.origin_authorizes() => is_public,
        OriginLapse::Missing => false,
        OriginLapse::Deleted => is_public,
        OriginLapse::Outage | OriginLapse::Slow => {
            is_public && site.rights.unreachable != OutagePolicy::Refuse
        }
    }
}

/// For a registry's manifest or blob: the target that lists the first tag of its repository.
pub fn tags_target(policy: &RequestPolicy, target: &str) -> Option<String> {
    policy.scope.as_ref()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let repository = path.rsplitn(3, '/').nth(2)?;
    let separator = if query.is_empty() { "" } else { "&" };
    Some(format!("{repository}/tags/list?n=1{separator}{query}"))
}

/// For a registry's list of tags: the target of a manifest in its repository, which need not exist.
pub fn manifest_target(target: &str) -> Option<String> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let repository = path.strip_suffix("/tags/list")?;
    let selection = query.split('&').find(|parameter| parameter.starts_with("ns="));
    let query = selection.map(|parameter| format!("?{parameter}")).unwrap_or_default();
    Some(format!("{repository}/manifests/latest{query}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shoal_proto::Freshness;

    use super::*;
    use crate::headers_tests::headers;
    use crate::keys::key::object_key;
    use crate::message::hop;
    use crate::site::Sites;
    use crate::upstream::classify;

    const SECRET: [u8; 32] = [7; 32];

    fn site(more: &str) -> Arc<Site> {
        let text = format!(
            "name = \"a\"\nhosts = [\"*\"]\norigin = \"https://registry-1.docker.io\"\n\
             access = \"origin\"\n{more}"
        );
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    #[test]
    fn a_lookup_key_is_for_one_repository_of_one_registry() {
        let mirror = site("digests = true\nregistries = [\"docker.io\", \"other.test\"]");
        let lookup = |repository: &str, query: &str| {
            let target = format!("/v2/{repository}/blobs/sha256:{}{query}", "ab".repeat(32));
            let site = Arc::clone(&mirror).for_target(&target);
            let policy = classify(&site, &target, &HeaderMap::new());
            let key = object_key(&SECRET, &site, "edge", &target);
            lookup_key(&SECRET, &site, &policy, &key, "edge", &target)
        };
        assert_eq!(lookup("app", ""), lookup("app", "?ns=docker.io"));
        assert_ne!(lookup("app", ""), lookup("app", "?ns=other.test"));
        assert_ne!(lookup("app", ""), lookup("other", ""));
    }

    #[test]
    fn a_pinned_response_has_no_personal_header_and_no_forged_pin_header() {
        let sent =
            "etag: \"1\" | set-cookie: a=1 | x-account: ann | link: </ann> | shoal-pinned: own";
        let key = ObjectKey::new([1; 32]);
        let mark = PinHeader { body: Some((key, ObjectId::new([2; 32]), 9)) };
        let pinned = ObjectHead {
            key,
            site: "a".to_owned(),
            status: 200,
            headers: mark.add_to(&site(""), hop::to_stored(&headers(sent)), false),
            length: Some(0),
            chunk_size: 0,
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        };
        let (read, head) = PinHeader::split(&pinned).unwrap();
        assert_eq!((read, head.length), (mark, Some(9)));
        assert_eq!(head.headers, hop::to_stored(&headers("etag: \"1\"")));
    }

    #[test]
    fn a_repository_has_one_lookup_key_however_its_registry_is_selected() {
        let mirror = site("digests = true\nregistries = [\"docker.io\", \"other.test\"]");
        let lookup = |target: &str| {
            let site = Arc::clone(&mirror).for_target(target);
            let policy = classify(&site, target, &HeaderMap::new());
            let tags = tags_target(&policy, target).unwrap();
            lookup_key(&SECRET, &site, &policy, &ObjectKey::new([1; 32]), "edge", &tags)
        };
        let app = lookup("/v2/team/app/manifests/1");
        assert_eq!(app, lookup("/v2/team/app/manifests/2?ns=docker.io"));
        assert_ne!(app, lookup("/v2/team/app/manifests/1?ns=other.test"));
        assert_ne!(app, lookup("/v2/team/other/manifests/1"));
    }

    #[test]
    fn a_pin_has_no_more_readers_than_its_site_allows() {
        use OriginLapse::{Deleted, Missing, Outage, Refused, Slow};
        let served = |site: &Site, is_public| {
            let lapses = [Outage, Slow, Refused, Missing, Deleted].into_iter();
            lapses.filter(|it| may_everybody_read(site, *it, is_public)).collect::<Vec<_>>()
        };
        let refusing = site("");
        let public = site("rights.unreachable = \"public\"");
        assert_eq!(served(&public, true), [Outage, Slow, Deleted]);
        assert_eq!(served(&refusing, true), [Deleted]);
        assert_eq!(served(&public, false), []);
    }
}
