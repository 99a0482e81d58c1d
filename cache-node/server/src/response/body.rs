//! Request and response bodies of client connections.
//!
//! Invariants: a body of known length fails unless exactly that many bytes are sent; bytes are
//! counted as they are handed to the connection; an upload is read only as fast as it is buffered
//! or forwarded, and has an idle timeout.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, TRAILER};
use http_body::{Body, Frame, SizeHint};
use shoal_base::clock;
use shoal_base::memory::{Handover, MemoryShare, PIECE_BYTES_MIN, TransferPace};
use shoal_base::metrics::BodyByteCounters;
use shoal_base::trace::Span;
use shoal_message::{BodyError, BodyStream, RequestBody, Trailers};
use shoal_upstream::IncomingBody;

use super::access_log::PendingAccessEntry;
use crate::transport::connection::InFlightRequest;
use crate::transport::upload::ClientUpload;

/// A response body. The optional fields are set when the response is sent.
#[derive(Default)]
pub(crate) struct ClientBody {
    source: ClientBodySource,
    /// Bytes that must still be sent, if known.
    left: Option<u64>,
    /// Counts the pieces that wait in the connection; `None` for a small body without a share.
    handover: Option<Handover>,
    /// Counts what is sent.
    pub(crate) sent: Option<BodyByteCounters>,
    /// Whether a failure must reset the connection, because only the end of the connection delimits
    /// the body.
    pub(crate) resets: bool,
    /// The response's line in the access log, written when the body ends or is dropped.
    pub(crate) log: Option<Box<PendingAccessEntry>>,
    /// Trailers to send after the body, if the client accepts them.
    pub(crate) trailers: Option<Trailers>,
    /// Marks the request as in flight until the body ends.
    pub(crate) in_flight: Option<InFlightRequest>,
    /// The request's span, which ends with the body. Reads for the body are traced within it.
    pub(crate) span: Option<Span>,
}

enum ClientBodySource {
    Whole(Bytes),
    Stream(BodyStream),
}

impl Default for ClientBodySource {
    fn default() -> Self {
        Self::Whole(Bytes::new())
    }
}

impl ClientBody {
    /// Creates a body that is completely in memory.
    pub(crate) fn whole(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self {
            left: Some(bytes.len() as u64),
            source: ClientBodySource::Whole(bytes),
            ..Self::default()
        }
    }

    /// No body.
    pub(crate) fn empty() -> Self {
        Self::whole(Bytes::new())
    }

    /// A body of `length` bytes, or of unknown length.
    pub(crate) fn stream(stream: BodyStream, length: Option<u64>) -> Self {
        Self { source: ClientBodySource::Stream(stream), left: length, ..Self::default() }
    }

    /// Wraps the stream of a streaming body with `wrap`.
    pub(crate) fn map_stream(mut self, wrap: impl FnOnce(BodyStream) -> BodyStream) -> Self {
        if let ClientBodySource::Stream(stream) = self.source {
            self.source = ClientBodySource::Stream(wrap(stream));
        }
        self
    }

    /// Keeps the request's `share` until the connection has sent the body.
    pub(crate) fn count_in(&mut self, share: MemoryShare) {
        self.handover = Some(Handover::new(share));
    }

    fn abort(&mut self, error: BodyError) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.source = ClientBodySource::default();
        if let Some(in_flight) = self.in_flight.as_ref()
            && self.resets
        {
            in_flight.connection.resets.store(true, Ordering::Relaxed);
        }
        tracing::info!(%error, "a response body failed; aborting the connection");
        Poll::Ready(Some(Err(error)))
    }

    fn forward(&mut self, bytes: Bytes) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let length = bytes.len() as u64;
        if let Some(left) = &mut self.left {
            let Some(rest) = left.checked_sub(length) else {
                return self.abort(BodyError::new("longer than announced"));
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
        let mut paced_bytes = 0;
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.set_blocked(true);
            paced_bytes = in_flight.connection.paced_bytes();
            // A tracked piece may outlive its share, so slices are copied instead.
            let is_slice = || {
                bytes.len() <= PIECE_BYTES_MIN
                    && self.handover.as_ref().is_some_and(|it| !it.has_spare())
            };
            if in_flight.connection.is_http2 && !is_slice() {
                in_flight.connection.body_buffers.track(&bytes);
            }
        }
        let bytes = match &mut self.handover {
            Some(handover) => handover.hand_over(bytes, paced_bytes),
            None => bytes,
        };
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
        if let Some(handover) = &mut this.handover {
            ready!(handover.poll_ready(cx));
        }
        if let Some(in_flight) = &mut this.in_flight {
            in_flight.set_blocked(false);
        }
        let polled = match &mut this.source {
            ClientBodySource::Whole(whole) => {
                Some(std::mem::take(whole)).filter(|it| !it.is_empty()).map(Ok)
            }
            ClientBodySource::Stream(stream) => ready!(match &this.span {
                Some(span) => span.trace().enter(|| stream.as_mut().poll_next(cx)),
                None => stream.as_mut().poll_next(cx),
            }),
        };
        match polled {
            Some(Ok(bytes)) => this.forward(bytes),
            Some(Err(error)) => this.abort(error),
            None if this.left.is_some_and(|left| left > 0) => {
                this.abort(BodyError::new("shorter than announced"))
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
        matches!(&self.source, ClientBodySource::Whole(whole) if whole.is_empty())
            || (self.left == Some(0) && self.trailers.is_none())
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Wraps a client's request body for forwarding to the origin.
pub(crate) fn upload(
    body: ClientUpload,
    headers: &HeaderMap,
    silence_max: Duration,
) -> RequestBody {
    let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let trailers = Trailers::new(headers.get(TRAILER).cloned());
    let stream = IncomingBody::new(body, "client", silence_max, trailers.clone());
    RequestBody { length, stream: Box::pin(stream), trailers }
}

/// Counts the pieces of an upload while they wait in the connection to the origin.
pub(crate) fn count_upload(body: RequestBody, share: MemoryShare) -> RequestBody {
    let mut pieces = body.stream;
    let mut handover = Handover::new(share);
    let mut pace = TransferPace::default();
    let counted = stream::poll_fn(move |cx| {
        ready!(handover.poll_ready(cx));
        pieces.poll_next_unpin(cx).map_ok(|bytes| {
            pace.record(clock::monotonic(), bytes.len() as u64);
            handover.hand_over(bytes, pace.bytes())
        })
    });
    RequestBody { stream: Box::pin(counted), ..body }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use http_body_util::BodyExt;
    use shoal_base::metrics::{EdgeMetrics, Metrics, ResponseSource};

    use super::*;

    fn body(pieces: &'static [&'static str], length: Option<u64>) -> ClientBody {
        let pieces = stream::iter(pieces).map(|piece| Ok(Bytes::from_static(piece.as_bytes())));
        ClientBody::stream(Box::pin(pieces), length)
    }

    fn outcome(body: ClientBody) -> Result<Bytes, BodyError> {
        body.collect().now_or_never().unwrap().map(|whole| whole.to_bytes())
    }

    #[test]
    fn body_fails_unless_it_has_the_announced_length() {
        for (length, is_complete) in
            [(Some(5), true), (None, true), (Some(4), false), (Some(6), false)]
        {
            assert_eq!(outcome(body(&["hel", "lo"], length)).is_ok(), is_complete, "{length:?}");
        }
        assert!(outcome(body(&[], Some(1))).is_err());
        assert_eq!(outcome(body(&[], Some(0))), Ok(Bytes::new()));
    }

    #[test]
    fn sent_bytes_are_counted() {
        let metrics = EdgeMetrics::new(&Metrics::new().unwrap()).unwrap();
        let sent = metrics.response_bytes.get(ResponseSource::Disk);
        let counted = metrics.record_response(None, ResponseSource::Disk, 200, Duration::ZERO);
        let mut started = ClientBody { sent: Some(counted), ..body(&["hel", "lo"], Some(5)) };
        started.frame().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!((sent.get(), started.is_end_stream()), (3, false));
        started.frame().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!((sent.get(), started.is_end_stream()), (5, true));
    }
}
