//! Gets the response that a flight stores, if its request has credentials and the lifetime comes
//! from the site. Such a lifetime shares only the response to a *guest*: the same request without the
//! credentials.
//!
//! The guest's request comes first if the site's lifetime is certain to apply: it is forced, or the
//! stale copy has it. Otherwise the client's own request comes first, since the origin may mark its
//! response as private or as public. It also comes first for a link that may work only once. If only
//! the credentials keep that response from being shared, the guest's request follows under the same
//! lease.
//!
//! Invariants: a response that was requested with credentials is never stored here. A client gets
//! a guest's response only if it would also get that response as a hit.

use std::time::Duration;

use http::header::{ETAG, LAST_MODIFIED, LOCATION, RANGE};
use http::{HeaderValue, Method, StatusCode};
use shoal_http::caching::audience::ClientCredentials;
use shoal_http::caching::freshness::freshness;
use shoal_http::caching::serve::is_ever_fresh;
use shoal_http::message::hop::HeaderLookup;
use shoal_http::message::resume::is_transient;
use shoal_proto::wire::v1::follow_failed::Reason;

use super::from_origin::OriginFill;
use crate::fetch::flights::end::FlightEnd;
use crate::fetch::flights::flight::FlightOutcome;
use crate::fetch::flights::job::FlightStep;
use crate::fetch::heap::on_heap;
use crate::fetch::request::classified::ClassifiedResponse;
use crate::fetch::request::sharing_history::Sharing;
use crate::fetch::request::types::{FetchError, OriginResponse};
use crate::origin::{OriginError, OriginLimit};

/// A client's own response above this size is held until the guest's response arrives, and is
/// dropped if both match, so that the origin sends the body only once.
const OWN_BYTES_MAX: u64 = 1024 * 1024;
/// How long the client's response is held. Its unread body may block the origin's only worker.
const OWN_WAIT_MAX: Duration = Duration::from_secs(2);

/// What a guest's response must have in common with the client's. A refusal or a login page must
/// not take the place of the content.
#[derive(Clone, Debug, Default)]
struct ExpectedResponse {
    /// 200 also stands for 206 and 304.
    status: u16,
    is_html: Option<bool>,
    location: Option<HeaderValue>,
    length: Option<u64>,
    /// Compared unless both responses are HTML pages, which may differ slightly.
    tag: Option<HeaderValue>,
    modified: Option<HeaderValue>,
    /// Requires an exact match, even for HTML pages.
    is_exact: bool,
}

impl ExpectedResponse {
    fn describe(response: &OriginResponse, is_exact: bool) -> Self {
        let has_content = response.status != StatusCode::NOT_MODIFIED;
        let status = response.status.as_u16();
        Self {
            status: if matches!(status, 206 | 304) { 200 } else { status },
            is_html: has_content.then(|| response.headers.is_html()),
            location: response.headers.get(LOCATION).cloned(),
            length: response.length.filter(|_| has_content),
            tag: response.headers.get(ETAG).cloned(),
            modified: response.headers.get(LAST_MODIFIED).cloned(),
            is_exact,
        }
    }

    /// Whether any response can match.
    fn is_comparable(&self) -> bool {
        !self.is_exact || self.length.is_some() || self.tag.is_some() || self.modified.is_some()
    }

    fn matches(&self, response: &OriginResponse) -> bool {
        let guest = Self::describe(response, true);
        let is_same_file = self.length.is_none_or(|length| guest.length == Some(length))
            && (self.tag.is_some() || self.modified.is_none() || self.modified == guest.modified);
        let may_differ = !self.is_exact && self.is_html == Some(true);
        self.status == guest.status
            && self.is_html.zip(guest.is_html).is_none_or(|(own, other)| own == other)
            && (self.location.is_none() || self.location == guest.location)
            && (may_differ || self.tag.is_none() || self.tag == guest.tag)
            && (!self.is_exact || is_same_file)
    }
}

impl OriginFill<'_> {
    /// Requests the object without the credentials, if the site's lifetime is certain to apply.
    pub(super) async fn fetch_as_guest_first(
        &mut self,
    ) -> Option<Result<ClassifiedResponse, FlightStep>> {
        let (request, stale) =
            (&self.job.request, self.job.stale.as_ref().map(|it| it.manifest().head()));
        let credentials = match stale {
            Some(stale) => request.list_unwanted_credentials(stale),
            None if request.site.rules.forced_ttl_s.is_some()
                && !request.may_be_single_use()
                && !request.site.origin_authorizes() =>
            {
                Some(request.credentials()).filter(|it| !it.has_authorization())?
            }
            None => return None,
        };
        if credentials.is_empty() || request.part().is_some() {
            return None;
        }
        let status = stale.map_or(StatusCode::OK.as_u16(), |stale| stale.status);
        let expected = ExpectedResponse { status, ..ExpectedResponse::default() };
        Some(on_heap(|| self.fetch_as_guest(credentials, expected, None)).await)
    }

    /// Replaces the client's own response with a guest's, if only the guest's response could be shared.
    pub(super) async fn replace_with_guest_response(
        &mut self,
        own: ClassifiedResponse,
    ) -> Result<ClassifiedResponse, FlightStep> {
        // The stale copy's headers decide about a `304` for it.
        let is_update = own.response.status == StatusCode::NOT_MODIFIED && self.job.stale.is_some();
        if own.sharing != Some(Sharing::GuestsOnly)
            || is_update
            || self.job.request.part().is_some()
        {
            return Ok(own);
        }
        let credentials = self.job.request.credentials().outside_vary(&own.response.headers);
        // A browser's page may differ a little from a guest's, but a download with a login may not.
        let is_browser = credentials == credentials.clone().only_cookies();
        let is_small = own.response.length.is_none_or(|length| length <= OWN_BYTES_MAX);
        let expected = ExpectedResponse::describe(&own.response, !is_browser || !is_small);
        if !expected.is_comparable() {
            return Ok(ClassifiedResponse {
                sharing: self.job.request.user().map(Sharing::Personal),
                ..own
            });
        }
        let has_own_url = self.job.request.usable_own_url().map(|own| own.is_answered());
        // The client wants neither a response for another URL, nor a range that this node chose.
        let is_usable = has_own_url.unwrap_or(true) && !self.chosen_range.is_set();
        let mut waiting = Some(own.response).filter(|_| is_usable);
        // A held response keeps its permit, so the guest's request needs another one.
        let may_hold = is_usable
            && !is_small
            && has_own_url.is_none()
            && Box::pin(self.job.inner.origin.has_spare_permit(&self.job.request.site)).await;
        if !may_hold {
            self.answer_client(waiting.take());
        }
        on_heap(|| self.fetch_as_guest(credentials, expected, waiting)).await
    }

    /// Gives the client its `own` response, if there is one. The flight goes on in the background.
    fn answer_client(&mut self, own: Option<OriginResponse>) {
        let Some(own) = own else { return };
        self.job.send_to_client(own);
        let range = self.job.request.range.clone().map(|range| (RANGE, range));
        self.job.request = self.job.request.clone().without_client();
        self.job.request.conditions.extend(range);
        self.job.request.edit_base().method = Method::GET;
    }

    /// Continues the flight as a guest. Ends it if the guest's response cannot answer the client,
    /// which then gets its `own` response, or sends its own request.
    async fn fetch_as_guest(
        &mut self,
        credentials: ClientCredentials,
        expected: ExpectedResponse,
        mut own: Option<OriginResponse>,
    ) -> Result<ClassifiedResponse, FlightStep> {
        let guest = self.job.request.without(&credentials);
        let client = std::mem::replace(&mut self.job.request, guest);
        let mut in_time = None;
        if own.is_some() {
            match tokio::time::timeout(OWN_WAIT_MAX, self.request_first_response()).await {
                Ok(Ok(classified)) => in_time = Some(classified),
                Ok(Err(error)) if !is_over_budget(&error) => return Err(leave_to_client(own)),
                // The held response may be what the guest's request has waited for.
                Ok(Err(_)) | Err(_) => {}
            }
        }
        let classified = if let Some(classified) = in_time {
            classified
        } else {
            self.answer_client(own.take());
            match self.request_first_response().await {
                Ok(classified) => classified,
                // Some origins close the connections of guests, such as nginx with `return 444`.
                Err(FetchError::Origin(OriginError::Unreachable { .. }))
                    if self.job.stale.is_none() =>
                {
                    return Err(leave_to_client(None));
                }
                Err(error) => return Err(self.job.end_with_origin_error(error)),
            }
        };
        let (status, headers, _) = classified.response.head();
        if status == StatusCode::NOT_MODIFIED && self.job.stale.is_some() {
            return Ok(classified);
        }
        // A rate limit for guests may not apply to the client.
        if own.is_none()
            && status != StatusCode::TOO_MANY_REQUESTS
            && let Some(end) = self.job.end_with_stale_for(status)
        {
            return Err(end);
        }
        let may_share = if status.is_client_error() || status.is_server_error() {
            classified.storable.is_ok()
        } else {
            classified.sharing == Some(Sharing::Shared)
        };
        if may_share
            && expected.matches(&classified.response)
            && is_ever_fresh(&freshness(headers, classified.times, &client.rules_for(status)))
            && credentials.outside_vary(headers) == credentials
        {
            return Ok(classified);
        }
        let reason = classified.storable.err();
        drop(classified);
        if reason.is_some_and(|reason| self.job.request.invalidates_stored_copy(status, reason)) {
            self.job.remove_stale(status).await;
        }
        // The client's next attempt sends its own request. A failure says nothing about the next one.
        let personal = client.user().filter(|_| !is_transient(status)).map(Sharing::Personal);
        self.job.inner.record_sharing(&client, status, personal);
        Err(leave_to_client(own))
    }
}

fn is_over_budget(error: &FetchError) -> bool {
    matches!(error, FetchError::Origin(OriginError::Limited { limit: OriginLimit::Budget, .. }))
}

/// Ends a flight without a shared response.
fn leave_to_client(own: Option<OriginResponse>) -> FlightStep {
    let end = FlightEnd::new(FlightOutcome::Personal).respond(own);
    end.notify_followers(Reason::NotStorable, "guests do not get this response").into_step()
}
