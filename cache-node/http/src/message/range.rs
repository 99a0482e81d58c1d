//! Evaluates `Range` headers (RFC 9110 section 14).
//!
//! Invariants: the grammar is exact; positions saturate; selected ranges lie within the body. The
//! number of ranges is bounded. Ranges that overlap, or whose gap is shorter than the head of a
//! multipart section, are merged (section 14.2), so that no byte is sent twice. If the length is
//! unknown, ranges are ignored.

use std::fmt::Display;
use std::ops::Range;

use http::HeaderMap;
use http::header::CONTENT_ENCODING;

use super::codings::codings;
use super::hop::retain;
use super::store_headers::keep_blob_md5;

/// Longest `Range` header that is evaluated, in bytes.
const RANGE_BYTES_MAX: usize = 64 * 1024;
/// Most ranges of a response. More are sent as one range that covers them all.
pub const RANGES_MAX: usize = 16;
/// Longest gap between two ranges that are merged, in bytes.
const GAP_BYTES: u64 = 80;
/// Smallest end that stands for the unknown end of a growing body.
const LIVE_END_MIN: u64 = 1_000_000_000_000;

/// Headers with digests of exactly the bytes of a message.
const DIGESTS: [&str; 2] = ["content-digest", "content-md5"];
/// The prefix of S3's checksum headers. Clients compare these checksums with the bytes they
/// receive.
const S3_CHECKSUM: &str = "x-amz-checksum-";

/// The response to a `Range` header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeSelection {
    /// The whole body, with the stored status.
    Whole,
    /// These bytes, with `206`.
    Bytes(Range<u64>),
    /// These separate ranges, in the order requested, as a multipart `206`.
    Several(Vec<Range<u64>>),
    /// `416` without a body.
    Unsatisfiable,
}

/// Evaluates `range` for a body of `length` bytes.
pub fn select(range: Option<&[u8]>, length: Option<u64>) -> RangeSelection {
    let (Some(range), Some(length)) = (range, length) else { return RangeSelection::Whole };
    let Some(specs) = parse(range) else { return RangeSelection::Whole };
    let mut wanted: Vec<Range<u64>> = Vec::new();
    for one in &specs {
        match one {
            RangeSpec::From { first, last } if *first < length => {
                let end = last.map_or(length, |last| last.saturating_add(1).min(length));
                add(&mut wanted, *first..end);
            }
            // `Content-Range` cannot describe an empty body, so it is sent whole.
            RangeSpec::Suffix(1..) | RangeSpec::From { first: 0, .. } if length == 0 => {
                return RangeSelection::Whole;
            }
            RangeSpec::Suffix(count @ 1..) => {
                add(&mut wanted, length.saturating_sub(*count)..length)
            }
            RangeSpec::From { .. } | RangeSpec::Suffix(0) => {}
        }
        if specs.len() > RANGES_MAX
            && let [one, other] = &wanted[..]
        {
            let covering = one.start.min(other.start)..one.end.max(other.end);
            add(&mut wanted, covering);
        }
    }
    if wanted.len() > 1 {
        return RangeSelection::Several(wanted);
    }
    wanted.pop().map_or(RangeSelection::Unsatisfiable, RangeSelection::Bytes)
}

/// The header's only range, if it does not count from the end of the body. An open range ends at
/// `u64::MAX`.
pub fn parse_single(range: &[u8]) -> Option<Range<u64>> {
    let [RangeSpec::From { first, last }] = parse(range)?[..] else { return None };
    Some(first..last.map_or(u64::MAX, |last| last.saturating_add(1)))
}

/// Whether a range asks for all further bytes of a growing body by a very large end (RFC 8673).
pub fn is_live(range: &Range<u64>) -> bool {
    (LIVE_END_MIN..u64::MAX).contains(&range.end)
}

/// Adds a range and merges it with those that it overlaps or nearly touches.
fn add(wanted: &mut Vec<Range<u64>>, mut new: Range<u64>) {
    let near = |a: &Range<u64>, b: &Range<u64>| {
        a.start <= b.end.saturating_add(GAP_BYTES) && b.start <= a.end.saturating_add(GAP_BYTES)
    };
    let mut insert_at = wanted.len();
    while let Some(at) = wanted.iter().position(|known| near(known, &new)) {
        let known = wanted.remove(at);
        new = known.start.min(new.start)..known.end.max(new.end);
        insert_at = at.min(insert_at);
    }
    wanted.insert(insert_at.min(wanted.len()), new);
}

enum RangeSpec {
    From { first: u64, last: Option<u64> },
    Suffix(u64),
}

/// Parses all ranges of a header, at least one; `None` if any is malformed.
fn parse(text: &[u8]) -> Option<Vec<RangeSpec>> {
    let text = std::str::from_utf8(text).ok().filter(|text| text.len() <= RANGE_BYTES_MAX)?;
    let (unit, set) = text.split_once('=')?;
    if !unit.eq_ignore_ascii_case("bytes") {
        return None;
    }
    let blank = |c| matches!(c, ' ' | '\t');
    let members = set.split(',').map(|member| member.trim_matches(blank));
    let specs: Option<Vec<_>> =
        members.filter(|member| !member.is_empty()).map(parse_one).collect();
    specs.filter(|asked| !asked.is_empty())
}

fn parse_one(text: &str) -> Option<RangeSpec> {
    let (first, last) = text.split_once('-')?;
    if first.is_empty() {
        return Some(RangeSpec::Suffix(position(last)?));
    }
    let first = position(first)?;
    let last = if last.is_empty() { None } else { Some(position(last)?) };
    // Invalid by RFC 9110 section 14.1.1.
    if last.is_some_and(|last| last < first) {
        return None;
    }
    Some(RangeSpec::From { first, last })
}

fn position(digits: &str) -> Option<u64> {
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(digits.parse().unwrap_or(u64::MAX))
}

/// Formats the `Content-Range` of a `206`; `range` must not be empty.
pub fn content_range(range: &Range<u64>, length: impl Display) -> String {
    format!("bytes {}-{}/{length}", range.start, range.end.saturating_sub(1))
}

/// Formats the `Content-Range` of a `416`.
pub fn unsatisfied(length: u64) -> String {
    format!("bytes */{length}")
}

/// Parses a `Content-Range` into the range and the length of the whole body; `None` if either is
/// unknown or invalid.
pub fn parse_content_range(value: &[u8]) -> Option<(Range<u64>, u64)> {
    let (unit, rest) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    let (span, complete) = rest.split_once('/')?;
    let (first, last) = span.split_once('-')?;
    let start = position(first)?;
    let length = position(complete)?;
    let end = position(last)?.checked_add(1)?;
    let valid = unit.eq_ignore_ascii_case("bytes") && start < end && end <= length;
    valid.then_some((start..end, length))
}

/// Whether an origin's `Content-Range` is exactly the requested range of a body of `length` bytes.
/// A looser check could store wrong bytes.
pub fn matches_request(content_range: Option<&[u8]>, requested: &Range<u64>, length: u64) -> bool {
    let received = content_range.and_then(parse_content_range);
    received.is_some_and(|(range, whole)| range == *requested && whole == length)
}

/// Whether the body of a `206` can be the bytes `range` of the object. Caddy compresses a
/// plain range while they send it, so a compressed body counts only if its `length` is stated.
pub fn body_fits(headers: &HeaderMap, length: Option<u64>, range: &Range<u64>) -> bool {
    let mut lines = headers.get_all(CONTENT_ENCODING).iter();
    match length {
        Some(length) => length == range.end - range.start,
        None => lines.all(|line| codings(line.as_bytes()).next().is_none()),
    }
}

/// Removes the digests of the whole body from the headers of a partial response. Azure's MD5
/// moves to another header instead.
pub fn remove_digests(headers: &mut HeaderMap) {
    keep_blob_md5(headers);
    remove_message_digests(headers);
}

/// Removes the digests that are valid only for the bytes of the message that they came with.
pub(crate) fn remove_message_digests(headers: &mut HeaderMap) {
    let is_digest = |name: &str| DIGESTS.contains(&name) || name.starts_with(S3_CHECKSUM);
    retain(headers, |name| !is_digest(name.as_str()));
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    #[test]
    fn a_part_has_no_digest_of_the_whole() {
        let mut headers = HeaderMap::new();
        for name in
            ["etag", "x-amz-checksum-crc32", "x-amz-checksum-type", "content-md5", "repr-digest"]
        {
            headers.insert(HeaderName::from_static(name), "x".parse().unwrap());
        }
        remove_digests(&mut headers);
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["etag", "repr-digest"]);
    }

    #[test]
    fn one_range_is_selected_exactly() {
        for (range, length, span) in [
            ("bytes=0-0", 10, RangeSelection::Bytes(0..1)),
            ("bytes=2-5", 10, RangeSelection::Bytes(2..6)),
            ("Bytes=2-5", 10, RangeSelection::Bytes(2..6)),
            ("bytes=2-", 10, RangeSelection::Bytes(2..10)),
            ("bytes=0-", 10, RangeSelection::Bytes(0..10)),
            ("bytes=9-99999999999999999999999", 10, RangeSelection::Bytes(9..10)),
            ("bytes=-3", 10, RangeSelection::Bytes(7..10)),
            ("bytes=-30", 10, RangeSelection::Bytes(0..10)),
            ("bytes=10-", 10, RangeSelection::Unsatisfiable),
            ("bytes=10-20", 10, RangeSelection::Unsatisfiable),
            ("bytes=99999999999999999999999-", 10, RangeSelection::Unsatisfiable),
            ("bytes=-0", 10, RangeSelection::Unsatisfiable),
            ("bytes=0-", 0, RangeSelection::Whole),
            ("bytes=0-99", 0, RangeSelection::Whole),
            ("bytes=1-", 0, RangeSelection::Unsatisfiable),
            ("bytes=-5", 0, RangeSelection::Whole),
            ("bytes=0-1,", 10, RangeSelection::Bytes(0..2)),
            ("bytes= 0-1", 10, RangeSelection::Bytes(0..2)),
            // Malformed: the whole body is sent.
            ("bytes=5-2", 10, RangeSelection::Whole),
            ("bytes=0-1,5-2", 10, RangeSelection::Whole),
            ("bytes=,", 10, RangeSelection::Whole),
            ("bytes=0 -1", 10, RangeSelection::Whole),
            ("bytes=-", 10, RangeSelection::Whole),
            ("bytes=", 10, RangeSelection::Whole),
            ("bytes=a-b", 10, RangeSelection::Whole),
            ("bytes=+1-2", 10, RangeSelection::Whole),
            ("bytes=--1", 10, RangeSelection::Whole),
            ("bytes 0-1", 10, RangeSelection::Whole),
            ("seconds=0-1", 10, RangeSelection::Whole),
            ("", 10, RangeSelection::Whole),
        ] {
            assert_eq!(select(Some(range.as_bytes()), Some(length)), span, "{range} of {length}");
        }
        assert_eq!(select(None, Some(10)), RangeSelection::Whole);
        assert_eq!(select(Some(b"bytes=0-1"), None), RangeSelection::Whole, "length not known");
        let long = format!("bytes=0-{}", "0".repeat(RANGE_BYTES_MAX));
        assert_eq!(select(Some(long.as_bytes()), Some(10)), RangeSelection::Whole);
    }

    #[test]
    fn several_ranges_are_merged_only_if_they_are_close() {
        let select_range = |range: &str| select(Some(range.as_bytes()), Some(1000));
        let several = |ranges: &[Range<u64>]| RangeSelection::Several(ranges.to_vec());
        assert_eq!(select_range("bytes=0-9, 500-509 ,-10"), several(&[0..10, 500..510, 990..1000]));
        assert_eq!(
            select_range("bytes=500-509,0-9"),
            several(&[500..510, 0..10]),
            "in the order asked for"
        );
        assert_eq!(
            select_range("bytes=0-9,2000-"),
            RangeSelection::Bytes(0..10),
            "what lies beyond is left out"
        );
        assert_eq!(select_range("bytes=2000-,3000-"), RangeSelection::Unsatisfiable);
        assert_eq!(select_range("bytes=0-9,90-99"), RangeSelection::Bytes(0..100), "near");
        assert_eq!(select_range("bytes=0-9,91-99"), several(&[0..10, 91..100]), "not so near");
        assert_eq!(select_range("bytes=0-9,500-509,5-600"), RangeSelection::Bytes(0..601));
        assert_eq!(
            select_range("bytes=0-,0-,0-,0-"),
            RangeSelection::Bytes(0..1000),
            "nothing is sent twice"
        );
        let many = |count: usize| format!("bytes={}", vec!["0-1"; count].join(","));
        assert_eq!(select_range(&many(RANGES_MAX)), RangeSelection::Bytes(0..2));
        assert_eq!(select_range(&many(RANGES_MAX + 1)), RangeSelection::Bytes(0..2));
        let apart: Vec<_> = (1..=500).rev().map(|at| format!("{at}000-{at}009")).collect();
        let apart = format!("bytes={}", apart.join(","));
        assert_eq!(
            select(Some(apart.as_bytes()), Some(900_000)),
            RangeSelection::Bytes(1_000..500_010)
        );
    }

    #[test]
    fn content_range_headers_are_formatted() {
        assert_eq!(content_range(&(2..6), 10), "bytes 2-5/10");
        assert_eq!(unsatisfied(10), "bytes */10");
    }

    #[test]
    fn content_range_must_match_the_requested_range() {
        let requested = 4..10;
        assert!(matches_request(Some(b"bytes 4-9/10"), &requested, 10));
        for bad in [
            "bytes 4-8/10",
            "bytes 3-9/10",
            "bytes 4-9/11",
            "bytes 4-9/*",
            "bytes */10",
            "bytes 4-9",
            "4-9/10",
            "bytes=4-9/10",
            "bytes 4-9/10 ",
            "seconds 4-9/10",
            "bytes 4-18446744073709551615/10",
            "",
        ] {
            assert!(!matches_request(Some(bad.as_bytes()), &requested, 10), "{bad}");
        }
        assert!(!matches_request(None, &requested, 10));
    }

    proptest::proptest! {
        #[test]
        fn selected_ranges_lie_within_the_body_for_any_input(
            bytes: Vec<u8>,
            text in "(bytes=)?[0-9,= -]{0,24}",
            sets in "bytes=([0-9]{0,3}-[0-9]{0,3},){1,8}",
            length in 0u64..2000,
        ) {
            for range in [&bytes[..], text.as_bytes(), sets.as_bytes()] {
                let spans = match select(Some(range), Some(length)) {
                    RangeSelection::Bytes(span) => vec![span],
                    RangeSelection::Several(spans) => spans,
                    _ => vec![],
                };
                let sent: u64 = spans.iter().map(|span| span.end - span.start).sum();
                proptest::prop_assert!(sent <= length && spans.len() <= RANGES_MAX);
                for span in spans {
                    proptest::prop_assert!(span.start < span.end && span.end <= length);
                }
                matches_request(Some(range), &(0..1), length);
            }
        }

        #[test]
        fn content_range_round_trips(first in 0u64..1000, more in 1u64..1000, rest: u32) {
            let range = first..first + more;
            let length = range.end + u64::from(rest);
            let text = content_range(&range, length);
            proptest::prop_assert!(matches_request(Some(text.as_bytes()), &range, length));
        }
    }
}
