//! Refuses site settings that some member cannot read. Such a member would answer the site's
//! requests with 421, or by outdated rules.
//!
//! The index has the version of every member. One member of each other version checks the
//! definitions before they are proposed, so a new setting does not have to be listed anywhere.
//! Release 0.1 cannot be queried, and lacks pins, so its members are refused. Their data still opens.
//!
//! Member entries do not list the supported settings, since a new field there would make the
//! replicas of two versions differ. Members that are down are not checked.

use std::collections::BTreeMap;

use shoal_base::membership::Member;
use shoal_base::rpc::{Channels, with_deadline};
use shoal_proto::RpcError;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::facts_client::FactsClient;

use crate::ms;

/// Most members of one version that are queried until one answers.
const QUERIED_MAX: usize = 3;
/// Most members that a message names.
const NAMED_MAX: usize = 5;

/// PURE.
fn is_supported(version: &str) -> bool {
    !version.starts_with("0.1.")
}

/// PURE. Checks a member that opens a session or joins the tier.
///
/// # Errors
/// `Denied` when it runs release 0.1.
pub(crate) fn check_joining(info: &v1::NodeInfo) -> Result<(), RpcError> {
    let v1::NodeInfo { name, version, .. } = info;
    if is_supported(version) {
        return Ok(());
    }
    Err(RpcError::denied(format!(
        "{name} is refused: its version {version} cannot share a cluster with 0.4 or later; \
         upgrade {name}, which keeps its data"
    )))
}

/// Checks that all members that are up can read `sites`. Members with the caller's own `version`
/// are skipped.
///
/// # Errors
/// `Invalid` when a member cannot, `Retry` when that is unknown.
pub(crate) async fn check_members(
    channels: &Channels,
    members: &[Member],
    version: &str,
    sites: &[v1::SiteDefinition],
) -> Result<(), RpcError> {
    let mut by_version: BTreeMap<&str, Vec<Member>> = BTreeMap::new();
    for member in members.iter().filter(|it| it.up && it.version != version && !sites.is_empty()) {
        by_version.entry(&member.version).or_default().push(member.clone());
    }
    // The data of release 0.1 lists its members as up until they have returned with a later version.
    by_version.retain(|version, _| is_supported(version));
    for members in by_version.values() {
        if let Some(setting) = query_any(channels, members, sites).await?.unreadable.first() {
            return Err(refuse_setting(setting, members));
        }
    }
    Ok(())
}

/// Asks one of `members` to check the sites.
async fn query_any(
    channels: &Channels,
    members: &[Member],
    sites: &[v1::SiteDefinition],
) -> Result<v1::CheckSitesReply, RpcError> {
    let mut last_error = RpcError::retry("no member was queried");
    for member in members.iter().take(QUERIED_MAX) {
        let mut client =
            FactsClient::new(channels.channel_to(&member.cluster_address, &member.name)?);
        let request = v1::CheckSitesRequest { sites: sites.to_vec() };
        match with_deadline(ms(RPC_DEADLINE_MS), client.check_sites(request)).await {
            Ok(reply) => return Ok(reply),
            Err(error) => {
                last_error = RpcError::retry(format!(
                    "{} runs version {}, and does not report whether it can read the site: {}",
                    member.name, member.version, error.message
                ));
            }
        }
    }
    Err(last_error)
}

/// Builds the error for a setting that `members` cannot read. They must all have the same version.
fn refuse_setting(setting: &v1::UnreadableSetting, members: &[Member]) -> RpcError {
    let names: Vec<_> = members.iter().take(NAMED_MAX).map(|it| it.name.as_str()).collect();
    let names = match members.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    };
    let version = members.first().map_or("", |member| &member.version);
    let v1::UnreadableSetting { site, field } = setting;
    RpcError::invalid(format!(
        "site {site:?}: {field} cannot be read by {names} (version {version})"
    ))
    .with_remedy("upgrade all members first, or leave the setting out")
}
