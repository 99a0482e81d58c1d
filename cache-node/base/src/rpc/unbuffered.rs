//! Responses for streams that stay open for days and are mostly idle.
//!
//! tonic encodes a stream into one buffer, which keeps its largest size until the stream ends. Once
//! a member list has been sent, that buffer takes 64 to 128 KiB in each of thousands of sessions.
//! Here each message has its own allocation, which is freed once the message is sent.
//!
//! A generated service cannot return a custom body. The body is therefore attached to an empty
//! response as an extension, and the layer of [`super::server`] installs it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::{Response, Status};

use super::MESSAGE_BYTES_MAX;

/// The length of a gRPC message's prefix: the compression flag, and the length as 32 bits.
const PREFIX_BYTES: usize = 5;

/// The stream type that a service declares for [`respond_unbuffered`].
pub type UnbufferedStream<M> = futures::stream::Empty<Result<M, Status>>;

/// The extension that carries the body. Extensions must be `Clone` and `Sync`.
#[derive(Clone)]
struct BodyExtension(Arc<Mutex<Option<Body>>>);

/// Creates a response that sends `messages` until the channel closes or yields an error.
pub fn respond_unbuffered<M: Message + 'static>(
    messages: mpsc::Receiver<Result<M, Status>>,
) -> Response<UnbufferedStream<M>> {
    let body = Body::new(UnbufferedBody { messages: Some(messages) });
    let mut response = Response::new(futures::stream::empty());
    response.extensions_mut().insert(BodyExtension(Arc::new(Mutex::new(Some(body)))));
    response
}

/// Installs the body that [`respond_unbuffered`] attached. Leaves other responses unchanged.
pub(super) fn install_body(response: &mut http::Response<Body>) {
    let extension = response.extensions_mut().remove::<BodyExtension>();
    if let Some(body) = extension.and_then(|extension| extension.0.lock().take()) {
        *response.body_mut() = body;
    }
}

struct UnbufferedBody<M> {
    /// `None` after the trailers.
    messages: Option<mpsc::Receiver<Result<M, Status>>>,
}

impl<M: Message> HttpBody for UnbufferedBody<M> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(messages) = &mut self.messages else { return Poll::Ready(None) };
        let next = ready!(messages.poll_recv(context));
        let status = match next.map(|message| encode_with_prefix(&message?)) {
            Some(Ok(data)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.messages = None;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.messages.is_none()
    }
}

fn encode_with_prefix(message: &impl Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let prefix = if length <= MESSAGE_BYTES_MAX { u32::try_from(length).ok() } else { None };
    let too_long = || format!("a message has {length} bytes; the limit is {MESSAGE_BYTES_MAX}");
    let prefix = prefix.ok_or_else(|| Status::out_of_range(too_long()))?;
    let mut data = Vec::with_capacity(PREFIX_BYTES + length);
    data.push(0);
    data.extend_from_slice(&prefix.to_be_bytes());
    message.encode(&mut data).map_err(|error| Status::internal(error.to_string()))?;
    Ok(data.into())
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    async fn next_frame(body: &mut UnbufferedBody<String>) -> Option<Frame<Bytes>> {
        std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context))
            .await
            .map(Result::unwrap)
    }

    #[tokio::test]
    async fn stream_frees_sent_messages_and_ends_with_its_status() {
        let too_long = Ok("x".repeat(MESSAGE_BYTES_MAX));
        let ends = [
            (None, Code::Ok),
            (Some(Err(Status::unavailable("leaving"))), Code::Unavailable),
            (Some(too_long), Code::OutOfRange),
        ];
        for (last, code) in ends {
            let (sender, messages) = mpsc::channel(2);
            for message in [Ok("hi".to_owned())].into_iter().chain(last) {
                sender.send(message).await.unwrap();
            }
            drop(sender);
            let mut body = UnbufferedBody { messages: Some(messages) };
            let data = next_frame(&mut body).await.unwrap().into_data().unwrap();
            assert_eq!(&data[..], b"\0\0\0\0\x04\x0a\x02hi");
            assert!(data.is_unique());
            let trailers = next_frame(&mut body).await.unwrap().into_trailers().unwrap();
            assert_eq!(Status::from_header_map(&trailers).unwrap().code(), code);
            assert!(next_frame(&mut body).await.is_none());
        }
    }
}
