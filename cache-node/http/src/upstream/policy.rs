//! PURE. How the edge and the read path treat a request, in terms that fit every kind of upstream.

use std::time::Duration;

use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::message::digest::{Sha256, UrlDigest};
use crate::message::hop::HeaderLookup;
use crate::site::Site;
use crate::uri::resource::ResourceKind;

/// How long a fill without readers waits for the next reader.
pub(super) const READER_WAIT: Duration = Duration::from_secs(2);
/// The same for content with a digest in its URL. Clients such as containerd resume interrupted
/// downloads.
pub(super) const DIGEST_READER_WAIT: Duration = Duration::from_secs(30);

/// Changes requests to an upstream, and its responses before they are stored.
pub trait Adapter: Sync + std::fmt::Debug {
    /// Prepares the headers of a request for `target`.
    fn prepare(&self, target: &str, headers: &mut HeaderMap);

    /// Adapts the head of a response. Returns the members to remove from its JSON body.
    fn adapt(
        &self,
        request: AdaptedRequest<'_>,
        status: StatusCode,
        headers: &mut HeaderMap,
    ) -> &'static [&'static str];
}

/// What an [`Adapter`] knows of the request that a response answers.
#[derive(Clone, Copy, Debug)]
pub struct AdaptedRequest<'a> {
    /// The site.
    pub site: &'a Site,
    /// Path and query.
    pub target: &'a str,
    /// Nothing in the request identifies the client.
    pub is_anonymous: bool,
}

/// The cheapest request that the upstream authorises like a `GET`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbeMethod {
    /// A `GET` for one byte.
    #[default]
    Range,
    /// `HEAD`. The upstream may count every `GET`.
    Head,
    /// `HEAD`, and a `GET` for one byte if that is refused.
    HeadThenRange,
}

/// Which conditions and ranges may be sent with the client's credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AllowedConditions {
    /// Any.
    #[default]
    Free,
    /// The client's signature covers those that it sent. Others may be added.
    Signed,
    /// The URL names a slice of an object, which the upstream sends with `206`. Conditions may be added,
    /// but no range.
    Slice,
    /// Only the unchanged request is valid.
    Fixed,
}

/// URLs that share all content for which their responses name the same digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestGroup {
    /// The path that the URLs have in common.
    pub prefix: String,
    /// Whether the requested URL always stands for the same digest.
    pub is_immutable: bool,
}

/// How the edge and the read path treat one request.
#[derive(Clone, Debug)]
pub struct RequestPolicy {
    /// What the URL stands for.
    pub resource: ResourceKind,
    /// The target whose token the request needs, if the origin has redirected it from there to a path that
    /// its protocol does not define.
    pub redirected_from: Option<String>,
    /// The digest that the URL names. Such content is filled whole, and verified.
    pub digest: Option<Sha256>,
    /// The digest that replaces the URL in the cache key.
    pub shared_digest: Option<UrlDigest>,
    /// The URLs with which content is shared if the response names its digest.
    pub digest_group: Option<DigestGroup>,
    /// The response headers that change when an object is written again. With the same bytes it keeps its
    /// entity-tag, but may have other metadata.
    pub write_headers: &'static [&'static str],
    /// Whether bodies are verified against the digests in their headers.
    pub verifies_headers: bool,
    /// How the client's permission is probed at the origin.
    pub probe: ProbeMethod,
    /// The set of URLs for which the upstream grants access together, and which have the same
    /// content for all authorised readers.
    pub scope: Option<String>,
    /// The client has signed its request, for one method and one URL.
    pub is_signed: bool,
    /// Which conditions and ranges may be sent.
    pub conditions: AllowedConditions,
    /// Whether all content has an entity-tag, so that an API document without one must be a
    /// listing.
    pub tags_all_content: bool,
    /// How long a fill without readers waits for the next reader.
    pub reader_wait: Duration,
    /// The client contacts the upstream itself after an error, so it must not wait long here.
    pub client_has_fallback: bool,
    /// The client continues without a response, but waits long for one.
    pub is_optional: bool,
    /// A guest's `HEAD` is fetched by `GET`, so that its response is stored for outages.
    pub fills_for_head: bool,
    /// The same, but only after the origin has answered the `HEAD` with `404`.
    pub fills_for_missing_head: bool,
    /// Clients send their token also for public content, and can use a guest's response instead.
    pub has_optional_token: bool,
    /// Changes the request and its response.
    pub adapter: Option<&'static dyn Adapter>,
}

impl Default for RequestPolicy {
    fn default() -> Self {
        Self {
            resource: ResourceKind::Content,
            redirected_from: None,
            digest: None,
            shared_digest: None,
            digest_group: None,
            write_headers: &[],
            verifies_headers: false,
            probe: ProbeMethod::Range,
            scope: None,
            is_signed: false,
            conditions: AllowedConditions::Free,
            tags_all_content: false,
            reader_wait: READER_WAIT,
            client_has_fallback: false,
            is_optional: false,
            fills_for_head: false,
            fills_for_missing_head: false,
            has_optional_token: false,
            adapter: None,
        }
    }
}

impl RequestPolicy {
    /// Prepares the headers of the request for the upstream.
    pub fn prepare(&self, target: &str, headers: &mut HeaderMap) {
        if self.digest.is_some() {
            // The digest is that of the content without an encoding.
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        if let Some(adapter) = self.adapter {
            adapter.prepare(target, headers);
        }
    }

    /// Whether `response` shows that the object was written again since `stored` was fetched.
    pub fn is_rewritten(&self, stored: &impl HeaderLookup, response: &impl HeaderLookup) -> bool {
        let differs = |name: &&str| Some(stored.value(name)? != response.value(name)?);
        self.write_headers.iter().any(|name| differs(name) == Some(true))
    }

    /// The status with which a client gets a response. A slice is stored as a whole object, with `200`.
    pub fn client_status(&self, status: u16, head: &impl HeaderLookup) -> u16 {
        let is_slice =
            self.conditions == AllowedConditions::Slice && head.value("content-range").is_some();
        if is_slice && status == 200 { 206 } else { status }
    }
}
