//! A client's request with its site, as the handlers receive it.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderMap, Method, Version};
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::keys::key::purged_keys;
use shoal_http::site::Site;
use shoal_http::upstream::RequestPolicy;
use shoal_proto::ObjectKey;

use super::route::CacheRequest;
use crate::edge::Edge;
use crate::edge::transport::connection::ClientConnection;
use crate::fetch::{Interims, OriginRequest};

/// A client's request.
pub(crate) struct ClientRequest {
    pub(crate) site: Arc<Site>,
    pub(crate) policy: Arc<RequestPolicy>,
    pub(crate) authority: String,
    pub(crate) target: String,
    pub(crate) method: Method,
    pub(crate) version: Version,
    /// Empty until `prepare_request` in `pipeline.rs` moves the headers here.
    pub(crate) headers: HeaderMap,
    /// Whether the client used `https`, either on this connection or according to a proxy that the
    /// site trusts.
    pub(crate) secure: bool,
    /// Determined on arrival, because the header that states it may be removed later.
    pub(super) client: Option<IpAddr>,
    pub(crate) connection: Arc<ClientConnection>,
    /// The cache request, if the fast path has already computed it.
    pub(crate) cached: Option<CacheRequest<'static>>,
}

impl ClientRequest {
    pub(crate) fn front(&self) -> ClientEndpoint<'_> {
        ClientEndpoint {
            address: self.connection.client,
            secure: self.secure,
            authority: &self.authority,
        }
    }

    /// The client's address, as far as the site trusts the proxies in between.
    pub(crate) fn client_address(&self) -> Option<IpAddr> {
        self.client
    }

    /// Builds an origin request with the client's headers and the site's forwarding headers.
    pub(crate) fn for_origin(&self) -> OriginRequest {
        let headers = self.headers.clone();
        OriginRequest {
            method: self.method.clone(),
            target: self.target.clone(),
            client_authority: self.authority.clone(),
            headers: self.site.forwarded.headers(headers, &self.headers, self.front(), false),
            policy: Arc::clone(&self.policy),
            ..OriginRequest::default()
        }
    }

    /// Receives informational responses, if the client understands them.
    pub(crate) fn interims(&self) -> Option<Interims> {
        (self.version == Version::HTTP_11).then(Interims::default)
    }

    /// The keys that a purge of a URL of this site covers.
    pub(crate) fn purged_keys<R>(&self, edge: &Edge<R>, target: &str) -> Vec<ObjectKey> {
        let whole = edge.sites.with(|sites| sites.get(self.site.name()));
        let site = whole.map_or_else(|| Arc::clone(&self.site), |whole| whole.for_target(target));
        purged_keys(&edge.secret, &site, &self.authority, &site.key.target(target))
    }
}
