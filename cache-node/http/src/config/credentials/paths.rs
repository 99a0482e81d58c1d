//! PURE. The paths for which a site's credentials are used (`credentials.paths`).
//!
//! Invariants: all spellings that share a cache key get the same decision. A path that an origin
//! could resolve to another path matches no pattern.

use percent_encoding::percent_decode_str;

use crate::config::options::{self, InvalidSetting, PathConfig, PathPattern};
use crate::uri::target;

/// Most patterns of a site.
const PATTERNS_MAX: usize = 64;
/// How many times a chain of proxies and frameworks is assumed to decode a path.
const DECODINGS_MAX: usize = 4;
/// Characters that some servers treat as a separator or as the end of the path, and characters that
/// Unicode normalisation or Windows code pages turn into `.`, `/`, `\`, `;`, `?`, `#` or `%`.
const AMBIGUOUS: &str = "\\;?#\u{37e}\u{2024}\u{2025}\u{2044}\u{2215}\u{2216}\u{fe30}\u{fe52}\u{fe68}\
                         \u{ff03}\u{ff05}\u{ff0e}\u{ff0f}\u{ff1b}\u{ff1f}\u{ff3c}";

/// Validated patterns. An empty list allows every path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AllowedPaths(Vec<PathPattern>);

impl AllowedPaths {
    pub(super) fn read(globs: &[String]) -> Result<Self, InvalidSetting> {
        const FORM: &str = "write each of credentials.paths as a glob of at most 1024 bytes that \
                            begins with '/' or '*' and has no query, such as \"/bucket/public/*\"";
        const NEVER: &str = "credentials.paths never match paths with dot segments, empty segments, \
                             encoded slashes, '\\' or ';': write the path without them";
        if globs.len() > PATTERNS_MAX {
            return Err((format!("{} paths", globs.len()), "write at most 64 credentials.paths"));
        }
        let read = |glob: &String| {
            let rule = PathConfig { glob: Some(glob.clone()), ..PathConfig::default() };
            let paths = options::read_paths(&rule).map_err(|(value, _)| (value, FORM))?;
            is_unambiguous(paths.pattern()).then_some(paths).ok_or_else(|| (glob.clone(), NEVER))
        };
        globs.iter().map(read).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn contains(&self, target: &str) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let path = target::normalize_path(target);
        self.0.iter().any(|paths| paths.matches(&path)) && is_unambiguous(&path)
    }
}

/// Whether every server finds the same segments in `path`, however often it decodes the path.
pub(crate) fn is_unambiguous(path: &str) -> bool {
    let slashes = path.matches('/').count();
    let mut path = path.to_owned();
    for _ in 0..DECODINGS_MAX {
        // Invalid UTF-8 includes the overlong encodings of '.' and '/'.
        let Ok(decoded) = percent_decode_str(&path).decode_utf8() else { return false };
        if decoded == path {
            // Windows ignores trailing spaces, and some servers decode '+' as a space.
            let is_dots = |segment: &str| {
                !segment.is_empty() && segment.chars().all(|c| matches!(c, '.' | ' ' | '+'))
            };
            return path.matches('/').count() == slashes
                && !["//", "%u", "%U"].iter().any(|text| path.contains(text))
                && !path.contains(|c: char| c.is_control() || AMBIGUOUS.contains(c))
                && !path.split('/').any(is_dots);
        }
        path = decoded.into_owned();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(globs: &[&str]) -> Result<AllowedPaths, InvalidSetting> {
        AllowedPaths::read(&globs.iter().map(|glob| (*glob).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn only_paths_that_stay_inside_match() {
        let paths = read(&["/pub/*", "*.jpg", "/caf\u{e9} 1"]).unwrap();
        for inside in [
            "/pub/",
            "/pub/a/b.tar.gz?x=../..",
            "/%70ub/a",
            "/pub/.hidden/a..b",
            "/pub/time=10%253A30/100%25",
            "/other/a.jpg",
            "/caf%c3%a9%201",
        ] {
            assert!(paths.contains(inside), "{inside}");
        }
        for outside in [
            "/pub",
            "/PUB/a",
            "/secret?/pub/a.jpg",
            "/pub/../secret",
            "/pub/..",
            "/pub/./a",
            "/pub/%2e%2E/secret",
            "/pub/%252e%252e/secret",
            "/pub/%25252525252e./secret",
            "/pub/..%2fsecret",
            "/pub/a%252Fb",
            "/pub/..\\secret",
            "/pub/..%5csecret",
            "/pub/..;/secret",
            "/pub/..%20/secret",
            "/pub/.%09./secret",
            "/pub/%c0%ae%c0%ae/secret",
            "/pub/%u002e%u002e/secret",
            "/pub/\u{ff0e}\u{ff0e}/secret",
            "/pub//a",
            "/secret;.jpg",
            "/secret%3F.jpg",
            "/secret%23.jpg",
            "/secret%00.jpg",
        ] {
            assert!(!paths.contains(outside), "{outside}");
            assert!(read(&[]).unwrap().contains(outside), "{outside}");
        }
    }

    #[test]
    fn patterns_that_cannot_match_are_refused() {
        for (wrong, remedy) in [
            ("", "begins with '/'"),
            ("pub/*", "begins with '/'"),
            ("https://o.test/*", "begins with '/'"),
            ("/a?b=*", "no query"),
            ("/a/../*", "dot segments"),
            ("/@scope%2f*", "encoded slashes"),
            ("/a//*", "empty segments"),
        ] {
            let refused = read(&["/right/*", wrong]).unwrap_err();
            assert!(refused.0 == wrong && refused.1.contains(remedy), "{refused:?}");
        }
        assert!(read(&["/a"; PATTERNS_MAX + 1]).unwrap_err().1.contains("at most 64"));
    }
}
