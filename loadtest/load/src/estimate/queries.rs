//! Finds query parameters that split one path into many cache keys (PURE). It counts the distinct
//! URLs with and without each parameter, and keeps only hashes of values.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Serialize;

use super::rules::hash_stably;
use crate::workload::trace::is_plain_name;

/// Most parameters that are tracked, and most that are reported.
const TRACKED_MAX: usize = 512;
const REPORTED_MAX: usize = 5;
/// Counts up to this number are exact; larger ones err by about 3 %.
const HASHES_MAX: usize = 1024;
/// A parameter is reported if it multiplies its URLs by this factor, and if these extra URLs are this
/// share of all requests.
const FACTOR_MIN: f64 = 1.25;
const GAIN_MIN_PCT: f64 = 0.5;

/// Counts distinct hashes by keeping the smallest.
#[derive(Debug, Default)]
struct DistinctCounter(BTreeSet<u64>);

impl DistinctCounter {
    fn add(&mut self, hash: u64) {
        if self.0.len() < HASHES_MAX {
            self.0.insert(hash);
        } else if self.0.last() > Some(&hash) && self.0.insert(hash) {
            self.0.pop_last();
        }
    }

    fn count(&self) -> f64 {
        match self.0.last() {
            Some(last) if self.0.len() == HASHES_MAX => {
                (HASHES_MAX - 1) as f64 * (u64::MAX as f64 / *last as f64)
            }
            _ => self.0.len() as f64,
        }
    }
}

#[derive(Debug, Default)]
struct UrlCounters {
    requests: u64,
    with: DistinctCounter,
    without: DistinctCounter,
}

impl UrlCounters {
    fn add(&mut self, with: u64, without: u64) {
        self.requests += 1;
        self.with.add(with);
        self.without.add(without);
    }
}

/// A query parameter that multiplies cache keys.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct SplittingParameter {
    /// Its name, or `(the whole query)`.
    pub(super) name: String,
    /// Distinct URLs that have it.
    urls: u64,
    /// How many of them would remain without it.
    urls_without: u64,
    /// The first requests that would become repeated ones, in percent of all requests.
    pub(super) requests_pct: f64,
}

/// The queries of cacheable requests.
#[derive(Debug, Default)]
pub(super) struct QuerySurvey {
    /// For parameters that change together, like those of a signature.
    whole: UrlCounters,
    by_name: BTreeMap<String, UrlCounters>,
}

impl QuerySurvey {
    pub(super) fn add(&mut self, host: &str, target: &str) {
        let Some((path, query)) = target.split_once('?') else { return };
        // A URL's hash is a sum, so that each parameter can be subtracted.
        let path = hash_stably((host, path));
        let url = query.split('&').map(hash_stably).fold(path, u64::wrapping_add);
        self.whole.add(url, path);
        for pair in query.split('&') {
            let Some((name, _)) = pair.split_once('=') else { continue };
            let without = url.wrapping_sub(hash_stably(pair));
            if let Some(counters) = self.by_name.get_mut(name) {
                counters.add(url, without);
            } else if self.by_name.len() < TRACKED_MAX && is_plain_name(name) {
                self.by_name.entry(name.to_owned()).or_default().add(url, without);
            }
        }
    }

    /// The parameters that cost most, for a log of `requests`.
    pub(super) fn find_splitting(&self, requests: f64) -> Vec<SplittingParameter> {
        let named = self.by_name.iter().map(|(name, counters)| (name.as_str(), counters));
        let found = named.chain([("(the whole query)", &self.whole)]).filter_map(|(name, it)| {
            let with = it.with.count().min(it.requests as f64);
            let without = it.without.count();
            let requests_pct = 100.0 * (with - without) / requests;
            (with >= FACTOR_MIN * without && requests_pct >= GAIN_MIN_PCT).then(|| {
                SplittingParameter {
                    name: name.to_owned(),
                    urls: with as u64,
                    urls_without: without as u64,
                    requests_pct,
                }
            })
        });
        let mut found: Vec<_> = found.collect();
        found.sort_by(|one, other| other.requests_pct.total_cmp(&one.requests_pct));
        found.truncate(REPORTED_MAX);
        found
    }
}
