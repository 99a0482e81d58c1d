//! Reads lines in a format that the user has named (PURE).
//!
//! Unlike a built-in pattern, such a format may leave values with spaces unquoted, as nginx does with
//! the addresses of several upstreams. So a line must match to its end, and each value is as short as
//! the rest of the line allows.

use std::ops::Range;

use chrono::{DateTime, NaiveDateTime};
use memchr::{memchr_iter, memmem};

use super::fields::{FieldValues, LogField};
use super::pattern::find_unescaped;

/// Most variables and literals in a format. This bounds the depth of the search.
const PIECES_MAX: usize = 512;
/// A line is stray if it has not matched after this many steps.
const STEPS_MAX: u32 = 10_000;

/// What a value may contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ValueShape {
    #[default]
    Text,
    /// Text that begins with a slash.
    Path,
    /// A word without a slash.
    Host,
    Number,
    /// Text with exactly this many spaces.
    Spaces(usize),
}

/// A variable of a format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FormatVariable {
    pub(super) name: String,
    /// The field that it holds, and its rank among the variables for that field.
    pub(super) field: Option<(LogField, usize)>,
    pub(super) shape: ValueShape,
    /// The notation of a time, or of a part of one.
    pub(super) strftime: Option<String>,
    pub(super) is_dash_if_empty: bool,
    /// It stands for a path and the query that directly follows it.
    pub(super) includes_query: bool,
}

/// A part of a format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FormatPiece {
    Literal(String),
    Variable(FormatVariable),
}

/// One format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LineTemplate {
    pub(super) name: String,
    /// The text before the first variable.
    start: String,
    /// Each variable, with the text after it.
    steps: Vec<(FormatVariable, String)>,
    /// Whether a quote in a value is escaped.
    escapes_quotes: bool,
    /// The notations of all parts of the time, joined by spaces; empty if the time is one field.
    strftime: String,
}

impl LineTemplate {
    /// # Errors
    /// When the format has no URL or no size, or two values that cannot be told apart.
    pub(super) fn new(
        name: &str,
        pieces: Vec<FormatPiece>,
        escapes_quotes: bool,
    ) -> Result<Self, String> {
        if pieces.len() > PIECES_MAX {
            return Err(format!("{name} has over {} variables; shorten it", PIECES_MAX / 2));
        }
        let (start, steps, strftime) = Default::default();
        let mut template = Self { name: name.to_owned(), start, steps, escapes_quotes, strftime };
        for piece in pieces {
            match piece {
                FormatPiece::Literal(text) => {
                    let last = template.steps.last_mut();
                    last.map_or(&mut template.start, |(_, end)| end).push_str(&text);
                }
                FormatPiece::Variable(variable) => template.push(variable)?,
            }
        }
        template.finish();
        if ![LogField::Url, LogField::Request, LogField::Path].iter().any(|it| template.has(*it)) {
            return Err(format!("{name} has no URL; it needs $request, $request_uri or %r"));
        }
        if !template.has(LogField::Bytes) {
            return Err(format!("{name} has no size; it needs $body_bytes_sent, %b or %O"));
        }
        Ok(template)
    }

    fn push(&mut self, next: FormatVariable) -> Result<(), String> {
        let Some((last, _)) = self.steps.last_mut().filter(|(_, end)| end.is_empty()) else {
            self.steps.push((next, String::new()));
            return Ok(());
        };
        match (last.field.map(|it| it.0), next.field.map(|it| it.0)) {
            (Some(LogField::Host), Some(LogField::Url | LogField::Path)) => {
                self.steps.push((next, String::new()));
                return Ok(());
            }
            (Some(LogField::Path), Some(LogField::Query)) => last.includes_query = true,
            (Some(LogField::Path), None) if next.name == "$is_args" => {}
            (None, None) if last.strftime.is_none() && next.strftime.is_none() => {}
            _ => {
                return Err(format!(
                    "nothing separates {} from {}; log them with a space between",
                    last.name, next.name
                ));
            }
        }
        last.name.push_str(&next.name);
        Ok(())
    }

    fn finish(&mut self) {
        // Lines are trimmed.
        self.start = self.start.trim_start().to_owned();
        if let Some((_, end)) = self.steps.last_mut() {
            end.truncate(end.trim_end().len());
        }
        // Beside the client's own URL, the query after a rewrite would only mislead.
        let has_url = self.has(LogField::Url);
        for (variable, end) in &mut self.steps {
            match variable.field {
                Some((LogField::Query, _)) if has_url => variable.field = None,
                Some((LogField::Request, _)) if end.starts_with(' ') => {
                    variable.shape = ValueShape::Spaces(2);
                }
                _ => {}
            }
        }
        if !self.has(LogField::Time) {
            let parts = self.steps.iter().filter_map(|(it, _)| it.strftime.as_deref());
            self.strftime = parts.collect::<Vec<_>>().join(" ");
        }
    }

    fn has(&self, field: LogField) -> bool {
        self.steps.iter().any(|(it, _)| it.field.is_some_and(|it| it.0 == field))
    }

    pub(super) fn count_variables(&self) -> usize {
        self.steps.len()
    }

    /// The variable that gave `field` its value with this rank.
    pub(super) fn find_name(&self, field: LogField, rank: usize) -> Option<&str> {
        let variables = || self.steps.iter().map(|(it, _)| it);
        let found =
            variables().find(|it| it.field == Some((field, rank))).or_else(|| match field {
                LogField::Time => variables().find(|it| it.strftime.is_some()),
                _ => variables().find(|it| it.includes_query),
            });
        found.map(|it| it.name.as_str())
    }

    /// Finds the fields of `line`, also after the tag of syslog; `None` if it does not match.
    pub(super) fn read(&self, line: &[u8], values: &mut FieldValues) -> Option<()> {
        let mut spans = Vec::with_capacity(self.steps.len());
        let mut steps_left = STEPS_MAX;
        let after_tag = std::iter::once_with(|| memmem::find(line, b": ").map(|at| at + 2));
        std::iter::once(0).chain(after_tag.flatten()).find(|at| {
            line[*at..].starts_with(self.start.as_bytes())
                && self.match_rest(line, at + self.start.len(), &mut spans, &mut steps_left)
        })?;
        let mut time_parts = Vec::new();
        for ((variable, _), span) in self.steps.iter().zip(spans) {
            let mut value = &line[span];
            if variable.includes_query {
                values.set(LogField::Query, 0, b"");
                if variable.is_dash_if_empty && !value.contains(&b'?') {
                    value = value.strip_suffix(b"-").unwrap_or(value);
                }
            }
            if let Some((field, rank)) = variable.field {
                values.set(field, rank, value);
            }
            time_parts.extend(variable.strftime.as_ref().map(|_| value));
        }
        if !self.strftime.is_empty() {
            let at_s = self.parse_time_s(&String::from_utf8_lossy(&time_parts.join(&b' ')));
            values.set(
                LogField::Time,
                0,
                at_s.map(|it| it.to_string()).unwrap_or_default().as_bytes(),
            );
        }
        Some(())
    }

    fn parse_time_s(&self, text: &str) -> Option<i64> {
        let zoned = DateTime::parse_from_str(text, &self.strftime).map(|it| it.timestamp());
        let plain = || NaiveDateTime::parse_from_str(text, &self.strftime);
        zoned.or_else(|_| plain().map(|it| it.and_utc().timestamp())).ok()
    }

    /// Matches the steps that have no span yet against `line` from `at` on.
    fn match_rest(
        &self,
        line: &[u8],
        at: usize,
        spans: &mut Vec<Range<usize>>,
        steps_left: &mut u32,
    ) -> bool {
        let Some((variable, end)) = self.steps.get(spans.len()) else { return at == line.len() };
        let rest = &line[at..];
        let quote = self.escapes_quotes.then(|| find_unescaped(rest, b"\"")).flatten();
        let lengths = variable.shape.find_lengths(&rest[..quote.unwrap_or(rest.len())]);
        let Some((shortest, longest)) = lengths else { return false };
        let mut try_length = |length: usize| {
            // An empty last value leaves the space before it at the end of the line.
            let is_trimmed = rest[length..] == *end.as_bytes().trim_ascii_end();
            if *steps_left == 0 || !(is_trimmed || rest[length..].starts_with(end.as_bytes())) {
                return false;
            }
            *steps_left -= 1;
            spans.push(at..at + length);
            let next = (at + length + end.len()).min(line.len());
            let is_match = self.match_rest(line, next, spans, steps_left);
            if !is_match {
                spans.pop();
            }
            is_match
        };
        let ends = end.bytes().take(1).flat_map(|it| memchr_iter(it, &rest[shortest..longest]));
        ends.map(|it| shortest + it).chain([longest]).any(&mut try_length)
    }
}

impl ValueShape {
    /// The shortest and the longest value at the start of `text`; `None` if there is none.
    fn find_lengths(self, text: &[u8]) -> Option<(usize, usize)> {
        let count = |fits: fn(&u8) -> bool| text.iter().take_while(|it| fits(it)).count();
        match self {
            Self::Text => Some((0, text.len())),
            Self::Path => {
                let is_path = matches!(text.first(), None | Some(b'/' | b'-' | b'*'));
                is_path.then_some((0, text.len()))
            }
            Self::Host => Some((0, count(|it| !it.is_ascii_whitespace() && *it != b'/'))),
            Self::Number => Some((0, count(|it| it.is_ascii_digit() || b".-".contains(it)))),
            Self::Spaces(spaces) => {
                let mut found = memchr_iter(b' ', text);
                let shortest = if spaces == 0 { 0 } else { found.nth(spaces - 1)? + 1 };
                Some((shortest, found.next().unwrap_or(text.len())))
            }
        }
    }
}
