//! The human-readable form of a report (PURE): a verdict, sentences, tables and charts. The
//! terminal text and the HTML page are both rendered from a [`Sheet`].

use serde::Serialize;
use serde_json::Value;
use shoal_base::text::table::{Align, Table};

use super::charts::{self, Bar};
use super::environment::Environment;
use crate::units::{show_bytes, show_number, show_us};

/// The heading of [`Sheet::warnings`].
pub(super) const WARNINGS_TITLE: &str =
    "Warnings, by the share of the traffic that each may affect";

/// Where a section is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SectionVisibility {
    /// In the terminal and on the HTML page.
    #[default]
    Everywhere,
    /// Only on the HTML page.
    Page,
    /// Only on the HTML page, collapsed.
    Folded,
}

/// A titled table with charts and notes. A section without rows, charts or notes is omitted.
#[derive(Clone, Debug, Default)]
pub struct ReportSection {
    /// The section's title.
    pub title: String,
    /// The charts as HTML; only the page shows them.
    pub charts: String,
    /// Names of the columns.
    pub heading: Vec<String>,
    /// The table's cells.
    pub rows: Vec<Vec<String>>,
    /// Explanatory sentences.
    pub notes: Vec<String>,
    /// Where the section is shown.
    pub visibility: SectionVisibility,
}

/// A whole report.
#[derive(Clone, Debug)]
pub struct Sheet<'a> {
    /// What was measured.
    pub title: String,
    /// A one-sentence description.
    pub about: &'a str,
    /// A one-line summary of the setup.
    pub setting: String,
    /// True when a signal ended the run early.
    pub interrupted: bool,
    /// Whether the run passed, and the text of the verdict.
    pub verdict: Option<(bool, &'static str)>,
    /// For each threshold: whether it is met, and its text.
    pub thresholds: Vec<(bool, String)>,
    /// What to know before reading the figures, each with the share of the traffic that it may affect.
    pub warnings: Vec<String>,
    /// Errors, and warnings about the figures.
    pub problems: Vec<String>,
    /// The result in words.
    pub findings: Vec<String>,
    /// The most important figures, for the page.
    pub tiles: Vec<(&'static str, String)>,
    /// The sections, in display order.
    pub sections: Vec<ReportSection>,
    /// Settings needed to repeat the run, in addition to the environment.
    pub facts: Vec<(&'static str, String)>,
    /// The scenario's file.
    pub toml: Option<&'a str>,
    /// The machine and command line of the run.
    pub environment: &'a Environment,
    /// When the report was made.
    pub made_at_unix_ms: u64,
}

/// Looks up a dotted key such as `outer.inner` in a JSON object; null if it is missing.
pub(super) fn find<'a>(row: &'a Value, key: &str) -> &'a Value {
    key.split('.').try_fold(row, |value, key| value.get(key)).unwrap_or(&Value::Null)
}

/// Formats a number in the unit that its key's suffix names.
pub(super) fn format_value(key: &str, value: f64) -> String {
    let rounded = value.max(0.0).round() as u64;
    match key {
        key if key.ends_with("_us") => show_us(rounded),
        key if key.ends_with("_ms") => show_us((value * 1e3).round() as u64),
        key if key.ends_with("bytes_per_s") => format!("{}/s", show_bytes(rounded)),
        key if key.ends_with("_pct") => format!("{} %", show_number(value)),
        key if key.contains("bytes") && !key.contains("_per_") => show_bytes(rounded),
        _ => show_number(value),
    }
}

fn cell(key: &str, value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            items.iter().map(|item| cell(key, item)).collect::<Vec<_>>().join(", ")
        }
        other => other.as_f64().map_or_else(|| other.to_string(), |value| format_value(key, value)),
    }
}

impl ReportSection {
    /// Builds a table from serialized rows. Each column is `heading: key`, or one word for both:
    /// `received: received_bytes | failed`.
    pub fn from_rows<T: Serialize>(title: &str, columns: &str, rows: &[T]) -> Self {
        let column = |column: &str| {
            let (name, key) = column.split_once(':').unwrap_or((column, column));
            (name.trim().to_owned(), key.trim().to_owned())
        };
        let (heading, keys): (Vec<_>, Vec<_>) = columns.split('|').map(column).unzip();
        let row = |row: &T| {
            let row = serde_json::to_value(row).unwrap_or_default();
            keys.iter().map(|key| cell(key, find(&row, key))).collect()
        };
        Self {
            title: title.to_owned(),
            heading,
            rows: rows.iter().map(row).collect(),
            ..Self::default()
        }
    }

    /// Builds a table of names and values; empty values are left out.
    pub fn facts(title: &str, facts: Vec<(&str, String)>) -> Self {
        let non_empty = facts.into_iter().filter(|(_, value)| !value.is_empty());
        Self {
            title: title.to_owned(),
            heading: vec![String::new(); 2],
            rows: non_empty.map(|(name, value)| vec![name.to_owned(), value]).collect(),
            ..Self::default()
        }
    }

    /// A bar chart. Only the HTML page shows it; tables have the same figures.
    pub fn bars(title: &str, bars: Vec<Bar>) -> Self {
        let charts = charts::bars(title, &bars);
        Self {
            title: title.to_owned(),
            charts,
            visibility: SectionVisibility::Page,
            ..Self::default()
        }
    }

    /// Replaces the notes.
    pub fn with_notes(self, notes: impl IntoIterator<Item = String>) -> Self {
        Self { notes: notes.into_iter().collect(), ..self }
    }

    /// Sets where the section is shown.
    pub fn with_visibility(self, visibility: SectionVisibility) -> Self {
        Self { visibility, ..self }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.charts.is_empty() && self.rows.is_empty() && self.notes.is_empty()
    }

    /// Whether a column has text instead of figures.
    pub(super) fn is_text(&self, column: usize) -> bool {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        let is_text = |cell: &String| cell.starts_with(|c: char| !c.is_ascii_digit() && c != '-');
        column == 0 || cells.into_iter().any(is_text)
    }

    fn text(&self) -> String {
        if self.rows.is_empty() {
            return format!("{}: {}\n", self.title, self.notes.join("\n  "));
        }
        let names = std::iter::once(&self.title).chain(self.heading.iter().skip(1));
        let align = |column| if self.is_text(column) { Align::Left } else { Align::Right };
        let columns = names.enumerate().map(|(column, name)| (name.as_str(), align(column)));
        let mut table = Table::new(&columns.collect::<Vec<_>>());
        self.rows.iter().for_each(|row| table.row(row.clone()));
        let notes = self.notes.iter().map(|note| format!("{note}\n"));
        table.to_string() + &notes.collect::<String>()
    }
}

impl<'a> Sheet<'a> {
    /// A report without content.
    pub fn new(title: &str, environment: &'a Environment, made_at_unix_ms: u64) -> Self {
        Self {
            title: title.to_owned(),
            about: "",
            setting: String::new(),
            interrupted: false,
            verdict: None,
            thresholds: Vec::new(),
            warnings: Vec::new(),
            problems: Vec::new(),
            findings: Vec::new(),
            tiles: Vec::new(),
            sections: Vec::new(),
            facts: Vec::new(),
            toml: None,
            environment,
            made_at_unix_ms,
        }
    }

    /// Renders the report as text for a terminal.
    pub fn text(&self) -> String {
        let ended = if self.interrupted { ", ended early" } else { "" };
        let debug = if self.environment.debug_build { ", a development build" } else { "" };
        let shown = |section: &&ReportSection| {
            section.visibility == SectionVisibility::Everywhere && !section.is_empty()
        };
        let lines = |lines: &[String]| (!lines.is_empty()).then(|| lines.join("\n") + "\n");
        let thresholds = self.thresholds.iter().map(|(_, line)| format!("  {line}\n"));
        let thresholds: String = thresholds.collect();
        let warnings: String = self.warnings.iter().map(|line| format!("  {line}\n")).collect();
        let parts = std::iter::once(format!("{}{ended}{debug}\n", self.setting))
            .chain((!warnings.is_empty()).then(|| format!("{WARNINGS_TITLE}\n{warnings}")))
            .chain(self.sections.iter().filter(shown).map(ReportSection::text))
            .chain(lines(&self.problems))
            .chain(lines(&self.findings))
            .chain((!thresholds.is_empty()).then(|| format!("Thresholds\n{thresholds}")));
        parts.collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sheet(environment: &Environment) -> Sheet<'_> {
        let bar = |name: &str, own, value| Bar {
            group: "one <size>".into(),
            name: name.into(),
            own,
            value,
            shown: format!("{value}"),
        };
        let figures = ReportSection {
            title: "Figures".into(),
            heading: vec!["figure".into(), "is".into()],
            rows: vec![vec!["<a>".into(), "1".into()]],
            ..ReportSection::default()
        };
        let bars = vec![bar("shoal", true, 5.0), bar("nginx", false, 2.5)];
        let nothing = ReportSection { title: "Nothing".into(), ..ReportSection::default() };
        Sheet {
            setting: "here".into(),
            interrupted: true,
            problems: vec!["node-1: <gone>".into()],
            findings: vec!["It is so.".into()],
            sections: vec![ReportSection::bars("How much", bars), figures, nothing],
            ..Sheet::new("Something", environment, 0)
        }
    }

    #[test]
    fn text_has_tables_problems_and_findings() {
        let environment = Environment { debug_build: false, ..Environment::current() };
        let text = sheet(&environment).text();
        let wanted =
            "here, ended early\n\nFigures  is\n<a>       1\n\nnode-1: <gone>\n\nIt is so.\n";
        assert_eq!(text, wanted);
    }

    #[test]
    fn page_has_the_same_content_and_escapes_it() {
        let environment = Environment::current();
        let page = sheet(&environment).page();
        for part in
            ["width:100.0%", "width:50.0%", "&lt;a&gt;", "&lt;gone&gt;", "It is so.", "ended early"]
        {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!page.contains("<gone>") && !page.contains("Nothing"), "{page}");
    }

    #[test]
    fn columns_line_up_and_keys_name_their_unit() {
        let rows = [
            serde_json::json!({ "edge": "http://a:1", "n": 1000, "times": { "p50_us": 1500 } }),
            serde_json::json!({ "edge": "µ", "n": 2.5, "times": null }),
        ];
        let columns = ": edge | n | p50: times.p50_us";
        let wanted =
            "edge            n      p50\nhttp://a:1  1,000  1.50 ms\nµ             2.5        -\n";
        assert_eq!(ReportSection::from_rows("edge", columns, &rows).text(), wanted);
        assert_eq!(format_value("received_bytes", 2048.0), "2.00 KiB");
        assert_eq!(format_value("received_bytes_per_s", 2048.0), "2.00 KiB/s");
        assert_eq!(format_value("state_bytes_per_record", 12.0), "12");
        assert_eq!(format_value("offload_pct", 99.5), "99.5 %");
        assert_eq!(format_value("offload_bytes_pct", 99.5), "99.5 %");
    }
}
