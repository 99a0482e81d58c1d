//! Infers an object's size and the bytes that each request read (PURE). Logs record the bytes that
//! were sent, but seldom either of these. Replays and estimates share these assumptions.

use std::collections::HashMap;

use shoal_proto::limits::OBJECT_BYTES_MAX;

/// A 200 that lacks more of its object is an aborted download. A smaller difference may also come
/// from compression or a changed page.
const ABORTED_FROM_BYTES: u64 = 4 << 20;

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

/// Gives all responses for one object its size, and all ranges an offset. `requests` are in the
/// order of their times.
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
    let mut positions = HashMap::new();
    for it in requests.iter_mut().map(response) {
        if let LoggedKind::UnplacedRange { client } = it.kind {
            let position: &mut u64 = positions.entry(client).or_default();
            let first = if *position < end_max { (*position).min(end_max - it.bytes) } else { 0 };
            *position = first + it.bytes;
            size_bytes = size_bytes.max(*position);
            it.kind = LoggedKind::Range { first };
        }
    }
    for it in requests.iter_mut().map(response) {
        it.size_bytes = size_bytes;
        if it.kind == LoggedKind::Whole && size_bytes - it.bytes > ABORTED_FROM_BYTES {
            it.kind = LoggedKind::Range { first: 0 };
        }
    }
}
