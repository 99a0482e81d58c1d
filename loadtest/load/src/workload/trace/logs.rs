//! Access logs as traces (PURE): Common Log Format, Combined Log Format, and JSON lines such as
//! Shoal's.
//!
//! Only successful requests for content are used; other methods, errors and redirects are skipped.

use serde_json::Value;

use super::time::{TimestampUnit, parse_date_s};

/// Recognized keys of JSON logs; the first one that is present is used.
const HOSTS: &str = "host http_host server_name vhost";
const TARGETS: &str = "target request_uri uri url path request";
const SIZES: &str = "bytes body_bytes_sent size bytes_sent";
const TIMESTAMPS: &str = "time_ms time timestamp ts time_iso8601 msec time_local";
/// Statuses of responses that carry or revalidate an object's content.
const STATUSES: [u16; 4] = [200, 203, 206, 304];

/// A line of a log.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct TraceLogLine {
    pub(super) id: String,
    /// Bytes that were sent, which may be fewer than the object has.
    pub(super) bytes: u64,
    pub(super) at_s: Option<f64>,
    /// Whether it is a successful request for content.
    pub(super) is_content: bool,
}

/// The formats of logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TraceLogFormat {
    Common,
    Json,
}

impl TraceLogFormat {
    /// Detects the format of a line; `None` if it is not a log line.
    pub(super) fn detect(line: &[u8]) -> Option<Self> {
        [Self::Json, Self::Common].into_iter().find(|format| format.read(line).is_some())
    }

    /// Reads a line.
    pub(super) fn read(self, line: &[u8]) -> Option<TraceLogLine> {
        match self {
            Self::Common => parse_common(&String::from_utf8_lossy(line)),
            Self::Json => parse_json(serde_json::from_slice(line).ok()?),
        }
    }
}

/// `CLIENT - USER [DATE] "GET /PATH HTTP/1.1" STATUS BYTES`, with anything before and after. Apache's
/// `vhost_combined` and `vhost_common` have the host before the client.
fn parse_common(line: &str) -> Option<TraceLogLine> {
    let (before, rest) = line.split_once('[')?;
    let (date, rest) = rest.split_once(']')?;
    let at_s = Some(parse_date_s(date)?);
    let quoted = rest.trim_start().strip_prefix('"')?;
    let mut escaped = false;
    let end = quoted.find(|c| {
        let ends = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        ends
    })?;
    let mut words = quoted[end + 1..].split_whitespace();
    let status: u16 = words.next()?.parse().ok()?;
    let bytes = match words.next()? {
        "-" => 0,
        bytes => bytes.parse().ok()?,
    };
    let mut request = quoted[..end].split(' ');
    let (method, target) = (request.next()?, request.next().unwrap_or_default());
    let id = format!("{}{target}", virtual_host(before).unwrap_or_default());
    Some(TraceLogLine { id, bytes, at_s, is_content: is_content_request(method, target, status) })
}

/// The host in `HOST[:PORT] CLIENT - USER`, without its port. A proxy's address or a syslog prefix
/// may appear in the same position.
fn virtual_host(before_date: &str) -> Option<String> {
    let first = before_date.split_whitespace().nth_back(3)?;
    let port = first.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = port.map_or(first, |(host, _)| host);
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        && host.bytes().any(|byte| byte.is_ascii_alphabetic());
    is_name.then(|| host.to_ascii_lowercase())
}

fn parse_json(line: Value) -> Option<TraceLogLine> {
    let find = |keys: &'static str| keys.split(' ').find_map(|key| Some((key, line.get(key)?)));
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let (_, target) = find(TARGETS)?;
    let target = text(target);
    // Some logs have the whole request line.
    let mut words = target.split(' ');
    let (first, second) = (words.next()?, words.next());
    let named = line.get("method").or_else(|| line.get("request_method")).map(text);
    let method = named.or_else(|| second.map(|_| first.to_owned()));
    let target = second.unwrap_or(first);
    let bytes = text(find(SIZES)?.1).parse().ok()?;
    let status = line.get("status").and_then(|status| text(status).parse().ok()).unwrap_or(200);
    let host = find(HOSTS).map_or(String::new(), |(_, host)| text(host));
    let at_s = find(TIMESTAMPS).and_then(|(key, value)| {
        let value = text(value);
        TimestampUnit::detect(key, &value)?.seconds(&value)
    });
    let is_content = is_content_request(method.as_deref().unwrap_or("GET"), target, status);
    Some(TraceLogLine { id: format!("{host}{target}"), bytes, at_s, is_content })
}

fn is_content_request(method: &str, target: &str, status: u16) -> bool {
    method == "GET" && !target.is_empty() && STATUSES.contains(&status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_of_web_servers_are_read() {
        let at = 1_798_084_800.0;
        let common = "192.0.2.0 - - [24/Dec/2026:04:00:00 +0000] \"GET /a?b=1 HTTP/1.1\" 200 1000";
        let combined = format!("{common} \"https://a.test/\" \"Mozilla/5.0 (X11) \\\"x\\\"\"");
        let shoal_json = r#"{"time_ms":1798084800000,"client":null,"method":"GET","host":"a.test",
            "target":"/a?b=1","version":"HTTP/1.1","status":200,"bytes":1000,"whole":true}"#;
        let nginx = r#"{"time_iso8601":"2026-12-24T04:00:00+00:00","request":"GET /a?b=1 HTTP/2.0",
            "status":"200","body_bytes_sent":"1000"}"#;
        for (line, format, id) in [
            (common, TraceLogFormat::Common, "/a?b=1"),
            (&combined, TraceLogFormat::Common, "/a?b=1"),
            (&format!("a.test:443 {common}"), TraceLogFormat::Common, "a.test/a?b=1"),
            (&format!("A.test {common}"), TraceLogFormat::Common, "a.test/a?b=1"),
            (&format!("192.0.2.7, {common}"), TraceLogFormat::Common, "/a?b=1"),
            (&format!("Dec 24 04:00:00 web nginx: {common}"), TraceLogFormat::Common, "/a?b=1"),
            (shoal_json, TraceLogFormat::Json, "a.test/a?b=1"),
            (nginx, TraceLogFormat::Json, "/a?b=1"),
        ] {
            assert_eq!(TraceLogFormat::detect(line.as_bytes()), Some(format), "{line}");
            let entry =
                TraceLogLine { id: id.to_owned(), bytes: 1000, at_s: Some(at), is_content: true };
            assert_eq!(format.read(line.as_bytes()), Some(entry), "{line}");
        }
        for other in ["a,10", "id,size", "{", "{\"a\":1}", "[x] \"GET / HTTP/1.1\" 200 1", ""] {
            assert_eq!(TraceLogFormat::detect(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn only_requests_for_content_count() {
        for (request, status, is_content) in [
            ("GET /a HTTP/1.1", "200 10", true),
            ("GET /a HTTP/1.1", "206 10", true),
            ("GET /a HTTP/1.1", "304 -", true),
            ("HEAD /a HTTP/1.1", "200 0", false),
            ("POST /a HTTP/1.1", "200 10", false),
            ("GET /a HTTP/1.1", "404 10", false),
            ("GET /a HTTP/1.1", "302 0", false),
            ("-", "400 0", false),
            ("\\x16\\x03\\x01", "400 0", false),
        ] {
            let line = format!("::1 - - [24/Dec/2026:04:00:00 +0000] \"{request}\" {status}");
            let entry = TraceLogFormat::Common.read(line.as_bytes()).unwrap();
            assert_eq!(entry.is_content, is_content, "{line}");
        }
    }
}
