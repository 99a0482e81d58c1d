//! The warnings of an estimate: all that it had to assume, and all that looks implausible (PURE).
//!
//! Each has one measure, the share of the traffic that it may affect, so that they can be ordered.

use schemars::JsonSchema;
use serde::Serialize;

/// What a warning is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum WarningKind {
    /// Files or lines were left out.
    Skipped,
    /// The format or the columns were guessed.
    Format,
    /// The host is missing, or looks wrong.
    Host,
    /// The path may be rewritten, or looks wrong.
    Path,
    /// The query is missing, or has an effect that is not simulated.
    Query,
    /// The method is missing.
    Method,
    /// The status is missing, or looks wrong.
    Status,
    /// The sizes look wrong.
    Size,
    /// Times are missing, or the log is short or has a gap.
    Time,
    /// Requests seem to be logged twice.
    Duplicates,
    /// The offsets of ranges were guessed.
    Ranges,
    /// Only a share of the objects was simulated.
    Sampling,
    /// Lifetimes were assumed, or that content does not change.
    Freshness,
    /// A log does not show who may get a response.
    Privacy,
}

/// An assumption, or something implausible.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct EstimateWarning {
    /// Its subject.
    pub(super) kind: WarningKind,
    /// The share of the requests or of the bytes, whichever is larger, whose result it may change;
    /// null if the log gives no measure.
    pub(super) effect_pct: Option<f64>,
    /// What was assumed or found, and the remedy.
    pub(super) text: String,
}

impl EstimateWarning {
    pub(super) fn new(kind: WarningKind, effect_pct: Option<f64>, text: impl Into<String>) -> Self {
        Self { kind, effect_pct: effect_pct.map(|it| it.clamp(0.0, 100.0)), text: text.into() }
    }

    /// One line of a report.
    pub(super) fn show(&self) -> String {
        match self.effect_pct {
            Some(pct) => format!("[{pct:.1} %] {}", self.text),
            None => format!("[unknown] {}", self.text),
        }
    }
}

/// The largest effect first, and unknown ones last.
pub(super) fn sort_warnings(mut warnings: Vec<EstimateWarning>) -> Vec<EstimateWarning> {
    let rank = |it: &EstimateWarning| it.effect_pct.unwrap_or(-1.0);
    warnings.sort_by(|one, other| rank(other).total_cmp(&rank(one)));
    warnings
}
