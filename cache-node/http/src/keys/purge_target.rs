//! PURE. Refuses the URLs, prefixes and tags that would match nothing although their purge succeeds.
//! The node checks every call. The command also checks first, since nodes of release 0.4 do not.

use super::resolved_url::ResolveError;

/// An asterisk beside one of these characters is meant as a wildcard, as in `/img/*.png`.
const WILDCARD_NEIGHBOURS: [&str; 4] = ["/*", "*/", ".*", "*."];

/// Whether a path is meant as a pattern.
pub(super) fn is_pattern(path: &str) -> bool {
    path.ends_with('*')
        || path.ends_with("/.+")
        || WILDCARD_NEIGHBOURS.iter().any(|it| path.contains(it))
}

/// Checks a URL or a prefix.
///
/// # Errors
/// When it is a pattern, or was damaged by copying.
pub fn check_url(url: &str) -> Result<(), ResolveError> {
    let refuse = |problem: &str, remedy: String| {
        Err(ResolveError { problem: format!("{url:?} {problem}"), remedy })
    };
    if url.contains('\u{fffd}') {
        return refuse("is not UTF-8", "encode its bytes, as %E9".to_owned());
    }
    if url.trim() != url {
        return refuse("begins or ends with white space", "remove it".to_owned());
    }
    let without_query = url.split(['?', '#']).next().unwrap_or(url);
    let host_at = without_query.find("://").map_or(0, |at| at + 3);
    let path_at = without_query[host_at..].find('/').map_or(without_query.len(), |at| host_at + at);
    let path = &without_query[path_at..];
    if !url.ends_with('*') && !is_pattern(path) {
        return Ok(());
    }
    let folder = path
        .find('*')
        .or(path.rfind("/.+").map(|at| at + 1))
        .and_then(|at| path[..at].rfind('/'))
        .map_or(path.len(), |at| at + 1);
    let prefix = &without_query[..path_at + folder];
    refuse(
        "has a pattern, which is not a wildcard in a URL",
        format!("purge the prefix {prefix} instead, or write %2A for a real asterisk"),
    )
}

/// Returns the text of a tag, in which `\*` stands for an asterisk.
///
/// # Errors
/// When it is a pattern.
pub fn read_tag(written: &str) -> Result<String, ResolveError> {
    if !written.replace("\\*", "").contains('*') {
        return Ok(written.replace("\\*", "*"));
    }
    Err(ResolveError {
        problem: format!("the tag {written:?} has an asterisk, which is not a wildcard"),
        remedy:
            "name each tag, or no tag to purge the whole site, or write \\* for a real asterisk"
                .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_refused_with_the_prefix_that_covers_it() {
        for (url, prefix) in [
            ("http://d/a/*", "http://d/a/"),
            ("http://d/a/**", "http://d/a/"),
            ("http://d/a/b*", "http://d/a/"),
            ("http://d/a/.*", "http://d/a/"),
            ("http://d/a/.+", "http://d/a/"),
            ("http://d/a/*.png", "http://d/a/"),
            ("http://d/a/b-*.png?v=1", "http://d/a/"),
            ("http://d/*/a", "http://d/"),
            ("http://d/a?b=*", "http://d/a"),
        ] {
            let remedy = check_url(url).unwrap_err().remedy;
            assert!(remedy.starts_with(&format!("purge the prefix {prefix} ")), "{url}: {remedy}");
        }
        for right in [
            "http://d/M*A*S*H",
            "http://d/a%2A",
            "http://d/a?",
            "http://d/a#b",
            "http://d/a?q=*.*&b",
            "http://*.d/a/",
            "http://d",
        ] {
            assert_eq!(check_url(right), Ok(()), "{right}");
        }
    }

    #[test]
    fn a_url_that_was_damaged_by_copying_is_refused() {
        assert!(check_url("http://d/a\u{a0}").is_err() && check_url("http://d/\u{fffd}").is_err());
    }

    #[test]
    fn an_asterisk_in_a_tag_must_be_escaped() {
        assert!(read_tag("t*").is_err() && read_tag("*-7").is_err());
        assert_eq!(read_tag("t1 t2").as_deref(), Ok("t1 t2"));
        assert_eq!(read_tag(r"route:/a/\*").as_deref(), Ok("route:/a/*"));
    }
}
