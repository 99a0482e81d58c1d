//! Composes responses: the headers of the stored or forwarded response, `Age`, `Via`,
//! `Cache-Status` (RFC 9211), and the responses created here (`304`, `412`, `416`, errors).
//!
//! Invariants: `Date`, `Expires` and unknown headers are sent as the origin sent them, hop-by-hop
//! headers never. `Content-Length` is sent if and only if the length is known.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{
    AGE, ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, DATE, RANGE,
    RETRY_AFTER, TRAILER, VIA,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version};
use shoal_base::clock;
use shoal_base::metrics::{ResponseSource, StaleReason};
use shoal_base::trace::REQUEST_ID;
use shoal_http::caching::compression::is_range_ambiguous;
use shoal_http::caching::conditional::{self, Preconditions};
use shoal_http::caching::downstream::reset_stale_mark;
use shoal_http::caching::origin_compression::allows_range;
use shoal_http::config::client_features::accepts_trailers;
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::diagnosis::causes::SiteCause;
use shoal_http::message::chain::ChainId;
use shoal_http::message::hop::{self, HeaderLookup};
use shoal_http::message::range::{self, RangeSelection};
use shoal_http::message::store_headers;
use shoal_http::site::Site;
use shoal_http::upstream;
use shoal_message::{OriginError, OriginResponse};
use shoal_objects::{FetchError, Fetched, FetchedObject, Lookup};
use shoal_proto::ObjectHead;
use shoal_store::Hit;
use shoal_upstream::append_member;

use super::body::ClientBody;
use super::cache_status::cache_status;
use super::{causes, filters, multipart};
use crate::request::client_request::ClientRequest;

pub(crate) const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

/// A response and its labels for metrics.
pub(crate) struct Reply {
    pub(crate) response: Response<ClientBody>,
    pub(crate) tier: ResponseSource,
    /// Whether this is a locally generated 5xx error.
    pub(crate) failed: bool,
    /// Why the response is stale, if it is.
    pub(crate) stale: Option<StaleReason>,
    /// The reason given in a locally generated response.
    pub(crate) detail: Option<&'static str>,
    /// Why it loops, fails or saves nothing, where its status does not show that.
    pub(crate) cause: Option<&'static SiteCause>,
    /// The site of the request; `None` if no site serves it.
    pub(crate) site: Option<Arc<Site>>,
}

/// Why a request was forwarded to the origin (RFC 9211 section 2.2).
pub(crate) type ForwardReason = &'static str;

impl Reply {
    fn new(status: StatusCode, headers: HeaderMap, body: ClientBody, tier: ResponseSource) -> Self {
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Self { response, tier, failed: false, stale: None, detail: None, cause: None, site: None }
    }

    /// Sets the site of the request, and applies its filters to the head.
    pub(crate) fn filtered(mut self, site: Arc<Site>, front: ClientEndpoint<'_>) -> Self {
        self.describe_error(&site);
        filters::edit(&site, front, self.response.status(), self.response.headers_mut());
        Self { site: Some(site), ..self }
    }

    /// Replaces the text of a locally generated error with the JSON that the site's clients expect,
    /// or else with the site's error page.
    pub(crate) fn describe_error(&mut self, site: &Site) {
        let status = self.response.status();
        let Some(detail) = self.detail else { return };
        let json =
            upstream::describe_error(site, status, detail).map(|it| (it, "application/json"));
        let page = || Some((site.find_error_page(status)?.to_owned(), "text/html; charset=utf-8"));
        let Some((document, content_type)) = json.or_else(page) else { return };
        let headers = self.response.headers_mut();
        headers.insert(CONTENT_LENGTH, HeaderValue::from(document.len()));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        *self.response.body_mut() = ClientBody::whole(document);
    }

    /// Replaces `detail=pass`, which suggests that a URL cannot be shared, in the response to a `HEAD`.
    pub(crate) fn mark_as_cacheable(&mut self) {
        let headers = self.response.headers_mut();
        let start = headers.get(CACHE_STATUS).and_then(|it| it.as_bytes().strip_suffix(b"pass"));
        let Some(mut value) = start.map(<[u8]>::to_vec) else { return };
        value.extend_from_slice(b"\"cacheable by GET\"");
        hop::set(headers, CACHE_STATUS, value);
    }

    /// Refuses a request without a lookup or a request to the origin.
    pub(crate) fn refused(status: StatusCode, detail: &'static str) -> Self {
        Self::local(status, &format!("detail=\"{detail}\""), detail)
    }

    /// Refuses a method that the site does not allow.
    pub(crate) fn not_allowed(methods: &[Method]) -> Self {
        let mut reply = Self::refused(StatusCode::METHOD_NOT_ALLOWED, "method");
        let names: Vec<_> = methods.iter().map(Method::as_str).collect();
        insert(reply.response.headers_mut(), ALLOW, &names.join(", "));
        reply
    }

    /// The response after the origin has switched protocols.
    pub(crate) fn switched(mut headers: HeaderMap) -> Self {
        let cache_status = "shoal; fwd=bypass; fwd-status=101; detail=tunnel";
        append_member(&mut headers, CACHE_STATUS, cache_status);
        Self::new(
            StatusCode::SWITCHING_PROTOCOLS,
            headers,
            ClientBody::empty(),
            ResponseSource::Pass,
        )
    }

    /// The answer to a health check.
    pub(crate) fn health(is_ready: bool) -> Self {
        let (status, detail) = if is_ready {
            (StatusCode::OK, "ready")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready")
        };
        // Not a failed request, whatever the status.
        Self { failed: false, ..Self::local(status, "detail=health", detail) }
    }

    /// The error response for a request that neither the cache nor the origin could serve.
    pub(crate) fn failed(site: &Site, error: &FetchError, forwarded: ForwardReason) -> Self {
        // An overloaded node has no time for a line per request.
        if !error.is_declined() && !error.is_overload() {
            tracing::info!(site = site.name(), %error, "a request failed");
        }
        let (status, detail) = match error {
            FetchError::NotCached
            | FetchError::MissLimit
            | FetchError::NoCopy
            | FetchError::Unconfirmed => {
                // The client has asked for this answer.
                let reply = Self::refused(StatusCode::GATEWAY_TIMEOUT, "only-if-cached");
                return Self { failed: false, ..reply };
            }
            FetchError::Origin(OriginError::Unreachable { .. }) => {
                (StatusCode::BAD_GATEWAY, "origin unreachable")
            }
            FetchError::Origin(OriginError::Credentials { .. }) => {
                (StatusCode::BAD_GATEWAY, "site credentials unusable")
            }
            FetchError::Origin(OriginError::Malformed { .. }) | FetchError::OtherVersion { .. } => {
                (StatusCode::BAD_GATEWAY, "origin response malformed")
            }
            FetchError::Origin(OriginError::Upload { .. }) => {
                (StatusCode::REQUEST_TIMEOUT, "request body incomplete")
            }
            FetchError::Origin(OriginError::Timeout { .. }) => {
                (StatusCode::GATEWAY_TIMEOUT, "origin timed out")
            }
            FetchError::Origin(OriginError::Limited { limit, .. }) => {
                (StatusCode::SERVICE_UNAVAILABLE, limit.detail())
            }
            FetchError::Closed => (StatusCode::SERVICE_UNAVAILABLE, "shutting down"),
        };
        let cache_status = format!("fwd={forwarded}; detail=\"{detail}\"");
        let mut reply = Self::with_advice(status, &cache_status, detail, explain_failure(error));
        if let FetchError::Origin(OriginError::Limited { retry_after_s, .. }) = error {
            reply.response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(*retry_after_s));
        }
        Self { cause: causes::classify_failure(error), ..reply }
    }

    fn local(status: StatusCode, cache_status: &str, detail: &'static str) -> Self {
        Self::with_advice(status, cache_status, detail, "")
    }

    fn with_advice(
        status: StatusCode,
        cache_status: &str,
        detail: &'static str,
        advice: &str,
    ) -> Self {
        let text = format!("{status}: {detail}{advice}\n");
        let mut reply = Self::document(status, "text/plain; charset=utf-8", text, cache_status);
        if status == StatusCode::METHOD_NOT_ALLOWED {
            let allowed = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS";
            insert(reply.response.headers_mut(), ALLOW, allowed);
        }
        Self { failed: status.is_server_error(), detail: Some(detail), ..reply }
    }

    /// Builds a response with a text body generated by the edge.
    pub(crate) fn document(
        status: StatusCode,
        content_type: &'static str,
        text: String,
        cache_status: &str,
    ) -> Self {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_LENGTH, HeaderValue::from(text.len()));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        insert(&mut headers, CACHE_STATUS, &format!("shoal; {cache_status}"));
        Self::new(status, headers, ClientBody::whole(text), ResponseSource::Edge)
    }
}

/// Further lines for the body of an error. Clients are not trusted, so these name no address and no
/// cause.
fn explain_failure(error: &FetchError) -> &'static str {
    match error {
        FetchError::Origin(
            OriginError::Unreachable { .. }
            | OriginError::Timeout { .. }
            | OriginError::Malformed { .. },
        ) => {
            "\nThe cache is running, but got no valid response from this site's origin. \
             The node's log has the origin's address and the cause."
        }
        _ => "",
    }
}

fn object_status(head: &ObjectHead) -> StatusCode {
    StatusCode::from_u16(head.status).unwrap_or(StatusCode::BAD_GATEWAY)
}

/// Adds `Age`, `Via` and `Cache-Status`.
fn add_cache_headers(
    headers: &mut HeaderMap,
    head: &ObjectHead,
    tier: ResponseSource,
    lookup: Lookup,
    now_ms: u64,
) {
    // `Age` means that a response was not generated or validated for this request (RFC 9111 section
    // 5.1). A response that comes directly from the origin keeps its own `Age`, which grows.
    let is_direct = match lookup {
        Lookup::Revalidated => true,
        Lookup::Miss | Lookup::Replaced | Lookup::NotStored | Lookup::Lent => {
            tier == ResponseSource::Origin
        }
        Lookup::Hit | Lookup::Stale(_) | Lookup::Collapsed => false,
    };
    // Another node or request may have validated or fetched it earlier.
    let is_new = now_ms.saturating_sub(head.freshness.response_time_ms) < 1_000;
    if !(is_direct && is_new) || headers.contains_key(AGE) {
        headers.insert(AGE, HeaderValue::from(head.freshness.age_ms(now_ms) / 1_000));
    }
    // A stored id belongs to the earlier request that the origin answered.
    headers.remove(REQUEST_ID);
    headers.remove(store_headers::AZURE_REQUEST_ID);
    append_member(headers, VIA, "1.1 shoal");
    append_member(headers, CACHE_STATUS, &cache_status(head, tier, lookup, now_ms));
}

/// The headers of a whole hit, after the site's filters.
pub(crate) fn hit_headers(
    site: &Site,
    front: ClientEndpoint<'_>,
    head: &ObjectHead,
    source: ResponseSource,
    now_ms: u64,
) -> HeaderMap {
    let mut headers = hop::from_stored(&head.headers);
    add_cache_headers(&mut headers, head, source, Lookup::Hit, now_ms);
    set_content_length(&mut headers, object_status(head), head.length);
    filters::edit(site, front, object_status(head), &mut headers);
    headers
}

/// The head of a whole hit as it is sent over HTTP/1.1.
#[derive(Clone)]
pub(crate) struct SerializedHead {
    /// All lines except the request id and the empty line at the end.
    pub(crate) text: Bytes,
    pub(crate) status: StatusCode,
    pub(crate) source: ResponseSource,
    /// Where the value of `Cache-Status` is in `text`.
    cache_status: Range<usize>,
}

impl SerializedHead {
    /// The value of `Cache-Status`, for the access log.
    pub(crate) fn read_cache_status(&self) -> Option<HeaderValue> {
        HeaderValue::from_maybe_shared(self.text.slice(self.cache_status.clone())).ok()
    }
}

/// Serialises the head of a whole hit; `None` if hyper has to complete it.
pub(crate) fn serialize_hit_head(
    hit: &Hit,
    mut headers: HeaderMap,
    chain_id: Option<ChainId>,
) -> Option<SerializedHead> {
    let source = hit.source();
    let status = object_status(hit.manifest().head());
    if let Some(id) = chain_id {
        id.name_in_response(false, &mut headers);
    }
    // The request's id replaces one that the site sets.
    let is_final = headers.contains_key(DATE) && !headers.contains_key(REQUEST_ID);
    if !is_final || is_bodyless(&Method::GET, status) {
        return None;
    }
    headers.entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(hit.body().len()));
    let reason = status.canonical_reason()?;
    let mut text = format!("HTTP/1.1 {} {reason}\r\n", status.as_u16()).into_bytes();
    let mut cache_status = 0..0;
    for (name, value) in &headers {
        text.extend_from_slice(name.as_str().as_bytes());
        text.extend_from_slice(b": ");
        if *name == CACHE_STATUS {
            cache_status = text.len()..text.len() + value.len();
        }
        text.extend_from_slice(value.as_bytes());
        text.extend_from_slice(b"\r\n");
    }
    Some(SerializedHead { text: text.into(), status, source, cache_status })
}

/// The response for a whole object in memory, with its [`hit_headers`].
pub(crate) fn whole(site: Arc<Site>, method: &Method, hit: &Hit, headers: HeaderMap) -> Reply {
    let status = object_status(hit.manifest().head());
    let body = if is_bodyless(method, status) {
        ClientBody::empty()
    } else {
        ClientBody::whole(hit.body().clone())
    };
    Reply { site: Some(site), ..Reply::new(status, headers, body, hit.source()) }
}

/// The response for an object: whole, a range, or `304`.
pub(crate) fn object(
    site: &Site,
    method: &Method,
    request_headers: &HeaderMap,
    object: FetchedObject,
    now_ms: u64,
) -> Reply {
    let head = Arc::clone(&object.head);
    let tier = object.tier;
    let lookup = object.lookup;
    let without_body = |status| {
        let mut headers = conditional::not_modified_headers(&head.headers);
        add_cache_headers(&mut headers, &head, tier, lookup, now_ms);
        if status == StatusCode::NOT_MODIFIED {
            reset_stale_mark(&head.freshness, &mut headers);
        } else {
            headers.insert(CONTENT_LENGTH, HeaderValue::from(0));
        }
        Reply::new(status, headers, ClientBody::empty(), ResponseSource::Edge)
    };
    match conditional::preconditions(request_headers, &head) {
        Preconditions::Hold => {}
        Preconditions::NotModified => return without_body(StatusCode::NOT_MODIFIED),
        Preconditions::Failed => return without_body(StatusCode::PRECONDITION_FAILED),
    }
    let mut headers = hop::from_stored(&head.headers);
    add_cache_headers(&mut headers, &head, tier, lookup, now_ms);
    let (body, count) =
        match (requested_ranges(site, method, request_headers, &object), head.length) {
            (RangeSelection::Bytes(wanted), length) => {
                let total = length.map_or("*".to_owned(), |length| length.to_string());
                insert(&mut headers, CONTENT_RANGE, &range::content_range(&wanted, total));
                let count = (length.is_some() || !range::is_live(&wanted))
                    .then(|| wanted.end - wanted.start);
                (object.body(Some(wanted)), count)
            }
            (RangeSelection::Several(ranges), Some(length)) => {
                let part_type = headers.get(CONTENT_TYPE).cloned();
                let multipart_body = multipart::body(object, ranges, length, part_type.as_ref());
                let Some((content_type, count, body)) = multipart_body else {
                    return Reply::refused(StatusCode::SERVICE_UNAVAILABLE, "no randomness");
                };
                insert(&mut headers, CONTENT_TYPE, &content_type);
                (body, Some(count))
            }
            (RangeSelection::Unsatisfiable, Some(length)) => {
                let mut reply = without_body(StatusCode::RANGE_NOT_SATISFIABLE);
                insert(reply.response.headers_mut(), CONTENT_RANGE, &range::unsatisfied(length));
                return reply;
            }
            (_, length) => {
                let status = object_status(&head);
                set_content_length(&mut headers, status, length);
                let body = if is_bodyless(method, status) {
                    ClientBody::empty()
                } else {
                    ClientBody::stream(object.body(None), length)
                };
                return Reply::new(status, headers, body, tier);
            }
        };
    range::remove_digests(&mut headers);
    set_content_length(&mut headers, StatusCode::PARTIAL_CONTENT, count);
    let body = ClientBody::stream(body, count);
    Reply::new(StatusCode::PARTIAL_CONTENT, headers, body, tier)
}

/// The requested ranges. Ranges apply only to `GET` and `200`, after all other preconditions (RFC
/// 9110 section 14.2).
fn requested_ranges(
    site: &Site,
    method: &Method,
    headers: &HeaderMap,
    object: &FetchedObject,
) -> RangeSelection {
    let head = &object.head;
    let mut ranges = headers.get_all(RANGE).iter();
    let wanted = ranges.next().map(HeaderValue::as_bytes);
    let ignored = *method != Method::GET
        || head.status != 200
        || ranges.next().is_some()
        || !conditional::range_applies(headers, head)
        || !allows_range(headers, head)
        || is_range_ambiguous(site, headers, &**head, head.length);
    match &object.grown_range {
        _ if ignored || wanted.is_none() => RangeSelection::Whole,
        Some(range) => RangeSelection::Bytes(range.clone()),
        None if store_headers::refuses_ranges(head) => RangeSelection::Unsatisfiable,
        None => range::select(wanted, head.length),
    }
}

/// Builds the response from the result of the read path or the origin.
pub(crate) fn fetched(request: &ClientRequest, fetched: Fetched, why: ForwardReason) -> Reply {
    match filters::transform(&request.site, request.front(), fetched) {
        Fetched::Object(mut found) => {
            let kernel_sends = request.version < Version::HTTP_2 && !request.connection.secure;
            found.splices = kernel_sends.then(|| request.connection.splices.clone());
            let stale = if let Lookup::Stale(reason) = found.lookup { Some(reason) } else { None };
            let now_ms = clock::unix_ms();
            Reply {
                stale,
                ..object(&request.site, &request.method, &request.headers, found, now_ms)
            }
        }
        Fetched::Pass(response) => passed(request, response, why),
    }
}

/// The origin's response, forwarded.
fn passed(request: &ClientRequest, response: OriginResponse, why: ForwardReason) -> Reply {
    let OriginResponse { status, mut headers, length, body, trailers, .. } = response;
    let code = status.as_u16();
    let cache_status = format!("shoal; fwd={why}; fwd-status={code}; detail=pass");
    append_member(&mut headers, VIA, "1.1 shoal");
    append_member(&mut headers, CACHE_STATUS, &cache_status);
    set_content_length(&mut headers, status, length);
    // gRPC clients accept a status in the head only if the head ends the stream.
    if is_bodyless(&request.method, status)
        || (headers.is_grpc() && headers.contains_key("grpc-status"))
    {
        return Reply::new(status, headers, ClientBody::empty(), ResponseSource::Pass);
    }
    let mut body = ClientBody::stream(body, length);
    if accepts_trailers(&request.headers) {
        let names = if length.is_none() { trailers.declared.clone() } else { None };
        headers.extend(names.map(|names| (TRAILER, names)));
        body.trailers = Some(trailers);
    }
    Reply::new(status, headers, body, ResponseSource::Pass)
}

fn is_bodyless(method: &Method, status: StatusCode) -> bool {
    *method == Method::HEAD || [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&status)
}

/// Sets `Content-Length` if the response may have one (RFC 9110 section 8.6).
fn set_content_length(headers: &mut HeaderMap, status: StatusCode, length: Option<u64>) {
    headers.remove(CONTENT_LENGTH);
    if let Some(length) = length
        && !is_bodyless(&Method::GET, status)
    {
        headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
}

fn insert(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}
