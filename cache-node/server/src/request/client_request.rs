//! A client's request with its connection, as the handlers receive it.

use std::ops::Deref;
use std::sync::Arc;

use http::{Request, Version};
use shoal_http::keys::key::purged_keys;
use shoal_http::upstream::{self, RequestPolicy};
use shoal_message::{Interims, RequestBody};
use shoal_proto::ObjectKey;
use shoal_upstream::OriginRequest;

use super::settled::{RequestView, SettledRequest};
use crate::Edge;
use crate::handlers::regions::RequestSender;
use crate::handlers::write::find_settings;
use crate::transport::connection::ClientConnection;
use crate::transport::upload::ClientUpload;

/// A client's request. It dereferences to the fields of its final form.
pub(crate) struct ClientRequest {
    settled: SettledRequest<'static>,
    pub(crate) policy: Arc<RequestPolicy>,
    pub(crate) version: Version,
    /// Receives informational responses, if the client understands them.
    pub(crate) interims: Option<Interims>,
    pub(crate) connection: Arc<ClientConnection>,
}

impl Deref for ClientRequest {
    type Target = RequestView<'static>;

    fn deref(&self) -> &Self::Target {
        &self.settled
    }
}

impl ClientRequest {
    pub(crate) fn new(
        settled: SettledRequest<'_>,
        incoming: &Request<ClientUpload>,
        connection: &Arc<ClientConnection>,
    ) -> Self {
        let policy = upstream::classify(&settled.site, &settled.target, &settled.headers).into();
        let version = incoming.version();
        let interims = incoming.body().open_interims(version);
        Self {
            settled: settled.into_owned(),
            policy,
            version,
            interims,
            connection: Arc::clone(connection),
        }
    }

    /// Builds the origin request for a request that does not use the cache.
    pub(crate) fn for_origin(&self, body: Option<RequestBody>) -> OriginRequest {
        OriginRequest {
            method: self.method.clone(),
            target: self.target.to_string(),
            client_authority: self.authority.to_string(),
            headers: self.build_pass_headers(self.version, body.is_some()),
            body,
            policy: Arc::clone(&self.policy),
            sender: self.connection.client.id,
            has_changed_path: self.sender == RequestSender::RegionWithChangedPath,
            ..OriginRequest::default()
        }
    }

    /// Waits for `response`, while informational responses go to the client.
    pub(crate) fn relay_interims<F: Future>(&self, response: F) -> impl Future<Output = F::Output> {
        // An HTTP/2 stream sends its informational responses itself.
        let interims = if self.version < Version::HTTP_2 { self.interims.clone() } else { None };
        self.connection.interim_writer.relay(interims, response)
    }

    /// The keys that a purge of a URL of this site covers.
    pub(crate) fn purged_keys(&self, edge: &Edge, target: &str) -> Vec<ObjectKey> {
        let site = find_settings(&edge.sites, &self.site, target);
        purged_keys(&edge.secret, &site, &self.authority, &site.key.target(target))
    }
}
