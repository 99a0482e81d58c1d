//! Detects the format of a log from its first lines, and parses lines of that format (PURE).
//!
//! The format that fits most lines wins, so a stray line at the start cannot decide. Messages never
//! quote a line, since URLs may contain tokens.

use super::columns::LogColumns;
use super::fields::{FieldName, FieldValues, LogField, list_names};
use super::formats::{HAPROXY, PATTERNS};
use super::json::JsonLineReader;
use super::line::LoggedRequest;
use super::pattern::LinePattern;
use super::time::{DateParser, TimestampUnit};

/// Detection ends when this many lines fit one format.
const VOTES_ENOUGH: usize = 16;

/// The reader for the lines of a file.
#[derive(Clone, Debug)]
pub(super) enum LineLayout {
    /// A position in [`PATTERNS`].
    Pattern(usize),
    Json,
    Columns(LogColumns),
}

/// Parses lines of any known format.
#[derive(Debug)]
pub(super) struct LineParser {
    /// All names of fields; the first `given` are the user's.
    names: Vec<FieldName>,
    given: usize,
    patterns: Vec<LinePattern>,
    json: JsonLineReader,
    dates: DateParser,
    joined_date: String,
    /// The fields and the request of the last line.
    pub(super) values: FieldValues,
    pub(super) request: LoggedRequest,
}

impl LineParser {
    pub(super) fn new(given: &[FieldName]) -> Self {
        let names = list_names(given);
        Self {
            given: given.len(),
            patterns: PATTERNS.iter().map(|(_, pattern)| LinePattern::new(pattern)).collect(),
            json: JsonLineReader::new(&names),
            names,
            dates: DateParser::default(),
            joined_date: String::new(),
            values: FieldValues::default(),
            request: LoggedRequest::default(),
        }
    }

    /// The layout that `line` announces, if it is the heading of a log.
    pub(super) fn parse_heading(&self, line: &[u8]) -> Option<LineLayout> {
        LogColumns::from_heading(line, &self.names, self.given > 0).map(LineLayout::Columns)
    }

    /// The layout that fits most of `lines`. A heading may be among the first `headings_max`.
    pub(super) fn detect(&mut self, lines: &[&[u8]], headings_max: usize) -> Option<LineLayout> {
        let heading = lines.iter().take(headings_max).find_map(|line| self.parse_heading(line));
        let patterns = (0..PATTERNS.len()).map(LineLayout::Pattern);
        let layouts = heading.into_iter().chain([LineLayout::Json]).chain(patterns);
        let mut votes: Vec<_> = layouts.map(|layout| (layout, 0)).collect();
        for line in lines {
            for (layout, count) in &mut votes {
                *count += usize::from(self.parse(layout, line).is_some());
            }
            if votes.iter().any(|(_, count)| *count >= VOTES_ENOUGH) {
                break;
            }
        }
        let (layout, count) = votes.into_iter().rev().max_by_key(|(_, count)| *count)?;
        (count > 0).then_some(layout)
    }

    /// Parses a line into `self.request`; `None` if it is no request in this layout.
    pub(super) fn parse(&mut self, layout: &LineLayout, line: &[u8]) -> Option<()> {
        self.values.clear();
        match layout {
            LineLayout::Pattern(number) => self.patterns[*number].read(line, &mut self.values)?,
            LineLayout::Json => self.json.read(line, &mut self.values)?,
            LineLayout::Columns(columns) => columns.read(line, &mut self.values)?,
        }
        self.request.fill(&self.values)?;
        self.request.at_s = self.parse_time_s();
        if let LineLayout::Pattern(number) = layout {
            self.request.at_s?;
            if PATTERNS[*number].0 == HAPROXY {
                self.request.host.clear();
            }
        }
        // A spreadsheet fills titles and blank rows with empty cells.
        let is_blank = self.request.at_s.is_none()
            && [LogField::Bytes, LogField::Status]
                .iter()
                .all(|it| self.values.text(*it).is_empty());
        (!is_blank).then_some(())
    }

    fn parse_time_s(&mut self) -> Option<f64> {
        let date = self.values.text(LogField::Date);
        let time = self.values.text(LogField::Time);
        if time.as_bytes().get(2) == Some(&b':') {
            self.joined_date.clear();
            self.joined_date.extend([date, " ", time]);
            return self.dates.parse_s(&self.joined_date);
        }
        let text = if time.is_empty() { date } else { time };
        if text.contains(':') {
            return self.dates.parse_s(text);
        }
        let name = self.values.rank(LogField::Time).map_or("", |rank| &self.names[rank].name);
        TimestampUnit::detect(name, text)?.seconds(text)
    }

    /// The name of the last line's format.
    pub(super) fn name_format(&self, layout: &LineLayout) -> &'static str {
        let otherwise = match layout {
            LineLayout::Pattern(number) => return PATTERNS[*number].0,
            LineLayout::Json => "JSON",
            LineLayout::Columns(_) => "CSV",
        };
        let fields = [LogField::Url, LogField::Bytes, LogField::Status].into_iter();
        let mut formats = fields.filter_map(|it| Some(self.names[self.values.rank(it)?].format));
        formats.find(|format| !format.is_empty()).unwrap_or(otherwise)
    }

    /// Why `line` is no request, if it is JSON.
    pub(super) fn explain_json(&mut self, line: &[u8]) -> Option<String> {
        self.values.clear();
        self.json.read(line, &mut self.values)?;
        let has_url = self.values.has(LogField::Url) || self.values.has(LogField::Request);
        let has_bytes = self.values.text(LogField::Bytes).parse::<u64>().is_ok();
        let (what, field) = match (has_url, has_bytes) {
            (false, _) => ("the URL", "url"),
            (true, false) => ("the bytes sent", "bytes"),
            (true, true) => ("the status", "status"),
        };
        Some(format!("the lines are JSON, but no known key has {what}; add --field {field}=KEY"))
    }
}
