//! Tests which objects are gone, which may enter the store, and that forgetting a fence never makes
//! an object current again.

use proptest::prelude::*;

use super::*;

fn key(n: u64) -> ObjectKey {
    ObjectKey::new(*blake3::hash(&n.to_le_bytes()).as_bytes())
}

fn fence(position: u64, matcher: Matcher, soft: bool) -> v1::Fence {
    v1::Fence { position, matcher: Some((&FenceRule { matcher, soft }).into()) }
}

fn subject(key: &ObjectKey, fence_position: u64) -> FenceSubject<'_> {
    FenceSubject { key, site: "docs", labels: &[1], every_tag: false, fence_position }
}

fn pass(table: &mut FenceTable) -> u64 {
    let pass = table.begin_pass().unwrap();
    table.end_pass(pass)
}

#[test]
fn a_deployment_is_a_hard_fence_that_hides_no_other_purge() {
    let deployment =
        |position, at_s| fence(position, Matcher::Deployment("docs".into(), at_s), false);
    let [one, two] = [key(1), key(2)];
    let mut table = FenceTable::after_pass(0);
    table.add(&fence(3, Matcher::Site("docs".into()), false));
    table.add(&deployment(5, 100));
    table.add(&deployment(7, 200));
    table.add(&fence(8, Matcher::Key(two), true));
    let found = [2, 3, 5, 7].map(|filled| table.find_deployment(&subject(&one, filled)));
    assert_eq!(found, [None, Some(100), Some(200), None]);
    assert_eq!(table.find_deployment(&subject(&two, 3)), None, "its URL was purged");
    assert_eq!(table.find_last_deployment("docs"), Some(200));
    assert_eq!(table.verdict(&subject(&one, 6)), FenceVerdict::Gone);
    assert_eq!(pass(&mut table), 4, "a restarted node must learn of both deployments");

    let file = subject(&one, 3);
    let vouched = table.vouch_until_deployment(&file).unwrap();
    let mut restarted = FenceTable::after_pass(4);
    restarted.add(&deployment(5, 100));
    assert_eq!(restarted.find_vouched_deployment(&file, 0), None);
    assert_eq!(restarted.find_vouched_deployment(&file, vouched), Some(100));
    assert!(!restarted.admits(&file, vouched) && !FenceTable::after_pass(5).admits(&file, vouched));
}

#[test]
fn an_earlier_release_reads_a_deployment_as_a_hard_purge_of_its_site() {
    let wire = fence(5, Matcher::Deployment("docs".into(), 100), false).matcher.unwrap();
    let read = FenceRule::try_from(&v1::FenceMatcher { deployed_at_s: 0, ..wire }).unwrap();
    assert_eq!(read, FenceRule { matcher: Matcher::Site("docs".into()), soft: false });
}

#[test]
fn only_a_matching_hard_fence_counts_as_the_purge_of_an_object() {
    let mut table = FenceTable::after_pass(0);
    let k = key(1);
    table.add(&fence(3, Matcher::Prefix("docs".into(), 1), false));
    table.add(&fence(5, Matcher::Key(k), true));
    table.add(&fence(6, Matcher::Key(key(2)), false));
    table.add(&v1::Fence { position: 7, matcher: None });
    assert_eq!(table.find_hard_fence(&subject(&k, 2)), Some(3));
    assert_eq!(table.verdict(&subject(&k, 4)), FenceVerdict::Gone);
    assert_eq!(table.find_hard_fence(&subject(&k, 4)), None);
}

#[test]
fn a_gap_spares_an_object_that_was_checked_since_but_a_known_fence_does_not() {
    let mut table = FenceTable::after_pass(2);
    let k = key(1);
    table.add(&v1::Fence { position: 5, matcher: None });
    let old = subject(&k, 1);
    let judge =
        |table: &FenceTable, at| (table.verdict_after(&old, at), table.admits_after(&old, at));
    assert_eq!(judge(&table, 4), (FenceVerdict::Gone, false));
    assert_eq!(judge(&table, 5), (FenceVerdict::Clear, true));
    let rule = FenceRule { matcher: Matcher::Key(k), soft: false };
    table.add(&v1::Fence { position: 6, matcher: Some((&rule).into()) });
    assert_eq!(judge(&table, 7), (FenceVerdict::Gone, false));
}

#[test]
fn what_a_purged_pin_has_from_a_lost_tier_is_gone() {
    let mut table = FenceTable::after_pass(2);
    let k = key(1);
    assert_eq!(table.verdict_of_purged_pin(&subject(&k, 1)), FenceVerdict::Clear);
    table.begin_tier(10);
    assert_eq!(table.verdict(&subject(&k, 9)), FenceVerdict::Stale);
    assert_eq!(table.verdict_of_purged_pin(&subject(&k, 9)), FenceVerdict::Gone);
    assert_eq!(table.verdict_of_purged_pin(&subject(&k, 10)), FenceVerdict::Clear);
}

#[test]
fn an_unreadable_fence_covers_all_older_objects_until_the_next_pass() {
    let mut table = FenceTable::after_pass(0);
    let unreadable = v1::fence_matcher::Matcher::Key(vec![1; 4].into());
    let matcher =
        Some(v1::FenceMatcher { matcher: Some(unreadable), soft: false, deployed_at_s: 0 });
    table.add(&v1::Fence { position: 3, matcher });
    let k = key(1);
    assert_eq!(table.verdict(&subject(&k, 2)), FenceVerdict::Gone);
    assert_eq!(table.covering(&subject(&k, 2)), Some(3));
    assert!(table.wants_pass(3) && !table.admits(&subject(&k, 2), 3));
    assert_eq!(pass(&mut table), 3);
    assert!(!table.admits(&subject(&k, 2), 0), "the index must confirm the object");
    assert!(table.admits(&subject(&k, 2), 3));
    assert!(table.admits(&subject(&k, 3), 0));
}

#[test]
fn many_key_fences_do_not_invalidate_other_objects() {
    let mut table = FenceTable::after_pass(0);
    let stored = key(0);
    for position in 1..=3 * FENCES_MAX as u64 {
        table.add(&fence(position, Matcher::Key(key(position)), false));
        if position.is_multiple_of(64) {
            assert_eq!(table.wants_pass(0), position > KEPT_MAX as u64);
            pass(&mut table);
            assert!(table.kept.len() <= KEPT_MAX);
        }
        assert_eq!(table.verdict(&subject(&stored, 0)), FenceVerdict::Clear);
    }
    assert!(!table.admits(&subject(&key(1), 0), 0), "a forgotten fence still blocks admission");
    assert!(!table.admits(&subject(&stored, 0), 0));
    assert!(table.admits(&subject(&stored, 0), table.position()));
}

#[test]
fn a_flood_of_fences_is_bounded_and_safe() {
    let mut table = FenceTable::after_pass(0);
    for position in 1..=TABLE_MAX as u64 + 1 {
        table.add(&fence(position, Matcher::Key(key(position)), false));
        assert!(table.kept.len() <= TABLE_MAX);
    }
    assert_eq!(table.verdict(&subject(&key(1), 0)), FenceVerdict::Gone);
    assert_eq!(
        table.verdict(&subject(&key(0), 0)),
        FenceVerdict::Gone,
        "an overflow also purges unrelated objects"
    );
    pass(&mut table);
    assert_eq!(table.verdict(&subject(&key(0), 0)), FenceVerdict::Clear);
}

#[test]
fn soft_fences_outlive_passes_and_restarts() {
    let mut table = FenceTable::after_pass(0);
    let k = key(1);
    table.add(&fence(5, Matcher::Site("docs".into()), true));
    assert!(!table.wants_pass(0), "there is nothing to remove");
    table.add(&fence(7, Matcher::Key(key(2)), false));
    assert_eq!(pass(&mut table), 4, "a new process must receive the soft fence again");
    assert_eq!(table.verdict(&subject(&k, 4)), FenceVerdict::Stale);
    assert!(!table.should_remove(&subject(&k, 4)) && table.admits(&subject(&k, 4), 0));
}

/// What happens to a node, one step at a time.
#[derive(Clone, Debug)]
enum NodeEvent {
    Fence(Option<Matcher>, bool),
    /// An object of a key arrives, filled the given number of positions ago. The flag is whether
    /// the index confirms it.
    Arrive(u64, u64, bool),
    Pass,
    Restart,
}

fn step() -> impl Strategy<Value = NodeEvent> {
    let matcher = prop_oneof![
        4 => (0..6u64).prop_map(|n| Some(Matcher::Key(key(n)))),
        1 => Just(Some(Matcher::Site("docs".into()))),
        1 => (0..4u64).prop_map(|label| Some(Matcher::Tag("docs".into(), label))),
        2 => (1..4u64).prop_map(|at_s| Some(Matcher::Deployment("docs".into(), at_s))),
        1 => Just(None),
    ];
    prop_oneof![
        4 => (matcher, any::<bool>()).prop_map(|(matcher, soft)| NodeEvent::Fence(matcher, soft)),
        4 => (0..6u64, 0..9u64, any::<bool>()).prop_map(|(k, ago, vouched)| NodeEvent::Arrive(k, ago, vouched)),
        1 => Just(NodeEvent::Pass),
        1 => Just(NodeEvent::Restart),
    ]
}

struct ModelNode {
    table: FenceTable,
    /// The complete history of fences.
    log: Vec<v1::Fence>,
    position: u64,
    /// Stored objects: key, and the position of their fill.
    stored: Vec<(u64, u64)>,
    mark: u64,
}

/// Derives a label from a key, so that tag fences match some keys.
fn label(k: u64) -> [u64; 1] {
    [k % 4]
}

impl ModelNode {
    /// The verdict of the complete history on an object that was filled at position `filled`.
    fn expected_verdict(&self, k: u64, filled: u64) -> FenceVerdict {
        let key = key(k);
        let label = label(k);
        let subject = FenceSubject { labels: &label, ..subject(&key, filled) };
        let mut all = Fences::default();
        for fence in self.log.iter().filter(|fence| fence.position > filled) {
            match &fence.matcher {
                Some(matcher) => all.add(fence.position, FenceRule::try_from(matcher).unwrap()),
                None => return FenceVerdict::Gone,
            }
        }
        all.verdict(&subject)
    }

    fn actual_verdict(&self, k: u64, filled: u64) -> FenceVerdict {
        let key = key(k);
        let label = label(k);
        self.table.verdict(&FenceSubject { labels: &label, ..subject(&key, filled) })
    }

    /// Whether the table lets an object outlast a deployment although another purge has covered it.
    fn spares_purged(&self, k: u64, filled: u64) -> bool {
        let key = key(k);
        let label = label(k);
        let subject = FenceSubject { labels: &label, ..subject(&key, filled) };
        let is_purge = |fence: &&v1::Fence| {
            fence.matcher.as_ref().is_none_or(|it| it.deployed_at_s == 0 || it.soft)
        };
        let purges =
            Self { log: self.log.iter().filter(is_purge).cloned().collect(), ..Self::new() };
        self.table.find_deployment(&subject).is_some()
            && purges.expected_verdict(k, filled) != FenceVerdict::Clear
    }

    /// Creates a table that keeps few fences, so that it forgets many.
    fn table(mark: u64) -> FenceTable {
        FenceTable { kept_max: 3, ..FenceTable::after_pass(mark) }
    }

    fn new() -> Self {
        let log = Vec::new();
        let stored = Vec::new();
        Self { table: Self::table(0), log, position: 0, stored, mark: 0 }
    }

    fn apply(&mut self, step: NodeEvent) {
        match step {
            NodeEvent::Fence(matcher, soft) => {
                self.position += 1;
                let matcher = matcher.map(|matcher| (&FenceRule { matcher, soft }).into());
                let fence = v1::Fence { position: self.position, matcher };
                self.table.add(&fence);
                self.log.push(fence);
            }
            NodeEvent::Arrive(k, ago, vouched) => {
                let filled = self.position.saturating_sub(ago);
                // The index confirms only current objects.
                let vouched = vouched && self.expected_verdict(k, filled) == FenceVerdict::Clear;
                let confirmed_at = if vouched { self.position } else { 0 };
                let id = key(k);
                let label_of = label(k);
                let subject = FenceSubject { labels: &label_of, ..subject(&id, filled) };
                if self.table.admits(&subject, confirmed_at) {
                    self.stored.retain(|(other, _)| *other != k);
                    self.stored.push((k, filled));
                }
            }
            NodeEvent::Pass => {
                let Some(pass) = self.table.begin_pass() else { return };
                let table = &self.table;
                self.stored.retain(|(k, filled)| {
                    let key = key(*k);
                    let label = label(*k);
                    let subject = FenceSubject { labels: &label, ..subject(&key, *filled) };
                    !table.should_remove(&subject) || table.find_deployment(&subject).is_some()
                });
                self.mark = self.table.end_pass(pass);
            }
            NodeEvent::Restart => {
                self.table = Self::table(self.mark);
                let missed = self.log.iter().filter(|fence| fence.position > self.mark);
                missed.for_each(|fence| self.table.add(fence));
                self.table.advance(self.position);
            }
        }
    }
}

proptest! {
    #[test]
    fn verdicts_are_never_weaker_than_those_of_the_full_history(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let mut node = ModelNode::new();
        for step in steps {
            node.apply(step);
            for (k, filled) in &node.stored {
                let actual = node.actual_verdict(*k, *filled);
                let truth = node.expected_verdict(*k, *filled);
                prop_assert!(actual >= truth, "key {k} of {filled}: {actual:?}, expected {truth:?}");
                prop_assert!(!node.spares_purged(*k, *filled), "key {k} of {filled}");
            }
        }
    }
}

#[test]
fn admitting_a_covered_object_lowers_the_restart_position_until_the_next_pass() {
    let mut table = FenceTable::after_pass(0);
    table.add(&fence(9, Matcher::Site("docs".to_owned()), false));
    assert_eq!(pass(&mut table), 9);
    let k = key(1);
    assert_eq!(table.verdict(&subject(&k, 4)), FenceVerdict::Gone);
    assert!(!table.wants_pass(9));
    assert_eq!(table.record_admitted(&subject(&k, 4)), 4);
    assert_eq!(table.record_admitted(&subject(&k, 6)), 4, "the earlier one is still there");
    assert!(table.wants_pass(9));
    // A running pass may miss an object that is admitted meanwhile.
    let running = table.begin_pass().unwrap();
    assert_eq!(table.record_admitted(&subject(&k, 6)), 6);
    assert_eq!(table.end_pass(running), 6);
    assert_eq!(pass(&mut table), 9);
    // Without this, a process that restarts from position 9 would miss the fence.
    let later = FenceTable::after_pass(9);
    assert_eq!(later.verdict(&subject(&k, 4)), FenceVerdict::Clear);
}

#[test]
fn a_tier_that_replaces_a_lost_one_loses_neither_objects_nor_purges() {
    let mut table = FenceTable::after_pass(0);
    table.add(&fence(50, Matcher::Key(key(1)), false));
    table.begin_tier(1_000);
    table.add(&fence(1_000, Matcher::Key(key(0)), false));
    let [purged, other] = [key(1), key(2)];
    assert_eq!(table.verdict(&subject(&purged, 40)), FenceVerdict::Gone, "it was purged before");
    assert_eq!(table.verdict(&subject(&other, 70)), FenceVerdict::Stale, "it may have been purged");
    pass(&mut table);
    assert!(!table.should_remove(&subject(&other, 70)), "it may be validated");
    assert_eq!(table.verdict(&subject(&other, 1_000)), FenceVerdict::Clear, "it was validated");
    table.add(&fence(1_001, Matcher::Key(key(2)), false));
    assert_eq!(
        table.verdict(&subject(&other, 70)),
        FenceVerdict::Gone,
        "the new tier's purges count"
    );
    assert_eq!(table.position(), 1_001);
}

#[test]
fn admitting_an_old_purged_object_needs_no_forgotten_fence_after_a_restart() {
    let mut table = FenceTable::after_pass(500);
    table.add(&fence(509, Matcher::Key(key(1)), false));
    assert_eq!(table.record_admitted(&subject(&key(1), 4)), 500);
}
