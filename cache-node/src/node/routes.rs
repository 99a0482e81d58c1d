//! The routing table of a member's control calls. The handlers are in one module per subject.

use crate::admin::ControlRouter;
use crate::admin::tokens::Verb;
use crate::calls::history::RelayedHistory;
use crate::calls::may_stop::MayStopCall;
use crate::calls::members::MemberCalls;
use crate::calls::relay::Relay;
use crate::calls::tier::TierCalls;
use crate::content::ContentCalls;
use crate::drain::DrainHandle;
use crate::pins::PinCalls;
use crate::prefetch::PrefetchCalls;

/// The handlers of a caching node's calls about its drain and its content.
pub(super) struct CacheNodeCalls {
    pub(super) drain: DrainHandle,
    pub(super) content: ContentCalls,
    pub(super) prefetch: PrefetchCalls,
}

/// Builds the router with all calls of a member. `node` adds the drain and content calls of caching
/// nodes; `members` adds the calls of members that can be super-nodes.
pub(super) fn build_router(
    may_stop: &MayStopCall,
    node: Option<&CacheNodeCalls>,
    members: Option<&MemberCalls>,
    tier: &TierCalls,
) -> ControlRouter {
    let mut control =
        ControlRouter::new().route(may_stop, "GET /v1/may-stop", Verb::Read, MayStopCall::check);
    if let Some(CacheNodeCalls { drain, content, prefetch }) = node {
        control = control
            .route(drain, "GET /v1/drain", Verb::Read, DrainHandle::show)
            .route(drain, "POST /v1/drain", Verb::Drain, DrainHandle::start)
            .route(drain, "DELETE /v1/drain", Verb::Drain, DrainHandle::cancel)
            .route(drain, "POST /v1/cordon", Verb::Drain, DrainHandle::cordon)
            .route(drain, "DELETE /v1/cordon", Verb::Drain, DrainHandle::uncordon)
            .route(content, "POST /v1/content", Verb::Read, ContentCalls::list_content)
            .route(content, "POST /v1/swarm", Verb::Read, ContentCalls::show_swarm)
            .route(content, "POST /v1/purge", Verb::Purge, ContentCalls::purge)
            .route(content, "POST /v1/purge/check", Verb::Purge, ContentCalls::check_purges)
            .route(prefetch, "GET /v1/prefetch", Verb::Prefetch, PrefetchCalls::list_prefetches)
            .route(prefetch, "POST /v1/prefetch", Verb::Prefetch, PrefetchCalls::prefetch)
            .route(
                prefetch,
                "POST /v1/prefetch/check",
                Verb::Prefetch,
                PrefetchCalls::check_prefetch,
            )
            .route(prefetch, "GET /v1/prefetch/{id}", Verb::Prefetch, PrefetchCalls::show_prefetch)
            .route(
                prefetch,
                "DELETE /v1/prefetch/{id}",
                Verb::Prefetch,
                PrefetchCalls::cancel_prefetch,
            )
            .route(content, "POST /v1/names/expand", Verb::Prefetch, ContentCalls::show_expansions)
            .route(content, "POST /v1/explain", Verb::Read, ContentCalls::explain)
            .route(tier, "GET /v1/history", Verb::Read, TierCalls::list_history);
    }
    if let Some(members) = members {
        control = control.route(members, "GET /v1/members", Verb::Read, MemberCalls::list);
        control = control.route(members, "POST /v1/members", Verb::Members, MemberCalls::change);
        control = control.route(
            members,
            "DELETE /v1/nodes/{name}",
            Verb::Members,
            MemberCalls::declare_lost,
        );
    }
    control
        .route(tier, "GET /v1/sites", Verb::Read, TierCalls::list)
        .route(tier, "PUT /v1/sites", Verb::Sites, TierCalls::set_several)
        .route(tier, "POST /v1/sites/check", Verb::Sites, TierCalls::preview_sites)
        .route(tier, "GET /v1/sites/{name}", Verb::Read, TierCalls::get)
        .route(tier, "PUT /v1/sites/{name}", Verb::Sites, TierCalls::set)
        .route(tier, "DELETE /v1/sites/{name}", Verb::Sites, TierCalls::remove)
        .route(tier, "POST /v1/verify", Verb::Verify, TierCalls::verify)
        .route(tier, "GET /v1/history/verify", Verb::Read, TierCalls::check_history)
}

/// Adds the calls about pins of a caching node.
pub(super) fn with_pins(control: ControlRouter, pins: &PinCalls) -> ControlRouter {
    control
        .route(pins, "GET /v1/pins", Verb::Read, PinCalls::list)
        .route(pins, "POST /v1/pins", Verb::Prefetch, PinCalls::create_and_record)
        .route(pins, "POST /v1/pins/compare", Verb::Read, PinCalls::compare)
        .route(pins, "GET /v1/pins/{id}", Verb::Prefetch, PinCalls::show)
        .route(pins, "DELETE /v1/pins/{id}", Verb::Prefetch, PinCalls::remove_and_record)
}

/// Adds the calls that a super-node without an edge passes on to a node.
pub(super) fn with_relay(control: ControlRouter, relay: &Relay, tier: &TierCalls) -> ControlRouter {
    let history = RelayedHistory { tier: tier.clone(), relay: relay.clone() };
    control
        .route(&history, "GET /v1/history", Verb::Read, RelayedHistory::list)
        .route(relay, "POST /v1/content", Verb::Read, Relay::forward)
        .route(relay, "POST /v1/names/expand", Verb::Prefetch, Relay::forward)
        .route(relay, "POST /v1/purge", Verb::Purge, Relay::forward)
        .route(relay, "POST /v1/purge/check", Verb::Purge, Relay::forward)
        .route(relay, "GET /v1/prefetch", Verb::Prefetch, Relay::forward)
        .route(relay, "POST /v1/prefetch", Verb::Prefetch, Relay::prefetch)
        .route(relay, "POST /v1/prefetch/check", Verb::Prefetch, Relay::forward)
        .route(relay, "GET /v1/prefetch/{id}", Verb::Prefetch, Relay::forward_to_runner)
        .route(relay, "DELETE /v1/prefetch/{id}", Verb::Prefetch, Relay::forward_to_runner)
        .route(relay, "GET /v1/pins", Verb::Read, Relay::forward)
        .route(relay, "POST /v1/pins", Verb::Prefetch, Relay::forward)
        .route(relay, "POST /v1/pins/compare", Verb::Read, Relay::forward)
        .route(relay, "GET /v1/pins/{id}", Verb::Prefetch, Relay::forward)
        .route(relay, "DELETE /v1/pins/{id}", Verb::Prefetch, Relay::forward)
}
