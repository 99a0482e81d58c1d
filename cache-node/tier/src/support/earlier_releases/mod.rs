//! Checks members of release 0.1, which cannot report the settings that they read and lack pins.

mod builds;
mod pins;

use futures::{StreamExt, TryStreamExt};
use shoal_proto::RpcError;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::home_client::HomeClient;
use shoal_proto::wire::v1::index_client::IndexClient;

use self::builds::Build;
pub use self::pins::knows_pins;
pub(crate) use self::pins::{check_joining_tier, check_pin_support};
use super::{call_if_known, refuse_setting};
use crate::membership::Member;
use crate::rpc::Channels;

/// The versions of release 0.1 begin with this, unless a build sets its own.
pub(super) const RELEASED: &str = "0.1.";
/// Most members of release 0.1 that are queried at a time.
const AT_ONCE_MAX: usize = 32;

/// PURE. Checks that a node of release 0.1 can read the cluster's sites. It would report that it is
/// ready even if it cannot.
///
/// # Errors
/// `Denied` when it cannot.
pub(crate) fn check_joining(
    info: &v1::NodeInfo,
    hello: &v1::Hello,
    sites: impl FnOnce() -> Vec<v1::SiteDefinition>,
) -> Result<(), RpcError> {
    if hello.instance != 0 || !info.version.starts_with(RELEASED) {
        return Ok(());
    }
    let build = if hello.secret_fingerprint.is_empty() { Build::First } else { Build::Last };
    let Some(v1::UnreadableSetting { site, field }) = build.find_unreadable(&sites()) else {
        return Ok(());
    };
    let v1::NodeInfo { name, version, .. } = info;
    Err(RpcError::denied(format!(
        "{name} is refused: its version {version} cannot read {field} of site {site:?}; upgrade \
         {name}, or remove that setting"
    )))
}

/// Checks members of release 0.1. Its two builds may report the same version, so each member is
/// queried for its build if only the last build can read the sites.
pub(super) async fn check_released(
    channels: &Channels,
    members: Vec<Member>,
    sites: &[v1::SiteDefinition],
) -> Result<(), RpcError> {
    if let Some(setting) = Build::Last.find_unreadable(sites) {
        return Err(refuse_setting(&setting, &members));
    }
    let Some(setting) = Build::First.find_unreadable(sites) else { return Ok(()) };
    // The connections are not kept: there may be thousands of members.
    let security = channels.security().clone();
    let queries = futures::stream::iter(members)
        .map(move |member| find_build(Channels::new(security.clone()), member));
    let builds: Vec<_> = queries.buffered(AT_ONCE_MAX).try_collect().await?;
    let first = builds.into_iter().filter(|(_, build)| *build == Build::First);
    let first: Vec<_> = first.map(|(member, _)| member).collect();
    if first.is_empty() { Ok(()) } else { Err(refuse_setting(&setting, &first)) }
}

/// Only the last build of release 0.1 reports its tier.
async fn find_build(channels: Channels, member: Member) -> Result<(Member, Build), RpcError> {
    let channel = channels.channel_to(&member.cluster_address, &member.name)?;
    let reports_tier = if member.caches() {
        let mut client = HomeClient::new(channel);
        call_if_known(&member, client.followed(v1::FollowedRequest {})).await?.is_some()
    } else {
        let mut client = IndexClient::new(channel);
        let reply = call_if_known(&member, client.whois(v1::WhoisRequest::default())).await?;
        reply.is_some_and(|reply| reply.tier.is_some())
    };
    Ok((member, if reports_tier { Build::Last } else { Build::First }))
}
