//! Follows redirects on this node, so that the content is stored under the URL that the client
//! requested. [`shoal_http::rewrite::follow`] decides where to go and what to send.
//!
//! Invariants: every request starts at the site's origin, so no signed target is kept or expires
//! between requests; another host's error text is never forwarded, since it may quote the signed
//! request. Requests to other hosts use the site's timeouts, slots and metrics.
//!
//! The origin's cookies stay in the response until a redirect leaves the origin, since they may make a
//! page private. Later requests lack the client's cookies, so their responses must not replace those.

use std::sync::Arc;

use futures::stream;
use http::header::{CACHE_CONTROL, CONTENT_RANGE, CONTENT_TYPE, RANGE, SET_COOKIE};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use shoal_http::caching::freshness::{ExchangeTimes, freshness};
use shoal_http::caching::ttl_bounds::LifetimeBounds;
use shoal_http::message::chain::{self, CACHE_STATUS};
use shoal_http::rewrite::follow::{self, ContentSource, RedirectOutcome};
use shoal_http::rights::public::{find_outage_limit_ms, outage_period_ms};
use shoal_http::site::Site;
use shoal_http::upstream::{denials, describe_error, link_routes};
use shoal_http::uri::reference::RequestDestination;
use shoal_message::{OriginError, OriginResponse, Trailers};

use crate::{OriginClient, OriginRequest, OriginResult, Result};

/// [`shoal_http::upstream::RequestPolicy::redirected_from`], as an extension of a request's head.
#[derive(Clone)]
pub(crate) struct RedirectedFrom(pub(crate) String);

/// The target that names the repository whose token a request needs.
pub(crate) fn find_token_target(head: &Request<()>) -> String {
    let redirected = head.extensions().get::<RedirectedFrom>();
    redirected.map_or(head.uri().path(), |from| from.0.as_str()).to_owned()
}

impl OriginRequest {
    /// Copies the request without its body.
    pub fn copy(&self) -> Self {
        Self {
            method: self.method.clone(),
            target: self.target.clone(),
            client_authority: self.client_authority.clone(),
            headers: self.headers.clone(),
            body: None,
            interims: self.interims.clone(),
            sender: self.sender,
            confirmed: self.confirmed,
            is_probe: self.is_probe,
            is_as_guest: self.is_as_guest,
            needs_new_connection: self.needs_new_connection,
            has_changed_path: self.has_changed_path,
            policy: Arc::clone(&self.policy),
            priority: self.priority.clone(),
        }
    }
}

impl OriginClient {
    /// Follows redirects, and starts over once if the final host refuses the request, as it does
    /// when a signature has expired.
    pub(crate) async fn send_following(&self, site: &Site, request: OriginRequest) -> OriginResult {
        let mut result = self.follow(site, request.copy()).await?;
        if let Err(error) = &result {
            tracing::debug!(site = site.name(), %error, "resolving a redirect again");
            result = self.follow(site, request).await?;
        }
        result.inspect_err(|_| self.metrics.for_site(site.label()).count_failure())
    }

    /// Follows redirects to the end. The inner error means that the final host refused the
    /// redirected request, so a new attempt may succeed.
    async fn follow(&self, site: &Site, mut request: OriginRequest) -> Result<OriginResult> {
        let bad_redirect = |reason| OriginError::Malformed { origin: site.origin(), reason };
        let mut destination =
            RequestDestination { other_host: None, target: request.target.clone() };
        let mut headers = request.headers.clone();
        let mut redirects: Vec<(StatusCode, HeaderMap)> = Vec::new();
        let mut visited = Vec::new();
        let mut linked = None;
        let mut cookies = Vec::new();
        let mut has_left_origin = false;
        let mut response = loop {
            let target = destination.target.clone();
            let mut sent = OriginRequest { target, headers: headers.clone(), ..request.copy() };
            if sent.is_probe && linked.is_some() {
                // The origin has allowed the `GET` and named the content. Only the length is missing.
                sent.method = Method::HEAD;
                sent.headers.remove(RANGE);
            }
            let response = self.send_hop(site, &destination, sent).await?;
            if !redirects.is_empty() && !has_left_origin {
                cookies.extend(response.headers.get_all(SET_COOKIE).iter().cloned());
            }
            let outcome =
                follow::resolve_redirect(site, &destination, response.status, &response.headers);
            let next = match outcome {
                RedirectOutcome::NotRedirect => break response,
                RedirectOutcome::Unlisted(host) if redirects.is_empty() => {
                    tracing::debug!(site = site.name(), host, "a client follows a redirect itself");
                    return Ok(Ok(response));
                }
                RedirectOutcome::Unlisted(host) => {
                    return Err(bad_redirect(describe_unlisted(&host)));
                }
                RedirectOutcome::Follow(next) => next,
            };
            if let Some(message) = denials::find_denied_redirect(site, &request.target, &next) {
                return Ok(Ok(build_denial(site, &request.method, message)));
            }
            let is_circle = next == destination || visited.contains(&next);
            if is_circle || visited.len() == follow::REDIRECTS_MAX {
                let reason = "redirects that were followed lead in a circle or too far";
                return Err(bad_redirect(reason.to_owned()));
            }
            let changes_host = changes_host(site, &destination, &next);
            has_left_origin |= changes_host;
            if destination.other_host.is_none() {
                linked = linked.or_else(|| follow::linked_tag(&response.headers));
                let policy = Arc::make_mut(&mut request.policy);
                policy.follow_redirect(site, &destination.target, &next.target);
            }
            visited.push(std::mem::replace(&mut destination, next));
            let OriginResponse { status, headers: redirect, .. } = response;
            let direct_response =
                follow::response_from_redirect(&request.method, &headers, &redirect);
            headers = follow::next_headers(&headers, &redirect, changes_host);
            redirects.push((status, redirect));
            if let Some((status, length)) = direct_response {
                break without_body(status, HeaderMap::new(), length);
            }
        };
        if let Some(origin) = &destination.other_host
            && follow::is_refusal(response.status)
        {
            let reason = format!("its redirect to {origin} is answered with {}", response.status);
            return Ok(Err(bad_redirect(reason)));
        }
        merge_redirects(site, &request, &redirects, &destination, linked, &mut response);
        response.headers.extend(cookies.into_iter().map(|cookie| (SET_COOKIE, cookie)));
        Ok(Ok(response))
    }

    async fn send_hop(
        &self,
        site: &Site,
        destination: &RequestDestination,
        request: OriginRequest,
    ) -> OriginResult {
        match &destination.other_host {
            None => self.send(site, request).await,
            Some(host) => self.send_elsewhere(&site.for_other_host(host.clone()), request).await,
        }
    }

    /// Sends a request to another host, to which a redirect leads.
    async fn send_elsewhere(&self, other_host: &Site, request: OriginRequest) -> OriginResult {
        let request = OriginRequest { interims: None, confirmed: false, ..request };
        let response = self.send(other_host, request.copy()).await?;
        let status = response.status;
        let refuses = follow::is_refusal(status) || status == StatusCode::METHOD_NOT_ALLOWED;
        if request.method == Method::HEAD && refuses {
            // Many signatures are for `GET` alone.
            let mut first_byte = OriginRequest { method: Method::GET, ..request };
            first_byte.headers.insert(RANGE, HeaderValue::from_static("bytes=0-0"));
            return Ok(to_head_response(self.send(other_host, first_byte).await?));
        }
        Ok(if is_error(status) {
            replace_error(other_host, &request.method, &response)
        } else {
            response
        })
    }
}

fn describe_unlisted(host: &str) -> String {
    format!(
        "a redirect that was followed leads on to {host}, which the site does not follow: add its \
         host to follow"
    )
}

/// The `403` for a redirect to a denied path. It is not stored, so that it ends with its rule.
fn build_denial(site: &Site, method: &Method, message: &str) -> OriginResponse {
    let (kind, text) = denials::describe_denial(site, message);
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let mut response = without_body(StatusCode::FORBIDDEN, headers, Some(text.len() as u64));
    if method == Method::GET {
        response.body = Box::pin(stream::iter([Ok(text.into())]));
    }
    response
}

fn changes_host(site: &Site, from: &RequestDestination, to: &RequestDestination) -> bool {
    // A path of the origin may be the route to a link host.
    let link_host = |target| link_routes::route(site, target).map(|(host, _)| host);
    to.other_host != from.other_host || link_host(&to.target) != link_host(&from.target)
}

/// Makes the final response stand for the original request: records its source, and merges in the
/// headers of the redirects that led to it.
fn merge_redirects(
    site: &Site,
    request: &OriginRequest,
    redirects: &[(StatusCode, HeaderMap)],
    destination: &RequestDestination,
    linked: Option<HeaderValue>,
    response: &mut OriginResponse,
) {
    if redirects.is_empty() {
        return;
    }
    let pages = follow::page_links(destination, &response.headers);
    response.source = ContentSource::new(site, destination, linked.as_ref(), &response.headers);
    let bounds = LifetimeBounds::new(site, &request.target, &request.headers);
    bounds.apply_behind_redirect(site, destination, &mut response.headers);
    let times = ExchangeTimes { request_ms: 0, response_ms: 0 };
    let of_target =
        outage_period_ms(site).map(|_| freshness(&response.headers, times, &site.rules));
    let no_identity = HeaderMap::new();
    let identity = if request.uses_open_secret(site) { &no_identity } else { &request.headers };
    for (status, redirect) in redirects.iter().rev() {
        let implied_ms = follow::find_implied_lifetime_ms(site, identity, *status);
        response.headers =
            follow::merge_headers(implied_ms, redirect, &response.headers, &site.rules);
    }
    follow::add_links(&mut response.headers, &pages);
    crate::regions::discard_labels(site, &mut response.headers);
    if let Some((_, stale)) = redirects.iter().find(|(_, it)| chain::is_stale_from_parent(it)) {
        response.headers.extend(stale.get(CACHE_STATUS).map(|it| (CACHE_STATUS, it.clone())));
    }
    if let Some(of_target) = of_target
        && let ContentSource::Redirected(target) = &mut response.source
    {
        let merged = freshness(&response.headers, times, &site.rules);
        target.outage_limit_ms = find_outage_limit_ms(site, &of_target, &merged);
    }
}

/// Another host's error without its text, which may quote the signed request.
fn replace_error(site: &Site, method: &Method, error: &OriginResponse) -> OriginResponse {
    const DETAIL: &str = "the host that the origin redirects to answered with an error";
    let headers = follow::error_headers(&error.headers);
    let mut response = without_body(error.status, headers, Some(0));
    if let Some(document) = describe_error(site, error.status, DETAIL)
        && method == Method::GET
    {
        response.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.length = Some(document.len() as u64);
        response.body = Box::pin(stream::iter([Ok(document.into())]));
    }
    response
}

/// Derives the response to `HEAD` from the response to a `GET` for the first byte.
fn to_head_response(response: OriginResponse) -> OriginResponse {
    let OriginResponse { status, mut headers, length, .. } = response;
    let range = headers.remove(CONTENT_RANGE);
    let total = range.and_then(|range| range.to_str().ok()?.rsplit('/').next()?.parse().ok());
    let error_headers = follow::error_headers(&headers);
    match (status, total) {
        (StatusCode::PARTIAL_CONTENT, _) => without_body(StatusCode::OK, headers, total),
        // The object is empty.
        (StatusCode::RANGE_NOT_SATISFIABLE, Some(0)) => {
            without_body(StatusCode::OK, error_headers, total)
        }
        _ if is_error(status) => without_body(status, error_headers, Some(0)),
        _ => without_body(status, headers, length),
    }
}

fn is_error(status: StatusCode) -> bool {
    status.is_client_error() || status.is_server_error()
}

fn without_body(status: StatusCode, headers: HeaderMap, length: Option<u64>) -> OriginResponse {
    let body = Box::pin(stream::empty());
    let trailers = Trailers::default();
    OriginResponse { status, headers, length, body, trailers, source: ContentSource::Requested }
}
