//! Serves a pin's answer when the origin fails, hangs, or has deleted the content. The answer also
//! replaces a stale copy: a tag's newer response may name layers that no node has.
//!
//! Invariants: a client gets an answer only if the pin is open, if [`pinned::may_everybody_read`]
//! allows it, or if the site accepts the client's earlier permission for exactly these bytes. A node
//! without a session lease may have missed a purge, so it uses answers only while the origin fails.

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use http::{Method, StatusCode};
use shoal_http::caching::changed_site::is_pin_closed;
use shoal_http::caching::serve;
use shoal_http::caching::version::ContentVersion;
use shoal_http::keys::key::object_key;
use shoal_http::message::hop::HeaderLookup;
use shoal_http::message::resume::strong_tag;
use shoal_http::rights::pinned::{self, AnswerMark, OriginLapse};
use shoal_http::rights::{AccessDecision, ContentLocator, Permission, PermissionBasis, may_serve};
use shoal_http::upstream;
use shoal_proto::{ObjectHead, ObjectKey};

use crate::clock;
use crate::directory::{GuestAccess, PinnedMatch};
use crate::fetch::private::outage::ping_response;
use crate::fetch::request::grant::Authorization;
use crate::fetch::request::types::{
    BodyStream, FetchError, FetchRequest, Lookup, Result, StaleReason,
};
use crate::fetch::response::fetched::{BodySource, Fetched, FetchedObject};
use crate::fetch::{Fetcher, FetcherState};

/// How long a client that has a fallback waits for the origin, if the site sets no limit. The edge
/// gives up soon afterwards.
const MIRROR_WAIT: Duration = Duration::from_secs(3);
/// Added to the site's limit, so that the ordinary read path notices a slow origin first.
const WAIT_MARGIN: Duration = Duration::from_millis(100);

/// The header in which a model hub names the commit of a response.
pub(super) const REPO_COMMIT: &str = "x-repo-commit";

/// How pins concern a request.
enum PinnedRoute {
    /// Its URL is pinned, or belongs to the repository of a public pin.
    Direct,
    /// The file of a model hub's branch: the branch's pinned document, and the file's target before
    /// and after the commit.
    Branch(PinnedMatch, [String; 2]),
    /// A client's test of its connection, on a site with pins.
    Ping,
}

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

/// Who may read an answer.
enum AnswerReaders {
    Everybody,
    /// The client, if this permission from before the outage covers the answer.
    Permitted(Arc<Permission>),
}

impl AnswerReaders {
    fn include(&self, request: &FetchRequest, head: &ObjectHead) -> bool {
        let Self::Permitted(permission) = self else { return true };
        let (held, locator) =
            ((&**permission, PermissionBasis::Outage), permission.locator(&request.policy));
        // Entity-tags behind different redirects cannot be compared.
        !matches!(locator, Some(ContentLocator::Redirect(_)))
            && may_serve(&request.policy, held, (head, locator)) == AccessDecision::Serve
    }
}

impl FetcherState {
    /// The key by which pins list the answer to a request.
    pub(super) fn lookup_key(&self, request: &FetchRequest) -> ObjectKey {
        let FetchRequest { site, policy, key, client_authority, target, .. } = request;
        pinned::lookup_key(&self.secret, (site, policy), (key, client_authority, target))
    }

    /// The same client's request for another target of its site.
    fn retarget(&self, request: &FetchRequest, target: String) -> FetchRequest {
        let key = object_key(&self.secret, &request.site, &request.client_authority, &target);
        let policy = upstream::classify(&request.site, &target, &request.headers).into();
        FetchRequest { key, policy, target, ..request.clone() }
    }

    pub(super) fn find_answer(&self, request: &FetchRequest) -> Option<PinnedMatch> {
        self.directory.find_pinned(&self.lookup_key(request))
    }

    fn route_to_pin(&self, request: &FetchRequest) -> Option<PinnedRoute> {
        let is_in_public_repository = || {
            request.policy.scope.is_some() && self.find_guest_access(request) != GuestAccess::Never
        };
        if self.find_answer(request).is_some() || is_in_public_repository() {
            return Some(PinnedRoute::Direct);
        }
        if upstream::ping_headers(&request.site, &request.target).is_some() {
            return self.directory.has_site_pins(request.site.name()).then_some(PinnedRoute::Ping);
        }
        let (document, around) = pinned::split_branch_file(&request.site, &request.target)?;
        Some(PinnedRoute::Branch(self.find_answer(&self.retarget(request, document))?, around))
    }

    /// The request under which pins know the content: a branch's file is pinned by its commit.
    async fn follow_route(
        self: &Arc<Self>,
        request: &FetchRequest,
        route: &PinnedRoute,
    ) -> Option<FetchRequest> {
        let PinnedRoute::Branch(document, [before, after]) = route else {
            return Some(request.clone());
        };
        let read = FetchRequest { key: document.pinned.key, range: None, ..request.clone() };
        let found = self.find_pinned_object(&read, document.pinned.object).await?;
        let commit = str::from_utf8(found.head().header(REPO_COMMIT)?).ok()?;
        Some(self.retarget(request, format!("{before}{commit}{after}")))
    }

    /// Who may read an answer after this lapse; `None` if the client certainly may not.
    fn find_readers(
        &self,
        request: &FetchRequest,
        answer: PinnedMatch,
        lapse: OriginLapse,
    ) -> Option<AnswerReaders> {
        let is_public = answer.guests == GuestAccess::Allowed;
        if answer.is_open || pinned::may_everybody_read(&request.site, lapse, is_public) {
            return Some(AnswerReaders::Everybody);
        }
        let earlier = self.find_earlier_permission(request, &Authorization::new(self, request));
        earlier.filter(|_| lapse.is_undecided()).map(AnswerReaders::Permitted)
    }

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
    /// the origin's response. `is_challenge`: a registry asks a client without a token for one.
    async fn examine_refusal(
        self: &Arc<Self>,
        (request, route): (&FetchRequest, &PinnedRoute),
        lapse: OriginLapse,
        is_challenge: bool,
    ) -> Option<OriginLapse> {
        let request = self.follow_route(request, route).await?;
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
        let lapse = find_lapse(&route, &fetched);
        let lapse = match lapse {
            Some(lapse) if lapse.is_undecided() => Some(lapse),
            Some(lapse) => {
                let is_challenge = request.policy.scope.is_some()
                    && request.user().is_none()
                    && passed == Some(StatusCode::UNAUTHORIZED);
                Box::pin(inner.examine_refusal((&request, &route), lapse, is_challenge)).await
            }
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

    /// Reads the pinned answer to a request. No permission is checked, so it may only be used to
    /// find what a purge covers.
    pub(crate) async fn read_pinned_unchecked(
        &self,
        request: &FetchRequest,
    ) -> Option<FetchedObject> {
        self.read_answer(request, self.inner.find_answer(request)?, AnswerReaders::Everybody).await
    }

    /// Returns the answer once the origin has kept the request waiting for `ttl.stale_after_ms`.
    /// Never returns without a limit or an answer.
    async fn wait_for_pinned(&self, request: &FetchRequest, route: &PinnedRoute) -> Fetched {
        let limit = self.inner.slow_origins.wait_limit(&request.site);
        if let Some(limit) = limit.or(request.policy.client_has_fallback.then_some(MIRROR_WAIT)) {
            tokio::time::sleep(limit + WAIT_MARGIN).await;
            if let Some(answer) = self.read_pinned(request, route, OriginLapse::Slow).await {
                return answer;
            }
        }
        std::future::pending().await
    }

    /// Takes the body of a response in parts from the pin, if that has the same version. Some parts
    /// may have been evicted, and the origin may fail when they are needed.
    async fn complete_from_pin(
        &self,
        request: &FetchRequest,
        fetched: Result<Fetched>,
    ) -> Result<Fetched> {
        let Ok(Fetched::Object(mut object)) = fetched else { return fetched };
        let may_lack_bytes = matches!(object.body, BodySource::Streams(_))
            || self.inner.store.holding(&object.head.key).is_some_and(|(_, held)| held.is_some());
        if may_lack_bytes
            && object.lookup == Lookup::Hit
            && request.method == Method::GET
            && !request.site.origin_authorizes()
            && object.head.header("content-encoding").is_none()
            && let Some(tag) = strong_tag(&object.head)
            && let Some(answer) = self.inner.find_answer(request)
            && let Some(pinned) = self.read_answer(request, answer, AnswerReaders::Everybody).await
            && (strong_tag(&pinned.head), pinned.head.length) == (Some(tag), object.head.length)
        {
            object.body = pinned.body;
        }
        Ok(Fetched::Object(object))
    }

    /// Reads the answer that replaces the origin's response, if the client may get one.
    async fn read_pinned(
        &self,
        request: &FetchRequest,
        route: &PinnedRoute,
        lapse: OriginLapse,
    ) -> Option<Fetched> {
        let inner = &self.inner;
        if lapse != OriginLapse::Outage && !inner.directory.has_session_lease() {
            return None;
        }
        if matches!(route, PinnedRoute::Ping) {
            return ping_response(request, clock::unix_ms());
        }
        let request = inner.follow_route(request, route).await?;
        let answer = inner.find_answer(&request)?;
        let readers = inner.find_readers(&request, answer, lapse)?;
        let mut object = self.read_answer(&request, answer, readers).await?;
        object.lookup = Lookup::Stale(StaleReason::OriginError);
        if lapse == OriginLapse::Slow {
            object.lookup = Lookup::Stale(StaleReason::OriginSlow);
            // Nobody waits for the origin's response, which may be a refusal.
            inner.start_guest_check(&request);
        }
        Some(Fetched::Object(object))
    }

    /// Reads an answer, if the client is one of its readers.
    async fn read_answer(
        &self,
        request: &FetchRequest,
        answer: PinnedMatch,
        readers: AnswerReaders,
    ) -> Option<FetchedObject> {
        let inner = &self.inner;
        // Without the tier, the holders of single chunks are unknown.
        let range = request.range.clone().filter(|_| inner.directory.has_session_lease());
        let mut read = FetchRequest { key: answer.pinned.key, range, ..request.clone() };
        let mut found = inner.find_pinned_object(&read, answer.pinned.object).await?;
        let (mark, mut head) = AnswerMark::split(found.head())?;
        if !readers.include(request, &head)
            || is_pin_closed(&request.site, &head)
            || !pinned::selects(&inner.secret, &request.policy, &head, &request.headers)
        {
            return None;
        }
        if let Some((key, object, _)) = mark.body {
            (read.key, head.key) = (key, key);
            if request.method == Method::HEAD && self.is_known(&request.site, key).await {
                let empty = |_| Box::pin(stream::empty()) as BodyStream;
                return Some(FetchedObject::new(head.into(), found.tier, found.lookup, empty));
            }
            found = inner.find_pinned_object(&read, object).await?;
            if found.head().length.is_some_and(|length| Some(length) != head.length) {
                return None;
            }
        }
        // Repairing damage would fill the answer's key from the origin.
        Some(FetchedObject { head: Arc::new(head), ..found.with_body(inner, read, false) })
    }
}

/// Why the result of the ordinary read path should be replaced, if at all.
fn find_lapse(route: &PinnedRoute, fetched: &Result<Fetched>) -> Option<OriginLapse> {
    let (status, names_commit) = match fetched {
        Err(FetchError::Origin(_) | FetchError::OtherVersion { .. }) => {
            return Some(OriginLapse::Outage);
        }
        Err(FetchError::NotCached | FetchError::Closed) => return None,
        Ok(Fetched::Object(FetchedObject { head, lookup, .. })) => match lookup {
            Lookup::Stale(StaleReason::OriginError) => return Some(OriginLapse::Outage),
            Lookup::Stale(StaleReason::OriginSlow) => return Some(OriginLapse::Slow),
            _ => (StatusCode::from_u16(head.status).ok()?, head.header(REPO_COMMIT).is_some()),
        },
        Ok(Fetched::Pass(response)) => {
            (response.status, response.headers.contains_key(REPO_COMMIT))
        }
    };
    OriginLapse::from_status(status).filter(|lapse| match route {
        PinnedRoute::Direct => true,
        // The branch has moved on, and its new commit must not get files of the pinned one.
        PinnedRoute::Branch(..) => *lapse != OriginLapse::Missing || !names_commit,
        PinnedRoute::Ping => lapse.is_undecided(),
    })
}
