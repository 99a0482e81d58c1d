//! Why a request got no response head.

use std::error::Error as _;
use std::time::Duration;

use hyper_util::client::legacy::Error as ClientError;

use super::body::Progress;
use super::connect::BoxError;
use super::{Destination, OriginError};
use crate::clock;
use crate::text::chain;

/// Parts of a time limit that are waited for one by one.
const PATIENCE_STEPS: u32 = 30;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The origin had closed a pooled connection before the request reached it.
    #[error("it closed the connection")]
    Race,
    #[error("no connection within {} ms", .0.as_millis())]
    Connect(Duration),
    #[error(transparent)]
    Connection(BoxError),
    /// A connection, but no head in time.
    #[error("no response head in time")]
    Silent,
    /// A connection over which nothing arrived any more, not even an answer to a ping.
    #[error("its connection fell silent")]
    ConnectionSilent,
    #[error("a malformed Content-Length or Transfer-Encoding")]
    Framing,
    #[error(transparent)]
    Client(ClientError),
    #[error(transparent)]
    Http2(h2::Error),
}

impl Failure {
    /// Whether there was no connection, so that the origin has received no byte of the request.
    pub(super) fn is_before_sending(&self) -> bool {
        match self {
            Self::Connect(_) | Self::Connection(_) => true,
            Self::Client(error) => error.is_connect(),
            _ => false,
        }
    }

    pub(super) fn into_error(self, to: Destination<'_>) -> OriginError {
        let is_malformed = match &self {
            Self::Silent => return to.timeout(),
            Self::Framing => true,
            Self::Client(error) => {
                let hyper = error.source().and_then(|source| source.downcast_ref::<hyper::Error>());
                hyper.is_some_and(hyper::Error::is_parse)
            }
            Self::Http2(error) => error.is_library(),
            _ => false,
        };
        let reason = chain(&self);
        if is_malformed { to.malformed(reason) } else { to.unreachable(reason) }
    }
}

/// Replaces `error` by [`OriginError::Upload`] if the client caused it: its body broke off, or the time
/// limit expired while the origin waited for more of it.
pub(super) fn attribute_error(error: OriginError, upload: &Progress) -> OriginError {
    let upload = upload.lock();
    let reason = match (&upload.error, &error) {
        (Some(cause), _) => cause.to_string(),
        (None, OriginError::Timeout { waited_ms, .. }) if upload.awaits_client => {
            format!("the client was silent for {waited_ms} ms")
        }
        _ => return error,
    };
    OriginError::Upload { reason }
}

/// The outcome of `connecting`, unless [`patience`] ends first.
pub(super) async fn within<F: Future>(limit: Duration, connecting: F) -> Option<F::Output> {
    tokio::select! {
        biased;
        outcome = connecting => Some(outcome),
        () = patience(limit) => None,
    }
}

/// Lasts for `limit`, and longer on a busy machine: the origin is not to blame for delays of this node.
pub(super) async fn patience(limit: Duration) {
    for _ in 0..PATIENCE_STEPS {
        tokio::time::sleep(limit / PATIENCE_STEPS).await;
    }
}

/// Waits for the head; an upload that makes progress does not count as silence.
pub(super) async fn wait<F: Future + Unpin>(
    mut answer: F,
    progress: &Progress,
    limit: Duration,
) -> Option<F::Output> {
    let mut since = clock::monotonic();
    loop {
        let left = limit.saturating_sub(clock::since(since));
        if left.is_zero() {
            return None;
        }
        match tokio::time::timeout(left, &mut answer).await {
            Ok(answered) => return Some(answered),
            Err(_) => since = progress.lock().moved_at.filter(|last| *last > since)?,
        }
    }
}
