//! PURE. Tracks the sizes of log entries, grouped into spans. They are used to limit the log by
//! bytes, since entries differ in size by orders of magnitude.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// The maximum size of a span, in bytes.
const SPAN_BYTES: u64 = 1024 * 1024;

#[derive(Clone, Copy, Debug)]
struct EntrySpan {
    first: u64,
    last: u64,
    bytes: u64,
}

/// The sizes of the log's entries. The log and the compaction share them.
#[derive(Debug, Default)]
pub(super) struct LogSizes(Mutex<VecDeque<EntrySpan>>);

impl LogSizes {
    /// Records the size of a written entry.
    pub(super) fn add(&self, index: u64, bytes: u64) {
        let mut spans = self.0.lock();
        match spans.back_mut() {
            Some(span) if span.bytes + bytes <= SPAN_BYTES => {
                span.last = index;
                span.bytes += bytes;
            }
            _ => spans.push_back(EntrySpan { first: index, last: index, bytes }),
        }
    }

    /// Forgets the entries from `end` on.
    pub(super) fn truncate(&self, end: u64) {
        let mut spans = self.0.lock();
        while spans.back().is_some_and(|span| span.first >= end) {
            spans.pop_back();
        }
        if let Some(span) = spans.back_mut() {
            span.last = span.last.min(end.saturating_sub(1));
        }
    }

    /// Forgets the entries up to `upto`.
    pub(super) fn purge(&self, upto: u64) {
        let mut spans = self.0.lock();
        while spans.front().is_some_and(|span| span.last <= upto) {
            spans.pop_front();
        }
    }

    /// The approximate size of the entries after `position`, or of all for `None`.
    pub(super) fn bytes_after(&self, position: Option<u64>) -> u64 {
        let spans = self.0.lock();
        let newer = spans.iter().rev().take_while(|span| Some(span.last) > position);
        newer.map(|span| span.bytes).sum()
    }

    /// The position up to which entries can be purged so that about `bytes` remain.
    pub(super) fn purge_position(&self, bytes: u64) -> Option<u64> {
        let spans = self.0.lock();
        let mut kept = 0;
        let mut newest = spans.iter().rev();
        let newest_purged = newest.find(|span| {
            kept += span.bytes;
            kept > bytes
        });
        newest_purged.map(|span| span.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_position_bounds_the_log_in_bytes() {
        let sizes = LogSizes::default();
        for index in 0..100 {
            sizes.add(index, SPAN_BYTES / 2);
        }
        assert_eq!(sizes.bytes_after(None), 50 * SPAN_BYTES);
        assert_eq!(sizes.bytes_after(Some(89)), 5 * SPAN_BYTES);
        assert_eq!(sizes.purge_position(100 * SPAN_BYTES), None);
        assert_eq!(sizes.purge_position(5 * SPAN_BYTES), Some(89));
        sizes.purge(89);
        assert_eq!(sizes.bytes_after(None), 5 * SPAN_BYTES);
        sizes.truncate(95);
        assert_eq!(sizes.bytes_after(None), 3 * SPAN_BYTES);
        sizes.add(95, 2 * SPAN_BYTES);
        assert_eq!(sizes.purge_position(SPAN_BYTES), Some(95));
        sizes.truncate(0);
        assert_eq!(sizes.bytes_after(None), 0);
    }
}
