//! PURE. Identifies the tier whose index a member's data belongs to, and decides whether a node may
//! switch to another tier.
//!
//! Positions have a meaning only within one log. A tier that replaces a lost one starts its log at
//! its time of founding in microseconds. That is beyond every position of the lost tier, which
//! wrote far fewer than a million entries per second, so positions of these two tiers can be
//! compared. Positions of any other two tiers cannot, and a node never switches between such tiers.
//!
//! A tier can replace an earlier replacement only if it names that tier explicitly. Otherwise, with
//! a setting left over in a configuration file, a founder with an empty disk could take over the
//! nodes of a working tier.

use std::fmt;
use std::str::FromStr;

use shoal_proto::wire::v1;

/// Identifies a tier and its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierId {
    /// Time of founding in Unix microseconds; 0 if unknown.
    pub founded_us: u64,
    /// Number of recoveries from the loss of the majority.
    pub generation: u64,
    /// The tier replaces one that was lost as a whole.
    pub replaces_lost: bool,
    /// `founded_us` of the lost tier, if that was itself a replacement; otherwise 0.
    pub lost_us: u64,
}

/// Why a node must not follow a tier, with the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TierMismatch {
    /// The node followed another tier, and this one does not replace it.
    #[error(
        "the node's data belongs to another tier of this cluster; start the former super-nodes \
         again, or, if all of them are lost for good, empty this super-node's data directory and \
         start it once with cluster.replace_lost_tier = true"
    )]
    Another,
    /// This tier replaces a lost one, but was founded before the node's newest data.
    #[error(
        "the node follows a later tier; stop this super-node. If its tier is meant to replace the \
         other, correct the clock, empty its data directory and start it again"
    )]
    Earlier,
    /// The node's tier, founded at this time, is a replacement that this tier does not name.
    #[error(
        "cluster.replace_lost_tier was used before, for the tier that the node follows; remove the \
         key, empty this super-node's data directory and start the other super-nodes. If all of them \
         are lost again, empty it and start it with cluster.lost_tier = {0} as well"
    )]
    Replaced(u64),
    /// The node's tier was recovered without this super-node.
    #[error(
        "the node's tier was recovered without this super-node; empty this super-node's data \
         directory to join it anew. If all super-nodes were restored, use `shoal recover --restored`"
    )]
    Superseded,
}

impl TierId {
    /// The first position of the tier's log.
    pub fn first_position(&self) -> u64 {
        if self.replaces_lost { self.founded_us } else { 0 }
    }

    /// Whether both ids belong to the same tier, possibly before and after a recovery.
    pub fn is_same(&self, other: &Self) -> bool {
        self.founded_us == other.founded_us
    }

    /// Checks that a node may follow this tier. `known` is the tier that it has followed so far,
    /// and `fence_position` its newest fence.
    ///
    /// # Errors
    /// The reason why it must not.
    pub fn admits(&self, known: Option<&Self>, fence_position: u64) -> Result<(), TierMismatch> {
        let Some(known) = known else { return Ok(()) };
        if self.is_same(known) {
            let superseded = known.generation > self.generation;
            return if superseded { Err(TierMismatch::Superseded) } else { Ok(()) };
        }
        if !self.replaces_lost {
            return Err(TierMismatch::Another);
        }
        if self.founded_us <= known.founded_us.max(fence_position) {
            return Err(TierMismatch::Earlier);
        }
        known.check_replaceable(self.lost_us)
    }

    /// Checks that a tier that names `lost_us` may replace this one. A node may have missed
    /// replacements, so a later tier may be named.
    ///
    /// # Errors
    /// When this tier is a replacement, and later than the named one.
    pub fn check_replaceable(&self, lost_us: u64) -> Result<(), TierMismatch> {
        let is_meant = !self.replaces_lost || self.founded_us <= lost_us;
        if is_meant { Ok(()) } else { Err(TierMismatch::Replaced(self.founded_us)) }
    }
}

/// Marks a tier that replaces a lost one in its text form.
const REPLACES_LOST: &str = "replaces-lost";

/// The text form in files and headers: `FOUNDED_US GENERATION`, optionally with `replaces-lost`
/// and `LOST_US`.
impl fmt::Display for TierId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { founded_us, generation, replaces_lost, lost_us } = self;
        write!(f, "{founded_us} {generation}")?;
        match (replaces_lost, lost_us) {
            (false, _) => Ok(()),
            (true, 0) => write!(f, " {REPLACES_LOST}"),
            (true, _) => write!(f, " {REPLACES_LOST} {lost_us}"),
        }
    }
}

impl FromStr for TierId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not a tier id; expected two numbers");
        let mut words = text.split_whitespace();
        let mut number = || words.next().and_then(|word| word.parse().ok()).ok_or_else(invalid);
        let founded_us = number()?;
        let generation = number()?;
        let replaces_lost = words.next() == Some(REPLACES_LOST);
        let lost_us = words.next().and_then(|word| word.parse().ok()).unwrap_or_default();
        Ok(Self { founded_us, generation, replaces_lost, lost_us })
    }
}

impl From<v1::TierIdentity> for TierId {
    fn from(wire: v1::TierIdentity) -> Self {
        let v1::TierIdentity { founded_us, generation, replaces_lost, lost_us } = wire;
        Self { founded_us, generation, replaces_lost, lost_us }
    }
}

impl From<TierId> for v1::TierIdentity {
    fn from(tier: TierId) -> Self {
        let TierId { founded_us, generation, replaces_lost, lost_us } = tier;
        Self { founded_us, generation, replaces_lost, lost_us }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tier(founded_us: u64, replaces_lost: bool) -> TierId {
        TierId { founded_us, replaces_lost, ..TierId::default() }
    }

    #[test]
    fn node_follows_only_its_own_tier_or_its_replacement() {
        let first = tier(100, false);
        let stray = tier(200, false);
        let next = tier(300, true);
        assert_eq!(stray.admits(None, 0), Ok(()), "it has never followed any");
        assert_eq!(first.admits(Some(&first), 90), Ok(()));
        assert_eq!(stray.admits(Some(&first), 90), Err(TierMismatch::Another));
        assert_eq!(next.admits(Some(&first), 90), Ok(()));
        assert_eq!(
            first.admits(Some(&next), 301),
            Err(TierMismatch::Another),
            "there is no way back"
        );
        assert_eq!(tier(400, true).admits(Some(&next), 310), Err(TierMismatch::Replaced(300)));
        let later = TierId { lost_us: 300, ..tier(400, true) };
        let left_over = TierId { founded_us: 500, ..later };
        assert_eq!(left_over.admits(Some(&later), 410), Err(TierMismatch::Replaced(400)));
        assert_eq!(later.admits(Some(&next), 310), Ok(()));
        assert_eq!(next.admits(Some(&later), 401), Err(TierMismatch::Earlier));
        assert_eq!(
            next.admits(Some(&first), 300),
            Err(TierMismatch::Earlier),
            "its clock was slow"
        );
    }

    #[test]
    fn data_without_a_tier_id_belongs_to_the_default_tier() {
        let before = TierId::default();
        assert_eq!(before.admits(Some(&before), 7), Ok(()));
        assert_eq!(tier(200, false).admits(Some(&before), 7), Err(TierMismatch::Another));
        assert_eq!(tier(200, true).admits(Some(&before), 7), Ok(()));
    }

    #[test]
    fn super_node_left_out_of_a_recovery_is_not_followed() {
        let recovered = TierId { generation: 2, ..tier(100, false) };
        assert_eq!(recovered.admits(Some(&tier(100, false)), 7), Ok(()));
        assert_eq!(tier(100, false).admits(Some(&recovered), 7), Err(TierMismatch::Superseded));
    }

    #[test]
    fn tier_id_round_trips_through_wire_and_text() {
        for (replaces_lost, lost_us) in [(false, 0), (true, 0), (true, 3)] {
            let named = TierId { founded_us: 5, generation: 2, replaces_lost, lost_us };
            assert_eq!(TierId::from(v1::TierIdentity::from(named)), named);
            assert_eq!(named.to_string().parse(), Ok(named));
        }
        assert!("".parse::<TierId>().is_err() && "5 x".parse::<TierId>().is_err());
    }
}
