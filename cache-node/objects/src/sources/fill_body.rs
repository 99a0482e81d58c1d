//! Streams a body from the origin into a growing object: readers get the bytes as they arrive, and
//! the store gets whole chunks. A large fill stops when its last reader leaves, unless it is nearly
//! complete.
//!
//! Readers are this node's clients, and nodes that follow the fill for their own clients. A node
//! that takes a copy counts as a reader only once it has a client. Fills that no client started,
//! such as background validations, always continue, and so do those that a range of content with a
//! digest started: such content is stored only as a whole, and its other ranges will be read too.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use shoal_base::heap::on_heap;
use shoal_base::metrics::ResponseSource;
use shoal_http::caching::serve::is_ever_fresh;
use shoal_http::message::resume::is_nearly_complete;
use shoal_message::BodyStream;
use shoal_proto::ObjectHead;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_store::PartialObject;
use shoal_swarm::{BodyWriter, Live};

use super::to_owner::ObjectPublisher;
use crate::copies::is_sent_inline;
use crate::flights::end::FlightEnd;
use crate::flights::job::{FlightJob, FlightPurpose, FlightStep};
use crate::gate::commit::CommitError;

/// How long a fill waits for readers who found it just before it ended.
const LATE_READER_WAIT: Duration = Duration::from_millis(100);
/// The error of a fill that is stopped for lack of readers.
pub(super) const UNREAD: &str = "the last reader has left";

/// The offset at which a body ended, or why it failed.
pub(crate) type BodyEnd = Result<u64, String>;

impl FlightJob {
    /// Stores a body that this node has made, and ends the flight.
    pub(crate) async fn store_body(&mut self, partial: Arc<PartialObject>, body: BodyStream) {
        let live = self.expose_growing(partial);
        let body = self.request.verified(body, live.head());
        let body_end = self.write_body(&live, body, 0..u64::MAX).await;
        let last = self.finish_fill(&live, body_end).await;
        self.finish(last).await;
    }

    /// Streams a whole body into the store.
    pub(crate) async fn fill_with_body(
        &mut self,
        partial: Arc<PartialObject>,
        body: BodyStream,
    ) -> FlightStep {
        let live = self.expose_growing(partial);
        let (mut body, has_arrived) = peek_body(body, live.head().length);
        if !has_arrived {
            body = self.remaining_range(&live, 0..u64::MAX).resumable(body, Some(&live));
        }
        let body_end = self.write_rest(&live, body, 0).await;
        // A step of its own, so that a busy node's batches do not keep the large future of each fill.
        FlightStep::Store(live, body_end)
    }

    /// Writes the origin's bytes from `start` to the object's end, and verifies the whole object.
    pub(super) async fn write_rest(
        &self,
        live: &Arc<Live>,
        body: BodyStream,
        start: u64,
    ) -> BodyEnd {
        if let Some(length) = live.head().length
            && length.saturating_sub(start) > SMALL_OBJECT_BYTES_MAX
            && live.is_storing()
        {
            return on_heap(|| self.write_in_segments(live, body, start, length)).await;
        }
        let body = match start {
            0 => self.request.verified(body, live.head()),
            _ => on_heap(|| self.request.verify_rest(live, start, body)).await?,
        };
        let body = self.engine.digests.watch_for_mismatch(&self.request, body);
        self.write_body(live, body, start..u64::MAX).await
    }

    /// Makes a body from the origin available to readers on this and other nodes.
    pub(crate) fn expose_growing(&mut self, partial: Arc<PartialObject>) -> Arc<Live> {
        let live = Live::new(partial, self.lease.map(|lease| lease.id));
        self.engine.fills.register_fill(&live);
        self.expose_to_readers(live.clone(), ResponseSource::Origin);
        self.entry.live(live.clone());
        // Other nodes follow the fill, so that no byte is lost with this node.
        if is_ever_fresh(&live.head().freshness)
            && live.lease().is_some()
            && !is_sent_inline(live.head())
        {
            self.request_early_copies(&live);
        }
        live
    }

    /// Completes a fill: checks its length, then stores and publishes the object.
    pub(crate) async fn finish_fill(&mut self, live: &Arc<Live>, body_end: BodyEnd) -> FlightStep {
        let length = match body_end {
            Ok(length) if live.head().length.is_none_or(|announced| announced == length) => length,
            Ok(_) => {
                return FlightEnd::aborted("the origin's body differs from its announced length")
                    .into_step();
            }
            Err(reason) => {
                tracing::info!(reason, "a fill was interrupted");
                return FlightEnd::aborted(&reason).into_step();
            }
        };
        match self.commit_grown(live, length, 0).await {
            Ok(stored) => {
                // New requests find the object in the store from here on. But memory may lose a part
                // before its owner has it, and just when its client arrives.
                if !stored.is_borrowed() || self.request.part().is_none() {
                    self.land(FlightEnd::default());
                }
                let publisher = ObjectPublisher::new(self);
                on_heap(|| publisher.place_filled(&stored, live.head())).await;
                self.request_late_copies(live, stored.object_id());
            }
            Err(CommitError::Store(error)) if live.is_storing() => {
                tracing::warn!(%error, "a filled object could not be stored");
            }
            // The store itself reports a disk that rejects writes.
            Err(_) => {}
        }
        FlightEnd::default().into_step()
    }

    /// Streams a body that begins at `part.start` into the growing object. Returns the offset at
    /// which it ended, at most `part.end`.
    pub(crate) async fn write_body(
        &self,
        live: &Arc<Live>,
        mut body: BodyStream,
        part: Range<u64>,
    ) -> BodyEnd {
        let mut writer = live.open_writer(part.start);
        if let Err(reason) = self.write_pieces(live, &mut body, &mut writer, part.end).await {
            writer.settle().await?;
            return Err(reason);
        }
        // Let readers run first: on a busy CPU, storing the last bytes would delay the response.
        tokio::task::yield_now().await;
        writer.finish().await
    }

    async fn write_pieces(
        &self,
        live: &Live,
        body: &mut BodyStream,
        writer: &mut BodyWriter,
        end: u64,
    ) -> Result<(), String> {
        while let Some(piece) = body.next().await {
            writer.write(piece.map_err(|error| error.to_string())?).await?;
            let position = writer.position();
            if position > end {
                return Err("the origin sent more than was requested".to_owned());
            }
            self.require_reader(live, position).await?;
        }
        Ok(())
    }

    /// Ends the growing object if the fill should not continue.
    pub(super) async fn require_reader(&self, live: &Live, received: u64) -> Result<(), String> {
        if self.should_continue(live, received).await {
            return Ok(());
        }
        live.give_up(UNREAD);
        Err(UNREAD.to_owned())
    }

    fn is_for_range_with_digest(&self, head: &ObjectHead) -> bool {
        let ranges = head.length.and_then(|length| self.request.requested_ranges(length));
        ranges.is_some_and(|ranges| !ranges.is_empty()) && self.request.has_digest(head)
    }

    /// Whether the fill should continue. If it has no reader, waits a grace period for one.
    async fn should_continue(&self, live: &Live, received: u64) -> bool {
        let is_read_copy = self.gained_reader && matches!(self.purpose, FlightPurpose::Copy(_));
        if live.readers() > 0
            || !(self.serves_client() || is_read_copy)
            || is_nearly_complete(received, live.head().length)
            || self.is_for_range_with_digest(live.head())
        {
            return true;
        }
        // The origin's body is not read meanwhile.
        let grace = self.request.policy.reader_wait;
        if tokio::time::timeout(grace, live.wait_for_readers(true)).await.is_ok() {
            return true;
        }
        self.flight.unregister();
        tokio::time::timeout(LATE_READER_WAIT, live.wait_for_readers(true)).await.is_ok()
    }

    /// Waits until an object that another node fills has had no reader here for a while.
    pub(crate) async fn wait_until_unread(&self, live: &Live) {
        loop {
            live.wait_for_readers(false).await;
            let received = u64::from(live.chunks_in_order()) * u64::from(live.head().chunk_size);
            if !self.should_continue(live, received).await {
                return;
            }
            // It is nearly complete, or no client started it.
            if live.readers() == 0 {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Returns the body, and whether all of it has arrived in its first piece, as most small ones do.
fn peek_body(body: BodyStream, length: Option<u64>) -> (BodyStream, bool) {
    let mut body = Box::pin(body.peekable());
    let first = body.as_mut().peek().now_or_never().flatten();
    let has_arrived = matches!(first, Some(Ok(piece)) if Some(piece.len() as u64) == length);
    (body, has_arrived)
}
