//! PURE. The paths for which a site's credentials are used (`credentials.paths`).
//!
//! Invariant: the credentials are used only if every interpretation of the path (see `uri::readings`)
//! matches a pattern.

use crate::config::errors::InvalidSetting;
use crate::config::path_patterns::read_path_pattern;
use crate::uri::pattern::PathPattern;
use crate::uri::readings::PathReadings;

/// Most patterns of a site.
const PATTERNS_MAX: usize = 64;

/// Validated patterns. An empty list allows every path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AllowedPaths(Vec<PathPattern>);

impl AllowedPaths {
    pub(super) fn read(globs: &[String]) -> Result<Self, InvalidSetting> {
        const FORM: &str = "write each of credentials.paths as a glob of at most 1024 bytes that \
                            begins with '/' or '*' and has no query, such as \"/bucket/public/*\"";
        const NEVER: &str = "origins may read this as another path, because of dot segments, empty \
                             segments, '\\' or ';': write credentials.paths without them";
        if globs.len() > PATTERNS_MAX {
            return Err((format!("{} paths", globs.len()), "write at most 64 credentials.paths"));
        }
        let read = |glob: &String| {
            let paths =
                read_path_pattern(None, Some(glob.as_str())).map_err(|(value, _)| (value, FORM))?;
            let text = paths.pattern();
            let can_match =
                !["//", "/./", ";", "\\"].iter().any(|sequence| text.contains(sequence))
                    && PathReadings::new(text).all(std::slice::from_ref(&paths));
            can_match.then_some(paths).ok_or_else(|| (glob.clone(), NEVER))
        };
        globs.iter().map(read).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn contains(&self, target: &str) -> bool {
        self.0.is_empty() || PathReadings::new(target).all(&self.0)
    }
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
            "/pub/./a",
            "/pub/a%252Fb",
            "/pub//a",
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
            "/pub/%2e%2E/secret",
            "/pub/%252e%252e/secret",
            "/pub/%25252525252e./secret",
            "/pub/..%2fsecret",
            "/pub/..\\secret",
            "/pub/..%5csecret",
            "/pub/..;/secret",
            "/pub/..%20/secret",
            "/pub/.%09./secret",
            "/pub/%c0%ae%c0%ae/secret",
            "/pub/%u002e%u002e/secret",
            "/pub/\u{ff0e}\u{ff0e}/secret",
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
            ("/a//*", "empty segments"),
        ] {
            let refused = read(&["/right/*", wrong]).unwrap_err();
            assert!(refused.0 == wrong && refused.1.contains(remedy), "{refused:?}");
        }
        assert!(read(&["/a"; PATTERNS_MAX + 1]).unwrap_err().1.contains("at most 64"));
    }
}
