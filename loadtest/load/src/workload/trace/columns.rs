//! Traces in columns (PURE): ID, size and timestamp, in any order if a heading names them. Cells
//! may be quoted, and separated by commas, semicolons, tabs or spaces.

use std::borrow::Cow;
use std::iter;

use anyhow::{Context, Result};
use memchr::memchr;
use shoal_proto::units::parse_size;

use super::fields::{FieldName, FieldValues, LogField};
use super::reading::{RequestTexts, is_plain_name};
use super::time::{TimestampUnit, is_ambiguous_serial};

/// Cell delimiters, in the order in which they are tried.
const DELIMITERS: [u8; 4] = *b",;\t ";
/// Recognized column names, in lower case and with `_` for any character that is not a letter or
/// digit. The first name in the list that the heading contains is used.
const IDS: &str = "id obj_id object_id object obj key url uri path target request_uri name file \
                   cs_uri_stem hash";
const SIZES: &str = "size bytes obj_size object_size size_bytes length content_length body_bytes \
                     body_bytes_sent bytes_sent response_size sc_bytes";
const TIMESTAMPS: &str = "time timestamp ts seconds second time_s moment at date datetime time_ms \
                       timestamp_ms ms time_us time_ns";
/// Words that mark a spreadsheet's total row in its first cell.
const TOTALS: &str = "total totals subtotal sum summe gesamt gesamtergebnis totale totaal";
/// A first cell at least this large, in a row with more than two cells, may be a Unix timestamp.
const EPOCH_MIN_S: f64 = 1e9;

/// The layout of a table: its delimiter and the positions of its columns.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Columns {
    delimiter: u8,
    id: usize,
    size: usize,
    /// The position and name of the timestamp column.
    timestamp: Option<(usize, String)>,
    /// The names of all columns; empty without a heading.
    names: Vec<String>,
}

/// The layout detected from the first line.
#[derive(Debug, PartialEq)]
pub(super) struct FirstLine {
    pub(super) columns: Columns,
    /// A note for users about guessed or ignored columns.
    pub(super) note: Option<String>,
    /// Whether the line is a request instead of a heading.
    pub(super) is_request: bool,
}

/// Parses the first line with content. Returns `None` for a title, or a heading without any known
/// name.
///
/// # Errors
/// When the heading has known names, but no ID or no size column.
pub(super) fn parse_first_line(line: &[u8]) -> Result<Option<FirstLine>> {
    let has_cells = |delimiter: &u8| cells(line, *delimiter).count() > 1;
    let Some(delimiter) = DELIMITERS.into_iter().find(has_cells) else { return Ok(None) };
    let cells: Vec<_> = cells(line, delimiter).collect();
    if parse_size_cell(&cells[1]).is_some() {
        if !is_plain_row(&cells, delimiter) {
            return Ok(None);
        }
        let first = std::str::from_utf8(&cells[0]).ok().and_then(|text| text.parse::<f64>().ok());
        let looks_timed = cells.len() > 2 && first.is_some_and(|first| first >= EPOCH_MIN_S);
        let note = "the first line names no columns, so they are read as id, size and time; if the \
                    first is the time, add a line with their names, such as time,id,size";
        let timestamp = (cells.len() > 2).then(|| (2, String::new()));
        let columns = Columns { delimiter, id: 0, size: 1, timestamp, names: Vec::new() };
        let note = looks_timed.then(|| note.to_owned());
        return Ok(Some(FirstLine { columns, note, is_request: true }));
    }
    let names: Vec<String> = cells.iter().map(|cell| normalize_name(cell)).collect();
    let find = |known: &str| {
        known.split(' ').find_map(|known| names.iter().position(|name| name == known))
    };
    let id = find(IDS);
    let size = find(SIZES);
    let at = find(TIMESTAMPS);
    // A message that happens to contain a word such as "file" is no heading.
    let is_text = cells.iter().any(|cell| cell.starts_with(b"/") || cell.contains(&b'='));
    if id.or(size).is_none() || is_text || (delimiter == b' ' && line.contains(&b':')) {
        return Ok(None);
    }
    let missing = |what: &str| {
        let names = names.join(", ");
        format!(
            "the columns are {names}, and none is called {what}; give the right one that name, \
                 or use --field"
        )
    };
    let size = size.with_context(|| missing("size or bytes"))?;
    let id = id.or_else(|| (0..names.len()).find(|column| *column != size && Some(*column) != at));
    let id = id.with_context(|| missing("id or url"))?;
    let is_ignored = |column: usize| column != id && column != size && Some(column) != at;
    let ignored = (0..names.len()).filter(|column| is_ignored(*column));
    let ignored: Vec<&str> = ignored.map(|column| names[column].as_str()).collect();
    let note = (!ignored.is_empty()).then(|| format!("ignored columns: {}", ignored.join(", ")));
    let timestamp = at.map(|column| (column, names[column].clone()));
    let columns = Columns { delimiter, id, size, timestamp, names };
    Ok(Some(FirstLine { columns, note, is_request: false }))
}

/// Whether a line without a heading can be taken for ID, size and time. Many logs also have a
/// number in second place, such as syslog's day of the month.
fn is_plain_row(cells: &[Cow<'_, [u8]>], delimiter: u8) -> bool {
    let is_time = |cell: &Cow<'_, [u8]>| {
        cell.is_empty() || TimestampUnit::detect("", &String::from_utf8_lossy(cell)).is_some()
    };
    let is_word = |cell: &Cow<'_, [u8]>| delimiter != b' ' && !cell.contains(&b'/');
    cells[2..].iter().all(|cell| is_time(cell) || is_word(cell))
}

/// The columns of a log in CSV, or in the W3C format that CloudFront writes.
#[derive(Clone, Debug)]
pub(super) struct LogColumns {
    /// `None` after a W3C heading, whose lines have tabs or spaces.
    delimiter: Option<u8>,
    /// The field of each column, with the rank of its name.
    fields: Vec<Option<(LogField, usize)>>,
}

impl LogColumns {
    /// Parses a heading. Without a status or a method it belongs to a table, unless `is_log`.
    pub(super) fn from_heading(line: &[u8], names: &[FieldName], is_log: bool) -> Option<Self> {
        let w3c = line.strip_prefix(b"#Fields:");
        let line = w3c.unwrap_or(line).trim_ascii();
        let delimiter = DELIMITERS.into_iter().find(|it| cells(line, *it).count() > 1)?;
        let letters = |name: &'_ [u8]| -> Vec<u8> {
            let kept = name.iter().filter(|it| !it.is_ascii_punctuation() && **it != b' ');
            kept.map(u8::to_ascii_lowercase).collect()
        };
        let known: Vec<_> = names.iter().map(|it| letters(it.name.as_bytes())).collect();
        let fields = cells(line, delimiter).map(|cell| {
            let name = letters(&cell);
            known.iter().position(|it| *it == name).map(|rank| (names[rank].field, rank))
        });
        let fields: Vec<_> = fields.collect();
        let has = |any: &[LogField]| fields.iter().flatten().any(|(field, _)| any.contains(field));
        let is_complete = has(&[LogField::Url, LogField::Path, LogField::Request])
            && has(&[LogField::Bytes])
            && (is_log || w3c.is_some() || has(&[LogField::Status, LogField::Method]));
        is_complete.then(|| Self { delimiter: w3c.is_none().then_some(delimiter), fields })
    }

    /// Finds the fields of `line`; `None` if it ends before its status.
    pub(super) fn read(&self, line: &[u8], values: &mut FieldValues) -> Option<()> {
        let delimiter =
            self.delimiter.unwrap_or_else(|| memchr(b'\t', line).map_or(b' ', |_| b'\t'));
        let mut cells = cells(line, delimiter);
        for column in &self.fields {
            match (column, cells.next()) {
                (Some((field, rank)), Some(cell)) => values.set(*field, *rank, &cell),
                (Some((LogField::Status, _)), None) => return None,
                _ => {}
            }
        }
        Some(())
    }
}

/// Normalizes a column name for lookup in the lists of known names.
fn normalize_name(name: &[u8]) -> String {
    let name = String::from_utf8_lossy(name).to_lowercase();
    let words = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_")
}

/// Whether an id reads like the label of a sum, such as `Grand Total`.
pub(super) fn is_total(id: &[u8]) -> bool {
    let mut words = id.split(|byte| matches!(byte, b' ' | b':'));
    words.any(|word| TOTALS.split(' ').any(|total| word.eq_ignore_ascii_case(total.as_bytes())))
}

/// The ID, size and timestamp of a line.
pub(super) type TraceRow<'a> = (Cow<'a, [u8]>, u64, Option<Cow<'a, [u8]>>);

impl Columns {
    /// Reads a line; `None` if it has no id or no size.
    pub(super) fn row<'a>(&self, line: &'a [u8]) -> Option<TraceRow<'a>> {
        let mut id = None;
        let mut size = None;
        let mut timestamp = None;
        let at = self.timestamp.as_ref().map(|(column, _)| *column);
        for (column, cell) in cells(line, self.delimiter).enumerate() {
            match column {
                _ if column == self.id => id = Some(cell),
                _ if column == self.size => size = parse_size_cell(&cell),
                _ if Some(column) == at => timestamp = Some(cell),
                _ => {}
            }
        }
        Some((id.filter(|id| !id.is_empty())?, size?, timestamp))
    }

    /// Whether a line ends before its id or its size.
    pub(super) fn is_short(&self, line: &[u8]) -> bool {
        let is_last_cell = |at| cells(line, self.delimiter).skip(at).all(|cell| cell.is_empty());
        is_last_cell(self.id.max(self.size))
    }

    /// Whether all cells are empty, as in rows that spreadsheets add.
    pub(super) fn is_empty(&self, line: &[u8]) -> bool {
        cells(line, self.delimiter).all(|cell| cell.is_empty())
    }

    /// Whether the time in `line` may be seconds as well as a spreadsheet's date; `None` if it has none.
    pub(super) fn has_ambiguous_time(&self, line: &[u8]) -> Option<bool> {
        let time = self.row(line)?.2.filter(|time| !time.is_empty())?;
        Some(is_ambiguous_serial(&self.timestamp.as_ref()?.1, &String::from_utf8_lossy(&time)))
    }

    /// The column of each field.
    pub(super) fn name_fields(&self) -> RequestTexts {
        let name = |column: usize| match self.names.get(column) {
            Some(name) if is_plain_name(name) => name.clone(),
            _ => format!("column {}", column + 1),
        };
        RequestTexts {
            path: Some(name(self.id)),
            size: Some(name(self.size)),
            time: self.timestamp.as_ref().map(|(column, _)| name(*column)),
            ..RequestTexts::default()
        }
    }

    /// The unit of the timestamps, given the first one as `text`.
    pub(super) fn unit(&self, text: &str) -> Option<TimestampUnit> {
        TimestampUnit::detect(self.timestamp.as_ref().map_or("", |(_, name)| name), text)
    }
}

/// A size in bytes, with or without a unit. Some tools write whole numbers as `10.0`, and spreadsheets
/// write large ones as `1.000E+03`.
fn parse_size_cell(cell: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(cell).ok()?;
    // "1.000" is not accepted, because the dot may be a thousands separator.
    let is_zero = |rest: &str| rest.len() != 3 && rest.bytes().all(|byte| byte == b'0');
    let whole = text.split_once('.').filter(|(_, rest)| is_zero(rest));
    parse_size(whole.map_or(text, |(whole, _)| whole)).or_else(|| {
        let number: f64 =
            text.contains(['e', 'E']).then(|| text.replace(',', ".").parse().ok())??;
        let is_whole = number.fract() == 0.0 && (0.0..u64::MAX as f64).contains(&number);
        is_whole.then_some(number as u64)
    })
}

/// The cells of a line.
fn cells(line: &[u8], delimiter: u8) -> impl Iterator<Item = Cow<'_, [u8]>> {
    let mut left = Some(line);
    iter::from_fn(move || {
        let rest = left?;
        let start = rest.trim_ascii_start();
        let (cell, rest) = match start.strip_prefix(b"\"") {
            Some(quoted) => unquote(quoted),
            // Several blanks are one delimiter.
            None => (None, if delimiter == b' ' { start } else { rest }),
        };
        let end = memchr(delimiter, rest);
        left = end.map(|end| &rest[end + 1..]);
        Some(cell.unwrap_or_else(|| rest[..end.unwrap_or(rest.len())].trim_ascii().into()))
    })
}

/// Splits off a cell up to its closing quote, and returns it with the rest. A doubled quote inside
/// a cell is a literal quote.
fn unquote(quoted: &[u8]) -> (Option<Cow<'_, [u8]>>, &[u8]) {
    if let Some(end) = memchr(b'"', quoted).filter(|end| quoted.get(end + 1) != Some(&b'"')) {
        return (Some(quoted[..end].into()), &quoted[end + 1..]);
    }
    let mut cell = Vec::new();
    let mut rest = quoted;
    loop {
        let end = rest.iter().position(|byte| *byte == b'"').unwrap_or(rest.len());
        cell.extend_from_slice(&rest[..end]);
        rest = rest.get(end + 1..).unwrap_or_default();
        let Some(more) = rest.strip_prefix(b"\"") else { return (Some(cell.into()), rest) };
        cell.push(b'"');
        rest = more;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(line: &str, delimiter: u8) -> Vec<String> {
        let text = |cell: Cow<'_, [u8]>| String::from_utf8(cell.into_owned()).unwrap();
        super::cells(line.as_bytes(), delimiter).map(text).collect()
    }

    #[test]
    fn cells_may_be_quoted() {
        assert_eq!(cells("a, b ,c", b','), ["a", "b", "c"]);
        assert_eq!(cells("\"/o/b,5,c\",2000,3", b','), ["/o/b,5,c", "2000", "3"]);
        assert_eq!(cells("\"a \"\"b\"\"\" ;", b';'), ["a \"b\"", ""]);
        assert_eq!(cells("\"open,1", b','), ["open,1"]);
        assert_eq!(cells("1  2   3", b' '), ["1", "2", "3"]);
        assert_eq!(cells("", b','), [""]);
    }

    #[test]
    fn columns_are_found_by_their_names() {
        for (line, expected) in [
            ("id,size", (0, 1, None)),
            ("time,id,size", (1, 2, Some(0))),
            ("Timestamp;Object ID;Size (bytes)", (1, 2, Some(0))),
            ("\"URL\",\"Bytes\",\"Time\"", (0, 1, Some(2))),
            ("bytes\tkey", (1, 0, None)),
            ("time id size", (1, 2, Some(0))),
            ("asset,bytes", (0, 1, None)),
        ] {
            let read = parse_first_line(line.as_bytes());
            let Ok(Some(FirstLine { columns, is_request: false, .. })) = read else {
                panic!("{line}: {read:?}")
            };
            let at = columns.timestamp.map(|(column, _)| column);
            assert_eq!((columns.id, columns.size, at), expected, "{line}");
        }
        let heading = parse_first_line(b"op,id,size,ttl").unwrap().unwrap();
        assert_eq!(heading.note.as_deref(), Some("ignored columns: op, ttl"));
        let refused = |line: &str| parse_first_line(line.as_bytes()).unwrap_err().to_string();
        assert!(refused("id,ttl").contains("none is called size"));
        assert!(refused("size,time").contains("none is called id"));
    }

    #[test]
    fn a_first_line_may_be_a_request_or_a_title() {
        for line in ["a,100KB", "7,10", "7;10.0", "\"a,b\",1GiB,5"] {
            let read = parse_first_line(line.as_bytes()).unwrap().unwrap();
            assert!(read.is_request && read.note.is_none(), "{line}: {read:?}");
        }
        let timed = parse_first_line(b"1700000000,17,1000").unwrap().unwrap();
        assert!(timed.is_request && timed.note.is_some(), "{timed:?}");
        for line in ["Requests", "Requests of Monday", "Monday, node 3", "objekt,groesse", ""] {
            assert_eq!(parse_first_line(line.as_bytes()).unwrap(), None, "{line}");
        }
    }

    #[test]
    fn sizes_are_read_as_tools_and_spreadsheets_save_them() {
        assert_eq!(
            (parse_size_cell(b"1000.0"), parse_size_cell(b"1.000"), parse_size_cell(b"1.5")),
            (Some(1000), None, None)
        );
        assert_eq!(
            (parse_size_cell(b"1.000E+03"), parse_size_cell(b"1,5e3")),
            (Some(1000), Some(1500))
        );
        for wrong in ["1.5E+00", "-1E+03", "1E+99", "E", "1E"] {
            assert_eq!(parse_size_cell(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
