//! The ways in which a run can meet its thresholds without having tested what it was meant to (PURE).

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;

use crate::driver::LoadOutcome;
use crate::scenario::RunScenario;
use crate::scenario::load::Share;
use crate::units::{show_count, show_counted, show_duration, show_period};

/// What a run has left untested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ShortfallKind {
    /// A signal stopped the run.
    Interrupted,
    /// The default `--duration` ended before the trace.
    PartialTrace,
    /// Requests were cut off, so their results are unknown.
    Unfinished,
    /// No request was due.
    NoRequests,
    /// No byte of a successful response was verified.
    NoContent,
    /// Too many responses of a replay cannot be the content that its log records.
    OtherContent,
    /// A fault of the scenario was not injected, or not undone.
    FaultNotDone,
}

/// A reason why a run does not pass, whatever its thresholds are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Shortfall {
    /// The kind of reason.
    pub kind: ShortfallKind,
    /// What happened, and the remedy.
    pub detail: String,
}

/// Formats a line for the list of thresholds.
impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "missed  {}", self.detail)
    }
}

pub(super) fn list_shortfalls(outcome: &LoadOutcome, scenario: &RunScenario) -> Vec<Shortfall> {
    let RunScenario { load, limits, .. } = scenario;
    let due = outcome.due();
    let share = load.share.unwrap_or(Share::WHOLE);
    let in_trace = outcome.trace.as_ref().map_or(0, |trace| trace.requests.len() as u64);
    let planned = (0..in_trace).filter(|number| share.contains(*number)).count() as u64;
    let must_end = !limits.allows_early_end;
    let allow = "to judge only that part, add --allow-early-end";
    let (sized, unlike) = (outcome.recorder.sized, outcome.recorder.unlike_log);
    let all = [
        (
            must_end && outcome.interrupted,
            ShortfallKind::Interrupted,
            format!(
                "the run was stopped after {} of {}; {allow}",
                show_period(outcome.elapsed.min(load.duration()).as_secs_f64()),
                show_duration(load.duration())
            ),
        ),
        (
            must_end && !outcome.interrupted && load.duration.is_none() && due < planned,
            ShortfallKind::PartialTrace,
            format!(
                "the default of {} ended after {} of the trace's {} requests; set --duration to \
                 the time that you want to replay",
                show_duration(load.duration()),
                show_count(due),
                show_count(planned)
            ),
        ),
        (
            outcome.unfinished() > 0,
            ShortfallKind::Unfinished,
            format!(
                "the run cut off {} without a result; let it wait for the last responses",
                show_counted(outcome.unfinished(), "request")
            ),
        ),
        (
            due == 0,
            ShortfallKind::NoRequests,
            "no request was due; raise --rate or --duration".to_owned(),
        ),
        (
            due > 0 && outcome.recorder.content_bytes == 0 && limits.content_min_pct > 0.0,
            ShortfallKind::NoContent,
            "no byte of content was verified; check the statuses and failures, or add \
             --min-content 0 to test only HEAD requests, redirects or errors"
                .to_owned(),
        ),
        (
            100.0 * (sized.saturating_sub(unlike) as f64) < limits.content_min_pct * sized as f64,
            ShortfallKind::OtherContent,
            format!(
                "{} of {} cannot be the logged content, judged by size; check whether the site \
                 sends a placeholder page, or add --min-content 0",
                show_count(unlike),
                show_counted(sized, "response")
            ),
        ),
    ];
    let found = all.into_iter().filter(|(applies, ..)| *applies);
    found.map(|(_, kind, detail)| Shortfall { kind, detail }).collect()
}
