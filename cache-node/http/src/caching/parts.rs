//! PURE. Stores a large object in parts when the first request for it is a range request. Each part
//! is a separate object, and an outline is stored under the URL's key.
//!
//! A part's key is derived from the URL's key, the length of the whole body and its strong
//! validator, so parts of two versions never mix. A part is an ordinary object with one fill in the
//! cluster, holders, copies, purges and eviction. The *outline* contains the status and headers of
//! the whole response, and a marker header with its length.
//!
//! A signed range cannot be widened to whole parts. Its first and last bytes are stored as *cut*
//! parts, whose keys also contain their range.
//!
//! Parts exist because a manifest needs the hashes of all chunks. They are used for bodies of at
//! least 8 MiB; 10 GiB in parts take 2 MiB in the index. An object stays in parts until it is
//! stale. A cut part answers only ranges with the same bounds.
//!
//! Invariants: without a strong validator nothing is stored in parts. A response to a range request
//! is used only if it matches the request exactly. The marker header is never accepted from an
//! origin.

use std::ops::Range;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, HeaderValue, LAST_MODIFIED, RANGE};
use http::{HeaderMap, StatusCode};
use shoal_proto::limits::{CHUNK_BYTES_MAX, OBJECT_BYTES_MAX};
use shoal_proto::{Freshness, Header, ObjectHead, ObjectKey};

use crate::hash::{add_part, to_key};
use crate::message::hop::{self, PARTS_HEADER};
use crate::message::resume::{self, Continuation, ResponseHead};
use crate::message::{range, store_headers};

/// Shortest body that is stored in parts, in bytes; shorter ones are filled as a whole.
pub const PARTS_FROM_BYTES: u64 = 8 * 1024 * 1024;
/// Length of every part except the last, in bytes: one chunk of the largest size, so that a range
/// request transfers only the chunks that cover it.
pub const PART_BYTES: u64 = CHUNK_BYTES_MAX as u64;
/// Longest validator of an object in parts, in bytes; requests for copies contain it.
pub const TAG_BYTES_MAX: usize = 512;
/// A part stays valid as long as its validator is current; its own lifetime is a year.
const PART_LIFETIME_MS: u64 = 365 * 24 * 3_600_000;

/// One part of a large object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectPart {
    /// The index of the part.
    pub number: u32,
    /// Length of the whole body in bytes.
    pub total: u64,
    /// Strong validator of the whole response.
    pub tag: Bytes,
    /// `Last-Modified` of the whole response.
    pub modified: Option<Bytes>,
    /// The bytes of the whole body that the part is cut to.
    pub cut: Option<Range<u64>>,
}

impl ObjectPart {
    /// Describes a part of the object with this head, which is an outline or has a length.
    pub fn from_head(head: &ObjectHead, number: u32) -> Option<Self> {
        let total = total(head).or(head.length)?;
        let tag = head.header("etag").filter(|tag| is_strong(tag))?.clone();
        let modified = head.header("last-modified").cloned();
        if modified.as_ref().is_some_and(|modified| modified.len() > TAG_BYTES_MAX) {
            return None;
        }
        let part = Self { number, total, tag, modified, cut: None };
        (part.range().start < total && total <= OBJECT_BYTES_MAX).then_some(part)
    }

    /// The bytes of the whole body that the part contains.
    pub fn range(&self) -> Range<u64> {
        let start = u64::from(self.number) * PART_BYTES;
        self.cut.clone().unwrap_or(start..(start + PART_BYTES).min(self.total))
    }

    /// Trims the part to the bytes that lie in `wanted`; `None` if all or none of its bytes do.
    pub fn cut_to(&self, wanted: &Range<u64>) -> Option<Self> {
        let all = self.range();
        let cut = all.start.max(wanted.start)..all.end.min(wanted.end);
        (!cut.is_empty() && cut != all).then(|| Self { cut: Some(cut), ..self.clone() })
    }

    /// The key of the part; `whole` is the key of the URL or variant.
    pub fn key(&self, secret: &[u8; 32], whole: &ObjectKey) -> ObjectKey {
        let mut hasher = blake3::Hasher::new_keyed(secret);
        hasher.update(b"shoal part v1").update(whole.as_bytes());
        hasher.update(&self.total.to_le_bytes()).update(&u64::from(self.number).to_le_bytes());
        add_part(&mut hasher, &self.tag);
        add_part(&mut hasher, self.modified.as_deref().unwrap_or_default());
        if let Some(cut) = &self.cut {
            hasher.update(&cut.start.to_le_bytes()).update(&cut.end.to_le_bytes());
        }
        to_key(&hasher)
    }

    /// Reconstructs the head of the whole object for range requests from the part's own head.
    pub fn whole(&self, part: ObjectHead) -> ObjectHead {
        ObjectHead { length: Some(self.total), headers: self.headers(), ..part }
    }

    /// The headers stored with a part, which identify the version.
    pub fn headers(&self) -> Vec<Header> {
        let header = |name: &str, value: &Bytes| Header { name: name.into(), value: value.clone() };
        let modified = self.modified.iter().map(|modified| header("last-modified", modified));
        [header("etag", &self.tag)].into_iter().chain(modified).collect()
    }

    /// The freshness of a part. Only the outline's freshness matters, since a new validator results
    /// in new part keys.
    pub fn freshness(response_time_ms: u64) -> Freshness {
        Freshness { response_time_ms, lifetime_ms: PART_LIFETIME_MS, ..Freshness::default() }
    }
}

/// The parts that contain the bytes `range`.
pub fn covering(range: &Range<u64>) -> Range<u32> {
    if range.is_empty() {
        0..0
    } else {
        number(range.start / PART_BYTES)..number(range.end.div_ceil(PART_BYTES))
    }
}

fn number(part: u64) -> u32 {
    u32::try_from(part).unwrap_or(u32::MAX)
}

/// The length of the whole body, if `head` is an outline.
pub fn total(head: &ObjectHead) -> Option<u64> {
    let mark = head.header(PARTS_HEADER)?;
    std::str::from_utf8(mark).ok()?.parse().ok().filter(|total| *total <= OBJECT_BYTES_MAX)
}

/// Replaces the marker header in stored headers, or removes it if `total` is `None`.
pub fn marked(mut headers: Vec<Header>, total: Option<u64>) -> Vec<Header> {
    headers.retain(|header| header.name != PARTS_HEADER);
    headers.extend(total.map(|total| Header {
        name: PARTS_HEADER.to_owned(),
        value: total.to_string().into_bytes().into(),
    }));
    headers
}

/// Turns an outline into the head of the whole object for clients; leaves other heads unchanged.
pub fn whole(head: &ObjectHead) -> ObjectHead {
    let Some(total) = total(head) else { return head.clone() };
    let headers = marked(head.headers.clone(), None);
    ObjectHead { length: Some(total), headers, ..head.clone() }
}

/// The body stored with an outline. It differs between versions.
pub fn outline(total: u64, tag: &[u8]) -> Bytes {
    [b"shoal parts v1\n", total.to_string().as_bytes(), b"\n", tag].concat().into()
}

/// The first range to request from an origin for a client's `Range`, while nothing is known of the
/// object: the part with the first requested byte, or the first part if that byte depends on the
/// length. `None` if the client needs the whole body or its `Range` is malformed.
pub fn first_range_to_request(range_header: Option<&HeaderValue>) -> Option<Range<u64>> {
    let asked = range_header?.as_bytes();
    // Evaluate the range as if the body had the greatest length.
    let wanted = match range::select(Some(asked), Some(OBJECT_BYTES_MAX)) {
        range::RangeSelection::Whole => return None,
        range::RangeSelection::Bytes(range) if range == (0..OBJECT_BYTES_MAX) => return None,
        range::RangeSelection::Bytes(range)
            if range.end < OBJECT_BYTES_MAX || !is_suffix(asked) =>
        {
            range.start
        }
        range::RangeSelection::Bytes(_)
        | range::RangeSelection::Several(_)
        | range::RangeSelection::Unsatisfiable => 0,
    };
    let start = wanted / PART_BYTES * PART_BYTES;
    Some(start..start + PART_BYTES)
}

fn is_suffix(range: &[u8]) -> bool {
    let spec = range.split(|byte| *byte == b'=').nth(1).unwrap_or_default();
    spec.trim_ascii_start().starts_with(b"-")
}

/// The `Range` header that requests these bytes.
pub fn range_header(part: &Range<u64>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    hop::set(&mut headers, RANGE, format!("bytes={}-{}", part.start, part.end - 1));
    headers
}

/// Checks the response to a first range request. Returns the received range and the length of the
/// whole body; `None` if the response is inconsistent or has no strong validator.
pub fn check_first_response(
    requested: &Range<u64>,
    (status, headers, length): ResponseHead<'_>,
) -> Option<(Range<u64>, u64)> {
    let (part, total) = received_range(headers, length)?;
    let is_requested = part == (requested.start..requested.end.min(total));
    let has_strong_tag = headers.get(ETAG).is_some_and(|tag| is_strong(tag.as_bytes()));
    (status == StatusCode::PARTIAL_CONTENT && is_requested && has_strong_tag)
        .then_some((part, total))
}

/// Reads the range and the length of the whole body from a `206` response to a client's own
/// `Range`. `None` unless both are stated once and match the length of the received body.
pub fn received_range(headers: &HeaderMap, length: Option<u64>) -> Option<(Range<u64>, u64)> {
    let mut stated = headers.get_all(CONTENT_RANGE).iter();
    let (range, total) = range::parse_content_range(stated.next()?.as_bytes())?;
    let fits = length.is_none_or(|length| length == range.end - range.start);
    (stated.next().is_none() && fits && total <= OBJECT_BYTES_MAX).then_some((range, total))
}

/// The parts that lie completely within `range` of a body of `total` bytes.
pub fn within(range: &Range<u64>, total: u64) -> Range<u32> {
    let first = number(range.start.div_ceil(PART_BYTES));
    let end = if range.end >= total {
        number(total.div_ceil(PART_BYTES))
    } else {
        number(range.end / PART_BYTES)
    };
    first..end.max(first)
}

/// How many bytes precede `wanted` in a response that may contain more; `None` unless it contains all
/// of `wanted`, of the version `whole`.
pub fn offset_in(
    response: ResponseHead<'_>,
    whole: &ObjectHead,
    wanted: &Range<u64>,
) -> Option<u64> {
    let total = whole.length?;
    let sent = match response.0 {
        StatusCode::PARTIAL_CONTENT => received_range(response.1, response.2)?.0,
        _ => 0..total,
    };
    let is_same = resume::check_continuation(whole, &sent, response) != Continuation::Mismatch;
    let offset = wanted.start.checked_sub(sent.start)?;
    (is_same && wanted.end.min(total) <= sent.end).then_some(offset)
}

/// The headers of a response for the bytes `range`, derived from a response with more bytes.
pub fn range_response_headers(response: &HeaderMap, range: &Range<u64>, total: u64) -> HeaderMap {
    let mut headers = whole_headers(response);
    range::remove_digests(&mut headers);
    hop::set(&mut headers, CONTENT_RANGE, range::content_range(range, total));
    headers
}

/// The headers of the whole response, derived from a partial one.
pub fn whole_headers(partial: &HeaderMap) -> HeaderMap {
    let mut headers = partial.clone();
    headers.remove(CONTENT_RANGE);
    headers.remove(CONTENT_LENGTH);
    range::remove_message_digests(&mut headers);
    store_headers::restore_blob_md5(partial, &mut headers);
    headers
}

/// Whether the response to a request for `range`, which begins with `part`, contains exactly that
/// range of the same version.
pub fn is_response_for(
    part: &ObjectPart,
    range: &Range<u64>,
    response: ResponseHead<'_>,
    head: ObjectHead,
) -> bool {
    let one = |name| response.1.get_all(name).iter().count() <= 1;
    let is_range = match resume::check_continuation(&part.whole(head), range, response) {
        Continuation::AtOffset => true,
        Continuation::FromStart => *range == (0..part.total),
        Continuation::Mismatch => false,
    };
    one(ETAG) && one(LAST_MODIFIED) && one(CONTENT_RANGE) && is_range
}

/// Whether a response has a validator that allows storing it in parts.
pub fn has_strong_tag(headers: &HeaderMap) -> bool {
    let mut tags = headers.get_all(ETAG).iter();
    tags.next().is_some_and(|tag| is_strong(tag.as_bytes())) && tags.next().is_none()
}

fn is_strong(tag: &[u8]) -> bool {
    (2..=TAG_BYTES_MAX).contains(&tag.len()) && tag.starts_with(b"\"") && tag.ends_with(b"\"")
}

#[cfg(test)]
mod tests {
    use shoal_proto::Labels;

    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn head(tag: &'static str, length: Option<u64>) -> ObjectHead {
        ObjectHead {
            key: ObjectKey::new([0; 32]),
            site: "docs".into(),
            status: 200,
            headers: vec![Header {
                name: "etag".into(),
                value: Bytes::from_static(tag.as_bytes()),
            }],
            length,
            chunk_size: 256 * 1024,
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        }
    }

    fn response_headers(range: &str, tag: &'static str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(ETAG, HeaderValue::from_static(tag));
        headers.insert(CONTENT_RANGE, HeaderValue::from_str(range).unwrap());
        headers
    }

    #[test]
    fn parts_cover_the_whole_and_have_keys_of_their_own() {
        let whole = head("\"1\"", Some(10 * MIB + 5));
        let part = |number| ObjectPart::from_head(&whole, number).unwrap();
        assert_eq!(part(0).range(), 0..MIB);
        assert_eq!(part(10).range(), 10 * MIB..10 * MIB + 5);
        assert!(ObjectPart::from_head(&whole, 11).is_none(), "beyond the end");
        assert!(
            ObjectPart::from_head(&head("W/\"1\"", Some(MIB)), 0).is_none(),
            "no strong validator"
        );
        assert!(ObjectPart::from_head(&head("\"1\"", None), 0).is_none(), "no length");
        let secret = [7; 32];
        let url = ObjectKey::new([9; 32]);
        let other = ObjectPart::from_head(&head("\"2\"", Some(10 * MIB + 5)), 0).unwrap();
        let longer = ObjectPart::from_head(&head("\"1\"", Some(10 * MIB + 6)), 0).unwrap();
        let keys = [part(0), part(1), other, longer].map(|part| part.key(&secret, &url));
        let all: std::collections::HashSet<_> = keys.iter().collect();
        assert_eq!(all.len(), 4);
        assert_eq!(covering(&(0..1)), 0..1);
        assert_eq!(covering(&(MIB - 1..MIB + 1)), 0..2);
        assert_eq!(covering(&(MIB..2 * MIB)), 1..2);
        assert_eq!(covering(&(5..5)), 0..0);
    }

    #[test]
    fn outline_converts_to_the_head_of_the_whole_object() {
        let plain = head("\"1\"", Some(5));
        assert_eq!((total(&plain), whole(&plain)), (None, plain.clone()));
        let headers = marked(plain.headers.clone(), Some(77));
        let outline = ObjectHead { headers, ..plain.clone() };
        assert_eq!(total(&outline), Some(77));
        assert_eq!(whole(&outline), ObjectHead { length: Some(77), ..plain.clone() });
        assert_eq!(marked(outline.headers, None), plain.headers);
        assert_eq!(ObjectPart::from_head(&whole(&plain), 0).unwrap().total, 5);
    }

    #[test]
    fn first_request_is_for_one_part() {
        let of = |range: &str| first_range_to_request(Some(&HeaderValue::from_str(range).unwrap()));
        let part = |number: u64| Some(number * MIB..(number + 1) * MIB);
        assert_eq!(of("bytes=0-99"), part(0));
        assert_eq!(of(&format!("bytes={}-{}", 3 * MIB + 7, 9 * MIB)), part(3));
        assert_eq!(of(&format!("bytes={}-", 3 * MIB)), part(3));
        assert_eq!(
            of("bytes=-500"),
            part(0),
            "a suffix cannot be located before the length is known"
        );
        assert_eq!(of("bytes= -500"), part(0));
        assert_eq!(of("bytes=5-6,99-100,-7"), part(0));
        assert_eq!(of("bytes=0-"), None, "everything");
        assert_eq!(of("bytes=9-1"), None, "not understood");
        assert_eq!(of("bytes=99999999999999999999-"), part(0), "beyond every end");
        assert_eq!(first_range_to_request(None), None);
        assert_eq!(range_header(&(0..MIB))[RANGE], "bytes=0-1048575");
    }

    #[test]
    fn first_response_must_match_the_request_exactly() {
        let requested = MIB..2 * MIB;
        let of = |range: &str, tag, length| {
            check_first_response(
                &requested,
                (StatusCode::PARTIAL_CONTENT, &response_headers(range, tag), length),
            )
        };
        let whole = "bytes 1048576-2097151/9000000";
        assert_eq!(of(whole, "\"1\"", Some(MIB)), Some((requested.clone(), 9_000_000)));
        assert_eq!(of(whole, "\"1\"", None), Some((requested.clone(), 9_000_000)));
        let last = "bytes 1048576-1048580/1048581";
        assert_eq!(of(last, "\"1\"", Some(5)), Some((MIB..MIB + 5, MIB + 5)));
        for (range, tag, length) in [
            (whole, "W/\"1\"", Some(MIB)),
            (whole, "\"1\"", Some(MIB - 1)),
            ("bytes 1048576-2097150/9000000", "\"1\"", None),
            ("bytes 0-1048575/9000000", "\"1\"", Some(MIB)),
            ("bytes 1048576-2097151/*", "\"1\"", Some(MIB)),
            ("bytes 1048576-2097151/99999999999999999999", "\"1\"", Some(MIB)),
            ("bytes */9000000", "\"1\"", Some(MIB)),
            ("", "\"1\"", Some(MIB)),
        ] {
            assert_eq!(of(range, tag, length), None, "{range} {tag} {length:?}");
        }
        let headers = response_headers(whole, "\"1\"");
        assert_eq!(check_first_response(&requested, (StatusCode::OK, &headers, Some(MIB))), None);
        assert!(whole_headers(&headers).get(CONTENT_RANGE).is_none());
    }

    #[test]
    fn a_response_to_a_clients_range_is_cut_into_whole_parts() {
        let of = |range: &str, length| received_range(&response_headers(range, "\"1\""), length);
        assert_eq!(of("bytes 5-9/10", Some(5)), Some((5..10, 10)));
        assert_eq!(of("bytes 5-9/10", None), Some((5..10, 10)));
        for (range, length) in
            [("bytes 5-9/10", Some(6)), ("bytes 5-9/*", None), ("bytes 5-10/10", None), ("", None)]
        {
            assert_eq!(of(range, length), None, "{range} {length:?}");
        }
        let total = 9 * MIB + 5;
        assert_eq!(within(&(0..total), total), 0..10);
        assert_eq!(within(&(1..total), total), 1..10);
        assert_eq!(within(&(MIB..3 * MIB), total), 1..3);
        assert_eq!(within(&(MIB + 1..3 * MIB - 1), total), 2..2);
        assert_eq!(within(&(5..9), total), 1..1);
        assert_eq!(within(&(9 * MIB + 1..total), total), 10..10);
        let part = range_response_headers(&response_headers("bytes 5-9/10", "\"1\""), &(6..8), 10);
        assert_eq!(part[CONTENT_RANGE], "bytes 6-7/10");
        assert_eq!(part[ETAG], "\"1\"");
    }

    #[test]
    fn part_is_accepted_only_from_its_own_version() {
        let total = 9 * MIB;
        let part = ObjectPart::from_head(&head("\"1\"", Some(total)), 1).unwrap();
        let right = "bytes 1048576-2097151/9437184";
        let of = |status, range: &str, tag| {
            let own = head("\"1\"", Some(MIB));
            is_response_for(
                &part,
                &part.range(),
                (status, &response_headers(range, tag), Some(MIB)),
                own,
            )
        };
        assert!(of(StatusCode::PARTIAL_CONTENT, right, "\"1\""));
        assert!(!of(StatusCode::PARTIAL_CONTENT, right, "\"2\""));
        assert!(!of(StatusCode::OK, right, "\"1\""));
        assert!(!of(StatusCode::PARTIAL_CONTENT, "bytes 0-1048575/9437184", "\"1\""));
        assert!(!of(StatusCode::PARTIAL_CONTENT, "bytes 1048576-2097151/9437185", "\"1\""));
    }

    #[test]
    fn a_cut_part_has_a_key_for_its_range() {
        let part = ObjectPart::from_head(&head("\"1\"", Some(2 * MIB - 5)), 1).unwrap();
        assert_eq!(part.cut_to(&(7..MIB + 9)).unwrap().range(), MIB..MIB + 9);
        for all_or_nothing in [0..MIB, MIB..2 * MIB - 5, 0..u64::MAX] {
            assert_eq!(part.cut_to(&all_or_nothing), None, "{all_or_nothing:?}");
        }
        let cuts = [0..MIB + 9, 0..MIB + 8, MIB + 1..MIB + 9].map(|it| part.cut_to(&it).unwrap());
        let key = |part: &ObjectPart| part.key(&[7; 32], &ObjectKey::new([9; 32]));
        let keys: std::collections::HashSet<_> = cuts.iter().chain([&part]).map(key).collect();
        assert_eq!(keys.len(), 4);
    }

    #[test]
    fn a_range_is_found_only_in_a_response_of_its_version_that_contains_it() {
        let whole = head("\"1\"", Some(100));
        for (status, tag, wanted, expected) in [
            (206, "\"1\"", 15..20, Some(5)),
            (206, "\"1\"", 9..20, None),
            (206, "\"1\"", 15..21, None),
            (206, "\"2\"", 15..20, None),
            (200, "\"1\"", 15..u64::MAX, Some(15)),
            (403, "\"1\"", 15..20, None),
        ] {
            let length = Some(if status == 206 { 10 } else { 100 });
            let headers = response_headers("bytes 10-19/100", tag);
            let answer = (StatusCode::from_u16(status).unwrap(), &headers, length);
            assert_eq!(offset_in(answer, &whole, &wanted), expected, "{status} {tag} {wanted:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_headers_do_not_panic(range: String, tag in "[ -~]{0,9}", length: Option<u64>) {
            let mut headers = HeaderMap::new();
            if let Ok(value) = HeaderValue::from_str(&range) {
                headers.insert(CONTENT_RANGE, value);
            }
            if let Ok(value) = HeaderValue::from_str(&tag) {
                headers.insert(ETAG, value);
            }
            let status = StatusCode::PARTIAL_CONTENT;
            if let Some((part, total)) = check_first_response(&(0..PART_BYTES), (status, &headers, length)) {
                proptest::prop_assert!(part.start == 0 && part.end <= total);
            }
        }
    }
}
