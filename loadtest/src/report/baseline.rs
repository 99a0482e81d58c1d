//! A run beside an earlier one (PURE): what the earlier run's JSON report says, and which figures became
//! better or worse. Only figures that are shown are read, so reports of older and newer versions serve too.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use strum::IntoStaticStr;

use super::document::{CurvePoint, REPORT_VERSION, Report};
use super::over_time::StretchReport;

/// Figures that differ by less are called the same: runs on one machine differ by as much.
const SAME_PCT: f64 = 5.0;

/// How a figure is written for people.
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

/// What is compared: its name, its unit, where it is in a report, and whether more of it is better.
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

/// Flags without which figures cannot be compared: key, name, and what older reports mean by its absence.
const CONDITIONS: [(&str, &str, &str); 7] = [
    ("duration_ms", "duration in ms", "unknown"),
    ("rate_per_s", "requests per second", "unknown"),
    ("shape", "shape", "constant"),
    ("closed_clients", "clients of a closed loop", "none"),
    ("objects", "objects", "unknown"),
    ("zipf_exponent", "popularity exponent", "unknown"),
    ("workload_seed", "workload seed", "unknown"),
];

/// What became of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema, IntoStaticStr)]
#[schemars(rename = "FigureChange")]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Change {
    /// Better, by more than chance.
    Better,
    /// Worse, by more than chance.
    Worse,
    /// Not different by more than chance.
    #[strum(serialize = "about the same")]
    Same,
}

/// One figure of both runs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "ComparedFigure")]
pub struct Row {
    /// What it is.
    pub what: &'static str,
    /// Its unit.
    pub unit: Unit,
    /// Of the earlier run.
    pub before: f64,
    /// Of this run.
    pub now: f64,
    /// This run divided by the earlier one; null where that was zero.
    pub ratio: Option<f64>,
    /// What became of it.
    pub change: Change,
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
    /// Every figure that both have.
    pub rows: Vec<Row>,
    /// For the charts.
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
    /// Its latency by percentile.
    pub latency_curve: Vec<CurvePoint>,
    /// Its course.
    #[serde(default)]
    pub stretches: Vec<StretchReport>,
    #[serde(flatten)]
    others: Value,
}

impl Baseline {
    /// Reads an earlier run's JSON report.
    ///
    /// # Errors
    /// When it is none, or has another version.
    pub fn read(text: &str) -> Result<Self, String> {
        let remedy = "give the file that `--json FILE` of a run or a scenario wrote";
        let baseline: Self = serde_json::from_str(text)
            .map_err(|error| format!("this is no report of a run: {error}; {remedy}"))?;
        match baseline.report_version {
            REPORT_VERSION => Ok(baseline),
            other => Err(format!(
                "its report_version is {other}, but this program reads {REPORT_VERSION}; {remedy}"
            )),
        }
    }

    /// Compares `report` with this one, which people know by `name`.
    pub fn beside(self, report: &Report, name: String) -> Comparison {
        let now = serde_json::to_value(report).unwrap_or_default();
        let figure = |(what, unit, path, more): (_, _, &str, _)| {
            let of = |report: &Value| report.pointer(path)?.as_f64();
            Some(row(what, unit, (of(&self.others)?, of(&now)?), more))
        };
        let said = |scenario: &Value, key: &str, absent: &str| match &scenario[key] {
            Value::Null => absent.to_owned(),
            Value::String(text) => text.clone(),
            other => other.as_f64().map_or_else(|| other.to_string(), |value| value.to_string()),
        };
        let difference = |(key, name, absent): (&str, &str, &str)| {
            let (before, now) =
                (said(&self.scenario, key, absent), said(&now["scenario"], key, absent));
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

fn row(what: &'static str, unit: Unit, (before, now): (f64, f64), more_is_better: bool) -> Row {
    let grew = now > before;
    let apart_pct = 100.0 * (now - before).abs() / before.abs().max(1e-9);
    let change = match (apart_pct <= SAME_PCT, grew == more_is_better) {
        (true, _) => Change::Same,
        (false, true) => Change::Better,
        (false, false) => Change::Worse,
    };
    Row { what, unit, before, now, ratio: (before > 0.0).then(|| now / before), change }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn better_depends_on_which_way_is_good() {
        let of = |before, now, more| row("x", Unit::Number, (before, now), more).change;
        assert_eq!(of(100.0, 104.0, true), Change::Same);
        assert_eq!(
            (of(100.0, 120.0, true), of(100.0, 120.0, false)),
            (Change::Better, Change::Worse)
        );
        assert_eq!(
            (of(100.0, 80.0, true), of(100.0, 80.0, false)),
            (Change::Worse, Change::Better)
        );
        assert_eq!((of(0.0, 0.0, false), of(0.0, 3.0, false)), (Change::Same, Change::Worse));
        assert_eq!(row("x", Unit::Us, (0.0, 3.0), false).ratio, None);
    }

    #[test]
    fn what_is_no_report_is_said() {
        let said = Baseline::read("{}").unwrap_err();
        assert!(said.contains("no report") && said.contains("--json FILE"), "{said}");
    }
}
