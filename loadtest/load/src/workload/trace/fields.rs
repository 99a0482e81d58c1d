//! The fields that readers find in a line, and the names under which logs have them (PURE).

use std::str::FromStr;

use strum::{EnumCount, EnumString, IntoStaticStr};

use super::formats::NAMES;
use super::line::strip_port;
use super::reading::is_address;

/// A field of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumCount, EnumString, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(super) enum LogField {
    Time,
    /// The day, if `Time` has only the time of day.
    Date,
    /// A request line: method, URL and version.
    Request,
    Method,
    Host,
    /// The path and query that the client sent, or the whole URL.
    Url,
    /// Like `Url`, but it may be rewritten or lack the query, so a request line is preferred.
    Path,
    Query,
    Status,
    /// The bytes that were sent.
    Bytes,
    /// The size of the whole object.
    Size,
    /// `Content-Range`, `Range`, or the offset of the first byte.
    Range,
    CacheControl,
    Client,
    /// Who sent the request: `true` or `eyeball` for a visitor, anything else for the CDN itself.
    Sender,
    /// `true` for a request of the CDN itself.
    Subrequest,
    /// What precedes the time in the Common Log Format.
    Prefix,
}

/// The name of a field in a JSON or CSV log: a value of `--field`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldName {
    pub(super) field: LogField,
    pub(super) name: String,
    /// The format that uses this name; empty if it is not specific to one.
    pub(super) format: &'static str,
}

impl FromStr for FieldName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let expected = "write FIELD=NAME, such as bytes=response.size; the fields are url, bytes, \
             time, date, status, method, host, query, request, size, range, cache-control and client";
        let (field, name) = text.split_once('=').filter(|it| !it.1.is_empty()).ok_or(expected)?;
        Ok(Self { field: field.parse().map_err(|_| expected)?, name: name.to_owned(), format: "" })
    }
}

/// All names in their order of preference. The `given` names replace the known names of their fields.
pub(super) fn list_names(given: &[FieldName]) -> Vec<FieldName> {
    let is_target = |field| matches!(field, LogField::Url | LogField::Path);
    let replaces = |given: LogField, known: LogField| {
        given == known || (is_target(known) && (is_target(given) || given == LogField::Request))
    };
    let mut all = given.to_vec();
    for (format, fields) in NAMES {
        for FieldName { field, name, .. } in fields.split(' ').flat_map(FieldName::from_str) {
            if !given.iter().any(|it| replaces(it.field, field)) {
                all.extend(name.split(',').map(|it| FieldName { field, name: it.into(), format }));
            }
        }
    }
    all
}

/// The text of each field of one line. The buffers are reused for all lines.
#[derive(Debug, Default)]
pub(super) struct FieldValues {
    texts: [String; LogField::COUNT],
    /// For each field that was found, the position of its name in [`list_names`].
    ranks: [Option<usize>; LogField::COUNT],
    /// The rank of a field that names another host than the preferred one.
    pub(super) rival_host: Option<usize>,
}

impl FieldValues {
    pub(super) fn clear(&mut self) {
        self.ranks = Default::default();
        self.rival_host = None;
    }

    /// Sets a field, unless it has a value under a preferred name. `-` stands for an empty value,
    /// and so does nginx's catch-all host `_`. A host's name is preferred to an address.
    pub(super) fn set(&mut self, field: LogField, rank: usize, value: &[u8]) {
        let is_host = field == LogField::Host;
        let value = if value == b"-" || (is_host && value == b"_") { b"" } else { value };
        let order = |value: &[u8], rank: usize| {
            (value.is_empty(), is_host && std::str::from_utf8(value).is_ok_and(is_address), rank)
        };
        if is_host
            && let Some(known_rank) = self.rank(field).filter(|it| *it != rank)
            && are_different_names(self.text(field), &String::from_utf8_lossy(value))
        {
            self.rival_host = Some(known_rank.max(rank));
        }
        let known = self.text(field).as_bytes();
        if self.rank(field).is_some_and(|it| order(known, it) <= order(value, rank)) {
            return;
        }
        self.ranks[field as usize] = Some(rank);
        let text = &mut self.texts[field as usize];
        text.clear();
        match std::str::from_utf8(value) {
            Ok(value) => text.push_str(value),
            Err(_) => text.extend(value.escape_ascii().map(char::from)),
        }
    }

    pub(super) fn rank(&self, field: LogField) -> Option<usize> {
        self.ranks[field as usize]
    }

    pub(super) fn has(&self, field: LogField) -> bool {
        self.rank(field).is_some()
    }

    /// The field's text; empty if the line lacks the field.
    pub(super) fn text(&self, field: LogField) -> &str {
        if self.has(field) { &self.texts[field as usize] } else { "" }
    }
}

/// Whether two logged hosts are both names, and not the same.
fn are_different_names(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(strip_port);
    !one.eq_ignore_ascii_case(other)
        && [one, other].iter().all(|it| !it.is_empty() && !is_address(it))
}
