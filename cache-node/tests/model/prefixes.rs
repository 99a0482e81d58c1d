//! Clients that name a registry in the path, as podman does. According to the manual, such a
//! request is equivalent to a request with `ns` and without credentials. The history records it in
//! that form, so all rules of the oracle apply to it.

use crate::credentials::CREDENTIAL_HEADERS;
use crate::history::ClientExchange;
use crate::scenario::User;
use crate::wire::WireRequest;
use crate::world::{DEFAULT_NAMESPACE, SECOND_NAMESPACE};

/// The target of a request with a prefix instead of `ns`. `_` precedes a path outside of `/v2/`.
pub(crate) fn add_registry_prefix(request: &WireRequest) -> String {
    let registry = request.parameter("ns").unwrap_or(DEFAULT_NAMESPACE);
    let target = request.target_without(|name| name == "ns");
    match target.strip_prefix("/v2/") {
        Some(rest) => format!("/v2/{registry}/{rest}"),
        None => format!("/v2/{registry}/_{target}"),
    }
}

/// The request that a request with a prefix stands for; `None` if it has no prefix.
pub(crate) fn resolve_prefix(request: &WireRequest) -> Option<WireRequest> {
    let (registry, rest) = request.target.strip_prefix("/v2/")?.split_once('/')?;
    if ![DEFAULT_NAMESPACE, SECOND_NAMESPACE].contains(&registry) {
        return None;
    }
    let target = match rest.strip_prefix("_/") {
        Some(path) => format!("/{path}"),
        None => format!("/v2/{rest}"),
    };
    let mut resolved = WireRequest { target, ..request.clone() };
    resolved.add_parameter(&format!("ns={registry}"));
    resolved.headers.remove(&CREDENTIAL_HEADERS);
    Some(resolved)
}

/// The exchange as the history records it.
pub(crate) fn resolve_exchange(mut exchange: ClientExchange) -> ClientExchange {
    if let Some(request) = resolve_prefix(&exchange.request) {
        exchange.request = request;
        exchange.visit.user = User::Anonymous;
    }
    exchange
}
