//! Reads the rows of a table of IDs and sizes (PURE). Unlike a log, a table has no stray lines, so an
//! invalid row is an error.

use anyhow::{Result, bail, ensure};

use super::columns::{self, Columns};
use super::extent::LoggedResponse;
use super::line::LoggedRequest;
use super::time::TimestampUnit;

/// Maximum lines before the first request, such as titles.
pub(super) const TITLES_MAX: usize = 8;
/// Longest part of a row that a message quotes, in bytes.
const QUOTED_BYTES_MAX: usize = 80;

/// How the times of a table are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableTimes {
    /// Not at all.
    Ignored,
    /// They must not decrease.
    Ordered,
    /// They may have any order.
    Unordered,
}

/// The state of one table.
#[derive(Debug)]
pub(super) struct TableReader {
    pub(super) columns: Columns,
    times: TableTimes,
    /// The unit of the timestamps, once known.
    unit: Option<TimestampUnit>,
    pub(super) rows: u64,
    /// The total size of all requests so far, and of those before the last total row.
    total_bytes: u64,
    summed_bytes: u64,
    /// The request of the last row.
    pub(super) request: LoggedRequest,
}

/// What a row turned out to be.
pub(super) enum RowKind {
    Request,
    Empty,
    Sum(String),
}

impl TableReader {
    pub(super) fn new(columns: Columns, times: TableTimes) -> Self {
        let request = LoggedRequest { method: "GET".into(), status: 200, ..Default::default() };
        Self { columns, times, unit: None, rows: 0, total_bytes: 0, summed_bytes: 0, request }
    }

    /// Whether a row lacks a cell that the earlier rows have.
    pub(super) fn is_unfinished(&self, row: &[u8]) -> bool {
        self.rows > 0 && self.columns.is_short(row)
    }

    pub(super) fn parse_row(&mut self, row: &[u8], line: u64) -> Result<RowKind> {
        let Some((id, bytes, time)) = self.columns.row(row) else {
            ensure!(
                self.columns.is_empty(row),
                "line {line} is {:?}; write `id,size` with the size in bytes and without \
                 thousands separators, as in `1047,65536`",
                quote(row)
            );
            return Ok(RowKind::Empty);
        };
        let sums = [self.total_bytes, self.total_bytes - self.summed_bytes];
        if self.rows > 0 && sums.contains(&bytes) && columns::is_total(&id) {
            self.summed_bytes = self.total_bytes;
            return Ok(RowKind::Sum(quote(&id)));
        }
        if self.times != TableTimes::Ignored {
            self.parse_time(time.as_deref().unwrap_or_default(), line)?;
        }
        match std::str::from_utf8(&id) {
            Ok(id) => id.clone_into(&mut self.request.target),
            Err(_) => self.request.target = id.escape_ascii().to_string(),
        }
        self.request.response = LoggedResponse { bytes, ..LoggedResponse::default() };
        self.rows += 1;
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        Ok(RowKind::Request)
    }

    fn parse_time(&mut self, cell: &[u8], line: u64) -> Result<()> {
        let text = String::from_utf8_lossy(cell);
        if self.rows == 0 {
            self.unit = self.columns.unit(&text);
        }
        // If the first row has no timestamp, the table is read without timestamps.
        let Some(unit) = self.unit else { return Ok(()) };
        let at_s = unit.seconds(&text);
        if at_s.is_none() || (self.times == TableTimes::Ordered && at_s < self.request.at_s) {
            bail!(
                "line {line}: {:?} is not a valid time; write seconds in the third column, or in \
                 one called time, such as `12.5`, on every line or on none, and never less than \
                 on the line before",
                quote(cell)
            );
        }
        self.request.at_s = at_s;
        Ok(())
    }
}

/// The start of `text`, up to where a URL or a secret could begin.
fn quote(text: &[u8]) -> String {
    let plain =
        text.iter().take(QUOTED_BYTES_MAX).take_while(|byte| !b"/?=".contains(byte)).count();
    let more = if plain < text.len() { "..." } else { "" };
    format!("{}{more}", String::from_utf8_lossy(&text[..plain]))
}
