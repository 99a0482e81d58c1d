//! Sites behind load balancers: `https`, `forwarded.trust` and `forwarded.address_header`.
//!
//! Anonymous and Alice connect from trusted addresses, Bob and Mallory do not. Their requests over
//! HTTPS are ordinary visits. Requests over HTTP and purges are [`Step::EdgeOnly`], and
//! `oracle/proxies.rs` judges them.

use crate::client::{ConnectionParams, compose_request, send_request};
use crate::cluster::ModelCluster;
use crate::generate::ScenarioRng;
use crate::history::ClientExchange;
use crate::hosts::RunningWorld;
use crate::scenario::{Extra, Resource, Scenario, Step, UpstreamKind, User, Visit};

/// One in this many seeds produces such a site.
const PROXIED_EVERY: u64 = 46;
const ROUNDS: usize = 8;

/// The users whose addresses are in `forwarded.trust`.
pub(crate) const TRUSTED_USERS: [User; 2] = [User::Anonymous, User::Alice];
/// The only address in `purge.from`, and a trusted proxy's. Both occur only in headers.
pub(crate) const PURGING_ADDRESS: &str = "192.0.2.7";
pub(crate) const PROXY_ADDRESS: &str = "127.120.0.1";
const ADDRESS_LISTS: [&str; 4] =
    [PURGING_ADDRESS, "192.0.2.7, 127.120.0.1", "192.0.2.7, 203.0.113.9", "192.0.2.7, unknown"];
const OVER_HTTPS: Extra = Extra::Header("x-forwarded-proto", "https");

/// Returns a scenario behind load balancers, if the seed is one of those.
pub(crate) fn generate_proxied(rng: &mut ScenarioRng, seed: u64) -> Option<Scenario> {
    if seed % PROXIED_EVERY != 17 {
        return None;
    }
    let mut scenario = Scenario::empty(seed, UpstreamKind::Web);
    let header = rng.pick(&["x-forwarded-for", "x-real-ip"]);
    scenario.settings = vec![
        format!("https = {{ redirect = true, port = {} }}", rng.pick(&[443, 8443])),
        format!("forwarded = {{ trust = [\"127.120.0.0/15\"], address_header = \"{header}\" }}"),
        format!("purge.from = [\"{PURGING_ADDRESS}\"]"),
    ];
    scenario.readers = vec![User::ALL.to_vec()];
    let page = Resource { cache_control: "public, max-age=60", ..Resource::new("/page", "a", 0) };
    scenario.resources = vec![page];
    for round in 0..ROUNDS {
        let (proxy, user) = (rng.pick(&TRUSTED_USERS), rng.pick(&User::CLIENTS));
        let base = Visit { http2: rng.chance(20), ..Visit::plain(user, 0, rng.below(2)) };
        let secure = Visit { user: proxy, extras: vec![OVER_HTTPS], ..base.clone() };
        let claims = Vec::from_iter((!TRUSTED_USERS.contains(&user)).then_some(OVER_HTTPS));
        let method = rng.pick(&["GET", "GET", "HEAD", "POST"]);
        let plain = Visit { method, extras: claims, ..base.clone() };
        // The first round is always allowed. The purged URL is one that nobody reads.
        let (user, name, list) = match round {
            0 => (proxy, header, PURGING_ADDRESS),
            _ => (user, rng.pick(&[header, header, "x-forwarded-for"]), rng.pick(&ADDRESS_LISTS)),
        };
        let extras = vec![Extra::Header(name, list), Extra::Parameter("v=unread")];
        let purge = Visit { user, method: "PURGE", extras, ..base };
        scenario.steps.extend([Step::Visit(secure), Step::EdgeOnly(plain), Step::EdgeOnly(purge)]);
    }
    Some(scenario)
}

/// Sends a request that the edge must answer itself, and records it apart from ordinary visits.
pub(crate) async fn visit_edge(cluster: &ModelCluster, running: &RunningWorld, visit: &Visit) {
    let RunningWorld { world, events, start, .. } = running;
    let (from, to) = (world.client_address(visit.user), cluster.edge(visit.node));
    let dial = ConnectionParams { from, to, host: world.site_host(), http2: visit.http2 };
    let (request, sent) = (compose_request(world, visit, 0), start.elapsed());
    let response = send_request(&dial, &request, String::new()).await;
    let (visit, done) = (visit.clone(), start.elapsed());
    events.lock().edge_only.push(ClientExchange { visit, request, response, sent, done });
}
