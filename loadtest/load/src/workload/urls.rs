//! The URLs of the user's own site, from a list or from a log (PURE).

use anyhow::{Result, ensure};
use http::uri::{Authority, PathAndQuery};
use shoal_http::uri::redact::redact_path;

use super::trace::split_url;
use crate::scenario::run::OBJECTS_MAX;

/// The shortest text that is masked as a token: 64 bits in hex, or 96 in base64.
const TOKEN_CHARS_MIN: usize = 16;

/// What a run requests from a real site.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SiteUrl {
    /// The value of `Host`, never an address to connect to; empty for the edge's own.
    pub(crate) host: String,
    /// Path and query.
    pub(crate) target: String,
    /// The method is `HEAD` instead of `GET`. No other method can be expressed.
    pub(crate) is_head: bool,
    /// The log's status, if it had no content.
    pub(crate) logged_status: Option<u16>,
    /// The log lacks offsets of this URL's ranges, so they may lie beyond the real object.
    pub(crate) has_guessed_offsets: bool,
    /// The longest response in the log; 0 without one.
    pub(crate) logged_bytes: u64,
}

impl SiteUrl {
    /// Whether HTTP can carry the host and the target.
    pub(crate) fn is_sendable(&self) -> bool {
        let is_host = self.host.parse::<Authority>().is_ok() && !self.host.contains('@');
        (is_host || self.host.is_empty())
            && self.target.starts_with('/')
            && self.target.parse::<PathAndQuery>().is_ok()
    }

    /// The URL for reports. The whole query is hidden, since any parameter may be a token.
    pub(crate) fn redact(&self) -> String {
        let query = if self.target.contains('?') { "?*" } else { "" };
        let path = redact_path(&self.target, &[]).replace(char::is_control, "*");
        let segments: Vec<_> =
            path.split('/').map(|it| if has_token(it) { "*" } else { it }).collect();
        let path = segments.join("/");
        format!("{}{path}{query}", self.host)
    }
}

/// Whether a path segment contains what looks like hex, a UUID or base64.
fn has_token(segment: &str) -> bool {
    let is_token = |text: &str| {
        let has_mixed_case = text.contains(char::is_uppercase) && text.contains(char::is_lowercase);
        let is_random =
            |word: &str| word.len() >= TOKEN_CHARS_MIN && word.contains(char::is_numeric);
        has_mixed_case
            || text.chars().all(|it| it.is_ascii_hexdigit() || it == '-')
            || text.split(['-', '_']).any(is_random)
    };
    segment
        .split(|it: char| !it.is_ascii_alphanumeric() && !"-_+%".contains(it))
        .any(|text| text.len() >= TOKEN_CHARS_MIN && is_token(text))
}

/// Parses a list with one URL or path per line, optionally after `GET` or `HEAD`.
pub(crate) fn parse_url_list(text: &str) -> Result<Vec<SiteUrl>> {
    let mut urls = Vec::new();
    for (line, number) in text.lines().zip(1_usize..) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let (method, url) = line.split_once([' ', '\t']).unwrap_or(("GET", line));
        let (host, target) = split_url(url.trim_start());
        let slash = if host.is_empty() || target.starts_with('/') { "" } else { "/" };
        let url = SiteUrl {
            host: host.to_ascii_lowercase(),
            target: format!("{slash}{target}"),
            is_head: method == "HEAD",
            logged_status: None,
            logged_bytes: 0,
            has_guessed_offsets: false,
        };
        ensure!(
            matches!(method, "GET" | "HEAD") && url.is_sendable(),
            "line {number} is invalid; write /PATH or https://HOST/PATH, optionally after GET or \
             HEAD. For an access log, use --trace FILE --real-paths"
        );
        ensure!(urls.len() < OBJECTS_MAX, "more than {OBJECTS_MAX} URLs; shorten the list");
        urls.push(url);
    }
    ensure!(!urls.is_empty(), "the list has no URL; write one per line");
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_in_paths_are_masked() {
        let redact = |path: &str| parse_url_list(path).unwrap()[0].redact();
        for token in [
            "0123456789abcdef0123",
            "key-0123456789abcdef.zip",
            "01234567-89ab-cdef-0123-456789abcdef",
            "aBcDeFg-hIjKl_mNoPqRsT==",
        ] {
            assert_eq!(redact(&format!("/reset/{token}/a")), "/reset/*/a");
        }
        let plain = "/internationalisation/the-10-best-films-of-2026.html";
        assert_eq!(redact(plain), plain);
    }
}
