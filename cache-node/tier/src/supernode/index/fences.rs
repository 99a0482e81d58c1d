//! PURE. The index's newest fences. Older ones move to the `fence_archive`.
//!
//! Commands are applied as if those were forgotten, as release 0.3 does: a fill from before them is
//! refused, and while no cleanup pass has checked them, any older head may be dropped. Lookups, sessions
//! and the leader's proposals consult the archive, so they affect only the objects that were purged.
//!
//! Invariants: deterministic; bounded; forgetting a fence never makes an object current again. A member
//! that has missed a fence that the archive lacks must treat everything as purged. If no pass has
//! checked such a fence, it hides every older head.

use std::sync::Arc;

use parking_lot::RwLock;
use shoal_proto::limits::FENCES_MAX;
use shoal_proto::wire::v1;

use super::fence_archive::FenceArchive;
use super::tables::FenceEntry;
use crate::fences::{
    FenceRule, FenceSubject, FenceVerdict, Fences, Matcher, encode_fence, take_page,
};

/// The number of newest soft fences whose stale heads are kept. Older soft fences will soon be
/// forgotten, so a pass drops the heads that they cover.
const SOFT_KEPT: usize = FENCES_MAX / 2;

/// The fences of the index.
#[derive(Clone, Debug, Default)]
pub(super) struct FenceTable {
    kept: Fences,
    /// All versions of the table share it.
    pub(super) archive: Arc<RwLock<FenceArchive>>,
    /// The newest displaced fence.
    pub(super) floor: u64,
    /// The newest displaced fence that may cover a head; 0 if there is none.
    heads_floor: u64,
    /// No fence up to this position covers a head.
    checked: u64,
}

impl FenceTable {
    /// Adds a fence; returns the changed entries, which must be written.
    pub(super) fn add(&mut self, position: u64, fenced: FenceRule) -> Vec<FenceEntry> {
        self.kept.add(position, fenced.clone());
        let mut changed = vec![FenceEntry::Fenced(fenced)];
        if self.kept.len() > FENCES_MAX
            && let Some((position, oldest)) = self.kept.forget_oldest()
        {
            self.floor = self.floor.max(position);
            changed.push(FenceEntry::Floor);
            // A hard fence on a key dropped its head immediately.
            let dropped_immediately =
                matches!(oldest, FenceRule { matcher: Matcher::Key(_), soft: false });
            if !dropped_immediately && position > self.checked {
                self.heads_floor = self.heads_floor.max(position);
                changed.push(FenceEntry::HeadsFloor);
            }
            let checked = if self.heads_floor == 0 { position } else { self.checked };
            self.archive.write().add(position, oldest.clone(), checked);
            changed.push(FenceEntry::Fenced(oldest));
        }
        changed
    }

    /// Makes an earlier version of `current` equal to it, which costs far less than a copy.
    pub(super) fn catch_up(mut self, current: &Self) -> Self {
        for (position, rule) in current.kept.after(self.position().saturating_sub(1)) {
            self.kept.add(*position, rule.clone());
        }
        while self.kept.len() > current.kept.len() {
            self.kept.forget_oldest();
        }
        Self { kept: self.kept, archive: self.archive, ..*current }
    }

    /// Whether a cleanup pass must propose to drop this head.
    pub(super) fn should_drop(&self, subject: &FenceSubject<'_>) -> bool {
        self.is_obsolete(subject, self.verdict(subject))
    }

    /// Whether replicas accept such a proposal. This does not depend on their archives.
    pub(super) fn may_drop(&self, subject: &FenceSubject<'_>) -> bool {
        subject.fence_position < self.heads_floor
            || self.is_obsolete(subject, self.kept.verdict(subject))
    }

    /// The number of fences that no pass has checked.
    pub(super) fn count_unchecked(&self) -> usize {
        let archive = self.archive.read();
        let archived =
            if self.heads_floor == 0 { 0 } else { archive.fences.after(self.checked).count() };
        archived + self.kept.after(self.checked).count()
    }

    fn is_obsolete(&self, subject: &FenceSubject<'_>, verdict: FenceVerdict) -> bool {
        match verdict {
            FenceVerdict::Clear => false,
            FenceVerdict::Stale => subject.fence_position < self.aged_position(),
            FenceVerdict::Gone => true,
        }
    }

    /// The newest fence under which all heads are dropped.
    fn aged_position(&self) -> u64 {
        let surplus = self.kept.len().saturating_sub(SOFT_KEPT);
        let last = surplus.checked_sub(1).and_then(|at| self.kept.after(0).nth(at));
        last.map_or(0, |(position, _)| *position)
    }

    /// The position up to which a pass that begins now will have checked every head; `None` if no
    /// pass is needed.
    pub(super) fn checkable_position(&self) -> Option<u64> {
        let aged = self.aged_position();
        let left = self.kept.after(aged).find(|(_, fenced)| fenced.soft);
        let upto = left.map_or(self.position(), |(position, _)| position.saturating_sub(1));
        let drops_immediately =
            |fenced: &FenceRule| matches!(fenced.matcher, Matcher::Key(_)) && !fenced.soft;
        let mut unchecked = self.kept.after(self.checked).take_while(|(at, _)| *at <= upto);
        let wanted =
            self.heads_floor > 0 || unchecked.any(|(_, fenced)| !drops_immediately(fenced));
        (wanted && upto > self.checked).then_some(upto)
    }

    /// Notes that a pass has checked every head against the fences up to `position`; returns the
    /// changed entries.
    pub(super) fn mark_heads_checked(&mut self, position: u64) -> Vec<FenceEntry> {
        self.checked = self.checked.max(position);
        let mut changed = vec![FenceEntry::Checked];
        if self.heads_floor != 0 && self.heads_floor <= self.checked {
            self.heads_floor = 0;
            changed.push(FenceEntry::HeadsFloor);
        }
        changed
    }

    /// Restores a written entry.
    pub(super) fn restore(&mut self, position: u64, entry: FenceEntry) {
        match entry {
            FenceEntry::Floor => self.floor = position,
            FenceEntry::HeadsFloor => self.heads_floor = position,
            FenceEntry::Checked => self.checked = position,
            FenceEntry::Fenced(fenced) => self.kept.add(position, fenced),
        }
    }

    /// Returns the position of an entry, which must be written; `None` if it is no longer kept.
    pub(super) fn entry(&self, entry: &FenceEntry) -> Option<u64> {
        match entry {
            FenceEntry::Floor => Some(self.floor),
            FenceEntry::HeadsFloor => Some(self.heads_floor),
            FenceEntry::Checked => Some(self.checked),
            FenceEntry::Fenced(fenced) => self.kept.find_position(fenced),
        }
    }

    /// Whether a fill must not be published: a later fence covers it, hard or soft, or may cover
    /// it.
    pub(super) fn refuses(&self, subject: &FenceSubject<'_>) -> bool {
        subject.fence_position < self.floor || self.kept.verdict(subject) != FenceVerdict::Clear
    }

    /// The position with which a fill is proposed. One that has outlasted the table would be refused, so
    /// it gets the newest position if no fence since its start covers it.
    pub(super) fn renew_position(&self, subject: &FenceSubject<'_>) -> u64 {
        let archive = self.archive.read();
        let is_renewed = (archive.complete_after..self.floor).contains(&subject.fence_position)
            && archive.fences.verdict(subject).max(self.kept.verdict(subject))
                == FenceVerdict::Clear;
        if is_renewed { self.position() } else { subject.fence_position }
    }

    /// Whether an indexed object is clear, stale or gone under the fences.
    pub(super) fn verdict(&self, subject: &FenceSubject<'_>) -> FenceVerdict {
        let verdict = self.kept.verdict(subject);
        if subject.fence_position >= self.heads_floor {
            return verdict;
        }
        let archive = self.archive.read();
        if subject.fence_position.max(self.checked) < archive.unchecked_upto {
            return FenceVerdict::Gone;
        }
        verdict.max(archive.fences.verdict(subject))
    }

    /// The newest fence's position; 0 when there never was one.
    pub(super) fn position(&self) -> u64 {
        self.kept.position().max(self.floor)
    }

    /// Returns the fences after `position`, oldest first. One without a matcher replaces the displaced
    /// ones, if some are lost or they exceed a page.
    pub(super) fn after(&self, position: u64) -> Vec<v1::Fence> {
        let mut fences = self.read_archived_page(position);
        if fences.last().map_or(position, |last| last.position) < self.floor {
            fences = vec![v1::Fence { position: self.floor, matcher: None }];
        }
        fences.extend(self.kept.after(position).map(encode_fence));
        fences
    }

    /// A page of displaced fences, after whose last position a reader can continue. The fences of the
    /// archive's last position are left for [`FenceTable::after`], since some may still be in the table.
    pub(super) fn read_whole_positions(&self, position: u64) -> Vec<v1::Fence> {
        let mut page = self.read_archived_page(position);
        page.retain(|fence| fence.position < self.floor);
        page
    }

    /// The first displaced fences after `position`; none if some are lost.
    fn read_archived_page(&self, position: u64) -> Vec<v1::Fence> {
        let archive = self.archive.read();
        if !(archive.complete_after..self.floor).contains(&position) {
            return Vec::new();
        }
        take_page(archive.fences.after(position))
    }
}

/// The properties of a head that fences match.
pub(super) fn subject<'a>(
    key: &'a shoal_proto::ObjectKey,
    head: &'a v1::IndexHead,
) -> FenceSubject<'a> {
    let labels = head.labels.as_ref();
    FenceSubject {
        key,
        site: &head.site,
        labels: labels.map_or(&[], |labels| &labels.hashes),
        every_tag: labels.is_some_and(|labels| labels.every_tag),
        fence_position: head.fence_position,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use shoal_proto::ObjectKey;

    use super::*;

    fn key(n: u64) -> ObjectKey {
        ObjectKey::new(*blake3::hash(&n.to_le_bytes()).as_bytes())
    }

    fn key_fence(n: u64) -> FenceRule {
        FenceRule { matcher: Matcher::Key(key(n)), soft: false }
    }

    fn site_fence(site: &str) -> FenceRule {
        FenceRule { matcher: Matcher::Site(site.into()), soft: false }
    }

    fn at<'a>(key: &'a ObjectKey, site: &'a str, fence_position: u64) -> FenceSubject<'a> {
        FenceSubject { key, site, labels: &[1], every_tag: false, fence_position }
    }

    #[test]
    fn fence_refuses_older_fills_that_it_matches() {
        let mut table = FenceTable::default();
        table.add(5, key_fence(1));
        table.add(7, site_fence("docs"));
        table.add(9, FenceRule { matcher: Matcher::Site("apt".into()), soft: true });
        let [one, two] = [key(1), key(2)];
        assert!(table.refuses(&at(&one, "x", 4)));
        assert!(!table.refuses(&at(&one, "x", 5)));
        assert!(table.refuses(&at(&two, "docs", 6)));
        assert!(!table.refuses(&at(&two, "docs", 7)));
        assert!(!table.refuses(&at(&two, "x", 0)));
        assert!(table.refuses(&at(&two, "apt", 8)), "a soft one, too");
        assert_eq!(table.verdict(&at(&two, "apt", 8)), FenceVerdict::Stale);
        assert_eq!(table.position(), 9);
    }

    #[test]
    fn fencing_again_keeps_one_entry() {
        let mut table = FenceTable::default();
        table.add(5, key_fence(1));
        table.add(9, key_fence(1));
        assert_eq!(table.after(0).len(), 1);
        assert_eq!(table.after(5)[0].position, 9);
        assert!(table.after(9).is_empty());
    }

    fn flood(table: &mut FenceTable, from: u64) {
        for position in from..from + FENCES_MAX as u64 {
            table.add(position, key_fence(position));
        }
        assert_eq!(table.kept.len(), FENCES_MAX);
    }

    /// As in the data of release 0.3.
    fn lose_archive(table: &FenceTable) {
        *table.archive.write() = FenceArchive::after(table.floor);
    }

    #[test]
    fn pages_miss_no_fence_of_a_position_that_is_partly_displaced() {
        let mut table = FenceTable::default();
        let count = 2 * FENCES_MAX + 150;
        for number in 0..count as u64 {
            table.add(1 + number / 100, key_fence(number));
        }
        let mut received = Vec::<v1::Fence>::new();
        let mut position = 0;
        for _ in 0..3 {
            received.extend(table.read_whole_positions(position));
            position = received.last().unwrap().position;
        }
        received.extend(table.after(position));
        assert_eq!(received.len(), count);
        assert!(received.iter().all(|fence| fence.matcher.is_some()));
    }

    #[test]
    fn an_earlier_version_catches_up() {
        let mut table = FenceTable::default();
        flood(&mut table, 1);
        let earlier = table.clone();
        for rule in [key_fence(7), site_fence("docs"), key_fence(1)] {
            table.add(9_000, rule);
        }
        let caught_up = earlier.catch_up(&table);
        assert!(caught_up.kept.after(0).eq(table.kept.after(0)));
        assert_eq!(caught_up.floor, 2);
    }

    #[test]
    fn the_archive_drops_only_checked_fences() {
        let mut table = FenceTable::default();
        table.add(1, site_fence("docs"));
        let last = shoal_proto::limits::FENCES_KEPT_MAX as u64 + 1;
        (2..=last).for_each(|position| drop(table.add(position, key_fence(position))));
        assert_eq!(table.verdict(&at(&key(0), "docs", 0)), FenceVerdict::Gone);
        assert_eq!(table.verdict(&at(&key(0), "apt", 0)), FenceVerdict::Clear);
        table.mark_heads_checked(1);
        table.add(last + 1, site_fence("docs"));
        assert_eq!(table.archive.read().complete_after, 2);
        flood(&mut table, last + 2);
        assert_eq!(table.verdict(&at(&key(0), "apt", 0)), FenceVerdict::Clear);
    }

    #[test]
    fn forgotten_fences_still_apply_to_old_fills_and_old_members() {
        let mut table = FenceTable::default();
        table.add(1, site_fence("docs"));
        flood(&mut table, 2);
        lose_archive(&table);
        let k = key(0);
        assert!(table.refuses(&at(&k, "apt", 0)));
        assert_eq!(table.verdict(&at(&k, "docs", 0)), FenceVerdict::Gone, "no pass has checked it");
        assert_eq!(table.verdict(&at(&k, "docs", 1)), FenceVerdict::Clear);
        let missed = table.after(0);
        assert_eq!((missed[0].position, missed[0].matcher.clone()), (1, None));
        assert_eq!(missed.len(), FENCES_MAX + 1);
        assert!(missed.is_sorted_by_key(|fence| fence.position));
        assert_eq!(table.after(1).len(), FENCES_MAX);
    }

    #[test]
    fn checked_fence_hides_no_heads_when_forgotten() {
        let mut table = FenceTable::default();
        table.add(1, site_fence("docs"));
        table.mark_heads_checked(1);
        flood(&mut table, 2);
        let k = key(0);
        assert_eq!(table.verdict(&at(&k, "apt", 0)), FenceVerdict::Clear);
        assert!(table.refuses(&at(&k, "apt", 0)), "an earlier fill is still refused");
        table.add(10_000, site_fence("apt"));
        flood(&mut table, 10_001);
        lose_archive(&table);
        assert_eq!(table.verdict(&at(&k, "x", 0)), FenceVerdict::Gone);
        table.mark_heads_checked(10_000);
        assert_eq!(table.verdict(&at(&k, "x", 0)), FenceVerdict::Clear, "a later pass checked it");
    }

    #[test]
    fn old_soft_fences_age_into_hard_ones() {
        let soft = || FenceRule { matcher: Matcher::Site("docs".into()), soft: true };
        let mut table = FenceTable::default();
        assert_eq!(table.checkable_position(), None);
        table.add(1, key_fence(1));
        assert_eq!(table.checkable_position(), None, "its head was dropped at once");
        table.add(5, soft());
        table.add(7, site_fence("apt"));
        let k = key(0);
        assert!(!table.should_drop(&at(&k, "docs", 4)) && table.should_drop(&at(&k, "apt", 4)));
        assert_eq!(table.checkable_position(), None, "the soft fence and its stale heads are kept");
        let mut table = FenceTable::default();
        table.add(5, site_fence("apt"));
        table.add(7, soft());
        assert_eq!(table.checkable_position(), Some(6));
        table.mark_heads_checked(6);
        assert_eq!(table.checkable_position(), None);
        (8..8 + SOFT_KEPT as u64).for_each(|n| drop(table.add(n, key_fence(n))));
        assert!(table.should_drop(&at(&k, "docs", 4)), "it is about to be forgotten");
        assert_eq!(table.checkable_position(), Some(7 + SOFT_KEPT as u64));
    }

    proptest! {
        #[test]
        fn table_round_trips_through_its_entries(
            fences in prop::collection::vec((0..9u64, any::<bool>(), any::<bool>()), 0..40),
        ) {
            let mut table = FenceTable::default();
            let mut written = std::collections::BTreeMap::new();
            for (at, (n, is_tag, soft)) in fences.into_iter().enumerate() {
                let site = Matcher::Tag("docs".into(), n);
                let matcher = if is_tag { site } else { Matcher::Key(key(n)) };
                let mut changed = table.add(at as u64 + 1, FenceRule { matcher, soft });
                if n == 0 {
                    changed.extend(table.mark_heads_checked(at as u64));
                }
                for entry in changed {
                    match table.entry(&entry) {
                        Some(position) => written.insert(entry.encode(), position),
                        None => written.remove(&entry.encode()),
                    };
                }
            }
            let mut read = FenceTable::default();
            for (entry, position) in written {
                read.restore(position, FenceEntry::decode(&entry).unwrap());
            }
            prop_assert_eq!(read.after(0), table.after(0));
            prop_assert_eq!((read.floor, read.heads_floor), (table.floor, table.heads_floor));
            prop_assert_eq!(read.checked, table.checked);
        }
    }
}
