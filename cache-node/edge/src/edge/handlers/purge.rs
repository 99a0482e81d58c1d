//! Handles the `PURGE` method, which removes the requested URL from the cache if the site allows
//! it.
//!
//! Invariants: `PURGE` is disabled unless a site configures who may use it. A client is identified
//! by its connection's address, never by forwarding headers. The response is sent only after all
//! nodes have stopped serving the URL's object and its variants. Logs contain the name of the
//! client's token, never its address. `PURGE` never reaches an origin, unless a site lists it among
//! its methods and does not use it for purges.

use std::net::IpAddr;
use std::sync::Arc;

use futures::future::try_join_all;
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue, StatusCode};
use serde_json::json;
use shoal_http::uri::target;

use crate::edge::request::client_request::ClientRequest;
use crate::edge::response::respond::Reply;
use crate::edge::{Edge, ReadPath};
use crate::fetch::PurgeResult;
use crate::refusals::LoggedRefusals;

const PURGE: &str = "PURGE";
/// `hard` (the default), or `soft`: the object becomes stale instead of being removed.
const KIND: HeaderName = HeaderName::from_static("shoal-purge");
/// The caller name logged for clients that are allowed by their address.
const BY_ADDRESS: &str = "(an address)";
/// The scheme of control tokens.
const BEARER: &str = "bearer ";

/// Returns the token's name if the secret belongs to a token that may purge the given site and
/// path.
type PurgeAuthorizer = dyn Fn(&[u8], &str, &str) -> Option<String> + Send + Sync;

/// Decides which tokens may purge.
#[derive(Clone)]
pub struct TokenPurges(Arc<PurgeAuthorizer>);

impl TokenPurges {
    /// `authorize` receives a secret, a site's name and a path, and returns the token's name.
    pub fn new(
        authorize: impl Fn(&[u8], &str, &str) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(authorize))
    }
}

/// Remembers which refused clients have been logged, and for which site.
pub(crate) type PurgeRefusals = LoggedRefusals<IpAddr, String>;

/// Whether the edge itself answers the request, as a purge.
pub(crate) fn is_purge(request: &ClientRequest) -> bool {
    let site = &request.site;
    let is_listed = || site.methods().iter().any(|method| method.as_str() == PURGE);
    request.method.as_str() == PURGE && (site.purge.is_enabled() || !is_listed())
}

/// Handles a `PURGE` request.
pub(crate) async fn handle<R: ReadPath>(edge: &Edge<R>, request: &ClientRequest) -> Reply {
    let (site, name) = (&request.site, request.site.name());
    if !site.purge.is_enabled() {
        return match site.methods() {
            [] => Reply::refused(StatusCode::METHOD_NOT_ALLOWED, "purge is off"),
            methods => Reply::not_allowed(methods),
        };
    }
    let Some(caller) = authorized_caller(edge, request) else {
        if let Some(client) = request.connection.client
            && edge.purge_refusals.is_first(client, name.to_owned())
        {
            tracing::warn!(site = name, "a PURGE request was refused");
        }
        return Reply::refused(StatusCode::FORBIDDEN, "not allowed to purge");
    };
    let kind = request.headers.get(KIND).map_or(&b"hard"[..], HeaderValue::as_bytes);
    let soft = kind.eq_ignore_ascii_case(b"soft");
    if !soft && !kind.eq_ignore_ascii_case(b"hard") {
        return Reply::refused(StatusCode::BAD_REQUEST, "shoal-purge: hard or soft");
    }
    let keys = request.purged_keys(edge, &request.target).into_iter();
    let purges = keys.map(|key| edge.read_path.purge(site, key, soft));
    let purged = match try_join_all(purges).await {
        Ok(purges) => PurgeResult::merge(purges),
        Err(error) => {
            tracing::warn!(caller, site = name, soft, %error, "a PURGE request failed");
            return Reply::refused(StatusCode::SERVICE_UNAVAILABLE, "not purged everywhere");
        }
    };
    let PurgeResult { found, position, nodes_acknowledged: nodes, nodes_expired } = purged;
    tracing::info!(caller, site = name, soft, found, position, nodes, "purged by PURGE");
    let body = json!({
        "purged": found,
        "position": position,
        "nodes_acknowledged": nodes,
        "nodes_expired": nodes_expired,
    });
    // `404` if no node had the URL: the effect is the same.
    let status = if found { StatusCode::OK } else { StatusCode::NOT_FOUND };
    Reply::document(status, "application/json", format!("{body}\n"), "detail=purge")
}

/// Returns the caller's name for the log, if the caller may purge.
fn authorized_caller<R>(edge: &Edge<R>, request: &ClientRequest) -> Option<String> {
    let site = &request.site;
    if request.connection.client.is_some_and(|client| site.purge.allows(client)) {
        return Some(BY_ADDRESS.to_owned());
    }
    let TokenPurges(authorize) = edge.token_purges.as_ref().filter(|_| site.purge.token)?;
    let secret = request.headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, secret) = secret.split_at_checked(BEARER.len())?;
    if !scheme.eq_ignore_ascii_case(BEARER.as_bytes()) {
        return None;
    }
    let mut paths = target::path_spellings(&request.target).into_iter();
    paths.find_map(|path| authorize(secret.trim_ascii(), site.name(), &path))
}
