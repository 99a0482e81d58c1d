//! Remembers which refusals were logged: the first refusal of a kind to a peer is worth a log line,
//! the thousandth is not. Metrics count all of them.
//!
//! Invariant: memory is bounded whatever peers do. The set is cleared when it is full, so a flood of
//! peers can only repeat log lines.

use std::collections::HashSet;
use std::hash::Hash;

use parking_lot::Mutex;

/// Most pairs of peer and kind that are remembered.
const PAIRS_MAX: usize = 4_096;

/// The pairs of peer and kind that were logged.
#[derive(Debug)]
pub struct LoggedRefusals<P, K>(Mutex<HashSet<(P, K)>>);

impl<P, K> Default for LoggedRefusals<P, K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<P: Eq + Hash, K: Eq + Hash> LoggedRefusals<P, K> {
    /// Returns true for the first refusal of `kind` to `peer`, which should be logged.
    pub fn is_first(&self, peer: P, kind: K) -> bool {
        let mut logged = self.0.lock();
        if logged.len() >= PAIRS_MAX {
            logged.clear();
        }
        logged.insert((peer, kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_peer_and_kind_is_logged_once() {
        let refusals = LoggedRefusals::default();
        assert!(refusals.is_first("a", 1));
        assert!(!refusals.is_first("a", 1));
        assert!(refusals.is_first("a", 2));
        assert!(refusals.is_first("b", 1));
    }

    #[test]
    fn a_flood_of_peers_is_bounded() {
        let refusals = LoggedRefusals::default();
        for peer in 0..3 * PAIRS_MAX {
            refusals.is_first(peer, ());
        }
        assert!(refusals.0.lock().len() <= PAIRS_MAX);
    }
}
