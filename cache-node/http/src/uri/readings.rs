//! PURE. Lists the *readings* of a client's path: the ways in which an origin may interpret it.
//!
//! A path goes to the origin as the client spelled it. Servers, and the proxies in front of them,
//! decode it, merge its slashes, resolve its dots and truncate it, in any order. A rule that grants access
//! must match [all](PathReadings::all) results, and a rule that restricts access applies if it matches
//! any result.
//!
//! Invariants: all spellings that share a cache key have the same readings. A path with too many
//! readings never satisfies `all`.

use std::borrow::Cow;

use super::pattern::PathPattern;
use super::target;

/// Most readings of a path. Ordinary names have fewer than ten.
const READINGS_MAX: usize = 32;
/// Most bytes in all readings of a path, which bounds the time to match them.
const READINGS_BYTES_MAX: usize = 32 * 1024;

/// Scripts that get the rest of a path as their `PATH_INFO`.
const SCRIPT_EXTENSIONS: [&str; 8] =
    [".php", ".asp", ".aspx", ".ashx", ".cgi", ".pl", ".jsp", ".cfm"];

/// A transformation that some server applies to a path; `None` if it changes nothing.
type Transformation = fn(&[u8]) -> Option<Vec<u8>>;

const TRANSFORMATIONS: [Transformation; 10] = [
    target::decode_once,
    decode_utf16_escapes,
    fold_to_ascii,
    replace_backslashes,
    remove_controls,
    truncate_at_delimiter,
    remove_segment_parameters,
    trim_segments,
    merge_slashes,
    remove_authority,
];

/// The readings of one path.
#[derive(Debug)]
pub struct PathReadings<'a> {
    literal: Cow<'a, str>,
    /// The readings that differ from the normalised path.
    others: Vec<Vec<u8>>,
    /// `others` lacks some readings.
    is_incomplete: bool,
    /// A reading has the segment `..`.
    goes_up: bool,
    /// A reading has more `..` than folders before it.
    leaves_root: bool,
}

impl<'a> PathReadings<'a> {
    /// Finds the readings of a target's path. Does not allocate for a plain path.
    pub fn new(target: &'a str) -> Self {
        let mut readings = Self {
            literal: target::normalize_path(target),
            others: Vec::new(),
            is_incomplete: false,
            goes_up: false,
            leaves_root: false,
        };
        if !is_plain(readings.literal.as_bytes()) {
            readings.add_all();
        }
        readings
    }

    /// The normalised path.
    pub(crate) fn literal(&self) -> &str {
        &self.literal
    }

    /// The other readings; `None` if there are too many.
    pub(crate) fn others(&self) -> Option<&[Vec<u8>]> {
        (!self.is_incomplete).then_some(&self.others)
    }

    /// The normalised path, and the other readings that were found.
    pub(crate) fn list_all(&self) -> impl Iterator<Item = &[u8]> {
        self.others.iter().map(Vec::as_slice).chain([self.literal.as_bytes()])
    }

    /// Whether each reading matches one of the patterns.
    pub(crate) fn all(&self, patterns: &[PathPattern]) -> bool {
        let is_listed = |path: &Vec<u8>| patterns.iter().any(|it| it.matches_reading(path));
        let is_match =
            |it: &PathPattern| it.matches(&self.literal) && self.find_script_outside(it).is_none();
        patterns.iter().any(|pattern| self.stays_in_folder(pattern))
            || (patterns.iter().any(is_match)
                && self.others().is_some_and(|others| others.iter().all(is_listed)))
    }

    /// Whether the pattern is a whole folder that no reading leaves. The folder's own name may have
    /// several readings, since an origin reads it alike in all paths.
    pub(crate) fn stays_in_folder(&self, pattern: &PathPattern) -> bool {
        let folder = pattern.find_start().filter(|start| start.ends_with('/'));
        !self.may_go_up() && folder.is_some_and(|folder| self.literal.starts_with(folder))
    }

    /// Whether a path leaves the pattern only where an origin truncates its last name, as at the `#` of
    /// `/Photo%231.jpg`. No reading then leads to another file that the pattern covers.
    pub(crate) fn is_truncated_name(&self, pattern: &PathPattern) -> bool {
        let is_plain_truncation = |path: &[u8]| {
            let has_folder_parameter =
                split_segments(path).rev().skip(1).any(|it| it.contains(&b';'));
            !has_folder_parameter
                && !find_script(path).is_some_and(|script| pattern.matches_loosely(script))
        };
        pattern.find_start().is_none()
            && !self.may_go_up()
            && self.list_all().all(is_plain_truncation)
    }

    /// Whether a reading that no server changes further matches the pattern, as `/a.css` does for
    /// `/a.css%3Fb%23.css`. The path may then be a disguise for that file.
    pub(crate) fn may_disguise(&self, pattern: &PathPattern) -> bool {
        let is_final = |path: &[u8]| {
            let mut changed = TRANSFORMATIONS.iter().filter_map(|transform| transform(path));
            changed.all(|reading| reading == path)
        };
        self.list_all().any(|path| pattern.matches_loosely(path) && is_final(path))
    }

    /// The script that an origin may run, if a suffix matches only the script's argument, as `*.css`
    /// does in `/a.php/b.css`. A pattern that names a script is meant for its arguments.
    pub(crate) fn find_script_outside(&self, pattern: &PathPattern) -> Option<&[u8]> {
        if pattern.find_start().is_some() || find_script(pattern.pattern().as_bytes()).is_some() {
            return None;
        }
        self.list_all().filter_map(find_script).find(|script| !pattern.matches_reading(script))
    }

    /// Whether each reading begins with one of the prefixes, and stays below the origin's root.
    pub fn is_under<'p>(&self, prefixes: impl IntoIterator<Item = &'p str>) -> bool {
        let parse = |prefix| PathPattern::Prefix(target::normalize(prefix).into_owned());
        !self.may_leave_root() && self.all(&prefixes.into_iter().map(parse).collect::<Vec<_>>())
    }

    /// Whether an origin may find the segment `..` in the path.
    pub(crate) fn may_go_up(&self) -> bool {
        self.goes_up || self.is_incomplete
    }

    /// Whether the path may lead out of a folder that is put before it.
    pub(crate) fn may_leave_root(&self) -> bool {
        self.leaves_root || self.is_incomplete
    }

    /// Transforms each reading in every way, until no new reading appears.
    fn add_all(&mut self) {
        let mut path = self.literal.as_bytes().to_vec();
        let mut done = 0;
        let mut bytes = 0;
        loop {
            let resolved = self.resolve_dots(&path);
            let changed = TRANSFORMATIONS.iter().filter_map(|transform| transform(&path));
            for reading in changed.chain(resolved) {
                if reading != self.literal.as_bytes() && !self.others.contains(&reading) {
                    bytes += reading.len();
                    self.others.push(reading);
                }
            }
            self.is_incomplete = self.others.len() >= READINGS_MAX || bytes > READINGS_BYTES_MAX;
            match self.others.get(done) {
                Some(next) if !self.is_incomplete => path.clone_from(next),
                _ => return,
            }
            done += 1;
        }
    }

    /// Removes dot segments (RFC 3986 section 5.2.4), and notes where they lead.
    fn resolve_dots(&mut self, path: &[u8]) -> Option<Vec<u8>> {
        let is_dots = |segment: &[u8]| matches!(segment, b"." | b"..");
        split_segments(path).find(|segment| is_dots(segment))?;
        let mut kept: Vec<&[u8]> = vec![b""];
        for segment in split_segments(path).skip(1) {
            if segment == b".." {
                self.goes_up = true;
                self.leaves_root |= kept.len() == 1;
                kept.truncate((kept.len() - 1).max(1));
            } else if segment != b"." {
                kept.push(segment);
            }
        }
        kept.extend(split_segments(path).next_back().filter(|it| is_dots(it)).map(|_| &b""[..]));
        Some(kept.join(&b'/'))
    }
}

/// The script that an origin may run for a longer path, such as `/a.php` for `/a.php/b`.
pub(crate) fn find_script(path: &[u8]) -> Option<&[u8]> {
    let is_script = |start: &&[u8]| {
        let has = |end: &&str| {
            start[start.len().saturating_sub(end.len())..].eq_ignore_ascii_case(end.as_bytes())
        };
        SCRIPT_EXTENSIONS.iter().any(has)
    };
    (0..path.len()).filter(|at| path[*at] == b'/').map(|at| &path[..at]).find(is_script)
}

/// Whether every server reads the normalised path as it is.
fn is_plain(path: &[u8]) -> bool {
    let mut before = 0;
    for &byte in path {
        let is_special = matches!(byte, b'%' | b'\\' | b';' | b'#' | ..=b' ' | 0x7f..);
        if is_special || (byte == b'/' && matches!(before, b'/' | b'.' | b'+')) {
            return false;
        }
        before = byte;
    }
    !matches!(before, b'.' | b'+')
}

fn split_segments(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
}

/// Changes each segment; `None` if all stay the same.
fn map_segments(path: &[u8], change: fn(&[u8]) -> &[u8]) -> Option<Vec<u8>> {
    split_segments(path).find(|segment| change(segment) != *segment)?;
    Some(split_segments(path).map(change).collect::<Vec<_>>().join(&b'/'))
}

/// IIS reads `%u002e` as a dot.
fn decode_utf16_escapes(path: &[u8]) -> Option<Vec<u8>> {
    path.windows(2).find(|pair| pair.eq_ignore_ascii_case(b"%u"))?;
    let mut decoded = Vec::new();
    let mut rest = path;
    while let Some((&byte, after)) = rest.split_first() {
        let digits = if matches!(rest, [b'%', b'u' | b'U', ..]) { after.get(1..5) } else { None };
        let code = digits.and_then(|it| u32::from_str_radix(str::from_utf8(it).ok()?, 16).ok());
        if let Some(character) = code.and_then(char::from_u32) {
            decoded.extend(character.to_string().bytes());
            rest = &after[5..];
        } else {
            decoded.push(byte);
            rest = after;
        }
    }
    Some(decoded)
}

/// Unicode normalisation and Windows code pages turn some characters into ASCII. Lenient decoders
/// accept overlong UTF-8, and skip other invalid bytes.
fn fold_to_ascii(path: &[u8]) -> Option<Vec<u8>> {
    if path.is_ascii() {
        return None;
    }
    let mut shortened = Vec::new();
    let mut rest = path;
    loop {
        let (byte, after) = match rest {
            [0xc0, low @ 0x80..=0xbf, after @ ..]
            | [0xe0, 0x80, low @ 0x80..=0xbf, after @ ..]
            | [0xf0, 0x80, 0x80, low @ 0x80..=0xbf, after @ ..] => (low - 0x80, after),
            [0xc1, low @ 0x80..=0xbf, after @ ..] => (low - 0x40, after),
            [byte, after @ ..] => (*byte, after),
            [] => break,
        };
        shortened.push(byte);
        rest = after;
    }
    let valid: String = shortened.utf8_chunks().map(|chunk| chunk.valid()).collect();
    let fold = |character: char| match character {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(character) - 0xfee0).unwrap_or('?'),
        '\u{2024}' | '\u{fe52}' => '.',
        '\u{2044}' | '\u{2215}' => '/',
        '\u{2216}' | '\u{fe68}' => '\\',
        '\u{37e}' => ';',
        other => other,
    };
    let folded: String = valid.replace(['\u{2025}', '\u{fe30}'], "..").chars().map(fold).collect();
    Some(folded.into_bytes())
}

/// Windows and the URL parser of browsers and Node.js read a backslash as a slash.
fn replace_backslashes(path: &[u8]) -> Option<Vec<u8>> {
    let replace = |byte: &u8| if *byte == b'\\' { b'/' } else { *byte };
    path.contains(&b'\\').then(|| path.iter().map(replace).collect())
}

/// That URL parser also skips tabs and line breaks.
fn remove_controls(path: &[u8]) -> Option<Vec<u8>> {
    path.iter().find(|byte| byte.is_ascii_control())?;
    Some(path.iter().copied().filter(|byte| !byte.is_ascii_control()).collect())
}

/// A server that parses a decoded path again ends it at a delimiter. One delimiter at a time is
/// enough, since the result is truncated again.
fn truncate_at_delimiter(path: &[u8]) -> Option<Vec<u8>> {
    let is_end = |byte: &u8| matches!(byte, b';' | b'?' | b'#') || byte.is_ascii_control();
    path.iter().rposition(is_end).map(|end| path[..end].to_vec())
}

/// Tomcat and Jetty read `/a;x/b` as `/a/b`.
fn remove_segment_parameters(path: &[u8]) -> Option<Vec<u8>> {
    map_segments(path, |segment| segment.split(|byte| *byte == b';').next().unwrap_or(segment))
}

/// Windows ignores dots and spaces at the end of a name, and some servers decode `+` as a space.
fn trim_segments(path: &[u8]) -> Option<Vec<u8>> {
    map_segments(path, |segment| {
        let dots = segment.iter().filter(|byte| **byte == b'.').count();
        if segment.iter().all(|byte| b". +".contains(byte)) && dots > 0 {
            return &b".."[..dots.min(2)];
        }
        let last = segment.iter().rposition(|byte| !b". ".contains(byte));
        &segment[..last.map_or(0, |at| at + 1)]
    })
}

fn merge_slashes(path: &[u8]) -> Option<Vec<u8>> {
    path.windows(2).find(|pair| pair == b"//")?;
    let mut merged = path.to_vec();
    merged.dedup_by(|one, other| (*one, *other) == (b'/', b'/'));
    Some(merged)
}

/// `new URL(target, base)` reads `//host/a` as `/a`.
fn remove_authority(path: &[u8]) -> Option<Vec<u8>> {
    let rest = path.strip_prefix(b"//")?;
    Some(rest.iter().position(|byte| *byte == b'/').map_or(&b"/"[..], |at| &rest[at..]).to_vec())
}

#[cfg(test)]
#[path = "readings_tests.rs"]
mod tests;
