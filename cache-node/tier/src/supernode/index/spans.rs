//! PURE. Decides whether a position that a node has seen belongs to this log.
//!
//! A log that was restored from a snapshot uses positions and terms a second time. But a restore
//! needs a restart, and a starting super-node registers under a random id before it proposes anything
//! else. Each registration thus begins a *span*, and the two logs have different spans.

use shoal_proto::wire::v1::{LogMark, LogSpan};

/// Most spans that are remembered. Marks of older ones are accepted.
const SPANS_MAX: usize = 1_024;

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

#[cfg(test)]
mod tests {
    use super::*;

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
