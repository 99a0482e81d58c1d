//! Explains why the complete responses for one cache key have different lengths (PURE): a client
//! cancelled, the content has several versions, or the log lacks what tells the objects apart.

use shoal_http::message::resume::is_nearly_complete;

use super::key_sample::RequestRun;
use super::rules::hash_stably;
use super::volume::TrafficVolume;
use crate::workload::trace::LoggedKind;

/// Some logs count the headers, so responses with one body may differ by this much.
pub(super) const HEADER_SPREAD_BYTES: u64 = 256;
/// An object has this many usual lengths: plain and compressed.
const USUAL_LENGTHS: usize = 2;
/// A length that occurs less often may be where clients happened to cancel.
const VERSION_REQUESTS_MIN: f64 = 3.0;

/// Responses of about one length.
struct LengthGroup {
    /// Positions in the key's runs, which are sorted by time.
    positions: Vec<usize>,
    shortest_bytes: u64,
    volume: TrafficVolume,
}

impl LengthGroup {
    fn is_interleaved_with(&self, other: &Self) -> bool {
        let starts_before_end =
            |one: &Self, other: &Self| one.positions.iter().min() < other.positions.iter().max();
        starts_before_end(self, other) && starts_before_end(other, self)
    }
}

/// Groups the responses with a body and without a range, the shortest first.
fn group_lengths(runs: &[RequestRun]) -> Vec<LengthGroup> {
    let has_body =
        |at: &usize| runs[*at].response.kind == LoggedKind::Whole && runs[*at].response.bytes > 0;
    let mut positions: Vec<_> = (0..runs.len()).filter(has_body).collect();
    positions.sort_unstable_by_key(|at| runs[*at].response.bytes);
    let mut groups: Vec<LengthGroup> = Vec::new();
    for at in positions {
        let (bytes, volume) = (runs[at].response.bytes, runs[at].sum());
        match groups.last_mut() {
            Some(group) if bytes - group.shortest_bytes <= HEADER_SPREAD_BYTES => {
                group.positions.push(at);
                group.volume += volume;
            }
            _ => groups.push(LengthGroup { positions: vec![at], shortest_bytes: bytes, volume }),
        }
    }
    groups
}

/// Marks the lengths that recur, and gives each shorter version of the content a key of its own.
/// The remaining short responses are cancelled downloads.
///
/// A short length is a version if it recurs only before or after the longest, or if it is much
/// shorter and recurs at least as often.
pub(super) fn separate_versions(runs: &mut [RequestRun]) {
    // With a logged size, nothing needs a guess.
    if runs.len() == 1 || runs.iter().any(|run| run.response.size_bytes > 0) {
        return;
    }
    let groups = group_lengths(runs);
    let Some((longest, shorter)) = groups.split_last() else { return };
    for group in shorter.iter().filter(|it| it.volume.requests >= VERSION_REQUESTS_MIN) {
        let is_version = !group.is_interleaved_with(longest)
            || (group.volume.requests >= longest.volume.requests
                && !is_nearly_complete(group.shortest_bytes, Some(longest.shortest_bytes)));
        for at in &group.positions {
            let terms = &mut runs[*at].terms;
            terms.has_recurring_length = true;
            if is_version {
                terms.key = hash_stably((terms.key, group.shortest_bytes));
            }
        }
    }
}

/// The responses for one key whose lengths are unlike its usual ones.
pub(super) fn sum_unusual_lengths(runs: &[RequestRun]) -> TrafficVolume {
    let mut sum = TrafficVolume::default();
    if runs.len() > USUAL_LENGTHS {
        let mut groups = group_lengths(runs);
        groups.sort_by(|one, other| other.volume.requests.total_cmp(&one.volume.requests));
        groups.iter().skip(USUAL_LENGTHS).for_each(|group| sum += group.volume);
    }
    sum
}
