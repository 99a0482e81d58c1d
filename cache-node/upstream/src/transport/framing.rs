//! PURE. Scans HTTP/1.1 response heads for the malformed header lines that hyper drops. Most are
//! harmless, but a malformed line about the body length is not: another parser could see the body
//! end elsewhere. The same holds for a `Content-Length` beside `Transfer-Encoding`, which hyper drops too.
//!
//! A head begins with the first byte received after a request line was written. If an upload's body
//! looks like a request line, the worst result is that the response to that upload is rejected.

/// Number of leading bytes inspected per line: enough for a header name and anything before it.
const START_BYTES_MAX: usize = 64;
/// The headers that say how long a body is.
const FRAMING: [&[u8]; 2] = [b"content-length", b"transfer-encoding"];

/// Scans the response heads of one connection.
#[derive(Debug, Default)]
pub(crate) struct FramingScanner {
    stage: ScanStage,
    /// The current line's first bytes.
    start: Vec<u8>,
    /// The current line has a character that no header line may have.
    has_control: bool,
    /// The line before was about framing.
    after_framing: bool,
    /// Which of [`FRAMING`] the current head has had.
    seen: [bool; 2],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ScanStage {
    /// Outside a response head.
    #[default]
    Body,
    StatusLine,
    Headers {
        interim: bool,
    },
    /// The connection has switched to another protocol.
    Switched,
}

impl FramingScanner {
    /// Observes bytes that were written in one piece.
    pub(crate) fn on_write(&mut self, bytes: &[u8]) {
        if self.stage != ScanStage::Body {
            return;
        }
        let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
        if line.ends_with(b" HTTP/1.1\r") {
            self.stage = ScanStage::StatusLine;
        }
    }

    /// Observes received bytes; returns whether they contain malformed or conflicting framing headers.
    pub(crate) fn on_read(&mut self, bytes: &[u8]) -> bool {
        let mut is_bad = false;
        for byte in bytes {
            match (self.stage, byte) {
                (ScanStage::Body | ScanStage::Switched, _) => break,
                (_, b'\n') => {
                    is_bad |= self.end_line();
                    self.start.clear();
                }
                (_, b'\r') => {}
                (_, byte) => {
                    self.has_control |= byte.is_ascii_control() && *byte != b'\t';
                    if self.start.len() < START_BYTES_MAX {
                        self.start.push(*byte);
                    }
                }
            }
        }
        is_bad
    }

    fn end_line(&mut self) -> bool {
        let line = &self.start;
        let has_control = std::mem::take(&mut self.has_control);
        match self.stage {
            ScanStage::StatusLine if !line.is_empty() => {
                let status = line.get(9..12).unwrap_or_default();
                self.stage = match status {
                    b"101" => ScanStage::Switched,
                    _ => ScanStage::Headers { interim: status.starts_with(b"1") },
                };
                false
            }
            ScanStage::Headers { interim } if line.is_empty() => {
                self.after_framing = false;
                self.stage = if interim { ScanStage::StatusLine } else { ScanStage::Body };
                std::mem::take(&mut self.seen) == [true, true]
            }
            ScanStage::Headers { .. } => {
                let about = is_about_framing(line);
                let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
                for (seen, framing) in self.seen.iter_mut().zip(FRAMING) {
                    *seen |= name.eq_ignore_ascii_case(framing);
                }
                let folded = line.starts_with(b" ") || line.starts_with(b"\t");
                let is_bad =
                    folded && self.after_framing || about && (has_control || !has_valid_name(line));
                self.after_framing = about || folded && self.after_framing;
                is_bad
            }
            _ => false,
        }
    }
}

/// Whether a line could be read as a framing header, ignoring stray characters before, within or
/// after the name.
fn is_about_framing(line: &[u8]) -> bool {
    let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
    if has_valid_name(line) {
        return FRAMING.iter().any(|framing| name.eq_ignore_ascii_case(framing));
    }
    let plain = name.iter().filter(|byte| byte.is_ascii_alphanumeric() || **byte == b'-');
    let plain: Vec<u8> = plain.map(u8::to_ascii_lowercase).collect();
    FRAMING.iter().any(|framing| plain.starts_with(framing))
}

/// Whether a line begins with a token (RFC 9110 section 5.6.2) and a colon.
fn has_valid_name(line: &[u8]) -> bool {
    let Some(end) = line.iter().position(|byte| *byte == b':') else {
        // Longer than any name that matters here.
        return line.len() == START_BYTES_MAX && line.iter().all(is_token);
    };
    end > 0 && line[..end].iter().all(is_token)
}

fn is_token(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";

    /// Whether a response is refused, however its bytes are split.
    fn refused(response: &str) -> bool {
        let found = [1, 3, response.len()].map(|piece| {
            let mut watch = FramingScanner::default();
            watch.on_write(REQUEST);
            response.as_bytes().chunks(piece).fold(false, |bad, bytes| bad | watch.on_read(bytes))
        });
        assert!(found.iter().all(|other| *other == found[0]), "{response}");
        found[0]
    }

    #[test]
    fn malformed_lines_matter_only_where_they_are_about_framing() {
        for (line, expected) in [
            ("Content-Length: 5", false),
            ("content-length:5", false),
            ("Content-Length : 5", true),
            ("Content-Length\t: 5", true),
            (" Content-Length: 5", true),
            ("Content-Length 5", true),
            ("Content-Length: 5\u{1}", true),
            ("\u{1}Content-Length: 5", true),
            ("Transfer-Encoding : chunked", true),
            ("Transfer-Encoding: chunked\r\n\tgzip", true),
            ("Content-Length: 5\r\n 0", true),
            ("Content-Length: 5\r\nX: 1\r\n folded", false),
            ("Content-Length: 5\r\nX: 1\r\ntransfer-encoding: chunked", true),
            ("Content-Length-Limit: 5", false),
            ("X-Content-Length : 5", false),
            ("X Y: 1", false),
            ("no colon", false),
            ("X: \u{1}", false),
        ] {
            let response = format!("HTTP/1.1 200 OK\r\n{line}\r\nX: 1\r\n\r\nhello");
            assert_eq!(refused(&response), expected, "{line:?}");
        }
    }

    #[test]
    fn only_heads_are_watched() {
        const LOOKS_BAD: &str = "Content-Length : 5\r\n";
        assert!(!refused(&format!("HTTP/1.1 200 OK\r\nX: 1\r\n\r\n{LOOKS_BAD}")));
        assert!(!refused(&format!("HTTP/1.1 101 Switching\r\nX: 1\r\n\r\n{LOOKS_BAD}")));
        let second = "HTTP/1.1 103 Early\r\nX: 1\r\n\r\nHTTP/1.1 200 OK\r\n";
        assert!(refused(&format!("{second}{LOOKS_BAD}\r\n")));
        let mut watch = FramingScanner::default();
        watch.on_write(b"a body");
        assert!(!watch.on_read(format!("HTTP/1.1 200 OK\r\n{LOOKS_BAD}").as_bytes()));
        // The next request on the same connection.
        watch.on_write(REQUEST);
        assert!(!watch.on_read(b"HTTP/1.1 200 OK\r\n\r\n"));
        watch.on_write(REQUEST);
        assert!(watch.on_read(format!("HTTP/1.1 200 OK\r\n{LOOKS_BAD}").as_bytes()));
    }
}
