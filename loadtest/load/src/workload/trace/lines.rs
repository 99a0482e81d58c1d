//! Splits a file into lines, and keeps the first ones so that they can be read again after the
//! format has been detected.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufRead, Read};

use anyhow::{Result, anyhow};
use shoal_base::input;

use super::envelope::open_record;
use crate::scenario::estimate::is_estimate;

/// Longest line, in bytes. The rest of a longer line is dropped.
pub(super) const LINE_BYTES_MAX: u64 = 64 * 1024;
/// The format is detected from at most this many lines.
pub(super) const DETECTION_LINES_MAX: usize = 1000;
/// Some editors write this mark at the start of a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A line that is neither empty nor a comment. `#Fields:` begins a heading, not a comment.
#[derive(Debug, Default)]
pub(super) struct NumberedLine {
    pub(super) number: u64,
    text: Vec<u8>,
    /// The file ends within this line, like a copy of a log that is still being written.
    pub(super) is_cut: bool,
}

impl NumberedLine {
    pub(super) fn content(&self) -> &[u8] {
        self.text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&self.text).trim_ascii()
    }
}

/// The lines of one file.
pub(super) struct LineSource<'a> {
    input: &'a mut dyn BufRead,
    terminator: u8,
    count: u64,
    /// The start of an unfinished line in a container's standard output, and in its standard error.
    pieces: [Vec<u8>; 2],
    /// The first lines, until they are taken.
    pub(super) ahead: VecDeque<NumberedLine>,
}

impl<'a> LineSource<'a> {
    /// Reads the first lines. The inner error is the reason why the file cannot be a trace.
    pub(super) fn start(input: &'a mut dyn BufRead) -> Result<Result<Self, &'static str>> {
        let start = input.fill_buf().map_err(|error| describe_damage(1, &error))?;
        if input::utf16_order(start).is_some() {
            return Ok(Err(
                "the trace is UTF-16; save it as UTF-8: `iconv -f UTF-16 -t UTF-8 TRACE`",
            ));
        }
        if start.iter().take_while(|byte| **byte != b'\n').any(|byte| *byte == 0) {
            return Ok(Err(
                "the trace is not text, gzip or Zstandard; unpack it first, as with `xzcat`",
            ));
        }
        if is_estimate(start) {
            return Ok(Err("the file is a report; give an access log"));
        }
        // Classic Mac files have no LF.
        let is_cr_only = !start.contains(&b'\n') && start.trim_ascii_end().contains(&b'\r');
        let terminator = if is_cr_only { b'\r' } else { b'\n' };
        let mut source = Self {
            input,
            terminator,
            count: 0,
            pieces: Default::default(),
            ahead: VecDeque::new(),
        };
        let mut line = NumberedLine::default();
        while source.ahead.len() < DETECTION_LINES_MAX && source.read_from_input(&mut line)? {
            source.ahead.push_back(std::mem::take(&mut line));
        }
        Ok(Ok(source))
    }

    /// A hash of the first lines, which copies of a file have in common.
    pub(super) fn hash_start(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for line in &self.ahead {
            line.content().hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Reads the next line into `line`; false at the end.
    pub(super) fn read(&mut self, line: &mut NumberedLine) -> Result<bool> {
        let Some(ahead) = self.ahead.pop_front() else { return self.read_from_input(line) };
        *line = ahead;
        Ok(true)
    }

    fn read_from_input(&mut self, line: &mut NumberedLine) -> Result<bool> {
        loop {
            self.count += 1;
            line.number = self.count;
            line.text.clear();
            let failed = |error| describe_damage(self.count, &error);
            let mut limited = Read::take(&mut self.input, LINE_BYTES_MAX);
            if limited.read_until(self.terminator, &mut line.text).map_err(failed)? == 0 {
                line.text = self
                    .pieces
                    .iter_mut()
                    .find(|it| !it.is_empty())
                    .map(std::mem::take)
                    .unwrap_or_default();
                line.is_cut = true;
                return Ok(!line.text.is_empty());
            }
            line.is_cut = line.text.last() != Some(&self.terminator)
                && self.input.skip_until(self.terminator).map_err(failed)? == 0;
            let record = line.text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&line.text);
            if let Some(piece) = open_record(record) {
                let joined = &mut self.pieces[usize::from(piece.is_stderr)];
                if (joined.len() as u64) < LINE_BYTES_MAX {
                    joined.extend_from_slice(&piece.text);
                }
                if piece.is_partial {
                    continue;
                }
                let joined = std::mem::take(joined);
                // An empty record stays as it is, and so counts as a stray line.
                if !joined.trim_ascii().is_empty() {
                    line.text = joined;
                }
            }
            let content = line.content();
            if content.first().is_some_and(|it| *it != b'#') || content.starts_with(b"#Fields:") {
                return Ok(true);
            }
        }
    }
}

fn describe_damage(line: u64, error: &std::io::Error) -> anyhow::Error {
    anyhow!("line {line}: {error}; copy the file again, or leave it out")
}
