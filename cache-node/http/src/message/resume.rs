//! Continues an interrupted transfer from an origin (RFC 9110 sections 13.1.5 and 14.2): what to
//! request, and whether the response continues the same version.
//!
//! Invariant: only an object with a strong validator, or with a digest in its URL, is resumed with a
//! range request. Otherwise the whole body is requested again and compared with the received chunks.

use std::ops::Range;
use std::time::Duration;

use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, ETAG, IF_RANGE, LAST_MODIFIED, RANGE,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use shoal_proto::ObjectHead;

use super::{hop, range};

/// Most consecutive requests without progress before the transfer is abandoned.
const STALLED_REQUESTS_MAX: u32 = 4;
/// Most requests for the rest of one body.
const REQUESTS_MAX: u32 = 16;
/// Pause before the second request without progress, in milliseconds; quadruples with each further
/// one.
const PAUSE_MS: u64 = 100;
/// A body without readers is completed if at most this many bytes are missing.
const FINISH_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// A long body without readers is completed if the missing bytes are at most its length divided by
/// this number.
const FINISH_SHARE: u64 = 10;

/// Limits the requests for the rest of an interrupted body.
#[derive(Debug, Default)]
pub struct ResumeAttempts {
    stalled_requests: u32,
    requests: u32,
}

impl ResumeAttempts {
    /// The pause before the next request; `None` if the transfer must be abandoned. `progressed`
    /// tells whether bytes were received since the last request.
    pub fn next_delay(&mut self, progressed: bool) -> Option<Duration> {
        self.stalled_requests = if progressed { 0 } else { self.stalled_requests };
        if self.stalled_requests == STALLED_REQUESTS_MAX || self.requests == REQUESTS_MAX {
            return None;
        }
        let pause_ms = match self.stalled_requests {
            0 => 0,
            fruitless => PAUSE_MS << (2 * (fruitless - 1)),
        };
        self.stalled_requests += 1;
        self.requests += 1;
        Some(Duration::from_millis(pause_ms))
    }
}

/// Whether a body without readers should be completed: little of it is missing or, if its length is
/// unknown, little was received.
pub fn is_nearly_complete(received: u64, length: Option<u64>) -> bool {
    let Some(length) = length else { return received < FINISH_BYTES_MAX };
    length.saturating_sub(received) <= FINISH_BYTES_MAX.max(length / FINISH_SHARE)
}

/// Whether a status reports a temporary failure, which says nothing about the content.
pub fn is_transient(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status.as_u16(), 408 | 425 | 429)
}

/// Where a response continues the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuation {
    /// At the requested offset.
    AtOffset,
    /// At the beginning; the bytes received before must be compared.
    FromStart,
    /// The response does not continue the object: it is an error or another version.
    Mismatch,
}

/// The headers that request the bytes `span` of an object. Empty if that is the whole object, or if
/// the object has no strong validator or no known length.
pub fn headers(head: &ObjectHead, span: &Range<u64>) -> HeaderMap {
    let Some(tag) = strong_tag(head) else { return HeaderMap::new() };
    let mut headers = range_header(head, span);
    if !headers.is_empty() {
        headers.insert(IF_RANGE, tag);
    }
    headers
}

/// Like [`headers`], but without a validator, for content that is verified against the digest in
/// its URL.
pub fn range_header(head: &ObjectHead, span: &Range<u64>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let Some(length) = head.length else { return headers };
    if (span.start == 0 && span.end >= length) || span.is_empty() {
        return headers;
    }
    let last = if span.end >= length { String::new() } else { (span.end - 1).to_string() };
    hop::set(&mut headers, RANGE, format!("bytes={}-{last}", span.start));
    // The request is a client's, and an origin might compress the rest of a plain body for it.
    if head.header("content-encoding").is_none() {
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    }
    headers
}

/// The status, the headers and the body length of a response, if known.
pub type ResponseHead<'a> = (StatusCode, &'a HeaderMap, Option<u64>);

/// Checks whether the response to a request for `span` continues the object.
pub fn check_continuation(
    head: &ObjectHead,
    span: &Range<u64>,
    (status, headers, length): ResponseHead<'_>,
) -> Continuation {
    let same = |name: http::HeaderName| {
        let stored_value = head.header(name.as_str()).map(|value| value.as_ref());
        stored_value == headers.get(&name).map(HeaderValue::as_bytes)
    };
    // RFC 9110 section 15.3.7: a partial response may omit its encoding and, after `If-Range`,
    // `Last-Modified`. A strong entity-tag identifies the bytes without them.
    let undated = strong_tag(head).is_some() && !headers.contains_key(LAST_MODIFIED);
    let is_partial =
        status == StatusCode::PARTIAL_CONTENT && !headers.contains_key(CONTENT_ENCODING);
    let same_version = same(ETAG) && (same(LAST_MODIFIED) || undated);
    if !same_version || !(is_partial || same(CONTENT_ENCODING)) {
        return Continuation::Mismatch;
    }
    match (status, head.length) {
        (StatusCode::PARTIAL_CONTENT, Some(whole)) => {
            let content_range = headers.get(CONTENT_RANGE).map(HeaderValue::as_bytes);
            let rest = span.start..span.end.min(whole);
            let length_fits = range::body_fits(headers, length, &rest);
            if range::matches_request(content_range, &rest, whole) && length_fits {
                Continuation::AtOffset
            } else {
                Continuation::Mismatch
            }
        }
        (status, then) if status.as_u16() == head.status && length == then => {
            Continuation::FromStart
        }
        _ => Continuation::Mismatch,
    }
}

/// Whether a complete response has the same bytes as the object (RFC 9110 section 8.8.1).
pub fn same_version(head: &ObjectHead, response: ResponseHead<'_>) -> bool {
    strong_tag(head).is_some()
        && check_continuation(head, &(0..u64::MAX), response) == Continuation::FromStart
}

/// The object's entity-tag, if it is a strong validator.
pub fn strong_tag(head: &ObjectHead) -> Option<HeaderValue> {
    let tag = head.header("etag").filter(|tag| tag.starts_with(b"\""))?;
    HeaderValue::from_maybe_shared(tag.clone()).ok()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use shoal_proto::{Freshness, Header, Labels, ObjectKey};

    use super::*;

    fn head(tag: &'static str) -> ObjectHead {
        ObjectHead {
            key: ObjectKey::new([0; 32]),
            site: "docs".into(),
            status: 200,
            headers: vec![Header {
                name: "etag".into(),
                value: Bytes::from_static(tag.as_bytes()),
            }],
            length: Some(1000),
            chunk_size: 256 * 1024,
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        }
    }

    fn response_headers(tag: &'static str, range: Option<&'static str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(ETAG, HeaderValue::from_static(tag));
        headers.extend(range.map(|range| (CONTENT_RANGE, HeaderValue::from_static(range))));
        headers
    }

    #[test]
    fn resume_attempts_back_off_and_are_limited() {
        let mut attempts = ResumeAttempts::default();
        let pauses: Vec<_> = std::iter::from_fn(|| attempts.next_delay(false)).collect();
        assert_eq!(pauses, [0, 100, 400, 1600].map(Duration::from_millis));
        assert_eq!(attempts.next_delay(true), Some(Duration::ZERO), "progress resets the delay");
        let mut attempts = ResumeAttempts::default();
        let all = std::iter::from_fn(|| attempts.next_delay(true)).count();
        assert_eq!(all, REQUESTS_MAX as usize, "an origin that breaks off again and again");
    }

    #[test]
    fn a_body_without_readers_is_finished_when_little_is_missing() {
        const MIB: u64 = 1024 * 1024;
        for (received, length, finished) in [
            (0, Some(4 * MIB), true),
            (0, Some(4 * MIB + 1), false),
            (MIB, Some(5 * MIB), true),
            (900 * MIB, Some(1000 * MIB), true),
            (899 * MIB, Some(1000 * MIB), false),
            (4 * MIB - 1, None, true),
            (4 * MIB, None, false),
        ] {
            assert_eq!(is_nearly_complete(received, length), finished, "{received} of {length:?}");
        }
    }

    #[test]
    fn a_partial_response_need_not_repeat_last_modified() {
        let modified = "Tue, 01 Dec 2026 10:00:00 GMT";
        let mut whole = head("\"1\"");
        whole.headers.push(Header { name: "last-modified".into(), value: modified.into() });
        let mut headers = response_headers("\"1\"", Some("bytes 400-999/1000"));
        let check = |headers: &HeaderMap| {
            check_continuation(
                &whole,
                &(400..1000),
                (StatusCode::PARTIAL_CONTENT, headers, Some(600)),
            )
        };
        assert_eq!(check(&headers), Continuation::AtOffset);
        headers.insert(LAST_MODIFIED, HeaderValue::from_static(modified));
        assert_eq!(check(&headers), Continuation::AtOffset);
        let other = HeaderValue::from_static("Tue, 01 Dec 2026 10:00:01 GMT");
        headers.insert(LAST_MODIFIED, other);
        assert_eq!(check(&headers), Continuation::Mismatch, "another version under the same tag");
    }

    #[test]
    fn range_is_requested_only_with_a_strong_etag() {
        let request = headers(&head("\"1\""), &(400..1000));
        assert_eq!(request[RANGE], "bytes=400-");
        assert_eq!(request[IF_RANGE], "\"1\"");
        assert!(headers(&head("W/\"1\""), &(400..1000)).is_empty());
        assert!(headers(&head("\"1\""), &(0..1000)).is_empty());
        assert_eq!(headers(&head("\"1\""), &(0..256))[RANGE], "bytes=0-255");
        assert_eq!(headers(&head("\"1\""), &(256..512))[RANGE], "bytes=256-511");
        assert!(headers(&ObjectHead { length: None, ..head("\"1\"") }, &(400..1000)).is_empty());
    }

    #[test]
    fn continuation_needs_the_exact_range_of_the_same_version() {
        let check = |status, tag, range, length| {
            check_continuation(
                &head("\"1\""),
                &(400..1000),
                (status, &response_headers(tag, range), length),
            )
        };
        let partial = StatusCode::PARTIAL_CONTENT;
        let rest = Some("bytes 400-999/1000");
        assert_eq!(check(partial, "\"1\"", rest, Some(600)), Continuation::AtOffset);
        assert_eq!(check(partial, "\"2\"", rest, Some(600)), Continuation::Mismatch);
        assert_eq!(check(partial, "\"1\"", rest, Some(599)), Continuation::Mismatch);
        assert_eq!(
            check(partial, "\"1\"", Some("bytes 401-999/1000"), Some(599)),
            Continuation::Mismatch
        );
        assert_eq!(check(partial, "\"1\"", None, Some(600)), Continuation::Mismatch);
        let hole = response_headers("\"1\"", Some("bytes 400-499/1000"));
        let hole = (partial, &hole, Some(100));
        assert_eq!(check_continuation(&head("\"1\""), &(400..500), hole), Continuation::AtOffset);
        assert_eq!(check_continuation(&head("\"1\""), &(400..501), hole), Continuation::Mismatch);
        assert_eq!(check(StatusCode::OK, "\"1\"", None, Some(1000)), Continuation::FromStart);
        assert_eq!(check(StatusCode::OK, "\"1\"", None, Some(999)), Continuation::Mismatch);
        assert_eq!(check(StatusCode::NOT_FOUND, "\"1\"", None, Some(1000)), Continuation::Mismatch);
        let mut encoded = response_headers("\"1\"", rest);
        encoded.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        let encoded = (partial, &encoded, Some(600));
        assert_eq!(
            check_continuation(&head("\"1\""), &(400..1000), encoded),
            Continuation::Mismatch
        );
    }
}
