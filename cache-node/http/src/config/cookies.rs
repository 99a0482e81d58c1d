//! PURE. A site's cookie rules: which cookies make a request bypass the cache, and which are
//! removed before the cache key is computed and the origin is contacted.
//!
//! Invariants: a cookie that `bypass` names is never removed, so the decision to bypass is the same
//! before and after removal. `keep` applies only to requests that use the cache, because logins and
//! forms need cookies that no shared page depends on.

use std::borrow::Cow;

use http::HeaderMap;
use http::header::COOKIE;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::errors::InvalidKey;
use super::options::{LIST_MAX, read_list};
use crate::message::hop;
use crate::uri::glob::glob_matches;

/// Longest pattern for the names of cookies, in bytes.
const PATTERN_BYTES_MAX: usize = 256;

/// Rules for the cookies of requests. In names, `*` matches any text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct CookiesConfig {
    /// Requests with one of these cookies bypass the cache.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bypass: Vec<String>,
    /// Cookies to remove from all requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drop: Vec<String>,
    /// The only cookies that stay in requests that use the cache; `[]` removes all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Vec<String>>,
}

impl CookiesConfig {
    /// Checks the patterns.
    pub(crate) fn check(&self) -> Result<(), InvalidKey> {
        const WRITE: &str = "in cookies.bypass, drop and keep, write at most 64 names each, of up \
                             to 256 bytes and without '=', ';', ',' and spaces";
        const WRITE_GLOB: &str = "cookie names are not regular expressions, and '*' alone matches \
                                  any text: write 'name_*' for '^name_.*', and ['a', 'b'] for \
                                  'a|b'. For a real dot before '*', write two: '.AspNetCore.**'. \
                                  For another special character in a name, write '*'";
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"=;,".contains(&byte);
        let read = |name: &str| {
            let fits = (1..=PATTERN_BYTES_MAX).contains(&name.len());
            (fits && name.bytes().all(is_plain)).then_some(())
        };
        for (field, list) in [
            ("cookies.bypass", self.bypass.as_slice()),
            ("cookies.drop", self.drop.as_slice()),
            ("cookies.keep", self.keep.as_deref().unwrap_or_default()),
        ] {
            if let Some(name) = list.iter().find(|name| is_regular_expression(name)) {
                return Err((field, (name.clone(), WRITE_GLOB)));
            }
            read_list(list, (LIST_MAX, "names"), WRITE, read).map_err(|error| (field, error))?;
        }
        Ok(())
    }

    /// Whether a request has a cookie that makes it bypass the cache.
    pub(crate) fn has_bypass_cookie(&self, headers: &HeaderMap) -> bool {
        !self.bypass.is_empty() && split_cookies(headers).any(|pair| is_listed(&self.bypass, pair))
    }

    /// Removes the cookies that `drop` names, from any request.
    pub fn remove_dropped(&self, headers: &mut HeaderMap) {
        if !self.drop.is_empty()
            && let Some(kept) = self.filter_cookies(headers, None)
        {
            set_cookies(headers, kept);
        }
    }

    /// The headers of a request that uses the cache, with only the cookies that the rules leave.
    pub fn filter_for_cache<'a>(&self, headers: &'a HeaderMap) -> Cow<'a, HeaderMap> {
        if self.drop.is_empty() && self.keep.is_none() {
            return Cow::Borrowed(headers);
        }
        let Some(kept) = self.filter_cookies(headers, self.keep.as_deref()) else {
            return Cow::Borrowed(headers);
        };
        let mut headers = headers.clone();
        set_cookies(&mut headers, kept);
        Cow::Owned(headers)
    }

    /// The new value of `Cookie`; `None` if no cookie is removed.
    fn filter_cookies(&self, headers: &HeaderMap, keep: Option<&[String]>) -> Option<Vec<u8>> {
        let stays = |pair: &&[u8]| {
            let is_kept = keep.is_none_or(|keep| is_listed(keep, pair));
            (is_kept && !is_listed(&self.drop, pair)) || is_listed(&self.bypass, pair)
        };
        let kept: Vec<&[u8]> = split_cookies(headers).filter(stays).collect();
        (kept.len() < split_cookies(headers).count()).then(|| kept.join(&b"; "[..]))
    }
}

/// Whether a pattern was probably meant as a regular expression, and so would never match. `.**` is
/// not one, and matches a dot and any text.
fn is_regular_expression(pattern: &str) -> bool {
    pattern.starts_with('~')
        || pattern.contains(['^', '$', '|', '\\', '(', ')', '[', ']', '{', '}', '+', '?'])
        || pattern.replace(".**", "*").contains(".*")
}

/// The `name=value` pairs of all `Cookie` lines. HTTP/2 clients send one line per cookie.
pub fn split_cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(COOKIE).into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.map(<[u8]>::trim_ascii).filter(|pair| !pair.is_empty())
}

/// Replaces all `Cookie` lines with one, or removes them if `line` is empty.
pub fn set_cookies(headers: &mut HeaderMap, line: Vec<u8>) {
    headers.remove(COOKIE);
    if !line.is_empty() {
        hop::set(headers, COOKIE, line);
    }
}

fn is_listed(patterns: &[String], pair: &[u8]) -> bool {
    let name = pair.split(|byte| *byte == b'=').next().unwrap_or(pair);
    let name = String::from_utf8_lossy(name.trim_ascii());
    patterns.iter().any(|pattern| glob_matches(pattern, &name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(text: &str) -> CookiesConfig {
        toml::from_str(text).unwrap()
    }

    fn headers(lines: &[&str]) -> HeaderMap {
        lines.iter().map(|line| (COOKIE, line.parse().unwrap())).collect()
    }

    #[test]
    fn bypass_matches_whole_names_in_any_line() {
        let rules = rules("bypass = [\"session\", \"login_*\"]");
        for lines in [&["session=1"][..], &["a=1;session ="], &["a=1", "login_7=x"], &["session"]] {
            assert!(rules.has_bypass_cookie(&headers(lines)), "{lines:?}");
        }
        for lines in [&[][..], &["a=session"], &["xsession=1; session2=1"], &["a=b=login_"]] {
            assert!(!rules.has_bypass_cookie(&headers(lines)), "{lines:?}");
        }
    }

    #[test]
    fn drop_applies_to_all_requests_and_keep_only_to_those_that_use_the_cache() {
        let sent = headers(&["_ga=1; lang=de", "csrf=a=b"]);
        for (text, cached, passed) in [
            ("drop = [\"_g*\"]", &["lang=de; csrf=a=b"][..], &["lang=de; csrf=a=b"][..]),
            ("keep = [\"lang\"]", &["lang=de"], &["_ga=1; lang=de", "csrf=a=b"]),
            ("keep = []\ndrop = [\"_ga\"]", &[], &["lang=de; csrf=a=b"]),
            ("keep = [\"lang\"]\ndrop = [\"*\"]", &[], &[]),
            ("bypass = [\"csrf\"]\ndrop = [\"*\"]", &["csrf=a=b"], &["csrf=a=b"]),
        ] {
            assert_eq!(*rules(text).filter_for_cache(&sent), headers(cached), "{text}");
            let mut rest = sent.clone();
            rules(text).remove_dropped(&mut rest);
            assert_eq!(rest, headers(passed), "{text}");
        }
        assert!(matches!(rules("drop = [\"x\"]").filter_for_cache(&sent), Cow::Borrowed(_)));
    }

    #[test]
    fn patterns_that_match_no_name_are_refused() {
        assert!(rules("bypass = [\"wp-*\"]\nkeep = []").check().is_ok());
        for text in ["bypass = [\"a=1\"]", "drop = [\"a,b\"]", "keep = [\"\"]", "keep = [\"a b\"]"]
        {
            assert!(rules(text).check().is_err(), "{text}");
        }
    }

    #[test]
    fn regular_expressions_are_refused_in_every_list() {
        for list in ["bypass", "drop", "keep"] {
            for name in ["wp_.*", "^wp_", "a|b", "a$", "S?ESS", "a[0-9]", "a.+", r"a\d", "~*wp"] {
                let (field, (_, remedy)) =
                    rules(&format!("{list} = ['{name}']")).check().unwrap_err();
                assert_eq!(field, format!("cookies.{list}"));
                assert!(remedy.contains("'name_*'"), "{name}: {remedy}");
            }
        }
    }

    #[test]
    fn two_asterisks_can_follow_a_real_dot() {
        let rules = rules("bypass = ['.AspNetCore.**', '*.sid']");
        assert!(rules.check().is_ok());
        assert!(rules.has_bypass_cookie(&headers(&[".AspNetCore.Cookies=1"])));
        assert!(!rules.has_bypass_cookie(&headers(&[".AspNetCoreX=1"])));
    }
}
