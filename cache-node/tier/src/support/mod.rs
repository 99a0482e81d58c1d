//! Refuses site settings that some member cannot read. Such a member would answer the site's
//! requests with 421, or by outdated rules.
//!
//! The index has the version of every member. One member of each other version checks the
//! definitions before they are proposed, so a new setting does not have to be listed anywhere.
//! Release 0.1 cannot be queried: `earlier_releases` lists the settings that it can read.
//!
//! Member records do not list the supported settings, since a new field there would make the
//! replicas of two versions differ. Members that are down are not checked.

mod earlier_releases;

use std::collections::BTreeMap;

use shoal_proto::RpcError;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::facts_client::FactsClient;
use tonic::{Code, Response, Status};

pub use self::earlier_releases::knows_pins;
use self::earlier_releases::{RELEASED, check_released};
pub(crate) use self::earlier_releases::{check_joining, check_joining_tier, check_pin_support};
use crate::membership::Member;
use crate::ms;
use crate::rpc::{Channels, with_deadline};

/// Most members of one version that are queried until one answers.
const QUERIED_MAX: usize = 3;
/// Most members that a message names.
const NAMED_MAX: usize = 5;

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
    for (version, members) in by_version {
        let reply = if version.starts_with(RELEASED) {
            None
        } else {
            query_any(channels, &members, sites).await?
        };
        match reply.map(|reply| reply.unreadable.into_iter().next()) {
            Some(Some(setting)) => return Err(refuse_setting(&setting, &members)),
            Some(None) => {}
            None => check_released(channels, members, sites).await?,
        }
    }
    Ok(())
}

/// Asks one of `members` to check the sites; `None` if they run release 0.1.
async fn query_any(
    channels: &Channels,
    members: &[Member],
    sites: &[v1::SiteDefinition],
) -> Result<Option<v1::CheckSitesReply>, RpcError> {
    let mut last_error = RpcError::retry("no member was queried");
    for member in members.iter().take(QUERIED_MAX) {
        let mut client =
            FactsClient::new(channels.channel_to(&member.cluster_address, &member.name)?);
        let request = v1::CheckSitesRequest { sites: sites.to_vec() };
        match call_if_known(member, client.check_sites(request)).await {
            Ok(reply) => return Ok(reply),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Runs a call to `member`; `None` if its version does not have the method.
async fn call_if_known<T>(
    member: &Member,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Option<T>, RpcError> {
    let call = async {
        match call.await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
            called => called.map(|response| response.map(Some)),
        }
    };
    with_deadline(ms(RPC_DEADLINE_MS), call).await.map_err(|error| {
        let (Member { name, version, .. }, cause) = (member, error.message);
        RpcError::retry(format!(
            "{name} runs version {version}, and does not report whether it can read the site: {cause}"
        ))
    })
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
