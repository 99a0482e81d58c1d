//! Compares a run with the JSON report of an earlier run (PURE), and shows which figures became
//! better or worse. Only the displayed figures are read, so reports from older and newer versions
//! also work.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use strum::IntoStaticStr;

use super::document::{CurvePoint, REPORT_VERSION, RunReport};
use super::over_time::IntervalReport;

/// Figures that differ by at most this percentage count as equal, because runs on one machine vary
/// that much.
const NOISE_MARGIN_PCT: f64 = 5.0;

/// The unit in which a figure is displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Unit {
    /// A count or a ratio.
    Number,
    /// Bytes.
    Bytes,
    /// Bytes per second.
    BytesPerS,
    /// Microseconds.
    Us,
    /// Percent.
    Pct,
}

/// The compared figures: name, unit, JSON pointer into the report, and whether higher is better.
const FIGURES: [(&str, Unit, &str, bool); 17] = [
    ("failed requests", Unit::Number, "/requests/failed", false),
    ("verified requests per second", Unit::Number, "/requests/verified_per_s", true),
    ("received per second", Unit::BytesPerS, "/received/bytes_per_s", true),
    ("latency, 50 % within", Unit::Us, "/latency/p50_us", false),
    ("latency, 90 % within", Unit::Us, "/latency/p90_us", false),
    ("latency, 99 % within", Unit::Us, "/latency/p99_us", false),
    ("latency, 99.9 % within", Unit::Us, "/latency/p99_9_us", false),
    ("latency, longest", Unit::Us, "/latency/max_us", false),
    ("latency, mean", Unit::Us, "/latency/mean_us", false),
    ("first byte, 50 % within", Unit::Us, "/first_byte/p50_us", false),
    ("first byte, 99 % within", Unit::Us, "/first_byte/p99_us", false),
    ("requests to the origin", Unit::Number, "/origin/requests", false),
    ("most requests at the origin at once", Unit::Number, "/origin/concurrency_max", false),
    ("requests that the origin shed", Unit::Number, "/origin/shed", false),
    ("bytes from the origin", Unit::Bytes, "/origin/origin_bytes", false),
    ("origin bytes per unique byte", Unit::Number, "/origin/origin_ratio", false),
    ("offload by bytes", Unit::Pct, "/origin/offload_bytes_pct", true),
];

/// Settings that must match for figures to be comparable: key, name, and the value assumed when an
/// older report lacks the key.
const CONDITIONS: [(&str, &str, &str); 7] = [
    ("duration_ms", "duration in ms", "unknown"),
    ("rate_per_s", "requests per second", "unknown"),
    ("shape", "shape", "constant"),
    ("closed_clients", "clients of a closed loop", "none"),
    ("objects", "objects", "unknown"),
    ("zipf_exponent", "popularity exponent", "unknown"),
    ("workload_seed", "workload seed", "unknown"),
];

/// How a figure changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema, IntoStaticStr)]
#[schemars(rename = "FigureChange")]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum FigureChange {
    /// Better by more than the noise margin.
    Better,
    /// Worse by more than the noise margin.
    Worse,
    /// Within the noise margin.
    #[strum(serialize = "about the same")]
    Same,
}

/// One figure of both runs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "ComparedFigure")]
pub struct ComparedFigure {
    /// The figure's name.
    pub what: &'static str,
    /// The figure's unit.
    pub unit: Unit,
    /// The value in the earlier run.
    pub before: f64,
    /// The value in this run.
    pub now: f64,
    /// This run divided by the earlier run; null if the earlier value is zero.
    pub ratio: Option<f64>,
    /// How the figure changed.
    pub change: FigureChange,
}

/// Both runs side by side.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Comparison {
    /// The earlier report's file name.
    pub baseline: String,
    /// When that report was made.
    pub made_at_unix_ms: u64,
    /// Version of the tool that made it.
    pub tool_version: String,
    /// The command that made it; null when the report does not have it.
    pub command: Option<String>,
    /// Flags that differ: the figures are then not comparable.
    pub differences: Vec<String>,
    /// Every figure that both reports contain.
    pub rows: Vec<ComparedFigure>,
    /// The earlier report, for the charts.
    #[serde(skip)]
    pub run: Baseline,
}

/// An earlier run's report.
#[derive(Clone, Debug, Deserialize)]
pub struct Baseline {
    report_version: u32,
    tool_version: String,
    made_at_unix_ms: u64,
    scenario: Value,
    /// The earlier run's latency by percentile.
    pub latency_curve: Vec<CurvePoint>,
    /// The earlier run's time series.
    #[serde(default)]
    pub stretches: Vec<IntervalReport>,
    #[serde(flatten)]
    others: Value,
}

impl Baseline {
    /// Parses an earlier run's JSON report.
    ///
    /// # Errors
    /// When the text is not a run report, or has another `report_version`.
    pub fn read(text: &str) -> Result<Self, String> {
        let remedy = "give the file that `--json FILE` of a run or a scenario wrote";
        let baseline: Self = serde_json::from_str(text)
            .map_err(|error| format!("not a run report: {error}; {remedy}"))?;
        match baseline.report_version {
            REPORT_VERSION => Ok(baseline),
            other => Err(format!(
                "its report_version is {other}, but this program reads {REPORT_VERSION}; {remedy}"
            )),
        }
    }

    /// Compares `report` with this baseline, which is displayed as `name`.
    pub fn compare(self, report: &RunReport, name: String) -> Comparison {
        let now = serde_json::to_value(report).unwrap_or_default();
        let figure = |(what, unit, path, higher_is_better): (_, _, &str, _)| {
            let value_in = |report: &Value| report.pointer(path)?.as_f64();
            Some(compare_figure(
                what,
                unit,
                value_in(&self.others)?,
                value_in(&now)?,
                higher_is_better,
            ))
        };
        let setting = |scenario: &Value, key: &str, absent: &str| match &scenario[key] {
            Value::Null => absent.to_owned(),
            Value::String(text) => text.clone(),
            other => other.as_f64().map_or_else(|| other.to_string(), |value| value.to_string()),
        };
        let difference = |(key, name, absent): (&str, &str, &str)| {
            let before = setting(&self.scenario, key, absent);
            let now = setting(&now["scenario"], key, absent);
            (before != now).then(|| format!("{name}: {before} before, {now} now"))
        };
        Comparison {
            baseline: name,
            made_at_unix_ms: self.made_at_unix_ms,
            tool_version: self.tool_version.clone(),
            command: self.others["environment"]["command"].as_str().map(str::to_owned),
            differences: CONDITIONS.into_iter().filter_map(difference).collect(),
            rows: FIGURES.into_iter().filter_map(figure).collect(),
            run: self,
        }
    }
}

fn compare_figure(
    what: &'static str,
    unit: Unit,
    before: f64,
    now: f64,
    more_is_better: bool,
) -> ComparedFigure {
    let grew = now > before;
    let difference_pct = 100.0 * (now - before).abs() / before.abs().max(1e-9);
    let change = match (difference_pct <= NOISE_MARGIN_PCT, grew == more_is_better) {
        (true, _) => FigureChange::Same,
        (false, true) => FigureChange::Better,
        (false, false) => FigureChange::Worse,
    };
    ComparedFigure { what, unit, before, now, ratio: (before > 0.0).then(|| now / before), change }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_better_or_worse_depending_on_direction() {
        let change_for =
            |before, now, more| compare_figure("x", Unit::Number, before, now, more).change;
        assert_eq!(change_for(100.0, 104.0, true), FigureChange::Same);
        assert_eq!(
            (change_for(100.0, 120.0, true), change_for(100.0, 120.0, false)),
            (FigureChange::Better, FigureChange::Worse)
        );
        assert_eq!(
            (change_for(100.0, 80.0, true), change_for(100.0, 80.0, false)),
            (FigureChange::Worse, FigureChange::Better)
        );
        assert_eq!(
            (change_for(0.0, 0.0, false), change_for(0.0, 3.0, false)),
            (FigureChange::Same, FigureChange::Worse)
        );
        assert_eq!(compare_figure("x", Unit::Us, 0.0, 3.0, false).ratio, None);
    }

    #[test]
    fn invalid_report_is_rejected_with_a_remedy() {
        let message = Baseline::read("{}").unwrap_err();
        assert!(
            message.contains("not a run report") && message.contains("--json FILE"),
            "{message}"
        );
    }
}
