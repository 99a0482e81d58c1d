//! PURE. Parses the head of a plain `GET`, and refuses every other one.

use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, HOST, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_base::trace;
use shoal_http::byte_set::ByteSet;
use shoal_http::message::chain;
use shoal_http::uri::address::is_host;

use crate::handlers::hit::CONDITIONS;
use crate::transport::head_scanner::HEADERS_MAX;

/// Headers that affect message framing or the connection, and therefore need hyper.
const FRAMING: [HeaderName; 4] = [CONTENT_LENGTH, TRANSFER_ENCODING, EXPECT, UPGRADE];

/// The header lines of a request, including the terminating empty line.
pub(super) struct ParsedHeaders {
    pub(super) text: Vec<u8>,
    pub(super) headers: HeaderMap,
    pub(super) host: String,
    /// The client's id for the request.
    pub(super) id: Option<HeaderValue>,
}

impl ParsedHeaders {
    /// Reads the lines of a plain `GET` for a whole object; `None` if they are anything else.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let mut headers = HeaderMap::new();
        let mut rest = text;
        loop {
            let end = rest.iter().position(|byte| *byte == b'\n')? + 1;
            let line = rest[..end].strip_suffix(b"\r\n")?;
            rest = &rest[end..];
            if line.is_empty() {
                break;
            }
            let colon = line.iter().position(|byte| *byte == b':')?;
            let name = HeaderName::from_bytes(&line[..colon]).ok()?;
            let value = HeaderValue::from_bytes(trimmed(&line[colon + 1..])).ok()?;
            let is_plain = if name == CONNECTION {
                value.as_bytes().eq_ignore_ascii_case(b"keep-alive")
            } else {
                !FRAMING.contains(&name) && !CONDITIONS.contains(&name)
            };
            if !is_plain || headers.len() >= HEADERS_MAX {
                return None;
            }
            headers.append(name, value);
        }
        let host = headers.get(HOST)?.to_str().ok().filter(|host| is_host(host))?.to_owned();
        // A child cluster gets another `Cache-Status` than other clients.
        if headers.get_all(HOST).iter().nth(1).is_some() || chain::is_from_child(&headers) {
            return None;
        }
        let text = text[..text.len() - rest.len()].to_vec();
        let id = trace::client_request_id(&headers);
        Some(Self { text, headers, host, id })
    }
}

/// A value without the spaces around it (RFC 9112 section 5).
fn trimmed(mut value: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] | [rest @ .., b' ' | b'\t'] = value {
        value = rest;
    }
    value
}

/// Returns the target of an HTTP/1.1 `GET` and the end of its line. Returns `None` for any other
/// line, and for targets with characters that the URI parser treats specially.
pub(super) fn find_target(read: &[u8]) -> Option<(&str, usize)> {
    let method = b"GET ";
    let version = b" HTTP/1.1\r\n";
    let rest = read.strip_prefix(method)?;
    let length = rest.iter().position(|byte| UNUSUAL.has(*byte))?;
    let (target, rest) = rest.split_at(length);
    let is_whole = target.starts_with(b"/") && rest.starts_with(version);
    let target = std::str::from_utf8(target).ok()?;
    if !is_whole {
        return None;
    }
    Some((target, method.len() + length + version.len()))
}

/// The characters that the URI parser does not accept unchanged in paths and queries.
static UNUSUAL: ByteSet = ByteSet::new(b"\"#<>\\^`{|}").with_non_graphic();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_request_lines_are_parsed() {
        for (line, target) in [
            ("GET /a?b=%22&c HTTP/1.1\r\n", Some("/a?b=%22&c")),
            ("GET / HTTP/1.1\r\n", Some("/")),
            ("GET / HTTP/1.1\n", None),
            ("GET / HTTP/1.0\r\n", None),
            ("GET  / HTTP/1.1\r\n", None),
            ("HEAD / HTTP/1.1\r\n", None),
            ("GET http://a.test/ HTTP/1.1\r\n", None),
            ("GET /a#b HTTP/1.1\r\n", None),
            ("GET /a<b HTTP/1.1\r\n", None),
            ("GET /\u{e9} HTTP/1.1\r\n", None),
            ("GET /a HTTP/1.1", None),
            ("\r\nGET / HTTP/1.1\r\n", None),
        ] {
            let found = find_target(line.as_bytes());
            assert_eq!(found, target.map(|target| (target, line.len())), "{line:?}");
        }
    }

    #[test]
    fn unusual_headers_are_left_to_hyper() {
        let read = |lines: &str| ParsedHeaders::parse(format!("{lines}\r\nGET /next").as_bytes());
        let lines = read("Host: a.test:80\r\nX-A: \t b c\t \r\nx-a:\r\nConnection: Keep-Alive\r\n");
        let lines = lines.unwrap();
        let values = lines.headers.get_all("x-a").iter().map(HeaderValue::as_bytes);
        assert_eq!(values.collect::<Vec<_>>(), [&b"b c"[..], b""]);
        assert_eq!(lines.host, "a.test:80");
        assert!(lines.text.ends_with(b"Keep-Alive\r\n\r\n"));
        for more in [
            "Host: b.test",
            "Host : b",
            "X: a\r\n folded",
            "X: a\rb",
            "X: a\0b",
            "X",
            ": a",
            "Content-Length: 0",
            "Transfer-Encoding: chunked",
            "Connection: close",
            "Connection: keep-alive, x",
            "Upgrade: websocket",
            "Expect: 100-continue",
            "Range: bytes=0-1",
            "If-None-Match: \"1\"",
        ] {
            assert!(read(&format!("Host: a.test\r\n{more}\r\n")).is_none(), "{more:?}");
        }
        assert!(read("").is_none() && read("Host: a@b\r\n").is_none());
        assert!(read(&format!("Host: a\r\n{}", "X: 1\r\n".repeat(HEADERS_MAX))).is_none());
        assert!(
            ParsedHeaders::parse(b"Host: a.test\r\nX: 1\r\n").is_none(),
            "the head is not complete"
        );
    }
}
