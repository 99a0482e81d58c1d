//! PURE. Counts how often each member was lost recently: it was declared down, or its process
//! restarted.
//!
//! Every super-node counts by itself from the same log, so that a new leader has about the same
//! counts as the old one.

use std::collections::{BTreeMap, VecDeque};

use shoal_proto::NodeId;

/// How long a loss counts, in milliseconds.
const MEMORY_MS: u64 = 3_600_000;
/// Most losses that are counted per member.
const LOSSES_MAX: usize = 16;

#[derive(Debug, Default)]
struct LossHistory {
    up: bool,
    losses: VecDeque<u64>,
}

/// The losses of all members.
#[derive(Debug, Default)]
pub struct Flaps {
    tracks: BTreeMap<NodeId, LossHistory>,
}

impl Flaps {
    /// Updates the members and whether they are up.
    pub fn update(&mut self, now_ms: u64, members: impl Iterator<Item = (NodeId, bool)>) {
        let mut before = std::mem::take(&mut self.tracks);
        for (id, up) in members {
            let mut track =
                before.remove(&id).unwrap_or(LossHistory { up, losses: VecDeque::new() });
            if track.up && !up {
                track.record_loss(now_ms);
            }
            track.up = up;
            let is_expired = |at: &u64| now_ms.saturating_sub(*at) >= MEMORY_MS;
            while track.losses.front().is_some_and(is_expired) {
                track.losses.pop_front();
            }
            self.tracks.insert(id, track);
        }
    }

    /// Notes that a member's process restarted without being declared down.
    pub fn record_restart(&mut self, now_ms: u64, id: NodeId) {
        if let Some(track) = self.tracks.get_mut(&id).filter(|track| track.up) {
            track.record_loss(now_ms);
        }
    }

    /// Returns how often a member was lost in the last hour.
    pub fn count(&self, id: NodeId) -> u32 {
        self.tracks.get(&id).map_or(0, |track| track.losses.len() as u32)
    }
}

impl LossHistory {
    fn record_loss(&mut self, now_ms: u64) {
        if self.losses.len() >= LOSSES_MAX {
            self.losses.pop_front();
        }
        self.losses.push_back(now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    #[test]
    fn losses_are_counted_for_an_hour() {
        let mut flaps = Flaps::default();
        flaps.update(0, [(A, true), (B, false)].into_iter());
        assert_eq!((flaps.count(A), flaps.count(B)), (0, 0), "it was down before");
        for (at, up) in [(10, false), (20, false), (30, true), (40, false)] {
            flaps.update(at, [(A, up), (B, true)].into_iter());
        }
        assert_eq!((flaps.count(A), flaps.count(B)), (2, 0));
        flaps.update(MEMORY_MS + 10, [(A, true), (B, true)].into_iter());
        assert_eq!(flaps.count(A), 1);
        flaps.update(MEMORY_MS + 40, [(A, true), (B, true)].into_iter());
        assert_eq!(flaps.count(A), 0);
    }

    #[test]
    fn a_restart_counts_once() {
        let mut flaps = Flaps::default();
        flaps.update(0, [(A, true)].into_iter());
        flaps.record_restart(1, A);
        assert_eq!(flaps.count(A), 1);
        flaps.update(2, [(A, false)].into_iter());
        flaps.record_restart(3, A);
        assert_eq!(flaps.count(A), 2, "declared down, so it is counted already");
        flaps.update(4, std::iter::empty());
        assert_eq!(flaps.count(A), 0, "no longer a member");
    }

    #[test]
    fn recorded_losses_are_bounded() {
        let mut flaps = Flaps::default();
        for at in 0..200 {
            flaps.update(at, [(A, at % 2 == 0)].into_iter());
        }
        assert_eq!(flaps.count(A) as usize, LOSSES_MAX);
    }
}
