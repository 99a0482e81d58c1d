//! PURE. What the regions of each site have confirmed to this leader.
//!
//! Invariant: a region has confirmed a position only if all its followers have. It has several if sites
//! share its token by mistake. A follower is forgotten only when another has outlasted it.

use std::collections::BTreeMap;

use shoal_proto::limits::{REGION_BEHIND_MS, REGIONS_MAX, SITES_MAX};
use shoal_proto::wire::v1::RegionProgress;

/// A follower that has been silent for this many milliseconds longer than another was replaced by it.
const REPLACED_MS: u64 = 120_000;
/// Most followers of a region. Further ones share an entry that confirms nothing.
const FOLLOWERS_MAX: usize = 8;
/// Most regions of all sites. Beyond that, all are forgotten, and confirm again.
const ENTRIES_MAX: usize = 2 * SITES_MAX * REGIONS_MAX;
/// How long a purge waits for a region that is behind already, in milliseconds.
const BEHIND_WAIT_MS: u64 = 1_500;

/// A site of another cluster that follows a site of this one.
#[derive(Clone, Copy)]
pub(super) struct FollowerId<'a> {
    pub(super) site: &'a str,
    pub(super) region: &'a str,
    pub(super) follower: &'a str,
}

#[derive(Debug, Default)]
struct FollowerProgress {
    confirmed: u64,
    heard_ms: u64,
    /// When it last had every fence.
    current_ms: u64,
    /// The oldest unconfirmed position that it was sent, and when.
    offer: Option<(u64, u64)>,
    waiting_for: Vec<String>,
}

#[derive(Debug)]
struct RegionEntry {
    known_since_ms: u64,
    followers: BTreeMap<String, FollowerProgress>,
}

/// The regions by site and name.
#[derive(Debug, Default)]
pub(super) struct ProgressTable(BTreeMap<(String, String), RegionEntry>);

impl ProgressTable {
    fn open_entry(&mut self, now_ms: u64, site: &str, region: &str) -> &mut RegionEntry {
        if self.0.len() > ENTRIES_MAX {
            self.0.clear();
        }
        let new = || RegionEntry { known_since_ms: now_ms, followers: BTreeMap::new() };
        self.0.entry((site.to_owned(), region.to_owned())).or_insert_with(new)
    }

    fn find_follower(&mut self, now_ms: u64, id: FollowerId<'_>) -> Option<&mut FollowerProgress> {
        self.open_entry(now_ms, id.site, id.region).followers.get_mut(id.follower)
    }

    /// Notes that a site lists a region, which is behind from now on unless it calls.
    pub(super) fn expect_region(&mut self, now_ms: u64, site: &str, region: &str) {
        self.open_entry(now_ms, site, region);
    }

    /// Records a follower's request. A follower that was restored confirms less than before.
    pub(super) fn record_request(
        &mut self,
        now_ms: u64,
        id: FollowerId<'_>,
        confirmed: u64,
        waiting_for: &[String],
    ) {
        let RegionEntry { known_since_ms, followers } = self.open_entry(now_ms, id.site, id.region);
        followers.retain(|name, it| name == id.follower || now_ms < it.heard_ms + REPLACED_MS);
        let has_room = followers.len() < FOLLOWERS_MAX || followers.contains_key(id.follower);
        let (name, confirmed) = if has_room { (id.follower, confirmed) } else { ("", 0) };
        let new =
            || FollowerProgress { current_ms: *known_since_ms, ..FollowerProgress::default() };
        let follower = followers.entry(name.to_owned()).or_insert_with(new);
        follower.confirmed = confirmed;
        follower.heard_ms = now_ms;
        follower.waiting_for = waiting_for.to_vec();
        if let Some((_, sent_ms)) = follower.offer.take_if(|(position, _)| *position <= confirmed) {
            follower.current_ms = follower.current_ms.max(sent_ms);
        }
    }

    /// Records that a follower is sent all fences up to `position`.
    pub(super) fn record_offer(&mut self, now_ms: u64, id: FollowerId<'_>, position: u64) {
        if let Some(follower) = self.find_follower(now_ms, id) {
            follower.offer.get_or_insert((position, now_ms));
        }
    }

    /// Records that a follower has confirmed every fence of its site, when the log ends at `position`.
    pub(super) fn record_current(&mut self, now_ms: u64, id: FollowerId<'_>, position: u64) {
        if let Some(follower) = self.find_follower(now_ms, id) {
            follower.confirmed = follower.confirmed.max(position);
            follower.current_ms = now_ms;
        }
    }

    /// Describes a region by its slowest follower.
    pub(super) fn describe(&self, now_ms: u64, site: &str, region: &str) -> RegionProgress {
        let entry = self.0.get(&(site.to_owned(), region.to_owned()));
        let followers = || entry.into_iter().flat_map(|it| it.followers.values());
        let current_ms = followers().map(|it| it.current_ms).min();
        let current_ms = current_ms.or(entry.map(|it| it.known_since_ms)).unwrap_or(now_ms);
        RegionProgress {
            name: region.to_owned(),
            confirmed_position: followers().map(|it| it.confirmed).min().unwrap_or(0),
            silent_ms: followers().map(|it| now_ms.saturating_sub(it.heard_ms)).max(),
            behind_ms: now_ms.saturating_sub(current_ms),
            pending: 0,
            waiting_for: followers().flat_map(|it| it.waiting_for.iter().cloned()).collect(),
        }
    }
}

/// Whether a purge at `position` goes on waiting for a region. Many purges in a row must not each wait
/// the whole time for a region that is cut off.
pub(super) fn is_awaited(region: &RegionProgress, position: u64, waited_ms: u64) -> bool {
    let was_behind = region.behind_ms.saturating_sub(waited_ms) >= REGION_BEHIND_MS;
    region.confirmed_position < position && !(was_behind && waited_ms >= BEHIND_WAIT_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(follower: &str) -> FollowerId<'_> {
        FollowerId { site: "shop", region: "eu", follower }
    }

    #[test]
    fn a_region_that_never_calls_confirms_nothing_and_falls_behind() {
        let mut table = ProgressTable::default();
        table.expect_region(1_000, "shop", "eu");
        table.record_request(1_000, FollowerId { site: "blog", ..id("a") }, 9, &[]);
        assert!(is_awaited(&table.describe(12_000, "shop", "eu"), 5, 11_000));
        let later = table.describe(30_000, "shop", "eu");
        assert_eq!((later.confirmed_position, later.silent_ms, later.behind_ms), (0, None, 29_000));
        assert!(is_awaited(&later, 5, 0) && !is_awaited(&later, 5, BEHIND_WAIT_MS));
    }

    #[test]
    fn all_sites_with_one_token_must_confirm_until_one_is_replaced() {
        let mut table = ProgressTable::default();
        table.record_request(0, id("a"), 3, &[]);
        table.record_request(1, id("b"), 9, &[]);
        assert_eq!(table.describe(1, "shop", "eu").confirmed_position, 3);
        table.record_request(REPLACED_MS, id("b"), 9, &[]);
        assert_eq!(table.describe(REPLACED_MS, "shop", "eu").confirmed_position, 9);
    }

    #[test]
    fn a_region_that_follows_a_stream_of_purges_is_not_behind() {
        let mut table = ProgressTable::default();
        for step in 0..100 {
            table.record_request(step * 1_000, id("a"), step, &[]);
            table.record_offer(step * 1_000, id("a"), step + 1);
        }
        assert_eq!(table.describe(99_000, "shop", "eu").behind_ms, 1_000);
        table.record_request(200_000, id("a"), 7, &["paris".to_owned()]);
        let restored = table.describe(200_000, "shop", "eu");
        assert_eq!((restored.confirmed_position, restored.behind_ms), (7, 102_000));
        assert_eq!(restored.waiting_for, ["paris"]);
    }
}
