//! PURE. Matches text against patterns with `*`.

/// Whether `glob` matches all of `text`; `*` matches any text, including none.
pub(crate) fn glob_matches(glob: &str, text: &str) -> bool {
    glob_matches_by(glob.as_bytes(), text.as_bytes(), u8::eq)
}

/// Like [`glob_matches`], with a comparison for single bytes.
pub(crate) fn glob_matches_by(glob: &[u8], text: &[u8], equals: impl Fn(&u8, &u8) -> bool) -> bool {
    let mut at = 0;
    let mut seen = 0;
    let mut star = None;
    while seen < text.len() {
        if glob.get(at) == Some(&b'*') {
            star = Some((at, seen));
            at += 1;
        } else if glob.get(at).is_some_and(|byte| equals(byte, &text[seen])) {
            at += 1;
            seen += 1;
        } else if let Some((back, from)) = star {
            star = Some((back, from + 1));
            at = back + 1;
            seen = from + 1;
        } else {
            return false;
        }
    }
    glob.iter().skip(at).all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn globs_match_whole_texts() {
        for (glob, text) in [
            ("/a/*.js", "/a/b/c.js"),
            ("*", ""),
            ("*", "/x"),
            ("utm_*", "utm_source"),
            ("/*/b/*", "/a/b/b/"),
            ("/a", "/a"),
            ("*aab", "/aaab"),
        ] {
            assert!(glob_matches(glob, text), "{glob} {text}");
        }
        for (glob, text) in [("/a/*.js", "/a/b.jsx"), ("/a", "/ab"), ("/a*c", "/ab"), ("", "/")] {
            assert!(!glob_matches(glob, text), "{glob} {text}");
        }
        let glob = "*a".repeat(200);
        let text = "a".repeat(1_000) + "b";
        assert!(!glob_matches(&glob, &text), "matching must not take exponential time");
    }
}
