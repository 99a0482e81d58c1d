//! The table of a member's control calls. What each does is in the module of its subject.

use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};
use shoal_proto::RpcError;
use shoal_proto::wire::v1;

use super::content::Content;
use super::drain::Drain;
use super::may_stop::MayStop;
use super::members::Members;
use super::relay::Relay;
use crate::admin::tokens::Verb;
use crate::admin::{Control, ControlError};
use crate::directory::Directory;
use crate::supernode::SuperNode;

/// The result of a call.
pub(super) type Answer = Result<Value, ControlError>;

/// All calls of a member: nodes have a drain and content, members that can be super-nodes have
/// `members`.
pub(super) fn all(
    may_stop: &MayStop,
    node: Option<&(Drain, Content)>,
    members: Option<&Members>,
    tier: &TierCalls,
) -> Control {
    let mut control = Control::new().on(may_stop, "GET /v1/may-stop", Verb::Read, MayStop::answer);
    if let Some((drain, content)) = node {
        control = control
            .on(drain, "GET /v1/drain", Verb::Read, Drain::show)
            .on(drain, "POST /v1/drain", Verb::Drain, Drain::start)
            .on(drain, "DELETE /v1/drain", Verb::Drain, Drain::cancel)
            .on(content, "POST /v1/swarm", Verb::Read, Content::show_swarm)
            .on(content, "POST /v1/purge", Verb::Purge, Content::purge)
            .on(content, "POST /v1/purge/check", Verb::Purge, Content::check_purges)
            .on(content, "POST /v1/prefetch", Verb::Prefetch, Content::prefetch)
            .on(content, "POST /v1/prefetch/check", Verb::Prefetch, Content::check_prefetch)
            .on(content, "GET /v1/prefetch/{id}", Verb::Prefetch, Content::show_prefetch)
            .on(content, "POST /v1/explain", Verb::Read, Content::explain);
    }
    if let Some(members) = members {
        control = control.on(members, "GET /v1/members", Verb::Read, Members::list);
        control = control.on(members, "POST /v1/members", Verb::Members, Members::change);
    }
    control
        .on(tier, "GET /v1/sites", Verb::Read, TierCalls::list)
        .on(tier, "PUT /v1/sites", Verb::Sites, TierCalls::set_several)
        .on(tier, "GET /v1/sites/{name}", Verb::Read, TierCalls::get)
        .on(tier, "PUT /v1/sites/{name}", Verb::Sites, TierCalls::set)
        .on(tier, "DELETE /v1/sites/{name}", Verb::Sites, TierCalls::remove)
        .on(tier, "POST /v1/verify", Verb::Verify, TierCalls::verify)
}

/// Adds the calls that a super-node without an edge passes on to a node.
pub(super) fn with_relay(control: Control, relay: &Relay) -> Control {
    control
        .on(relay, "POST /v1/purge", Verb::Purge, Relay::pass)
        .on(relay, "POST /v1/purge/check", Verb::Purge, Relay::pass)
        .on(relay, "POST /v1/prefetch", Verb::Prefetch, Relay::prefetch)
        .on(relay, "POST /v1/prefetch/check", Verb::Prefetch, Relay::pass)
        .on(relay, "GET /v1/prefetch/{id}", Verb::Prefetch, Relay::show_prefetch)
}

/// The tier, as this member reaches it for calls about sites and the index: a node forwards them, a
/// super-node performs them.
#[derive(Clone)]
pub(super) enum TierCalls {
    Node(Arc<Directory>),
    SuperNode(Arc<SuperNode>),
}

impl TierCalls {
    /// All sites, read linearizably.
    pub(super) async fn read_sites(&self) -> Result<v1::SiteTable, RpcError> {
        match self {
            Self::Node(directory) => directory.sites().await,
            Self::SuperNode(node) => node.sites().await,
        }
    }

    pub(super) async fn change_sites(
        &self,
        change: v1::ChangeSites,
    ) -> Result<v1::ChangeSitesReply, RpcError> {
        match self {
            Self::Node(directory) => directory.change_sites(change).await,
            Self::SuperNode(node) => node.change_sites(change).await,
        }
    }

    pub(super) async fn verify_index(&self) -> Result<v1::VerifyReply, RpcError> {
        match self {
            Self::Node(directory) => directory.verify().await,
            Self::SuperNode(node) => node.verify().await,
        }
    }
}

/// Checks that a call has 1 to `most` of `what`.
pub(super) fn check_count(count: usize, most: usize, what: &str) -> Result<(), ControlError> {
    if (1..=most).contains(&count) {
        return Ok(());
    }
    let message = format!("{count} {what} in one call");
    Err(ControlError::invalid(message, format!("send 1 to {most}")))
}

/// The result of a call that only checks: the error of each invalid item.
pub(super) fn faults<T>(checked: impl Iterator<Item = Result<T, ControlError>>) -> Answer {
    let faults = checked.enumerate().filter_map(|(index, checked)| {
        let error = checked.err()?;
        Some(json!({ "index": index, "error": error }))
    });
    Ok(json!({ "faults": faults.collect::<Vec<_>>() }))
}

/// A document as the result of a call.
pub(super) fn json(document: impl Serialize) -> Answer {
    let strange = |error: serde_json::Error| {
        ControlError::unavailable(error.to_string(), "look at the member's log")
    };
    serde_json::to_value(document).map_err(strange)
}
