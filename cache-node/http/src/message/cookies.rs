//! PURE. Splits and edits the `Cookie` header, and finds the names that origins may read in it.

use std::borrow::Cow;

use http::HeaderMap;
use http::header::COOKIE;
use percent_encoding::percent_decode;

use super::hop;
use crate::uri::glob::glob_matches_by;

/// The `name=value` pairs of all `Cookie` lines. HTTP/2 clients send one line per cookie.
pub fn split_cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(COOKIE).into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.map(<[u8]>::trim_ascii).filter(|pair| !pair.is_empty())
}

/// Replaces all `Cookie` lines with one that has the pairs which `keep` accepts.
pub fn retain_cookies(headers: &mut HeaderMap, keep: impl Fn(&[u8]) -> bool) {
    let kept: Vec<&[u8]> = split_cookies(headers).filter(|pair| keep(pair)).collect();
    let line = kept.join(&b"; "[..]);
    headers.remove(COOKIE);
    if !line.is_empty() {
        hop::set(headers, COOKIE, line);
    }
}

/// The name of a pair.
pub(crate) fn cookie_name(pair: &[u8]) -> &[u8] {
    pair.split(|byte| *byte == b'=').next().unwrap_or(pair).trim_ascii()
}

/// The name of a pair, and those of the further cookies that some origins find in it: Python's
/// `SimpleCookie` and older Java servers also split at spaces and commas.
pub(crate) fn list_possible_names(pair: &[u8]) -> impl Iterator<Item = &[u8]> {
    let further = pair.split(|byte| *byte == b'=').filter_map(|text| {
        let text = text.trim_ascii_end();
        Some(&text[text.iter().rposition(|byte| b", \t".contains(byte))? + 1..])
    });
    std::iter::once(cookie_name(pair)).chain(further)
}

/// Whether some origin may read a name as one that `glob` matches. ASP.NET ignores letter case, PHP
/// reads `.` as `_` and `a[b]` as `a`, and several servers decode names or trim Unicode spaces.
pub(crate) fn may_match_name(glob: &str, name: &[u8]) -> bool {
    may_match_any_name([glob].into_iter(), name)
}

/// Like [`may_match_name`], for several patterns.
pub(crate) fn may_match_any_name<'a>(
    globs: impl Iterator<Item = &'a str> + Clone,
    name: &[u8],
) -> bool {
    let is_separator = |byte: &u8| b"_. +[".contains(byte);
    let is_alike =
        |a: &u8, b: &u8| a.eq_ignore_ascii_case(b) || (is_separator(a) && is_separator(b));
    let matches = |reading: &[u8]| {
        globs.clone().any(|glob| glob_matches_by(glob.as_bytes(), reading, is_alike))
    };
    if matches(name) {
        return true;
    }
    let decoded = Cow::from(percent_decode(name));
    let is_visible = |byte: &u8| byte.is_ascii_graphic() && !b"\"+".contains(byte);
    let start = decoded.iter().position(is_visible).unwrap_or(0);
    let trimmed = &decoded[start..decoded.iter().rposition(is_visible).map_or(start, |at| at + 1)];
    let before_index = trimmed.split(|byte| b"[\0".contains(byte)).next().unwrap_or(trimmed);
    [trimmed, before_index].into_iter().any(|reading| reading != name && matches(reading))
}

/// Whether origins may read the `;` after a pair as a part of its quoted value.
pub(crate) fn has_open_quote(pair: &[u8]) -> bool {
    let quotes = pair.iter().filter(|byte| **byte == b'"').count();
    quotes % 2 == 1 || (quotes > 0 && pair.contains(&b'\\'))
}
