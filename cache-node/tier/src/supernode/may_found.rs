//! Whether a super-node with an empty disk may found a tier, although its configuration says that
//! it is the founder. It may not while a configured member knows a tier, and not before silent
//! members had time to start.

use futures::future::join_all;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::home_client::HomeClient;
use shoal_proto::wire::v1::index_client::IndexClient;
use shoal_proto::{ClusterId, RpcError};

use crate::membership::tier::{Foreign, TierId};
use crate::rpc::{Channels, with_deadline};
use crate::{as_ms, clock, ms};

/// How long a founder waits for configured members that do not answer, in milliseconds: they may be
/// starting, with data. It does not wait if all answer.
const LATE_MS: u64 = 15_000;
/// Between two rounds of requests, in milliseconds.
const PAUSE_MS: u64 = 250;

/// The answer of a configured member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// It knows a tier.
    Tier,
    /// It knows no tier.
    Nothing,
    /// It does not answer.
    Silent,
}

/// What a founder does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Found,
    Join,
    AskAgain,
}

/// PURE. Decides after `waited_ms`. If a lost tier is replaced, silent members are known to be
/// lost.
pub(super) fn decide(answers: &[Answer], waited_ms: u64, replaces_lost: bool) -> Step {
    if answers.contains(&Answer::Tier) {
        return Step::Join;
    }
    let is_waiting = answers.contains(&Answer::Silent) && waited_ms < LATE_MS;
    if is_waiting && !replaces_lost { Step::AskAgain } else { Step::Found }
}

/// Asks the members at `addresses` until it is certain whether a tier may be founded. `lost_us` is
/// set if the new tier replaces a lost one, as in [`TierId::lost_us`].
pub async fn may_found(
    cluster_id: &ClusterId,
    channels: &Channels,
    (addresses, lost_us): (&[String], Option<u64>),
) -> bool {
    let begun = clock::monotonic();
    let mut is_first = true;
    loop {
        let asked = addresses.iter().map(|to| query_member(cluster_id, channels, to, lost_us));
        match decide(&join_all(asked).await, as_ms(clock::since(begun)), lost_us.is_some()) {
            Step::Found => return true,
            Step::Join => return false,
            Step::AskAgain => {}
        }
        if std::mem::take(&mut is_first) {
            let addresses = addresses.join(", ");
            tracing::info!(addresses, "waiting for configured members that may know a tier");
        }
        tokio::time::sleep(ms(PAUSE_MS)).await;
    }
}

async fn query_member(
    cluster_id: &ClusterId,
    channels: &Channels,
    address: &str,
    lost_us: Option<u64>,
) -> Answer {
    let asked = async {
        let mut client = IndexClient::new(channels.to(address, "")?);
        with_deadline(ms(RPC_DEADLINE_MS), client.whois(v1::WhoisRequest::default())).await
    };
    let followed = async {
        let mut client = HomeClient::new(channels.to(address, "")?);
        with_deadline(ms(RPC_DEADLINE_MS), client.followed(v1::FollowedRequest {})).await
    };
    let knows = match asked.await {
        Ok(reply) => {
            let named = reply.leader_node_id != 0 || !reply.super_nodes.is_empty();
            reply.cluster_id == cluster_id.as_str() && (named || reply.tier.is_some())
        }
        // The member may be a node with `role = "auto"` that is not a super-node now.
        Err(_) => match followed.await {
            Ok(reply) => reply.tier.is_some_and(|tier| !is_lost(tier.into(), lost_us)),
            Err(RpcError { .. }) => return Answer::Silent,
        },
    };
    if knows { Answer::Tier } else { Answer::Nothing }
}

/// Whether the tier that a node follows is the one to be replaced.
fn is_lost(followed: TierId, lost_us: Option<u64>) -> bool {
    let Some(lost_us) = lost_us else { return false };
    let log = |error: &Foreign| tracing::warn!(%error, "the nodes' tier is not replaced");
    followed.check_replaceable(lost_us).inspect_err(log).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tier_is_founded_once_nobody_can_know_of_another() {
        use Answer::{Nothing, Silent, Tier};
        assert_eq!(decide(&[], 0, false), Step::Found, "it is the only one");
        assert_eq!(decide(&[Nothing, Nothing], 0, false), Step::Found);
        assert_eq!(decide(&[Nothing, Silent], 0, false), Step::AskAgain);
        assert_eq!(decide(&[Nothing, Silent], LATE_MS, false), Step::Found);
        assert_eq!(decide(&[Silent, Tier], LATE_MS, false), Step::Join);
    }

    #[test]
    fn whoever_replaces_a_lost_tier_waits_for_nobody_and_still_joins_a_living_one() {
        assert_eq!(decide(&[Answer::Silent], 0, true), Step::Found);
        assert_eq!(decide(&[Answer::Silent, Answer::Tier], 0, true), Step::Join);
    }
}
