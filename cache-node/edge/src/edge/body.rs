//! Bodies to and from clients.
//!
//! Invariants: a body of known length ends in an error unless exactly that many bytes are sent; bytes
//! are counted as they are handed to the connection; an upload is read only as fast as it is
//! buffered or forwarded, and its silence is limited.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, TRAILER};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use super::access::Pending;
use super::connection::Turn;
use crate::fetch::{BodyError, BodyStream, RequestBody, Trailers};
use crate::metrics::Sent;
use crate::origin::IncomingBody;
use crate::trace::Span;

/// A response's body. What is optional is set when the response is sent.
#[derive(Default)]
pub(super) struct ClientBody {
    source: Source,
    /// Bytes that must still be sent, if known.
    left: Option<u64>,
    /// Counts what is sent.
    pub(super) sent: Option<Sent>,
    /// Only the connection's end delimits the body, so that a failure has to reset the connection.
    pub(super) resets: bool,
    /// The response's line in the access log, written when the body ends or is dropped.
    pub(super) log: Option<Box<Pending>>,
    /// What may follow, for a client that accepts it.
    pub(super) trailers: Option<Trailers>,
    /// Ends with the body.
    pub(super) turn: Option<Turn>,
    /// Ends with the body; reads for the body belong to its request.
    pub(super) span: Option<Span>,
}

enum Source {
    Whole(Bytes),
    Stream(BodyStream),
}

impl Default for Source {
    fn default() -> Self {
        Self::Whole(Bytes::new())
    }
}

impl ClientBody {
    /// All of a body at once.
    pub(super) fn whole(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self { left: Some(bytes.len() as u64), source: Source::Whole(bytes), ..Self::default() }
    }

    /// No body.
    pub(super) fn empty() -> Self {
        Self::whole(Bytes::new())
    }

    /// A body of `length` bytes, or of unknown length.
    pub(super) fn stream(stream: BodyStream, length: Option<u64>) -> Self {
        Self { source: Source::Stream(stream), left: length, ..Self::default() }
    }

    /// Replaces a body that streams by what `wrap` returns.
    pub(super) fn through(mut self, wrap: impl FnOnce(BodyStream) -> BodyStream) -> Self {
        if let Source::Stream(stream) = self.source {
            self.source = Source::Stream(wrap(stream));
        }
        self
    }

    fn break_off(&mut self, error: BodyError) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.source = Source::default();
        if let Some(turn) = self.turn.as_ref().filter(|_| self.resets) {
            turn.connection.resets.store(true, Ordering::Relaxed);
        }
        tracing::info!(%error, "a response broke off, cutting its connection");
        Poll::Ready(Some(Err(error)))
    }

    fn forward(&mut self, bytes: Bytes) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let length = bytes.len() as u64;
        if let Some(left) = &mut self.left {
            let Some(rest) = left.checked_sub(length) else {
                return self.break_off(BodyError::new("longer than announced"));
            };
            *left = rest;
        }
        if let Some(sent) = &self.sent {
            sent.add(length);
        }
        if let Some(pending) = &mut self.log {
            pending.entry.bytes += length;
            pending.entry.whole = self.left == Some(0);
        }
        if let Some(turn) = &mut self.turn {
            turn.set_blocked(true);
            if turn.connection.is_http2 {
                turn.connection.lent.note(&bytes);
            }
        }
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        if let Some(turn) = &mut this.turn {
            turn.set_blocked(false);
        }
        let polled = match &mut this.source {
            Source::Whole(whole) => Some(std::mem::take(whole)).filter(|it| !it.is_empty()).map(Ok),
            Source::Stream(stream) => ready!(match &this.span {
                Some(span) => span.trace().enter(|| stream.as_mut().poll_next(cx)),
                None => stream.as_mut().poll_next(cx),
            }),
        };
        match polled {
            Some(Ok(bytes)) => this.forward(bytes),
            Some(Err(error)) => this.break_off(error),
            None if this.left.is_some_and(|left| left > 0) => {
                this.break_off(BodyError::new("shorter than announced"))
            }
            None => {
                if let Some(pending) = &mut this.log {
                    pending.entry.whole = true;
                }
                let trailers = this.trailers.take().and_then(|trailers| trailers.take());
                Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.source, Source::Whole(whole) if whole.is_empty())
            || (self.left == Some(0) && self.trailers.is_none())
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// A client's body, for its origin.
pub(super) fn upload(body: Incoming, headers: &HeaderMap, silence_max: Duration) -> RequestBody {
    let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let trailers = Trailers::new(headers.get(TRAILER).cloned());
    let stream = IncomingBody::new(body, "client", silence_max, trailers.clone());
    RequestBody { length, stream: Box::pin(stream), trailers }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};
    use http_body_util::BodyExt;

    use super::*;
    use crate::metrics::{EdgeMetrics, Metrics, Tier};

    fn body(parts: &'static [&'static str], length: Option<u64>) -> ClientBody {
        let parts =
            futures::stream::iter(parts).map(|part| Ok(Bytes::from_static(part.as_bytes())));
        ClientBody::stream(Box::pin(parts), length)
    }

    fn outcome(body: ClientBody) -> Result<Bytes, BodyError> {
        body.collect().now_or_never().unwrap().map(|whole| whole.to_bytes())
    }

    #[test]
    fn a_body_is_as_long_as_announced_or_fails() {
        for (length, whole) in [(Some(5), true), (None, true), (Some(4), false), (Some(6), false)] {
            assert_eq!(outcome(body(&["hel", "lo"], length)).is_ok(), whole, "{length:?}");
        }
        assert!(outcome(body(&[], Some(1))).is_err());
        assert_eq!(outcome(body(&[], Some(0))), Ok(Bytes::new()));
    }

    #[test]
    fn what_is_handed_over_is_counted() {
        let metrics = EdgeMetrics::new(&Metrics::new().unwrap()).unwrap();
        let sent = metrics.response_bytes.of(Tier::Disk);
        let counted = metrics.answered(None, Tier::Disk, 200, Duration::ZERO);
        let mut started = ClientBody { sent: Some(counted), ..body(&["hel", "lo"], Some(5)) };
        started.frame().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!((sent.get(), started.is_end_stream()), (3, false));
        started.frame().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!((sent.get(), started.is_end_stream()), (5, true));
    }
}
