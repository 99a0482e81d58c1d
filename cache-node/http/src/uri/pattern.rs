//! PURE. The prefixes and globs by which settings select paths.

use super::glob::{glob_matches, glob_matches_by};
use super::target::decode_once;

/// The paths to which a setting applies. Its text is normalised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathPattern {
    Prefix(String),
    Glob(String),
}

impl PathPattern {
    /// Whether the normalised `path` is included.
    pub(crate) fn matches(&self, path: &str) -> bool {
        match self {
            Self::Prefix(prefix) => path.starts_with(prefix),
            Self::Glob(glob) => glob_matches(glob, path),
        }
    }

    /// Whether the pattern matches a path that an origin may have decoded.
    pub(crate) fn matches_reading(&self, path: &[u8]) -> bool {
        self.any_decoding(|pattern| self.compare(pattern, path, u8::eq))
    }

    /// Whether an origin that ignores letter case, as Express and IIS do, may treat the path as
    /// matching.
    pub(crate) fn matches_loosely(&self, path: &[u8]) -> bool {
        self.any_decoding(|pattern| self.compare(pattern, path, u8::eq_ignore_ascii_case))
    }

    /// Whether the path differs from a matching path only in its final slash, which these origins
    /// ignore too.
    pub(crate) fn matches_without_slash(&self, path: &[u8]) -> bool {
        path.strip_suffix(b"/").is_some_and(|trimmed| self.matches_loosely(trimmed))
            || self.any_decoding(|pattern| {
                let folder = pattern.strip_suffix(b"/*").or(pattern.strip_suffix(b"/"));
                folder.is_some_and(|folder| folder.eq_ignore_ascii_case(path))
            })
    }

    fn any_decoding(&self, is_match: impl Fn(&[u8]) -> bool) -> bool {
        let pattern = self.pattern().as_bytes();
        let decodings = || std::iter::successors(decode_once(pattern), |it| decode_once(it));
        is_match(pattern) || decodings().any(|decoded| is_match(&decoded))
    }

    fn compare(&self, pattern: &[u8], path: &[u8], equals: impl Fn(&u8, &u8) -> bool) -> bool {
        match self {
            Self::Prefix(_) => {
                path.len() >= pattern.len() && pattern.iter().zip(path).all(|(a, b)| equals(a, b))
            }
            Self::Glob(_) => glob_matches_by(pattern, path, equals),
        }
    }

    /// The prefix or the pattern.
    pub(crate) fn pattern(&self) -> &str {
        match self {
            Self::Prefix(text) | Self::Glob(text) => text,
        }
    }

    /// The text that paths must begin with, if that is all that the pattern requires.
    pub(crate) fn find_start(&self) -> Option<&str> {
        match self {
            Self::Prefix(prefix) => Some(prefix),
            Self::Glob(glob) => glob.strip_suffix('*').filter(|start| !start.contains('*')),
        }
    }

    /// Whether all paths of `other` are included, judging only by the prefixes of both patterns.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self == other || self.find_start().is_some_and(|start| other.pattern().starts_with(start))
    }
}
