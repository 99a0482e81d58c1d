//! The routing table of a member's control calls. The handlers are in one module per subject.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde_json::{Value, json};
use shoal_proto::RpcError;
use shoal_proto::wire::v1;

use super::content::ContentCalls;
use super::drain::DrainHandle;
use super::history::RelayedHistory;
use super::may_stop::MayStopCall;
use super::members::MemberCalls;
use super::pins::PinCalls;
use super::relay::Relay;
use crate::admin::tokens::Verb;
use crate::admin::{ControlError, ControlRouter};
use crate::directory::Directory;
use crate::history::HistoryWriter;
use crate::supernode::SuperNode;

/// The result of a call.
pub(super) type CallResult = Result<Value, ControlError>;

/// Builds the router with all calls of a member. `node` adds the drain and content calls of caching
/// nodes; `members` adds the calls of members that can be super-nodes.
pub(super) fn build_router(
    may_stop: &MayStopCall,
    node: Option<&(DrainHandle, ContentCalls)>,
    members: Option<&MemberCalls>,
    tier: &TierCalls,
) -> ControlRouter {
    let mut control =
        ControlRouter::new().route(may_stop, "GET /v1/may-stop", Verb::Read, MayStopCall::check);
    if let Some((drain, content)) = node {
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
            .route(content, "GET /v1/prefetch", Verb::Prefetch, ContentCalls::list_prefetches)
            .route(content, "POST /v1/prefetch", Verb::Prefetch, ContentCalls::prefetch)
            .route(content, "POST /v1/prefetch/check", Verb::Prefetch, ContentCalls::check_prefetch)
            .route(content, "GET /v1/prefetch/{id}", Verb::Prefetch, ContentCalls::show_prefetch)
            .route(
                content,
                "DELETE /v1/prefetch/{id}",
                Verb::Prefetch,
                ContentCalls::cancel_prefetch,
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

/// This member's access to the tier, for calls about sites and the index: a node forwards these
/// calls, a super-node executes them.
#[derive(Clone)]
pub(super) enum TierAccess {
    Node(Arc<Directory>),
    SuperNode(Arc<SuperNode>),
}

/// What the calls about sites, the index and the history use.
#[derive(Clone)]
pub(super) struct TierCalls {
    pub(super) access: TierAccess,
    pub(super) history: Arc<HistoryWriter>,
}

impl TierCalls {
    /// All sites, read linearizably.
    pub(super) async fn read_sites(&self) -> Result<v1::SiteTable, RpcError> {
        match &self.access {
            TierAccess::Node(directory) => directory.sites().await,
            TierAccess::SuperNode(node) => node.sites().await,
        }
    }

    pub(super) async fn change_sites(
        &self,
        change: v1::ChangeSites,
    ) -> Result<v1::ChangeSitesReply, RpcError> {
        match &self.access {
            TierAccess::Node(directory) => directory.change_sites(change).await,
            TierAccess::SuperNode(node) => node.change_sites(change).await,
        }
    }

    pub(super) async fn record_history(&self, events: Vec<Bytes>) -> Result<(), RpcError> {
        match &self.access {
            TierAccess::Node(directory) => directory.record_history(events).await,
            TierAccess::SuperNode(node) => node.record_history(events).await,
        }
    }

    pub(super) async fn read_history(
        &self,
        query: v1::ReadHistoryRequest,
    ) -> Result<v1::ReadHistoryReply, RpcError> {
        match &self.access {
            TierAccess::Node(directory) => directory.read_history(query).await,
            TierAccess::SuperNode(node) => node.read_history(query).await,
        }
    }

    pub(super) async fn verify_history(
        &self,
        expected_hash: Bytes,
    ) -> Result<v1::VerifyHistoryReply, RpcError> {
        match &self.access {
            TierAccess::Node(directory) => directory.verify_history(expected_hash).await,
            TierAccess::SuperNode(node) => node.verify_history(expected_hash).await,
        }
    }

    pub(super) async fn verify_index(&self) -> Result<v1::VerifyReply, RpcError> {
        match &self.access {
            TierAccess::Node(directory) => directory.verify().await,
            TierAccess::SuperNode(node) => node.verify().await,
        }
    }
}

/// Checks that a call has between 1 and `most` items; `what` names them.
pub(super) fn check_count(count: usize, most: usize, what: &str) -> Result<(), ControlError> {
    if (1..=most).contains(&count) {
        return Ok(());
    }
    let message = format!("{count} {what} in one call");
    Err(ControlError::invalid(message, format!("send 1 to {most}")))
}

/// The result of a call that only checks: the error of each invalid item.
pub(super) fn check_response<T>(
    checked: impl Iterator<Item = Result<T, ControlError>>,
) -> CallResult {
    let faults = checked.enumerate().filter_map(|(index, checked)| {
        let error = checked.err()?;
        Some(json!({ "index": index, "error": error }))
    });
    Ok(json!({ "faults": faults.collect::<Vec<_>>() }))
}

/// A document as the result of a call.
pub(super) fn json(document: impl Serialize) -> CallResult {
    let serialize_error = |error: serde_json::Error| {
        ControlError::unavailable(error.to_string(), "check the member's log")
    };
    serde_json::to_value(document).map_err(serialize_error)
}
