//! PURE. Stores a large object in parts when the first request for it is a range request. Each part
//! is a separate object, and an outline is stored under the URL's key.
//!
//! A part's key is derived from the URL's key, the length of the whole body and its strong
//! validator, so parts of two versions never mix. A part is an ordinary object with one fill in the
//! cluster, holders, copies, purges and eviction. The *outline* contains the status and headers of
//! the whole response, and a marker header with its length.
//!
//! A signed range cannot be widened to whole parts. Its first and last bytes are stored as *clipped*
//! parts, whose keys also contain their range.
//!
//! Parts exist because a manifest needs the hashes of all chunks. They are used for bodies of at
//! least 8 MiB; 10 GiB in parts take 2 MiB in the index. An object stays in parts until it is
//! stale. A clipped part answers only ranges with the same bounds.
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

use crate::hash::{add_field, to_key};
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
/// Most stored parts in a row that are fetched again to save a request. At 100 MB/s, they take as long
/// as an origin needs to begin a response.
const REFETCHED_PARTS_MAX: usize = 2;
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
    /// `Content-Encoding` of the whole response, which the origin's ranges repeat. Keys do not contain it.
    pub coding: Option<Bytes>,
    /// The bytes of the whole body that the part is clipped to.
    pub clip: Option<Range<u64>>,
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
        let coding = head.header("content-encoding").cloned();
        let part = Self { number, total, tag, modified, coding, clip: None };
        (part.range().start < total && total <= OBJECT_BYTES_MAX).then_some(part)
    }

    /// The bytes of the whole body that the part contains.
    pub fn range(&self) -> Range<u64> {
        let start = u64::from(self.number) * PART_BYTES;
        self.clip.clone().unwrap_or(start..(start + PART_BYTES).min(self.total))
    }

    /// Trims the part to the bytes that lie in `wanted`; `None` if all or none of its bytes do.
    pub fn clip_to(&self, wanted: &Range<u64>) -> Option<Self> {
        let all = self.range();
        let clip = all.start.max(wanted.start)..all.end.min(wanted.end);
        (!clip.is_empty() && clip != all).then(|| Self { clip: Some(clip), ..self.clone() })
    }

    /// The key of the part; `whole` is the key of the URL or variant.
    pub fn key(&self, secret: &[u8; 32], whole: &ObjectKey) -> ObjectKey {
        let mut hasher = blake3::Hasher::new_keyed(secret);
        hasher.update(b"shoal part v1").update(whole.as_bytes());
        hasher.update(&self.total.to_le_bytes()).update(&u64::from(self.number).to_le_bytes());
        add_field(&mut hasher, &self.tag);
        add_field(&mut hasher, self.modified.as_deref().unwrap_or_default());
        if let Some(clip) = &self.clip {
            hasher.update(&clip.start.to_le_bytes()).update(&clip.end.to_le_bytes());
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
        let coding = self.coding.iter().map(|coding| header("content-encoding", coding));
        [header("etag", &self.tag)].into_iter().chain(modified).chain(coding).collect()
    }

    /// The freshness of a part. Only the outline's freshness matters, since a new validator results
    /// in new part keys.
    pub fn freshness(response_time_ms: u64) -> Freshness {
        Freshness { response_time_ms, lifetime_ms: PART_LIFETIME_MS, ..Freshness::default() }
    }
}

/// What a node knows about a part that a client will read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartState {
    /// Nobody is known to have it.
    Missing,
    /// This node or another one has it.
    Stored,
    /// Another request is fetching it.
    Arriving,
}

/// How many of the `later` parts the request for a missing part should include. The request ends with
/// a missing part, and most of its parts are missing. It passes over short runs of stored parts, since
/// a long range after scattered ones would otherwise cost one request per gap.
pub fn count_later_parts(later: impl IntoIterator<Item = PartState>) -> usize {
    let mut count = 0;
    let mut stored = 0;
    let mut stored_in_a_row = 0;
    for (seen, state) in (1..).zip(later) {
        match state {
            PartState::Missing => {
                stored_in_a_row = 0;
                if stored < 1 + seen - stored {
                    count = seen;
                }
            }
            PartState::Stored if stored_in_a_row < REFETCHED_PARTS_MAX => {
                stored += 1;
                stored_in_a_row += 1;
            }
            PartState::Stored | PartState::Arriving => break,
        }
    }
    count
}

/// Marks the first `later` parts as stored where `is_held` says that some node has them. If a peer has
/// the last of these, it may have the following ones too, so they are removed.
pub fn add_parts_of_peers(later: &mut Vec<PartState>, is_held: &[bool]) {
    let mut is_only_on_peer = false;
    for (state, is_held) in later.iter_mut().zip(is_held) {
        is_only_on_peer = *is_held && *state == PartState::Missing;
        if is_only_on_peer {
            *state = PartState::Stored;
        }
    }
    if is_only_on_peer {
        later.truncate(is_held.len());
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
    let fits = range::body_fits(headers, length, &range);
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
#[path = "parts_tests.rs"]
mod tests;
