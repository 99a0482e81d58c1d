//! Handles `PURGE`, `BAN` and related methods, which remove URLs, prefixes or tags from the cache
//! if the site allows it.
//!
//! Invariants: purges are disabled unless a site configures who may use them. A client is
//! identified by its own address, never by its proxy's. The response is sent only after all nodes have stopped
//! serving what the request names. Logs contain the name of the client's token, never its address,
//! a path or a tag. These methods never reach an origin, unless a site lists them among its methods
//! and does not use them for purges.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue, StatusCode};
use serde_json::json;
use shoal_base::refusals::LoggedRefusals;
use shoal_http::keys::label;
use shoal_http::keys::purge_request::{PurgeRequest, PurgeTarget, UnsupportedPurge};
use shoal_http::uri::redact::redact_target;
use shoal_http::uri::target;
use shoal_objects::{AcceptedPurge, PurgeCoverage, PurgeResult};
use shoal_proto::RpcError;
use shoal_tier::directory::Matcher;

use crate::Edge;
use crate::regions::{PurgeNotice, PurgeReach};
use crate::request::client_request::ClientRequest;
use crate::request::route;
use crate::request::settled::RequestView;
use crate::response::respond::Reply;

/// Most requests that a node carries out at the same time. Further ones get 503.
pub(crate) const PURGE_REQUESTS_MAX: usize = 8_192;
/// Most targets of one request that are purged at the same time.
const CONCURRENT_PURGES_MAX: usize = 128;
/// `hard` (the default), or `soft`: the object becomes stale instead of being removed.
const KIND: HeaderName = HeaderName::from_static("shoal-purge");
/// The caller name logged for clients that are allowed by their address.
const BY_ADDRESS: &str = "(an address)";
const FORWARDED_REMEDY: &str = "a proxy in purge.from has forwarded it; send it to a node directly, \
     use a token, or let forwarded.trust and forwarded.address_header identify its client";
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

/// Handles a request whose method is a purge at its site.
pub(crate) async fn handle(edge: &Edge, request: &ClientRequest) -> Reply {
    let site = &request.site;
    let name = request.site.name();
    if !site.purge.is_enabled() {
        return match site.methods() {
            [] => Reply::refused(StatusCode::METHOD_NOT_ALLOWED, "purge is off"),
            methods => Reply::not_allowed(methods),
        };
    }
    let targets = list_targets(edge, request);
    let scopes = match &targets {
        Ok(targets) => targets.iter().map(PurgeTarget::scope).collect(),
        Err(_) => BTreeSet::from([&*request.target]),
    };
    let Some(caller) = authorized_caller(edge, request, &scopes) else {
        if let Some(client) = request.connection_address
            && edge.purge_refusals.is_first(client, name.to_owned())
        {
            if site.purge.allows(client) {
                tracing::warn!(site = name, "a PURGE request was refused: {FORWARDED_REMEDY}");
            } else {
                tracing::warn!(site = name, "a PURGE request was refused");
            }
        }
        return Reply::refused(StatusCode::FORBIDDEN, "not allowed to purge");
    };
    let kind = request.headers.get(KIND).map_or(&b"hard"[..], HeaderValue::as_bytes);
    let soft = kind.eq_ignore_ascii_case(b"soft");
    if !soft && !kind.eq_ignore_ascii_case(b"hard") {
        return Reply::refused(StatusCode::BAD_REQUEST, "shoal-purge: hard or soft");
    }
    match targets {
        Ok(targets) => purge_all(edge, request, targets, soft, &caller).await,
        Err(error) => {
            // Few plug-ins show the response to their users.
            tracing::warn!(caller, site = name, %error, "a PURGE request is not supported");
            let text = format!("{error}\n");
            let detail = "detail=\"purge not supported\"";
            Reply::document(StatusCode::BAD_REQUEST, "text/plain; charset=utf-8", text, detail)
        }
    }
}

fn list_targets(
    edge: &Edge,
    request: &ClientRequest,
) -> Result<BTreeSet<PurgeTarget>, UnsupportedPurge> {
    let RequestView { site, method, target, headers, .. } = &**request;
    let is_own_host = |host: &str| route::is_host_of(edge, site, host);
    let tag_headers = &site.rules.tags;
    PurgeRequest { method, target, headers, tag_headers, is_own_host: &is_own_host }.list_targets()
}

async fn purge_all(
    edge: &Edge,
    request: &ClientRequest,
    targets: BTreeSet<PurgeTarget>,
    soft: bool,
    caller: &str,
) -> Reply {
    let site = request.site.name();
    let count = targets.len();
    // All are accepted before the first runs, since a failure ends the loop.
    let accept = |target: PurgeTarget| {
        (
            AcceptedPurge::new(
                &edge.read_path.engine.purges,
                find_coverage(edge, request, &target),
                soft,
            ),
            target,
        )
    };
    let accepted: Vec<_> = targets.into_iter().map(accept).collect();
    let purges = stream::iter(accepted)
        .map(|(purge, target)| purge_and_record(edge, request, purge, target, soft, caller));
    let purges = purges.buffer_unordered(CONCURRENT_PURGES_MAX).try_collect::<Vec<_>>();
    let (purged, reaches): (Vec<_>, Vec<_>) = match purges.await {
        Ok(purges) => purges.into_iter().unzip(),
        Err(error) => {
            tracing::warn!(caller, site, soft, %error, "a PURGE request failed");
            return Reply::refused(StatusCode::SERVICE_UNAVAILABLE, "not purged everywhere");
        }
    };
    let PurgeResult { found, position, nodes_acknowledged: nodes, nodes_expired, .. } =
        PurgeResult::merge(purged);
    // A failure, if there is one.
    let reach = reaches.into_iter().max_by_key(|it| it.failure.is_some()).unwrap_or_default();
    // A region may have had the URL.
    let found = found || !request.site.regions.is_empty();
    let mut body = json!(reach);
    body["purged"] = json!(found && reach.failure.is_none());
    body["position"] = json!(position);
    body["nodes_acknowledged"] = json!(nodes);
    body["nodes_expired"] = json!(nodes_expired);
    let status = if let Some(error) = &reach.failure {
        tracing::warn!(caller, site, soft, %error, "a PURGE request failed");
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        tracing::info!(
            caller,
            site,
            soft,
            found,
            position,
            nodes,
            targets = count,
            "purged by PURGE"
        );
        // `404` if no node had the URL: the effect is the same.
        if found { StatusCode::OK } else { StatusCode::NOT_FOUND }
    };
    Reply::document(status, "application/json", format!("{body}\n"), "detail=purge")
}

async fn purge_and_record(
    edge: &Edge,
    request: &ClientRequest,
    purge: AcceptedPurge,
    target: PurgeTarget,
    soft: bool,
    caller: &str,
) -> Result<(PurgeResult, PurgeReach), RpcError> {
    let site = &request.site;
    let show = |path| {
        format!("{}{}", request.authority, redact_target(path, &site.rights.credential_parameters))
    };
    let (by, shown) = match &target {
        PurgeTarget::Url(url) => ("url", show(url)),
        PurgeTarget::Prefix(path) => ("prefix", show(path)),
        PurgeTarget::Tag(tag) => ("tag", tag.clone()),
    };
    let event = match &edge.history {
        Some(history) => Some(history.begin_purge(caller, by, soft, site.name(), &shown).await),
        None => None,
    };
    let purged = purge.run().await;
    let mut reach = PurgeReach::default();
    if let (Ok(purged), Some(regions)) = (&purged, &edge.regions) {
        let scheme = if request.secure { "https" } else { "http" };
        let target = if by == "tag" { shown } else { format!("{scheme}://{shown}") };
        let notice = PurgeNotice { site: site.name(), matcher: by, target: &target, soft };
        reach = regions.complete_purge(notice, purged.position).await;
    }
    if let Some(event) = event {
        event.finish_purge(purged.is_ok().then_some(&reach)).await;
    }
    Ok((purged?, reach))
}

fn find_coverage(edge: &Edge, request: &ClientRequest, target: &PurgeTarget) -> PurgeCoverage {
    let site = &request.site;
    let name = request.site.name();
    PurgeCoverage::Matching(match target {
        PurgeTarget::Url(url) => {
            return PurgeCoverage::Keys(Arc::clone(site), request.purged_keys(edge, url));
        }
        PurgeTarget::Prefix(path) => {
            let labels = label::prefix_labels(&edge.secret, site, path).into_iter();
            labels.map(|label| Matcher::Prefix(name.to_owned(), label)).collect()
        }
        PurgeTarget::Tag(tag) => {
            vec![Matcher::Tag(name.to_owned(), label::tag_label(&edge.secret, name, tag))]
        }
    })
}

/// Returns the caller's name for the log, if the caller may purge all the paths in `scopes`.
fn authorized_caller(
    edge: &Edge,
    request: &ClientRequest,
    scopes: &BTreeSet<&str>,
) -> Option<String> {
    let site = &request.site;
    let is_listed = |sender| site.purge.allows_sender(sender, site.forwarded.proxies());
    if request.purge_sender.is_some_and(is_listed) {
        return Some(BY_ADDRESS.to_owned());
    }
    let TokenPurges(authorize) = edge.token_purges.as_ref()?;
    if !site.purge.token {
        return None;
    }
    let secret = find_bearer(request.headers.get(AUTHORIZATION)?)?;
    let mut caller = None;
    for scope in scopes {
        let mut paths = target::path_spellings(scope).into_iter();
        caller = Some(paths.find_map(|path| authorize(secret, site.name(), &path))?);
    }
    caller
}

/// The secret of a control token in the value of `Authorization`.
pub(super) fn find_bearer(value: &HeaderValue) -> Option<&[u8]> {
    let (scheme, secret) = value.as_bytes().split_at_checked(BEARER.len())?;
    scheme.eq_ignore_ascii_case(BEARER.as_bytes()).then(|| secret.trim_ascii())
}
