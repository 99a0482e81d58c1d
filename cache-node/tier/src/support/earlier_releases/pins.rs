//! Keeps pins away from members of release 0.1. A super-node of that release would ignore commands
//! about pins, and its index would differ from the others.
//!
//! The first pin is refused while such a member is or may become a super-node. After the first pin,
//! such a member is refused. Plain nodes of that release may stay: they keep no pinned objects.

use std::collections::BTreeSet;

use shoal_proto::RpcError;
use shoal_proto::wire::v1;

use super::RELEASED;
use crate::facts;
use crate::membership::{Member, Role};
use crate::rpc::Channels;

/// PURE. False for the versions of release 0.1.
pub fn knows_pins(version: &str) -> bool {
    !version.starts_with(RELEASED)
}

/// Checks that every member that applies the log, or may be selected to, supports pins. A super-node
/// that is down counts too, since it applies the log when it returns.
///
/// # Errors
/// `Invalid` when a member does not support pins, or that cannot be confirmed.
pub(crate) async fn check_pin_support(
    channels: &Channels,
    members: &[Member],
    own_version: &str,
) -> Result<(), RpcError> {
    let mut confirmed = BTreeSet::from([own_version]);
    let applies_log = |member: &&Member| member.role == Role::Super || member.auto && member.up;
    for member in members.iter().filter(applies_log) {
        let Member { name, version, .. } = member;
        if confirmed.contains(version.as_str()) {
            continue;
        }
        // A build of release 0.1 may report any version, but cannot identify itself.
        if !knows_pins(version) || facts::identify(channels, member).await.is_none() {
            return Err(RpcError::invalid(format!(
                "{name} runs version {version}, and does not confirm that it knows pins"
            ))
            .with_remedy(
                "upgrade all super-nodes, and all nodes with the role \"auto\", before the \
                 first pin",
            ));
        }
        confirmed.insert(version);
    }
    Ok(())
}

/// PURE. Checks a member that joins the tier, or that may be selected for it.
///
/// # Errors
/// `Denied` when the cluster has used pins, and the member does not support them.
pub(crate) fn check_joining_tier(info: &v1::NodeInfo, has_used_pins: bool) -> Result<(), RpcError> {
    let v1::NodeInfo { name, version, .. } = info;
    if !has_used_pins || knows_pins(version) {
        return Ok(());
    }
    Err(RpcError::denied(format!(
        "{name} is refused: this cluster uses pins, which its version {version} cannot keep in \
         the index; upgrade {name}, or give it the role \"node\""
    )))
}
