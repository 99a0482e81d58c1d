//! PURE. What the origin's answer to a client's own request names, and whether that client may get a
//! stored response.
//!
//! Invariant: [`may_serve`] is the only decision about stored private bytes. An answer that names no
//! version confirms nothing.

use http::header::{IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use http::{HeaderMap, HeaderValue, StatusCode};
use shoal_proto::{Header, ObjectHead};

use super::headers;
use crate::digest::{self, Sha256};
use crate::follow::ContentSource;
use crate::freshness::is_confirmed_per_use;
use crate::hop::{self, HeaderLookup};
use crate::parts;
use crate::resume::ResponseHead;
use crate::upstream::RequestPolicy;

/// What a response says about the identity of its bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The strong entity-tag, without its quotes: some servers send none.
    tag: Option<Vec<u8>>,
    digest: Option<Sha256>,
    /// The length of the whole body.
    length: Option<u64>,
    /// It is HTML, as login pages are.
    is_page: bool,
}

fn strong_tag(value: &[u8]) -> Option<Vec<u8>> {
    let opaque = value.strip_prefix(b"\"").and_then(|tag| tag.strip_suffix(b"\"")).unwrap_or(value);
    let is_one = !opaque.is_empty() && !opaque.contains(&b'"') && opaque != b"*";
    (is_one && !value.starts_with(b"W/")).then(|| opaque.to_vec())
}

/// Whether two values are equal; `None` unless both are known.
fn equal<T: PartialEq>(one: Option<T>, other: Option<T>) -> Option<bool> {
    Some(one? == other?)
}

impl Version {
    fn new(head: &impl HeaderLookup, length: Option<u64>) -> Self {
        let kind = head.value("content-type").unwrap_or_default().to_ascii_lowercase();
        Self {
            tag: head.value("etag").and_then(strong_tag),
            digest: digest::stated(head).first().copied(),
            length,
            is_page: kind.starts_with(b"text/html"),
        }
    }

    /// Whether a response with these headers names its bytes.
    pub fn is_named_in(headers: &HeaderMap) -> bool {
        let version = Self::new(headers, None);
        version.tag.is_some() || version.digest.is_some()
    }

    /// The version that an answer names; `sent` are the conditions of its request.
    fn from_answer((status, headers, length): ResponseHead<'_>, sent: &HeaderMap) -> Self {
        match status {
            StatusCode::OK => Self::new(headers, length),
            StatusCode::PARTIAL_CONTENT => parts::received(headers, length)
                .map_or_else(Self::default, |(_, total)| Self::new(headers, Some(total))),
            // A registry repeats the digest of the request in a `304`, without looking.
            StatusCode::NOT_MODIFIED => {
                let only_tag =
                    sent.get(IF_NONE_MATCH).filter(|_| !sent.contains_key(IF_MODIFIED_SINCE));
                let tag = headers.value("etag").or(only_tag.map(HeaderValue::as_bytes));
                let tag = tag.and_then(strong_tag).filter(|tag| !tag.starts_with(b"sha256:"));
                Self { tag, ..Self::default() }
            }
            _ => Self::default(),
        }
    }
}

/// What the origin has shown to one client: its final answer to that client's own request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permission {
    version: Version,
    source: ContentSource,
    /// The headers of the answer that the same identity may get again.
    headers: Vec<Header>,
    /// The answer was not a `304`.
    is_complete: bool,
}

/// When the origin gave a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// For this request.
    Current,
    /// Within `rights.remember_s`.
    Remembered,
    /// Earlier, and the site lets that count while the origin cannot decide.
    Outage,
}

/// Whether a client may get a stored response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It may.
    Serve,
    /// Only the origin can say: the permission is too old for this response.
    Probe,
    /// The origin has shown other bytes to this client.
    OtherBytes,
}

/// What identifies private content in its cache key, if the requested URL alone does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentPlace {
    /// The hash of the URL that a redirect led to.
    Redirect([u8; 32]),
    /// The digest that the origin named. The content is stored once for the request's `digest_group`.
    Digest(Sha256),
}

/// Decides whether a client with this permission may get the `stored` response. `place` is the place
/// under whose key it was found.
pub fn may_serve(
    policy: &RequestPolicy,
    (permission, basis): (&Permission, Basis),
    (stored, place): (&ObjectHead, Option<ContentPlace>),
) -> Decision {
    let version = Version::new(stored, parts::total(stored).or(stored.length));
    let is_named = stored.status == StatusCode::OK
        && permission.place(policy) == place
        && permission.names(policy, &version)
        // Content with a digest in its URL is never replaced.
        && (policy.digest.is_some() || !policy.is_rewritten(stored, &permission.headers));
    // Content under its digest never expires, but the URL may stand for another digest by now.
    let may_have_moved = matches!(place, Some(ContentPlace::Digest(_)))
        && !policy.digest_group.as_ref().is_some_and(|group| group.is_immutable);
    let needs_probe = may_have_moved || is_confirmed_per_use(&stored.freshness);
    match basis {
        Basis::Remembered if !is_named || needs_probe => Decision::Probe,
        _ if is_named => Decision::Serve,
        _ => Decision::OtherBytes,
    }
}

impl Permission {
    /// Reads a final answer; `sent` are the conditions of its request. Also returns the headers that are
    /// for this one request.
    pub fn from_answer(
        answer: ResponseHead<'_>,
        source: ContentSource,
        sent: &HeaderMap,
    ) -> (Self, Vec<Header>) {
        let is_complete = answer.0 != StatusCode::NOT_MODIFIED;
        let (headers, once) = headers::split(answer.1, is_complete);
        (Self { version: Version::from_answer(answer, sent), source, headers, is_complete }, once)
    }

    /// Whether the permission names the bytes of `stored`.
    fn names(&self, policy: &RequestPolicy, stored: &Version) -> bool {
        let own = &self.version;
        let same_length = equal(own.length, stored.length);
        let same_digest = equal(own.digest, policy.digest.or(stored.digest));
        let same_tag = equal(own.tag.as_ref(), stored.tag.as_ref());
        if same_length == Some(false)
            || same_digest == Some(false)
            || (own.is_page && !stored.is_page)
        {
            return false;
        }
        // After a redirect, tag and digest may be those of the redirect, and the body a login page.
        let is_vouched = self.source == ContentSource::Requested
            || (same_length == Some(true) && own.is_page == stored.is_page);
        if policy.digest.is_some() {
            // The stored bytes were verified against the digest in the URL.
            let by_length = same_length == Some(true) && !own.is_page;
            // An entity-tag means nothing at another URL.
            let by_tag = same_tag == Some(true) && policy.shared_digest.is_none();
            return by_length || ((same_digest == Some(true) || by_tag) && is_vouched);
        }
        // Content behind a redirect is stored under the key of its place.
        let is_vouched =
            is_vouched || matches!(self.place(policy), Some(ContentPlace::Redirect(_)));
        same_digest.or(same_tag) == Some(true) && is_vouched
    }

    /// Whether the permission could open any stored response.
    pub fn names_any(&self, policy: &RequestPolicy) -> bool {
        self.names(policy, &self.version)
    }

    /// Whether a response that was fetched with other credentials has the bytes that the permission
    /// names; `sent` are the conditions of its request.
    pub fn names_answer(
        &self,
        policy: &RequestPolicy,
        answer: ResponseHead<'_>,
        sent: &HeaderMap,
    ) -> bool {
        if !matches!(answer.0.as_u16(), 200 | 206 | 304) {
            return false;
        }
        // Content with a digest is verified while it arrives.
        let is_verified =
            policy.digest.is_some() && answer.0 == StatusCode::OK && answer.2.is_none();
        let version = Version::from_answer(answer, sent);
        if version.is_page && self.is_complete && !self.version.is_page {
            return false;
        }
        let same_tag = equal(version.tag.as_ref(), self.version.tag.as_ref());
        // Readers get the bytes before they are verified, and only a registry guarantees the digest.
        if same_tag == Some(false) && policy.shared_digest.is_none() {
            return false;
        }
        let length = version.length.or(self.version.length.filter(|_| is_verified));
        let not_modified = answer.0 == StatusCode::NOT_MODIFIED;
        self.names(policy, &Version { length, ..version })
            || (not_modified && same_tag == Some(true))
    }

    /// Adds an `If-Match` to the conditions of a request with other credentials, so that the origin sends
    /// only the named bytes. A registry's digest in the URL does the same.
    pub fn restrict(&self, policy: &RequestPolicy, conditions: &mut HeaderMap) {
        let tag = self.headers.iter().find(|it| it.name == "etag" && it.value.starts_with(b"\""));
        let is_free =
            !conditions.contains_key(IF_MATCH) && !conditions.contains_key(IF_UNMODIFIED_SINCE);
        if let Some(tag) = tag.filter(|_| is_free && policy.shared_digest.is_none()) {
            hop::set(conditions, IF_MATCH, &tag.value);
        }
    }

    /// The place of the content that the client was shown.
    pub fn place(&self, policy: &RequestPolicy) -> Option<ContentPlace> {
        self.source.place(policy, &self.headers)
    }

    /// Whether the answer proves a right to the whole scope. A login page states no digest.
    pub fn proves_scope(&self) -> bool {
        self.version.digest.is_some()
            && !self.version.is_page
            && self.source == ContentSource::Requested
    }

    /// The same permission for other readers of its scope, without what was made for this client;
    /// `None` if the answer may be no content at all.
    pub fn for_readers(&self, policy: &RequestPolicy) -> Option<Self> {
        let headers = self.headers.iter().filter(|header| headers::is_for_readers(header));
        let is_content = self.names_any(policy) && !self.version.is_page;
        is_content.then(|| Self { headers: headers.cloned().collect(), ..self.clone() })
    }

    /// Where the answer came from.
    pub fn source(&self) -> ContentSource {
        self.source
    }

    /// The length of the whole body, if the answer had all headers of a response to `HEAD`.
    pub fn described_length(&self) -> Option<u64> {
        self.version.length.filter(|_| self.is_complete)
    }

    /// The bytes of headers that remembering the permission takes.
    pub fn header_bytes(&self) -> usize {
        self.headers.iter().map(|header| header.name.len() + header.value.len()).sum()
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
}

impl ContentSource {
    /// The place of content from this source with the headers `head`.
    pub fn place(self, policy: &RequestPolicy, head: &impl HeaderLookup) -> Option<ContentPlace> {
        match self {
            _ if policy.digest.is_some() => None,
            Self::Redirected(place) => Some(ContentPlace::Redirect(place)),
            Self::Requested | Self::Linked => {
                policy.digest_group.as_ref().and(digest::linked(head)).map(ContentPlace::Digest)
            }
        }
    }
}

#[cfg(test)]
#[path = "permission_tests.rs"]
mod tests;
