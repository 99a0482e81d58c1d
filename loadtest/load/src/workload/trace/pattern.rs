//! Reads lines whose fields have a fixed order (PURE).
//!
//! In a pattern, `$FIELD` takes everything up to the text that follows it. `$_` skips a value, and
//! `$n` a whole number, which spaces may pad. A line may continue after its pattern, since makers append new fields.

use memchr::{memchr_iter, memrchr};

use super::fields::{FieldValues, LogField};

#[derive(Clone, Debug)]
struct PatternStep {
    field: Option<LogField>,
    is_number: bool,
    /// The text after the value; never empty.
    end: &'static [u8],
}

/// A parsed pattern.
#[derive(Clone, Debug)]
pub(super) struct LinePattern(Vec<PatternStep>);

impl LinePattern {
    pub(super) fn new(pattern: &'static str) -> Self {
        let steps = pattern.split('$').filter_map(|step| {
            let (name, end) = step.split_at(step.find(|c: char| !c.is_alphabetic() && c != '_')?);
            Some(PatternStep {
                field: name.parse().ok(),
                is_number: name == "n",
                end: end.as_bytes(),
            })
        });
        Self(steps.collect())
    }

    /// Finds the fields of `line`; `None` if it does not match.
    pub(super) fn read(&self, mut line: &[u8], values: &mut FieldValues) -> Option<()> {
        for step in &self.0 {
            if step.is_number {
                line = line.trim_ascii_start();
            }
            let may_end_line = step.end == b" " && !line.is_empty();
            let length = find_unescaped(line, step.end).or(may_end_line.then_some(line.len()))?;
            let mut value = &line[..length];
            line = line.get(length + step.end.len()..).unwrap_or_default();
            if step.is_number && !value.iter().all(|it| matches!(it, b'0'..=b'9' | b'-' | b'+')) {
                return None;
            }
            // An earlier bracket belongs to a prefix, such as that of syslog.
            if step.field == Some(LogField::Time)
                && let Some(at) = memrchr(b'[', value)
            {
                value = &value[at + 1..];
            }
            if let Some(field) = step.field {
                values.set(field, 0, value);
            }
        }
        Some(())
    }
}

/// The position of `end` in `text`. A quote after a backslash does not count.
pub(super) fn find_unescaped(text: &[u8], end: &[u8]) -> Option<usize> {
    let first = *end.first()?;
    let is_escaped = |at: usize| {
        first == b'"' && text[..at].iter().rev().take_while(|it| **it == b'\\').count() % 2 == 1
    };
    memchr_iter(first, text).find(|at| text[*at..].starts_with(end) && !is_escaped(*at))
}
