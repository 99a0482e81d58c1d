//! Shows the progress of a run: a bar on a terminal, otherwise a line every few seconds. Progress
//! goes to stderr, so that stdout holds only the report. A worker process instead writes JSON lines
//! to stdout; its parent reads them and shows the totals of all workers.

use std::collections::VecDeque;
use std::io::{IsTerminal, Write, stderr, stdout};
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::{Deserialize, Serialize};

use super::LoadRun;
use super::ledger::LiveCounts;
use crate::clock::{Clock, wall_unix_ms};
use crate::sample::{FailedRequest, FailureKind};
use crate::scenario::RunScenario;
use crate::units::{ms, show_bytes};

/// How often the bar is redrawn, pending failures are classified, and a worker reports its totals.
const TICK: Duration = Duration::from_millis(200);
/// How often `--follow` prints a JSON line.
const JSON_LINE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a line is written when stderr is not a terminal.
const TEXT_LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The window over which the bar's rates are averaged.
const BAR_SPAN: Duration = Duration::from_secs(2);

const TEMPLATE: &str = "{bar:28.cyan/blue} {msg}";

/// Supplies the figures for the progress display.
pub(super) trait ProgressSource: Send + Sync {
    /// Classifies the failures that are due at `now`, and returns the counts so far.
    fn live(&self, now: Duration) -> LiveCounts;

    /// The first failures since the last call.
    fn take_failures(&self) -> Vec<RecentFailure>;
}

/// One JSON progress line: the totals so far and the failures since the previous line.
/// `docs/load-testing.md` lists its fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ProgressLine {
    pub(super) at_ms: u64,
    pub(super) at_unix_ms: u64,
    #[serde(flatten)]
    pub(super) live: LiveCounts,
    pub(super) failures: Vec<RecentFailure>,
}

/// A failure in a [`ProgressLine`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RecentFailure {
    at_ms: u64,
    kind: FailureKind,
    detail: String,
}

impl From<FailedRequest> for RecentFailure {
    fn from(example: FailedRequest) -> Self {
        let at_ms = ms(example.at);
        let failure = example.failure;
        Self { at_ms, kind: failure.kind, detail: failure.detail }
    }
}

impl ProgressSource for LoadRun {
    fn live(&self, now: Duration) -> LiveCounts {
        let mut ledger = self.ledger.lock();
        ledger.settle(now);
        ledger.live()
    }

    fn take_failures(&self) -> Vec<RecentFailure> {
        self.ledger.lock().recorder.take_recent().into_iter().map(RecentFailure::from).collect()
    }
}

/// Where progress is shown. Clones share the same display.
#[derive(Clone, Debug)]
pub(super) enum ProgressDisplay {
    /// A bar on a terminal.
    Bar(ProgressBar),
    /// Text lines, when stderr is not a terminal.
    Lines,
    /// JSON lines on stderr.
    Json,
    /// JSON lines on stdout, for the parent process.
    Parent,
}

impl ProgressDisplay {
    /// Chooses the display for this scenario.
    pub(super) fn new(scenario: &RunScenario) -> Self {
        match (scenario.worker, scenario.follow) {
            (Some(_), _) => Self::Parent,
            (None, true) => Self::Json,
            (None, false) if stderr().is_terminal() => Self::Bar(bar(scenario.load.duration())),
            (None, false) => Self::Lines,
        }
    }

    /// Prints a message without disturbing the progress display.
    pub(super) fn note(&self, message: &str) {
        match self {
            Self::Bar(bar) => bar.println(message),
            // Progress output is best effort: a closed stderr must not end a run.
            Self::Lines | Self::Json => drop(writeln!(stderr(), "{message}")),
            Self::Parent => drop(writeln!(stdout(), "{message}")),
        }
    }

    /// Clears the bar.
    pub(super) fn finish(&self) {
        if let Self::Bar(bar) = self {
            bar.finish_and_clear();
        }
    }

    /// Shows counts until the task is aborted.
    pub(super) async fn run<S: ProgressSource>(self, source: Arc<S>, clock: Clock) {
        let mut rates = RateWindow::default();
        let (every, span) = match &self {
            Self::Bar(_) | Self::Parent => (Duration::ZERO, BAR_SPAN),
            Self::Lines => (TEXT_LINE_INTERVAL, TEXT_LINE_INTERVAL),
            Self::Json => (JSON_LINE_INTERVAL, TEXT_LINE_INTERVAL),
        };
        let mut line_at = every;
        loop {
            tokio::time::sleep(TICK).await;
            let now = clock.now();
            let live = source.live(now);
            rates.push(now, live, span);
            if now < line_at {
                continue;
            }
            line_at += every;
            match &self {
                Self::Bar(bar) => {
                    bar.set_position(ms(now));
                    bar.set_message(rates.line(now, &live));
                }
                Self::Lines => self.note(&rates.line(now, &live)),
                Self::Json | Self::Parent => {
                    let at_ms = ms(now);
                    let at_unix_ms = wall_unix_ms();
                    let line =
                        ProgressLine { at_ms, at_unix_ms, live, failures: source.take_failures() };
                    self.note(&serde_json::to_string(&line).unwrap_or_default());
                }
            }
        }
    }
}

fn bar(duration: Duration) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(ms(duration)), ProgressDrawTarget::stderr());
    let style =
        ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_bar());
    bar.with_style(style.progress_chars("━━─"))
}

/// Computes rates over a sliding window (PURE).
#[derive(Clone, Debug, Default)]
struct RateWindow {
    points: VecDeque<(Duration, LiveCounts)>,
}

impl RateWindow {
    fn push(&mut self, now: Duration, live: LiveCounts, span: Duration) {
        self.points.push_back((now, live));
        // Keep one point at or before the window's start, so that the rates cover the whole window.
        while self.points.get(1).is_some_and(|(at, _)| *at + span <= now) {
            self.points.pop_front();
        }
    }

    fn line(&self, now: Duration, live: &LiveCounts) -> String {
        let (since, base) = self.points.front().copied().unwrap_or_default();
        let seconds = now.saturating_sub(since).as_secs_f64();
        let per_s = |amount: u64| if seconds > 0.0 { amount as f64 / seconds } else { 0.0 };
        let requests = per_s(live.verified.saturating_sub(base.verified));
        let bytes = per_s(live.received_bytes.saturating_sub(base.received_bytes));
        let mut line = format!(
            "{:>4} s  {requests:>6.0} requests/s  {:>10}/s  {} failed",
            now.as_secs(),
            show_bytes(bytes as u64),
            live.failed
        );
        for (count, label) in [(live.wrong, "wrong"), (live.abandoned, "abandoned")] {
            if count > 0 {
                line.push_str(&format!("  {count} {label}"));
            }
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sample::RequestFailure;

    #[test]
    fn rates_cover_only_the_last_window() {
        let mut rates = RateWindow::default();
        let span = Duration::from_secs(2);
        let mut live = LiveCounts::default();
        for second in 0..10_u64 {
            live.verified += if second < 5 { 1000 } else { 100 };
            live.received_bytes += 1 << 20;
            rates.push(Duration::from_secs(second), live, span);
        }
        let line = rates.line(Duration::from_secs(9), &live);
        assert_eq!(line, "   9 s     100 requests/s    1.00 MiB/s  0 failed");
        assert_eq!(rates.points.len(), 3);
    }

    #[test]
    fn json_line_has_totals_and_recent_failures() {
        let live = LiveCounts { verified: 7, failed: 1, resent: 2, ..LiveCounts::default() };
        let failure = RequestFailure::new(FailureKind::Closed, "seen");
        let example =
            FailedRequest { edge: Some(0), object: 3, at: Duration::from_millis(900), failure };
        let progress =
            ProgressLine { at_ms: 1000, at_unix_ms: 0, live, failures: vec![example.into()] };
        let line = serde_json::to_value(progress).unwrap();
        assert_eq!((&line["at_ms"], &line["verified"]), (&json!(1000), &json!(7)));
        assert_eq!((&line["failed"], &line["resent"]), (&json!(1), &json!(2)));
        let expected = json!([{ "at_ms": 900, "kind": "closed", "detail": "seen" }]);
        assert_eq!(line["failures"], expected);
    }

    #[test]
    fn wrong_and_abandoned_counts_are_shown_when_nonzero() {
        let live = LiveCounts { failed: 3, wrong: 1, abandoned: 2, ..LiveCounts::default() };
        let line = RateWindow::default().line(Duration::ZERO, &live);
        assert!(line.ends_with("3 failed  1 wrong  2 abandoned"), "{line}");
    }
}
