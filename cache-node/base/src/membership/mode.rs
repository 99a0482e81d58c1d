//! PURE. A member's mode: how nodes currently find objects at other nodes.
//!
//! | mode | condition |
//! |---|---|
//! | pure | no super-node with a quorum answers this member |
//! | hybrid | a super-node answers, and the tier has one voter: a central index |
//! | super-node | the tier has two or more voters; with two, losing one stops writes |
//!
//! Invariants: the first observation and the loss of the tier take effect at once, since the
//! session lease has already expired by then. Any other change must persist before it is shown, so
//! that an election or a two-step membership change does not show a mode that never existed. What a
//! member may do depends on its lease, never on the mode shown.

/// How long another change must persist before it is shown, in milliseconds.
const SETTLE_MS: u64 = 1_000;

named! {
    /// How nodes find objects at other nodes.
    pub enum Mode {
        /// No super-node answers: nodes find home nodes by rendezvous hashing.
        Pure = "pure",
        /// One super-node keeps the index.
        Hybrid = "hybrid",
        /// Several super-nodes replicate the index.
        SuperNode = "super-node",
    }
}

/// What a member observes of the tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierObservation {
    /// A super-node answers: the session lease is valid; on a super-node: it knows the committed
    /// state.
    pub tier_reachable: bool,
    /// Number of voters in the view.
    pub voters: usize,
}

impl TierObservation {
    /// The mode, and its reason.
    fn mode(self) -> (Mode, String) {
        let (mode, why) = match (self.tier_reachable, self.voters) {
            (false, _) => (Mode::Pure, "no super-node with a quorum answers"),
            (true, 0 | 1) => (Mode::Hybrid, "one super-node keeps the index"),
            (true, 2) => (Mode::SuperNode, "2 voters: the loss of one stops writes"),
            (true, voters) => return (Mode::SuperNode, format!("{voters} voters keep the index")),
        };
        (mode, why.to_owned())
    }
}

/// The mode that is shown to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedMode {
    /// The mode.
    pub mode: Mode,
    /// Unix milliseconds of the last change of mode.
    pub since_ms: u64,
    /// The reason for the mode.
    pub why: String,
}

/// Tracks a member's mode over time.
#[derive(Debug)]
pub struct ModeTracker {
    shown: ReportedMode,
    settled: bool,
    /// A different observed mode, and the time since which it has persisted.
    other: Option<(Mode, u64)>,
}

impl ModeTracker {
    /// Starts in pure mode.
    pub fn new(unix_ms: u64) -> Self {
        let (mode, why) = TierObservation { tier_reachable: false, voters: 0 }.mode();
        Self { shown: ReportedMode { mode, since_ms: unix_ms, why }, settled: false, other: None }
    }

    /// Records an observation at `now_ms` (monotonic); returns true if the mode has changed.
    pub fn observe(&mut self, now_ms: u64, unix_ms: u64, observation: TierObservation) -> bool {
        let (mode, why) = observation.mode();
        if mode == self.shown.mode {
            self.other = None;
            self.shown.why = why;
            return false;
        }
        let since = match self.other {
            Some((other, since)) if other == mode => since,
            _ => now_ms,
        };
        self.other = Some((mode, since));
        let at_once = !self.settled || mode == Mode::Pure;
        if !at_once && now_ms < since + SETTLE_MS {
            return false;
        }
        *self = Self {
            shown: ReportedMode { mode, since_ms: unix_ms, why },
            settled: true,
            other: None,
        };
        true
    }

    /// The current mode.
    pub fn reported(&self) -> &ReportedMode {
        &self.shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observation(tier: bool, voters: usize) -> TierObservation {
        TierObservation { tier_reachable: tier, voters }
    }

    /// Records observations at intervals of 100 ms and returns the resulting changes of mode.
    fn mode_changes(observations: impl IntoIterator<Item = TierObservation>) -> Vec<(u64, Mode)> {
        let mut modes = ModeTracker::new(0);
        let at = observations.into_iter().enumerate().map(|(i, sight)| (i as u64 * 100, sight));
        let mut changes = Vec::new();
        for (now, sight) in at {
            if modes.observe(now, now, sight) {
                changes.push((modes.reported().since_ms, modes.reported().mode));
            }
        }
        changes
    }

    #[test]
    fn first_observation_and_tier_loss_are_reported_at_once() {
        let observations = [
            observation(true, 3),
            observation(true, 3),
            observation(false, 3),
            observation(false, 3),
        ];
        assert_eq!(mode_changes(observations), [(0, Mode::SuperNode), (200, Mode::Pure)]);
        assert_eq!(mode_changes([observation(true, 1)]), [(0, Mode::Hybrid)]);
    }

    #[test]
    fn tier_return_is_reported_only_after_it_persists() {
        let mut observations = vec![observation(true, 3), observation(false, 3)];
        // Nine observations are less than a second; an interruption restarts the count.
        observations.extend([observation(true, 3); 9]);
        observations.push(observation(false, 3));
        observations.extend([observation(true, 3); 11]);
        let expected = [(0, Mode::SuperNode), (100, Mode::Pure), (2_200, Mode::SuperNode)];
        assert_eq!(mode_changes(observations), expected);
    }

    #[test]
    fn two_step_change_reports_only_the_final_mode() {
        let mut observations = vec![observation(true, 1)];
        observations.extend([observation(true, 2); 4]);
        observations.extend([observation(true, 3); 11]);
        assert_eq!(mode_changes(observations), [(0, Mode::Hybrid), (1_100, Mode::SuperNode)]);
    }

    #[test]
    fn flapping_tier_is_reported_as_lost() {
        let flaps = (0..200).map(|i| observation(i % 5 != 4, 3));
        assert_eq!(mode_changes(flaps), [(0, Mode::SuperNode), (400, Mode::Pure)]);
    }

    #[test]
    fn reason_is_updated_without_a_mode_change() {
        let mut modes = ModeTracker::new(0);
        modes.observe(0, 7, observation(true, 3));
        modes.observe(10, 8, observation(true, 2));
        assert_eq!((modes.reported().mode, modes.reported().since_ms), (Mode::SuperNode, 7));
        assert!(modes.reported().why.contains("2 voters"), "{:?}", modes.reported());
    }
}
