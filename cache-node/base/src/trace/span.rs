//! Spans: the duration of a step, exported when the span is dropped. Without a collector, or if the
//! trace is not sampled, a span costs next to nothing.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderValue};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{SdkTracer, Span as SdkSpan};

use super::{Trace, TraceInner, context};

/// The exporter, installed once at the start of the process.
static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// Exports spans to `tracer` from now on; returns false if one was installed before.
pub fn install(tracer: SdkTracer) -> bool {
    TRACER.set(tracer).is_ok()
}

/// Whether spans are exported.
pub fn is_exported() -> bool {
    TRACER.get().is_some()
}

/// Starts a child of `parent`, or a new trace if `parent` is invalid. The tracer decides whether the
/// span is sampled.
fn start_span(
    tracer: &SdkTracer,
    parent: SpanContext,
    name: Cow<'static, str>,
    kind: SpanKind,
) -> SdkSpan {
    let parent = if parent.is_valid() {
        Context::new().with_remote_span_context(parent)
    } else {
        Context::new()
    };
    SpanBuilder::from_name(name).with_kind(kind).start_with_context(tracer, &parent)
}

/// A step of a request, which ends when this is dropped.
#[derive(Debug)]
pub struct Span {
    /// Boxed, since most steps are not exported.
    inner: Option<Box<SdkSpan>>,
    trace: Trace,
}

impl Span {
    pub(super) fn begin(
        parent_trace: &Trace,
        name: Cow<'static, str>,
        kind: SpanKind,
        attributes: impl FnOnce() -> Vec<KeyValue>,
    ) -> Self {
        let Some(tracer) = TRACER.get() else {
            return Self { inner: None, trace: parent_trace.clone() };
        };
        let mut inner = start_span(tracer, parent_trace.0.context.clone(), name, kind);
        if inner.is_recording() {
            inner.set_attributes(attributes());
        }
        let trace = parent_trace.within_span(inner.span_context().clone());
        Self { inner: Some(Box::new(inner)), trace }
    }

    /// Begins the only span of a request that needs no further step and logs nothing, such as a hit.
    /// Returns `None` unless there is a collector and the trace is sampled.
    pub fn begin_sampled(
        id: &HeaderValue,
        headers: &HeaderMap,
        name: &'static str,
        attributes: impl FnOnce(&Trace) -> Vec<KeyValue>,
    ) -> Option<Self> {
        let tracer = TRACER.get()?;
        let mut inner = start_span(tracer, context::read(headers), name.into(), SpanKind::Server);
        if !inner.is_recording() {
            return None;
        }
        let id = id.clone();
        let context = inner.span_context().clone();
        let trace = Trace(Arc::new(TraceInner { id, context, log_span: tracing::Span::none() }));
        inner.set_attributes(attributes(&trace));
        Some(Self { inner: Some(Box::new(inner)), trace })
    }

    /// The request with this step as the parent of further steps.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Adds an attribute that became known during the step.
    pub fn set(&mut self, attribute: impl FnOnce() -> KeyValue) {
        if let Some(inner) = self.inner.as_mut().filter(|inner| inner.is_recording()) {
            inner.set_attribute(attribute());
        }
    }

    /// Marks the step as failed.
    pub fn fail(&mut self, why: impl Into<Cow<'static, str>>) {
        if let Some(inner) = &mut self.inner {
            inner.set_status(Status::error(why));
        }
    }
}
