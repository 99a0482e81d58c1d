//! Detects the format of a log from its first lines, and parses lines of that format (PURE).
//!
//! The format that fits most lines wins, so a stray line at the start cannot decide. Messages never
//! quote a line, since URLs may contain tokens.

use super::columns::LogColumns;
use super::fields::{FieldName, FieldValues, LogField, list_names};
use super::formats::{COMMON, HAPROXY, PATTERNS, WITH_QUERY};
use super::json::JsonLineReader;
use super::line::{LoggedRequest, find_host, find_url, has_url, split_url};
use super::log_format::LogFormats;
use super::pattern::LinePattern;
use super::reading::{LogReading, RequestTexts};
use super::template::LineTemplate;
use super::time::{DateParser, TimestampUnit, is_ambiguous_serial, join_serial_s};

/// Detection ends when this many lines fit one format.
const VOTES_ENOUGH: usize = 16;

/// The reader for the lines of a file.
#[derive(Clone, Debug)]
pub(super) enum LineLayout {
    /// A position in [`PATTERNS`].
    Pattern(usize),
    /// A position in the formats of `--log-format`.
    Named(usize),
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
    pub(super) templates: Vec<LineTemplate>,
    json: JsonLineReader,
    dates: DateParser,
    joined_date: String,
    /// The fields and the request of the last line.
    pub(super) values: FieldValues,
    pub(super) request: LoggedRequest,
}

impl LineParser {
    pub(super) fn new(given: &[FieldName], formats: Option<&LogFormats>) -> Self {
        let names = list_names(given);
        Self {
            given: given.len(),
            patterns: PATTERNS.iter().map(|it| LinePattern::new(it.pattern)).collect(),
            templates: formats.map(|it| it.0.clone()).unwrap_or_default(),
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

    /// The format of `--log-format` that fits most of `lines`, and another one if that fits as well
    /// but reads them differently. More variables fit better, since one may swallow several values.
    pub(super) fn choose_template(&mut self, lines: &[&[u8]]) -> Option<(usize, Option<usize>)> {
        let votes = self.vote((0..self.templates.len()).map(LineLayout::Named), lines);
        let score = |number: &usize| (votes[*number].1, self.templates[*number].count_variables());
        let best = (0..votes.len()).rev().max_by_key(score).filter(|best| votes[*best].1 > 0)?;
        let tied: Vec<_> = (0..votes.len()).filter(|it| score(it) == score(&best)).collect();
        let mut read = |number| -> Vec<_> {
            let layout = LineLayout::Named(number);
            let parse = |line: &&[u8]| self.parse(&layout, line).map(|()| self.request.clone());
            lines.iter().filter_map(parse).take(VOTES_ENOUGH).collect()
        };
        let requests = read(best);
        Some((best, tied.into_iter().find(|other| read(*other) != requests)))
    }

    /// The layout that fits most of `lines`. A heading may be among the first `headings_max`.
    pub(super) fn detect(&mut self, lines: &[&[u8]], headings_max: usize) -> Option<LineLayout> {
        let heading = lines.iter().take(headings_max).find_map(|line| self.parse_heading(line));
        let patterns = (0..PATTERNS.len()).map(LineLayout::Pattern);
        let layouts = heading.into_iter().chain([LineLayout::Json]).chain(patterns);
        let votes = self.vote(layouts, lines);
        let (layout, count) = votes.into_iter().rev().max_by_key(|(_, count)| *count)?;
        (count > 0).then_some(layout)
    }

    /// Counts the lines that each layout fits, until one has enough.
    fn vote(
        &mut self,
        layouts: impl Iterator<Item = LineLayout>,
        lines: &[&[u8]],
    ) -> Vec<(LineLayout, usize)> {
        let mut votes: Vec<_> = layouts.map(|layout| (layout, 0)).collect();
        for line in lines {
            for (layout, count) in &mut votes {
                *count += usize::from(self.parse(layout, line).is_some());
            }
            if votes.iter().any(|(_, count)| *count >= VOTES_ENOUGH) {
                break;
            }
        }
        votes
    }

    /// Parses a line into `self.request`; `None` if it is no request in this layout.
    pub(super) fn parse(&mut self, layout: &LineLayout, line: &[u8]) -> Option<()> {
        self.values.clear();
        match layout {
            LineLayout::Pattern(number) => self.patterns[*number].read(line, &mut self.values)?,
            LineLayout::Named(number) => self.templates[*number].read(line, &mut self.values)?,
            LineLayout::Json => self.json.read(line, &mut self.values)?,
            LineLayout::Columns(columns) => columns.read(line, &mut self.values)?,
        }
        self.request.fill(&self.values)?;
        self.request.at_s = self.parse_time_s(layout);
        if let LineLayout::Pattern(number) = layout {
            self.request.at_s?;
            if PATTERNS[*number].name == HAPROXY {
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

    fn parse_time_s(&mut self, layout: &LineLayout) -> Option<f64> {
        let date = self.values.text(LogField::Date);
        let time = self.values.text(LogField::Time);
        if !date.is_empty()
            && matches!(layout, LineLayout::Columns(_))
            && let Some(at_s) = join_serial_s(date, time)
        {
            return Some(at_s);
        }
        if time.as_bytes().get(2) == Some(&b':') {
            self.joined_date.clear();
            self.joined_date.extend([date, " ", time]);
            return self.dates.parse_s(&self.joined_date);
        }
        let text = if time.is_empty() { date } else { time };
        if text.contains(':') {
            return self.dates.parse_s(text);
        }
        let name = match layout {
            _ if time.is_empty() => "date",
            LineLayout::Pattern(_) | LineLayout::Named(_) => "",
            _ => self.name_field(layout, LogField::Time).unwrap_or_default(),
        };
        TimestampUnit::detect(name, text)?.seconds(text)
    }

    /// Whether the time in `line` may be seconds as well as a spreadsheet's date; `None` if it has none.
    pub(super) fn has_ambiguous_time(&mut self, layout: &LineLayout, line: &[u8]) -> Option<bool> {
        self.parse(layout, line)?;
        let time = Some(self.values.text(LogField::Time)).filter(|time| !time.is_empty())?;
        Some(is_ambiguous_serial(self.name_field(layout, LogField::Time)?, time))
    }

    /// Whether one of the first `lines` is in the Common Log Format, with a number after its size.
    pub(super) fn has_second_size(&mut self, layout: &LineLayout, lines: &[&[u8]]) -> bool {
        let is_common = matches!(layout, LineLayout::Pattern(it) if PATTERNS[*it].name == COMMON);
        let mut find_next_word = |line: &[u8]| {
            self.parse(layout, line)?;
            let [status, bytes] =
                [LogField::Status, LogField::Bytes].map(|it| self.values.text(it));
            let line = String::from_utf8_lossy(line);
            let (_, rest) = line.split_once(&format!("\" {status} {bytes} "))?;
            rest.split(' ').next()?.parse::<u64>().ok()
        };
        is_common && lines.iter().take(VOTES_ENOUGH).any(|line| find_next_word(line).is_some())
    }

    /// The used and the other key or column, if they name different hosts in the last line and no
    /// format says which is the site.
    pub(super) fn find_rival_hosts(&self, layout: &LineLayout) -> Option<[&str; 2]> {
        if !matches!(layout, LineLayout::Json | LineLayout::Columns(_)) {
            return None;
        }
        let rival = &self.names[self.values.rival_host?];
        let used = &self.names[self.values.rank(LogField::Host)?];
        used.format.is_empty().then_some([used.name.as_str(), rival.name.as_str()])
    }

    /// The key, column or variable that gave the last line's `field`.
    fn name_field(&self, layout: &LineLayout, field: LogField) -> Option<&str> {
        let rank = self.values.rank(field)?;
        match layout {
            LineLayout::Pattern(number) => {
                let mut labels = PATTERNS[*number].labels.split(',');
                labels.find_map(|it| it.strip_prefix(<&str>::from(field))?.strip_prefix('='))
            }
            LineLayout::Named(number) => self.templates[*number].find_name(field, rank),
            LineLayout::Json | LineLayout::Columns(_) => Some(&self.names[rank].name),
        }
    }

    /// How the last line was read, without any counts.
    pub(super) fn describe_reading(&self, layout: &LineLayout) -> LogReading {
        let name = |field| self.name_field(layout, field).map(str::to_owned);
        let (target, method, url) = find_url(&self.values);
        let host = find_host(&self.values, (target, split_url(url).0));
        let format = self.name_format(layout);
        let may_lack_query = target == LogField::Path
            && !self.values.has(LogField::Query)
            && !WITH_QUERY.contains(&format);
        let in_line = || name(LogField::Request).or(name(target)).filter(|_| !method.is_empty());
        let fields = RequestTexts {
            host: host.filter(|_| !self.request.host.is_empty()).and_then(|it| name(it.0)),
            path: name(target),
            query: name(LogField::Query).filter(|_| target != LogField::Request).or(name(target)),
            method: name(LogField::Method).or_else(in_line),
            status: name(LogField::Status),
            size: name(LogField::Bytes),
            time: name(LogField::Time).or(name(LogField::Date)),
        };
        let example = RequestTexts::mask(&self.request);
        LogReading { format, fields, example, may_lack_query, ..LogReading::default() }
    }

    /// The name of the last line's format.
    fn name_format(&self, layout: &LineLayout) -> &'static str {
        let otherwise = match layout {
            LineLayout::Pattern(number) => return PATTERNS[*number].name,
            LineLayout::Named(_) => return "--log-format",
            LineLayout::Json => "JSON",
            LineLayout::Columns(_) => "CSV",
        };
        let fields = [LogField::Url, LogField::Path, LogField::Bytes, LogField::Status].into_iter();
        let mut formats = fields.filter_map(|it| Some(self.names[self.values.rank(it)?].format));
        formats.find(|format| !format.is_empty()).unwrap_or(otherwise)
    }

    /// Why `line` is no request, if it is JSON.
    pub(super) fn explain_json(&mut self, line: &[u8]) -> Option<String> {
        self.values.clear();
        self.json.read(line, &mut self.values)?;
        let has_bytes = self.values.text(LogField::Bytes).parse::<u64>().is_ok();
        let (what, field) = match (has_url(&self.values), has_bytes) {
            (false, _) => ("the URL", "url"),
            (true, false) => ("the bytes sent", "bytes"),
            (true, true) => ("the status", "status"),
        };
        Some(format!("the lines are JSON, but no known key has {what}; add --field {field}=KEY"))
    }
}
