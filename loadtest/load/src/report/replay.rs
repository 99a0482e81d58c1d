//! How much of its trace a run has replayed (PURE).

use schemars::JsonSchema;
use serde::Serialize;

use crate::scenario::load::LoadArgs;
use crate::units::show_count;
use crate::workload::ParsedTrace;

/// The share of a trace that a run covered.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ReplayCoverage {
    /// The trace's requests that can be replayed.
    pub requests: u64,
    /// Those that were not due before the run ended, or that belong to another `--share`.
    pub left_out: u64,
    /// Everything that was left out or assumed, as sentences.
    pub notes: Vec<String>,
}

impl ReplayCoverage {
    pub(super) fn new(trace: &ParsedTrace, load: &LoadArgs, due: u64) -> Self {
        let requests = trace.requests.len() as u64;
        let left_out = requests.saturating_sub(due);
        let mut notes: Vec<_> = trace.notes.iter().map(|note| format!("Trace: {note}.")).collect();
        if left_out > 0 {
            let remedy = trace.describe_overrun(load).unwrap_or_else(|| match load.share {
                Some(share) => format!("this is share {share}"),
                None => "the run ended first; raise --duration".to_owned(),
            });
            notes.push(format!(
                "Only {} of the trace's {} requests were replayed, so the figures do not describe \
                 it: {remedy}.",
                show_count(due),
                show_count(requests)
            ));
        }
        Self { requests, left_out, notes }
    }
}
