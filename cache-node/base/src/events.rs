//! The process's most recent log lines, for the status page.
//!
//! Invariants: number and length of the lines are bounded. Repetitions of a line are counted. Only
//! lines that were logged appear here.

use std::collections::VecDeque;
use std::fmt::Write;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Most lines that are kept.
const KEPT_MAX: usize = 64;
/// A line that recurs within this time is counted even if other lines came in between, so that the
/// failed requests of an outage do not displace the line with its cause. In milliseconds.
const REPEAT_WITHIN_MS: u64 = 10_000;
/// Longest text of a line, in bytes.
const TEXT_BYTES_MAX: usize = 400;
/// Lines from other crates are ignored. All of Shoal's crate names begin with this.
pub const CRATE_PREFIX: &str = "shoal";

/// A log line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogLine {
    /// Time of its last occurrence, in Unix milliseconds.
    pub at_ms: u64,
    /// `info`, `warn` or `error`.
    pub level: String,
    /// The message with its fields.
    pub text: String,
    /// Number of occurrences that were consecutive, or at most 10 s apart.
    pub times: u64,
}

#[derive(Debug)]
struct RecentLog(VecDeque<LogLine>);

static RECENT: Mutex<RecentLog> = Mutex::new(RecentLog(VecDeque::new()));

impl RecentLog {
    fn push(&mut self, at_ms: u64, level: &str, text: String) {
        let same = self.0.iter().rposition(|line| line.text == text);
        let repeated = same.filter(|&index| {
            index + 1 == self.0.len() || at_ms.abs_diff(self.0[index].at_ms) <= REPEAT_WITHIN_MS
        });
        let times = repeated.and_then(|index| self.0.remove(index)).map_or(1, |it| it.times + 1);
        if self.0.len() >= KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(LogLine { at_ms, level: level.to_owned(), text, times });
    }
}

/// Returns the kept lines, oldest first.
pub fn recent() -> Vec<LogLine> {
    RECENT.lock().0.iter().cloned().collect()
}

/// A subscriber layer that keeps recent lines.
#[derive(Debug)]
pub struct RecentLines {
    /// Returns the current time in Unix milliseconds.
    pub now_ms: fn() -> u64,
}

impl<S: Subscriber> Layer<S> for RecentLines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let level = match *metadata.level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            _ => return,
        };
        if !metadata.target().starts_with(CRATE_PREFIX) {
            return;
        }
        let mut line = LineVisitor::default();
        event.record(&mut line);
        let text = line.text();
        let mut recent = RECENT.lock();
        recent.push((self.now_ms)(), level, text);
    }
}

#[derive(Default)]
struct LineVisitor {
    message: String,
    details: String,
}

impl LineVisitor {
    fn text(self) -> String {
        let mut text = self.message + &self.details;
        if text.len() > TEXT_BYTES_MAX {
            let end = text.floor_char_boundary(TEXT_BYTES_MAX);
            text.truncate(end);
            text.push('…');
        }
        text
    }
}

impl Visit for LineVisitor {
    fn record_str(&mut self, field: &Field, value: &str) {
        // The message is recorded first. A field whose value the message quotes is not repeated.
        if !self.message.contains(&format!("{value:?}")) {
            self.record_debug(field, &format_args!("{value}"));
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.details, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn own_lines_from_info_up_are_kept_and_repeats_are_counted() {
        let subscriber = tracing_subscriber::registry().with(RecentLines { now_ms: || 1 });
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(term = 7, name = "super-0", "leads");
            tracing::info!(name = "node-2", "member \"node-2\" is down");
            tracing::debug!("nobody cares");
            tracing::info!(target: "another_crate", "not ours");
            tracing::warn!(count = 2, "lost");
            tracing::warn!(count = 2, "lost");
        });
        let kept = recent();
        let texts: Vec<_> =
            kept.iter().map(|line| (line.level.as_str(), line.text.as_str(), line.times)).collect();
        assert_eq!(
            texts,
            [
                ("info", "leads term=7 name=super-0", 1),
                ("info", "member \"node-2\" is down", 1),
                ("warn", "lost count=2", 2)
            ]
        );
    }

    #[test]
    fn number_and_length_of_lines_are_bounded() {
        let mut recent = RecentLog(VecDeque::new());
        for at in 0..1_000 {
            recent.push(at, "info", format!("line {at}"));
        }
        assert_eq!(recent.0.len(), KEPT_MAX);
        assert_eq!(recent.0.back().map(|last| last.text.as_str()), Some("line 999"));
        let long = LineVisitor { message: "ü".repeat(TEXT_BYTES_MAX), details: String::new() };
        assert_eq!(long.text().len(), TEXT_BYTES_MAX + "…".len());
    }

    #[test]
    fn alternating_lines_do_not_displace_an_earlier_one() {
        let mut recent = RecentLog(VecDeque::new());
        recent.push(0, "warn", "cause".into());
        for at in 0..100 {
            recent.push(at, "info", "failed".into());
            recent.push(at, "info", "stale".into());
        }
        recent.push(REPEAT_WITHIN_MS + 1, "warn", "cause".into());
        let kept: Vec<_> = recent.0.iter().map(|line| (line.text.as_str(), line.times)).collect();
        assert_eq!(kept, [("cause", 1), ("failed", 100), ("stale", 100), ("cause", 1)]);
    }
}
