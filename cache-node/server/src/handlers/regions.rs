//! Answers the requests of a site's regions: for its feed of purges, and for content with its labels.
//!
//! Invariants: only a token that the site lists gets either. No request for the feed reaches an origin.

use std::sync::Arc;

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use shoal_http::caching::downstream;
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::keys::{label, parent_labels};
use shoal_http::message::chain;
use shoal_http::message::feed::{FEED_HEADER, FeedQuery};
use shoal_http::site::Site;
use shoal_objects::{Fetched, Want, build_labels};
use shoal_proto::{Labels, RpcError};

use super::purge::find_bearer;
use crate::Edge;
use crate::regions::RegionCredential;
use crate::request::route::{self, RouteRejection};
use crate::request::settled::RequestView;
use crate::response::respond::Reply;

/// Who has sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestSender {
    /// Anybody who is not a region.
    Client,
    /// One of the site's regions.
    Region,
    /// A region behind a proxy that has changed the path. No purge of its client's URL would match a copy here,
    /// so the request bypasses the cache. Its response has no labels, and every purge covers the region's copy.
    RegionWithChangedPath,
}

/// Finds out whether a region has sent a request for `target`, and gives `front` the host and scheme of that
/// region's client. Under any other host, a purge of the client's URL would match neither cluster's copy.
#[inline]
pub(crate) fn identify_sender<'a>(
    edge: &Edge,
    site: &Site,
    (target, headers): (&str, &'a HeaderMap),
    front: ClientEndpoint<'a>,
) -> (RequestSender, ClientEndpoint<'a>) {
    let find_region = || {
        let proof = chain::find_region_proof(headers)?;
        edge.regions.as_ref()?.identify(site, RegionCredential::Proof(proof))
    };
    if site.regions.is_empty() || find_region().is_none() {
        return (RequestSender::Client, front);
    }
    let client = chain::find_region_client(headers);
    let sender = if client.has_other_path(target) {
        RequestSender::RegionWithChangedPath
    } else {
        RequestSender::Region
    };
    let host = client.host.filter(|host| route::is_host_of(edge, site, host));
    let authority = host.unwrap_or(front.authority);
    (sender, ClientEndpoint { authority, secure: client.secure.unwrap_or(front.secure), ..front })
}

/// The labels for a region's copy of a response. They wait in its extensions until the filters have run.
#[derive(Clone)]
pub(crate) struct RegionLabels(Labels);

impl RegionLabels {
    /// The labels of the requested URL, if a region has requested it. They also apply if this cluster stores
    /// nothing.
    pub(crate) fn from_request(
        edge: &Edge,
        request: &RequestView<'_>,
        want: &Want,
    ) -> Option<Self> {
        (request.sender == RequestSender::Region).then(|| {
            let mut labels = build_labels(&edge.secret, want, &HeaderMap::new());
            labels.hashes.push(label::variants_label(&edge.secret, want.site.name(), &want.key));
            Self(labels)
        })
    }

    /// Adds the labels of the response; `None` if those are unknown.
    pub(crate) fn add_response(
        self,
        edge: &Edge,
        request: &RequestView<'_>,
        fetched: &Fetched,
    ) -> Option<Self> {
        let site = &request.site;
        let mut labels = match fetched {
            Fetched::Object(object) if object.head.labels.hashes.is_empty() => return None,
            Fetched::Object(object) => object.head.labels.clone(),
            Fetched::Pass(response) => {
                label::hash_tags(&edge.secret, site.name(), (&response.headers, &site.rules.tags))
            }
        };
        // Nothing is dropped here: the region treats too many labels like none.
        labels.hashes.extend(self.0.hashes);
        labels.hashes.sort_unstable();
        labels.hashes.dedup();
        Some(Self(labels))
    }
}

/// Tells other clusters what they must know about a filtered response: its labels, and whether it is stale.
pub(crate) fn describe_for_child(
    edge: &Edge,
    request: &RequestView<'_>,
    is_stale: bool,
    reply: &mut Reply,
) {
    let labels = reply.response.extensions_mut().remove::<RegionLabels>();
    let headers = reply.response.headers_mut();
    // A node that is cut off may have missed a purge that the region has confirmed.
    let may_be_purged = labels.is_some()
        && edge.regions.as_ref().is_some_and(|it| !it.directory.knows_all_purges());
    if let Some(RegionLabels(labels)) = labels {
        parent_labels::write(&labels, headers);
    }
    if may_be_purged || chain::is_stale_from_parent(headers) {
        // The site's `response_headers` may have given it a lifetime.
        downstream::mark_stale(&request.site, headers);
    }
    if may_be_purged || (is_stale && chain::is_from_child(&request.headers)) {
        chain::mark_stale_for_child(headers);
    }
}

/// A request for a site's feed. None of the site's rules for paths and queries applies to it.
pub(crate) struct FeedRequest {
    site: Option<Arc<Site>>,
    authorization: Option<HeaderValue>,
    query: Option<FeedQuery>,
}

impl FeedRequest {
    pub(crate) fn new<B>(edge: &Edge, request: &Request<B>) -> Self {
        Self {
            site: route::find_site(edge, request),
            authorization: request.headers().get(AUTHORIZATION).cloned(),
            query: request
                .uri()
                .path_and_query()
                .and_then(|it| FeedQuery::from_target(it.as_str())),
        }
    }

    pub(crate) async fn answer(self, edge: &Edge) -> Reply {
        let mut reply = match self.read_page(edge).await {
            Ok(page) => Reply::document(StatusCode::OK, "application/json", page, "detail=feed"),
            // Other alerts report a tier that fails.
            Err((status, detail)) => Reply { failed: false, ..Reply::refused(status, detail) },
        };
        let is_challenge = reply.response.status() == StatusCode::UNAUTHORIZED;
        let headers = reply.response.headers_mut();
        headers.insert(FEED_HEADER, HeaderValue::from_static("1"));
        headers
            .extend(is_challenge.then(|| (WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))));
        reply
    }

    async fn read_page(self, edge: &Edge) -> Result<String, RouteRejection> {
        const UNLISTED: &str =
            "list the token's name in the site's regions, and give it the scope follow";
        let site = self.site.ok_or((edge.config.unknown_host, "unknown host"))?;
        let token = self.authorization.as_ref().and_then(find_bearer);
        let token = RegionCredential::Token(token.ok_or((StatusCode::UNAUTHORIZED, "no token"))?);
        let found = edge.regions.as_ref().and_then(|it| Some((it, it.identify(&site, token)?)));
        let (regions, region) = found.ok_or((StatusCode::FORBIDDEN, UNLISTED))?;
        let query = self.query.ok_or((StatusCode::BAD_REQUEST, "invalid query"))?;
        let page = regions.read_feed(&site, region, query).await;
        page.and_then(|page| serde_json::to_string(&page).map_err(RpcError::bug)).map_err(|error| {
            tracing::info!(site = site.name(), %error, "a region got no purges");
            (StatusCode::SERVICE_UNAVAILABLE, "no quorum, or too few nodes confirm purges")
        })
    }
}
