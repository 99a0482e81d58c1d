//! PURE. A site's cookie rules: which cookies make a request bypass the cache, and which are
//! removed before the cache key is computed and the origin is contacted.
//!
//! Invariants: a cookie that `bypass` names is never removed, so the decision to bypass is the same
//! before and after removal. `keep` and `strip` apply only to requests that use the cache, because
//! logins and forms need cookies that no shared page depends on. `@sessions` is a guess, so it yields to
//! a site's `drop` and `harmless`.

use std::borrow::Cow;

use http::header::SET_COOKIE;
use http::{HeaderMap, HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::errors::InvalidKey;
use super::known_names::{ANALYTICS, SESSIONS, is_analytics_name, is_session_name};
use super::lists::read_list;
use crate::message::cookies::{
    cookie_name, list_possible_names, may_match_name, retain_cookies, split_cookies,
};
use crate::message::hop::HeaderLookup;
use crate::uri::glob::glob_matches_by;

/// Longest pattern for the names of cookies, in bytes.
const PATTERN_BYTES_MAX: usize = 256;
/// The cookies with which frameworks check the tokens of forms.
const FORM_TOKENS: [&str; 4] = ["*csrf*", "*xsrf*", "*antiforgery*", "__RequestVerificationToken*"];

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
    /// Cookies to remove only from requests that use the cache.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub strip: Vec<String>,
    /// The only cookies that stay in requests that use the cache; `[]` removes all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Vec<String>>,
    /// Cookies that are sent, but neither identify a user nor change the response.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub harmless: Vec<String>,
}

impl CookiesConfig {
    /// Checks the patterns, and that no list has more than `entries_max`.
    pub(crate) fn check(&self, entries_max: usize) -> Result<(), InvalidKey> {
        const WRITE: &str = "in each list of cookies, write at most 64 names, of up \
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
            ("cookies.strip", self.strip.as_slice()),
            ("cookies.keep", self.keep.as_deref().unwrap_or_default()),
            ("cookies.harmless", self.harmless.as_slice()),
        ] {
            if let Some(name) = list.iter().find(|name| is_regular_expression(name)) {
                return Err((field, (name.clone(), WRITE_GLOB)));
            }
            read_list(list, entries_max, "names", WRITE, read).map_err(|error| (field, error))?;
        }
        Ok(())
    }

    /// Whether a request has a cookie that makes it bypass the cache.
    #[cfg(test)]
    fn bypasses(&self, headers: &HeaderMap) -> bool {
        self.has_bypass_cookie(headers) || self.resembles_dropped_cookie(headers)
    }

    /// Whether a request has a cookie of `bypass`.
    pub(crate) fn has_bypass_cookie(&self, headers: &HeaderMap) -> bool {
        !self.bypass.is_empty() && split_cookies(headers).any(|it| self.is_bypass_cookie(it))
    }

    /// Whether some origin may find a cookie of `bypass` in a pair.
    pub(crate) fn is_bypass_cookie(&self, pair: &[u8]) -> bool {
        let is_exempt = |name: &[u8]| {
            let named = self.drop.iter().chain(&self.harmless).filter(|it| *it != "*");
            named.map(std::slice::from_ref).any(|it| is_listed(it, name))
        };
        list_possible_names(pair).any(|name| {
            let applies =
                |glob: &String| may_name(glob, name) && !(glob == SESSIONS && is_exempt(name));
            self.bypass.iter().any(applies)
        })
    }

    /// Whether a request has another spelling of a dropped name. That may be a cookie of its own,
    /// such as a login.
    pub(crate) fn resembles_dropped_cookie(&self, headers: &HeaderMap) -> bool {
        let resembles = |pair| may_contain(&self.drop, pair) && self.stays(pair, true);
        !self.drop.is_empty() && split_cookies(headers).any(resembles)
    }

    /// Whether every request uses the cache without its cookies.
    pub(crate) fn removes_all(&self) -> bool {
        self.bypass.is_empty() && self.keep.as_ref().is_some_and(Vec::is_empty)
    }

    /// Whether the origin gets a cookie.
    pub(crate) fn stays(&self, pair: &[u8], uses_cache: bool) -> bool {
        let keep = if uses_cache { self.keep.as_deref() } else { None };
        let name = cookie_name(pair);
        let is_removed =
            is_listed(&self.drop, name) || (uses_cache && is_listed(&self.strip, name));
        (keep.is_none_or(|keep| is_listed(keep, name)) && !is_removed)
            || self.is_bypass_cookie(pair)
    }

    /// Removes the cookies that the origin must not get. `keep` and `strip` apply if the request
    /// uses the cache.
    pub(crate) fn filter(&self, headers: &mut Cow<'_, HeaderMap>, uses_cache: bool) {
        if self.drop.is_empty() && ((self.keep.is_none() && self.strip.is_empty()) || !uses_cache) {
            return;
        }
        let stays = |pair: &[u8]| self.stays(pair, uses_cache);
        if !split_cookies(headers).all(stays) {
            retain_cookies(headers.to_mut(), stays);
        }
    }

    /// Removes the lines of a response that set a cookie which these rules removed from the request as
    /// its client `sent` it. Applications start a session for each request without one, and that cookie
    /// would replace the client's login. Returns whether a line was removed.
    ///
    /// A document may replace the cookie of a form's token, since its form works only with the new one.
    /// That does not apply if it also starts a session, to which the token may belong.
    pub fn protect_removed(
        &self,
        sent: &HeaderMap,
        uses_cache: bool,
        status: StatusCode,
        response: &mut HeaderMap,
    ) -> bool {
        let is_harmful = |line: &&HeaderValue| {
            let name = cookie_name(line.as_bytes());
            // A form by which a visitor withdraws consent must take effect.
            if !uses_cache && is_analytics_name(name) {
                return false;
            }
            split_cookies(sent)
                .any(|pair| cookie_name(pair) == name && !self.stays(pair, uses_cache))
        };
        let lines = response.get_all(SET_COOKIE);
        let may_have_form = || status.is_success() && (response.is_html() || response.is_json());
        if lines.iter().filter(is_harmful).all(|line| sets_form_token(line) && may_have_form()) {
            return false;
        }
        let kept: Vec<_> = lines.iter().filter(|line| !is_harmful(line)).cloned().collect();
        response.remove(SET_COOKIE);
        response.extend(kept.into_iter().map(|line| (SET_COOKIE, line)));
        true
    }

    /// Whether `other` would cache or send a request with a cookie that these rules keep out.
    pub(crate) fn removes_or_bypasses_more_than(&self, other: &Self) -> bool {
        let has_more =
            |own: &[String], others: &[String]| own.iter().any(|it| !others.contains(it));
        has_more(&self.bypass, &other.bypass)
            || has_more(&self.drop, &other.drop)
            || has_more(&self.strip, &other.strip)
            || has_more(&other.harmless, &self.harmless)
    }
}

fn sets_form_token(line: &HeaderValue) -> bool {
    FORM_TOKENS.iter().any(|glob| may_match_name(glob, cookie_name(line.as_bytes())))
}

/// Whether a pattern was probably meant as a regular expression, and so would never match. `.**` is
/// not one, and matches a dot and any text.
fn is_regular_expression(pattern: &str) -> bool {
    pattern.starts_with('~')
        || pattern.contains(['^', '$', '|', '\\', '(', ')', '[', ']', '{', '}', '+', '?'])
        || pattern.replace(".**", "*").contains(".*")
}

/// Whether some origin may find a cookie of the patterns in a pair. A pattern such as `*session*` is
/// meant for logins, and does not match Hotjar's `_hjSession_1`.
pub(crate) fn may_contain(patterns: &[String], pair: &[u8]) -> bool {
    list_possible_names(pair).any(|name| patterns.iter().any(|glob| may_name(glob, name)))
}

fn may_name(glob: &str, name: &[u8]) -> bool {
    match glob {
        ANALYTICS => is_analytics_name(name),
        SESSIONS => is_session_name(name),
        _ => may_match_name(glob, name) && !(glob.starts_with('*') && is_analytics_name(name)),
    }
}

/// Whether some origin may read one cookie's name as matching both patterns.
pub(super) fn may_overlap(one: &str, other: &str) -> bool {
    let is_name =
        |pattern: &str| !pattern.contains('*') && ![ANALYTICS, SESSIONS].contains(&pattern);
    let matches = |pattern: &str, name: &str| may_contain(&[pattern.to_owned()], name.as_bytes());
    let begins_like = |pattern: &str, other: &str| {
        let start = pattern.split_once('*').map_or("", |(start, _)| start);
        may_match_name(&format!("{start}*"), other.as_bytes())
    };
    match (is_name(one), is_name(other)) {
        (true, _) => matches(other, one),
        (_, true) => matches(one, other),
        _ if [one, other].contains(&SESSIONS) => ![one, other].contains(&ANALYTICS),
        _ => begins_like(one, other) || begins_like(other, one),
    }
}

/// Whether one of the patterns matches a cookie's name.
pub(super) fn is_listed(patterns: &[String], name: &[u8]) -> bool {
    patterns.iter().any(|pattern| match pattern.as_str() {
        ANALYTICS => is_analytics_name(name),
        SESSIONS => is_session_name(name),
        _ => glob_matches_by(pattern.as_bytes(), name, u8::eq),
    })
}

#[cfg(test)]
mod tests {
    use http::header::{CONTENT_TYPE, COOKIE};

    use super::*;
    use crate::config::key_rules::read_key;
    use crate::config::lists::LIST_MAX;

    fn rules(text: &str) -> CookiesConfig {
        toml::from_str(text).unwrap()
    }

    fn headers(lines: &[&str]) -> HeaderMap {
        lines.iter().map(|line| (COOKIE, line.as_bytes().try_into().unwrap())).collect()
    }

    #[test]
    fn bypass_matches_whole_names_in_any_line() {
        let rules = rules("bypass = [\"session\", \"login_*\"]");
        for lines in [&["session=1"][..], &["a=1;session ="], &["a=1", "login_7=x"], &["session"]] {
            assert!(rules.bypasses(&headers(lines)), "{lines:?}");
        }
        for lines in [&[][..], &["a=session"], &["xsession=1; session2=1"], &["a=b=login_"]] {
            assert!(!rules.bypasses(&headers(lines)), "{lines:?}");
        }
    }

    #[test]
    fn bypass_drop_and_the_key_read_names_alike() {
        let key = read_key(&toml::from_str("cookies = ['my_id']").unwrap(), LIST_MAX).unwrap();
        let spellings = ["my.id", "my id", "my[id", "my_id[]", "MY_ID", "my%5Fid", "\u{a0}my_id"];
        let others = ["myid", "my-id", "my_ids", "a[my_id]"];
        for name in spellings.into_iter().chain(others) {
            let sent = headers(&[&format!("{name}=1")]);
            let is_same = spellings.contains(&name);
            let bypasses = |list| rules(&format!("{list} = ['my_id']")).bypasses(&sent);
            let found = [bypasses("bypass"), bypasses("drop"), key.has_all_cookies(&sent)];
            assert_eq!(found, [is_same; 3], "{name}");
        }
    }

    #[test]
    fn drop_keeps_other_spellings_out_of_the_cache_but_in_the_request() {
        for line in [".AspNetCore.Cookies=1", "consent=a=1,_ga=0", "a=1, _ga"] {
            let sent = headers(&[line]);
            let rules = rules("drop = ['_*']");
            let mut rest = Cow::Borrowed(&sent);
            rules.filter(&mut rest, false);
            assert!(*rest == sent && rules.bypasses(&sent), "{line}");
            assert!(!rules.bypasses(&headers(&["_ga=1"])));
        }
    }

    #[test]
    fn drop_applies_to_all_requests_and_keep_only_to_those_that_use_the_cache() {
        let sent = headers(&["_ga=1; lang=de", "csrf=a=b"]);
        for (text, cached, passed) in [
            ("drop = [\"_g*\"]", &["lang=de; csrf=a=b"][..], &["lang=de; csrf=a=b"][..]),
            ("strip = [\"@analytics\"]", &["lang=de; csrf=a=b"], &["_ga=1; lang=de", "csrf=a=b"]),
            ("keep = [\"lang\"]", &["lang=de"], &["_ga=1; lang=de", "csrf=a=b"]),
            ("keep = []\ndrop = [\"_ga\"]", &[], &["lang=de; csrf=a=b"]),
            ("keep = [\"lang\"]\ndrop = [\"*\"]", &[], &[]),
            ("bypass = [\"csrf\"]\ndrop = [\"*\"]", &["csrf=a=b"], &["csrf=a=b"]),
        ] {
            for (uses_cache, expected) in [(true, cached), (false, passed)] {
                let mut rest = Cow::Borrowed(&sent);
                rules(text).filter(&mut rest, uses_cache);
                assert_eq!(*rest, headers(expected), "{text}");
            }
        }
        let mut unchanged = Cow::Borrowed(&sent);
        rules("drop = [\"x\"]").filter(&mut unchanged, true);
        assert!(matches!(unchanged, Cow::Borrowed(_)));
    }

    #[test]
    fn the_list_of_sessions_yields_to_drop_and_harmless() {
        let sent = headers(&["chat_session=1"]);
        for (more, bypasses) in [
            ("", true),
            ("keep = []", true),
            ("drop = ['*']", true),
            ("drop = ['chat_*']", false),
            ("harmless = ['chat_session']", false),
        ] {
            let rules = rules(&format!("bypass = ['@sessions']\n{more}"));
            assert_eq!(rules.bypasses(&sent), bypasses, "{more}");
            assert!(rules.bypasses(&headers(&["chat_session=1, sid=2"])), "{more}");
        }
    }

    #[test]
    fn a_form_can_change_a_dropped_consent_cookie() {
        let rules = rules("drop = ['@analytics', 'sid']");
        let sent = headers(&["CookieConsent=yes; sid=1"]);
        for (line, is_removed) in [("CookieConsent=no", false), ("sid=2", true)] {
            let mut response = HeaderMap::from_iter([(SET_COOKIE, HeaderValue::from_static(line))]);
            let result = rules.protect_removed(&sent, false, StatusCode::OK, &mut response);
            assert_eq!(result, is_removed, "{line}");
        }
    }

    #[test]
    fn only_a_document_without_a_new_session_replaces_a_form_token() {
        let sent = headers(&["csrftoken=1; XSRF-TOKEN=1; .AspNetCore.Antiforgery.x=1; sid=1"]);
        for (status, kind, lines, is_removed) in [
            (200, "text/html", &["csrftoken=2", ".AspNetCore.Antiforgery.x=2"][..], false),
            (200, "application/json", &["XSRF-TOKEN=2"], false),
            (200, "text/html", &["XSRF-TOKEN=2", "sid=2"], true),
            (200, "image/png", &["csrftoken=2"], true),
            (404, "text/html", &["csrftoken=2"], true),
        ] {
            let mut response = HeaderMap::new();
            response.insert(CONTENT_TYPE, kind.parse().unwrap());
            response.extend(lines.iter().map(|line| (SET_COOKIE, line.parse().unwrap())));
            let status = StatusCode::from_u16(status).unwrap();
            rules("keep = []").protect_removed(&sent, true, status, &mut response);
            let count = response.get_all(SET_COOKIE).iter().count();
            assert_eq!(count, if is_removed { 0 } else { lines.len() }, "{kind} {lines:?}");
        }
    }

    #[test]
    fn patterns_that_match_no_name_are_refused() {
        assert!(rules("bypass = [\"wp-*\"]\nkeep = []").check(LIST_MAX).is_ok());
        for text in ["bypass = [\"a=1\"]", "drop = [\"a,b\"]", "keep = [\"\"]", "keep = [\"a b\"]"]
        {
            assert!(rules(text).check(LIST_MAX).is_err(), "{text}");
        }
    }

    #[test]
    fn regular_expressions_are_refused_in_every_list() {
        for list in ["bypass", "drop", "keep", "harmless"] {
            for name in ["wp_.*", "^wp_", "a|b", "a$", "S?ESS", "a[0-9]", "a.+", r"a\d", "~*wp"] {
                let (field, (_, remedy)) =
                    rules(&format!("{list} = ['{name}']")).check(LIST_MAX).unwrap_err();
                assert_eq!(field, format!("cookies.{list}"));
                assert!(remedy.contains("'name_*'"), "{name}: {remedy}");
            }
        }
    }

    #[test]
    fn two_asterisks_can_follow_a_real_dot() {
        let rules = rules("bypass = ['.AspNetCore.**', '*.sid']");
        assert!(rules.check(LIST_MAX).is_ok());
        assert!(rules.bypasses(&headers(&[".AspNetCore.Cookies=1"])));
        assert!(!rules.bypasses(&headers(&[".AspNetCoreX=1"])));
    }
}
