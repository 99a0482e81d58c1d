//! Limits concurrent uploads: a few chunks are sent at a time, in the requested order. If all were
//! sent at once, all would arrive late, and none could be passed on in the meantime. With too few,
//! the connection is idle when receivers are busy.
//!
//! A slot is held from before a chunk is read until its last byte is passed to the operating
//! system, or for [`HELD_MS_MAX`]. A lane that is far faster than those in the slots needs none: the
//! slots are then held by slow receivers, and not because this node's link is full.
//!
//! A large machine has *extra* slots, which it uses only while chunks leave within [`QUICK_HOLD`]. Cores
//! or the disk are then the bottleneck, and further chunks cannot delay the others much.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use prometheus::IntGauge;
use shoal_base::clock;
use shoal_base::memory::MemoryBudget;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::body::Body;
use tonic::server::NamedService;
use tower_service::Service;

use crate::limits::UPLOAD_SLOTS;

/// Eight chunks of 256 KiB take this long at about 3 Gbit/s.
const QUICK_HOLD: Duration = Duration::from_millis(5);
/// Time after which a chunk that is still being sent frees its slot, in milliseconds.
const HELD_MS_MAX: u64 = 1_000;

/// A lane needs no slot once the slots' mean age is this many times its own time per chunk.
const FASTER_TIMES: u32 = 8;
/// Number of chunks over which that time is averaged.
const AVERAGED_CHUNKS: u32 = 4;

/// The average time that one lane takes to send a chunk, if it has sent any.
#[derive(Clone, Copy, Default)]
pub(super) struct SendTime(Option<Duration>);

impl SendTime {
    pub(super) fn record(&mut self, took: Duration) {
        self.0 = Some((self.0.unwrap_or(took) * (AVERAGED_CHUNKS - 1) + took) / AVERAGED_CHUNKS);
    }
}

/// The slots in use.
#[derive(Default)]
struct TakenSlots {
    /// When each was taken, by its number.
    since: BTreeMap<u64, Instant>,
    next: u64,
    /// Those without a permit.
    extras: BTreeSet<u64>,
    hold_time: SendTime,
}

impl TakenSlots {
    fn add(&mut self) -> u64 {
        self.next += 1;
        self.since.insert(self.next, clock::monotonic());
        self.next
    }

    fn mean_age(&self) -> Duration {
        let now = clock::monotonic();
        let total: Duration = self.since.values().map(|since| now.duration_since(*since)).sum();
        total.checked_div(self.since.len() as u32).unwrap_or_default()
    }
}

/// PURE. Whether chunks leave so quickly that an extra slot may be used.
fn is_quick(hold_time: SendTime, mean_age: Duration) -> bool {
    hold_time.0.is_some_and(|held| held.max(mean_age) < QUICK_HOLD)
}

/// The upload slots of a node.
pub(super) struct UploadSlots {
    /// Has `count` permits.
    free: Semaphore,
    count: usize,
    taken: Mutex<TakenSlots>,
    /// The most slots, including extra ones.
    count_max: Box<dyn Fn() -> usize + Send + Sync>,
    held_max: Duration,
    /// Shows the number of waiting chunks.
    waiting: IntGauge,
}

/// Increments a gauge, and decrements it on drop.
pub(super) struct GaugeGuard(IntGauge);

impl GaugeGuard {
    pub(super) fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// A slot in use. It is freed on drop, or earlier if it is held for too long.
pub(super) struct UploadSlot {
    slots: Arc<UploadSlots>,
    number: u64,
}

impl Drop for UploadSlot {
    fn drop(&mut self) {
        self.slots.release(self.number);
    }
}

impl UploadSlots {
    /// Creates a node's slots; `waiting` shows the number of waiting chunks.
    pub(super) fn for_node(budget: MemoryBudget, waiting: IntGauge) -> Arc<Self> {
        let slots = Self::new(UPLOAD_SLOTS.least, Duration::from_millis(HELD_MS_MAX), waiting);
        Arc::new(Self { count_max: Box::new(move || UPLOAD_SLOTS.current(&budget)), ..slots })
    }

    fn new(count: usize, held_max: Duration, waiting: IntGauge) -> Self {
        let free = Semaphore::new(count);
        let count_max = Box::new(move || count);
        Self { free, count, taken: Mutex::default(), count_max, held_max, waiting }
    }

    /// Waits for a slot in first-come, first-served order, unless there is an extra one.
    pub(super) async fn take(self: &Arc<Self>) -> UploadSlot {
        if let Some(number) = self.take_extra(is_quick) {
            return UploadSlot { slots: self.clone(), number };
        }
        let _waiting = GaugeGuard::new(&self.waiting);
        let mut free = std::pin::pin!(self.free.acquire());
        loop {
            let oldest = self.taken.lock().since.first_key_value().map(|(slot, at)| (*slot, *at));
            let held = oldest.map_or(Duration::ZERO, |(_, since)| clock::since(since));
            tokio::select! {
                biased;
                permit = &mut free => break permit.into_iter().for_each(SemaphorePermit::forget),
                () = tokio::time::sleep(self.held_max.saturating_sub(held)) => {
                    oldest.into_iter().for_each(|(slot, _)| self.release(slot));
                }
            }
        }
        let number = self.taken.lock().add();
        UploadSlot { slots: self.clone(), number }
    }

    fn take_extra(&self, is_quick: fn(SendTime, Duration) -> bool) -> Option<u64> {
        if self.free.available_permits() > 0 {
            return None;
        }
        let mut taken = self.taken.lock();
        if self.count + taken.extras.len() >= (self.count_max)()
            || !is_quick(taken.hold_time, taken.mean_age())
        {
            return None;
        }
        let number = taken.add();
        taken.extras.insert(number);
        Some(number)
    }

    /// Like [`UploadSlots::take`]; `None` if a lane with this time per chunk may send without a slot.
    pub(super) async fn take_for(self: &Arc<Self>, time: SendTime) -> Option<UploadSlot> {
        let Some(own) = time.0 else { return Some(self.take().await) };
        let overtake = async {
            while let Some(left) = (own * FASTER_TIMES).checked_sub(self.mean_age()) {
                tokio::time::sleep(left).await;
            }
        };
        tokio::select! {
            biased;
            slot = self.take() => Some(slot),
            () = overtake => None,
        }
    }

    fn mean_age(&self) -> Duration {
        self.taken.lock().mean_age()
    }

    /// Frees a slot, unless that was done before.
    fn release(&self, slot: u64) {
        let mut taken = self.taken.lock();
        let Some(since) = taken.since.remove(&slot) else { return };
        taken.hold_time.record(clock::since(since));
        if !taken.extras.remove(&slot) {
            drop(taken);
            self.free.add_permits(1);
        }
    }
}

/// The slots of chunks that are part of a response body, or the memory of its message.
#[derive(Clone, Default)]
pub(super) struct PendingSlots(Arc<Mutex<Vec<Box<dyn Send>>>>);

impl PendingSlots {
    /// Assigns a slot to the next chunk of the body.
    pub(super) fn push(&self, slot: impl Send + 'static) {
        self.0.lock().push(Box::new(slot));
    }
}

/// Data that holds slots until it was sent.
struct BytesWithSlots {
    bytes: Bytes,
    _slots: Vec<Box<dyn Send>>,
}

/// Wraps a service, so that response bodies hold their upload slots.
#[derive(Clone)]
pub struct SlotHoldingService<S>(pub(super) S);

impl<S: NamedService> NamedService for SlotHoldingService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, R> Service<R> for SlotHoldingService<S>
where
    S: Service<R, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        let answer = self.0.call(request);
        Box::pin(async move {
            let mut answer = answer.await?;
            Ok(match answer.extensions_mut().remove::<PendingSlots>() {
                Some(leaving) => answer.map(|body| hold_slots_until_sent(body, leaving)),
                None => answer,
            })
        })
    }
}

impl AsRef<[u8]> for BytesWithSlots {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Makes each piece of a body hold the slots of its chunks until it was sent.
fn hold_slots_until_sent(body: Body, leaving: PendingSlots) -> Body {
    Body::new(body.map_frame(move |frame| {
        frame.map_data(|bytes| {
            let slots = std::mem::take(&mut *leaving.0.lock());
            if slots.is_empty() {
                bytes
            } else {
                Bytes::from_owner(BytesWithSlots { bytes, _slots: slots })
            }
        })
    }))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn slots_are_granted_in_request_order() {
        let waiting = IntGauge::new("waiting", "waiting").unwrap();
        let slots = Arc::new(UploadSlots::new(2, Duration::from_secs(3600), waiting.clone()));
        let one = slots.take().await;
        let _two = slots.take().await;
        let first = slots.take();
        let second = slots.take();
        let mut first = std::pin::pin!(first);
        let mut second = std::pin::pin!(second);
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        assert_eq!(waiting.get(), 2);
        let body = Body::new(http_body_util::Full::new(Bytes::from_static(b"a chunk")));
        let leaving = PendingSlots::default();
        leaving.push(one);
        let mut body = hold_slots_until_sent(body, leaving);
        let bytes = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(&bytes[..], b"a chunk");
        let tail = bytes.slice(5..);
        drop(bytes);
        assert!(first.as_mut().now_or_never().is_none(), "the end of the chunk was not sent yet");
        drop(tail);
        assert!(second.as_mut().now_or_never().is_none(), "it is not its turn");
        assert!(first.as_mut().now_or_never().is_some());
        assert_eq!(waiting.get(), 1);
    }

    #[tokio::test]
    async fn only_a_far_faster_lane_overtakes_those_in_the_slots() {
        let hour = Duration::from_secs(3600);
        let slots =
            Arc::new(UploadSlots::new(1, hour, IntGauge::new("waiting", "waiting").unwrap()));
        let _slow = slots.take().await;
        let fast = slots.take_for(SendTime(Some(Duration::from_millis(1))));
        assert!(tokio::time::timeout(Duration::from_secs(60), fast).await.unwrap().is_none());
        for time in [None, Some(hour)] {
            assert!(slots.take_for(SendTime(time)).now_or_never().is_none());
        }
    }

    #[tokio::test]
    async fn slow_receiver_does_not_block_others() {
        let waiting = IntGauge::new("waiting", "waiting").unwrap();
        let slots = Arc::new(UploadSlots::new(1, Duration::from_millis(20), waiting));
        let slow = slots.take().await;
        let next = slots.take().await;
        drop(slow);
        assert!(slots.free.available_permits() == 0, "an expired slot is not released twice");
        drop(next);
        assert_eq!(slots.free.available_permits(), 1);
    }

    #[tokio::test]
    async fn extra_slots_are_bounded_and_only_for_quick_chunks() {
        let waiting = IntGauge::new("waiting", "waiting").unwrap();
        let slots = UploadSlots::new(1, Duration::from_secs(3600), waiting);
        let slots = Arc::new(UploadSlots { count_max: Box::new(|| 3), ..slots });
        let first = slots.take().await;
        assert!(slots.take().now_or_never().is_none(), "nothing is known about the link yet");
        let extras = [(); 3].map(|()| slots.take_extra(|_, _| true));
        assert_eq!(extras.map(|it| it.is_some()), [true, true, false]);
        extras.into_iter().flatten().for_each(|number| slots.release(number));
        drop(first);
        assert_eq!(slots.free.available_permits(), 1, "extra slots add no permits");

        let [quick, slow] = [QUICK_HOLD / 2, QUICK_HOLD];
        for (held, age, expected) in
            [(quick, quick, true), (slow, quick, false), (quick, slow, false)]
        {
            assert_eq!(is_quick(SendTime(Some(held)), age), expected);
        }
    }
}
