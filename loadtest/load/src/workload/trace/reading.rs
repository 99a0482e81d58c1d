//! Describes how a log was read: the source of each field, and one line as it was understood (PURE).
//!
//! Invariant: a description has no host, path or value of a parameter, since any of them may be a
//! secret. It keeps only their shape.

use std::net::IpAddr;

use chrono::DateTime;
use schemars::JsonSchema;
use serde::Serialize;

use super::line::LoggedRequest;

/// Most labels, segments or parameters that an example shows of each.
const PIECES_MAX: usize = 6;
/// A longer ending of a host or a file's name is masked too.
const ENDING_BYTES_MAX: usize = 5;
/// A longer name of a parameter may be a token.
const NAME_BYTES_MAX: usize = 24;
/// The length of the longest method of HTTP itself.
const METHOD_BYTES_MAX: usize = 7;

/// One text for each field of a request; null if the log lacks the field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct RequestTexts {
    /// The host.
    pub(crate) host: Option<String>,
    /// The path, or the ID in a table.
    pub(crate) path: Option<String>,
    /// The query.
    pub(crate) query: Option<String>,
    /// The method.
    pub(crate) method: Option<String>,
    /// The status.
    pub(crate) status: Option<String>,
    /// The bytes that were sent.
    pub(crate) size: Option<String>,
    /// The time.
    pub(crate) time: Option<String>,
}

/// How the files with one format and the same fields were read.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(crate) struct LogReading {
    /// The format.
    pub(crate) format: &'static str,
    /// Files that were read in this way.
    pub(crate) files: u64,
    /// Their requests.
    pub(crate) requests: u64,
    /// The key, column or variable from which each field was taken.
    pub(crate) fields: RequestTexts,
    /// The file of the example; empty for a log of one file.
    pub(crate) example_file: String,
    /// The number of the example's line.
    pub(crate) example_line: u64,
    /// That line as it was understood. `*` masks the host, the path and the values of parameters.
    pub(crate) example: RequestTexts,
    /// The field of the path is one that often lacks the query, and no other field has it.
    #[serde(skip)]
    pub(crate) may_lack_query: bool,
    /// Requests with a query.
    #[serde(skip)]
    pub(crate) queries: u64,
    /// Requests whose URL ends with its question mark.
    #[serde(skip)]
    pub(crate) cut_queries: u64,
}

impl LogReading {
    pub(super) fn count(&mut self, request: &LoggedRequest) {
        self.requests += 1;
        match request.target.split_once('?') {
            Some((_, "")) => self.cut_queries += 1,
            Some(_) => self.queries += 1,
            None => {}
        }
    }

    /// Adds the counts of a file that was read in the same way.
    pub(super) fn absorb(&mut self, other: &Self) {
        self.files += other.files;
        self.requests += other.requests;
        self.queries += other.queries;
        self.cut_queries += other.cut_queries;
    }
}

impl RequestTexts {
    /// The masked values of `request`.
    pub(super) fn mask(request: &LoggedRequest) -> Self {
        let LoggedRequest { host, target, method, .. } = request;
        let (path, query) =
            target.split_once('?').map_or((&**target, None), |it| (it.0, Some(it.1)));
        let is_method =
            method.len() <= METHOD_BYTES_MAX && method.bytes().all(|it| it.is_ascii_uppercase());
        Self {
            host: (!host.is_empty()).then(|| mask_host(host)),
            path: Some(mask_pieces(path, "/", mask_word) + find_ending(path)),
            query: query.map(|query| mask_pieces(query, "&", mask_parameter)),
            method: Some(if is_method { method.clone() } else { mask_word(method) }),
            status: Some(request.status.to_string()),
            size: Some(request.response.bytes.to_string()),
            time: request.at_s.map(show_time),
        }
    }

    /// Each field with its name.
    pub(crate) fn list(&self) -> [(&'static str, Option<&str>); 7] {
        let Self { host, path, query, method, status, size, time } = self;
        [
            ("host", host),
            ("path", path),
            ("query", query),
            ("method", method),
            ("status", status),
            ("size", size),
            ("time", time),
        ]
        .map(|(name, text)| (name, text.as_deref()))
    }
}

/// Formats Unix seconds, such as `2026-12-24 04:00:00 UTC`.
pub(crate) fn show_time(at_s: f64) -> String {
    DateTime::from_timestamp(at_s as i64, 0).unwrap_or_default().to_string()
}

/// Whether a logged host is an IP address.
pub(crate) fn is_address(host: &str) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Whether a report may show this name of a query parameter.
pub(crate) fn is_plain_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.[]".contains(&byte))
}

fn mask_host(host: &str) -> String {
    if is_address(host) {
        return "an IP address".to_owned();
    }
    let ending = find_ending(host);
    mask_pieces(&host[..host.len() - ending.len()], ".", mask_word) + ending
}

fn mask_pieces(text: &str, separator: &str, mask: fn(&str) -> String) -> String {
    let pieces = text.split(separator).take(PIECES_MAX + 1).enumerate();
    let masked = pieces.map(|(at, it)| if at < PIECES_MAX { mask(it) } else { "...".to_owned() });
    masked.collect::<Vec<_>>().join(separator)
}

fn mask_word(word: &str) -> String {
    match word.chars().next() {
        None => String::new(),
        Some(first) if first.is_ascii_alphanumeric() => format!("{first}*"),
        Some(_) => "*".to_owned(),
    }
}

fn mask_parameter(pair: &str) -> String {
    match pair.split_once('=') {
        // A token in Base64 may end with `=`.
        Some((name, value)) if is_plain_name(name) && !matches!(value, "" | "=") => {
            format!("{name}=*")
        }
        _ if pair.is_empty() => String::new(),
        _ => "*".to_owned(),
    }
}

/// An ending such as `.php` or `.com`; empty if there is none.
fn find_ending(text: &str) -> &str {
    let ending = text.rfind('.').map_or("", |at| &text[at..]);
    let is_plain = ending.bytes().skip(1).all(|it| it.is_ascii_lowercase() || it.is_ascii_digit());
    if is_plain && ending.len() <= ENDING_BYTES_MAX + 1 { ending } else { "" }
}
