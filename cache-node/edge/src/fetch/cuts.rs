//! Stores the first and the last bytes of a signed range, which fill no whole part, as cut parts.
//!
//! Invariants: the client gets its bytes whether they can be stored or not. One response holds less than
//! one part in memory.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};

use super::flight::landed;
use super::rest::Rest;
use super::stretch::{GRANT, PartSource};
use super::types::BodyStream;
use crate::policy::parts::{self, Part};

struct CutCollector {
    /// The bytes that have yet to pass.
    rest: Rest,
    source: PartSource,
    /// The cut parts that have yet to pass, in order.
    cuts: VecDeque<Part>,
    /// What has passed of the first one.
    collected: BytesMut,
}

/// Passes on `body`, which is the range `rest`, and stores the cut parts in it.
pub(super) fn store_cuts(rest: Rest, source: PartSource, body: BodyStream) -> BodyStream {
    let numbers = parts::covering(&rest.range);
    let mut ends = vec![numbers.start, numbers.end.saturating_sub(1)];
    ends.dedup();
    let is_missing =
        |part: &Part| !rest.inner.has_part(&part.key(&rest.inner.secret, &rest.request.key));
    let ends = ends.into_iter().filter_map(|number| Part::of(&rest.whole, number));
    let cuts = ends.filter(is_missing).filter_map(|part| part.cut_to(&rest.range)).collect();
    let collector = CutCollector { rest, source, cuts, collected: BytesMut::new() };
    Box::pin(stream::try_unfold((collector, body), |(mut collector, mut body)| async move {
        let Some(piece) = body.next().await.transpose()? else { return Ok(None) };
        collector.collect(&piece).await;
        Ok(Some((piece, (collector, body))))
    }))
}

impl CutCollector {
    /// Takes the next piece of the body, and starts the fills of the cut parts that it completes.
    async fn collect(&mut self, piece: &Bytes) {
        let start = self.rest.range.start;
        let end = start + piece.len() as u64;
        self.rest.range.start = end;
        let index = |offset: u64| (offset.clamp(start, end) - start) as usize;
        while let Some(range) = self.cuts.front().map(Part::range) {
            self.collected.extend_from_slice(&piece[index(range.start)..index(range.end)]);
            let Some(cut) = self.cuts.pop_front_if(|_| range.end <= end) else { break };
            let body = Box::pin(stream::iter([Ok(std::mem::take(&mut self.collected).freeze())]));
            if let Some(mut outcome) = self.source.start_part(&self.rest, cut, body) {
                // Once the client has its last byte, every node can find the part.
                let _ = tokio::time::timeout(GRANT, landed(&mut outcome)).await;
            }
        }
    }
}
