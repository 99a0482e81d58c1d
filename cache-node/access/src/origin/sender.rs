//! Turns the engine's calls into requests for the client of origins.

use std::sync::Arc;

use futures::future::BoxFuture;
use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_http::caching::conditional::allows_not_modified;
use shoal_http::caching::{parts, web_files};
use shoal_http::rewrite::follow;
use shoal_http::rights::ContentLocator;
use shoal_message::{OriginError, OriginResponse};
use shoal_objects::{Result, Want};
use shoal_proto::ObjectKey;
use shoal_upstream::{OriginClient, OriginRequest};

use super::stand_ins::SecondTries;
use crate::AccessSetup;

/// In which role a request is sent.
#[derive(Clone, Copy)]
pub(super) struct SenderRole {
    /// The site's credentials replace the client's.
    pub(super) is_site: bool,
    /// The request only asks for a permission.
    pub(super) is_probe: bool,
}

/// Sends the requests of wants and guests.
pub struct OriginSender {
    origin: OriginClient,
    pub(super) secret: [u8; 32],
    second_tries: Mutex<SecondTries>,
}

impl OriginSender {
    pub(crate) fn new(setup: &AccessSetup) -> Arc<Self> {
        Arc::new(Self {
            origin: setup.origin.clone(),
            secret: setup.secret,
            second_tries: Mutex::default(),
        })
    }

    /// Sends a request with the `extra` headers added, and follows redirects to hosts that the site
    /// lists.
    pub(super) async fn send(
        &self,
        method: Method,
        role: SenderRole,
        request: &Want,
        mut extra: HeaderMap,
    ) -> Result<OriginResponse> {
        let as_site = role.is_site;
        if request.policy.is_signed && !as_site {
            // The client's signature may cover its own value.
            extra.remove(ACCEPT_ENCODING);
        }
        let has_body = method == Method::GET;
        let is_conditional = allows_not_modified(&extra);
        let mut headers = request.headers.clone();
        headers.extend(extra);
        let sent = OriginRequest {
            method,
            target: if as_site { &request.target } else { request.own_target() }.to_owned(),
            client_authority: request.client_authority.clone(),
            headers,
            body: None,
            interims: request.interims.clone(),
            sender: request.sender,
            confirmed: as_site,
            is_probe: role.is_probe,
            is_as_guest: request.is_as_guest,
            needs_new_connection: request.needs_new_connection,
            has_changed_path: false,
            policy: Arc::clone(&request.policy),
            priority: request.priority.clone(),
        };
        let response: BoxFuture<'_, _> = on_heap(|| self.send_until_file(request, sent));
        let response = response.await?;
        if response.status == StatusCode::NOT_MODIFIED && !is_conditional {
            let reason = "304 answers a request without a condition".to_owned();
            return Err(OriginError::Malformed { origin: request.site.origin(), reason }.into());
        }
        if has_body {
            request.verify_if_empty(&response)?;
        }
        Ok(response)
    }

    /// Sends a request, and repeats it once on a new connection if a stand-in answers it.
    async fn send_until_file(
        &self,
        request: &Want,
        sent: OriginRequest,
    ) -> Result<OriginResponse, OriginError> {
        let site = &request.site;
        let may_repeat = sent.method == Method::GET
            && !sent.is_probe
            // The client's own request follows a guest's that finds no file.
            && !sent.is_as_guest
            && web_files::is_web_file(site, &request.target)
            && web_files::may_repeat(&sent.headers, !request.credentials().is_empty());
        let mut again =
            may_repeat.then(|| OriginRequest { needs_new_connection: true, ..sent.copy() });
        let mut next = sent;
        loop {
            let response = self.origin.fetch(site, next, true).await?;
            let may_try = || self.second_tries.lock().try_take(clock::monotonic(), request.key);
            match again.take() {
                Some(again) if request.is_stand_in(&response) && may_try() => next = again,
                _ => return Ok(response),
            }
        }
    }

    /// Sends a guest's request, which only asks for a permission.
    pub(crate) async fn send_as_guest(
        &self,
        method: Method,
        guest: &Want,
        extra: HeaderMap,
    ) -> Result<OriginResponse> {
        self.send(method, SenderRole { is_site: false, is_probe: true }, guest, extra).await
    }

    /// Repeats no request for this key for a while, because this node can answer without the origin's file.
    pub fn suspend_second_tries(&self, key: ObjectKey) {
        self.second_tries.lock().suspend(clock::monotonic(), key);
    }

    /// Finds the locator of a prefetch by following its redirects, if the locator is part of its key.
    ///
    /// # Errors
    /// When the origin gives no usable response.
    pub async fn find_locator(&self, request: &Want) -> Result<Option<ContentLocator>> {
        if !request.site.origin_authorizes() || !follow::is_enabled(&request.site) {
            return Ok(None);
        }
        let role = SenderRole { is_site: request.fills_as_site(), is_probe: false };
        let response = self.send(Method::GET, role, request, parts::range_header(&(0..1))).await?;
        Ok(response.source.locator(&request.policy, &response.headers))
    }
}
