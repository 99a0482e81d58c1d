//! PURE. The index's fences, and the position up to which it has forgotten older ones.
//!
//! Invariants: deterministic; bounded; forgetting a fence never makes an object current again. A
//! fill that began before the newest forgotten fence is refused, and a member that missed this
//! fence must treat everything as purged. Periodic cleanup passes drop the covered heads. A fence
//! that is forgotten before a pass has checked it hides every older head.

use shoal_proto::limits::FENCES_MAX;
use shoal_proto::wire::v1;

use super::tables::FenceEntry;
use crate::fences::{FenceRule, FenceSubject, FenceVerdict, Fences, Matcher};

/// The number of newest soft fences whose stale heads are kept. Older soft fences will soon be
/// forgotten, so a pass drops the heads that they cover.
const SOFT_KEPT: usize = FENCES_MAX / 2;

/// The fences of the index.
#[derive(Clone, Debug, Default)]
pub(super) struct FenceTable {
    kept: Fences,
    floor: u64,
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
            changed.push(FenceEntry::Fenced(oldest));
        }
        changed
    }

    /// Whether a cleanup pass must drop this head.
    pub(super) fn should_drop(&self, subject: &FenceSubject<'_>) -> bool {
        match self.verdict(subject) {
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
        subject.fence_position < self.floor || self.verdict(subject) != FenceVerdict::Clear
    }

    /// Whether an indexed object is clear, stale or gone under the fences.
    pub(super) fn verdict(&self, subject: &FenceSubject<'_>) -> FenceVerdict {
        if subject.fence_position < self.heads_floor {
            return FenceVerdict::Gone;
        }
        self.kept.verdict(subject)
    }

    /// The newest fence's position; 0 when there never was one.
    pub(super) fn position(&self) -> u64 {
        self.kept.position().max(self.floor)
    }

    /// Returns the fences after `position`, oldest first.
    pub(super) fn after(&self, position: u64) -> Vec<v1::Fence> {
        let forgotten = v1::Fence { position: self.floor, matcher: None };
        let missed = (position < self.floor).then_some(forgotten);
        let to_wire = |(position, fenced): &(u64, FenceRule)| v1::Fence {
            position: *position,
            matcher: Some(fenced.into()),
        };
        missed.into_iter().chain(self.kept.after(position).map(to_wire)).collect()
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

    #[test]
    fn forgotten_fences_still_apply_to_old_fills_and_old_members() {
        let mut table = FenceTable::default();
        table.add(1, site_fence("docs"));
        flood(&mut table, 2);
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
            let (mut table, mut written) = (FenceTable::default(), std::collections::BTreeMap::new());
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
