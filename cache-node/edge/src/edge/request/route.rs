//! Routes a request: determines its site, authority, target and cache key.
//!
//! Invariants: only [`upstream::route`] changes path and query; a request for an unknown host is
//! rejected.

use std::borrow::Cow;
use std::sync::Arc;

use http::header::{HOST, VIA};
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Method, Request, StatusCode, Version};
use shoal_http::caching::directives::RequestDirectives;
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::keys::key::request_key;
use shoal_http::message::digest::UrlDigest;
use shoal_http::site::Site;
use shoal_http::upstream;
use shoal_proto::ObjectKey;

use super::client_request::ClientRequest;
use crate::edge::Edge;
use crate::edge::transport::connection::ClientConnection;

/// Number of passes through Shoal at which a request is treated as a loop, whatever its `CDN-Loop`.
const HOPS_MAX: usize = 4;
/// Longest path and query of a request, in bytes.
const TARGET_BYTES_MAX: usize = 8 * 1024;

/// The status and reason of a rejected request.
pub(crate) type RouteRejection = (StatusCode, &'static str);

/// The result of routing a request.
pub(crate) struct RequestRoute<'a> {
    pub(crate) site: Arc<Site>,
    pub(crate) front: ClientEndpoint<'a>,
    pub(crate) target: Cow<'a, str>,
}

impl<'a> RequestRoute<'a> {
    /// Routes a request for `target`, or rejects it. `observed` describes how the client connected
    /// to this node.
    pub(crate) fn find<R>(
        edge: &Edge<R>,
        headers: &'a HeaderMap,
        observed: ClientEndpoint<'a>,
        target: impl FnOnce() -> Result<Cow<'a, str>, RouteRejection>,
    ) -> Result<Self, RouteRejection> {
        let unknown = match observed.authority {
            "" => (StatusCode::BAD_REQUEST, "no host"),
            _ => (edge.config.unknown_host, "unknown host"),
        };
        let site = edge.sites.with(|sites| sites.find(observed.authority)).ok_or(unknown)?;
        if count_hops(headers) >= HOPS_MAX {
            return Err((StatusCode::LOOP_DETECTED, "loop"));
        }
        let target = target()?;
        if target.len() > TARGET_BYTES_MAX {
            return Err((StatusCode::URI_TOO_LONG, "target too long"));
        }
        if let Some(refusal) = upstream::refusal(&site, &target) {
            return Err(refusal);
        }
        let (site, target) = upstream::route(site, target);
        if edge.chain_id.is_some_and(|id| id.is_loop(site.chain_route(), headers)) {
            return Err((StatusCode::LOOP_DETECTED, "loop"));
        }
        if site.routing.may_escape(&target) {
            return Err((StatusCode::BAD_REQUEST, "ambiguous path"));
        }
        let front = site.forwarded.client_endpoint(headers, observed);
        Ok(Self { site, front, target })
    }

    /// Builds the owned request, which outlives hyper's request.
    pub(crate) fn into_request<B>(
        self,
        request: &Request<B>,
        connection: &Arc<ClientConnection>,
        cached: Option<CacheRequest<'static>>,
    ) -> ClientRequest {
        ClientRequest {
            policy: upstream::classify(&self.site, &self.target, request.headers()).into(),
            client: self.site.forwarded.client_address(request.headers(), connection.client),
            site: self.site,
            authority: self.front.authority.to_owned(),
            target: self.target.into_owned(),
            method: request.method().clone(),
            version: request.version(),
            headers: HeaderMap::new(),
            secure: self.front.secure,
            connection: Arc::clone(connection),
            cached,
        }
    }
}

/// The cache lookup for a request.
pub(crate) struct CacheRequest<'a> {
    /// The target without the parts that the site's cache keys ignore.
    pub(crate) target: Cow<'a, str>,
    pub(crate) key: ObjectKey,
    pub(crate) client: RequestDirectives,
}

impl<'a> CacheRequest<'a> {
    /// `shared` is the digest that replaces the URL in the key.
    pub(crate) fn new(
        secret: &[u8; 32],
        site: &Site,
        front: ClientEndpoint<'_>,
        (target, shared): (&'a str, Option<UrlDigest>),
        headers: &HeaderMap,
    ) -> Self {
        let target = site.key.target(target);
        let url = request_key(secret, site, front.authority, &target, shared);
        let key = site.key.key(secret, url, headers, front.secure);
        let client = RequestDirectives::from_headers(headers, site.rules.client_directives);
        Self { target, key, client }
    }

    pub(crate) fn into_owned(self) -> CacheRequest<'static> {
        let Self { target, key, client } = self;
        CacheRequest { target: Cow::Owned(target.into_owned()), key, client }
    }
}

/// Routes a request, or rejects it.
pub(crate) fn route_request<'a, R, B>(
    edge: &Edge<R>,
    request: &'a Request<B>,
    connection: &ClientConnection,
) -> Result<RequestRoute<'a>, RouteRejection> {
    if *request.method() == Method::TRACE {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "trace"));
    }
    if *request.method() == Method::CONNECT {
        return Err((StatusCode::NOT_IMPLEMENTED, "connect"));
    }
    let authority = authority(request).map_err(|detail| (StatusCode::BAD_REQUEST, detail))?;
    let observed =
        ClientEndpoint { address: connection.client, secure: connection.secure, authority };
    RequestRoute::find(edge, request.headers(), observed, || match request.uri().path_and_query() {
        Some(target) if target.path() == "*" => Err((StatusCode::NOT_IMPLEMENTED, "asterisk")),
        Some(target) => Ok(match edge.mark.decode(target.as_str()) {
            target if target.starts_with('/') => target,
            target => Cow::Owned(format!("/{target}")),
        }),
        None => Ok(Cow::Borrowed("/")),
    })
}

/// Finds the site for a request's host, even if the request is refused.
pub(crate) fn find_site<R, B>(edge: &Edge<R>, request: &Request<B>) -> Option<Arc<Site>> {
    let authority = authority(request).ok()?;
    edge.sites.with(|sites| sites.find(authority))
}

/// The requested authority (RFC 9112 section 3.2, RFC 9113 section 8.3.1); empty if an HTTP/1.0
/// client sends no host.
fn authority<B>(request: &Request<B>) -> Result<&str, &'static str> {
    let mut hosts = request.headers().get_all(HOST).iter();
    let host = hosts.next();
    if hosts.next().is_some() {
        return Err("two Host headers");
    }
    if host.is_none() && request.version() == Version::HTTP_11 {
        return Err("no Host header");
    }
    let host = host.map(|host| host.to_str().map_err(|_| "bad Host header")).transpose()?;
    let scheme = request.uri().scheme();
    if scheme.is_some_and(|scheme| *scheme != Scheme::HTTP && *scheme != Scheme::HTTPS) {
        return Err("bad scheme");
    }
    let named = match request.uri().authority() {
        // HTTP/1.1 uses the target's authority. In HTTP/2 it must match `Host`.
        Some(authority) => {
            let differs = host.is_some_and(|host| !host.eq_ignore_ascii_case(authority.as_str()));
            if differs && request.version() == Version::HTTP_2 {
                return Err("Host is not the authority");
            }
            authority.as_str()
        }
        None if host.is_none_or(str::is_empty) && request.version() == Version::HTTP_10 => {
            return Ok("");
        }
        None => host.ok_or("no host")?,
    };
    if is_host(named) { Ok(named) } else { Err("bad Host header") }
}

/// Whether a `Host` header may have this value.
pub(crate) fn is_host(named: &str) -> bool {
    let Ok(parsed) = named.parse::<Authority>() else { return false };
    let port_is_valid = parsed.as_str() == parsed.host() || parsed.port_u16().is_some();
    !parsed.host().is_empty() && !parsed.as_str().contains('@') && port_is_valid
}

/// How often Shoal is named in `Via`.
fn count_hops(headers: &HeaderMap) -> usize {
    let lines = headers.get_all(VIA).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).filter(|hop| hop.trim().ends_with(" shoal")).count()
}
