//! PURE. Parses the prefixes, globs and extensions by which settings select paths.

use super::errors::InvalidSetting;
use super::lists::{LIST_MAX, read_list};
use crate::uri::pattern::PathPattern;
use crate::uri::target;

/// Longest pattern or prefix of a path, in bytes.
pub(super) const PATTERN_BYTES_MAX: usize = 1_024;
/// Longest extension, in bytes.
const EXTENSION_BYTES_MAX: usize = 32;
/// The characters that a backslash makes literal in a path pattern. Others are percent-encoded,
/// since URLs treat both of their spellings alike.
const ESCAPED: &str = "()[]$+:;,=\\";

/// Parses a prefix or a glob. Exactly one of them must be given.
pub(super) fn read_path_pattern(
    prefix: Option<&str>,
    glob: Option<&str>,
) -> Result<PathPattern, InvalidSetting> {
    const WRITE: &str = "give each path rule a prefix or a glob that begins with '/'";
    const WRITE_NO_QUERY: &str = "path rules do not see the query, and only '*' in a glob is \
                                  special: remove '?' and '#', or write %3F and %23 for them";
    let (text, paths): (_, fn(String) -> PathPattern) = match (prefix, glob) {
        (Some(prefix), None) => (prefix, PathPattern::Prefix),
        (None, Some(glob)) => (glob, PathPattern::Glob),
        _ => return Err(("both or none".to_owned(), WRITE)),
    };
    let is_valid = text.starts_with('/') || (text.starts_with('*') && glob.is_some());
    if !is_valid || text.len() > PATTERN_BYTES_MAX {
        return Err((text.to_owned(), WRITE));
    }
    if text.contains(['?', '#']) {
        return Err((text.to_owned(), WRITE_NO_QUERY));
    }
    let text = unescape_path(text, prefix.is_some());
    // Request paths are normalised the same way before they are compared.
    Ok(paths(target::normalize(&text.replace(' ', "%20")).into_owned()))
}

/// Parses a list of extensions, which applies below `prefix` or to the whole site.
pub(super) fn read_extensions(
    prefix: Option<&str>,
    extensions: &[String],
) -> Result<PathPattern, InvalidSetting> {
    const WRITE: &str = "write 1 to 64 extensions such as [\"css\", \"tar.gz\"], each of up to 32 \
                         letters, digits, '-' and '_', without '*' and the first dot";
    if extensions.is_empty() {
        return Err(("[]".to_owned(), WRITE));
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let mut suffixes = read_list(extensions, LIST_MAX, "extensions", WRITE, |extension| {
        let is_valid = extension.len() <= EXTENSION_BYTES_MAX
            && extension
                .split('.')
                .all(|segment| !segment.is_empty() && segment.chars().all(is_plain));
        is_valid.then(|| format!(".{}", extension.to_ascii_lowercase()))
    })?;
    suffixes.sort_unstable();
    suffixes.dedup();
    let prefix = read_path_pattern(prefix.or(Some("/")), None)?.pattern().to_owned();
    Ok(PathPattern::Extensions { prefix, suffixes })
}

/// Removes the backslashes that make characters of a prefix or glob literal.
fn unescape_path(pattern: &str, is_prefix: bool) -> String {
    replace_escapes(pattern, is_prefix, |literal| literal)
}

/// Replaces each backslash that makes a character literal, together with that character.
pub(super) fn replace_escapes(
    pattern: &str,
    is_prefix: bool,
    replace: impl Fn(char) -> char,
) -> String {
    let is_escapable = |it: char| ESCAPED.contains(it) || (is_prefix && it == '*');
    let mut rest = pattern.chars().peekable();
    let mut replaced = String::new();
    while let Some(next) = rest.next() {
        let literal = rest.next_if(|after| next == '\\' && is_escapable(*after));
        replaced.push(literal.map_or(next, &replace));
    }
    replaced
}
