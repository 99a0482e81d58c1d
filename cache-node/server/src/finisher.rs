//! The last step of a request that hyper or h2 serves: counts and logs its response, and adds what its
//! connection needs.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures::future::{BoxFuture, Either};
use http::header::{CONNECTION, TRANSFER_ENCODING};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::Body;
use shoal_base::{clock, trace};
use shoal_http::message::chain;
use shoal_http::message::hop::HeaderLookup;

use super::Edge;
use super::request::request_head::RequestHead;
use super::request::request_trace::RequestTrace;
use super::response::access_log::PendingAccessEntry;
use super::response::body::ClientBody;
use super::response::respond::{self, Reply};
use super::response::{causes, grpc};
use super::transport::connection::{ClientConnection, InFlightRequest};
use super::transport::http2;
use super::transport::upload::ClientUpload;

pub(crate) type ServiceResult = Result<Response<ClientBody>, Infallible>;
/// A ready or pending response. Ready responses are stored inline, without allocation.
pub(crate) type ResponseFuture = Either<Ready<ServiceResult>, BoxFuture<'static, ServiceResult>>;

/// Per-request state needed to finish the response.
pub(crate) struct ResponseFinisher {
    pub(crate) start: Instant,
    is_head: bool,
    is_grpc: bool,
    /// The request has passed through a Shoal cluster.
    is_from_child: bool,
    version: Version,
    /// Whether to close the connection after this request. RFC 9112 section 6.1: a `Content-Length`
    /// next to `Transfer-Encoding`, which hyper removes, may be an attempt at request smuggling.
    closes: bool,
    pub(crate) request_trace: RequestTrace,
    log: Option<Box<PendingAccessEntry>>,
    in_flight: InFlightRequest,
}

impl ResponseFinisher {
    pub(crate) fn new(
        edge: &Edge,
        request: &Request<ClientUpload>,
        connection: &Arc<ClientConnection>,
    ) -> Self {
        let start = clock::monotonic();
        let version = request.version();
        if version < Version::HTTP_2 {
            connection.next_body.set(request.body().size_hint().exact());
        }
        let is_retired = connection.client.is_retired(start);
        if is_retired && connection.is_http2 {
            connection.close_requested.notify_one();
        }
        let log = edge.access.as_ref().and_then(|_| {
            let head = RequestHead::new(request, &edge.mark);
            PendingAccessEntry::begin(edge, start, &head, connection.client.address)
        });
        Self {
            start,
            is_head: *request.method() == Method::HEAD,
            is_grpc: version == Version::HTTP_2
                && *request.method() == Method::POST
                && request.headers().is_grpc(),
            is_from_child: chain::is_from_child(request.headers()),
            version,
            closes: (is_retired && !connection.is_http2)
                || request.headers().contains_key(TRANSFER_ENCODING),
            request_trace: RequestTrace::new(edge, trace::client_request_id(request.headers())),
            log,
            in_flight: connection.begin_request(),
        }
    }

    /// Finishes a response that needed no waiting.
    pub(crate) fn finish_now(
        mut self,
        edge: &Edge,
        request: &Request<ClientUpload>,
        reply: Reply,
    ) -> ResponseFuture {
        if trace::is_exported() {
            let secure = self.in_flight.connection.secure;
            self.request_trace.sample_span(&RequestHead::new(request, &edge.mark), secure);
        }
        Either::Left(ready(self.finish(edge, reply)))
    }

    /// Counts, logs and sends a response.
    pub(crate) fn finish(mut self, edge: &Edge, reply: Reply) -> ServiceResult {
        let Reply { mut response, tier, failed, stale, site, detail, cause } = reply;
        let status = response.status();
        let took = clock::since(self.start);
        let label = site.as_ref().map(|site| site.label());
        let source =
            site.as_ref().map_or(tier, |it| causes::count_cause(edge, it, status, tier, cause));
        let sent = edge.metrics.record_response(label, source, status.as_u16(), took);
        if failed {
            edge.metrics.errors.inc();
        }
        if let Some((label, reason)) = label.zip(stale) {
            edge.metrics.count_stale(label, reason);
        }
        self.request_trace.record_response(&mut response, tier);
        if let Some(id) = edge.chain_id {
            id.name_in_response(self.is_from_child, response.headers_mut());
        }
        if self.version == Version::HTTP_2 {
            http2::exclude_from_header_table(response.headers_mut());
        }
        let is_leaving = self.version < Version::HTTP_2 && edge.leaving.load(Ordering::Relaxed);
        if response.status() != StatusCode::SWITCHING_PROTOCOLS && (self.closes || is_leaving) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(detail) = detail
            && self.is_grpc
        {
            grpc::convert_error(&mut response, detail);
        }
        if self.is_head {
            *response.body_mut() = ClientBody::empty();
        }
        let is_complete = response.body().is_end_stream();
        self.in_flight.set_blocked(!is_complete);
        if let Some(log) = &mut self.log {
            let cache_status = response.headers().get(respond::CACHE_STATUS).cloned();
            let id = self.request_trace.id;
            log.record_response(status, tier, cache_status, id, took);
            log.entry.whole = is_complete;
        }
        let body = response.body_mut();
        body.sent = Some(sent);
        body.resets = self.version == Version::HTTP_10 && body.size_hint().exact().is_none();
        body.log = self.log;
        body.in_flight = Some(self.in_flight);
        body.span = self.request_trace.span;
        Ok(response)
    }
}
