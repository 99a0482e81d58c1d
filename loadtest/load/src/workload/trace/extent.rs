//! Infers an object's size and the bytes that each request read (PURE). Logs record the bytes that
//! were sent, but seldom either of these. Replays and estimates share these assumptions.

use std::collections::{HashMap, HashSet};

use shoal_http::caching::parts::PART_BYTES;
use shoal_proto::limits::OBJECT_BYTES_MAX;

/// A 200 that lacks more of its object is an aborted download. A smaller difference may also come
/// from compression or a changed page.
const ABORTED_FROM_BYTES: u64 = 4 << 20;
/// Clients that read in chunks of a fixed length choose a multiple of one of these.
const CHUNK_UNITS_BYTES: [u64; 2] = [1000, 1024];
/// Longer chunks are taken to belong to downloads, which end with a shorter range.
const PLAYER_CHUNK_BYTES_MAX: u64 = 4 << 20;
/// Lengths that recur less often than once in this many ranges may do so by chance.
const RANGES_PER_REPEAT_MAX: usize = 20;
/// More seeks than one in this many segments mean that the addresses are those of proxies: with two
/// proxies, every second segment looks like a seek.
const SEGMENTS_PER_SEEK_MIN: usize = 3;

/// What a response contained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LoggedKind {
    #[default]
    Whole,
    NotModified,
    Head,
    Range {
        first: u64,
    },
    /// A range whose offset the log lacks, with a hash of the client's address.
    UnplacedRange {
        client: u64,
    },
}

/// The extent of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoggedResponse {
    pub(crate) kind: LoggedKind,
    /// The bytes that were sent.
    pub(crate) bytes: u64,
    /// The size of the whole object; 0 if it is unknown.
    pub(crate) size_bytes: u64,
}

impl LoggedResponse {
    /// Whether this is a range whose offset has yet to be guessed.
    pub(crate) fn lacks_offset(&self) -> bool {
        matches!(self.kind, LoggedKind::UnplacedRange { .. })
    }

    /// A replay cannot cancel a download, so it requests the bytes that were sent.
    pub(super) fn cut_as_range(self) -> Self {
        let is_cut = self.kind == LoggedKind::Whole
            && self.size_bytes.saturating_sub(self.bytes) > ABORTED_FROM_BYTES;
        if is_cut { Self { kind: LoggedKind::Range { first: 0 }, ..self } } else { self }
    }
}

/// Whether different ranges of an object are unlikely to share this length: it is neither short nor
/// round.
fn is_distinctive(bytes: u64) -> bool {
    CHUNK_UNITS_BYTES.iter().all(|unit| bytes > *unit && !bytes.is_multiple_of(*unit))
}

/// Whether distinctive lengths recur, as they do when all players read the same segments of a film.
fn has_segments(lengths: impl Iterator<Item = u64>) -> bool {
    let lengths: Vec<_> = lengths.filter(|bytes| is_distinctive(*bytes)).collect();
    let repeats = lengths.len() - lengths.iter().collect::<HashSet<_>>().len();
    repeats * RANGES_PER_REPEAT_MAX > lengths.len()
}

/// The unread bytes before segments, by the segment's length. A client that requests a new segment
/// without having read the newest one is elsewhere in the film, so these two share no part.
fn find_seek_gaps(
    responses: impl Iterator<Item = LoggedResponse>,
    end_max: u64,
) -> HashMap<u64, u64> {
    let mut numbers_by_length = HashMap::new();
    let mut newest_by_client = HashMap::new();
    let mut seeks = Vec::new();
    for it in responses.filter(|it| is_distinctive(it.bytes)) {
        let LoggedKind::UnplacedRange { client } = it.kind else { continue };
        let next = numbers_by_length.len();
        let number = *numbers_by_length.entry(it.bytes).or_insert(next);
        let newest = newest_by_client.entry(client).or_insert(number);
        if number == next && *newest + 1 < number {
            seeks.push(it.bytes);
        }
        *newest = number.max(*newest);
    }
    if seeks.is_empty() || seeks.len() * SEGMENTS_PER_SEEK_MIN > numbers_by_length.len() {
        return HashMap::new();
    }
    let unread_bytes = numbers_by_length.into_keys().fold(end_max, u64::saturating_sub);
    let gap_bytes = PART_BYTES.min(unread_bytes / seeks.len() as u64);
    seeks.into_iter().map(|bytes| (bytes, gap_bytes)).collect()
}

/// Gives all responses for one object its size, and all ranges an offset. `requests` are in the
/// order of their times.
///
/// Ranges of the same distinctive length are the same range, whoever requests them. Any other range
/// follows the furthest one that its client has read. Segments do not overlap, so a new segment follows
/// the furthest one of any client, with a gap after a seek.
pub(crate) fn place_responses<T>(requests: &mut [T], response: fn(&mut T) -> &mut LoggedResponse) {
    let mut size_bytes = 0;
    let mut is_size_known = false;
    for it in requests.iter_mut().map(response) {
        is_size_known |= it.size_bytes > 0 || (it.kind == LoggedKind::Whole && it.bytes > 0);
        let end = match it.kind {
            LoggedKind::Whole | LoggedKind::UnplacedRange { .. } => it.bytes,
            LoggedKind::Range { first } => first + it.bytes,
            LoggedKind::NotModified | LoggedKind::Head => 0,
        };
        size_bytes = size_bytes.max(end).max(it.size_bytes);
    }
    let end_max = if is_size_known { size_bytes } else { size_bytes.max(OBJECT_BYTES_MAX) };
    let are_ranges_whole = size_bytes > PLAYER_CHUNK_BYTES_MAX
        && requests.iter_mut().map(response).all(|it| !it.lacks_offset() || it.bytes == size_bytes);
    let unplaced = requests.iter_mut().map(response).filter(|it| it.lacks_offset());
    // The longest range may be the whole object, which also recurs without segments.
    let is_segmented = has_segments(unplaced.map(|it| it.bytes).filter(|it| *it < size_bytes));
    let gaps = if is_segmented {
        find_seek_gaps(requests.iter_mut().map(|it| *response(it)), end_max)
    } else {
        HashMap::new()
    };
    let mut positions = HashMap::new();
    let mut firsts_by_length = HashMap::new();
    for it in requests.iter_mut().map(response) {
        if let LoggedKind::UnplacedRange { client } = it.kind {
            let reader = if is_segmented && is_distinctive(it.bytes) { 0 } else { client };
            let position: &mut u64 = positions.entry(reader).or_default();
            if *position >= end_max {
                *position = 0;
            }
            let gap_bytes = gaps.get(&it.bytes).copied().unwrap_or(0);
            let mut first = (*position + gap_bytes).min(end_max - it.bytes);
            if are_ranges_whole || is_distinctive(it.bytes) {
                first = *firsts_by_length.entry(it.bytes).or_insert(first);
            }
            *position = (*position).max(first + it.bytes);
            size_bytes = size_bytes.max(*position);
            it.kind = LoggedKind::Range { first };
        }
    }
    for it in requests.iter_mut().map(response) {
        it.size_bytes = size_bytes;
    }
}
