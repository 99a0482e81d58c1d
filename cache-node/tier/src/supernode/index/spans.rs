//! PURE. Decides whether a position that a member has seen belongs to this log.
//!
//! A log that was restored from a snapshot uses positions and terms a second time. But a restore
//! needs a restart, and a starting super-node registers under a random id before it proposes anything
//! else. Each registration thus begins a *span*, and the two logs have different spans.

use prost::Message;
use shoal_proto::wire::v1::{LogMark, LogSpan, LogSpans};

/// Most spans that are remembered. Marks of older ones are accepted.
const SPANS_MAX: usize = 1_024;
/// Most spans in a summary.
const SUMMARY_SPANS_MAX: usize = 16;

/// Adds a span. A position belongs to only one.
pub(super) fn begin(spans: &mut Vec<LogSpan>, span: LogSpan) {
    if spans.last().is_none_or(|last| last.first_position < span.first_position) {
        spans.push(span);
        spans.drain(..spans.len().saturating_sub(SPANS_MAX));
    }
}

/// Whether a log with these spans, whose last commands are at `end`, has the mark.
pub(super) fn contains(spans: &[LogSpan], end: u64, mark: LogMark) -> bool {
    let (earlier, later) =
        spans.split_at(spans.partition_point(|it| it.first_position <= mark.position));
    let Some(span) = earlier.last() else { return mark.position <= end };
    span.id == mark.span_id && mark.position <= later.first().map_or(end, |next| next.previous_end)
}

/// Summarizes a log for another super-node: where its history began, its end, and its newest spans.
pub(super) fn summarize(began: u64, spans: &[LogSpan], end: u64) -> Vec<u8> {
    let newest = spans[spans.len().saturating_sub(SUMMARY_SPANS_MAX)..].to_vec();
    let mut summary = [began, end].map(u64::to_be_bytes).concat();
    summary.extend(LogSpans { spans: newest }.encode_to_vec());
    summary
}

/// Whether this log or the summarized one continues the other; `None` if they cannot be compared.
pub(super) fn is_same_log(began: u64, spans: &[LogSpan], end: u64, summary: &[u8]) -> Option<bool> {
    let rest = summary.strip_prefix(began.to_be_bytes().as_slice())?;
    let (their_end, rest) = rest.split_first_chunk::<8>()?;
    let their_end = u64::from_be_bytes(*their_end);
    let theirs = LogSpans::decode(rest).ok()?.spans;
    let our_mark = LogMark { position: end, span_id: spans.last()?.id };
    let their_mark = LogMark { position: their_end, span_id: theirs.last()?.id };
    Some(contains(spans, end, their_mark) || contains(&theirs, their_end, our_mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_log_is_the_same_and_a_forked_one_is_not() {
        let first = LogSpan { id: 7, first_position: 10, previous_end: 9 };
        let restored = [first, LogSpan { id: 8, first_position: 23, previous_end: 20 }];
        for (end, expected) in [(15, true), (20, true), (21, false), (50, false), (90, false)] {
            let there = is_same_log(10, &restored, 50, &summarize(10, &[first], end));
            let here = is_same_log(10, &[first], end, &summarize(10, &restored, 50));
            assert_eq!([there, here], [Some(expected); 2], "{end}");
        }
        assert_eq!(is_same_log(10, &restored, 50, &summarize(11, &[first], 90)), None);
    }

    #[test]
    fn a_restored_log_lacks_later_marks_however_far_it_has_grown() {
        let first = LogSpan { id: 7, first_position: 10, previous_end: 9 };
        let restored = [first, LogSpan { id: 8, first_position: 23, previous_end: 20 }];
        let has = |span_id, position| contains(&restored, 900, LogMark { position, span_id });
        assert!(has(7, 10) && has(7, 20) && has(8, 23) && has(8, 900));
        assert!(!has(7, 21) && !has(7, 500) && !has(9, 23) && !has(8, 901));
        assert!(has(6, 5), "its span is forgotten");
    }
}
