//! The parts of a report that say how the log was read, and what is doubtful (PURE).

use super::document::EstimateReport;
use super::warnings::{EstimateWarning, WarningKind};
use crate::report::sheet::ReportSection;
use crate::units::show_counted;

/// The summary recalls a warning from this effect on.
const RECALLED_FROM_PCT: f64 = 10.0;

impl EstimateReport {
    pub(super) fn show_warnings(&self) -> Vec<String> {
        self.warnings.iter().map(EstimateWarning::show).collect()
    }

    /// A sentence for the summary, since a terminal shows only the end of a report. The summary itself
    /// names the assumed lifetime.
    pub(super) fn recall_warnings(&self) -> Option<String> {
        let warning = self.warnings.iter().find(|it| it.kind != WarningKind::Freshness)?;
        let pct = warning.effect_pct.filter(|pct| *pct >= RECALLED_FROM_PCT)?;
        Some(format!("Read the warnings above: one may affect {pct:.1} % of the traffic."))
    }

    /// A sentence that qualifies the verdict on the bill, if the log's period does not support it.
    pub(super) fn recall_period(&self) -> Option<String> {
        self.recommended.saving_per_month?;
        let warning = self.warnings.iter().find(|it| it.kind == WarningKind::Time)?;
        let is_notable = warning.effect_pct? >= RECALLED_FROM_PCT;
        is_notable.then(|| format!("Do not rely on this bill yet. {}", warning.text))
    }

    /// One table for each way in which files were read.
    pub(super) fn tabulate_readings(&self) -> impl Iterator<Item = ReportSection> {
        self.log.readings.iter().enumerate().map(|(index, reading)| {
            let fields = reading.fields.list().into_iter().zip(reading.example.list());
            let rows = fields.map(|((field, source), (_, value))| {
                let cells = [field, source.unwrap_or("not in the log"), value.unwrap_or("-")];
                cells.map(str::to_owned).to_vec()
            });
            let number = if index == 0 { String::new() } else { format!(" ({})", index + 1) };
            let file = match reading.example_file.as_str() {
                "" => String::new(),
                file => format!(" The line is from {file}."),
            };
            let note = format!(
                "{}: {} in {}.{file} Stars mask names and values.",
                reading.format,
                show_counted(reading.requests, "request"),
                show_counted(reading.files, "file"),
            );
            ReportSection {
                title: format!("How the log was read{number}"),
                heading: vec![
                    String::new(),
                    "taken from".to_owned(),
                    format!("line {}", reading.example_line),
                ],
                rows: rows.collect(),
                notes: vec![note],
                ..ReportSection::default()
            }
        })
    }
}
