//! Decides which log files without hosts belong to one site (PURE).
//!
//! A folder may have a log per site or a log per server, and names do not tell which. Lengths do: the
//! servers of one site send the same bytes for a path, and different sites seldom do.

use std::collections::BTreeMap;

use super::key_sample::RequestRun;
use super::lengths::HEADER_SPREAD_BYTES;

/// Of the series that share a path, each is compared with at most this many others.
const COMPARISONS_MAX: usize = 16;

/// The site of each series of rotated files.
#[derive(Debug, Default)]
pub(super) struct SeriesSites {
    /// For a series, a lower one of the same site.
    links: BTreeMap<u16, u16>,
}

impl SeriesSites {
    /// Joins two series if most of their common paths have equal lengths. `runs` are sorted by key.
    pub(super) fn infer(runs: &[RequestRun]) -> Self {
        let mut votes: BTreeMap<(u16, u16), i64> = BTreeMap::new();
        let keys = runs.chunk_by(|one, next| one.terms.key == next.terms.key);
        for runs in keys.filter(|runs| has_several_series(runs)) {
            let mut longest = BTreeMap::new();
            for run in runs.iter().filter(|run| run.response.bytes > 0) {
                let bytes = longest.entry(run.terms.series).or_insert(0);
                *bytes = run.response.bytes.max(run.response.size_bytes).max(*bytes);
            }
            for (at, (series, bytes)) in longest.iter().enumerate() {
                for (other, other_bytes) in longest.iter().take(at.min(COMPARISONS_MAX)) {
                    let is_equal = bytes.abs_diff(*other_bytes) <= HEADER_SPREAD_BYTES;
                    *votes.entry((*other, *series)).or_default() += if is_equal { 1 } else { -1 };
                }
            }
        }
        let mut sites = Self::default();
        for ((one, other), _) in votes.into_iter().filter(|(_, votes)| *votes > 0) {
            let [one, other] = [one, other].map(|it| sites.find_site(it));
            if one != other {
                sites.links.insert(one.max(other), one.min(other));
            }
        }
        sites
    }

    /// The lowest series of the same site.
    pub(super) fn find_site(&self, mut series: u16) -> u16 {
        while let Some(lower) = self.links.get(&series) {
            series = *lower;
        }
        series
    }
}

pub(super) fn has_several_series(runs: &[RequestRun]) -> bool {
    runs.windows(2).any(|pair| pair[0].terms.series != pair[1].terms.series)
}
