//! Timeouts for clients that have a fallback. containerd goes to the registry itself when a mirror
//! returns an error, but keeps waiting for a mirror that does not respond.
//!
//! Invariants: such a client gets a response head or an error within [`TIMEOUTS`], and a stalled
//! body is aborted. After a timeout, shorter timeouts apply for a while, so that a whole pull is
//! delayed only about once. Locally stored content is still served.
//!
//! If a registry is slower than these timeouts, a layer is cached only once a client requests it
//! again.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::Stream;
use http::HeaderValue;
use http::header::RANGE;
use parking_lot::Mutex;
use shoal_proto::ObjectKey;
use tokio::time::timeout;

use crate::clock;
use crate::edge::Edge;
use crate::edge::request::client_request::ClientRequest;
use crate::edge::response::respond::Reply;
use crate::fetch::{BodyError, BodyPiece, BodyStream, Fetched, Lookup, Result};
use crate::generations::Generations;
use crate::idle_timer::IdleTimer;
use crate::origin::OriginError;

/// The usual limits.
const TIMEOUTS: FallbackTimeouts = FallbackTimeouts {
    head: Duration::from_secs(5),
    body: Duration::from_secs(10),
    head_when_slow: Duration::from_millis(500),
    body_when_slow: Duration::from_secs(2),
};
/// Number of head timeouts to wait for a later range of a layer that is still being fetched.
const RANGE_HEAD_ATTEMPTS: u32 = 5;
/// How long an upstream counts as slow after a timeout.
const SLOW_PERIOD: Duration = Duration::from_secs(30);
/// Maximum number of slow upstreams per generation.
const SLOW_UPSTREAMS_MAX: usize = 1_024;

/// How long a client with a fallback waits.
#[derive(Clone, Copy)]
struct FallbackTimeouts {
    /// For the head of a response.
    head: Duration,
    /// For the next bytes of a body.
    body: Duration,
    /// The shorter limits that apply while the upstream counts as slow.
    head_when_slow: Duration,
    body_when_slow: Duration,
}

/// A registry or content that timed out.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum SlowUpstream {
    /// The responses of a registry, by its name in metrics and its address.
    Registry(String),
    /// A body that stopped arriving, by the key of its URL.
    Content(ObjectKey),
}

/// Registries and content that timed out recently.
#[derive(Default)]
pub(crate) struct SlowUpstreams(Mutex<Generations<SlowUpstream, Instant, SLOW_UPSTREAMS_MAX>>);

/// The timeouts of one request; `None` for clients without a fallback.
pub(crate) struct FallbackDeadline(Option<FallbackLimits>);

#[derive(Clone)]
struct FallbackLimits {
    slow_upstreams: Arc<SlowUpstreams>,
    registry: SlowUpstream,
    content: SlowUpstream,
    origin: String,
    timeouts: FallbackTimeouts,
    /// Number of head timeouts to wait.
    head_attempts: u32,
}

impl FallbackDeadline {
    /// For a request whose URL has this key.
    pub(crate) fn for_request<R>(edge: &Edge<R>, request: &ClientRequest, key: ObjectKey) -> Self {
        let (site, policy, headers) = (&request.site, &request.policy, &request.headers);
        let later = |range: &HeaderValue| !range.as_bytes().starts_with(b"bytes=0-");
        let is_later = policy.digest.is_some() && headers.get(RANGE).is_some_and(later);
        Self(policy.client_has_fallback.then(|| FallbackLimits {
            slow_upstreams: Arc::clone(&edge.slow_upstreams),
            registry: SlowUpstream::Registry(format!("{} {}", site.label(), site.origin())),
            content: SlowUpstream::Content(key),
            origin: site.origin(),
            timeouts: TIMEOUTS,
            head_attempts: if is_later { RANGE_HEAD_ATTEMPTS } else { 1 },
        }))
    }

    /// Awaits `response`, or fails at the timeout. The future is passed pinned because moving it
    /// through each call would overflow the stack.
    pub(crate) async fn with_timeout(
        &self,
        response: Pin<&mut (impl Future<Output = Result<Fetched>> + Send)>,
    ) -> Result<Fetched> {
        match &self.0 {
            None => response.await,
            Some(limits) => limits.wait(response).await,
        }
    }

    /// Wraps the reply's body so that it fails when it stalls.
    pub(crate) fn watch(self, mut reply: Reply) -> Reply {
        if let Some(limits) = self.0 {
            reply.response = reply.response.map(|body| body.map_stream(|body| limits.watch(body)));
        }
        reply
    }
}

impl FallbackLimits {
    fn mark_slow(&self, slow: &SlowUpstream) {
        self.slow_upstreams.0.lock().insert(slow.clone(), clock::monotonic());
    }

    fn was_slow(&self, slow: &SlowUpstream) -> bool {
        self.slow_upstreams.0.lock().get(slow).is_some_and(|at| clock::since(*at) < SLOW_PERIOD)
    }

    fn is_slow(&self) -> bool {
        self.was_slow(&self.registry) || self.was_slow(&self.content)
    }

    async fn wait(
        &self,
        mut response: impl Future<Output = Result<Fetched>> + Unpin,
    ) -> Result<Fetched> {
        let FallbackTimeouts { head, head_when_slow: head_after_trouble, .. } = self.timeouts;
        let start = clock::monotonic();
        let late = || {
            let waited_ms = clock::since(start).as_millis() as u64;
            Err(OriginError::Timeout { origin: self.origin.clone(), waited_ms }.into())
        };
        for _ in 0..self.head_attempts {
            // Another request may have marked the upstream as slow in the meantime.
            let is_marked_slow = self.is_slow();
            let limit = if is_marked_slow { head_after_trouble } else { head };
            match timeout(limit, &mut response).await {
                Ok(Ok(Fetched::Object(object))) => {
                    let is_whole = matches!(
                        object.lookup,
                        Lookup::Hit | Lookup::Stale(_) | Lookup::Revalidated
                    );
                    let stopped = !is_whole && self.was_slow(&self.content);
                    return if stopped { late() } else { Ok(Fetched::Object(object)) };
                }
                Ok(result) => {
                    let is_slow = clock::since(start) > head_after_trouble;
                    if result.is_err() && !is_marked_slow && is_slow {
                        self.mark_slow(&self.registry);
                    }
                    return result;
                }
                Err(_) if is_marked_slow => return late(),
                Err(_) => {}
            }
        }
        self.mark_slow(&self.registry);
        late()
    }

    fn watch(self, body: BodyStream) -> BodyStream {
        let FallbackTimeouts { body: usual, body_when_slow: body_after_trouble, .. } =
            self.timeouts;
        let limit = if self.is_slow() { body_after_trouble } else { usual };
        Box::pin(StallGuardedBody { body, silence: IdleTimer::new(limit), limits: self })
    }
}

struct StallGuardedBody {
    body: BodyStream,
    silence: IdleTimer,
    limits: FallbackLimits,
}

impl Stream for StallGuardedBody {
    type Item = BodyPiece;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let polled = this.body.as_mut().poll_next(cx);
        if let Some(piece) = ready!(this.silence.watch(polled, cx)) {
            return Poll::Ready(piece);
        }
        this.limits.mark_slow(&this.limits.content);
        this.limits.mark_slow(&this.limits.registry);
        let reason = format!("nothing arrived for {} ms", this.silence.limit.as_millis());
        Poll::Ready(Some(Err(BodyError(reason))))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::future::{pending, ready};
    use futures::{StreamExt, stream};
    use tokio::time::sleep;

    use super::*;
    use crate::fetch::FetchError;

    const HEAD: Duration = Duration::from_millis(300);

    fn limits(troubles: &Arc<SlowUpstreams>, content: u8, heads: u32) -> FallbackLimits {
        let after = Duration::from_millis(1);
        let patience = FallbackTimeouts {
            head: HEAD,
            body: HEAD,
            head_when_slow: after,
            body_when_slow: after,
        };
        FallbackLimits {
            slow_upstreams: Arc::clone(troubles),
            registry: SlowUpstream::Registry("images/ghcr.io".to_owned()),
            content: SlowUpstream::Content(ObjectKey::new([content; 32])),
            origin: "https://ghcr.io".to_owned(),
            timeouts: patience,
            head_attempts: heads,
        }
    }

    async fn waited(limits: &FallbackLimits) -> Duration {
        let start = clock::monotonic();
        let answer = limits.wait(pending()).await;
        assert!(matches!(answer, Err(FetchError::Origin(OriginError::Timeout { .. }))));
        clock::since(start)
    }

    #[tokio::test]
    async fn unresponsive_registry_gets_the_full_timeout_only_once() {
        let troubles = Arc::default();
        let range = limits(&troubles, 1, 2);
        assert!(waited(&range).await >= HEAD * 2, "the layer may still be arriving");
        assert!(waited(&limits(&troubles, 2, 1)).await < HEAD);
        assert!(waited(&range).await < HEAD);
        let other = FallbackLimits {
            registry: SlowUpstream::Registry("images/quay.io".to_owned()),
            ..range
        };
        assert!(
            waited(&FallbackLimits { head_attempts: 1, ..other }).await >= HEAD,
            "another registry"
        );
    }

    #[tokio::test]
    async fn slow_body_completes_and_stalled_body_fails() {
        let troubles = Arc::default();
        let piece = |_| async {
            sleep(HEAD / 6).await;
            Ok(Bytes::from_static(b"a"))
        };
        let slow = stream::iter(0..10).then(piece);
        let whole = limits(&troubles, 1, 1).watch(Box::pin(slow)).collect::<Vec<_>>().await;
        assert!(whole.len() == 10 && whole.iter().all(Result::is_ok));
        let silent = stream::iter([Ok(Bytes::from_static(b"a"))]).chain(stream::pending());
        let mut stalled = limits(&troubles, 1, 1).watch(Box::pin(silent));
        assert!(stalled.next().await.unwrap().is_ok() && stalled.next().await.unwrap().is_err());
        assert!(waited(&limits(&troubles, 1, 1)).await < HEAD, "the client falls back quickly");
        let quick = limits(&troubles, 1, 1).wait(ready(Err(FetchError::Closed))).await;
        assert_eq!(quick.err(), Some(FetchError::Closed));
    }
}
