//! Streams the requests of files to a callback, in constant memory. Each file has its own format.
//!
//! Invariant: every line is a comment, a heading or a request, or [`ScanSummary`] accounts for it.

use std::collections::{BTreeSet, HashMap};
use std::io::{BufRead, Write, stderr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::fields::FieldName;
use super::line::{LoggedRequest, is_own_request};
use super::lines::{LineSource, NumberedLine};
use super::log_format::LogFormats;
use super::notes::{NoteKind, ScanNotes};
use super::parser::{LineLayout, LineParser};
use super::reading::{LogReading, RequestTexts};
use super::table::{RowKind, TITLES_MAX, TableReader, TableTimes};
use super::{columns, files};
use crate::clock::Clock;
use crate::units::{show_count, show_counted};

/// The name of the format of tables.
pub(crate) const TABLE: &str = "table";
/// Most ways of reading that are described.
const READINGS_MAX: usize = 8;
/// Most series of rotated files. Further files belong to the last.
const SERIES_MAX: usize = 1024;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// The clock is read once per this many requests.
const PROGRESS_REQUESTS: u64 = 1 << 14;
const UNKNOWN_FORMAT: &str = "the format is unknown: its first lines are not in the Common Log \
    Format, nor in the default format of CloudFront, Bunny, ALB, S3, Envoy, HAProxy or Squid, nor a \
    table of `id,size`. Give nginx's log_format or Apache's LogFormat with --log-format. For JSON \
    lines, or CSV with a heading, name the fields with --field url=NAME --field bytes=NAME";
const AMBIGUOUS_TIMES: &str = "the times may be seconds, or a spreadsheet's dates, which count days; \
    in the heading, call their column `time_s` for seconds, or `date` for days";

/// What was read, and what was left out.
#[derive(Debug, Default)]
pub(crate) struct ScanSummary {
    pub(crate) files: u64,
    pub(crate) skipped_files: u64,
    pub(crate) requests: u64,
    pub(crate) skipped_lines: u64,
    pub(crate) formats: BTreeSet<&'static str>,
    /// Lines that a CDN marks as its own requests. They are not among `requests`.
    pub(crate) own_requests: u64,
    pub(crate) readings: Vec<LogReading>,
    /// Everything that was skipped or assumed.
    pub(crate) notes: ScanNotes,
}

/// Reads logs and tables.
pub(crate) struct LogScanner<'a> {
    parser: LineParser,
    /// The values of `--field` that no line has had so far.
    unused: Vec<FieldName>,
    times: TableTimes,
    on_request: &'a mut dyn FnMut(&LoggedRequest) -> Result<()>,
    summary: ScanSummary,
    /// The current file's name; empty if there is only one.
    file: String,
    /// The number of each series of rotated files.
    series: HashMap<String, u16>,
    has_used_template: bool,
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
        formats: Option<&LogFormats>,
        times: TableTimes,
        on_request: &'a mut dyn FnMut(&LoggedRequest) -> Result<()>,
    ) -> Self {
        Self {
            parser: LineParser::new(fields, formats),
            unused: fields.to_vec(),
            times,
            on_request,
            summary: ScanSummary::default(),
            file: String::new(),
            series: HashMap::new(),
            has_used_template: false,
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
                self.file.clone_from(&name);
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
                if let Some((layout, doubt)) = self.choose_layout(&lines)? {
                    return self.read_log(source, layout, doubt);
                }
                match self.start_table(&mut source) {
                    Ok(table) => return self.read_table(source, table),
                    Err(refusal) => refusal.to_string(),
                }
            }
            Err(refusal) => refusal.to_owned(),
        };
        self.summary.skipped_files += 1;
        let name = Path::new(&self.file).file_name().unwrap_or_default().to_string_lossy();
        let kind = if name.contains("error") { NoteKind::ErrorLog } else { NoteKind::SkippedFile };
        let cause = refusal.split([';', ':']).next().unwrap_or_default();
        self.note(kind, 0, &format!("skipped, since {cause}"));
        self.first_refusal = self.first_refusal.take().or_else(|| Some(self.locate(&refusal)));
        Ok(())
    }

    /// The layout of a log, with a note if `--log-format` does not settle it; `None` for other files.
    fn choose_layout(&mut self, lines: &[&[u8]]) -> Result<Option<(LineLayout, Option<String>)>> {
        if let Some((best, rival)) = self.parser.choose_template(lines) {
            self.has_used_template = true;
            let doubt = rival.map(|rival| {
                let [best, rival] = [best, rival].map(|it| &self.parser.templates[it].name);
                format!(
                    "read as {best}, but {rival} fits too; give --log-format only the right one"
                )
            });
            return Ok(Some((LineLayout::Named(best), doubt)));
        }
        let Some(layout) = self.parser.detect(lines, TITLES_MAX + 1) else { return Ok(None) };
        if matches!(layout, LineLayout::Columns(_)) {
            let times = lines.iter().filter_map(|it| self.parser.has_ambiguous_time(&layout, it));
            check_times(self.times, times)?;
        }
        if self.parser.has_second_size(&layout, lines) {
            let doubt = "two numbers follow the status, and the first was taken for the size; name \
                 the format with --log-format";
            return Ok(Some((layout, Some(doubt.to_owned()))));
        }
        let doubt = "--log-format does not fit, so the format was detected";
        Ok(Some((layout, self.parser.templates.first().map(|_| doubt.to_owned()))))
    }

    fn read_log(
        &mut self,
        mut source: LineSource<'_>,
        mut layout: LineLayout,
        doubt: Option<String>,
    ) -> Result<()> {
        let mut line = NumberedLine::default();
        let start_hash = source.hash_start();
        // In a copy, every request would look like a hit. A later copy may have further lines.
        let mut last_line = self.last_lines.get(&start_hash).copied().unwrap_or(0);
        if last_line > 0 {
            let text =
                format!("skipped up to line {last_line}, since it is a copy of another file");
            self.note(NoteKind::CopiedFile, last_line, &text);
        }
        self.parser.request.series = self.number_series();
        let mut reading = LogReading::default();
        let mut has_content = false;
        let (mut host_doubt, mut host_doubt_lines) = (None, 0);
        while source.read(&mut line)? {
            if line.number <= last_line {
                continue;
            }
            if self.parser.parse(&layout, line.content()).is_none() {
                self.skip_line(&line, &mut layout);
                continue;
            }
            let request = &self.parser.request;
            if request.at_s.is_some() {
                last_line = line.number;
            }
            if is_own_request(&self.parser.values) {
                self.summary.own_requests += 1;
                continue;
            }
            // The example is the first request for content, since a bad request may lack fields.
            let is_content = request.is_read() && request.is_content();
            if reading.requests == 0 || (is_content && !has_content) {
                let mut described = self.parser.describe_reading(&layout);
                described.absorb(&reading);
                reading = LogReading { example_line: line.number, ..described };
                has_content = is_content;
            }
            reading.count(request);
            if let Some([used, rival]) = self.parser.find_rival_hosts(&layout) {
                host_doubt_lines += 1;
                host_doubt.get_or_insert_with(|| {
                    format!(
                        "`{used}` and `{rival}` name different hosts, and `{used}` was taken for \
                         the site; choose one with --field host=NAME"
                    )
                });
            }
            self.unused.retain(|name| !self.parser.values.has(name.field));
            self.unplaced_ranges += u64::from(request.response.lacks_offset());
            (self.on_request)(request)?;
            self.count_request();
        }
        self.last_lines.insert(start_hash, last_line);
        if let Some(doubt) = doubt {
            self.note(NoteKind::GuessedFormat, reading.requests, &doubt);
        }
        if let Some(doubt) = host_doubt {
            self.note(NoteKind::GuessedHost, host_doubt_lines, &doubt);
        }
        self.note_missing_fields(&reading);
        self.add_reading(reading);
        Ok(())
    }

    /// Accounts for a line that is no request. A new heading changes `layout`.
    fn skip_line(&mut self, line: &NumberedLine, layout: &mut LineLayout) {
        if matches!(layout, LineLayout::Columns(_))
            && let Some(announced) = self.parser.parse_heading(line.content())
        {
            *layout = announced;
        } else if line.is_cut {
            self.note_unfinished(line);
        } else {
            self.summary.skipped_lines += 1;
            if self.first_skipped.is_none() {
                self.first_skipped = Some(self.locate(&format!("line {}", line.number)));
            }
        }
    }

    fn number_series(&mut self) -> u16 {
        let next = self.series.len() as u16;
        let name = files::name_series(Path::new(&self.file));
        if self.series.len() == SERIES_MAX {
            return self.series.get(&name).copied().unwrap_or(next - 1);
        }
        *self.series.entry(name).or_insert(next)
    }

    fn note_missing_fields(&mut self, reading: &LogReading) {
        if reading.requests > 0 && reading.fields.status.is_none() {
            let text = "no status was found, so 200 is assumed; add --field status=NAME";
            self.note(NoteKind::NoStatus, reading.requests, text);
        }
        if reading.fields.time.is_some() && reading.example.time.is_none() {
            let text = format!(
                "the time in line {} cannot be read; write times as 2026-12-24 04:00:00, or as \
                 Unix time",
                reading.example_line
            );
            self.note(NoteKind::UnreadableTime, reading.requests, &text);
        }
    }

    /// Records how the current file was read.
    fn add_reading(&mut self, reading: LogReading) {
        if reading.requests == 0 {
            return;
        }
        self.summary.formats.insert(reading.format);
        let reading = LogReading { files: 1, example_file: self.file.clone(), ..reading };
        let readings = &mut self.summary.readings;
        let is_same = |it: &LogReading| it.format == reading.format && it.fields == reading.fields;
        match readings.iter().position(is_same) {
            Some(at) => readings[at].absorb(&reading),
            None if readings.len() < READINGS_MAX => readings.push(reading),
            None => {}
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
                let text = format!("line {} is not a request and was ignored", title.number);
                self.note(NoteKind::IgnoredLine, 1, &text);
            }
            if !first.is_request {
                source.ahead.pop_front();
            }
            if let Some(note) = first.note {
                self.note(NoteKind::GuessedColumns, 0, &note);
            }
            return Ok(TableReader::new(first.columns, self.times));
        }
        bail!(UNKNOWN_FORMAT)
    }

    fn read_table(&mut self, mut source: LineSource<'_>, mut table: TableReader) -> Result<()> {
        let times = source.ahead.iter().map(|it| table.columns.has_ambiguous_time(it.content()));
        check_times(self.times, times.flatten())?;
        let fields = table.columns.name_fields();
        let mut reading = LogReading { format: TABLE, fields, ..LogReading::default() };
        let mut line = NumberedLine::default();
        while source.read(&mut line)? {
            if line.is_cut && table.is_unfinished(line.content()) {
                self.note_unfinished(&line);
                break;
            }
            match table.parse_row(line.content(), line.number)? {
                RowKind::Request => {
                    if reading.requests == 0 {
                        reading.example = RequestTexts::mask(&table.request);
                        reading.example_line = line.number;
                    }
                    reading.count(&table.request);
                    (self.on_request)(&table.request)?;
                    self.count_request();
                }
                RowKind::Sum(id) => self.note(
                    NoteKind::IgnoredLine,
                    1,
                    &format!(
                        "line {}, {id:?}, is a sum of other lines and was ignored",
                        line.number
                    ),
                ),
                RowKind::Empty => {}
            }
        }
        self.add_reading(reading);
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
        let text = format!("line {}, the last, is unfinished and was ignored", line.number);
        self.note(NoteKind::IgnoredLine, 1, &text);
    }

    /// Adds a note about `lines` of the current file.
    fn note(&mut self, kind: NoteKind, lines: u64, text: &str) {
        let text = self.locate(text);
        self.summary.notes.add(kind, lines, text);
    }

    /// Puts the current file's name before `text`, if there are several files.
    fn locate(&self, text: &str) -> String {
        if self.file.is_empty() { text.to_owned() } else { format!("{}: {text}", self.file) }
    }

    fn finish(mut self) -> Result<ScanSummary> {
        let ScanSummary { requests, own_requests, skipped_lines, ref mut notes, .. } = self.summary;
        ensure!(
            self.has_used_template || self.parser.templates.is_empty(),
            "--log-format: it fits none of the first lines of any file; give the format that wrote \
             these logs, or omit the flag to have it detected"
        );
        ensure!(
            requests > 0 || own_requests == 0,
            "the CDN marks every line as its own request; give a log with the visitors' requests"
        );
        if requests == 0 {
            bail!(self.first_refusal.unwrap_or_else(|| "the trace has no request".to_owned()));
        }
        if let Some(FieldName { field, name, .. }) = self.unused.first() {
            let field = <&str>::from(field);
            bail!("--field {field}={name}: no request has that name; give a JSON key or a column");
        }
        if let Some(first) = self.first_skipped {
            let lines = show_counted(skipped_lines, "stray line");
            let text = format!("skipped {lines}; the first is {first}");
            notes.add(NoteKind::StrayLines, skipped_lines, text);
        }
        if own_requests > 0 {
            let text = format!(
                "left out {} that the CDN marks as its own, such as those to a shield or from a Worker",
                show_counted(own_requests, "request")
            );
            notes.add(NoteKind::OwnRequests, own_requests, text);
        }
        if self.unplaced_ranges > 0 {
            let text = format!(
                "the log lacks the offsets of {}; they are guessed from lengths and client \
                 addresses. Log Content-Range (in nginx, $sent_http_content_range)",
                show_counted(self.unplaced_ranges, "range")
            );
            notes.add(NoteKind::GuessedOffsets, self.unplaced_ranges, text);
        }
        Ok(self.summary)
    }
}

/// Refuses a file if all of its first times are ambiguous, unless times do not matter.
fn check_times(times: TableTimes, are_ambiguous: impl Iterator<Item = bool>) -> Result<()> {
    let mut are_ambiguous = are_ambiguous.peekable();
    let is_ambiguous = are_ambiguous.peek().is_some() && are_ambiguous.all(|it| it);
    ensure!(times == TableTimes::Ignored || !is_ambiguous, AMBIGUOUS_TIMES);
    Ok(())
}
