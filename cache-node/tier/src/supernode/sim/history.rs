//! The histories that clients observed, and the models that they are checked against. Holdings are
//! registers with one writer each. A purge raises the oldest version of a key that may be served.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::linear::{self, Linearizability, Model, TimedOp};

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyOp {
    /// The origin has a new version from now on.
    Update(u64),
    Purge,
    /// A node served that version.
    Served {
        node: u64,
        version: u64,
    },
}

/// The model of a key: after a purge, no version is served that is older than the origin's at that
/// time.
pub(super) struct KeyModel;

impl Model for KeyModel {
    type Op = KeyOp;
    /// The origin's version, and the oldest that may be served.
    type State = (u64, u64);

    fn start(&self) -> (u64, u64) {
        (1, 1)
    }

    fn is_read(&self, op: &KeyOp) -> bool {
        matches!(op, KeyOp::Served { .. })
    }

    fn step(&self, (current, oldest): &(u64, u64), op: &KeyOp) -> Option<(u64, u64)> {
        match op {
            KeyOp::Update(version) => (*version == current + 1).then_some((*version, *oldest)),
            KeyOp::Purge => Some((*current, *current)),
            KeyOp::Served { version, .. } => {
                (oldest <= version && version <= current).then_some((*current, *oldest))
            }
        }
    }
}

/// An operation on a node's holding of an object. Numbers stand for bitmaps, 0 for nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HoldingOp {
    Write(u64),
    Read(u64),
}

/// The model of a holding: a register.
pub(super) struct HoldingModel;

impl Model for HoldingModel {
    type Op = HoldingOp;
    type State = u64;

    fn start(&self) -> u64 {
        0
    }

    fn is_read(&self, op: &HoldingOp) -> bool {
        matches!(op, HoldingOp::Read(_))
    }

    fn step(&self, state: &u64, op: &HoldingOp) -> Option<u64> {
        match op {
            HoldingOp::Write(value) => Some(*value),
            HoldingOp::Read(value) => (value == state).then_some(*state),
        }
    }
}

/// An operation on the table of sites. Numbers stand for tables, 0 for the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SitesOp {
    /// Replaces the table `from`, which was read before, with `to`.
    Change {
        from: u64,
        to: u64,
    },
    Read(u64),
}

/// The model of the table of sites: a compare-and-swap register.
pub(super) struct SitesModel;

impl Model for SitesModel {
    type Op = SitesOp;
    type State = u64;

    fn start(&self) -> u64 {
        0
    }

    fn is_read(&self, op: &SitesOp) -> bool {
        matches!(op, SitesOp::Read(_))
    }

    fn step(&self, state: &u64, op: &SitesOp) -> Option<u64> {
        match op {
            SitesOp::Change { from, to } => (from == state).then_some(*to),
            SitesOp::Read(value) => (value == state).then_some(*state),
        }
    }
}

type Keys = BTreeMap<u8, Vec<TimedOp<KeyOp>>>;
type Holdings = BTreeMap<(u64, u64), Vec<TimedOp<HoldingOp>>>;

/// The histories of one world.
#[derive(Default)]
pub(super) struct Histories {
    keys: Mutex<Keys>,
    holdings: Mutex<Holdings>,
    sites: Mutex<Vec<TimedOp<SitesOp>>>,
    over: AtomicBool,
}

impl Histories {
    /// Signals the clients to stop.
    pub(super) fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    /// Whether the clients should stop.
    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// Records that a node served a key.
    pub(super) fn record_served(
        &self,
        key: u8,
        called: u64,
        returned: u64,
        node: u64,
        version: u64,
    ) {
        let op = KeyOp::Served { node, version };
        self.record_key_op(key, TimedOp { op, called, returned: Some(returned) });
    }

    /// Records an operation on a key.
    pub(super) fn record_key_op(&self, key: u8, called: TimedOp<KeyOp>) {
        self.keys.lock().entry(key).or_default().push(called);
    }

    /// Records a write or read of a node's holding of an object.
    pub(super) fn record_holding_op(&self, register: (u64, u64), called: TimedOp<HoldingOp>) {
        self.holdings.lock().entry(register).or_default().push(called);
    }

    /// Records that the last write to a holding returned at `at`.
    pub(super) fn record_write_returned(&self, register: (u64, u64), at: u64) {
        let mut holdings = self.holdings.lock();
        let is_write = |called: &&mut TimedOp<HoldingOp>| matches!(called.op, HoldingOp::Write(_));
        let history = holdings.entry(register).or_default();
        if let Some(last) = history.iter_mut().rev().find(is_write) {
            last.returned = Some(at);
        }
    }

    /// Records a change or read of the sites. Returns the operation's number.
    pub(super) fn record_sites_op(&self, called: TimedOp<SitesOp>) -> usize {
        let mut sites = self.sites.lock();
        sites.push(called);
        sites.len() - 1
    }

    /// Records that the operation `number` returned at `at`.
    pub(super) fn sites_returned(&self, number: usize, at: u64) {
        if let Some(called) = self.sites.lock().get_mut(number) {
            called.returned = Some(at);
        }
    }

    /// Counts the operations with a known outcome: served requests, purges, and index operations.
    pub(super) fn counts(&self) -> (u64, u64, u64) {
        let keys = self.keys.lock();
        let count = |wanted: fn(&KeyOp) -> bool| {
            let all = keys.values().flatten().filter(|called| called.returned.is_some());
            all.filter(|called| wanted(&called.op)).count() as u64
        };
        let served = count(|op| matches!(op, KeyOp::Served { .. }));
        let purged = count(|op| *op == KeyOp::Purge);
        let holdings = self.holdings.lock();
        let known = holdings.values().flatten().filter(|called| called.returned.is_some());
        (served, purged, known.count() as u64)
    }

    /// Returns a violation for each history that is not linearizable.
    pub(super) fn find_violations(&self) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        for (key, history) in self.keys.lock().iter() {
            // A purge that may not have happened forbids nothing.
            let known = history.iter().filter(|called| called.returned.is_some());
            if let Some(what) = describe_violation(&KeyModel, &known.cloned().collect::<Vec<_>>()) {
                found.push(("purge is linearizable", format!("key {key}: {what}")));
            }
        }
        for ((node, object), history) in self.holdings.lock().iter() {
            if let Some(what) = describe_violation(&HoldingModel, history) {
                let what = format!("node {node}, object {object}: {what}");
                found.push(("index is linearizable", what));
            }
        }
        if let Some(what) = describe_violation(&SitesModel, &self.sites.lock()) {
            found.push(("sites are linearizable", what));
        }
        found
    }
}

fn describe_violation<M: Model<Op: std::fmt::Debug>>(
    model: &M,
    history: &[TimedOp<M::Op>],
) -> Option<String> {
    match linear::check(model, history) {
        Linearizability::Linearizable => None,
        Linearizability::Undecided => Some(format!("undecided after {} operations", history.len())),
        Linearizability::Broken(ordered) => {
            let mut sorted: Vec<_> = history.iter().collect();
            sorted.sort_by_key(|called| called.called);
            let near = ordered.saturating_sub(6)..(ordered + 6).min(sorted.len());
            Some(format!("of {} operations {ordered} fit; near {:?}", history.len(), &sorted[near]))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn called(op: KeyOp, called: u64, returned: Option<u64>) -> TimedOp<KeyOp> {
        TimedOp { op, called, returned }
    }

    fn served(version: u64, at: u64, until: u64) -> TimedOp<KeyOp> {
        called(KeyOp::Served { node: 1, version }, at, Some(until))
    }

    #[test]
    fn a_purged_version_is_served_only_to_requests_that_began_before_the_purge_returned() {
        let update = called(KeyOp::Update(2), 5, Some(5));
        let purge = called(KeyOp::Purge, 10, Some(20));
        let judge = |more: TimedOp<KeyOp>| {
            linear::check(&KeyModel, &[served(1, 1, 2), update.clone(), purge.clone(), more])
        };
        assert_eq!(judge(served(1, 19, 40)), Linearizability::Linearizable);
        assert_eq!(judge(served(2, 21, 22)), Linearizability::Linearizable);
        assert_eq!(judge(served(1, 21, 22)), Linearizability::Broken(3));
        assert!(
            matches!(judge(served(3, 21, 22)), Linearizability::Broken(_)),
            "this version does not exist yet"
        );
    }

    #[test]
    fn a_change_of_sites_must_be_based_on_the_current_table() {
        let op = |op, called, returned| TimedOp { op, called, returned };
        let change = |from, to, at, returned| op(SitesOp::Change { from, to }, at, returned);
        let judge = |last| {
            let one = change(0, 7, 1, Some(5));
            // Two changes are based on the same table, so the second has no effect.
            linear::check(&SitesModel, &[one, change(0, 8, 2, None), last])
        };
        assert_eq!(judge(op(SitesOp::Read(7), 6, Some(7))), Linearizability::Linearizable);
        assert_eq!(judge(change(7, 9, 6, Some(7))), Linearizability::Linearizable);
        assert!(matches!(judge(op(SitesOp::Read(8), 6, Some(7))), Linearizability::Broken(_)));
        assert!(matches!(judge(change(0, 9, 6, Some(7))), Linearizability::Broken(_)));
    }

    #[test]
    fn a_purge_with_an_unknown_outcome_allows_old_and_new_versions() {
        let update = called(KeyOp::Update(2), 5, Some(5));
        let purge = called(KeyOp::Purge, 10, None);
        let all = [update, purge, served(1, 30, 31), served(2, 32, 33)];
        assert_eq!(linear::check(&KeyModel, &all), Linearizability::Linearizable);
    }
}
