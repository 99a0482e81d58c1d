//! What left the origin, by path.
//!
//! Invariant: the totals count every request except those to `/_origin/`; the paths count a subset
//! of them, and `paths_truncated` says when it is a proper one. Bytes are counted as they are
//! handed to a connection, slice by slice; a connection takes a new slice only when all but a few
//! kilobytes of the last one are with the operating system.

use std::sync::atomic::{AtomicU64, Ordering};
use std::{collections::BTreeMap, sync::Arc};

use http::HeaderMap;
use http::header::RANGE;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::select::is_conditional;

/// Paths counted one by one.
pub const PATHS_MAX: usize = 65_536;
/// The longest path, with its query, that is counted one by one.
pub const PATH_MAX_BYTES: usize = 1024;

/// Sums, as the stats document shows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Requests of any method.
    pub requests: u64,
    /// Those with If-None-Match or If-Modified-Since.
    pub conditional_requests: u64,
    /// Those with Range.
    pub range_requests: u64,
    /// Those answered with 304.
    pub not_modified: u64,
    /// Body bytes sent.
    pub body_bytes: u64,
}

/// The document at `/_origin/stats`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatsDocument {
    /// Another text after each start of an origin.
    pub instance: String,
    /// How often the counts were cleared.
    pub resets: u64,
    /// True when there were more or longer paths than are counted one by one.
    pub paths_truncated: bool,
    /// By path with its query, as received.
    pub paths: BTreeMap<String, Counts>,
    /// Of all requests.
    pub totals: Counts,
    /// Objects that were given another version, by path; see `/_origin/version`.
    #[serde(default)]
    pub versions: BTreeMap<String, u32>,
    /// Requests by the number of requests that were open when they arrived, themselves included.
    #[serde(default)]
    pub concurrency: BTreeMap<u64, u64>,
    /// Requests that got 429 because all workers were busy; see `/_origin/capacity`.
    #[serde(default)]
    pub shed: u64,
}

/// The origin's counters.
#[derive(Debug)]
pub struct Stats {
    document: Arc<Mutex<StatsDocument>>,
    open: Arc<AtomicU64>,
}

/// Counts a request as open, until its response has been sent.
#[derive(Debug)]
struct OpenRequest {
    open: Arc<AtomicU64>,
    /// The number of open requests when it arrived.
    concurrency: u64,
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts for one request, until the counts are cleared.
#[derive(Clone, Debug)]
pub struct Tally {
    document: Arc<Mutex<StatsDocument>>,
    path: String,
    /// How often the counts had been cleared when it came.
    resets: u64,
    open: Arc<OpenRequest>,
}

impl Stats {
    /// Counters at zero for the origin that `instance` names.
    pub fn new(instance: String) -> Self {
        let document = StatsDocument { instance, ..StatsDocument::default() };
        Self { document: Arc::new(Mutex::new(document)), open: Arc::default() }
    }

    /// Counts a request.
    pub fn begin(&self, path_and_query: &str, headers: &HeaderMap) -> Tally {
        let path = path_and_query.to_owned();
        let mut counted = self.document.lock();
        if counted.paths.len() < PATHS_MAX && path.len() <= PATH_MAX_BYTES {
            counted.paths.entry(path.clone()).or_default();
        } else if !counted.paths.contains_key(&path) {
            counted.paths_truncated = true;
        }
        let concurrency = self.open.fetch_add(1, Ordering::Relaxed) + 1;
        *counted.concurrency.entry(concurrency).or_default() += 1;
        let open = Arc::new(OpenRequest { open: self.open.clone(), concurrency });
        let tally = Tally { document: self.document.clone(), path, resets: counted.resets, open };
        drop(counted);
        tally.add(|counts| {
            counts.requests += 1;
            counts.conditional_requests += u64::from(is_conditional(headers));
            counts.range_requests += u64::from(headers.contains_key(RANGE));
        });
        tally
    }

    /// Sets every count to zero. Replies under way no longer count.
    pub fn reset(&self) {
        let mut document = self.document.lock();
        let (instance, resets) = (document.instance.clone(), document.resets + 1);
        *document = StatsDocument { instance, resets, ..StatsDocument::default() };
    }

    /// All counts.
    pub fn document(&self) -> StatsDocument {
        self.document.lock().clone()
    }

    /// The sums alone, whose reading costs little.
    pub fn totals(&self) -> Counts {
        self.document.lock().totals
    }
}

impl Tally {
    /// Counts body bytes.
    pub fn body_bytes(&self, bytes: usize) {
        self.add(|counts| counts.body_bytes += bytes as u64);
    }

    /// The number of open requests when this one arrived, itself included.
    pub fn concurrency(&self) -> u64 {
        self.open.concurrency
    }

    /// Counts a request that no worker was free for.
    pub fn shed(&self) {
        self.document.lock().shed += 1;
    }

    /// Counts a 304.
    pub fn not_modified(&self) {
        self.add(|counts| counts.not_modified += 1);
    }

    fn add(&self, count: impl Fn(&mut Counts)) {
        let document = &mut *self.document.lock();
        if document.resets == self.resets {
            let of_path = document.paths.get_mut(&self.path);
            of_path.into_iter().chain([&mut document.totals]).for_each(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_by_path_and_in_total() {
        let stats = Stats::new("i".into());
        stats.begin("/a", &HeaderMap::new()).body_bytes(10);
        let mut headers = HeaderMap::new();
        headers.insert("if-none-match", "*".parse().unwrap());
        headers.insert(RANGE, "bytes=0-1".parse().unwrap());
        let tally = stats.begin("/a", &headers);
        tally.not_modified();
        stats.begin("/a?x=1", &HeaderMap::new()).body_bytes(5);
        let document = stats.document();
        let a = document.paths["/a"];
        assert_eq!((a.requests, a.conditional_requests, a.range_requests), (2, 1, 1));
        assert_eq!((a.not_modified, a.body_bytes), (1, 10));
        assert_eq!((document.totals.requests, document.totals.body_bytes), (3, 15));
        assert!(!document.paths_truncated);
    }

    #[test]
    fn paths_are_bounded_and_the_totals_go_on() {
        let stats = Stats::new("i".into());
        for number in 0..PATHS_MAX + 10 {
            stats.begin(&format!("/{number}"), &HeaderMap::new()).body_bytes(1);
        }
        stats.begin("/0", &HeaderMap::new()).body_bytes(1);
        let document = stats.document();
        assert_eq!(document.paths.len(), PATHS_MAX);
        assert!(document.paths_truncated);
        assert_eq!(document.totals.body_bytes, PATHS_MAX as u64 + 11);
        assert_eq!(document.paths["/0"].requests, 2);
        let long = Stats::new("i".into());
        let _tally = long.begin(&"x".repeat(PATH_MAX_BYTES + 1), &HeaderMap::new());
        assert!(long.document().paths_truncated && long.document().paths.is_empty());
    }

    #[test]
    fn a_reset_clears_and_is_told() {
        let stats = Stats::new("i".into());
        let old = stats.begin("/a", &HeaderMap::new());
        stats.reset();
        old.body_bytes(10);
        let document = stats.document();
        assert_eq!((document.resets, document.totals), (1, Counts::default()));
        assert!(document.paths.is_empty());
    }
}
