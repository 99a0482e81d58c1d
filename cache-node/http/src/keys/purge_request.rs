//! PURE. Finds what a `PURGE` or `BAN` request names: its URL, a prefix or tags, in the forms that
//! the Varnish plug-ins of shops and content systems send.
//!
//! Invariant: the targets cover everything that the request names. Conditions that only narrow a
//! purge, such as a content type, are ignored. A request that may name anything else is refused,
//! since a purge that only seems to work is worse than an error.

use std::collections::BTreeSet;

use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, Method};

use super::purge_pattern::{self, PathPatternMatch};
use super::purge_target;
use super::tags::{compound_tags, split_tags};

/// Most prefixes and tags in one request.
const TARGETS_MAX: usize = 2_048;

/// Request headers that name tags, each with the response header in which the same software sends
/// tags. A header of the site's `tags` needs no entry.
const TAG_HEADERS: [(&str, &str); 8] = [
    ("apiplatform-ban-regex", "cache-tags"),
    ("key", "xkey"),
    ("purge-cache-tags", "cache-tags"),
    ("x-cache-tags-pattern", "x-cache-tags"),
    ("x-magento-tags-pattern", "x-magento-tags"),
    ("x-xkey-purge", "xkey"),
    ("xkey-purge", "xkey"),
    ("xkey-softpurge", "xkey"),
];
/// Request headers with a pattern of paths, and with a pattern of hosts.
const PATH_HEADERS: [&str; 4] = ["x-ban-regex", "x-ban-url", "x-purge-regex", "x-url"];
const HOST_HEADERS: [&str; 3] = ["x-ban-host", "x-host", "x-purge-host"];
/// An unknown header with one of these words in its name probably selects what to purge.
const SELECTING_WORDS: [&str; 12] = [
    "ban",
    "expression",
    "invalidate",
    "invalidation",
    "keys",
    "pattern",
    "regex",
    "surrogate",
    "tag",
    "tags",
    "urls",
    "xkey",
];
/// An unknown header with one of these words is about the purge.
const PURGING_WORDS: [&str; 3] = ["clear", "flush", "purge"];
/// Words by which such a header widens the purge.
const WIDENING_WORDS: [&str; 5] = ["all", "everything", "prefix", "recursive", "wildcard"];
/// Words by which such a header authenticates, or chooses how to purge.
const HARMLESS_WORDS: [&str; 8] =
    ["auth", "authorization", "key", "method", "secret", "shoal", "soft", "token"];
/// Tracers and proxies add these headers to any request.
const UNRELATED_HEADERS: [&str; 2] = ["surrogate-capability", "x-datadog-tags"];

const TAGS_REMEDY: &str = "list whole tags, as in \"a b\" or \"(^|,)(a|b)(,|$)\"";
const SCOPE_REMEDY: &str =
    "this header is unknown; remove it, and send PURGE /.* for the site or /PATH/.* for a prefix";
const PATH_REMEDY: &str = "write /PATH$ for a page, /PATH/.* for a directory, or /.* for the site";

/// Something that a request purges, within its site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PurgeTarget {
    /// A path with its query.
    Url(String),
    /// A path with any query, and all paths below it.
    Prefix(String),
    /// All objects with this tag.
    Tag(String),
}

impl PurgeTarget {
    /// The path for which a token needs permission.
    pub fn scope(&self) -> &str {
        match self {
            Self::Url(path) | Self::Prefix(path) => path,
            Self::Tag(_) => "/",
        }
    }
}

/// Why a purge is refused. It may be logged, so it contains no path and no tag.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot purge by {field}: {remedy}")]
pub struct UnsupportedPurge {
    field: String,
    remedy: String,
}

fn refuse(field: impl ToString, remedy: impl ToString) -> UnsupportedPurge {
    UnsupportedPurge { field: field.to_string(), remedy: remedy.to_string() }
}

/// A request whose method is that of a purge.
#[derive(Clone, Copy)]
pub struct PurgeRequest<'a> {
    /// Its method.
    pub method: &'a Method,
    /// Its path and query.
    pub target: &'a str,
    /// Its headers.
    pub headers: &'a HeaderMap,
    /// The response headers from which its site reads tags.
    pub tag_headers: &'a [HeaderName],
    /// Whether a host belongs to its site.
    pub is_own_host: &'a dyn Fn(&str) -> bool,
}

impl PurgeRequest<'_> {
    /// Lists what the request purges; the list is never empty.
    ///
    /// # Errors
    /// When the request may name something that cannot be purged.
    pub fn list_targets(&self) -> Result<BTreeSet<PurgeTarget>, UnsupportedPurge> {
        let has_length = self.headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0");
        if has_length || self.headers.contains_key(TRANSFER_ENCODING) {
            return Err(refuse("a request body", "name tags or paths in headers"));
        }
        let mut tags = BTreeSet::new();
        let mut paths = BTreeSet::new();
        for (name, value) in self.headers {
            let text = || str::from_utf8(value.as_bytes()).map_err(|_| refuse(name, "use UTF-8"));
            if self.names_tags(name)? {
                tags.extend(read_tags(name, text()?).ok_or_else(|| refuse(name, TAGS_REMEDY))?);
            } else if PATH_HEADERS.contains(&name.as_str()) {
                let path = self.read_path(text()?, true);
                paths.insert(path.ok_or_else(|| refuse(name, PATH_REMEDY))?);
            } else if HOST_HEADERS.contains(&name.as_str()) && !self.are_own_hosts(text()?) {
                return Err(refuse(name, "name only hosts of the site that Host selects"));
            }
        }
        let own = self.read_own_target(!tags.is_empty())?;
        // A path pattern that accompanies tags only narrows the purge.
        let mut targets = if tags.is_empty() { paths } else { tags };
        // Plug-ins send their headers to `/` without naming that page.
        if targets.is_empty() || self.path() != "/" {
            targets.insert(own);
        }
        if targets.len() > TARGETS_MAX {
            return Err(refuse("so many tags", format!("send at most {TARGETS_MAX} at a time")));
        }
        Ok(targets)
    }

    /// Whether a header names tags. Refuses headers whose tags the site's objects do not have, and
    /// unknown headers that seem to select objects.
    fn names_tags(&self, name: &HeaderName) -> Result<bool, UnsupportedPurge> {
        let text = name.as_str();
        let reads = |header: &str| self.tag_headers.iter().any(|it| it == header);
        let source = TAG_HEADERS.iter().find(|(known, _)| *known == text).map(|(_, it)| *it);
        if reads(text) || source.is_some_and(reads) {
            return Ok(true);
        }
        if let Some(source) = source {
            return Err(refuse(name, format!("add {source:?} to the site's tags")));
        }
        let mut known = PATH_HEADERS.iter().chain(&HOST_HEADERS).chain(&UNRELATED_HEADERS);
        if known.any(|known| *known == text) {
            return Ok(false);
        }
        let has_word = |words: &[&str]| text.split(['-', '_']).any(|word| words.contains(&word));
        if has_word(&SELECTING_WORDS) {
            let remedy = "if this header has tags, add it to the site's tags";
            return Err(refuse(name, remedy));
        }
        // Plug-ins send their headers to `/` without naming that page.
        let may_select = self.path() == "/" && !has_word(&HARMLESS_WORDS);
        if has_word(&PURGING_WORDS) && (may_select || has_word(&WIDENING_WORDS)) {
            return Err(refuse(name, SCOPE_REMEDY));
        }
        Ok(false)
    }

    fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or(self.target)
    }

    fn are_own_hosts(&self, pattern: &str) -> bool {
        let are_own = |hosts: Vec<String>| hosts.iter().all(|host| (self.is_own_host)(host));
        purge_pattern::matches_everything(pattern)
            // The brackets of an IPv6 address are not a class.
            || (pattern.starts_with('[') && (self.is_own_host)(pattern))
            || purge_pattern::read_alternatives(pattern).is_some_and(are_own)
    }

    /// Reads the request's own target, which is a URL or a pattern.
    fn read_own_target(&self, has_tags: bool) -> Result<PurgeTarget, UnsupportedPurge> {
        if !has_tags && matches!(self.method.as_str(), "PURGEKEYS" | "PURGETAGS") {
            return Err(refuse(self.method, "name the tags in a header of the site's tags"));
        }
        let path = self.path();
        let mut is_regex = false;
        let is_pattern = self.method.as_str() == "BAN" || purge_target::is_pattern(path);
        let kinds = self.headers.iter().filter(|(name, _)| name.as_str().ends_with("purge-method"));
        for (name, kind) in kinds {
            match kind.as_bytes().to_ascii_lowercase().as_slice() {
                b"regex" | b"ban-regex" => is_regex = true,
                b"default" | b"exact" => {}
                b"tags" if has_tags => {}
                _ => return Err(refuse(name, "send default, exact or regex, or tags with tags")),
            }
        }
        if is_pattern || is_regex {
            self.read_path(path, is_regex).ok_or_else(|| refuse("the request's path", PATH_REMEDY))
        } else {
            Ok(PurgeTarget::Url(self.target.to_owned()))
        }
    }

    fn read_path(&self, pattern: &str, is_regex: bool) -> Option<PurgeTarget> {
        // A URL has one host, but a prefix covers all hosts of the site.
        let names_hosts = HOST_HEADERS.iter().any(|name| self.headers.contains_key(*name));
        Some(match purge_pattern::read_path(pattern, is_regex)? {
            PathPatternMatch::Exact(target) if !names_hosts => PurgeTarget::Url(target),
            PathPatternMatch::Exact(path) | PathPatternMatch::Below(path) => {
                PurgeTarget::Prefix(path.split('?').next()?.to_owned())
            }
        })
    }
}

/// Reads a list or a pattern of tags; `None` if it names no tag, or more than whole tags.
fn read_tags(name: &HeaderName, text: &str) -> Option<Vec<PurgeTarget>> {
    if purge_pattern::matches_everything(text) {
        return Some(vec![PurgeTarget::Prefix("/".to_owned())]);
    }
    let lists = if text.contains(['(', '[', '*', '\\', '^', '$']) {
        let mut lists = purge_pattern::read_alternatives(text)?;
        // A tag such as `price$` or `(a)` only looks like a pattern.
        lists.extend((!text.contains(['[', '*', '\\', '^', '|'])).then(|| text.to_owned()));
        lists
    } else {
        // Drupal separates tags with `|`, which elsewhere may be a part of a tag.
        vec![text.replace('|', " "), text.to_owned()]
    };
    let whole = if lists.iter().any(|list| list == text) {
        compound_tags(name, text).collect()
    } else {
        Vec::new()
    };
    let tags = lists.iter().flat_map(|list| split_tags(list)).chain(whole);
    let tags: Vec<_> = tags.map(|tag| PurgeTarget::Tag(tag.to_owned())).collect();
    (!tags.is_empty()).then_some(tags)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const TAGS: [&str; 5] =
        ["surrogate-key", "xkey", "cache-tags", "x-cache-tags", "x-magento-tags"];

    /// The targets of `METHOD TARGET` with header lines, separated by newlines, as text.
    fn list(tags: &[&'static str], request: &str) -> Result<String, String> {
        let mut lines = request.lines();
        let (method, target) = lines.next().unwrap().split_once(' ').unwrap();
        let header = |line: &str| {
            let (name, value) = line.split_once(": ").unwrap();
            (name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap())
        };
        let tags: Vec<_> = tags.iter().copied().map(HeaderName::from_static).collect();
        let request = PurgeRequest {
            method: &method.parse().unwrap(),
            target,
            headers: &lines.map(header).collect(),
            tag_headers: &tags,
            is_own_host: &|host| ["a.test", "www.a.test"].contains(&host),
        };
        let describe = |target: &PurgeTarget| match target {
            PurgeTarget::Url(url) => format!("url {url}"),
            PurgeTarget::Prefix(path) => format!("prefix {path}"),
            PurgeTarget::Tag(tag) => format!("tag {tag}"),
        };
        let targets = request.list_targets().map_err(|error| error.to_string())?;
        Ok(targets.iter().map(describe).collect::<Vec<_>>().join("; "))
    }

    #[test]
    fn plug_ins_purge_their_tags() {
        for (request, expected) in [
            ("PURGE /\nSurrogate-Key: a b", "tag a; tag b"),
            ("PURGE /\nxkey: a, b\nxkey: c", "tag a; tag b; tag c"),
            ("PURGE /page\nxkey: a", "url /page; tag a"),
            ("PURGE /\nxkey: price$", "tag price; tag price$"),
            ("PURGEKEYS /\nxkey-softpurge: a", "tag a"),
            (
                "BAN /\nCache-Tags: node:1|config:a.b",
                "tag config:a.b; tag node:1; tag node:1|config:a.b",
            ),
            ("BAN /\nCache-Tags: new books", "tag books; tag new; tag new books"),
            ("PURGE /\nX-Magento-Tags-Pattern: ((^|,)p_1(,|$))|((^|,)c(,|$))", "tag c; tag p_1"),
            ("PURGE /\nX-Magento-Tags-Pattern: .*", "prefix /"),
            ("BAN /\nX-Cache-Tags: (^|,)(a\\-1|b)(,|$)\nX-Url: .*\nX-Host: .*", "tag a-1; tag b"),
            ("BAN /\nX-Cache-Tags: (a|b)(,.+)?$", "tag a; tag b"),
            ("BAN /\nApiPlatform-Ban-Regex: (/b/1|/b)($|\\,)", "tag /b; tag /b/1"),
            ("PURGE /\nX-Purge-Method: tags\nX-Cache-Tags-Pattern: p-1", "tag p-1"),
        ] {
            assert_eq!(list(&TAGS, request).as_deref(), Ok(expected), "{request}");
        }
    }

    #[test]
    fn plug_ins_purge_their_paths() {
        for (request, expected) in [
            ("PURGE /", "url /"),
            ("PURGE /\nShoal-Purge: soft\nX-Purge-Token: t\nX-Forwarded-Prefix: /a", "url /"),
            ("PURGE /a\nX-Purge-Reason: edit", "url /a"),
            ("PURGE /a(1)?q=*\nX-Purge-Method: default\nX-Purge-Key: k", "url /a(1)?q=*"),
            ("PURGE /a\nX-Datadog-Tags: x\nContent-Length: 0", "url /a"),
            ("PURGE /v1.2/.*\nX-Purge-Method: regex", "prefix /v1.2/"),
            ("PURGE /blog/.*?page=2", "prefix /blog/"),
            ("PURGE /blog/*", "prefix /blog/"),
            ("PURGE /blog/post.*", "prefix /blog/"),
            ("PURGE /.*", "prefix /"),
            ("PURGE /news.*", "prefix /"),
            ("PURGE /blog/\nX-VC-Purge-Method: Regex", "prefix /blog/"),
            ("BAN /blog", "prefix /blog"),
            ("BAN /", "prefix /"),
            ("BAN /\nX-Url: ^/en/news/*", "prefix /en/"),
            ("BAN /\nX-Url: ^/", "prefix /"),
            ("BAN /\nX-Ban-Url: /en/news", "prefix /en/"),
            ("BAN /\nX-Url: ^/news/", "prefix /news/"),
            ("PURGE /en/news\nX-Purge-Method: regex", "prefix /en/"),
            ("BAN /\nX-Url: ^/a\\.html$\nX-Host: ^(a\\.test|www\\.a\\.test)$", "prefix /a.html"),
            ("BAN /\nX-Url: ^/a\\.html$", "url /a.html"),
            ("BAN /\nX-Ban-Url: ^/search\\?q=.*", "prefix /search"),
            ("BAN /\nX-Ban-Url: /img/(.*)$\nX-Ban-Host: a.test", "prefix /img/"),
        ] {
            assert_eq!(list(&TAGS, request).as_deref(), Ok(expected), "{request}");
        }
    }

    #[test]
    fn what_cannot_be_purged_is_refused() {
        let many: String = (0..=TARGETS_MAX).map(|number| format!("t{number} ")).collect();
        for (request, field) in [
            ("PURGE /\nX-Magento-Tags-Pattern: cat_.*", "x-magento-tags-pattern"),
            ("PURGE /\nX-Magento-Tags-Pattern: cat_(1|2)", "x-magento-tags-pattern"),
            ("PURGE /\nX-Magento-Tags-Pattern: (a|b)_c", "x-magento-tags-pattern"),
            ("BAN /\nCache-Tags: node:\\d", "cache-tags"),
            ("BAN /\nCache-Tags: node:[12]", "cache-tags"),
            ("PURGE /\nxkey: ,", "xkey"),
            ("PURGE /\nX-Shop-Tags: a", "x-shop-tags"),
            ("BAN /\nX-Ban-Expression: obj.status == 404", "x-ban-expression"),
            ("PURGE /img/.*\\.png", "the request's path"),
            ("PURGE /news/*.html", "the request's path"),
            ("PURGE /*/a.html", "the request's path"),
            ("PURGE /news/.+", "the request's path"),
            ("BAN /\nX-Url: \\.css$", "x-url"),
            ("BAN /\nX-Url: ^/news", "x-url"),
            ("BAN /\nX-Url: /a|/b", "x-url"),
            ("BAN /\nX-Url: .*\nX-Host: ^(a\\.test|b\\.test)$", "x-host"),
            ("PURGE /\nX-Purge-Method: tags", "x-purge-method"),
            ("PURGE /\nX-Purge-Method: all", "x-purge-method"),
            ("PURGE /\nX-Purge-All: 1", "x-purge-all"),
            ("PURGE /\nX-Flush-Scope: site", "x-flush-scope"),
            ("PURGE /a/\nX-Purge-Recursive: 1", "x-purge-recursive"),
            ("PURGEKEYS /", "PURGEKEYS"),
            ("PURGE /\nContent-Length: 9", "a request body"),
            (&format!("PURGE /\nSurrogate-Key: {many}"), "so many tags"),
        ] {
            let error = list(&TAGS, request).unwrap_err();
            assert!(error.starts_with(&format!("cannot purge by {field}: ")), "{request}: {error}");
        }
    }

    #[test]
    fn tags_that_the_site_does_not_read_are_refused() {
        for (request, remedy) in [
            ("PURGE /\nX-Magento-Tags-Pattern: a", "add \"x-magento-tags\" to the site's tags"),
            ("PURGE /\nxkey: a", "add it to the site's tags"),
            ("PURGE /\nSurrogate-Key: a", "add it to the site's tags"),
        ] {
            let error = list(&["cache-tag"], request).unwrap_err();
            assert!(error.ends_with(remedy), "{error}");
        }
    }
}
