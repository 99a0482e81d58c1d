//! PURE. The patterns of `--include` and `--exclude`, which are those of `hf download` and the aws
//! CLI: `*` is any text, `?` one character, and `[a-z]` or `[!a-z]` one of a set.

use crate::uri::glob::glob_matches;

/// Whether `glob` matches a whole path. A name with brackets also matches as it is written.
pub(super) fn matches_file(glob: &str, path: &str) -> bool {
    glob_matches(glob, path) || (glob.contains(['?', '[']) && matches_with_sets(glob, path))
}

fn matches_with_sets(mut glob: &str, mut path: &str) -> bool {
    // The pattern after the last `*`, and the text that this `*` has not taken yet.
    let mut star = None;
    while let Some(next) = path.chars().next() {
        if let Some(rest) = glob.strip_prefix('*') {
            glob = rest;
            star = Some((rest, path.chars()));
        } else if let Some(rest) = match_character(glob, next) {
            glob = rest;
            path = &path[next.len_utf8()..];
        } else if let Some((rest, untaken)) = &mut star {
            untaken.next();
            glob = *rest;
            path = untaken.as_str();
        } else {
            return false;
        }
    }
    glob.bytes().all(|byte| byte == b'*')
}

/// The rest of `glob`, if its first element matches `wanted`.
fn match_character(glob: &str, wanted: char) -> Option<&str> {
    // A set is not empty, so its first member may be `]`. An unclosed `[` stands for itself.
    if let Some(set) = glob.strip_prefix("[!").or_else(|| glob.strip_prefix('['))
        && let Some((end, _)) = set.match_indices(']').find(|(at, _)| *at > 0)
    {
        let is_match = is_in_set(&set[..end], wanted) != glob.starts_with("[!");
        return is_match.then_some(&set[end + 1..]);
    }
    glob.strip_prefix(['?', wanted])
}

fn is_in_set(set: &str, wanted: char) -> bool {
    let mut members = set.chars();
    while let Some(first) = members.next() {
        let is_range = members.as_str().len() > 1 && members.as_str().starts_with('-');
        let last = if is_range { members.nth(1).unwrap_or(first) } else { first };
        if (first..=last).contains(&wanted) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_and_question_marks_match_one_character() {
        for (glob, matching, other) in [
            ("a?.bin", "a\u{e9}.bin", "a.bin"),
            ("*Q[2-46]_*", "x/QQ3_K", "x/Q5_K"),
            ("*[!0-9].pt", "1a.pt", "a1.pt"),
            ("[]a-]", "-", "b"),
            ("a[?", "a[b", "ab"),
            ("a[1].txt", "a[1].txt", "a2.txt"),
        ] {
            assert!(matches_file(glob, matching) && !matches_file(glob, other), "{glob}");
        }
    }
}
