//! Finds named fields in a line of JSON, without building a tree (PURE).
//!
//! A nested member has a name such as `request.uri`. An array stands for its first item, as Caddy
//! logs headers. Text before the first brace is skipped, since syslog and Fastly add a prefix.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use memchr::memchr;

use super::fields::{FieldName, FieldValues, LogField};
use super::pattern::find_unescaped;

/// Deepest nesting of objects and arrays.
const DEPTH_MAX: usize = 32;

/// Reads JSON lines.
#[derive(Debug)]
pub(super) struct JsonLineReader {
    /// The field and the rank of each name.
    fields: HashMap<Vec<u8>, (LogField, usize), RandomState>,
    /// The name of the current member.
    path: Vec<u8>,
}

impl JsonLineReader {
    pub(super) fn new(names: &[FieldName]) -> Self {
        let ranked = names.iter().enumerate().rev();
        let fields = ranked.map(|(rank, it)| (it.name.clone().into_bytes(), (it.field, rank)));
        Self { fields: fields.collect(), path: Vec::new() }
    }

    /// Finds the fields of `line`; `None` unless it ends with one complete object.
    pub(super) fn read(&mut self, line: &[u8], values: &mut FieldValues) -> Option<()> {
        self.path.clear();
        let rest = self.read_value(&line[memchr(b'{', line)?..], 0, values)?;
        matches!(rest, b"" | b",").then_some(())
    }

    /// Reads one value, and returns the text after it.
    fn read_value<'a>(
        &mut self,
        text: &'a [u8],
        depth: usize,
        values: &mut FieldValues,
    ) -> Option<&'a [u8]> {
        let text = text.trim_ascii_start();
        let length = match text.first()? {
            b'{' | b'[' if depth == DEPTH_MAX => return None,
            b'{' => return self.read_items(&text[1..], b'}', depth, values),
            b'[' => return self.read_items(&text[1..], b']', depth, values),
            b'"' => find_unescaped(&text[1..], b"\"")? + 2,
            _ => text.iter().position(|byte| matches!(byte, b',' | b'}' | b']' | b' '))?,
        };
        let (value, rest) = text.split_at(length);
        if let Some(&(field, rank)) = self.fields.get(&self.path) {
            match value {
                b"null" => values.set(field, rank, b""),
                // nginx writes escapes that JSON lacks, so an invalid string is taken as it is.
                [b'"', ..]
                    if value.contains(&b'\\')
                        && let Ok(text) = serde_json::from_slice::<String>(value) =>
                {
                    values.set(field, rank, text.as_bytes());
                }
                [b'"', text @ .., b'"'] | text => values.set(field, rank, text),
            }
        }
        Some(rest)
    }

    /// Reads the members of an object or the items of an array, up to the bracket `close`.
    fn read_items<'a>(
        &mut self,
        mut text: &'a [u8],
        close: u8,
        depth: usize,
        values: &mut FieldValues,
    ) -> Option<&'a [u8]> {
        let parent_length = self.path.len();
        loop {
            text = text.trim_ascii_start();
            if *text.first()? == close {
                return Some(&text[1..]);
            }
            if close == b'}' {
                let name = text.strip_prefix(b"\"")?;
                let (name, rest) = name.split_at(find_unescaped(name, b"\"")?);
                self.path.extend((depth > 0).then_some(b'.'));
                self.path.extend_from_slice(name);
                text = rest[1..].trim_ascii_start().strip_prefix(b":")?;
            }
            text = self.read_value(text, depth + 1, values)?.trim_ascii_start();
            self.path.truncate(parent_length);
            if *text.first()? != close {
                text = text.strip_prefix(b",")?;
            }
        }
    }
}
