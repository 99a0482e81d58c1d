//! PURE. Reads the regular expressions that purge plug-ins send, if they only list names or end in a
//! wildcard. Labels are hashes, so no other expression can be matched.
//!
//! An unescaped `.` is a dot, since most plug-ins do not escape it.

/// The groups with which plug-ins match the start of a tag in a list, and its end.
const TAG_STARTS: [&str; 4] = ["(^|,)", "(^|\\,)", "(^|\\s)", "(^| )"];
const TAG_ENDS: [&str; 8] =
    ["(,|$)", "($|,)", "(\\,|$)", "($|\\,)", "(\\s|$)", "($|\\s)", "( |$)", "(,.+)?$"];
/// The endings of a pattern that match any text.
const WILDCARDS: [&str; 3] = ["(.*)", ".*", "*"];

/// What a pattern of paths matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PathPatternMatch {
    /// One path with its query.
    Exact(String),
    /// A path, and all paths below it. It may end in the start of a query.
    Below(String),
}

/// Whether a pattern matches any text.
pub(super) fn matches_everything(pattern: &str) -> bool {
    WILDCARDS.contains(&pattern.trim_start_matches('^').trim_end_matches('$'))
}

/// The names in a pattern such as `((^|,)a(,|$))|((^|,)b(,|$))` or `^(a|b)$`.
pub(super) fn read_alternatives(pattern: &str) -> Option<Vec<String>> {
    let pattern = TAG_STARTS.iter().fold(pattern.to_owned(), |it, start| it.replace(start, "("));
    let pattern = TAG_ENDS.iter().fold(pattern, |it, end| it.replace(end, ")"));
    let read = |alternative: &str| {
        let name = alternative.trim_start_matches(['(', '^']).trim_end_matches([')', '$']);
        unescape(name).filter(|name| !name.is_empty())
    };
    pattern.split('|').map(read).collect()
}

/// Reads a pattern such as `/blog/.*` or `^/about$`. A wildcard within a segment, as in
/// `/blog/post.*`, matches the whole directory, because labels exist only for whole segments. So does
/// `/blog/post` if it `is_regex`, since a regular expression without `$` matches any ending.
/// Returns `None` if that would widen a pattern without a wildcard, such as `^/news`, to the whole site.
pub(super) fn read_path(pattern: &str, is_regex: bool) -> Option<PathPatternMatch> {
    if matches_everything(pattern) {
        return Some(PathPatternMatch::Below("/".to_owned()));
    }
    let pattern = pattern.trim_start_matches('^');
    let open = pattern.trim_end_matches('$');
    let start = WILDCARDS.iter().find_map(|wildcard| open.strip_suffix(wildcard));
    let mut path = unescape(start.unwrap_or(open)).filter(|path| path.starts_with('/'))?;
    // In a regular expression, a star also matches the absence of the character before it.
    if is_regex && start.is_some_and(|it| it.len() + 1 == open.len()) && path != "/" {
        path.pop();
    }
    Some(match start {
        None if open.len() < pattern.len() => PathPatternMatch::Exact(path),
        _ if (is_regex || start.is_some()) && !path.contains('?') => {
            let last_slash =
                path.rfind('/').filter(|at| *at > 0 || path == "/" || start.is_some())?;
            PathPatternMatch::Below(path[..=last_slash].to_owned())
        }
        _ => PathPatternMatch::Below(path),
    })
}

/// The text that a pattern matches; `None` if the pattern has an operator or a class.
fn unescape(pattern: &str) -> Option<String> {
    let mut text = String::new();
    let mut rest = pattern.chars();
    while let Some(next) = rest.next() {
        match next {
            '\\' => text.push(rest.next().filter(|escaped| !escaped.is_alphanumeric())?),
            _ if "*+?|^$()[]{}".contains(next) => return None,
            _ => text.push(next),
        }
    }
    Some(text)
}
