//! Reads traces: one request per line, with an arbitrary ID, a size and an optional timestamp. A
//! trace is either a table, optionally with a heading, or a web server's access log.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | [`read`]: detects the format and numbers the objects |
//! | `columns` | PURE: cells and headings |
//! | `logs` | PURE: access log lines |
//! | `time` | PURE: timestamps as seconds, smaller units or dates |
//!
//! Invariant: everything that is skipped or guessed is listed in [`ParsedTrace::notes`]. Empty
//! lines and lines that start with `#` are comments.

mod columns;
mod logs;
mod time;

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use flate2::bufread::MultiGzDecoder;
use shoal_node::input;

use self::{columns::Columns, logs::TraceLogFormat, time::TimestampUnit};
use crate::{content::OBJECT_SIZE_MAX_BYTES, scenario::run::OBJECTS_MAX};

/// How a gzip file begins (RFC 1952 section 2.3.1).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Some editors write this mark at the start of a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Longest line of a trace, in bytes.
const LINE_BYTES_MAX: u64 = 64 * 1024;
/// Maximum requests in a trace; the IDs and sizes of that many take 3 GiB.
const REQUESTS_MAX: usize = 256 * 1024 * 1024;
/// Maximum lines before the first request, such as titles.
const TITLES_MAX: usize = 8;

/// One request: a number for the object, and its size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceRequest {
    /// The object, numbered by its first appearance.
    pub object: u32,
    /// The object's size in this request.
    pub bytes: u64,
}

/// A parsed trace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParsedTrace {
    /// What is requested, in order.
    pub requests: Vec<TraceRequest>,
    /// The time of each request, relative to the first; empty if the trace has no timestamps.
    pub timestamps: Vec<Duration>,
    /// Notes for users about lines and columns that were ignored or guessed.
    pub notes: Vec<String>,
}

impl ParsedTrace {
    /// Checks that a run can request everything in the trace.
    ///
    /// # Errors
    /// When the trace has more objects than a run supports, or an object is too large for
    /// the origin.
    pub fn check_run_limits(self) -> Result<Self> {
        for TraceRequest { object, bytes } in &self.requests {
            ensure!(
                (*object as usize) < OBJECTS_MAX,
                "the trace has more than {OBJECTS_MAX} objects; that is the limit of a run, so \
                 shorten it"
            );
            ensure!(
                *bytes <= OBJECT_SIZE_MAX_BYTES,
                "an object of {bytes} bytes is too large; the origin's limit is {OBJECT_SIZE_MAX_BYTES} bytes"
            );
        }
        Ok(self)
    }

    /// Writes the notes to standard error.
    pub fn print_notes(&self, name: &Path) {
        for note in &self.notes {
            // A failure to write to stderr cannot be reported.
            drop(writeln!(io::stderr(), "--trace {}: {note}", name.display()));
        }
    }
}

/// Opens a trace, or standard input if there is no path, and decompresses gzip.
///
/// # Errors
/// When it cannot be opened, or its first bytes cannot be read.
pub fn open(path: Option<&Path>) -> Result<Box<dyn BufRead>> {
    let failed = |error| anyhow!("{error}; give a file that exists and can be read");
    let input: Box<dyn Read> = match path {
        None => Box::new(io::stdin()),
        Some(path) => Box::new(File::open(path).map_err(failed)?),
    };
    let mut input = BufReader::new(input);
    if input.fill_buf().context("line 1")?.starts_with(&GZIP_MAGIC) {
        return Ok(Box::new(BufReader::new(MultiGzDecoder::new(input))));
    }
    Ok(Box::new(input))
}

/// Reads a whole trace, ignoring timestamps.
///
/// # Errors
/// When a line does not match the trace's format, or there is no request.
pub fn read(input: impl BufRead) -> Result<ParsedTrace> {
    TraceReader::default().read(input)
}

/// Reads a whole trace, with timestamps if it has them.
///
/// # Errors
/// When a line does not match the trace's format, or there is no request.
pub fn read_timed(input: impl BufRead) -> Result<ParsedTrace> {
    TraceReader { is_timed: true, ..TraceReader::default() }.read(input)
}

/// The detected format of a trace.
enum TraceFormat {
    Columns(Columns),
    Log(TraceLogFormat),
}

#[derive(Default)]
struct TraceReader {
    is_timed: bool,
    format: Option<TraceFormat>,
    numbers: HashMap<Vec<u8>, u32>,
    requests: Vec<TraceRequest>,
    /// In seconds.
    timestamps: Vec<f64>,
    /// The unit of the timestamps, once known.
    unit: Option<TimestampUnit>,
    /// Lines of a log that are not requests for content.
    skipped_lines: u64,
    /// The total size of all requests so far, and of those before the last total row.
    total_bytes: u64,
    summed_bytes: u64,
    notes: Vec<String>,
}

impl TraceReader {
    fn read(mut self, mut input: impl BufRead) -> Result<ParsedTrace> {
        let end = line_end(input.fill_buf().context("line 1")?)?;
        let mut text = Vec::new();
        for line in 1_usize.. {
            text.clear();
            let read = Read::take(&mut input, LINE_BYTES_MAX).read_until(end, &mut text);
            if read.with_context(|| format!("line {line}"))? == 0 {
                break;
            }
            let content = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text).trim_ascii();
            if !content.is_empty() && !content.starts_with(b"#") {
                // A copy of a log that is still being written may end in the middle of a line.
                let is_cut = text.last() != Some(&end) && (text.len() as u64) < LINE_BYTES_MAX;
                if is_cut && self.is_unfinished(content) {
                    self.notes
                        .push(format!("line {line}, the last, is unfinished and was ignored"));
                    break;
                }
                self.parse_line(content, line)?;
            }
        }
        if matches!(self.format, Some(TraceFormat::Log(_))) {
            self.finish_log();
        }
        ensure!(!self.requests.is_empty(), "the trace has no request");
        let first = self.timestamps.first().copied().unwrap_or_default();
        let since = |at: &f64| Duration::try_from_secs_f64(at - first).unwrap_or_default();
        let timestamps = self.timestamps.iter().map(since).collect();
        Ok(ParsedTrace { requests: self.requests, timestamps, notes: self.notes })
    }

    /// Whether a line is incomplete: it lacks a field that the earlier requests have.
    fn is_unfinished(&self, content: &[u8]) -> bool {
        match &self.format {
            Some(TraceFormat::Log(format)) => format.read(content).is_none(),
            Some(TraceFormat::Columns(columns)) => {
                !self.requests.is_empty() && columns.is_short(content)
            }
            None => false,
        }
    }

    /// Parses a line. The first line with content determines the format.
    fn parse_line(&mut self, content: &[u8], line: usize) -> Result<()> {
        let text = || String::from_utf8_lossy(&content[..content.len().min(80)]).into_owned();
        let form = match self.format.take() {
            Some(form) => form,
            None if let Some(format) = TraceLogFormat::detect(content) => TraceFormat::Log(format),
            None => {
                let Some(first) = columns::parse_first_line(content)? else {
                    ensure!(self.notes.len() < TITLES_MAX, invalid_line_message(line, &text()));
                    let note =
                        format!("line {line} is not a request and was ignored: {:?}", text());
                    self.notes.push(note);
                    return Ok(());
                };
                self.notes.extend(first.note);
                if !first.is_request {
                    self.format = Some(TraceFormat::Columns(first.columns));
                    return Ok(());
                }
                TraceFormat::Columns(first.columns)
            }
        };
        let is_read = match &form {
            TraceFormat::Columns(columns) => self.parse_row(columns, content, line)?,
            TraceFormat::Log(format) => self.parse_log_line(*format, content)?,
        };
        self.format = Some(form);
        ensure!(is_read, invalid_line_message(line, &text()));
        Ok(())
    }

    /// Parses a table row; returns false if it does not match the format.
    fn parse_row(&mut self, columns: &Columns, content: &[u8], line: usize) -> Result<bool> {
        let Some((id, bytes, moment)) = columns.row(content) else {
            return Ok(columns.is_empty(content));
        };
        if columns::is_total(&id) && self.is_sum(bytes) {
            let id = String::from_utf8_lossy(&id);
            self.notes
                .push(format!("line {line}, {id:?}, is a sum of other lines and was ignored"));
            self.summed_bytes = self.total_bytes;
            return Ok(true);
        }
        if self.is_timed {
            let text = String::from_utf8_lossy(moment.as_deref().unwrap_or(b""));
            if self.requests.is_empty() {
                self.unit = columns.unit(&text);
            }
            // If the first row has no timestamp, the trace is read without timestamps.
            if let Some(unit) = self.unit {
                let last = self.timestamps.last().copied().unwrap_or_default();
                let Some(at) = unit.seconds(&text).filter(|at| *at >= last) else {
                    bail!(
                        "line {line}: {text:?} is not a valid time; write seconds in the third \
                         column, or in one called time, such as `12.5`, on every line or on \
                         none, and never less than on the line before"
                    );
                };
                self.timestamps.push(at);
            }
        }
        self.push_request(&id, bytes).map(|()| true)
    }

    /// Whether `bytes` is the sum of all requests so far, or of those since the last sum.
    fn is_sum(&self, bytes: u64) -> bool {
        let since_bytes = self.total_bytes - self.summed_bytes;
        !self.requests.is_empty() && [self.total_bytes, since_bytes].contains(&bytes)
    }

    /// Parses a log line; returns false if it does not match the format.
    fn parse_log_line(&mut self, format: TraceLogFormat, content: &[u8]) -> Result<bool> {
        let Some(entry) = format.read(content) else { return Ok(false) };
        if entry.is_content {
            self.timestamps.extend(entry.at_s.filter(|_| self.is_timed));
            self.push_request(entry.id.as_bytes(), entry.bytes)?;
        } else {
            self.skipped_lines += 1;
        }
        Ok(true)
    }

    fn push_request(&mut self, id: &[u8], bytes: u64) -> Result<()> {
        ensure!(
            self.requests.len() < REQUESTS_MAX,
            "the trace has more than {REQUESTS_MAX} requests; split it"
        );
        let object = match self.numbers.get(id) {
            Some(number) => *number,
            None => {
                let next = u32::try_from(self.numbers.len())?;
                *self.numbers.entry(id.to_vec()).or_insert(next)
            }
        };
        self.requests.push(TraceRequest { object, bytes });
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        Ok(())
    }

    /// Sorts a log by time and infers object sizes. Logs are ordered by when responses ended, and
    /// record the bytes sent: few for ranges, none for 304s. An object's size is taken to be its
    /// largest response.
    fn finish_log(&mut self) {
        let mut requests = std::mem::take(&mut self.requests);
        let mut timestamps = std::mem::take(&mut self.timestamps);
        if timestamps.len() == requests.len() {
            let mut both: Vec<_> = timestamps.into_iter().zip(requests).collect();
            both.sort_by(|(one, _), (other, _)| one.total_cmp(other));
            (timestamps, requests) = both.into_iter().unzip();
        } else {
            timestamps.clear();
        }
        let mut sizes = vec![0; self.numbers.len()];
        for TraceRequest { object, bytes } in &requests {
            let size = &mut sizes[*object as usize];
            *size = (*bytes).max(*size);
        }
        // Renumber the objects without gaps, in the order of their first requests.
        let mut numbers = HashMap::new();
        let mut timestamps = timestamps.into_iter();
        for TraceRequest { object, .. } in requests {
            let (at, bytes) = (timestamps.next(), sizes[object as usize]);
            if bytes == 0 {
                self.skipped_lines += 1;
                continue;
            }
            let next = numbers.len() as u32;
            let object = *numbers.entry(object).or_insert(next);
            self.requests.push(TraceRequest { object, bytes });
            self.timestamps.extend(at);
        }
        if self.skipped_lines > 0 {
            let what = "are not successful GET requests for content, and were ignored";
            self.notes.push(format!("{} lines {what}", self.skipped_lines));
        }
    }
}

/// Detects the line terminator from the start of a trace: LF, or CR for classic Mac files without
/// any LF.
fn line_end(begin: &[u8]) -> Result<u8> {
    ensure!(
        input::utf16_order(begin).is_none(),
        "the trace is UTF-16; save it as UTF-8: `iconv -f UTF-16 -t UTF-8 TRACE`"
    );
    let first = begin.split(|byte| *byte == b'\n').next().unwrap_or_default();
    ensure!(
        !first.contains(&0),
        "the trace is not text; only gzip is unpacked here: `zstdcat TRACE | shoal-loadtest \
         policy --trace -`"
    );
    let is_cr_only = !begin.contains(&b'\n') && begin.trim_ascii_end().contains(&b'\r');
    Ok(if is_cr_only { b'\r' } else { b'\n' })
}

fn invalid_line_message(line: usize, text: &str) -> String {
    format!("line {line} is {text:?}; write `id,size` with the size in bytes, as in `1047,65536`")
}

#[cfg(test)]
mod tests;
