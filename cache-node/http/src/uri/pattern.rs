//! PURE. The prefixes, globs and extensions by which settings select paths.

use super::glob::{glob_matches, glob_matches_by};
use super::target::decode_once;

/// The paths to which a setting applies. Its text is normalised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathPattern {
    Prefix(String),
    Glob(String),
    /// Paths with the prefix that end in one of the suffixes, such as `.css`, in any letter case.
    Extensions {
        prefix: String,
        suffixes: Vec<String>,
    },
}

impl PathPattern {
    /// Whether the normalised `path` is included.
    pub(crate) fn matches(&self, path: &str) -> bool {
        match self {
            Self::Prefix(prefix) => path.starts_with(prefix),
            Self::Glob(glob) => glob_matches(glob, path),
            Self::Extensions { prefix, .. } => {
                self.compare(prefix.as_bytes(), path.as_bytes(), u8::eq)
            }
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
                self.suffixes().is_empty()
                    && folder.is_some_and(|folder| folder.eq_ignore_ascii_case(path))
            })
    }

    fn any_decoding(&self, is_match: impl Fn(&[u8]) -> bool) -> bool {
        let pattern = self.pattern().as_bytes();
        let decodings = || std::iter::successors(decode_once(pattern), |it| decode_once(it));
        is_match(pattern) || decodings().any(|decoded| is_match(&decoded))
    }

    fn compare(&self, pattern: &[u8], path: &[u8], equals: impl Fn(&u8, &u8) -> bool) -> bool {
        let has_prefix =
            || path.len() >= pattern.len() && pattern.iter().zip(path).all(|(a, b)| equals(a, b));
        match self {
            Self::Prefix(_) => has_prefix(),
            Self::Extensions { suffixes, .. } => {
                has_prefix() && has_any_suffix(&path[pattern.len()..], suffixes)
            }
            Self::Glob(_) => glob_matches_by(pattern, path, equals),
        }
    }

    /// The prefix or the pattern.
    pub(crate) fn pattern(&self) -> &str {
        match self {
            Self::Prefix(text) | Self::Glob(text) | Self::Extensions { prefix: text, .. } => text,
        }
    }

    /// The same kind of pattern with another prefix or glob.
    pub(crate) fn with_pattern(&self, text: String) -> Self {
        match self {
            Self::Prefix(_) => Self::Prefix(text),
            Self::Glob(_) => Self::Glob(text),
            Self::Extensions { suffixes, .. } => {
                Self::Extensions { prefix: text, suffixes: suffixes.clone() }
            }
        }
    }

    /// The extensions with their dots, in lower case; empty for a prefix or a glob.
    pub(crate) fn suffixes(&self) -> &[String] {
        match self {
            Self::Extensions { suffixes, .. } => suffixes,
            Self::Prefix(_) | Self::Glob(_) => &[],
        }
    }

    /// The text that paths must begin with, if that is all that the pattern requires.
    pub(crate) fn find_start(&self) -> Option<&str> {
        match self {
            Self::Prefix(prefix) => Some(prefix),
            Self::Glob(glob) => glob.strip_suffix('*').filter(|start| !start.contains('*')),
            Self::Extensions { .. } => None,
        }
    }

    /// Whether all paths of `other` are included, judging only by prefixes and extensions.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        if let Self::Extensions { prefix, suffixes } = self {
            return other.pattern().starts_with(prefix.as_str())
                && !other.suffixes().is_empty()
                && other.suffixes().iter().all(|it| has_any_suffix(it.as_bytes(), suffixes));
        }
        self == other || self.find_start().is_some_and(|start| other.pattern().starts_with(start))
    }
}

fn has_any_suffix(path: &[u8], suffixes: &[String]) -> bool {
    suffixes.iter().any(|suffix| {
        path[path.len().saturating_sub(suffix.len())..].eq_ignore_ascii_case(suffix.as_bytes())
    })
}
