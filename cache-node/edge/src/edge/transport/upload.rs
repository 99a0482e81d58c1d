//! The body of a client's request, over either version of HTTP.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::Version;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::fetch::Interims;

/// A request's body. A client that expects `100 Continue` gets it when the body is first read.
pub(crate) enum ClientUpload {
    Http1(Incoming),
    Http2 { stream: RecvStream, interims: Interims, expects_continue: bool },
}

impl ClientUpload {
    /// The queue for the request's informational responses, if its client understands them.
    pub(crate) fn open_interims(&self, version: Version) -> Option<Interims> {
        match self {
            Self::Http1(_) => (version == Version::HTTP_11).then(Interims::default),
            Self::Http2 { interims, .. } => Some(interims.clone()),
        }
    }
}

impl Body for ClientUpload {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Self::Http1(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Http2 { stream, interims, expects_continue } => {
                if std::mem::take(expects_continue) {
                    interims.put_continue();
                }
                let Some(bytes) = ready!(stream.poll_data(cx)).transpose()? else {
                    let trailers = ready!(stream.poll_trailers(cx))?;
                    return Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))));
                };
                stream.flow_control().release_capacity(bytes.len())?;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2 { stream, .. } => stream.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(body) => body.size_hint(),
            Self::Http2 { .. } => SizeHint::default(),
        }
    }
}
