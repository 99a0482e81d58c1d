//! Serves a pin's answer when the origin fails, hangs, or has deleted the content. The answer also
//! replaces a stale copy: a tag's newer response may name layers that no node has.
//!
//! Invariants: a refusal is never overridden, except a registry's challenge for a token that its
//! token server cannot issue. A private answer reaches a client only if the pin is open to all, or
//! if the site accepts the client's earlier permission for exactly these bytes. A node without a
//! session lease may have missed a purge, so it uses answers only while the origin fails.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use http::{Method, StatusCode};
use shoal_http::caching::serve;
use shoal_http::keys::key::object_key;
use shoal_http::message::resume::strong_tag;
use shoal_http::rights::pinned::{self, AnswerMark, OriginLapse};
use shoal_http::rights::{AccessDecision, ContentLocator, PermissionBasis, may_serve};
use shoal_http::upstream;
use shoal_proto::{ObjectHead, ObjectKey};

use crate::clock;
use crate::directory::PinnedMatch;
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
/// How long a registry's token server has to issue a guest's token.
const TOKEN_WAIT: Duration = Duration::from_secs(2);
/// Longest document of a model hub in which a commit is looked up, in bytes.
const REVISION_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// The header in which a model hub names the commit of a response.
const REPO_COMMIT: &str = "x-repo-commit";

/// How pins answer a request.
enum PinnedRoute {
    Answer(PinnedMatch),
    /// The file of a model hub's branch: the branch's pinned document, and the file's target before
    /// and after the commit.
    Branch(PinnedMatch, [String; 2]),
    /// A client's test of its connection.
    Ping,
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

    fn find_answer(&self, request: &FetchRequest) -> Option<PinnedMatch> {
        self.directory.find_pinned(&self.lookup_key(request))
    }

    fn route_to_pin(&self, request: &FetchRequest) -> Option<PinnedRoute> {
        if let Some(answer) = self.find_answer(request) {
            return Some(PinnedRoute::Answer(answer));
        }
        if upstream::ping_headers(&request.site, &request.target).is_some() {
            return Some(PinnedRoute::Ping);
        }
        let (document, around) = pinned::split_branch_file(&request.site, &request.target)?;
        Some(PinnedRoute::Branch(self.find_answer(&self.retarget(request, document))?, around))
    }

    /// Whether the site lets this client read `head` under a permission from before the outage.
    fn was_permitted(&self, request: &FetchRequest, head: &ObjectHead) -> bool {
        let earlier = self.find_earlier_permission(request, &Authorization::new(self, request));
        earlier.is_some_and(|permission| {
            let (held, locator) =
                ((&*permission, PermissionBasis::Outage), permission.locator(&request.policy));
            // Entity-tags behind different redirects cannot be compared.
            !matches!(locator, Some(ContentLocator::Redirect(_)))
                && may_serve(&request.policy, held, (head, locator)) == AccessDecision::Serve
        })
    }
}

impl Fetcher {
    /// Like [`Fetcher::get_unpinned`], but falls back to the answer of a pin.
    pub(crate) async fn get_or_pinned(&self, request: FetchRequest) -> Result<Fetched> {
        let route = self.inner.route_to_pin(&request);
        let Some(route) = route.filter(|_| !serve::wants_origin(&request.client)) else {
            return Box::pin(self.get_unpinned(request)).await;
        };
        let fetched = tokio::select! {
            biased;
            fetched = Box::pin(self.get_unpinned(request.clone())) => fetched,
            answer = Box::pin(self.wait_for_pinned(&request, &route)) => return Ok(answer),
        };
        let is_challenge = request.policy.scope.is_some()
            && request.user().is_none()
            && matches!(&fetched, Ok(Fetched::Pass(it)) if it.status == StatusCode::UNAUTHORIZED);
        let mut lapse = find_lapse(&route, &fetched);
        if is_challenge && Box::pin(self.is_token_server_down(&request)).await {
            lapse = Some(OriginLapse::Outage);
        }
        let Some(lapse) = lapse else {
            return Box::pin(self.complete_from_pin(&request, &route, fetched)).await;
        };
        Box::pin(self.read_pinned(&request, &route, lapse)).await.map_or(fetched, Ok)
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

    /// Whether a registry or its token server fails a guest, who could then not answer a challenge.
    async fn is_token_server_down(&self, request: &FetchRequest) -> bool {
        let probed = tokio::time::timeout(TOKEN_WAIT, self.inner.probe_for_pin(request)).await;
        !matches!(probed, Ok(Ok(_)))
    }

    /// Takes the body of a response in parts from the pin, if that has the same version. Some parts
    /// may have been evicted, and the origin may fail when they are needed.
    async fn complete_from_pin(
        &self,
        request: &FetchRequest,
        route: &PinnedRoute,
        fetched: Result<Fetched>,
    ) -> Result<Fetched> {
        let Ok(Fetched::Object(mut object)) = fetched else { return fetched };
        let may_lack_bytes = matches!(object.body, BodySource::Streams(_))
            || self.inner.store.holding(&object.head.key).is_some_and(|(_, held)| held.is_some());
        if let PinnedRoute::Answer(answer) = route
            && may_lack_bytes
            && object.lookup == Lookup::Hit
            && request.method == Method::GET
            && !request.site.origin_authorizes()
            && let Some(tag) = strong_tag(&object.head)
            && let Some(pinned) = self.read_answer(request, *answer).await
            && (strong_tag(&pinned.head), pinned.head.length) == (Some(tag), object.head.length)
            && object.head.header("content-encoding").is_none()
        {
            object.body = pinned.body;
        }
        Ok(Fetched::Object(object))
    }

    async fn read_pinned(
        &self,
        request: &FetchRequest,
        route: &PinnedRoute,
        lapse: OriginLapse,
    ) -> Option<Fetched> {
        if lapse != OriginLapse::Outage && !self.inner.directory.has_session_lease() {
            return None;
        }
        let mut object = match route {
            PinnedRoute::Answer(answer) => self.read_answer(request, *answer).await?,
            PinnedRoute::Branch(document, [before, after]) => {
                let commit = self.read_pinned_commit(request, *document).await?;
                let file = self.inner.retarget(request, format!("{before}{commit}{after}"));
                self.read_answer(&file, self.inner.find_answer(&file)?).await?
            }
            PinnedRoute::Ping if lapse == OriginLapse::Deleted => return None,
            PinnedRoute::Ping => return ping_response(request, clock::unix_ms()),
        };
        object.lookup = Lookup::Stale(match lapse {
            OriginLapse::Slow => StaleReason::OriginSlow,
            OriginLapse::Outage | OriginLapse::Deleted => StaleReason::OriginError,
        });
        Some(Fetched::Object(object))
    }

    /// The commit that a branch had when it was pinned. The document does not reach the client.
    async fn read_pinned_commit(
        &self,
        request: &FetchRequest,
        document: PinnedMatch,
    ) -> Option<String> {
        let whole = FetchRequest { method: Method::GET, range: None, ..request.clone() };
        let document = PinnedMatch { is_open: true, ..document };
        let document = (document.pinned.bytes <= REVISION_BYTES_MAX).then_some(document)?;
        let body = self.read_answer(&whole, document).await?.body(None);
        pinned::read_commit(&body.try_collect::<Vec<Bytes>>().await.ok()?.concat())
    }

    /// Reads an answer, if the client may get it.
    async fn read_answer(
        &self,
        request: &FetchRequest,
        answer: PinnedMatch,
    ) -> Option<FetchedObject> {
        let inner = &self.inner;
        // Without the tier, the holders of single chunks are unknown.
        let range = request.range.clone().filter(|_| inner.directory.has_session_lease());
        let mut read = FetchRequest { key: answer.pinned.key, range, ..request.clone() };
        let mut found = inner.find_pinned_object(&read, answer.pinned.object).await?;
        let (mark, mut head) = AnswerMark::split(found.head())?;
        let may_read = mark.is_public || answer.is_open || inner.was_permitted(request, &head);
        if !may_read || !pinned::selects(&inner.secret, &request.policy, &head, &request.headers) {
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
    // The branch has moved on, and its new commit must not get files of the pinned one.
    let has_moved = names_commit && matches!(route, PinnedRoute::Branch(..));
    OriginLapse::from_status(status).filter(|lapse| *lapse != OriginLapse::Deleted || !has_moved)
}
