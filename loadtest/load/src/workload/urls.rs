//! The URLs of the user's own site, from a list or from a log (PURE).

use anyhow::{Result, ensure};
use http::uri::{Authority, PathAndQuery};
use shoal_http::uri::redact::redact_path;

use super::trace::split_url;
use crate::scenario::run::OBJECTS_MAX;

/// What a run requests from a real site.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SiteUrl {
    /// The value of `Host`, never an address to connect to; empty for the edge's own.
    pub(crate) host: String,
    /// Path and query.
    pub(crate) target: String,
    /// The method is `HEAD` instead of `GET`. No other method can be expressed.
    pub(crate) is_head: bool,
    /// The log's status, if it had no content. The same error is no failure in a replay.
    pub(crate) logged_status: Option<u16>,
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
        format!("{}{path}{query}", self.host)
    }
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
