//! The final form of a client's request. Rules, key, purges and the request to the origin all read
//! this one value.
//!
//! Invariants: only [`SettledRequest::new`] decides host, scheme, client, target and headers, and
//! nothing can change them afterwards. What the key contains is sent to the origin as the key has it.

use std::borrow::Cow;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use http::{HeaderMap, Method, Request, StatusCode, Version};
use http_body::Body;
use shoal_http::caching::directives::RequestDirectives;
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::keys::key::{request_key, spelled_key};
use shoal_http::message::digest::UrlDigest;
use shoal_http::message::{hop, store_headers};
use shoal_http::request_headers::{RoutedRequest, has_forwarded_header_in_key};
use shoal_http::site::Site;
use shoal_http::upstream::settle_open_read;
use shoal_http::uri::address::normalize_authority;
use shoal_proto::ObjectKey;

use super::route::{self, RouteRejection};
use crate::Edge;
use crate::handlers::regions::{self, RequestSender};
use crate::signed_url::{RequestedUrl, remove_signature_cookies};
use crate::transport::connection::ClientConnection;

/// A request as its client sent it.
pub(crate) struct ArrivedRequest<'a> {
    pub(crate) method: &'a Method,
    /// How the client, or the proxy in front, has connected to this node.
    pub(crate) observed: ClientEndpoint<'a>,
    pub(crate) target: Result<Cow<'a, str>, RouteRejection>,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) has_body: bool,
}

impl<'a> ArrivedRequest<'a> {
    /// Borrows a request that hyper has parsed, or rejects it.
    pub(crate) fn from_hyper<B: Body>(
        edge: &Edge,
        request: &'a Request<B>,
        connection: &ClientConnection,
    ) -> Result<Self, RouteRejection> {
        if *request.method() == Method::TRACE {
            return Err((StatusCode::METHOD_NOT_ALLOWED, "trace"));
        }
        if *request.method() == Method::CONNECT {
            return Err((StatusCode::NOT_IMPLEMENTED, "connect"));
        }
        let observed = ClientEndpoint {
            address: connection.client.address,
            secure: connection.secure || connection.client.had_tls,
            authority: route::authority(request).map_err(|why| (StatusCode::BAD_REQUEST, why))?,
        };
        Ok(Self {
            method: request.method(),
            observed,
            target: route::read_target(edge, request),
            headers: request.headers(),
            has_body: !request.body().is_end_stream(),
        })
    }
}

/// A request in its final form. Its fields are read-only.
pub(crate) struct SettledRequest<'a>(RequestView<'a>);

/// The fields of a [`SettledRequest`].
#[derive(Debug)]
pub(crate) struct RequestView<'a> {
    /// The site's settings for the target.
    pub(crate) site: Arc<Site>,
    pub(crate) method: Method,
    /// One of the site's hosts, normalised.
    pub(crate) authority: Cow<'a, str>,
    /// Whether the client used `https`, on this connection or according to a trusted proxy.
    pub(crate) secure: bool,
    /// Path and query as the client spelled them, without the site's signature.
    pub(crate) target: Cow<'a, str>,
    pub(crate) headers: Cow<'a, HeaderMap>,
    /// The address of the connection, or the source in its PROXY header.
    pub(crate) connection_address: Option<IpAddr>,
    /// The client's address, as far as the site trusts the proxies in between.
    pub(crate) client_address: Option<IpAddr>,
    /// For a purge, the address whose rights it has. That is never the address of a proxy.
    pub(crate) purge_sender: Option<IpAddr>,
    pub(crate) sender: RequestSender,
    /// Whether the cache may answer.
    pub(crate) uses_cache: bool,
}

/// What a signature covers but the final form lacks. Only admission reads it.
pub(crate) struct SignedForm<'a> {
    /// The same host as that of the final form, in the client's spelling.
    authority: &'a str,
    /// The target with its signature, if it has one.
    target: Option<Cow<'a, str>>,
    /// The headers with the cookies that contain signatures.
    pub(super) headers: &'a HeaderMap,
}

/// The cache lookup for a request.
pub(crate) struct CacheRequest<'a> {
    /// The target without the parameters that the site's cache keys ignore.
    pub(crate) target: Cow<'a, str>,
    pub(crate) key: ObjectKey,
    pub(crate) client: RequestDirectives,
}

impl<'a> SettledRequest<'a> {
    /// Routes a request and brings it into its final form, or rejects it.
    pub(crate) fn new(
        edge: &Edge,
        arrived: ArrivedRequest<'a>,
    ) -> Result<(Self, SignedForm<'a>), RouteRejection> {
        let ArrivedRequest { method, observed, target, headers: sent, has_body } = arrived;
        let received = target.clone().unwrap_or_default();
        let (site, mut target) = route::route(edge, observed.authority, target, sent)?;
        let is_own_host = &|authority: &str| route::is_host_of(edge, &site, authority);
        let front = site.forwarded.client_endpoint(sent, observed, is_own_host);
        let (sender, front) = regions::identify_sender(edge, &site, (&received, sent), front);
        let must_bypass = sender == RequestSender::RegionWithChangedPath;
        let mut signed = SignedForm { authority: front.authority, target: None, headers: sent };
        let mut headers = Cow::Borrowed(sent);
        if site.signed_urls.is_enabled() {
            remove_signature_cookies(&mut headers);
            let bare = RequestedUrl::new(front, &target).bare_target();
            signed.target = bare.map(|bare| std::mem::replace(&mut target, Cow::Owned(bare)));
        }
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        if is_read {
            store_headers::translate_selectors(&mut headers);
            settle_open_read(&site, front.authority, &mut target, &mut headers);
        }
        // No spelling may let a client use the site's secret with parameters outside the key.
        if is_read
            && site.credentials.is_open_to_all()
            && (must_bypass || site.bypasses_only_by_spelling(&headers))
        {
            target = Cow::Owned(site.key.target(&target).into_owned());
        }
        let routed = RoutedRequest {
            site: &site,
            method,
            target: &target,
            has_body,
            must_bypass,
            is_own_host,
        };
        let find_sender = || site.forwarded.find_sender(sent, observed.address);
        let view = RequestView {
            uses_cache: routed.settle_headers(&mut headers),
            method: method.clone(),
            authority: normalize_authority(front.authority, front.secure),
            secure: front.secure,
            connection_address: observed.address,
            client_address: site.forwarded.client_address(sent, observed.address),
            purge_sender: site.is_purge(method).then(find_sender).flatten(),
            sender,
            target,
            headers,
            site,
        };
        Ok((Self(view), signed))
    }

    /// Converts the request into an owned value that can outlive hyper's request.
    pub(crate) fn into_owned(self) -> SettledRequest<'static> {
        let RequestView { site, method, authority, target, headers, .. } = self.0;
        SettledRequest(RequestView {
            site,
            method,
            authority: Cow::Owned(authority.into_owned()),
            target: Cow::Owned(target.into_owned()),
            headers: Cow::Owned(headers.into_owned()),
            secure: self.0.secure,
            connection_address: self.0.connection_address,
            client_address: self.0.client_address,
            purge_sender: self.0.purge_sender,
            sender: self.0.sender,
            uses_cache: self.0.uses_cache,
        })
    }
}

impl<'a> Deref for SettledRequest<'a> {
    type Target = RequestView<'a>;

    fn deref(&self) -> &RequestView<'a> {
        &self.0
    }
}

impl RequestView<'_> {
    /// How the client reached the site.
    pub(crate) fn front(&self) -> ClientEndpoint<'_> {
        let address = self.connection_address;
        let secure = self.secure;
        ClientEndpoint { address, secure, authority: &self.authority }
    }

    /// The headers for the origin, if the request uses the cache.
    pub(crate) fn build_fill_headers(&self) -> HeaderMap {
        // An origin that authorises each client may decide by the client's address.
        let is_shared = !self.site.origin_authorizes();
        let headers = hop::fill_headers(&self.headers);
        self.site.forwarded.headers(headers, &self.headers, self.front(), is_shared)
    }

    /// The headers for the origin, if the request does not use the cache.
    pub(crate) fn build_pass_headers(&self, version: Version, has_body: bool) -> HeaderMap {
        let mut headers = HeaderMap::clone(&self.headers);
        if version == Version::HTTP_2 && !has_body {
            hop::add_zero_length(&self.method, &mut headers);
        }
        self.site.forwarded.headers(headers, &self.headers, self.front(), false)
    }

    /// Computes the cache key. `shared` is the digest that replaces the URL in it.
    pub(crate) fn build_cache_request(
        &self,
        secret: &[u8; 32],
        shared: Option<UrlDigest>,
    ) -> CacheRequest<'_> {
        let site = &self.site;
        let target = site.key.target(&self.target);
        let mut url = request_key(secret, site, &self.authority, &target, shared);
        if shared.is_none() {
            url = spelled_key(secret, url, &target);
        }
        let sent = has_forwarded_header_in_key(site).then(|| self.build_fill_headers());
        let key = site.key.key(secret, url, sent.as_ref().unwrap_or(&self.headers), self.secure);
        let client = RequestDirectives::from_headers(&self.headers, site.rules.client_directives);
        CacheRequest { target, key, client }
    }
}

impl SignedForm<'_> {
    /// The request's target with its signature.
    pub(super) fn target<'b>(&'b self, request: &'b RequestView<'_>) -> &'b str {
        self.target.as_deref().unwrap_or(&request.target)
    }

    /// The request's URL, as its client wrote it.
    pub(super) fn url<'b>(&'b self, request: &'b RequestView<'_>) -> RequestedUrl<'b> {
        let front = ClientEndpoint { authority: self.authority, ..request.front() };
        RequestedUrl::new(front, self.target(request))
    }
}

impl CacheRequest<'_> {
    pub(crate) fn into_owned(self) -> CacheRequest<'static> {
        let Self { target, key, client } = self;
        CacheRequest { target: Cow::Owned(target.into_owned()), key, client }
    }
}
