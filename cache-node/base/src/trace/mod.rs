//! Request tracing: a request's id, its W3C Trace Context, and spans for a collector.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | [`Trace`]: identifies a request and follows its work across tasks |
//! | `id` | accepts clients' request ids and generates others |
//! | `context` | reads and writes `traceparent` and `tracestate` |
//! | `span` | [`Span`]: the duration of one step |
//!
//! Invariants: values from clients are bounded and consist of plain characters before they appear
//! in a log or message. Without a collector no spans are made, and the received context is passed
//! on unchanged. This module does not know the exporter.

mod context;
mod id;
mod span;

use std::future::Future;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue, Method};
use opentelemetry::trace::SpanContext;
use tracing::Instrument;

pub use id::{REQUEST_ID, REQUEST_ID_BYTES_MAX, RequestIds, client_request_id};
pub use opentelemetry::KeyValue;
pub use opentelemetry::trace::SpanKind;
pub use span::{Span, install, is_exported};

tokio::task_local! {
    static CURRENT: Option<Trace>;
}

/// The header with the trace's context.
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// The header with vendors' additions to the context.
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Identifies the request that work is done for. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Trace(Arc<TraceInner>);

#[derive(Debug)]
struct TraceInner {
    id: HeaderValue,
    context: SpanContext,
    /// The log span: lines within it contain the request id.
    log_span: tracing::Span,
}

impl Trace {
    /// Creates the trace of a client's request from its id and headers.
    pub fn from_request(id: HeaderValue, headers: &HeaderMap) -> Self {
        Self::new(id, context::read(headers))
    }

    /// Reads the trace of another member's call; `None` if it is not made for a client's request.
    pub fn from_member_call(headers: &HeaderMap) -> Option<Self> {
        let id = client_request_id(headers)?;
        Some(Self::from_request(id, headers))
    }

    /// Restores a trace from the strings of [`Trace::to_strings`].
    pub fn from_strings(id: &str, parent: &str, state: &str) -> Option<Self> {
        let id = id::checked(HeaderValue::from_str(id).ok()?)?;
        Some(Self::new(id, context::parse(parent, state)))
    }

    fn new(id: HeaderValue, context: SpanContext) -> Self {
        let shown = id.to_str().unwrap_or_default();
        let log_span = tracing::info_span!("request", request_id = shown);
        Self(Arc::new(TraceInner { id, context, log_span }))
    }

    /// The request's id.
    pub fn id(&self) -> &HeaderValue {
        &self.0.id
    }

    /// Whether the steps of this request are exported or logged.
    pub fn is_recorded(&self) -> bool {
        (is_exported() && self.0.context.is_sampled()) || tracing::enabled!(tracing::Level::DEBUG)
    }

    /// Returns the trace of the same request, with `context` as the parent span of further steps.
    fn within_span(&self, context: SpanContext) -> Self {
        let TraceInner { id, log_span, .. } = &*self.0;
        Self(Arc::new(TraceInner { id: id.clone(), context, log_span: log_span.clone() }))
    }

    /// Writes the id and the context into the headers of an outgoing request, replacing existing
    /// ones.
    pub fn write(&self, headers: &mut HeaderMap) {
        headers.insert(REQUEST_ID, self.0.id.clone());
        headers.remove(TRACEPARENT);
        headers.remove(TRACESTATE);
        let (parent, state) = context::format(&self.0.context);
        for (name, text) in [(TRACEPARENT, parent), (TRACESTATE, state)] {
            if !text.is_empty()
                && let Ok(value) = HeaderValue::try_from(text)
            {
                headers.insert(name, value);
            }
        }
    }

    /// The id, `traceparent` and `tracestate` as strings; empty if there is no context.
    pub fn to_strings(&self) -> (String, String, String) {
        let (parent, state) = context::format(&self.0.context);
        (self.0.id.to_str().unwrap_or_default().to_owned(), parent, state)
    }

    /// Begins a step of the request, as a child of the current span.
    pub fn span(
        &self,
        name: impl Into<std::borrow::Cow<'static, str>>,
        kind: SpanKind,
        attributes: impl FnOnce() -> Vec<KeyValue>,
    ) -> Span {
        let name: std::borrow::Cow<'static, str> = name.into();
        // Every member that works for a request logs it, so that its path can be found.
        tracing::debug!(parent: &self.0.log_span, step = &*name, ?kind, "a step begins");
        Span::begin(self, name, kind, attributes)
    }

    /// Runs `work` on behalf of this request.
    pub fn carry<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        run_with_trace(Some(self), work)
    }

    /// Runs synchronous `work` on behalf of this request.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Some(self.clone()), || self.0.log_span.in_scope(work))
    }
}

/// The request id as a span attribute.
pub fn request_id(trace: &Trace) -> KeyValue {
    let id = trace.id().to_str().unwrap_or_default();
    KeyValue::new("shoal.request_id", id.to_owned())
}

/// The span attribute for methods outside the closed list of [`method`].
pub const OTHER: &str = "_OTHER";

/// The name of a method in span attributes, from a closed list.
pub fn method(method: &Method) -> &'static str {
    const KNOWN: [&str; 9] =
        ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE"];
    KNOWN.into_iter().find(|known| *known == method.as_str()).unwrap_or(OTHER)
}

/// The request that the current task works for, if any.
pub fn current() -> Option<Trace> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Wraps `work` so that it keeps the current request's trace when it runs in another task.
pub fn carried<F: Future>(work: F) -> impl Future<Output = F::Output> {
    run_with_trace(current(), work)
}

fn run_with_trace<F: Future>(trace: Option<Trace>, work: F) -> impl Future<Output = F::Output> {
    let log_span =
        trace.as_ref().map_or_else(tracing::Span::none, |trace| trace.0.log_span.clone());
    CURRENT.scope(trace, work.instrument(log_span))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn headers(fields: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(HeaderName::from_static(name), value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn received_context_is_forwarded_unchanged() {
        let received =
            headers(&[("x-request-id", "a-1"), ("traceparent", PARENT), ("tracestate", "a=1,b=2")]);
        let trace = Trace::from_member_call(&received).unwrap();
        let mut sent = headers(&[("x-request-id", "other"), ("tracestate", "c=3"), ("te", "x")]);
        trace.write(&mut sent);
        assert_eq!(sent["x-request-id"], "a-1");
        assert_eq!(
            (&sent["traceparent"], &sent["tracestate"]),
            (&received["traceparent"], &received["tracestate"])
        );
        let (id, parent, state) = trace.to_strings();
        let again = Trace::from_strings(&id, &parent, &state).unwrap();
        assert_eq!(again.to_strings(), trace.to_strings());
        assert!(Trace::from_strings("a b", PARENT, "").is_none());
    }

    #[test]
    fn invalid_context_is_not_forwarded() {
        let received =
            headers(&[("x-request-id", "a"), ("traceparent", "00-0-0-00"), ("tracestate", "a=1")]);
        let mut sent = received.clone();
        Trace::from_member_call(&received).unwrap().write(&mut sent);
        assert_eq!((sent.get("traceparent"), sent.get("tracestate")), (None, None));
        assert!(Trace::from_member_call(&headers(&[("traceparent", PARENT)])).is_none());
    }

    #[tokio::test]
    async fn trace_follows_work_across_tasks() {
        let trace = Trace::from_request(HeaderValue::from_static("a"), &HeaderMap::new());
        let shown = || current().map(|trace| trace.id().clone());
        assert_eq!(shown(), None);
        let mut elsewhere = None;
        let in_scope = trace.clone().carry(async {
            elsewhere = Some(carried(async { shown() }));
            shown()
        });
        assert_eq!(in_scope.await.unwrap(), "a");
        assert_eq!(shown(), None, "the trace ends with its scope");
        assert_eq!(elsewhere.unwrap().await.unwrap(), "a", "the trace follows a carried future");
        assert_eq!(trace.enter(shown).unwrap(), "a");
    }
}
