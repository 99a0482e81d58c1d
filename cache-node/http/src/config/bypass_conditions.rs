//! PURE. The query parameters and headers that make a request bypass the cache.
//!
//! Invariant: a condition applies if any origin may find it in the request, whatever its letter case
//! and encoding, and whether or not the parameter belongs to the cache key.

use std::borrow::Cow;

use http::HeaderMap;
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::errors::InvalidKey;
use super::lists::{header_name, read_list};
use crate::message::cookies::may_match_name;
use crate::uri::glob::glob_matches_by;

/// Longest condition, in bytes.
const CONDITION_BYTES_MAX: usize = 256;
/// Parts of regular expressions, and of the variables of nginx and Varnish.
const FOREIGN_SYNTAX: [&str; 10] =
    ["^", "|", "\\", "(", "?", ".*", ".+", "$arg_", "$http_", "req.http."];

/// Requests that bypass the cache. An entry is `NAME` or `NAME=VALUE`, in which `*` matches any text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct BypassConditions {
    /// Query parameters, such as `preview` or `action=edit`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub query: Vec<String>,
    /// Request headers, such as `x-preview` or `x-requested-with=XMLHttpRequest`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
}

impl BypassConditions {
    /// Refuses conditions that could never apply, and lists with more than `entries_max`.
    pub(crate) fn check(&self, entries_max: usize) -> Result<(), InvalidKey> {
        const WRITE_QUERY: &str = "write at most 64 entries such as \"preview\" or \"action=edit\", \
                                   of up to 256 bytes and without percent-encoding; they are not \
                                   regular expressions, and '*' alone matches any text";
        const WRITE_HEADERS: &str = "write at most 64 entries such as \"x-preview\" or \
                                     \"x-mode=draft\", of up to 256 bytes; they are not regular \
                                     expressions, and '*' alone matches any text";
        read_list(&self.query, entries_max, "entries", WRITE_QUERY, |it| {
            (is_plain(it) && !it.contains(['&', ';', '#', '%'])).then_some(())
        })
        .map_err(|error| ("bypass_if.query", error))?;
        read_list(&self.headers, entries_max, "entries", WRITE_HEADERS, |it| {
            (is_plain(it) && header_name(split_condition(it).0).is_some()).then_some(())
        })
        .map_err(|error| ("bypass_if.headers", error))?;
        Ok(())
    }

    /// The name in the first condition that the target's query meets.
    pub(crate) fn find_parameter(&self, target: &str) -> Option<&str> {
        let matches = |glob: &str, text: &str| {
            may_match_name(glob, &Cow::<[u8]>::from(percent_decode_str(text)))
        };
        find_condition(&self.query, |name, value| {
            let query = target.split_once('?').map_or("", |(_, query)| query);
            // Some origins also split a query at semicolons, or end it at `#`.
            query.split(['&', ';', '#']).filter(|pair| !pair.is_empty()).any(|pair| {
                let (sent_name, sent_value) = pair.split_once('=').unwrap_or((pair, ""));
                matches(name, sent_name) && matches(value, sent_value)
            })
        })
    }

    /// The name in the first condition that the headers meet. A value matches a whole line, or one
    /// member of a list.
    pub(crate) fn find_header(&self, headers: &HeaderMap) -> Option<&str> {
        // CGI, PHP and WSGI servers read `X_Preview` as `X-Preview`.
        let is_alike = |a: &u8, b: &u8| {
            a.eq_ignore_ascii_case(b) || !(a.is_ascii_alphanumeric() || b.is_ascii_alphanumeric())
        };
        find_condition(&self.headers, |name, value| {
            let has_value = |text: &[u8]| {
                glob_matches_by(value.as_bytes(), text.trim_ascii(), u8::eq_ignore_ascii_case)
            };
            headers.iter().any(|(sent_name, line)| {
                let line = line.as_bytes();
                glob_matches_by(name.as_bytes(), sent_name.as_str().as_bytes(), is_alike)
                    && (has_value(line) || line.split(|byte| *byte == b',').any(has_value))
            })
        })
    }

    /// Whether `other` lacks one of these conditions.
    pub(crate) fn bypasses_more_than(&self, other: &Self) -> bool {
        self.query.iter().any(|it| !other.query.contains(it))
            || self.headers.iter().any(|it| !other.headers.contains(it))
    }
}

/// The patterns for the name and for the value.
fn split_condition(condition: &str) -> (&str, &str) {
    condition.split_once('=').unwrap_or((condition, "*"))
}

fn find_condition(conditions: &[String], is_met: impl Fn(&str, &str) -> bool) -> Option<&str> {
    conditions.iter().find_map(|condition| {
        let (name, value) = split_condition(condition);
        is_met(name, value).then_some(name)
    })
}

fn is_plain(condition: &str) -> bool {
    let (name, value) = split_condition(condition);
    condition.len() <= CONDITION_BYTES_MAX
        && !name.is_empty()
        && !name.contains([' ', ',', '~', '!'])
        && value == value.trim()
        && !condition.ends_with('$')
        && !condition.contains(char::is_control)
        && !FOREIGN_SYNTAX.iter().any(|syntax| condition.contains(syntax))
}
