//! Serves a pin's answer when the origin fails, hangs, or has deleted the content. The answer also
//! replaces a stale copy: a tag's newer response may name layers that no node has.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use shoal_http::caching::serve;
use shoal_http::caching::version::ContentVersion;
use shoal_http::message::hop::HeaderLookup;
use shoal_http::rights::pinned::OriginLapse;
use shoal_http::site::Site;

use super::answers::PinnedRoute;
use crate::directory::GuestAccess;
use crate::fetch::request::types::{FetchError, FetchRequest, Lookup, Result, StaleReason};
use crate::fetch::response::fetched::{Fetched, FetchedObject};
use crate::fetch::{Fetcher, FetcherState};

/// How long a client that has a fallback waits for the origin, if the site sets no limit. The edge
/// gives up soon afterwards.
const MIRROR_WAIT: Duration = Duration::from_secs(3);
/// Added to the site's limit, so that the ordinary read path notices a slow origin first.
const WAIT_MARGIN: Duration = Duration::from_millis(100);

/// Why a response that is not a refusal may still change who may read a pin.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AccessDoubt {
    /// A redirect may lead to a login page.
    Redirect,
    /// A response that identifies no content, and is not a document, may be a login page.
    Unidentified,
    /// HTML may be a login page.
    Page,
    /// A repository that refused guests may be public again.
    Reopened,
}

impl FetcherState {
    fn find_doubt(&self, request: &FetchRequest, fetched: &Result<Fetched>) -> Option<AccessDoubt> {
        let is_redirect = |it: StatusCode| it.is_redirection() && it != StatusCode::NOT_MODIFIED;
        match fetched {
            _ if !request.site.origin_authorizes() => None,
            Ok(Fetched::Pass(it)) if is_redirect(it.status) => Some(AccessDoubt::Redirect),
            Ok(Fetched::Pass(it))
                if it.status.is_success()
                    && !ContentVersion::is_named_in(&it.headers)
                    && !it.headers.is_json() =>
            {
                Some(AccessDoubt::Unidentified)
            }
            Ok(Fetched::Pass(it)) if it.headers.is_html() => Some(AccessDoubt::Page),
            Ok(Fetched::Object(it)) if it.head.is_html() => Some(AccessDoubt::Page),
            _ => (request.policy.scope.is_some()
                && self.find_guest_access(request) == GuestAccess::Withdrawn)
                .then_some(AccessDoubt::Reopened),
        }
    }

    /// Starts the check of a guest, unless a page is just what the pin has.
    async fn examine_doubt(
        self: &Arc<Self>,
        (request, route): (&FetchRequest, &PinnedRoute),
        doubt: AccessDoubt,
    ) {
        let Some(request) = self.follow_route(request, route).await else { return };
        if doubt != AccessDoubt::Page
            || self.find_public_head(&request).await.is_some_and(|head| !head.is_html())
        {
            self.start_guest_check(&request);
        }
    }

    /// Finds out what a client's refusal or missing content means; `None` if the client must get
    /// the origin's response. `passed` is its status, unless it was stored.
    async fn examine_refusal(
        self: &Arc<Self>,
        (request, route): (&FetchRequest, &PinnedRoute),
        lapse: OriginLapse,
        passed: Option<StatusCode>,
    ) -> Option<OriginLapse> {
        let request = self.follow_route(request, route).await?;
        // A registry asks a client without a token for one.
        let is_challenge = request.policy.scope.is_some()
            && request.user().is_none()
            && passed == Some(StatusCode::UNAUTHORIZED);
        if !is_challenge && self.find_guest_access(&request) == GuestAccess::Never {
            return Some(lapse);
        }
        let of_guest = self.wait_for_guest(request.clone().without_client()).await;
        match of_guest {
            // The client could not get a token either.
            Some(OriginLapse::Outage) if is_challenge => of_guest,
            // A client that comes back with a token must see a moved tag. But the token server of a
            // deleted public repository may issue none.
            _ if is_challenge => {
                (self.find_answer(&request)?.guests == GuestAccess::Withdrawn).then_some(lapse)
            }
            Some(OriginLapse::Deleted) if lapse == OriginLapse::Missing => of_guest,
            _ => Some(lapse),
        }
    }
}

impl Fetcher {
    /// Like [`Fetcher::get_unpinned`], but falls back to the answer of a pin.
    pub(crate) async fn get_or_pinned(&self, request: FetchRequest) -> Result<Fetched> {
        let inner = &self.inner;
        let route = inner.route_to_pin(&request);
        let Some(route) = route.filter(|_| !serve::wants_origin(&request.client)) else {
            return Box::pin(self.get_unpinned(request)).await;
        };
        let fetched = tokio::select! {
            biased;
            fetched = Box::pin(self.get_unpinned(request.clone())) => fetched,
            answer = Box::pin(self.wait_for_pinned(&request, &route)) => return Ok(answer),
        };
        let passed = if let Ok(Fetched::Pass(it)) = &fetched { Some(it.status) } else { None };
        let lapse = find_lapse(&request.site, &route, &fetched);
        let lapse = match lapse {
            Some(lapse) if lapse.is_undecided() => Some(lapse),
            Some(lapse) => Box::pin(inner.examine_refusal((&request, &route), lapse, passed)).await,
            None => {
                if let Some(doubt) = inner.find_doubt(&request, &fetched) {
                    Box::pin(inner.examine_doubt((&request, &route), doubt)).await;
                }
                return Box::pin(self.complete_from_pin(&request, fetched)).await;
            }
        };
        let Some(lapse) = lapse else { return fetched };
        Box::pin(self.read_pinned(&request, &route, lapse)).await.map_or(fetched, Ok)
    }

    /// Returns the answer once the origin has kept the request waiting for `ttl.stale_after_ms`.
    /// Never returns without a limit or an answer.
    async fn wait_for_pinned(&self, request: &FetchRequest, route: &PinnedRoute) -> Fetched {
        let limit = self.inner.slow_origins.wait_limit(&request.site);
        if let Some(limit) = limit.or(request.policy.client_has_fallback.then_some(MIRROR_WAIT)) {
            tokio::time::sleep(limit + WAIT_MARGIN).await;
            if let Some(answer) = self.read_pinned(request, route, OriginLapse::Slow).await {
                // Nobody waits for the origin's response, which may be a refusal.
                if let Some(pinned) = self.inner.follow_route(request, route).await {
                    self.inner.start_guest_check(&pinned);
                }
                return answer;
            }
        }
        std::future::pending().await
    }
}

/// Why the result of the ordinary read path should be replaced, if at all.
fn find_lapse(site: &Site, route: &PinnedRoute, fetched: &Result<Fetched>) -> Option<OriginLapse> {
    let status = match fetched {
        Err(FetchError::Origin(_) | FetchError::OtherVersion { .. }) => {
            return Some(OriginLapse::Outage);
        }
        Err(FetchError::NotCached | FetchError::Closed) => return None,
        Ok(Fetched::Object(FetchedObject { head, lookup, .. })) => match lookup {
            Lookup::Stale(StaleReason::OriginError) => return Some(OriginLapse::Outage),
            Lookup::Stale(StaleReason::OriginSlow) => return Some(OriginLapse::Slow),
            _ => StatusCode::from_u16(head.status).ok()?,
        },
        Ok(Fetched::Pass(response)) => response.status,
    };
    let replaces = |lapse: &OriginLapse| {
        lapse.is_undecided() || fetched.as_ref().is_ok_and(|it| route.may_replace(site, *lapse, it))
    };
    OriginLapse::from_status(status).filter(replaces)
}
