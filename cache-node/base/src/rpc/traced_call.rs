//! Records spans and refusals for calls between members. On both sides, a call is a span of the
//! client request that caused it: the request's id and trace context travel as metadata. The called
//! side also records refusals.
//!
//! A call's final status is in the headers or in the trailers of its response.
//!
//! Invariant: calls that are not made for a client's request are sent unchanged.

use std::fmt;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap, Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use rustls_pki_types::CertificateDer;
use tonic::body::Body;
use tonic::transport::Channel as Plain;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tonic::{Code, Status};
use tower_layer::Layer;
use tower_service::Service;

use super::refusals::RefusalRecorder;
use crate::tls;
use crate::trace::{self, KeyValue, Span, SpanKind, Trace};

/// Longest recorded method name, in bytes.
const METHOD_BYTES_MAX: usize = 64;

/// The trace of a running call.
struct TracedCall {
    span: Option<Span>,
    /// On the called side: where refusals are recorded, the caller, and the method.
    refusals: Option<(RefusalRecorder, Caller, String)>,
}

impl TracedCall {
    /// Records the status with which the call ended.
    fn end(&mut self, status: &Status) {
        if let Some(span) = &mut self.span {
            let code = status.code();
            span.set(|| KeyValue::new("rpc.grpc.status_code", code as i64));
            if code != Code::Ok {
                span.fail(code.description());
            }
        }
        if let Some((refusals, caller, method)) = &self.refusals {
            refusals.record(caller, method, status);
        }
    }

    /// Records the status if `headers` contain it.
    fn read(&mut self, headers: &HeaderMap) {
        if let Some(status) = Status::from_header_map(headers) {
            self.end(&status);
        }
    }

    /// Wraps the response, so that recording continues until its body ends.
    fn follow(mut self, mut response: Response<Body>) -> Response<RecordedBody> {
        super::unbuffered::install_body(&mut response);
        self.read(response.headers());
        response.map(|body| RecordedBody { body, traced: self })
    }
}

/// Begins the span of a call.
fn call_span(trace: &Trace, path: &str, kind: SpanKind, member: &str) -> Span {
    let name = path.trim_start_matches('/').to_owned();
    trace.span(name.clone(), kind, || {
        let (service, method) = name.rsplit_once('/').unwrap_or((&name, ""));
        vec![
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("rpc.service", service.to_owned()),
            KeyValue::new("rpc.method", method.to_owned()),
            KeyValue::new("shoal.peer", member.to_owned()),
            trace::request_id(trace),
        ]
    })
}

/// A gRPC channel to a member.
pub type Channel = Recorded<Plain>;

/// One side of the calls between members.
#[derive(Clone, Debug)]
pub(super) enum Side {
    /// This member calls the one with this name.
    Calling(Arc<str>),
    /// Other members call this one, which records refusals.
    Called(RefusalRecorder),
}

impl Side {
    /// Begins the trace of a call. The called side reads the trace from the request's metadata.
    fn begin(&self, request: &mut Request<Body>) -> TracedCall {
        match self {
            Self::Calling(member) => {
                let path = request.uri().path();
                let span =
                    trace::current().map(|trace| call_span(&trace, path, SpanKind::Client, member));
                if let Some(span) = &span {
                    span.trace().write(request.headers_mut());
                }
                TracedCall { span, refusals: None }
            }
            Self::Called(refusals) => {
                let path = request.uri().path();
                let method = path.get(..METHOD_BYTES_MAX.min(path.len())).unwrap_or_default();
                let method = method.to_owned();
                let caller = Caller::new(request.extensions());
                let trace = Trace::from_member_call(request.headers());
                let span = trace
                    .map(|trace| call_span(&trace, &method, SpanKind::Server, &caller.to_string()));
                TracedCall { span, refusals: Some((refusals.clone(), caller, method)) }
            }
        }
    }
}

/// The layer that records the calls of a server.
#[derive(Clone, Debug)]
pub struct RecordingLayer(pub(super) RefusalRecorder);

impl<S> Layer<S> for RecordingLayer {
    type Service = Recorded<S>;

    fn layer(&self, inner: S) -> Recorded<S> {
        Recorded { inner, side: Side::Called(self.0.clone()) }
    }
}

/// A channel or a service whose calls are recorded.
#[derive(Clone, Debug)]
pub struct Recorded<S> {
    pub(super) inner: S,
    pub(super) side: Side,
}

impl<S> Service<Request<Body>> for Recorded<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<RecordedBody>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let mut traced = self.side.begin(&mut request);
        let within = traced.span.as_ref().map(|span| span.trace().clone());
        let response = self.inner.call(request);
        Box::pin(async move {
            let result = match within {
                Some(trace) => trace.carry(response).await,
                None => response.await,
            };
            if result.is_err() {
                traced.end(&Status::unavailable(""));
            }
            result.map(|response| traced.follow(response))
        })
    }
}

/// The member that makes a call. Few calls need its name, and parsing the certificate takes time.
struct Caller {
    certificates: Option<Arc<Vec<CertificateDer<'static>>>>,
    /// The port would differ every time.
    address: Option<IpAddr>,
}

impl Caller {
    fn new(extensions: &Extensions) -> Self {
        let secured = extensions.get::<TlsConnectInfo<TcpConnectInfo>>();
        let socket = secured.map(TlsConnectInfo::get_ref).or_else(|| extensions.get());
        Self {
            certificates: secured.and_then(TlsConnectInfo::peer_certs),
            address: socket.and_then(|socket| Some(socket.remote_addr()?.ip())),
        }
    }
}

/// The name from the certificate, or else the IP address.
impl fmt::Display for Caller {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let certificate = self.certificates.as_ref().and_then(|chain| chain.first());
        match (certificate.and_then(tls::member_name), self.address) {
            (Some(name), _) => out.write_str(&name),
            (None, Some(address)) => address.fmt(out),
            (None, None) => out.write_str("unknown"),
        }
    }
}

/// A response body that ends the trace of its call.
pub struct RecordedBody {
    body: Body,
    traced: TracedCall,
}

impl HttpBody for RecordedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let trace = self.traced.span.as_ref().map(|span| span.trace().clone());
        let mut poll = || Pin::new(&mut self.body).poll_frame(context);
        let polled = match trace {
            Some(trace) => trace.enter(poll),
            None => poll(),
        };
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(trailers) = frame.trailers_ref() {
                    self.traced.read(trailers);
                }
            }
            Poll::Ready(Some(Err(status))) => self.traced.end(status),
            Poll::Ready(None) => self.traced.span = None,
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
