//! The access log: one line per response, as JSON or in a format of web servers, written when the
//! last byte was handed to the connection or the client has disconnected.
//!
//! Invariants: there is no log unless a file is configured. Client addresses are truncated unless
//! the operator wants them complete. Passwords, signatures and tokens in URLs are removed. An entry is
//! always one line, whatever the client sent.

use std::borrow::Cow;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::{HOST, REFERER, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version};
use prometheus::IntCounter;
use shoal_base::clock;
use shoal_base::metrics::ResponseSource;
use shoal_http::message::date;
use shoal_http::site::{Site, Sites};
use shoal_http::uri::redact::{redact_authority, redact_quoted, redact_target};

use super::access_queue::{AccessLineSender, AccessLines, open_queue};
use crate::Edge;
use crate::request::request_head::RequestHead;

/// Initial capacity of a line in bytes; most lines fit.
const LINE_BYTES: usize = 512;
/// Longest `Referer` or `User-Agent` that is logged, in bytes; longer ones are logged as absent.
const HEADER_BYTES_MAX: usize = 4 * 1024;

/// Format of the lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessFormat {
    /// One JSON object per line.
    #[default]
    Json,
    /// The Common Log Format of web servers.
    Common,
    /// The Common Log Format, followed by `Referer` and `User-Agent`.
    Combined,
}

/// How much of a client's address is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessAddresses {
    /// Nothing.
    None,
    /// Its network: the first 24 bits of IPv4, 48 of IPv6.
    #[default]
    Truncated,
    /// The whole address.
    Full,
}

/// The access log of a node.
pub struct AccessLog {
    format: AccessFormat,
    addresses: AccessAddresses,
    lines: AccessLineSender,
}

impl AccessLog {
    /// Creates a log that appends to the file at `path`.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub async fn open(
        path: &Path,
        format: AccessFormat,
        addresses: AccessAddresses,
        lost: IntCounter,
    ) -> io::Result<(Self, AccessLines)> {
        let (sender, lines) = open_queue(path, lost).await?;
        Ok((Self { format, addresses, lines: sender }, lines))
    }
}

/// The fields of one access log line.
pub(crate) struct AccessEntry {
    at_ms: u64,
    client: Option<IpAddr>,
    method: Method,
    host: String,
    target: String,
    version: Version,
    /// Captured only for the combined format, like `user_agent`.
    referer: Option<String>,
    user_agent: Option<String>,
    status: StatusCode,
    /// The whole `Cache-Status`, including this cache's part.
    cache: Option<HeaderValue>,
    tier: &'static str,
    request_id: Option<HeaderValue>,
    first_byte_ms: f64,
    took_ms: f64,
    pub(crate) bytes: u64,
    /// Whether all announced bytes were handed over.
    pub(crate) whole: bool,
}

/// Appends a JSON object to a line. Its names are copied as they are: a serialiser would check each
/// one for characters to escape, in every line.
macro_rules! write_object {
    ($line:ident, $first:literal: $value:expr, $($name:literal: $further:expr,)*) => {
        $line.extend_from_slice(concat!("{\"", $first, "\":").as_bytes());
        serde_json::to_writer(&mut *$line, &$value)?;
        $(
            $line.extend_from_slice(concat!(",\"", $name, "\":").as_bytes());
            serde_json::to_writer(&mut *$line, &$further)?;
        )*
        $line.push(b'}');
    };
}

impl AccessEntry {
    /// Formats the entry as a line, with its line feed.
    fn format_line(&self, format: AccessFormat, addresses: AccessAddresses) -> io::Result<Vec<u8>> {
        let mut line = Vec::with_capacity(LINE_BYTES);
        let client = mask_address(self.client, addresses);
        match format {
            AccessFormat::Json => self.write_json(&mut line, client)?,
            AccessFormat::Common | AccessFormat::Combined => {
                self.write_common(&mut line, client)?
            }
        }
        if format == AccessFormat::Combined {
            let [referer, user_agent] = [&self.referer, &self.user_agent]
                .map(|value| escape(value.as_deref().unwrap_or("-")));
            write!(line, " \"{referer}\" \"{user_agent}\"")?;
        }
        line.push(b'\n');
        Ok(line)
    }

    fn write_json(&self, line: &mut Vec<u8>, client: Option<IpAddr>) -> io::Result<()> {
        let cache = self.cache.as_ref().map(read_text).unwrap_or_default();
        write_object! {
            line,
            "bytes": self.bytes,
            "cache": redact_quoted(&cache, &[]),
            "client": client,
            "first_byte_ms": self.first_byte_ms,
            "host": self.host,
            "method": self.method.as_str(),
            "request_id": self.request_id.as_ref().and_then(|id| id.to_str().ok()),
            "status": self.status.as_u16(),
            "target": self.target,
            "tier": self.tier,
            "time_ms": self.at_ms,
            "took_ms": self.took_ms,
            "version": format_args!("{:?}", self.version),
            "whole": self.whole,
        }
        Ok(())
    }

    fn write_common(&self, line: &mut Vec<u8>, client: Option<IpAddr>) -> io::Result<()> {
        match client {
            Some(client) => write!(line, "{client}")?,
            None => line.push(b'-'),
        }
        // "Sun, 06 Nov 1994 08:49:37 GMT" as "06/Nov/1994:08:49:37 +0000".
        let date = date::format(self.at_ms);
        let [day, month, year, time] =
            [5..7, 8..11, 12..16, 17..25].map(|span| date.get(span).unwrap_or_default());
        let method = self.method.as_str();
        let target = escape(&self.target);
        let version = self.version;
        let status = self.status.as_u16();
        let bytes = self.bytes;
        write!(
            line,
            " - - [{day}/{month}/{year}:{time} +0000] \
             \"{method} {target} {version:?}\" {status} {bytes}"
        )
    }
}

/// Replaces quotes, backslashes and all but printable ASCII by `\xNN`, as web servers do.
fn escape(text: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\';
    if text.bytes().all(is_plain) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(2 * text.len());
    for byte in text.bytes() {
        if is_plain(byte) {
            escaped.push(char::from(byte))
        } else {
            escaped += &format!("\\x{byte:02x}")
        }
    }
    Cow::Owned(escaped)
}

fn read_text(value: &HeaderValue) -> Cow<'_, str> {
    let bytes = value.as_bytes();
    // The strict check is faster for ASCII.
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// Returns as much of a client's address as may be logged.
fn mask_address(client: Option<IpAddr>, addresses: AccessAddresses) -> Option<IpAddr> {
    Some(match (addresses, client?.to_canonical()) {
        (AccessAddresses::None, _) => return None,
        (AccessAddresses::Full, client) => client,
        (AccessAddresses::Truncated, IpAddr::V4(v4)) => {
            IpAddr::V4((u32::from(v4) & 0xffff_ff00).into())
        }
        (AccessAddresses::Truncated, IpAddr::V6(v6)) => {
            IpAddr::V6((u128::from(v6) & (u128::MAX << 80)).into())
        }
    })
}

/// An entry that is written when it is dropped, whatever happened to the response until then.
pub(crate) struct PendingAccessEntry {
    pub(crate) entry: AccessEntry,
    log: Arc<AccessLog>,
    start: Instant,
}

impl PendingAccessEntry {
    /// Captures the logged fields of a request before it is validated; `None` without a log.
    pub(crate) fn begin(
        edge: &Edge,
        start: Instant,
        request: &RequestHead<'_>,
        client: Option<IpAddr>,
    ) -> Option<Box<Self>> {
        let mut pending = Box::new(Self::new(edge.access.as_ref()?, start, request, client));
        edge.sites.with(|sites| pending.apply_sites(sites, request.headers));
        Some(pending)
    }

    fn new(
        log: &Arc<AccessLog>,
        start: Instant,
        request: &RequestHead<'_>,
        client: Option<IpAddr>,
    ) -> Self {
        let host = || request.headers.get(HOST).map(read_text);
        let named = request.authority.map(|authority| authority.as_str().into()).or_else(host);
        let read_header = |name: HeaderName| {
            let headers = (log.format == AccessFormat::Combined).then_some(request.headers)?;
            headers.get(name).filter(|value| value.len() <= HEADER_BYTES_MAX).map(read_text)
        };
        let entry = AccessEntry {
            at_ms: clock::wall_ms(),
            client,
            method: request.method.clone(),
            host: redact_authority(&named.unwrap_or_default()).into_owned(),
            target: redact_target(&request.target, &[]),
            version: request.version,
            referer: read_header(REFERER).map(|url| redact_target(&url, &[])),
            user_agent: read_header(USER_AGENT).map(Cow::into_owned),
            status: StatusCode::OK,
            cache: None,
            tier: "",
            request_id: None,
            first_byte_ms: 0.0,
            took_ms: 0.0,
            bytes: 0,
            whole: false,
        };
        Self { entry, log: Arc::clone(log), start }
    }

    /// Captures the logged fields of the response's head, which was ready after `first_byte`.
    pub(crate) fn record_response(
        &mut self,
        status: StatusCode,
        tier: ResponseSource,
        cache_status: Option<HeaderValue>,
        request_id: Option<HeaderValue>,
        first_byte: Duration,
    ) {
        let entry = &mut self.entry;
        entry.status = status;
        entry.tier = tier.name();
        entry.cache = cache_status;
        entry.request_id = request_id;
        entry.first_byte_ms = millis(first_byte);
    }

    /// Applies what depends on sites: the client's address behind trusted proxies, and the
    /// parameters that the sites of the request and of its `Referer` list as credentials.
    fn apply_sites(&mut self, sites: &Sites, headers: &HeaderMap) {
        let entry = &mut self.entry;
        let find_site = |authority: &str| sites.find(authority.rsplit('@').next()?);
        if let Some(site) = find_site(&entry.host) {
            entry.client = site.forwarded.client_address(headers, entry.client);
            redact_for_site(&mut entry.target, &site);
            entry.referer.iter_mut().for_each(|referer| redact_for_site(referer, &site));
        }
        if let Some(referer) = &mut entry.referer
            && let Some(site) = referer.split(['/', '?']).nth(2).and_then(find_site)
        {
            redact_for_site(referer, &site);
        }
    }
}

fn redact_for_site(url: &mut String, site: &Site) {
    if !site.rights.credential_parameters.is_empty() {
        *url = redact_target(url, &site.rights.credential_parameters);
    }
}

impl Drop for PendingAccessEntry {
    fn drop(&mut self) {
        self.entry.took_ms = millis(clock::since(self.start));
        // Writing to memory cannot fail.
        if let Ok(line) = self.entry.format_line(self.log.format, self.log.addresses) {
            self.log.lines.send(&line);
        }
    }
}

/// Converts a duration to milliseconds with microsecond precision.
fn millis(took: Duration) -> f64 {
    (took.as_secs_f64() * 1e6).round() / 1e3
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::json;
    use shoal_http::uri::raw_target::RawTargetMark;

    use super::*;

    fn format_line(
        entry: &AccessEntry,
        format: AccessFormat,
        addresses: AccessAddresses,
    ) -> String {
        String::from_utf8(entry.format_line(format, addresses).unwrap()).unwrap()
    }

    fn entry(target: &str, client: &str) -> AccessEntry {
        AccessEntry {
            at_ms: 784_111_777_000,
            client: Some(client.parse().unwrap()),
            method: Method::GET,
            host: "a.test".into(),
            target: target.into(),
            version: Version::HTTP_11,
            referer: None,
            user_agent: Some("b \"c\"".into()),
            status: StatusCode::OK,
            cache: Some(HeaderValue::from_static("shoal; hit")),
            tier: "memory",
            request_id: Some(HeaderValue::from_static("a-1")),
            first_byte_ms: 0.25,
            took_ms: 1.5,
            bytes: 10,
            whole: true,
        }
    }

    #[test]
    fn common_format_matches_web_servers() {
        let entry = entry("/a?b=\"c\"\\\n", "192.0.2.77");
        let line = format_line(&entry, AccessFormat::Common, AccessAddresses::Truncated);
        assert_eq!(
            line,
            "192.0.2.0 - - [06/Nov/1994:08:49:37 +0000] \
             \"GET /a?b=\\x22c\\x22\\x5c\\x0a HTTP/1.1\" 200 10\n"
        );
    }

    #[test]
    fn combined_format_adds_referer_and_user_agent() {
        assert_eq!(
            format_line(&entry("/a", "192.0.2.77"), AccessFormat::Combined, AccessAddresses::Full),
            "192.0.2.77 - - [06/Nov/1994:08:49:37 +0000] \
             \"GET /a HTTP/1.1\" 200 10 \"-\" \"b \\x22c\\x22\"\n"
        );
    }

    #[test]
    fn json_format_is_one_object_per_line() {
        let entry = entry("/a\"\n", "192.0.2.77");
        let mut expected = json!({
            "bytes": 10, "cache": "shoal; hit", "client": "192.0.2.77", "first_byte_ms": 0.25,
            "host": "a.test", "method": "GET", "request_id": "a-1", "status": 200,
            "target": "/a\"\n", "tier": "memory", "time_ms": 784_111_777_000_u64, "took_ms": 1.5,
            "version": "HTTP/1.1", "whole": true,
        });
        let line = |addresses| format_line(&entry, AccessFormat::Json, addresses);
        assert_eq!(line(AccessAddresses::Full), format!("{expected}\n"));
        expected["client"] = json!(null);
        assert_eq!(line(AccessAddresses::None), format!("{expected}\n"));
    }

    #[tokio::test]
    async fn client_secrets_are_redacted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        let mark = RawTargetMark::generate(|_| Ok(()));
        for format in [AccessFormat::Json, AccessFormat::Common, AccessFormat::Combined] {
            let lost = IntCounter::new("lost", "lost").unwrap();
            let opened = AccessLog::open(&path, format, AccessAddresses::None, lost).await;
            let (log, lines) = opened.map(|(log, lines)| (Arc::new(log), lines)).unwrap();
            for (target, host) in [
                ("http://me:hunter2@a.test/file", "a.test"),
                ("/file", "me:hunter2@a.test"),
                ("/file;jsessionid=hunter2?jwt=hunter2&next=http://me:hunter2@b.test", "a.test"),
            ] {
                let request = Request::get(target).header(HOST, host);
                let request =
                    request.header("referer", "http://me:hunter2@b.test").body(()).unwrap();
                let head = RequestHead::new(&request, &mark);
                let mut pending = PendingAccessEntry::new(&log, clock::monotonic(), &head, None);
                let cache_status = HeaderValue::from_static("cdn; key=\"/file?code=hunter2\"");
                pending.entry.cache = Some(cache_status);
            }
            drop(log);
            lines.write(tokio::sync::watch::channel(0).1).await;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().filter(|line| line.contains("/file")).count(), 9, "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }

    #[test]
    fn addresses_are_truncated_to_their_networks() {
        let format = |client: &str, addresses| {
            mask_address(Some(client.parse().unwrap()), addresses).map(|it| it.to_string())
        };
        let truncated = |client| format(client, AccessAddresses::Truncated).unwrap();
        assert_eq!(truncated("192.0.2.77"), "192.0.2.0");
        assert_eq!(truncated("::ffff:192.0.2.77"), "192.0.2.0");
        assert_eq!(truncated("2001:db8:1:2:3::4"), "2001:db8:1::");
        assert_eq!(format("192.0.2.77", AccessAddresses::None), None);
        assert_eq!(format("192.0.2.77", AccessAddresses::Full).as_deref(), Some("192.0.2.77"));
        assert_eq!(mask_address(None, AccessAddresses::Full), None);
    }
}
