//! PURE. The regions and the parents of sites in the status. This is a public format: fields are added,
//! never renamed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_base::health::HealthFinding;
use shoal_base::health::HealthLevel::Warning;
use shoal_proto::limits::{FEED_HOLD_MS, REGION_BEHIND_MS};
use shoal_proto::wire::v1::RegionProgress;

/// Most findings about regions, and about parents.
const FINDINGS_MAX: usize = 20;

/// A cluster that follows the purges of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionStatus {
    /// The site.
    pub site: String,
    /// The region's name, which is that of its token.
    pub name: String,
    /// `current`, `catching up`, `behind`, or `absent` if it has not called since the leader's election.
    pub state: String,
    /// Seconds since it last had all purges; 0 while it is current.
    pub behind_s: u64,
    /// Purges and writes that it has not confirmed. A prefix counts up to four times.
    pub pending: u64,
    /// Its own regions that it waits for.
    pub waiting_for: Vec<String>,
}

impl RegionStatus {
    /// Describes a region as the leader reports it.
    pub fn new(site: &str, progress: RegionProgress) -> Self {
        let RegionProgress { name, silent_ms, behind_ms, pending, waiting_for, .. } = progress;
        let is_current =
            pending == 0 && progress.confirmed_position > 0 && behind_ms <= FEED_HOLD_MS;
        let state = match silent_ms {
            None => "absent",
            Some(_) if is_current => "current",
            Some(_) if behind_ms < REGION_BEHIND_MS => "catching up",
            Some(_) => "behind",
        };
        let behind_s = if is_current { 0 } else { behind_ms / 1_000 };
        Self {
            site: site.to_owned(),
            name,
            state: state.to_owned(),
            behind_s,
            pending,
            waiting_for,
        }
    }
}

/// The cluster whose purges a site follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ParentStatus {
    /// The site.
    pub site: String,
    /// Seconds since the site last applied its parent's purges; 0 while it follows them.
    pub behind_s: u64,
    /// Why it does not follow them; null if it does.
    pub problem: Option<String>,
}

fn is_behind(seconds: u64) -> bool {
    seconds.saturating_mul(1_000) >= REGION_BEHIND_MS
}

/// The findings about regions and parents that have fallen behind.
pub(super) fn judge_regions(
    regions: &[RegionStatus],
    parents: &[ParentStatus],
) -> Vec<HealthFinding> {
    let regions = regions.iter().filter(|it| is_behind(it.behind_s)).map(|region| {
        let RegionStatus { site, name, behind_s, .. } = region;
        let message = format!(
            "region {name} of site {site:?} is {behind_s} s behind, so the site's purges fail"
        );
        let remedy =
            "run `shoal status` there, or remove it from the site's regions if it is gone for good";
        HealthFinding::new(Warning, "region_behind", message).with_remedy(remedy)
    });
    let parents = parents.iter().filter(|it| is_behind(it.behind_s)).map(|parent| {
        let ParentStatus { site, behind_s, problem } = parent;
        let problem = problem.as_deref().unwrap_or_default();
        let message =
            format!("site {site:?} has not got its parent's purges for {behind_s} s: {problem}");
        HealthFinding::new(Warning, "parent_behind", message)
    });
    regions.take(FINDINGS_MAX).chain(parents.take(FINDINGS_MAX)).collect()
}

/// Merges the entries of all nodes. While a site's envoy changes, two nodes may report it.
pub(super) fn merge<'a, T: Clone + 'a, K: Ord>(
    entries: impl Iterator<Item = &'a T>,
    key: impl Fn(&'a T) -> K,
) -> Vec<T> {
    let by_key: std::collections::BTreeMap<_, _> = entries.map(|it| (key(it), it)).collect();
    by_key.into_values().cloned().collect()
}
