//! Streams the requests of files to a callback, in constant memory. Each file has its own format.
//!
//! Invariant: every line is a comment, a heading or a request, or [`ScanSummary`] accounts for it.

use std::collections::{BTreeSet, HashMap};
use std::io::{BufRead, Write, stderr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::fields::{FieldName, LogField};
use super::line::LoggedRequest;
use super::lines::{LineSource, NumberedLine};
use super::parser::{LineLayout, LineParser};
use super::table::{RowKind, TITLES_MAX, TableReader, TableTimes};
use super::{columns, files};
use crate::clock::Clock;
use crate::units::{show_count, show_counted};

/// The name of the format of tables.
pub(super) const TABLE: &str = "table";
/// Most notes about single lines and files.
const NOTES_MAX: usize = 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// The clock is read once per this many requests.
const PROGRESS_REQUESTS: u64 = 1 << 14;
const UNKNOWN_FORMAT: &str = "the format is unknown: its first lines are not in the Common Log \
    Format, nor in the default format of CloudFront, ALB, S3, Envoy or HAProxy, nor a table of \
    `id,size`. Use JSON lines, or CSV with a heading, and name the fields with --field url=NAME \
    --field bytes=NAME";

/// What was read, and what was left out.
#[derive(Debug, Default)]
pub(crate) struct ScanSummary {
    pub(crate) files: u64,
    pub(crate) skipped_files: u64,
    pub(crate) requests: u64,
    pub(crate) skipped_lines: u64,
    pub(crate) formats: BTreeSet<&'static str>,
    /// Sentences for users about everything that was skipped or assumed.
    pub(crate) notes: Vec<String>,
}

/// Reads logs and tables.
pub(crate) struct LogScanner<'a> {
    parser: LineParser,
    /// The values of `--field` that no line has had so far.
    unused: Vec<FieldName>,
    times: TableTimes,
    on_request: &'a mut dyn FnMut(&LoggedRequest) -> Result<()>,
    summary: ScanSummary,
    /// The current file's name as a prefix of notes; empty if there is only one.
    file: String,
    file_count: usize,
    first_skipped: Option<String>,
    first_refusal: Option<String>,
    /// The line of each log's last request with a time, by the hash of the log's first lines.
    last_lines: HashMap<u64, u64>,
    unplaced_ranges: u64,
    since_progress: Clock,
}

impl<'a> LogScanner<'a> {
    pub(crate) fn new(
        fields: &[FieldName],
        times: TableTimes,
        on_request: &'a mut dyn FnMut(&LoggedRequest) -> Result<()>,
    ) -> Self {
        Self {
            parser: LineParser::new(fields),
            unused: fields.to_vec(),
            times,
            on_request,
            summary: ScanSummary::default(),
            file: String::new(),
            file_count: 1,
            first_skipped: None,
            first_refusal: None,
            last_lines: HashMap::new(),
            unplaced_ranges: 0,
            since_progress: Clock::start(),
        }
    }

    /// Reads files and folders. A file of an unknown format is skipped if another one has requests,
    /// since error logs lie beside access logs.
    pub(crate) fn scan_paths(mut self, paths: &[PathBuf]) -> Result<ScanSummary> {
        let files = files::list_files(paths)?;
        self.file_count = files.len();
        for path in &files {
            let name = path.display().to_string();
            if files.len() > 1 {
                self.file = format!("{name}: ");
            }
            files::open(path).and_then(|mut input| self.read_file(&mut input)).context(name)?;
        }
        self.finish()
    }

    /// Reads one text.
    pub(super) fn scan_text(mut self, input: &mut dyn BufRead) -> Result<ScanSummary> {
        self.read_file(input)?;
        self.finish()
    }

    fn read_file(&mut self, input: &mut dyn BufRead) -> Result<()> {
        self.summary.files += 1;
        let refusal = match LineSource::start(input)? {
            Ok(source) if source.ahead.iter().all(|it| it.content().starts_with(b"#")) => {
                return Ok(());
            }
            Ok(mut source) => {
                let lines: Vec<_> = source.ahead.iter().map(NumberedLine::content).collect();
                if let Some(layout) = self.parser.detect(&lines, TITLES_MAX + 1) {
                    return self.read_log(source, layout);
                }
                match self.start_table(&mut source) {
                    Ok(table) => return self.read_table(source, table),
                    Err(refusal) => refusal.to_string(),
                }
            }
            Err(refusal) => refusal.to_owned(),
        };
        self.summary.skipped_files += 1;
        self.note(&format!("skipped, since {}", refusal.split([';', ':']).next().unwrap_or("")));
        self.first_refusal.get_or_insert(format!("{}{refusal}", self.file));
        Ok(())
    }

    fn read_log(&mut self, mut source: LineSource<'_>, mut layout: LineLayout) -> Result<()> {
        let mut line = NumberedLine::default();
        let requests_before = self.summary.requests;
        let start_hash = source.hash_start();
        // In a copy, every request would look like a hit. A later copy may have further lines.
        let mut last_line = self.last_lines.get(&start_hash).copied().unwrap_or(0);
        if last_line > 0 {
            self.note(&format!(
                "skipped up to line {last_line}, since it is a copy of another file"
            ));
        }
        while source.read(&mut line)? {
            if line.number <= last_line {
                continue;
            }
            if self.parser.parse(&layout, line.content()).is_some() {
                if self.summary.requests == requests_before {
                    self.summary.formats.insert(self.parser.name_format(&layout));
                    self.note_missing_fields(&line);
                }
                if self.parser.request.at_s.is_some() {
                    last_line = line.number;
                }
                self.unused.retain(|name| !self.parser.values.has(name.field));
                self.unplaced_ranges += u64::from(self.parser.request.response.lacks_offset());
                (self.on_request)(&self.parser.request)?;
                self.count_request();
            } else if matches!(layout, LineLayout::Columns(_))
                && let Some(announced) = self.parser.parse_heading(line.content())
            {
                layout = announced;
            } else if line.is_cut {
                self.note_unfinished(&line);
            } else {
                self.summary.skipped_lines += 1;
                self.first_skipped
                    .get_or_insert_with(|| format!("{}line {}", self.file, line.number));
            }
        }
        self.last_lines.insert(start_hash, last_line);
        Ok(())
    }

    fn note_missing_fields(&mut self, line: &NumberedLine) {
        if !self.parser.values.has(LogField::Status) {
            self.note("no status was found, so 200 is assumed; add --field status=NAME");
        }
        let values = &self.parser.values;
        let has_time = values.has(LogField::Time) || values.has(LogField::Date);
        if has_time && self.parser.request.at_s.is_none() {
            self.note(&format!(
                "the time in line {} cannot be read; write times as 2026-12-24 04:00:00, or as \
                 Unix time",
                line.number
            ));
        }
    }

    /// Finds a table's columns, and takes its titles and its heading from `source`.
    fn start_table(&mut self, source: &mut LineSource<'_>) -> Result<TableReader> {
        for (position, line) in source.ahead.iter().take(TITLES_MAX + 1).enumerate() {
            if let Some(cause) = self.parser.explain_json(line.content()) {
                bail!(cause);
            }
            let Some(first) = columns::parse_first_line(line.content())? else { continue };
            for title in source.ahead.drain(..position) {
                self.note(&format!("line {} is not a request and was ignored", title.number));
            }
            if !first.is_request {
                source.ahead.pop_front();
            }
            if let Some(note) = first.note {
                self.note(&note);
            }
            return Ok(TableReader::new(first.columns, self.times));
        }
        bail!(UNKNOWN_FORMAT)
    }

    fn read_table(&mut self, mut source: LineSource<'_>, mut table: TableReader) -> Result<()> {
        self.summary.formats.insert(TABLE);
        let mut line = NumberedLine::default();
        while source.read(&mut line)? {
            if line.is_cut && table.is_unfinished(line.content()) {
                self.note_unfinished(&line);
                break;
            }
            match table.parse_row(line.content(), line.number)? {
                RowKind::Request => {
                    (self.on_request)(&table.request)?;
                    self.count_request();
                }
                RowKind::Sum(id) => self.note(&format!(
                    "line {}, {id:?}, is a sum of other lines and was ignored",
                    line.number
                )),
                RowKind::Empty => {}
            }
        }
        Ok(())
    }

    fn count_request(&mut self) {
        self.summary.requests += 1;
        let ScanSummary { requests, files, .. } = self.summary;
        if requests.is_multiple_of(PROGRESS_REQUESTS)
            && self.since_progress.now() >= PROGRESS_INTERVAL
        {
            self.since_progress = Clock::start();
            let requests = show_count(requests);
            // Progress output is best effort.
            drop(writeln!(
                stderr(),
                "{requests} requests read, file {files} of {}",
                self.file_count
            ));
        }
    }

    fn note_unfinished(&mut self, line: &NumberedLine) {
        self.note(&format!("line {}, the last, is unfinished and was ignored", line.number));
    }

    fn note(&mut self, text: &str) {
        let notes = &mut self.summary.notes;
        match notes.len() {
            ..NOTES_MAX => notes.push(format!("{}{text}", self.file)),
            NOTES_MAX => notes.push("further notes about single files are left out".to_owned()),
            _ => {}
        }
    }

    fn finish(mut self) -> Result<ScanSummary> {
        if self.summary.requests == 0 {
            bail!(self.first_refusal.unwrap_or_else(|| "the trace has no request".to_owned()));
        }
        if let Some(FieldName { field, name, .. }) = self.unused.first() {
            let field = <&str>::from(field);
            bail!("--field {field}={name}: no request has that name; give a JSON key or a column");
        }
        if let Some(first) = self.first_skipped {
            let lines = show_counted(self.summary.skipped_lines, "stray line");
            self.summary.notes.push(format!("skipped {lines}; the first is {first}"));
        }
        if self.unplaced_ranges > 0 {
            self.summary.notes.push(format!(
                "the log lacks the offsets of {}; they are guessed from lengths and client \
                 addresses. Log Content-Range (in nginx, $sent_http_content_range in a JSON log)",
                show_counted(self.unplaced_ranges, "range")
            ));
        }
        Ok(self.summary)
    }
}
