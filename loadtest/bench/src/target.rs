//! Performance targets of benchmarks (PURE): each has a required limit and a more ambitious aim. A
//! figure that was not measured is neither met nor missed.

use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::{report::sheet::ReportSection, units::show_number};
use strum::Display;

/// Whether higher or lower values are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Better {
    /// Higher is better.
    #[strum(to_string = "at least")]
    Higher,
    /// Lower is better.
    #[strum(to_string = "at most")]
    Lower,
}

/// How a figure compares with its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The aim is reached.
    #[strum(to_string = "aim reached")]
    Aim,
    /// The limit is met.
    #[strum(to_string = "met")]
    Met,
    /// The limit is missed.
    #[strum(to_string = "MISSED")]
    Missed,
    /// Not measured.
    #[strum(to_string = "-")]
    Unmeasured,
}

/// One figure and its target.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct Target {
    /// The figure's name.
    pub figure: &'static str,
    /// Its unit; empty for ratios.
    pub unit: &'static str,
    /// The measured value; null when it was not measured.
    pub value: Option<f64>,
    /// Whether higher or lower values are better.
    pub better: Better,
    /// The limit for `met`.
    pub least: f64,
    /// The goal.
    pub aim: f64,
    /// False only if the figure was measured and missed its limit.
    pub met: bool,
    /// How the value compares.
    pub verdict: Verdict,
}

/// The input for a [`Target`]: name, unit, direction, value, limit and aim.
pub type TargetRow = (&'static str, &'static str, Better, Option<f64>, f64, f64);

impl From<TargetRow> for Target {
    fn from((figure, unit, better, value, least, aim): TargetRow) -> Self {
        let reaches = |value: f64, wanted: f64| match better {
            Better::Higher => value >= wanted,
            Better::Lower => value <= wanted,
        };
        let verdict = match value {
            None => Verdict::Unmeasured,
            Some(value) if reaches(value, aim) => Verdict::Aim,
            Some(value) if reaches(value, least) => Verdict::Met,
            Some(_) => Verdict::Missed,
        };
        let met = verdict != Verdict::Missed;
        Self { figure, unit, value, better, least, aim, met, verdict }
    }
}

impl Target {
    fn row(&self) -> Vec<String> {
        let measured = |value| format!("{} {}", show_number(value), self.unit).trim().to_owned();
        vec![
            self.figure.to_owned(),
            self.value.map_or("-".to_owned(), measured),
            format!("{} {}", self.better, show_number(self.least)),
            show_number(self.aim),
            self.verdict.to_string(),
        ]
    }
}

/// All figures as a table.
pub(super) fn table(targets: &[Target]) -> ReportSection {
    let heading = ["", "measured", "wanted", "aim", ""].map(str::to_owned).to_vec();
    let rows = targets.iter().map(Target::row).collect();
    ReportSection { title: "Figures".to_owned(), heading, rows, ..ReportSection::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_depends_on_limit_and_aim() {
        let verdict = |better, value| Target::from(("f", "u", better, value, 100.0, 20.0)).verdict;
        assert_eq!(verdict(Better::Lower, Some(20.0)), Verdict::Aim);
        assert_eq!(verdict(Better::Lower, Some(99.0)), Verdict::Met);
        assert_eq!(verdict(Better::Lower, Some(101.0)), Verdict::Missed);
        assert_eq!(verdict(Better::Lower, None), Verdict::Unmeasured);
    }
}
