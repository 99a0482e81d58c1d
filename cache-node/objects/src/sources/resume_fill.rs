//! Completes an object whose filler was lost or whose holders are slow, with
//! range requests to the origin.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use shoal_base::heap::on_heap;
use shoal_http::message::resume::Continuation;
use shoal_message::OriginResponse;
use shoal_proto::ObjectHead;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_swarm::Live;

use super::fill_body::BodyEnd;
use crate::flights::holders::ObjectHolders;
use crate::flights::job::{FlightJob, FlightStep};
use crate::request::error::Result;
use crate::request::remaining_range::RemainingRange;

/// How long the origin has to respond before the flight returns to the slow holders.
const ORIGIN_DEADLINE: Duration = Duration::from_secs(5);
/// Holes that are at most this far apart share a request to the origin. A swarm fetches chunks out of
/// order, so it leaves many small holes.
const HOLE_DISTANCE_BYTES_MAX: u64 = 4 * 1024 * 1024;

impl FlightJob {
    /// Converts a range of a growing object into a range of the representation that it belongs to.
    pub(crate) fn remaining_range(&self, live: &Live, range: Range<u64>) -> RemainingRange {
        let head = ObjectHead::clone(live.head());
        let (whole, range) = match self.request.part() {
            None => (head, range),
            Some(part) => {
                let bytes = part.range();
                let end = bytes.start.saturating_add(range.end).min(bytes.end);
                (part.whole(head), bytes.start + range.start..end)
            }
        };
        RemainingRange::new(&self.engine, &self.request, whole, range)
    }

    /// Continues an object whose filler was lost. The origin sends the bytes after the last chunk
    /// that the filler announced. Missing chunks before that come from other nodes that followed
    /// the filler or, if none of them has a chunk, from the origin too.
    async fn resume(&mut self, live: Arc<Live>) -> FlightStep {
        self.engine.metrics.fills_resumed.inc();
        live.take_over(self.lease.map(|lease| lease.id));
        let end = live.head().length.unwrap_or(u64::MAX);
        let known = u64::from(live.known_in_order()) * u64::from(live.head().chunk_size);
        let known = known.min(end);
        self.entry.live(live.clone());
        let fetched =
            futures::try_join!(self.fetch_range(&live, known..end), self.fill_holes(&live, known));
        self.finish_fill(&live, fetched.map(|(length, ())| length)).await
    }

    /// Fetches the bytes after the leading chunks that this node has. They pass through memory
    /// without being stored.
    pub(crate) async fn fetch_rest(&mut self, live: &Arc<Live>) -> FlightStep {
        let stored_end = (0..).take_while(|chunk| live.has_chunk(*chunk)).count() as u64;
        let end = live.head().length.unwrap_or(u64::MAX);
        let here = (stored_end * u64::from(live.head().chunk_size)).min(end);
        let body_end = self.fetch_range(live, here..end).await;
        self.finish_fill(live, body_end).await
    }

    /// Fetches the missing chunks before the offset `known`.
    async fn fill_holes(&self, live: &Arc<Live>, known: u64) -> Result<(), String> {
        let size = u64::from(live.head().chunk_size);
        let chunks = u32::try_from(known.div_ceil(size)).unwrap_or(u32::MAX);
        let list_missing = || (0..chunks).filter(|chunk| !live.has_chunk(*chunk));
        if list_missing().next().is_none() {
            return Ok(());
        }
        if let Err(error) = self.engine.gatherer.mend(live, chunks).await {
            tracing::debug!(%error, "no other follower has the lost filler's chunks");
        }
        for hole in join_holes(list_missing(), size) {
            let part = u64::from(hole.start) * size..(u64::from(hole.end) * size).min(known);
            self.fetch_range(live, part).await?;
        }
        Ok(())
    }

    /// Fetches a range of the object from the origin; returns where the body ended.
    pub(crate) async fn fetch_range(&self, live: &Arc<Live>, range: Range<u64>) -> BodyEnd {
        if range.is_empty() {
            return Ok(range.end);
        }
        let answer = self.remaining_range(live, range.clone()).request_with_retries().await?;
        self.write_range(live, range, answer).await
    }

    /// Writes the origin's response to the request for a range; returns where the body ended.
    pub(crate) async fn write_range(
        &self,
        live: &Arc<Live>,
        range: Range<u64>,
        (continues, response): (Continuation, OriginResponse),
    ) -> BodyEnd {
        let from = match continues {
            Continuation::AtOffset => range,
            Continuation::FromStart if self.request.part().is_none() => 0..u64::MAX,
            Continuation::FromStart | Continuation::Mismatch => {
                return Err("the origin has another version of the object now".to_owned());
            }
        };
        let body = self.remaining_range(live, from.clone()).resumable(response.body, Some(live));
        if from.end >= live.head().length.unwrap_or(u64::MAX) {
            return self.write_rest(live, body, from.start).await;
        }
        self.write_body(live, body, from).await
    }

    /// Fetches the rest of an object from the origin. If the flight has left slow holders, it returns to
    /// them unless the origin promptly sends the same version.
    pub(crate) async fn continue_at_origin(
        &mut self,
        live: Arc<Live>,
        slow_holders: Option<ObjectHolders>,
    ) -> FlightStep {
        let Some(holders) = slow_holders else { return on_heap(|| self.resume(live)).await };
        let end = live.head().length.unwrap_or(u64::MAX);
        let stored_bytes = u64::from(live.chunks_in_order()) * u64::from(live.head().chunk_size);
        let rest = self.remaining_range(&live, stored_bytes.min(end)..end);
        let result = tokio::time::timeout(ORIGIN_DEADLINE, rest.request()).await;
        let (from, body) = match result {
            Ok(Ok((Continuation::AtOffset, response))) => (stored_bytes..end, response.body),
            Ok(Ok((Continuation::FromStart, response))) if self.request.part().is_none() => {
                (0..u64::MAX, response.body)
            }
            _ => {
                self.entry.ended(Reason::Gone, "this node returns to the object's holders");
                return FlightStep::Pull(Box::new(holders));
            }
        };
        self.engine.metrics.fills_resumed.inc();
        live.take_over(self.lease.map(|lease| lease.id));
        self.entry.live(live.clone());
        let body = self.remaining_range(&live, from.clone()).resumable(body, Some(&live));
        let body_end = self.write_rest(&live, body, from.start).await;
        self.finish_fill(&live, body_end).await
    }
}

/// PURE. The ranges of chunks to request, so that they cover the ascending `missing` ones.
fn join_holes(missing: impl Iterator<Item = u32>, chunk_bytes: u64) -> Vec<Range<u32>> {
    let mut holes: Vec<Range<u32>> = Vec::new();
    for chunk in missing {
        match holes.last_mut() {
            Some(last) if u64::from(chunk - last.end) * chunk_bytes <= HOLE_DISTANCE_BYTES_MAX => {
                last.end = chunk + 1;
            }
            _ => holes.push(chunk..chunk + 1),
        }
    }
    holes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_that_are_close_together_share_a_request() {
        let missing = [1, 2, 4, 9, 15, 16];
        assert_eq!(join_holes(missing.into_iter(), 1024 * 1024), [1..10, 15..17]);
    }
}
