//! Identifies a request: its id and, on the general path or if traces are collected, its span.
//!
//! Invariants: a hit creates neither id nor span unless the access log or a collector needs them. A
//! client that sends an id always receives it back.

use http::header::HOST;
use http::{HeaderValue, Request, Response, Version};
use shoal_http::uri::raw_target::RawTargetMark;
use shoal_http::uri::redact::{redact_authority, redact_path};

use crate::edge::Edge;
use crate::metrics::ResponseSource;
use crate::trace::{self, KeyValue, REQUEST_ID, Span, SpanKind, Trace};

/// The id and span of a request.
pub(crate) struct RequestTrace {
    pub(crate) id: Option<HeaderValue>,
    pub(crate) span: Option<Span>,
}

impl RequestTrace {
    /// Creates only what a hit needs.
    pub(crate) fn new<R, B>(edge: &Edge<R>, request: &Request<B>, secure: bool) -> Self {
        let exported = trace::is_exported();
        let id = trace::client_request_id(request.headers());
        let id = id.or_else(|| (exported || edge.access.is_some()).then(|| edge.ids.next()));
        let mut request_trace = Self { id, span: None };
        if exported {
            request_trace.ensure_span(edge, request, secure);
        }
        request_trace
    }

    /// Creates the id and the span if they are missing, and returns the trace.
    pub(crate) fn ensure_span<R, B>(
        &mut self,
        edge: &Edge<R>,
        request: &Request<B>,
        secure: bool,
    ) -> Trace {
        let id = self.id.get_or_insert_with(|| edge.ids.next());
        let span = self
            .span
            .get_or_insert_with(|| start_server_span(id.clone(), request, secure, &edge.mark));
        span.trace().clone()
    }

    /// Adds the id to the response, and the response's status and source to the span.
    pub(crate) fn record_response<B>(&mut self, response: &mut Response<B>, tier: ResponseSource) {
        if let Some(id) = &self.id {
            response.headers_mut().insert(REQUEST_ID, id.clone());
        }
        let Some(span) = &mut self.span else { return };
        let status = response.status();
        span.set(|| KeyValue::new("http.response.status_code", i64::from(status.as_u16())));
        span.set(|| KeyValue::new("shoal.tier", tier.name()));
        if status.is_server_error() {
            span.set(|| KeyValue::new("error.type", status.as_str().to_owned()));
            span.fail("");
        }
    }
}

/// The span of a client's request, following OpenTelemetry's semantic conventions for HTTP servers.
/// Only the path of the URL is recorded, since a query may contain secrets.
fn start_server_span<B>(
    id: HeaderValue,
    request: &Request<B>,
    secure: bool,
    mark: &RawTargetMark,
) -> Span {
    let trace = Trace::from_request(id, request.headers());
    let method = trace::method(request.method());
    let name = if method == trace::OTHER { "HTTP" } else { method };
    trace.span(name, SpanKind::Server, || {
        let named = request.uri().host();
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let version = match request.version() {
            Version::HTTP_2 => "2",
            Version::HTTP_10 => "1.0",
            _ => "1.1",
        };
        let target = mark.decode(request.uri().path_and_query().map_or("/", |it| it.as_str()));
        let address = redact_authority(named.or(host).unwrap_or_default());
        vec![
            KeyValue::new("http.request.method", method),
            KeyValue::new("url.path", redact_path(&target, &[])),
            KeyValue::new("url.scheme", if secure { "https" } else { "http" }),
            KeyValue::new("server.address", address.into_owned()),
            KeyValue::new("network.protocol.version", version),
            trace::request_id(&trace),
        ]
    })
}
