//! PURE. Extracts the content version from the origin's response to a client's own request, and
//! decides whether that client may get a stored response.
//!
//! Invariant: [`may_serve`] decides about all stored private bytes, and [`may_serve_unverified`] only
//! narrows it. A response that identifies no version grants nothing.
//!
//! Private content behind a redirect is stored under the redirect's target, since an entity-tag is
//! valid for one URL and each client may be led to its own file. A target with an unknown
//! signature parameter is never shared.

use http::header::{CACHE_CONTROL, IF_MATCH, VARY};
use http::{HeaderMap, StatusCode};
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::{Header, ObjectHead};

use super::claim::{AccessClaim, PermissionKey};
use super::headers;
use crate::caching::audience::ClientCredentials;
use crate::caching::conditional::demands_version;
use crate::caching::directives::ResponseDirectives;
use crate::caching::freshness::is_confirmed_per_use;
use crate::caching::version::ContentVersion;
use crate::caching::{downstream, vary};
use crate::config::rules::{CachingRules, TARGETED};
use crate::message::digest::{self, Sha256};
use crate::message::hop::{self, HeaderLookup};
use crate::message::resume::ResponseHead;
use crate::rewrite::follow::ContentSource;
use crate::upstream::RequestPolicy;

/// Whether two values are equal; `None` unless both are known.
fn equal<T: PartialEq>(one: Option<T>, other: Option<T>) -> Option<bool> {
    Some(one? == other?)
}

fn is_private(headers: &[Header]) -> bool {
    let rules = CachingRules { targeted: Vec::new(), ..CachingRules::default() };
    ResponseDirectives::from_headers(&hop::from_stored(headers), &rules).private
}

fn replace_header(headers: &mut Vec<Header>, name: &str, value: Vec<u8>) {
    headers.retain(|header| header.name != name);
    headers.push(Header { name: name.to_owned(), value: value.into() });
}

/// A client's permission, derived from the origin's final response to that client's own request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permission {
    pub(super) version: ContentVersion,
    source: ContentSource,
    /// The response headers that the same identity may get again.
    headers: Vec<Header>,
    /// The response's `Vary`.
    vary: Vec<Header>,
    /// The response was not a `304`.
    is_complete: bool,
    /// The origin gave it to a client with other analytics cookies.
    is_of_similar_client: bool,
    /// A purge after this position ends the permission. `None` for that of a record, which is purged itself.
    pub fence_position: Option<u64>,
}

/// When the origin gave a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermissionBasis {
    /// For this request.
    Current,
    /// Within `ttl.min_s`, to a client without credentials. It also suffices for content without a lifetime.
    Recent,
    /// Within `rights.remember_s`.
    Remembered,
    /// Earlier; the site accepts that while the origin is unavailable.
    Outage,
}

impl PermissionBasis {
    /// Whether a probe follows if the permission does not suffice.
    pub fn is_renewable(self) -> bool {
        matches!(self, Self::Recent | Self::Remembered)
    }
}

/// Whether a client may get a stored response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessDecision {
    /// The client may get the stored response.
    Serve,
    /// The origin must be probed: the cached permission does not suffice for this response.
    Probe,
    /// The origin served this client a different version.
    OtherBytes,
}

/// What identifies private content in its cache key, if the requested URL alone does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentLocator {
    /// The hash of the URL that a redirect led to.
    Redirect([u8; 32]),
    /// The digest that the origin named. The content is stored once for the request's `digest_group`.
    Digest(Sha256),
}

/// Decides whether a client with this permission may get the `stored` response. `locator` is the
/// locator under whose key the response was found.
pub fn may_serve(
    policy: &RequestPolicy,
    permission: &Permission,
    basis: PermissionBasis,
    stored: &ObjectHead,
    place: Option<ContentLocator>,
) -> AccessDecision {
    if permission.is_of_similar_client && permission.may_be_private(stored) {
        return AccessDecision::Probe;
    }
    let version = ContentVersion::from_stored(stored);
    let is_named = stored.status == StatusCode::OK
        && permission.locator(policy) == place
        && permission.covers(policy, &version)
        // Content with a digest in its URL is never replaced.
        && (policy.digest.is_some() || !policy.is_rewritten(stored, &permission.headers));
    // Content stored under its digest never expires, but the URL may now refer to another digest.
    let may_have_moved = matches!(place, Some(ContentLocator::Digest(_)))
        && !policy.digest_group.as_ref().is_some_and(|group| group.is_immutable);
    let needs_probe = may_have_moved || is_confirmed_per_use(&stored.freshness);
    match basis {
        PermissionBasis::Remembered if !is_named || needs_probe => AccessDecision::Probe,
        PermissionBasis::Recent if !is_named || may_have_moved => AccessDecision::Probe,
        _ if is_named => AccessDecision::Serve,
        _ => AccessDecision::OtherBytes,
    }
}

/// Like [`may_serve`], for a response that is still arriving. Its bytes have not been verified against
/// the digest in its URL yet, so they may be meant for another client.
pub fn may_serve_unverified(
    policy: &RequestPolicy,
    permission: &Permission,
    basis: PermissionBasis,
    arriving: &ObjectHead,
    place: Option<ContentLocator>,
) -> AccessDecision {
    let version = ContentVersion::from_stored(arriving);
    if policy.digest.is_none() || !permission.rules_out_unverified(policy, &version) {
        may_serve(policy, permission, basis, arriving, place)
    } else if basis.is_renewable() {
        AccessDecision::Probe
    } else {
        AccessDecision::OtherBytes
    }
}

impl Permission {
    /// Derives the permission from a final response; `sent` are the conditions of its request. Also
    /// returns the headers that are only for this request.
    pub fn from_response(
        response: ResponseHead<'_>,
        source: ContentSource,
        sent: &HeaderMap,
    ) -> (Self, Vec<Header>) {
        let is_complete = response.0 != StatusCode::NOT_MODIFIED;
        let (headers, once) = headers::split(response.1, is_complete);
        let vary = response.1.get_all(VARY).iter().map(|line| hop::stored((&VARY, line))).collect();
        (
            Self {
                version: ContentVersion::from_response(response, sent),
                source,
                headers,
                vary,
                is_complete,
                is_of_similar_client: false,
                fence_position: None,
            },
            once,
        )
    }

    /// Whether the content is `private`, or the permission's response has left out its `Cache-Control`.
    pub fn may_be_private(&self, stored: &ObjectHead) -> bool {
        is_private(&stored.headers)
            || (stored.value("cache-control").is_some()
                && self.headers.value("cache-control").is_none())
    }

    /// Whether the permission identifies the bytes of `stored`.
    fn covers(&self, policy: &RequestPolicy, stored: &ContentVersion) -> bool {
        let own = &self.version;
        let same_length = equal(own.length, stored.length);
        let same_digest = equal(own.digest, policy.digest.or(stored.digest));
        let same_tag = equal(own.tag.as_ref(), stored.tag.as_ref());
        if same_length == Some(false)
            || same_digest == Some(false)
            || (own.is_html && !stored.is_html)
        {
            return false;
        }
        // After a redirect, tag and digest may be those of the redirect, and the body a login page.
        let is_vouched = self.source == ContentSource::Requested
            || (same_length == Some(true) && own.is_html == stored.is_html);
        if policy.digest.is_some() {
            // The stored bytes were verified against the digest in the URL.
            let by_length = same_length == Some(true) && !own.is_html;
            // An entity-tag means nothing at another URL.
            let by_tag = same_tag == Some(true) && policy.shared_digest.is_none();
            return by_length || ((same_digest == Some(true) || by_tag) && is_vouched);
        }
        // Content behind a redirect is stored under a key derived from the redirect's target.
        let is_vouched =
            is_vouched || matches!(self.locator(policy), Some(ContentLocator::Redirect(_)));
        same_digest.or(same_tag) == Some(true) && is_vouched
    }

    /// Whether unverified bytes have another entity-tag than the permitted ones. Readers get the bytes
    /// before they are verified, and only a registry guarantees the digest.
    fn rules_out_unverified(&self, policy: &RequestPolicy, arriving: &ContentVersion) -> bool {
        equal(arriving.tag.as_ref(), self.version.tag.as_ref()) == Some(false)
            && policy.shared_digest.is_none()
    }

    /// Whether the permission could cover any stored response.
    pub fn covers_any(&self, policy: &RequestPolicy) -> bool {
        self.covers(policy, &self.version)
    }

    /// Whether the response may be the `earlier` content or a newer version of it, rather than a
    /// login page.
    pub fn may_be_content(&self, policy: &RequestPolicy, earlier: &ContentVersion) -> bool {
        if policy.digest.is_some() {
            self.covers(policy, earlier)
        } else if earlier.is_named() {
            // Browsers also show a page that has no type.
            let has_lost_type =
                self.source.target().is_some() && earlier.has_type && !self.version.has_type;
            self.covers_any(policy) && (earlier.is_html || !self.version.is_html) && !has_lost_type
        } else {
            self.headers.is_json() || policy.is_hidden_listing(StatusCode::OK, &self.headers)
        }
    }

    /// Whether a response that was fetched with other credentials has the bytes that the permission
    /// names; `sent` are the conditions of its request.
    pub fn covers_response(
        &self,
        policy: &RequestPolicy,
        response: ResponseHead<'_>,
        sent: &HeaderMap,
    ) -> bool {
        if !matches!(response.0.as_u16(), 200 | 206 | 304) {
            return false;
        }
        // Content with a digest is verified while it arrives.
        let is_verified =
            policy.digest.is_some() && response.0 == StatusCode::OK && response.2.is_none();
        let version = ContentVersion::from_response(response, sent);
        if version.is_html && self.is_complete && !self.version.is_html {
            return false;
        }
        if self.rules_out_unverified(policy, &version) {
            return false;
        }
        let same_tag = equal(version.tag.as_ref(), self.version.tag.as_ref());
        let length = version.length.or(if is_verified { self.version.length } else { None });
        let not_modified = response.0 == StatusCode::NOT_MODIFIED;
        self.covers(policy, &ContentVersion { length, ..version })
            || (not_modified && same_tag == Some(true))
    }

    /// Adds an `If-Match` to the conditions of a request with other credentials, so that the origin sends
    /// only the named bytes. A registry's digest in the URL does the same.
    pub fn restrict(&self, policy: &RequestPolicy, conditions: &mut HeaderMap) {
        let tag = self.headers.iter().find(|it| it.name == "etag" && it.value.starts_with(b"\""));
        let is_free = !demands_version(conditions);
        if let Some(tag) = tag
            && is_free
            && policy.shared_digest.is_none()
        {
            hop::set(conditions, IF_MATCH, &tag.value);
        }
    }

    /// The locator of the content that the origin served to the client.
    pub fn locator(&self, policy: &RequestPolicy) -> Option<ContentLocator> {
        self.source.locator(policy, &self.headers)
    }

    /// The key of the client's permission for the variant that `request` selects; `None` if the response
    /// does not vary, or names no version.
    pub fn find_variant_key(
        &self,
        claim: &AccessClaim,
        request: &HeaderMap,
    ) -> Option<PermissionKey> {
        let mark = vary::find_mark(&self.vary, &claim.own, request)?;
        self.version.is_named().then(|| mark.into())
    }

    /// A hash of the variant that `request` selects, which is the same for all clients; `None` without `Vary`.
    pub fn hash_variant(&self, secret: &[u8; 32], request: &HeaderMap) -> Option<[u8; 32]> {
        vary::find_mark(&self.vary, secret, request).map(Into::into)
    }

    /// A hash of the version, if it is small.
    pub fn hash_small_version(&self) -> Option<[u8; 32]> {
        let is_small = self
            .version
            .length
            .map_or(self.version.is_html || !self.is_complete, |it| it <= SMALL_OBJECT_BYTES_MAX);
        let tag = self.version.tag.as_ref()?;
        is_small.then(|| blake3::hash(tag).into())
    }

    /// Whether the response proves a permission for the whole scope. A login page states no digest.
    pub fn proves_scope(&self) -> bool {
        self.version.digest.is_some()
            && !self.version.is_html
            && self.source == ContentSource::Requested
    }

    /// The same permission for other readers of its scope, without this client's own headers;
    /// `None` if the response may not be the content, for example a login page.
    pub fn for_readers(&self, policy: &RequestPolicy) -> Option<Self> {
        let headers = self.headers.iter().filter(|header| headers::is_for_readers(header));
        let is_content = self.covers_any(policy) && !self.version.is_html;
        is_content.then(|| Self { headers: headers.cloned().collect(), ..self.clone() })
    }

    /// The same permission for clients with other analytics cookies; `None` if the response is `private`.
    pub fn for_similar_clients(&self) -> Option<Self> {
        (!is_private(&self.headers)).then(|| Self { is_of_similar_client: true, ..self.clone() })
    }

    /// The digest that the response states for its content.
    pub fn digest(&self) -> Option<Sha256> {
        self.version.digest
    }

    /// Where the response came from.
    pub fn source(&self) -> ContentSource {
        self.source
    }

    /// The length of the whole body, if the response had all headers of a response to `HEAD`.
    pub fn described_length(&self) -> Option<u64> {
        if self.is_complete { self.version.length } else { None }
    }

    /// The size of the cached headers, in bytes.
    pub fn header_bytes(&self) -> usize {
        self.headers
            .iter()
            .chain(&self.vary)
            .map(|header| header.name.len() + header.value.len())
            .sum()
    }

    /// The head with which the client gets `stored`. `once` are the headers for this one request.
    pub fn head(
        &self,
        policy: &RequestPolicy,
        stored: &ObjectHead,
        once: Vec<Header>,
    ) -> ObjectHead {
        let own = [self.headers.clone(), once].concat();
        ObjectHead {
            status: policy.client_status(stored.status, stored),
            headers: headers::combine(policy, &stored.headers, own, self.is_complete),
            ..stored.clone()
        }
    }

    /// Keeps other caches from sharing a [`Self::head`] more widely than the origin's response to this
    /// client. The stored `Vary` and lifetime were for the first reader, whose `Authorization` may have been
    /// their only protection.
    pub fn limit_sharing(&self, credentials: &ClientCredentials, head: &mut ObjectHead) {
        for own in &self.vary {
            let merged = vary::merge_vary(&head.headers, &own.value);
            replace_header(&mut head.headers, "vary", merged);
        }
        let is_targeted = |it: &Header| TARGETED.contains(&it.name.as_str());
        let is_lifetime = |it: &Header| {
            is_targeted(it) || matches!(it.name.as_str(), "cache-control" | "expires")
        };
        if credentials.is_empty()
            || credentials.has_authorization()
            || !headers::has_login_mark(&head.headers)
        {
            return;
        }
        let is_inherited =
            head.headers.iter().any(is_lifetime) && !self.headers.iter().any(is_lifetime);
        // These override `Cache-Control`.
        head.headers.retain(|it| {
            !is_targeted(it) || self.headers.contains(it) || downstream::is_restriction(&it.value)
        });
        if is_inherited && !is_private(&head.headers) {
            let inherited = hop::from_stored(&head.headers);
            let kept = hop::members(&inherited, &CACHE_CONTROL)
                .filter(|it| !it.eq_ignore_ascii_case(b"public"));
            let directives: Vec<_> = kept.chain([&b"private"[..]]).collect();
            let control = directives.join(&b", "[..]);
            replace_header(&mut head.headers, "cache-control", control);
        }
    }
}

impl ContentSource {
    /// The locator of content from this source with the headers `head`.
    pub fn locator(
        self,
        policy: &RequestPolicy,
        head: &impl HeaderLookup,
    ) -> Option<ContentLocator> {
        match self {
            _ if policy.digest.is_some() => None,
            Self::Redirected(target) => Some(ContentLocator::Redirect(target.place)),
            Self::Requested | Self::Linked => {
                policy.digest_group.as_ref().and(digest::linked(head)).map(ContentLocator::Digest)
            }
        }
    }
}

#[cfg(test)]
#[path = "permission_tests.rs"]
mod tests;
