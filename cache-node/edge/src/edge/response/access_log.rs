//! The access log: one line per response, as JSON or in a format of web servers, written when the
//! last byte was handed to the connection or the client has disconnected.
//!
//! Invariants: there is no log unless a file is configured. Client addresses are truncated unless
//! the operator wants them complete. Passwords, signatures and tokens in URLs are removed. An entry is
//! always one line, whatever the client sent. Requests never wait for the log: lines for which
//! there is no room are counted and dropped.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::{HOST, REFERER, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Version};
use prometheus::IntCounter;
use serde_json::json;
use shoal_http::message::date;
use shoal_http::site::{Site, Sites};
use shoal_http::uri::raw_target::RawTargetMark;
use shoal_http::uri::redact::{redact_authority, redact_quoted, redact_target};
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::sync::{mpsc, watch};

use crate::clock;

/// Maximum number of lines waiting to be written.
const LINES_MAX: usize = 8_192;
/// Bytes collected before they are written.
const BUFFER_BYTES: usize = 64 * 1024;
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
    lines: mpsc::Sender<String>,
    lost: IntCounter,
}

/// The lines waiting to be written.
pub struct AccessLines {
    lines: mpsc::Receiver<String>,
    path: PathBuf,
    file: BufWriter<File>,
}

async fn open(path: &Path) -> std::io::Result<BufWriter<File>> {
    let file = File::options().append(true).create(true).open(path).await?;
    Ok(BufWriter::with_capacity(BUFFER_BYTES, file))
}

impl AccessLog {
    /// Creates a log that appends to the file at `path`.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub async fn open(
        path: &Path,
        (format, addresses): (AccessFormat, AccessAddresses),
        lost: IntCounter,
    ) -> std::io::Result<(Self, AccessLines)> {
        let (sender, lines) = mpsc::channel(LINES_MAX);
        let waiting = AccessLines { lines, path: path.to_owned(), file: open(path).await? };
        Ok((Self { format, addresses, lines: sender, lost }, waiting))
    }

    fn write(&self, entry: &AccessEntry) {
        let line = match self.format {
            AccessFormat::Json => entry.json(self.addresses),
            AccessFormat::Common => entry.common(self.addresses),
            AccessFormat::Combined => entry.combined(self.addresses),
        };
        if self.lines.try_send(line).is_err() {
            self.lost.inc();
        }
    }
}

impl AccessLines {
    /// Writes lines until the [`AccessLog`] is dropped. Reopens the file by its name whenever
    /// `reopen` changes, for log rotation.
    pub async fn write(mut self, mut reopen: watch::Receiver<u64>) {
        loop {
            let line = tokio::select! {
                biased;
                Ok(()) = reopen.changed() => {
                    let path = self.path.display();
                    if let Err(error) = self.file.flush().await {
                        tracing::warn!(%path, %error, "the last lines of the old access log are lost");
                    }
                    match open(&self.path).await {
                        Ok(opened) => self.file = opened,
                        Err(error) => {
                            tracing::warn!(%path, %error, "cannot reopen the access log");
                        }
                    }
                    continue;
                }
                line = self.lines.recv() => line,
            };
            let Some(line) = line else { return };
            let mut written = self.file.write_all(line.as_bytes()).await;
            if self.lines.is_empty() {
                written = written.and(self.file.flush().await);
            }
            if let Err(error) = written {
                tracing::warn!(%error, "the access log could not be written");
            }
        }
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
    pub(crate) status: StatusCode,
    /// The whole `Cache-Status`, including this cache's part.
    pub(crate) cache: String,
    pub(crate) tier: &'static str,
    pub(crate) request_id: Option<HeaderValue>,
    pub(crate) first_byte_ms: f64,
    took_ms: f64,
    pub(crate) bytes: u64,
    /// Whether all announced bytes were handed over.
    pub(crate) whole: bool,
}

impl AccessEntry {
    fn json(&self, addresses: AccessAddresses) -> String {
        let line = json!({
            "time_ms": self.at_ms,
            "client": format_client_address(self.client, addresses),
            "method": self.method.as_str(),
            "host": self.host,
            "target": self.target,
            "version": format!("{:?}", self.version),
            "status": self.status.as_u16(),
            "bytes": self.bytes,
            "whole": self.whole,
            "cache": redact_quoted(&self.cache, &[]),
            "tier": self.tier,
            "request_id": self.request_id.as_ref().and_then(|id| id.to_str().ok()),
            "first_byte_ms": self.first_byte_ms,
            "took_ms": self.took_ms,
        });
        format!("{line}\n")
    }

    fn common(&self, addresses: AccessAddresses) -> String {
        let client =
            format_client_address(self.client, addresses).unwrap_or_else(|| "-".to_owned());
        // "Sun, 06 Nov 1994 08:49:37 GMT" as "06/Nov/1994:08:49:37 +0000".
        let date = date::format(self.at_ms);
        let words: Vec<&str> = date.split(' ').collect();
        let [_, day, month, year, time, _] = words[..] else { return String::new() };
        let (method, target) = (self.method.as_str(), escaped(&self.target));
        let (version, status, bytes) = (self.version, self.status.as_u16(), self.bytes);
        format!(
            "{client} - - [{day}/{month}/{year}:{time} +0000] \
             \"{method} {target} {version:?}\" {status} {bytes}\n"
        )
    }

    fn combined(&self, addresses: AccessAddresses) -> String {
        let [referer, user_agent] =
            [&self.referer, &self.user_agent].map(|value| escaped(value.as_deref().unwrap_or("-")));
        format!("{} \"{referer}\" \"{user_agent}\"\n", self.common(addresses).trim_end())
    }
}

fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'"' | b'\\' => format!("\\x{byte:02x}"),
        b' '..=b'~' => char::from(byte).into(),
        _ => format!("\\x{byte:02x}"),
    };
    text.bytes().map(escape).collect()
}

fn format_client_address(client: Option<IpAddr>, addresses: AccessAddresses) -> Option<String> {
    let shown = match (addresses, client?.to_canonical()) {
        (AccessAddresses::None, _) => return None,
        (AccessAddresses::Full, client) => client,
        (AccessAddresses::Truncated, IpAddr::V4(v4)) => {
            IpAddr::V4((u32::from(v4) & 0xffff_ff00).into())
        }
        (AccessAddresses::Truncated, IpAddr::V6(v6)) => {
            IpAddr::V6((u128::from(v6) & (u128::MAX << 80)).into())
        }
    };
    Some(shown.to_string())
}

/// An entry that is written when it is dropped, whatever happened to the response until then.
pub(crate) struct PendingAccessEntry {
    pub(crate) entry: AccessEntry,
    log: Arc<AccessLog>,
    start: Instant,
}

impl PendingAccessEntry {
    /// Captures the logged fields of a request before it is validated.
    pub(crate) fn new<B>(
        log: &Arc<AccessLog>,
        start: Instant,
        request: &Request<B>,
        mark: &RawTargetMark,
        client: Option<IpAddr>,
    ) -> Self {
        let uri = request.uri();
        let host = request.headers().get(HOST).map(|host| String::from_utf8_lossy(host.as_bytes()));
        let named = uri.authority().map(|authority| authority.as_str().into()).or(host);
        let target = uri.path_and_query().map_or("", |target| target.as_str());
        let read_header = |name: HeaderName| {
            let headers = (log.format == AccessFormat::Combined).then_some(request.headers())?;
            let value = headers.get(name).filter(|value| value.len() <= HEADER_BYTES_MAX)?;
            Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let entry = AccessEntry {
            at_ms: clock::wall_ms(),
            client,
            method: request.method().clone(),
            host: redact_authority(&named.unwrap_or_default()).into_owned(),
            target: redact_target(&mark.decode(target), &[]),
            version: request.version(),
            referer: read_header(REFERER).map(|url| redact_target(&url, &[])),
            user_agent: read_header(USER_AGENT),
            status: StatusCode::OK,
            cache: String::new(),
            tier: "",
            request_id: None,
            first_byte_ms: 0.0,
            took_ms: 0.0,
            bytes: 0,
            whole: false,
        };
        Self { entry, log: Arc::clone(log), start }
    }

    /// Applies what depends on sites: the client's address behind trusted proxies, and the
    /// parameters that the sites of the request and of its `Referer` list as credentials.
    pub(crate) fn apply_sites(&mut self, sites: &Sites, headers: &HeaderMap) {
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
        self.log.write(&self.entry);
    }
}

/// Converts a duration to milliseconds with microsecond precision.
pub(crate) fn millis(took: Duration) -> f64 {
    (took.as_secs_f64() * 1e6).round() / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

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
            cache: "shoal; hit".into(),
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
        let line = entry("/a?b=\"c\"\\\n", "192.0.2.77").common(AccessAddresses::Truncated);
        assert_eq!(
            line,
            "192.0.2.0 - - [06/Nov/1994:08:49:37 +0000] \
             \"GET /a?b=\\x22c\\x22\\x5c\\x0a HTTP/1.1\" 200 10\n"
        );
    }

    #[test]
    fn combined_format_adds_referer_and_user_agent() {
        assert_eq!(
            entry("/a", "192.0.2.77").combined(AccessAddresses::Full),
            "192.0.2.77 - - [06/Nov/1994:08:49:37 +0000] \
             \"GET /a HTTP/1.1\" 200 10 \"-\" \"b \\x22c\\x22\"\n"
        );
    }

    #[test]
    fn json_format_is_one_object_per_line() {
        let line = entry("/a\"\n", "192.0.2.77").json(AccessAddresses::Full);
        assert_eq!(line.matches('\n').count(), 1);
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!((&read["client"], &read["target"]), (&json!("192.0.2.77"), &json!("/a\"\n")));
        assert_eq!(read["request_id"], json!("a-1"));
        assert_eq!((&read["status"], &read["tier"]), (&json!(200), &json!("memory")));
    }

    #[tokio::test]
    async fn client_secrets_are_redacted() {
        let folder = tempfile::tempdir().unwrap();
        let (path, mark) = (folder.path().join("access.log"), RawTargetMark::generate(|_| Ok(())));
        for format in [AccessFormat::Json, AccessFormat::Common, AccessFormat::Combined] {
            let lost = IntCounter::new("lost", "lost").unwrap();
            let opened = AccessLog::open(&path, (format, AccessAddresses::None), lost).await;
            let (log, mut lines) = opened.map(|(log, lines)| (Arc::new(log), lines)).unwrap();
            for (target, host) in [
                ("http://me:hunter2@a.test/file", "a.test"),
                ("/file", "me:hunter2@a.test"),
                ("/file;jsessionid=hunter2?jwt=hunter2&next=http://me:hunter2@b.test", "a.test"),
            ] {
                let request = Request::get(target).header(HOST, host);
                let request = request.header("referer", "http://me:hunter2@b.test").body(());
                let mut pending = PendingAccessEntry::new(
                    &log,
                    clock::monotonic(),
                    &request.unwrap(),
                    &mark,
                    None,
                );
                pending.entry.cache = "cdn; key=\"/file?code=hunter2\"".to_owned();
                drop(pending);
                let line = lines.lines.recv().await.unwrap();
                assert!(line.contains("/file") && !line.contains("hunter2"), "{line}");
            }
        }
    }

    #[test]
    fn addresses_are_truncated_to_their_networks() {
        let format = |client: &str, addresses| {
            format_client_address(Some(client.parse().unwrap()), addresses)
        };
        let truncated = |client| format(client, AccessAddresses::Truncated).unwrap();
        assert_eq!(truncated("192.0.2.77"), "192.0.2.0");
        assert_eq!(truncated("::ffff:192.0.2.77"), "192.0.2.0");
        assert_eq!(truncated("2001:db8:1:2:3::4"), "2001:db8:1::");
        assert_eq!(format("192.0.2.77", AccessAddresses::None), None);
        assert_eq!(format("192.0.2.77", AccessAddresses::Full).as_deref(), Some("192.0.2.77"));
        assert_eq!(format_client_address(None, AccessAddresses::Full), None);
    }

    #[tokio::test]
    async fn lines_reach_the_file_and_requests_never_wait() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        let lost = IntCounter::new("lost", "lost").unwrap();
        let options = (AccessFormat::Common, AccessAddresses::Truncated);
        let (log, lines) = AccessLog::open(&path, options, lost.clone()).await.unwrap();
        for _ in 0..LINES_MAX + 5 {
            log.write(&entry("/", "192.0.2.1"));
        }
        assert_eq!(lost.get(), 5);
        drop(log);
        lines.write(watch::channel(0).1).await;
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), LINES_MAX);
    }
}
