//! Decides which bytes of a growing object a follower gets from the filling node itself, and when.
//!
//! A viewer of live video cannot wait until a chunk is full and has spread among the followers. So
//! bytes of an incomplete chunk are sent as pieces. But then the filling node sends each byte to
//! every follower, which is affordable only for slow responses: the pace limits that to about
//! 4 MiB/s per follower, and a faster response is exchanged in whole chunks.
//!
//! PURE: times are arguments, in milliseconds since the follower's stream began.

/// How long bytes wait for the rest of their chunk before they are sent as a piece.
const PIECE_WAIT_MS: u64 = 25;
/// Shortest average time per chunk at which the chunks are still sent directly.
const CHUNK_INTERVAL_MS: u64 = 60;
/// Number of chunks that may be sent directly without any pause, such as a video's key frame.
const BURST_CHUNKS: u64 = 8;
const BURST_MS: u64 = BURST_CHUNKS * CHUNK_INTERVAL_MS;

/// What a follower has received of the next chunk, and when it gets more.
#[derive(Debug, Default)]
pub(super) struct PieceSchedule {
    /// Bytes of the next chunk that were sent as pieces.
    sent: usize,
    /// When the waiting bytes are sent.
    due_ms: Option<u64>,
    /// When the chunks so far would have ended at the allowed pace; `None` without a limit.
    paced_ms: Option<u64>,
}

impl PieceSchedule {
    /// A schedule that limits the chunks which are sent directly.
    pub(super) fn paced() -> Self {
        Self { paced_ms: Some(0), ..Self::default() }
    }

    /// Bytes of the next chunk that were sent as pieces.
    pub(super) fn sent(&self) -> usize {
        self.sent
    }

    /// The earliest time at which the next chunk may be sent directly. A chunk that has begun is
    /// completed.
    fn allowed_ms(&self) -> u64 {
        let paced_ms = if self.sent == 0 { self.paced_ms } else { None };
        let paced_ms = paced_ms.unwrap_or(0);
        (paced_ms + CHUNK_INTERVAL_MS).saturating_sub(BURST_MS)
    }

    /// When to send a piece, now that `arrived` bytes of the next chunk are here.
    pub(super) fn plan_piece(&mut self, now_ms: u64, arrived: usize) -> Option<u64> {
        let due_ms = self.due_ms.unwrap_or((now_ms + PIECE_WAIT_MS).max(self.allowed_ms()));
        self.due_ms = (arrived > self.sent).then_some(due_ms);
        self.due_ms
    }

    /// Records a piece that was sent.
    pub(super) fn record_piece(&mut self, bytes: usize) {
        self.sent += bytes;
        self.due_ms = None;
    }

    /// Moves on to the following chunk. Returns the offset from which the completed chunk is sent
    /// directly; `None` if the follower has to request it.
    pub(super) fn complete_chunk(&mut self, now_ms: u64) -> Option<usize> {
        let from = (self.allowed_ms() <= now_ms).then_some(self.sent);
        // Requested chunks count too, so that no part of a fast response is sent twice. The upper bound
        // lets pieces resume as soon as the response slows down.
        let next =
            |paced_ms: u64| (paced_ms.max(now_ms) + CHUNK_INTERVAL_MS).min(now_ms + BURST_MS);
        *self = Self { paced_ms: self.paced_ms.map(next), ..Self::default() };
        from
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 chunks are sent directly if one is completed every `interval_ms`.
    fn count_direct(mut schedule: PieceSchedule, interval_ms: u64) -> usize {
        (0..1_000).filter_map(|chunk| schedule.complete_chunk(chunk * interval_ms)).count()
    }

    #[test]
    fn only_slow_responses_and_short_bursts_are_sent_directly() {
        assert_eq!(count_direct(PieceSchedule::paced(), 60), 1_000);
        assert_eq!(count_direct(PieceSchedule::paced(), 2), 8);
        assert!(count_direct(PieceSchedule::paced(), 30) < 20);
        assert_eq!(count_direct(PieceSchedule::default(), 0), 1_000);
    }

    #[test]
    fn later_bytes_do_not_postpone_a_piece() {
        let mut schedule = PieceSchedule::paced();
        assert_eq!(schedule.plan_piece(0, 0), None);
        assert_eq!(schedule.plan_piece(100, 10), Some(125));
        assert_eq!(schedule.plan_piece(120, 30), Some(125));
        schedule.record_piece(30);
        assert_eq!(schedule.plan_piece(130, 30), None);
        assert_eq!(schedule.plan_piece(140, 31), Some(165));
        assert_eq!(schedule.complete_chunk(150), Some(30));
        assert_eq!(schedule.plan_piece(150, 0), None);
    }

    #[test]
    fn pieces_resume_soon_after_a_long_burst() {
        let mut schedule = PieceSchedule::paced();
        assert_eq!((0..500).filter_map(|_| schedule.complete_chunk(1_000)).count(), 8);
        assert_eq!(schedule.plan_piece(1_000, 10), Some(1_060));
        schedule.record_piece(10);
        assert_eq!(schedule.complete_chunk(1_061), Some(10));
    }
}
