//! Reads traces: a request per line, with an id of any form, its size and, where the trace says when, its
//! moment. They come in columns, which a heading may name, or as access logs of web servers.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | [`read`]: decides what a file is, and numbers its objects |
//! | `columns` | PURE: cells, and what their heading says |
//! | `logs` | PURE: the lines of access logs |
//! | `time` | PURE: moments in seconds, smaller units and dates |
//!
//! Invariant: what is left out or guessed is in [`Timed::notes`]. Lines that start with `#` and empty ones
//! are comments.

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

use self::{columns::Columns, logs::Format, time::Unit};
use crate::{content::OBJECT_SIZE_MAX_BYTES, scenario::run::OBJECTS_MAX};

/// How a gzip file begins (RFC 1952 section 2.3.1).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Some editors write this mark at the start of a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Longest line of a trace, in bytes.
const LINE_BYTES_MAX: u64 = 64 * 1024;
/// Most requests of a trace: the ids and sizes of so many take 3 GiB.
const REQUESTS_MAX: usize = 256 * 1024 * 1024;
/// Most lines before the first request, such as titles.
const TITLES_MAX: usize = 8;

/// One request: a number for the object, and its size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The object, numbered by its first appearance.
    pub object: u32,
    /// Its size at this request.
    pub bytes: u64,
}

/// A trace for a load.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timed {
    /// What is requested, in order.
    pub requests: Vec<Request>,
    /// When each is due, from the first one's moment; empty where the trace does not say.
    pub moments: Vec<Duration>,
    /// What was ignored or guessed, for users.
    pub notes: Vec<String>,
}

impl Timed {
    /// Refuses what a load cannot request.
    ///
    /// # Errors
    /// When it has more objects than a run, or one larger than the origin offers.
    pub fn within_load(self) -> Result<Self> {
        for Request { object, bytes } in &self.requests {
            ensure!(
                (*object as usize) < OBJECTS_MAX,
                "the trace has more than {OBJECTS_MAX} objects; a run takes no more, cut it"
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
            // Nobody reads a closed stderr.
            drop(writeln!(io::stderr(), "--trace {}: {note}", name.display()));
        }
    }
}

/// Opens a trace, unpacking gzip; standard input without a path.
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

/// Reads a whole trace without its moments.
///
/// # Errors
/// When a line is not of the trace's form, or there is no request.
pub fn read(input: impl BufRead) -> Result<Timed> {
    Reader::default().read(input)
}

/// Reads a whole trace, with its moments where it has them.
///
/// # Errors
/// When a line is not of the trace's form, or there is no request.
pub fn read_timed(input: impl BufRead) -> Result<Timed> {
    Reader { is_timed: true, ..Reader::default() }.read(input)
}

/// What the lines of a trace are.
enum Form {
    Columns(Columns),
    Log(Format),
}

#[derive(Default)]
struct Reader {
    is_timed: bool,
    form: Option<Form>,
    numbers: HashMap<Vec<u8>, u32>,
    requests: Vec<Request>,
    /// In seconds.
    moments: Vec<f64>,
    /// The unit of the moments, once there is one.
    unit: Option<Unit>,
    /// Lines of a log that are not requests for content.
    left_out: u64,
    /// The sizes of all requests so far, and of those before the last line with a sum.
    total_bytes: u64,
    summed_bytes: u64,
    notes: Vec<String>,
}

impl Reader {
    fn read(mut self, mut input: impl BufRead) -> Result<Timed> {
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
                // A copy of a log that is being written ends within a line.
                let is_cut = text.last() != Some(&end) && (text.len() as u64) < LINE_BYTES_MAX;
                if is_cut && self.is_unfinished(content) {
                    self.notes
                        .push(format!("line {line}, the last, is unfinished and was ignored"));
                    break;
                }
                self.line(content, line)?;
            }
        }
        if matches!(self.form, Some(Form::Log(_))) {
            self.settle_log();
        }
        ensure!(!self.requests.is_empty(), "the trace has no request");
        let first = self.moments.first().copied().unwrap_or_default();
        let since = |at: &f64| Duration::try_from_secs_f64(at - first).unwrap_or_default();
        let moments = self.moments.iter().map(since).collect();
        Ok(Timed { requests: self.requests, moments, notes: self.notes })
    }

    /// Whether a line lacks something that the requests before it have.
    fn is_unfinished(&self, content: &[u8]) -> bool {
        match &self.form {
            Some(Form::Log(format)) => format.read(content).is_none(),
            Some(Form::Columns(columns)) => !self.requests.is_empty() && columns.is_short(content),
            None => false,
        }
    }

    /// Reads a line; the first one with content decides what the trace is.
    fn line(&mut self, content: &[u8], line: usize) -> Result<()> {
        let text = || String::from_utf8_lossy(&content[..content.len().min(80)]).into_owned();
        let form = match self.form.take() {
            Some(form) => form,
            None if let Some(format) = Format::of(content) => Form::Log(format),
            None => {
                let Some(first) = columns::first(content)? else {
                    ensure!(self.notes.len() < TITLES_MAX, wrong_form(line, &text()));
                    let note = format!("line {line} is no request and was ignored: {:?}", text());
                    self.notes.push(note);
                    return Ok(());
                };
                self.notes.extend(first.note);
                if !first.is_request {
                    self.form = Some(Form::Columns(first.columns));
                    return Ok(());
                }
                Form::Columns(first.columns)
            }
        };
        let is_read = match &form {
            Form::Columns(columns) => self.row(columns, content, line)?,
            Form::Log(format) => self.entry(*format, content)?,
        };
        self.form = Some(form);
        ensure!(is_read, wrong_form(line, &text()));
        Ok(())
    }

    /// Reads a line of cells; false when it has another form.
    fn row(&mut self, columns: &Columns, content: &[u8], line: usize) -> Result<bool> {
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
            // A column without a moment on the first line has none at all.
            if let Some(unit) = self.unit {
                let last = self.moments.last().copied().unwrap_or_default();
                let Some(at) = unit.seconds(&text).filter(|at| *at >= last) else {
                    bail!(
                        "line {line}: {text:?} is no moment; write seconds in the third column, or in one \
                         called time, such as `12.5`, on every line or on none, and never less than on the \
                         line before"
                    );
                };
                self.moments.push(at);
            }
        }
        self.request(&id, bytes).map(|()| true)
    }

    /// Whether `bytes` is the sum of all requests so far, or of those since the last sum.
    fn is_sum(&self, bytes: u64) -> bool {
        let since_bytes = self.total_bytes - self.summed_bytes;
        !self.requests.is_empty() && [self.total_bytes, since_bytes].contains(&bytes)
    }

    /// Reads a line of a log; false when it has another form.
    fn entry(&mut self, format: Format, content: &[u8]) -> Result<bool> {
        let Some(entry) = format.read(content) else { return Ok(false) };
        if entry.counts {
            self.moments.extend(entry.at_s.filter(|_| self.is_timed));
            self.request(entry.id.as_bytes(), entry.bytes)?;
        } else {
            self.left_out += 1;
        }
        Ok(true)
    }

    fn request(&mut self, id: &[u8], bytes: u64) -> Result<()> {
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
        self.requests.push(Request { object, bytes });
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        Ok(())
    }

    /// Logs are in the order in which responses ended, and contain the bytes that were sent: few for
    /// ranges, none for confirmations. An object is as large as its largest response.
    fn settle_log(&mut self) {
        let mut requests = std::mem::take(&mut self.requests);
        let mut moments = std::mem::take(&mut self.moments);
        if moments.len() == requests.len() {
            let mut both: Vec<_> = moments.into_iter().zip(requests).collect();
            both.sort_by(|(one, _), (other, _)| one.total_cmp(other));
            (moments, requests) = both.into_iter().unzip();
        } else {
            moments.clear();
        }
        let mut sizes = vec![0; self.numbers.len()];
        for Request { object, bytes } in &requests {
            let size = &mut sizes[*object as usize];
            *size = (*bytes).max(*size);
        }
        // Numbers stay without gaps, and in the order of the first requests.
        let mut numbers = HashMap::new();
        let mut moments = moments.into_iter();
        for Request { object, .. } in requests {
            let (at, bytes) = (moments.next(), sizes[object as usize]);
            if bytes == 0 {
                self.left_out += 1;
                continue;
            }
            let next = numbers.len() as u32;
            let object = *numbers.entry(object).or_insert(next);
            self.requests.push(Request { object, bytes });
            self.moments.extend(at);
        }
        if self.left_out > 0 {
            let what = "are no successful GET requests for content, and were ignored";
            self.notes.push(format!("{} lines {what}", self.left_out));
        }
    }
}

/// What ends the lines of a trace that begins so: LF, or CR where a file of old Macs has no LF.
fn line_end(begin: &[u8]) -> Result<u8> {
    ensure!(
        input::utf16_order(begin).is_none(),
        "the trace is UTF-16; save it as UTF-8: `iconv -f UTF-16 -t UTF-8 TRACE`"
    );
    let first = begin.split(|byte| *byte == b'\n').next().unwrap_or_default();
    ensure!(
        !first.contains(&0),
        "the trace is no text; only gzip is unpacked here: `zstdcat TRACE | shoal-loadtest policy --trace -`"
    );
    let is_old = !begin.contains(&b'\n') && begin.trim_ascii_end().contains(&b'\r');
    Ok(if is_old { b'\r' } else { b'\n' })
}

fn wrong_form(line: usize, text: &str) -> String {
    format!("line {line} is {text:?}; write `id,size` with the size in bytes, as in `1047,65536`")
}

#[cfg(test)]
mod tests;
