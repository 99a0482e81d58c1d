//! Prints the result table, and writes the JSON report. Runs of single steps add their rows to the
//! existing report.

use std::fs;
use std::io::{Write, stdout};
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::load::LoadTotals;
use crate::settings::ProofSettings;

/// The maximum number of failures printed per step; the JSON file has all of them.
const SHOWN_MAX: usize = 8;

/// A step's results.
pub(crate) struct StepRow(Value);

impl StepRow {
    pub(crate) fn new(
        name: &str,
        found: StepOutcome,
        took_s: f64,
        origin_bytes: u64,
        before: &LoadTotals,
        after: &LoadTotals,
    ) -> Self {
        let (note, done) = match found {
            Ok(note) => (note, true),
            Err(why) => (why, false),
        };
        let requests = (after.verified + after.failed) - (before.verified + before.failed);
        Self(json!({
            "step": name, "done": done, "note": note, "seconds": (took_s * 10.0).round() / 10.0,
            "requests": requests,
            "failed": after.failed - before.failed,
            "wrong": after.wrong - before.wrong,
            "resent": after.resent - before.resent,
            "received_bytes": after.received_bytes - before.received_bytes,
            "origin_bytes": origin_bytes,
        }))
    }

    /// Marks a step in which a machine dies without warning. It may lose up to `lost_max` requests,
    /// which the table counts separately, but must never deliver wrong bytes.
    pub(crate) fn allow_losses(mut self, lost_max: u64) -> Self {
        self.0["lost_max"] = lost_max.into();
        self
    }

    /// Marks a step that must lose requests, to show that the load can detect failures.
    pub(crate) fn control(mut self) -> Self {
        self.0["control"] = Value::Bool(true);
        self
    }
}

/// All steps so far.
pub(crate) struct ProofReport {
    file: PathBuf,
    document: Value,
}

impl ProofReport {
    pub(crate) fn open(settings: &ProofSettings) -> Self {
        let file = settings.out.join("e2e.json");
        let fresh = settings.wants("install");
        let before = if fresh { None } else { fs::read_to_string(&file).ok() };
        let document = before.and_then(|text| serde_json::from_str(&text).ok());
        let document = document.unwrap_or_else(|| {
            json!({
                "versions": settings.versions, "rate_per_s": settings.rate,
                "rung": settings.cluster_kind, "steps": [],
            })
        });
        Self { file, document }
    }

    fn push(&mut self, row: Value) {
        let steps = self.document["steps"].as_array_mut().unwrap();
        steps.retain(|step| step["step"] != row["step"]);
        print_line(&line(&row));
        steps.push(row);
        fs::write(&self.file, serde_json::to_string_pretty(&self.document).unwrap()).unwrap();
    }

    /// Records the time from `helm install` to the first response.
    pub(crate) fn add_install(&mut self, found: Result<(f64, String), String>) {
        let (seconds, note) = found.unwrap();
        let row = json!({
            "step": "install", "done": true, "note": note, "seconds": (seconds * 10.0).round() / 10.0,
            "requests": 0, "failed": 0, "wrong": 0, "resent": 0, "received_bytes": 0,
            "origin_bytes": 0,
        });
        self.push(row);
    }

    pub(crate) fn add(&mut self, row: StepRow, failures: Vec<Value>) {
        let StepRow(mut row) = row;
        for failure in failures.iter().take(SHOWN_MAX) {
            print_line(&format!("    {failure}"));
        }
        row["failures"] = Value::Array(failures);
        self.push(row);
    }

    /// Prints the table, and panics unless every step passed.
    pub(crate) fn finish(self) {
        let steps = self.document["steps"].as_array().unwrap();
        print_line(&format!("\n{HEAD}"));
        steps.iter().for_each(|row| print_line(&line(row)));
        let (controls, steps): (Vec<_>, Vec<_>) =
            steps.iter().partition(|row| row["control"] == true);
        let sum = |key: &str| steps.iter().filter_map(|row| row[key].as_u64()).sum::<u64>();
        let sudden = steps.iter().filter(|row| row["lost_max"].is_u64());
        let lost = sudden.clone().filter_map(|row| row["failed"].as_u64()).sum::<u64>();
        let failed = (sum("failed") - lost, sum("wrong"));
        if lost > 0 {
            print_line(&format!("{lost} requests were lost with the machine that died"));
        }
        print_line(&format!(
            "{} requests, {} failed, {} with wrong bytes, {} sent again; on {}",
            sum("requests"),
            failed.0,
            failed.1,
            sum("resent"),
            self.document["rung"].as_str().unwrap_or_default()
        ));
        print_line(&self.file.display().to_string());
        let undone: Vec<_> = steps.iter().filter(|row| row["done"] != true).collect();
        assert!(undone.is_empty(), "not done: {undone:?}");
        let noticed = |row: &&Value| row["failed"].as_u64() > Some(0);
        assert!(controls.iter().all(noticed), "the load did not detect the injected fault");
        let mut bounded = sudden.map(|row| (row["failed"].as_u64(), row["lost_max"].as_u64()));
        assert!(
            bounded.all(|(lost, max)| lost <= max),
            "too many requests were lost with the machine"
        );
        assert_eq!(failed, (0, 0), "requests failed, or had wrong bytes");
    }
}

/// Prints progress directly, bypassing the test harness's output capture.
fn print_line(line: &str) {
    drop(writeln!(stdout(), "{line}"));
}

const HEAD: &str = "step                 seconds  requests  failed  wrong  resent  to clients  \
                    from origin  what happened";

fn line(row: &Value) -> String {
    let count = |key: &str| row[key].as_u64().unwrap_or_default();
    let mib = |key: &str| format!("{:.1} MiB", count(key) as f64 / f64::from(1 << 20));
    let done = if row["done"] == true { "" } else { "NOT DONE: " };
    format!(
        "{:<20} {:>7} {:>9} {:>7} {:>6} {:>7} {:>11} {:>12}  {done}{}",
        row["step"].as_str().unwrap_or_default(),
        row["seconds"].as_f64().unwrap_or_default(),
        count("requests"),
        count("failed"),
        count("wrong"),
        count("resent"),
        mib("received_bytes"),
        mib("origin_bytes"),
        row["note"].as_str().unwrap_or_default(),
    )
}
