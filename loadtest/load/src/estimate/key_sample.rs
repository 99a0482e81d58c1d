//! Keeps the cacheable requests of a log of any length in bounded memory (PURE).
//!
//! When the sample is full, neighbouring requests for very popular content merge into runs. If that
//! is not enough, only keys below a threshold stay, each with all of its requests. Keys are hashes,
//! so a tenth of them in a tenth of the disk miss about as often as all would in the whole disk.
//! Requests are sorted at the end, so files may come in any order.

use shoal_http::caching::parts::PART_BYTES;

use super::lengths::separate_versions;
use super::offsets::GuessedObject;
use super::rules::{CacheTerms, hash_stably};
use super::series::{SeriesSites, has_several_series};
use super::symptoms::KeySymptoms;
use super::volume::TrafficVolume;
use crate::workload::trace::{LoggedKind, LoggedResponse, place_responses};

/// Most runs in memory, at about 90 bytes each.
pub(super) const RUNS_MAX: usize = 2_000_000;
/// A merged run lasts at most its content's period divided by this number. Content with less than
/// twice as many runs is left as it is.
const RUNS_PER_CONTENT: usize = 512;

/// Requests for the same bytes, evenly spaced from `first_ms` to `last_ms`. Most runs have only one.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestRun {
    pub(super) terms: CacheTerms,
    pub(super) response: LoggedResponse,
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
    pub(super) count: u32,
    /// Orders requests with the same time.
    pub(super) position: u32,
}

impl RequestRun {
    /// The logged traffic of the run's requests.
    pub(super) fn sum(&self) -> TrafficVolume {
        TrafficVolume::new(1, self.response.bytes).scale(self.count.into())
    }

    /// Equal for runs that may merge.
    fn identify_content(&self) -> (u64, u16, LoggedKind, u64) {
        let (kind, detail) = match self.response.kind {
            LoggedKind::Whole | LoggedKind::NotModified => (LoggedKind::Whole, 0),
            LoggedKind::Head => (LoggedKind::Head, 0),
            LoggedKind::Range { first } => (
                LoggedKind::Range { first: first / PART_BYTES },
                (first + self.response.bytes).div_ceil(PART_BYTES),
            ),
            unplaced @ LoggedKind::UnplacedRange { .. } => (unplaced, self.position.into()),
        };
        (self.terms.key, self.terms.series, kind, detail)
    }
}

/// The requests for a share of the keys.
#[derive(Debug)]
pub(super) struct KeySample {
    pub(super) runs: Vec<RequestRun>,
    runs_max: usize,
    key_max: u64,
    /// Number of distinct keys, after [`KeySample::finish`].
    pub(super) objects: usize,
    /// The objects with guessed offsets, after [`KeySample::finish`].
    pub(super) guessed: Vec<GuessedObject>,
    /// What looks strange, after [`KeySample::finish`].
    pub(super) symptoms: KeySymptoms,
}

impl KeySample {
    pub(super) fn new(runs_max: usize) -> Self {
        Self {
            runs: Vec::new(),
            runs_max,
            key_max: u64::MAX,
            objects: 0,
            guessed: Vec::new(),
            symptoms: KeySymptoms::default(),
        }
    }

    /// The share of all keys that the sample covers, up to 1.
    pub(super) fn share(&self) -> f64 {
        self.key_max as f64 / u64::MAX as f64
    }

    pub(super) fn add(&mut self, run: RequestRun) {
        if run.terms.key <= self.key_max {
            self.runs.push(run);
        }
        if self.runs.len() >= self.runs_max {
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        // Most runs are in order from the last call, and only the stable sort makes use of that.
        self.runs.sort_by_key(|run| run.terms.key);
        let keys = self.runs.chunk_by_mut(|one, next| one.terms.key == next.terms.key);
        for runs in keys.filter(|runs| runs.len() >= 2 * RUNS_PER_CONTENT) {
            runs.sort_by_key(|run| (run.identify_content(), run.first_ms, run.position));
            runs.chunk_by_mut(|one, next| one.identify_content() == next.identify_content())
                .filter(|runs| runs.len() >= 2 * RUNS_PER_CONTENT)
                .for_each(merge_runs);
        }
        self.runs.retain(|run| run.count > 0);
        if let Some(dropped) = self.runs.get(self.runs_max / 4 * 3).map(|run| run.terms.key) {
            self.key_max = dropped.saturating_sub(1);
            self.runs.retain(|run| run.terms.key < dropped);
        }
    }

    /// Infers sizes and offsets, replaces keys by numbers from 0, and sorts the runs by time.
    pub(super) fn finish(&mut self) {
        self.separate_objects();
        for runs in self.runs.chunk_by_mut(|one, next| one.terms.key == next.terms.key) {
            self.guessed.extend(GuessedObject::measure(self.objects, runs));
            place_responses(runs, |run| &mut run.response);
            runs.iter_mut().for_each(|run| run.terms.key = self.objects as u64);
            self.objects += 1;
        }
        self.runs.sort_unstable_by_key(|run| (run.first_ms, run.position));
    }

    /// Gives different sites and versions different keys, and leaves the runs of each key together,
    /// sorted by time.
    fn separate_objects(&mut self) {
        let order = |run: &RequestRun| (run.terms.key, run.first_ms, run.position);
        let has_same_key = |one: &RequestRun, next: &RequestRun| one.terms.key == next.terms.key;
        self.runs.sort_by_key(order);
        let sites = SeriesSites::infer(&self.runs);
        for runs in self.runs.chunk_by_mut(has_same_key) {
            self.symptoms.add_path(runs, &sites);
            if has_several_series(runs) {
                for RequestRun { terms, .. } in runs.iter_mut() {
                    terms.key = hash_stably((terms.key, sites.find_site(terms.series)));
                }
                runs.sort_by_key(order);
            }
            for runs in runs.chunk_by_mut(has_same_key) {
                self.symptoms.add_object(runs);
                separate_versions(runs);
                runs.sort_by_key(order);
            }
        }
    }
}

/// Merges neighbours among the sorted runs of one content. An absorbed run gets a count of 0.
fn merge_runs(runs: &mut [RequestRun]) {
    let [first, .., last] = &*runs else { return };
    let length_max_ms = (last.last_ms - first.first_ms) / RUNS_PER_CONTENT as u64;
    let [open, rest @ ..] = runs else { return };
    let mut open = open;
    for next in rest {
        let count = open.count.checked_add(next.count);
        let (Some(count), true) = (count, next.last_ms - open.first_ms <= length_max_ms) else {
            open = next;
            continue;
        };
        open.count = count;
        open.last_ms = open.last_ms.max(next.last_ms);
        if next.response.bytes > open.response.bytes {
            open.response = next.response;
        }
        next.count = 0;
    }
}
