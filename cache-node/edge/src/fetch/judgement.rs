//! Requests to an origin. Each response is judged once, as it arrives: may it be stored, and can
//! requests for its key share a response?

use std::borrow::Cow;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::COOKIE;
use http::{HeaderMap, Method, StatusCode};
use shoal_proto::ObjectHead;

use super::Inner;
use super::recent::{Use, User};
use super::types::{FetchError, FetchRequest, OriginRequest, OriginResponse, Result};
use crate::clock;
use crate::origin::OriginError;
use crate::policy::conditional::allows_not_modified;
use crate::policy::freshness::Times;
use crate::policy::resume::{ResponseHead, is_transient};
use crate::policy::rights::ContentPlace;
use crate::policy::rules::{Lifetimes, Rules};
use crate::policy::storable::{
    NotStorable, RequestFacts, ResponseFacts, is_for_all_spellings, names_content, storable,
};
use crate::policy::{follow, parts, rights};

impl OriginResponse {
    /// Status, headers and length.
    pub(super) fn head(&self) -> ResponseHead<'_> {
        (self.status, &self.headers, self.length)
    }

    /// The place of the content, as the response to `request`.
    fn place(&self, request: &FetchRequest) -> Option<ContentPlace> {
        self.source.place(&request.policy, &self.headers)
    }
}

/// Whether a response may be stored, or the first reason not to.
type Storable = Result<(), NotStorable>;

/// An origin's response, and when it was asked for.
pub(super) struct OriginAnswer {
    pub(super) response: OriginResponse,
    pub(super) times: Times,
    /// Every fence up to here was known before the origin was asked.
    pub(super) position: u64,
    /// Whether it may be stored as it is.
    pub(super) storable: Storable,
    /// Whether the next requests for its key can share a response; `None` where that stays unknown.
    pub(super) used: Option<Use>,
}

impl OriginAnswer {
    /// The headers of the whole object, of which the response is a part, if that object may be stored.
    pub(super) fn headers_of_whole(
        &self,
        request: &FetchRequest,
        length: Option<u64>,
    ) -> Option<HeaderMap> {
        let headers = parts::whole_headers(&self.response.headers);
        let whole = self.facts(StatusCode::OK, &headers, length);
        (request.is_at_place(&self.response) && request.may_store(whole).is_ok()).then_some(headers)
    }

    /// The facts of an object that the response completes or confirms.
    pub(super) fn facts<'a>(
        &self,
        status: StatusCode,
        headers: &'a HeaderMap,
        length: Option<u64>,
    ) -> ResponseFacts<'a> {
        ResponseFacts { status, headers, length, times: self.times }
    }
}

impl FetchRequest {
    /// The user whom the request may name by cookies or credentials, as a hash.
    pub(super) fn user(&self) -> Option<User> {
        self.site.identity.user(&self.headers)
    }

    /// Whether a response to this request that is not stored shows that the stored copy is outdated. A
    /// temporary failure does not, and neither does one user's own answer.
    pub(super) fn ends_stored_copy(&self, status: StatusCode, reason: NotStorable) -> bool {
        let is_gone = matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE);
        let is_about_request = matches!(status.as_u16(), 304 | 400 | 412 | 416 | 431);
        !is_transient(status)
            && !is_about_request
            && reason != NotStorable::Refused
            && (is_gone || self.user().is_none())
    }

    /// The site's rules for a stored object.
    pub(super) fn rules_of(&self, head: &ObjectHead) -> Cow<'_, Rules> {
        self.rules_for(StatusCode::from_u16(head.status).unwrap_or(StatusCode::OK))
    }

    /// The rules for an object with this status. Content under its digest never changes.
    pub(super) fn rules_for(&self, status: StatusCode) -> Cow<'_, Rules> {
        let mut rules = self.site.rules.of_status(status);
        if matches!(self.place, Some(ContentPlace::Digest(_))) {
            rules.to_mut().lifetimes = Lifetimes::Immutable;
        }
        rules
    }

    /// Whether a response to this request may be stored.
    ///
    /// # Errors
    /// The first reason not to.
    pub(super) fn may_store(&self, response: ResponseFacts<'_>) -> Storable {
        let own = [StatusCode::PRECONDITION_FAILED, StatusCode::RANGE_NOT_SATISFIABLE];
        if !self.conditions.is_empty() && own.contains(&response.status) {
            return Err(NotStorable::Status);
        }
        is_for_all_spellings(&self.target, response.status, response.headers)?;
        let cookies = self.headers.contains_key(COOKIE);
        let request = RequestFacts { method: &Method::GET, authorized: self.authorized, cookies };
        storable(request, response, &self.site)
    }

    /// Whether content comes from where the request's key says.
    fn is_at_place(&self, response: &OriginResponse) -> bool {
        let is_content =
            response.status.is_success() || response.status == StatusCode::NOT_MODIFIED;
        !self.site.asks_origin() || !is_content || response.place(self) == self.place
    }

    /// Judges the response to this request. `position` is the last fence that was known before it.
    pub(super) fn judge(
        &self,
        response: OriginResponse,
        times: Times,
        position: u64,
    ) -> OriginAnswer {
        let (storable, used) = match self.is_at_place(&response) {
            true => self.judge_sharing(&response, times),
            false => (Err(NotStorable::Refused), None),
        };
        OriginAnswer { response, times, position, storable, used }
    }

    /// Whether a response may be stored, and whether the next requests for its key can share a response.
    fn judge_sharing(&self, response: &OriginResponse, times: Times) -> (Storable, Option<Use>) {
        let (status, headers, length) = response.head();
        let storable = self.may_store(ResponseFacts { status, headers, length, times });
        let of_whole = match status {
            // An error says nothing about how the next response is shared.
            _ if status.is_client_error() || status.is_server_error() => return (storable, None),
            // Neither does a stranger's login page about content that needs a permission.
            _ if self.site.asks_origin() && !names_content(&self.site, headers) => {
                return (storable, None);
            }
            // The whole would have the same headers, except for its length.
            StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED => {
                let (status, headers) = (StatusCode::OK, &parts::whole_headers(headers));
                self.may_store(ResponseFacts { status, headers, length: None, times })
            }
            _ => storable,
        };
        let used = match of_whole {
            // Another spelling of the URL, or another client, may get a response for everybody.
            Ok(()) | Err(NotStorable::Spelling | NotStorable::Refused) => Use::Shared,
            Err(NotStorable::TooLarge) => Use::Unshared,
            Err(_) => self.user().map_or(Use::Unshared, Use::Personal),
        };
        (storable, Some(used))
    }
}

impl Inner {
    /// Sends a request with `extra` beside its own headers, and follows redirects to hosts that the site
    /// lists. With `as_site`, the site's credentials replace the client's.
    async fn send(
        &self,
        (method, as_site): (Method, bool),
        request: &FetchRequest,
        extra: HeaderMap,
    ) -> Result<OriginResponse> {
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
            confirmed: as_site,
            is_probe: request.is_probe,
            policy: Arc::clone(&request.policy),
            priority: request.priority.clone(),
        };
        // In a box: the steps to an origin and those before them would fill a thread's stack together.
        let response = self.origin.fetch(&request.site, sent, true).boxed().await?;
        self.slow_origins.clear(&request.site, response.status);
        if response.status == StatusCode::NOT_MODIFIED && !is_conditional {
            let reason = "304 answers a request without a condition".to_owned();
            return Err(OriginError::Malformed { origin: request.site.origin(), reason }.into());
        }
        if has_body {
            request.verify_if_empty(&response)?;
        }
        Ok(response)
    }

    /// Sends a request with the client's own credentials. Its response may go to that client.
    pub(super) async fn send_own(
        &self,
        method: Method,
        request: &FetchRequest,
        extra: HeaderMap,
    ) -> Result<OriginResponse> {
        let sent = clock::monotonic();
        let response = self.send((method, false), request, extra).await?;
        self.update_permission(request, sent, &response);
        Ok(response)
    }

    /// Requests content for the store.
    ///
    /// # Errors
    /// [`FetchError::OtherVersion`] when the content does not belong under the request's key, or the
    /// site's credentials bring other bytes than the client was shown.
    pub(super) async fn send_fill(
        &self,
        request: &FetchRequest,
        mut extra: HeaderMap,
    ) -> Result<OriginResponse> {
        let FetchRequest { site, policy, .. } = request;
        let other_version = || FetchError::OtherVersion { origin: site.origin() };
        let shown =
            request.grant().map(|grant| grant.permission).filter(|shown| shown.names_any(policy));
        let response = match shown.filter(|_| request.fills_as_site()) {
            Some(shown) => {
                shown.restrict(policy, &mut extra);
                let mut response = self.send((Method::GET, true), request, extra.clone()).await?;
                if !shown.names_answer(policy, response.head(), &extra) {
                    return Err(other_version());
                }
                rights::headers::keep_stored(site, &mut response.headers);
                response
            }
            // A prefetch or a copy, whose response reaches no client without a permission.
            None if request.authorization.is_none() && request.fills_as_site() => {
                let mut response = self.send((Method::GET, true), request, extra).await?;
                rights::headers::keep_stored(site, &mut response.headers);
                response
            }
            None => self.send_own(Method::GET, request, extra).await?,
        };
        if request.is_at_place(&response) { Ok(response) } else { Err(other_version()) }
    }

    /// Finds where a prefetch is redirected to, if that belongs to its key.
    pub(super) async fn find_place(&self, request: &FetchRequest) -> Result<Option<ContentPlace>> {
        if !request.site.asks_origin() || !follow::is_on(&request.site) {
            return Ok(None);
        }
        let sender = (Method::GET, request.fills_as_site());
        let response = self.send(sender, request, parts::question(&(0..1))).await?;
        Ok(response.place(request))
    }

    /// Sends a fill's request like [`Inner::send_fill`], and judges the response.
    pub(super) async fn fetch_answer(
        &self,
        request: &FetchRequest,
        extra: HeaderMap,
    ) -> Result<OriginAnswer> {
        self.judge_response(request, self.send_fill(request, extra).boxed()).await
    }

    /// Sends a request like [`Inner::send_own`], and judges the response.
    pub(super) async fn fetch_own_answer(
        &self,
        method: Method,
        request: &FetchRequest,
        extra: HeaderMap,
    ) -> Result<OriginAnswer> {
        self.judge_response(request, self.send_own(method, request, extra).boxed()).await
    }

    async fn judge_response(
        &self,
        request: &FetchRequest,
        response: BoxFuture<'_, Result<OriginResponse>>,
    ) -> Result<OriginAnswer> {
        let position = self.directory.fence_position();
        let request_ms = clock::unix_ms();
        let response = response.await?;
        Ok(request.judge(response, Times { request_ms, response_ms: clock::unix_ms() }, position))
    }

    /// Whether the response to a request is known to be for that request alone.
    pub(super) fn is_unshared(&self, request: &FetchRequest) -> bool {
        let now_ms = clock::unix_ms();
        request.part().is_none()
            && self.recent.lock().is_unshared(now_ms, &request.key, request.user())
    }

    /// Remembers whether the next requests for the key can share a response.
    pub(super) fn note_use(&self, request: &FetchRequest, status: StatusCode, used: Option<Use>) {
        let Some(used) = used.filter(|_| request.part().is_none()) else { return };
        let for_one = matches!(status, StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED);
        match used {
            Use::Shared if !for_one => self.recent.lock().forget(&request.key),
            used => self.recent.lock().note(clock::unix_ms(), request.key, used),
        }
    }
}
