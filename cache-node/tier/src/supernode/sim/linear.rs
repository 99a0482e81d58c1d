//! PURE. Checks whether a history of overlapping operations is linearizable: whether each operation
//! can be given a point between its call and its return so that the resulting sequence satisfies
//! the model.
//!
//! This is Wing and Gong's search (1993) with Lowe's memoization (2017). An operation whose outcome
//! is unknown never returns, and may never have happened.

use std::collections::HashSet;
use std::hash::Hash;

/// Most steps of a search; after that, it is undecided.
const STEPS_MAX: usize = 300_000;

/// An operation, with the times of its call and its return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TimedOp<O> {
    pub(super) op: O,
    pub(super) called: u64,
    /// `None`: the outcome is unknown.
    pub(super) returned: Option<u64>,
}

/// The sequential specification of an object.
pub(super) trait Model {
    type Op;
    type State: Clone + Eq + Hash;

    fn start(&self) -> Self::State;

    /// Whether the operation never changes the state.
    fn is_read(&self, op: &Self::Op) -> bool;

    /// The state after the operation with its outcome; `None` when that outcome is impossible here.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Linearizability {
    Linearizable,
    /// The history is not linearizable; at most this many operations could be ordered.
    Broken(usize),
    Undecided,
}

/// Checks a history against a model.
pub(super) fn check<M: Model>(model: &M, history: &[TimedOp<M::Op>]) -> Linearizability {
    let mut order: Vec<&TimedOp<M::Op>> = history.iter().collect();
    order.sort_by_key(|called| called.called);
    let required = order.iter().filter(|called| called.returned.is_some()).count();
    let mut search = OrderSearch {
        model,
        order: &order,
        tried: HashSet::new(),
        done: vec![0; order.len().div_ceil(64)],
        steps: 0,
        best: 0,
    };
    match search.search_from(model.start(), required, 0) {
        Some(true) => Linearizability::Linearizable,
        Some(false) => Linearizability::Broken(search.best),
        None => Linearizability::Undecided,
    }
}

struct OrderSearch<'a, M: Model> {
    model: &'a M,
    order: &'a [&'a TimedOp<M::Op>],
    tried: HashSet<(Vec<u64>, M::State)>,
    done: Vec<u64>,
    steps: usize,
    best: usize,
}

impl<M: Model> OrderSearch<'_, M> {
    fn is_done(&self, at: usize) -> bool {
        self.done[at / 64] & (1 << (at % 64)) != 0
    }

    /// Returns the operations that may come next, with a known and with an unknown outcome, and the
    /// first remaining one.
    fn candidates(&self, from: usize) -> (Vec<usize>, Vec<usize>, usize) {
        let mut known = Vec::new();
        let mut unknown = Vec::new();
        let mut first = None;
        // An operation cannot come before one that returned before it was called.
        let mut limit = u64::MAX;
        for at in (from..self.order.len()).filter(|at| !self.is_done(*at)) {
            let called = self.order[at];
            first.get_or_insert(at);
            if called.called > limit {
                break;
            }
            limit = limit.min(called.returned.unwrap_or(u64::MAX));
            match called.returned {
                Some(_) => known.push(at),
                None => unknown.push(at),
            }
        }
        (known, unknown, first.unwrap_or(from))
    }

    fn mark(&mut self, at: usize, done: bool) {
        if done {
            self.done[at / 64] |= 1 << (at % 64)
        } else {
            self.done[at / 64] &= !(1 << (at % 64))
        }
    }

    /// Marks as done every read that may come next and matches the state, and returns them. This is
    /// safe, because taking such a read early keeps any valid order valid.
    fn take_reads(&mut self, state: &M::State, from: usize) -> Vec<usize> {
        let mut taken = Vec::new();
        loop {
            let (known, _, _) = self.candidates(from);
            let fits = |at: &usize| {
                let op = &self.order[*at].op;
                self.model.is_read(op) && self.model.step(state, op).is_some()
            };
            let reads: Vec<usize> = known.into_iter().filter(fits).collect();
            if reads.is_empty() {
                return taken;
            }
            reads.iter().for_each(|at| self.mark(*at, true));
            taken.extend(reads);
        }
    }

    /// Whether the `left` operations that returned can be put in order from here; all before `from`
    /// are done. `None` when that takes too long.
    fn search_from(&mut self, state: M::State, left: usize, from: usize) -> Option<bool> {
        let reads = self.take_reads(&state, from);
        let left = left - reads.len();
        let found = self.branch(&state, left, from);
        if found == Some(false) {
            reads.into_iter().for_each(|at| self.mark(at, false));
        }
        found
    }

    fn branch(&mut self, state: &M::State, left: usize, from: usize) -> Option<bool> {
        self.best = self.best.max(self.done.iter().map(|d| d.count_ones() as usize).sum());
        if left == 0 {
            return Some(true);
        }
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return None;
        }
        let (known, unknown, first) = self.candidates(from);
        // Try operations with a known outcome first: the others are rarely needed.
        for at in known.into_iter().chain(unknown) {
            let called = self.order[at];
            let Some(next) = self.model.step(state, &called.op) else { continue };
            self.mark(at, true);
            if self.tried.insert((self.done.clone(), next.clone())) {
                let left = left - usize::from(called.returned.is_some());
                match self.search_from(next, left, first) {
                    Some(false) => {}
                    decided => return decided,
                }
            }
            self.mark(at, false);
        }
        Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A register: writes always succeed, reads see the last write.
    struct Register;

    #[derive(Clone, Copy)]
    enum Op {
        Write(u64),
        Read(u64),
    }

    impl Model for Register {
        type Op = Op;
        type State = u64;

        fn start(&self) -> u64 {
            0
        }

        fn is_read(&self, op: &Op) -> bool {
            matches!(op, Op::Read(_))
        }

        fn step(&self, state: &u64, op: &Op) -> Option<u64> {
            match op {
                Op::Write(value) => Some(*value),
                Op::Read(value) => (value == state).then_some(*state),
            }
        }
    }

    fn check_register(history: &[(Op, u64, Option<u64>)]) -> Linearizability {
        let called = |(op, called, returned): &(Op, u64, Option<u64>)| TimedOp {
            op: *op,
            called: *called,
            returned: *returned,
        };
        check(&Register, &history.iter().map(called).collect::<Vec<_>>())
    }

    #[test]
    fn overlapping_operations_may_take_either_order() {
        let w = Op::Write;
        let r = Op::Read;
        assert_eq!(check_register(&[]), Linearizability::Linearizable);
        assert_eq!(
            check_register(&[(w(1), 0, Some(9)), (r(0), 1, Some(2))]),
            Linearizability::Linearizable
        );
        assert_eq!(
            check_register(&[(w(1), 0, Some(9)), (r(1), 1, Some(2))]),
            Linearizability::Linearizable
        );
        let both = [(w(1), 0, Some(9)), (w(2), 0, Some(9)), (r(2), 10, Some(11))];
        assert_eq!(check_register(&both), Linearizability::Linearizable);
        assert_eq!(
            check_register(&[both[0], both[1], (r(1), 10, Some(11))]),
            Linearizability::Linearizable
        );
    }

    #[test]
    fn stale_and_lost_values_are_found() {
        let w = Op::Write;
        let r = Op::Read;
        assert_eq!(
            check_register(&[(w(1), 0, Some(1)), (r(0), 2, Some(3))]),
            Linearizability::Broken(1)
        );
        // A later read cannot return the old value after an earlier read returned the new one.
        let back =
            [(w(1), 0, Some(9)), (r(1), 1, Some(2)), (r(0), 3, Some(4)), (w(2), 20, Some(21))];
        assert!(matches!(check_register(&back), Linearizability::Broken(_)));
        let lost = [(w(1), 0, Some(1)), (w(2), 2, Some(3)), (r(1), 4, Some(5))];
        assert!(matches!(check_register(&lost), Linearizability::Broken(_)));
    }

    #[test]
    fn an_unknown_outcome_may_happen_late_or_never() {
        let w = Op::Write;
        let r = Op::Read;
        let unknown = (w(1), 0, None);
        assert_eq!(check_register(&[unknown, (r(0), 2, Some(3))]), Linearizability::Linearizable);
        assert_eq!(
            check_register(&[unknown, (r(0), 2, Some(3)), (r(1), 4, Some(5))]),
            Linearizability::Linearizable
        );
        let twice = [unknown, (r(1), 2, Some(3)), (w(2), 4, Some(5)), (r(1), 6, Some(7))];
        assert!(matches!(check_register(&twice), Linearizability::Broken(_)), "it happens once");
        assert!(matches!(
            check_register(&[(w(1), 5, None), (r(1), 2, Some(3))]),
            Linearizability::Broken(_)
        ));
    }

    #[test]
    fn long_histories_are_decided() {
        let mut history = Vec::new();
        for n in 1..=400u64 {
            history.push((Op::Write(n), n * 10, Some(n * 10 + 12)));
            history.push((Op::Read(n), n * 10 + 11, Some(n * 10 + 15)));
        }
        assert_eq!(check_register(&history), Linearizability::Linearizable);
        history.push((Op::Read(7), 9_000, Some(9_001)));
        assert!(matches!(check_register(&history), Linearizability::Broken(_)));
    }
}
