//! Sites that are purged as plug-ins do it, and that pass tags to a child cache.

use std::net::Ipv4Addr;

use crate::client::{ConnectionParams, send_request};
use crate::cluster::ModelCluster;
use crate::run::purged_prefix;
use crate::scenario::{PurgeScope, Scenario, User};
use crate::wire::WireRequest;
use crate::world::World;

/// The client that stands for a child cache.
pub(crate) const CHILD: User = User::Alice;
/// One in this many seeds has these settings.
const PLUGIN_EVERY: u64 = 3;

/// The addresses that a user has in any run.
fn address_range(user: User) -> String {
    format!("[\"{}/16\"]", Ipv4Addr::new(127, 120 + user as u8, 0, 0))
}

pub(crate) fn add_plugin_purges(scenario: &mut Scenario) {
    if scenario.seed.is_multiple_of(PLUGIN_EVERY) {
        scenario.optional_settings.extend([
            format!("purge.from = {}", address_range(User::Site)),
            format!("purge.pass_tags_to = {}", address_range(CHILD)),
        ]);
    }
}

/// Purges a tag or a prefix at the edge. Returns false if the control API has to do it.
pub(crate) async fn purge_as_plugin(
    cluster: &ModelCluster,
    world: &World,
    scope: PurgeScope,
    soft: bool,
) -> bool {
    let mut request = WireRequest::new(if soft { "PURGE" } else { "BAN" }, "/");
    match scope {
        _ if !world.scenario.sets(&address_range(User::Site)) => return false,
        PurgeScope::Tag(index) => request.headers.set("surrogate-key", format!("x, tag-{index}")),
        PurgeScope::Prefix(index) => request.target = purged_prefix(world, index) + ".*",
        PurgeScope::Url(_) | PurgeScope::Site => return false,
    }
    request.headers.set("shoal-purge", if soft { "soft" } else { "hard" });
    let from = world.client_address(User::Site);
    let to = cluster.edge(1);
    let dial =
        ConnectionParams { http2: soft, ..ConnectionParams::new(from, to, world.site_host()) };
    let response = send_request(&dial, &request, String::new()).await;
    // An overloaded machine can make a purge time out.
    assert!(matches!(response.status, 200 | 503), "{request:?}: {response:?}");
    response.status == 200
}
