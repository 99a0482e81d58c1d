//! Builds the head of an origin request.
//!
//! Invariants: an origin receives `Host` as its site configures it, no hop-by-hop headers
//! except those added here, and nothing that identifies the client unless the site asks for it.
//!
//! Decided: Shoal adds no `Via`, against RFC 9110 section 7.6.3. By default, nginx and IIS compress
//! nothing for a request with that header. `CDN-Loop` detects loops instead.
//!
//! Such origins often send no `Vary` either, so Shoal adds `Vary: Accept-Encoding`. A page that was
//! first fetched without gzip is then fetched again for browsers.

use http::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, HOST, TE, TRAILER, TRANSFER_ENCODING,
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use shoal_base::trace;
use shoal_http::caching::surrogate;
use shoal_http::config::client_features::accepts_trailers;
use shoal_http::message::hop;
use shoal_http::rewrite::links;
use shoal_http::site::{HostHeader, Site};
use shoal_http::uri::raw_target::RawTargetMark;
use shoal_message::RequestBody;

use crate::{Destination, OriginRequest, Result};

/// Tells the origin that it may send `Surrogate-Control`.
const SURROGATE_CAPABILITY: HeaderName = HeaderName::from_static("surrogate-capability");

/// Which connections a request may take. A head without this extension may take any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reuse {
    Pooled,
    Fresh,
}

/// The extension of a head that is not for content, and so costs the site's origin nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Uncounted;

impl Reuse {
    pub(crate) fn from_head(head: &Request<()>) -> Self {
        head.extensions().get().copied().unwrap_or(Self::Pooled)
    }
}

impl OriginRequest {
    /// Whether this node requests gzip for itself, and decodes the response.
    pub(crate) fn requests_gzip(&self, site: &Site) -> bool {
        links::requests_gzip(site, &self.method, &self.target, &self.headers)
    }
}

/// Builds the request head; the connection adds only `Content-Length`.
///
/// A target that is not a valid URI is encoded with `mark`, and must be sent on a connection that
/// decodes it again.
pub(crate) fn build_head(
    mark: &RawTargetMark,
    to: Destination<'_>,
    request: &OriginRequest,
    body: Option<&RequestBody>,
) -> Result<Request<()>> {
    let Destination { site, origin } = to;
    let unusable =
        |error: http::Error| to.unreachable(format!("the request cannot be sent: {error}"));
    let target = site.sent_target(&request.target);
    let hidden = mark.encode(target.as_bytes());
    let uri = Uri::builder()
        .scheme(origin.scheme.clone())
        .authority(origin.authority.clone())
        .path_and_query(hidden.as_deref().unwrap_or(&target));
    let host = match site.host_header() {
        HostHeader::Origin => HeaderValue::from_str(site.own_host(origin)),
        HostHeader::Client => HeaderValue::from_str(&site.host_for(&request.client_authority)),
    };
    let mut headers = hop::pass_headers(&request.headers);
    site.forwarded.restore(&request.headers, &mut headers);
    site.request_headers.apply(&mut headers);
    if links::rewrites_documents(site) {
        // Links are rewritten in decoded documents, and this node decodes only gzip.
        let coding = if request.requests_gzip(site) { "gzip" } else { "identity" };
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(coding));
    }
    headers.insert(HOST, host.map_err(|error| unusable(error.into()))?);
    if site.rules.is_surrogate() {
        append_member(&mut headers, SURROGATE_CAPABILITY, surrogate::CAPABILITY);
    }
    match body {
        // Some signatures cover the client's `Content-Length: 0`.
        None => {
            let zero = request.headers.get(CONTENT_LENGTH).filter(|length| *length == "0");
            headers.extend(zero.map(|zero| (CONTENT_LENGTH, zero.clone())));
        }
        Some(body) if body.length.is_none() => {
            // Otherwise hyper sends no body for a GET of unknown length. HTTP/2 removes the header
            // again.
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            headers.extend(request.headers.get(TRAILER).map(|names| (TRAILER, names.clone())));
        }
        Some(_) => {}
    }
    if accepts_trailers(&request.headers) {
        headers.insert(TE, HeaderValue::from_static("trailers"));
        // RFC 9110 section 10.1.4. HTTP/2 has no such header, and drops it again.
        headers.insert(CONNECTION, HeaderValue::from_static("te"));
    }
    if let Some(trace) = trace::current() {
        trace.write(&mut headers);
    }
    let mut head = Request::new(());
    if let Some(sender) = request.sender {
        head.extensions_mut().insert(sender);
    }
    if request.needs_new_connection {
        head.extensions_mut().insert(Reuse::Fresh);
    }
    *head.method_mut() = request.method.clone();
    *head.uri_mut() = uri.build().map_err(unusable)?;
    *head.headers_mut() = headers;
    Ok(head)
}

/// Appends a member to a list header: the last member is the closest to the recipient (RFC 9211
/// section 2, RFC 9110 section 7.6.3).
pub fn append_member(headers: &mut HeaderMap, name: HeaderName, member: &str) {
    let lines = headers.get_all(&name).iter().map(HeaderValue::as_bytes);
    let list: Vec<&[u8]> = lines.chain([member.as_bytes()]).collect();
    let list = list.join(&b", "[..]);
    hop::set(headers, name, list);
}
