//! Detects the loss of a majority of the super-nodes, lists the survivors, and suggests a remedy.
//! The operator never starts a recovery on its own.

use super::Gate;
use super::facts::{DesiredTier, ObservedTier, SuperNodeFacts};

/// A majority of the super-nodes is lost or has not returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MajorityLoss {
    /// True if their volumes, and with them their identities, are gone. Otherwise they are only not
    /// running, and may return.
    pub permanent: bool,
    /// One of the lost super-nodes that are still known.
    pub lost: Option<String>,
    /// The super-nodes from which the cluster could continue.
    pub survivors: Vec<String>,
    /// A description of the loss.
    pub finding: String,
    /// What to do.
    pub remedy: String,
}

const RECOVER_FROM_SURVIVOR: &str = "set spec.paused, delete the survivors' pods, run `shoal recover` on the \
                        volume of one of them, and unset spec.paused";
const RECREATE_CLUSTER: &str = "delete the CacheCluster and re-create it: pools and CacheSites stay, and join the new \
     cluster";
const RESTORE_FIRST: &str = "bring them back, and they resume; only if that is impossible,";

impl MajorityLoss {
    /// The description of the loss, and the remedy.
    pub fn message(&self) -> String {
        format!("{}: {}", self.finding, self.remedy)
    }

    /// The gate that blocks all steps during the loss.
    pub(super) fn gate(&self) -> Gate {
        if self.permanent { Gate::Recovery } else { Gate::TierUnknown }
    }
}

/// Detects whether a majority of the super-nodes is lost. Returns `None` while the tier responds.
pub fn loss(observed: &ObservedTier, wanted: &DesiredTier) -> Option<MajorityLoss> {
    if observed.tier.is_some() || !observed.founded {
        return None;
    }
    let all = observed.members.len();
    let divide = |lost: &dyn Fn(&SuperNodeFacts) -> bool| -> (Vec<String>, Vec<String>) {
        let (lost, rest): (Vec<_>, Vec<_>) = observed.members.iter().partition(|m| lost(m));
        let names =
            |members: Vec<&SuperNodeFacts>| members.iter().map(|m| m.name.clone()).collect();
        (names(lost), names(rest))
    };
    let gone = |member: &SuperNodeFacts| member.volume_missing_since_s.is_some();
    let (mut lost, mut survivors) = divide(&gone);
    let permanent = lost.len() * 2 >= all;
    if !permanent {
        (lost, survivors) = divide(&|member| gone(member) || !member.is_running());
        let for_s = observed.tier_away_since_s.map(|since| observed.now_s.saturating_sub(since));
        if lost.len() * 2 < all || for_s.is_none_or(|for_s| for_s < wanted.replace_after_s) {
            return None;
        }
    }
    let finding = match permanent {
        true if survivors.is_empty() => {
            "no super-node has its volume any more, and the index is gone".to_owned()
        }
        true => format!("{} of {all} super-nodes' volumes are gone", lost.len()),
        false => format!("{} of {all} super-nodes do not run ({})", lost.len(), lost.join(", ")),
    };
    let remedy = if survivors.is_empty() { RECREATE_CLUSTER } else { RECOVER_FROM_SURVIVOR };
    let remedy = if permanent { remedy.to_owned() } else { format!("{RESTORE_FIRST} {remedy}") };
    Some(MajorityLoss { permanent, lost: lost.into_iter().next(), survivors, finding, remedy })
}
