//! Time limits for clients that can go elsewhere. containerd requests content from the registry itself
//! when a mirror answers with an error, but waits for a mirror that is silent.
//!
//! Invariants: such a client has the head of a response within [`PATIENCE`], or an error; a body that stops
//! arriving breaks off. What was too slow is answered sooner for a while, so that a whole
//! pull is delayed about once. Content that is stored here is sent all the same.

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

use super::Edge;
use super::request::ClientRequest;
use super::respond::Reply;
use crate::clock;
use crate::fetch::{BodyError, BodyStream, Fetched, Lookup, Piece, Result};
use crate::generations::Generations;
use crate::origin::OriginError;
use crate::silence::Silence;

/// The usual limits.
const PATIENCE: Patience = Patience {
    head: Duration::from_secs(5),
    body: Duration::from_secs(10),
    head_after_trouble: Duration::from_millis(500),
    body_after_trouble: Duration::from_secs(2),
};
/// How often the limit for a head is waited for a later range of a layer that is still arriving.
const HEADS_OF_RANGE: u32 = 5;
/// How long trouble is remembered.
const TROUBLE: Duration = Duration::from_secs(30);
/// Most troubles in one of two generations.
const TROUBLES_MAX: usize = 1_024;

/// How long a client waits.
#[derive(Clone, Copy)]
struct Patience {
    /// For the head of a response.
    head: Duration,
    /// For the next bytes of a body.
    body: Duration,
    /// The same after trouble.
    head_after_trouble: Duration,
    body_after_trouble: Duration,
}

/// What was too slow.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Slow {
    /// The responses of a registry, by its name in metrics and its address.
    Registry(String),
    /// A body that stopped arriving, by the key of its URL.
    Content(ObjectKey),
}

/// What was too slow recently.
#[derive(Default)]
pub(super) struct Troubles(Mutex<Generations<Slow, Instant, TROUBLES_MAX>>);

/// The limits for one request; none for clients that can go nowhere else.
pub(super) struct Mirror(Option<Limits>);

#[derive(Clone)]
struct Limits {
    troubles: Arc<Troubles>,
    registry: Slow,
    content: Slow,
    origin: String,
    patience: Patience,
    /// How often the limit for a head is waited.
    heads: u32,
}

impl Mirror {
    /// For a request whose URL has this key.
    pub(super) fn of<R>(edge: &Edge<R>, request: &ClientRequest, key: ObjectKey) -> Self {
        let ClientRequest { site, policy, headers, .. } = request;
        let later = |range: &HeaderValue| !range.as_bytes().starts_with(b"bytes=0-");
        let is_later = policy.digest.is_some() && headers.get(RANGE).is_some_and(later);
        Self(policy.client_has_fallback.then(|| Limits {
            troubles: Arc::clone(&edge.troubles),
            registry: Slow::Registry(format!("{} {}", site.label(), site.origin())),
            content: Slow::Content(key),
            origin: site.origin(),
            patience: PATIENCE,
            heads: if is_later { HEADS_OF_RANGE } else { 1 },
        }))
    }

    /// The answer, or an error once the client has waited long enough. It stays where it is pinned: moved
    /// from step to step it would fill a thread's stack.
    pub(super) async fn answer_in_time(
        &self,
        answer: Pin<&mut (impl Future<Output = Result<Fetched>> + Send)>,
    ) -> Result<Fetched> {
        match &self.0 {
            None => answer.await,
            Some(limits) => limits.wait(answer).await,
        }
    }

    /// The reply, whose body breaks off once it has stopped arriving.
    pub(super) fn watch(self, mut reply: Reply) -> Reply {
        if let Some(limits) = self.0 {
            reply.response = reply.response.map(|body| body.through(|body| limits.watch(body)));
        }
        reply
    }
}

impl Limits {
    fn note(&self, slow: &Slow) {
        self.troubles.0.lock().insert(slow.clone(), clock::monotonic());
    }

    fn was_slow(&self, slow: &Slow) -> bool {
        self.troubles.0.lock().get(slow).is_some_and(|at| clock::since(*at) < TROUBLE)
    }

    fn has_trouble(&self) -> bool {
        self.was_slow(&self.registry) || self.was_slow(&self.content)
    }

    async fn wait(
        &self,
        mut answer: impl Future<Output = Result<Fetched>> + Unpin,
    ) -> Result<Fetched> {
        let Patience { head, head_after_trouble, .. } = self.patience;
        let start = clock::monotonic();
        let late = || {
            let waited_ms = clock::since(start).as_millis() as u64;
            Err(OriginError::Timeout { origin: self.origin.clone(), waited_ms }.into())
        };
        for _ in 0..self.heads {
            // Another client may have met the same trouble meanwhile.
            let after_trouble = self.has_trouble();
            let limit = if after_trouble { head_after_trouble } else { head };
            match timeout(limit, &mut answer).await {
                Ok(Ok(Fetched::Object(object))) => {
                    let is_whole = matches!(
                        object.lookup,
                        Lookup::Hit | Lookup::Stale(_) | Lookup::Revalidated
                    );
                    let stopped = !is_whole && self.was_slow(&self.content);
                    return if stopped { late() } else { Ok(Fetched::Object(object)) };
                }
                Ok(answered) => {
                    let is_slow = clock::since(start) > head_after_trouble;
                    if answered.is_err() && !after_trouble && is_slow {
                        self.note(&self.registry);
                    }
                    return answered;
                }
                Err(_) if after_trouble => return late(),
                Err(_) => {}
            }
        }
        self.note(&self.registry);
        late()
    }

    fn watch(self, body: BodyStream) -> BodyStream {
        let Patience { body: usual, body_after_trouble, .. } = self.patience;
        let limit = if self.has_trouble() { body_after_trouble } else { usual };
        Box::pin(Watched { body, silence: Silence::new(limit), limits: self })
    }
}

struct Watched {
    body: BodyStream,
    silence: Silence,
    limits: Limits,
}

impl Stream for Watched {
    type Item = Piece;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let polled = this.body.as_mut().poll_next(cx);
        if let Some(piece) = ready!(this.silence.watch(polled, cx)) {
            return Poll::Ready(piece);
        }
        this.limits.note(&this.limits.content);
        this.limits.note(&this.limits.registry);
        let reason = format!("nothing arrived for {} ms", this.silence.limit.as_millis());
        Poll::Ready(Some(Err(BodyError(reason))))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::StreamExt;
    use futures::future::{pending, ready};
    use futures::stream;
    use tokio::time::sleep;

    use super::*;
    use crate::fetch::FetchError;

    const HEAD: Duration = Duration::from_millis(300);

    fn limits(troubles: &Arc<Troubles>, content: u8, heads: u32) -> Limits {
        let after = Duration::from_millis(1);
        let patience = Patience {
            head: HEAD,
            body: HEAD,
            head_after_trouble: after,
            body_after_trouble: after,
        };
        Limits {
            troubles: Arc::clone(troubles),
            registry: Slow::Registry("images/ghcr.io".to_owned()),
            content: Slow::Content(ObjectKey::new([content; 32])),
            origin: "https://ghcr.io".to_owned(),
            patience,
            heads,
        }
    }

    async fn waited(limits: &Limits) -> Duration {
        let start = clock::monotonic();
        let answer = limits.wait(pending()).await;
        assert!(matches!(answer, Err(FetchError::Origin(OriginError::Timeout { .. }))));
        clock::since(start)
    }

    #[tokio::test]
    async fn a_silent_registry_is_waited_for_once() {
        let troubles = Arc::default();
        let range = limits(&troubles, 1, 2);
        assert!(waited(&range).await >= HEAD * 2, "the layer may still be arriving");
        assert!(waited(&limits(&troubles, 2, 1)).await < HEAD);
        assert!(waited(&range).await < HEAD);
        let other = Limits { registry: Slow::Registry("images/quay.io".to_owned()), ..range };
        assert!(waited(&Limits { heads: 1, ..other }).await >= HEAD, "another registry");
    }

    #[tokio::test]
    async fn a_body_may_be_slow_and_not_silent() {
        let troubles = Arc::default();
        let piece = |_| async {
            sleep(HEAD / 6).await;
            Ok(Bytes::from_static(b"a"))
        };
        let slow = stream::iter(0..10).then(piece);
        let whole = limits(&troubles, 1, 1).watch(Box::pin(slow)).collect::<Vec<_>>().await;
        assert!(whole.len() == 10 && whole.iter().all(Result::is_ok));
        let silent = stream::iter([Ok(Bytes::from_static(b"a"))]).chain(stream::pending());
        let mut cut = limits(&troubles, 1, 1).watch(Box::pin(silent));
        assert!(cut.next().await.unwrap().is_ok() && cut.next().await.unwrap().is_err());
        assert!(waited(&limits(&troubles, 1, 1)).await < HEAD, "its client goes on elsewhere");
        let quick = limits(&troubles, 1, 1).wait(ready(Err(FetchError::Closed))).await;
        assert_eq!(quick.err(), Some(FetchError::Closed));
    }
}
