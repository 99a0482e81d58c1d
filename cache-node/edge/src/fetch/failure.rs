//! What clients get while the origin fails or is slow.
//!
//! Invariants: a temporary failure (408, 425, 429, 5xx, no answer) says nothing about the content, so it
//! never removes or replaces a stored copy. An error that may be stored is kept beside that copy, under a
//! key of its own. Stale copies are served only within `stale-if-error`.

use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;
use shoal_proto::ObjectHead;
use shoal_proto::wire::v1::follow_failed::Reason;

use super::flight::Outcome;
use super::found::{Answer, Found};
use super::job::{Job, Step};
use super::judgement::OriginAnswer;
use super::types::{FetchError, FetchRequest, Lookup, Result, StaleReason};
use super::{Fetcher, Inner};
use crate::clock;
use crate::directory::Verdict;
use crate::generations::Generations;
use crate::origin::OriginError;
use crate::policy::key::error_key;
use crate::policy::resume::is_transient;
use crate::policy::serve::{OriginTrouble, may_serve_stale_on_error};
use crate::policy::site::Site;

/// How long a request that has a stale copy waits for an origin that has stopped answering.
const PATIENCE_WHILE_SLOW: Duration = Duration::from_millis(100);
/// How long an origin counts as slow, unless it answers. Longer than the edge's shortened limit for
/// mirrors, which would otherwise end requests before they get their stale copy.
const SLOW_PERIOD: Duration = Duration::from_secs(35);
/// Most slow origins in one of two generations.
const SLOW_ORIGINS_MAX: usize = 1_024;

/// The origins that have kept a request waiting for `ttl.stale_after_ms`, and have not answered since.
/// A build sends many requests in a row, and must not wait that long for each.
#[derive(Default)]
pub(super) struct SlowOrigins(Mutex<Generations<String, Instant, SLOW_ORIGINS_MAX>>);

impl SlowOrigins {
    /// How long a request waits before it gets a stale copy; `None` if the site sets no limit.
    pub(super) fn patience(&self, site: &Site) -> Option<Duration> {
        let limit = Duration::from_millis(site.ttl.stale_after_ms?);
        let since = self.0.lock().get(&origin_name(site)).copied();
        let is_slow = since.is_some_and(|at| clock::since(at) < SLOW_PERIOD);
        Some(if is_slow { limit.min(PATIENCE_WHILE_SLOW) } else { limit })
    }

    /// Notes that a request has waited in vain.
    pub(super) fn note(&self, site: &Site) {
        self.0.lock().insert(origin_name(site), clock::monotonic());
    }

    /// Notes that the origin has answered.
    pub(super) fn clear(&self, site: &Site, status: StatusCode) {
        if site.ttl.stale_after_ms.is_some() && !is_transient(status) {
            self.0.lock().remove(&origin_name(site));
        }
    }
}

/// Each of a site's registries counts for itself, however a client has selected it.
fn origin_name(site: &Site) -> String {
    format!("{} {}", site.name(), site.origin())
}

fn is_failure(head: &ObjectHead) -> bool {
    StatusCode::from_u16(head.status).is_ok_and(is_transient)
}

impl Inner {
    /// The stored copy that a request may get instead of an error.
    async fn find_fallback(&self, request: &FetchRequest, reason: StaleReason) -> Option<Found> {
        let stored = self.store.get(&request.key).await?;
        let head = stored.manifest().head();
        let is_allowed = request.avoid != Some(stored.manifest_id())
            && self.is_usable(head, request)
            && may_serve_stale_on_error(
                &head.freshness,
                OriginTrouble::Unreachable,
                clock::unix_ms(),
            );
        is_allowed.then(|| Found::stored(stored, Lookup::Stale(reason)))
    }

    /// The fresh error that is kept beside the stored copy.
    pub(super) async fn find_error(&self, request: &FetchRequest) -> Option<Found> {
        let stored = self.store.get(&error_key(&self.secret, &request.key)).await?;
        let answers = self.may_serve(&stored) && self.selects(stored.manifest().head(), request);
        answers.then(|| Found::stored(stored, Lookup::Hit))
    }
}

impl Fetcher {
    /// Replaces the failure of a request's own attempt by a stale copy, if one is allowed.
    pub(super) async fn or_stale(
        &self,
        request: &FetchRequest,
        answer: Result<Answer>,
    ) -> Result<Answer> {
        let has_failed = match &answer {
            Ok(Answer::Origin(response)) => is_transient(response.status),
            Ok(Answer::Object(found)) => is_failure(found.head()),
            Err(error) => matches!(error, FetchError::Origin(_)),
        };
        if !has_failed {
            return answer;
        }
        let stale = self.inner.find_fallback(request, StaleReason::OriginError).await;
        stale.map_or(answer, |stale| Ok(Answer::Object(stale)))
    }

    /// Returns a stale copy once the flight, which has run for `waited`, has kept the request waiting
    /// for the site's `ttl.stale_after_ms`. Never returns if there is no such setting or copy.
    pub(super) async fn wait_for_stale(&self, request: &FetchRequest, waited: Duration) -> Found {
        if let Some(limit) = self.inner.slow_origins.patience(&request.site) {
            tokio::time::sleep(limit.saturating_sub(waited)).await;
            // Without a session, this node may have missed a purge.
            if self.inner.directory.session_holds()
                && let Some(stale) =
                    self.inner.find_fallback(request, StaleReason::OriginSlow).await
            {
                if waited < limit {
                    self.inner.slow_origins.note(&request.site);
                }
                return stale;
            }
        }
        std::future::pending().await
    }
}

impl Job {
    /// Whether storing a response with this status would replace content by a temporary failure.
    pub(super) async fn would_replace_content(&self, status: u16) -> bool {
        if self.live.is_some() || !StatusCode::from_u16(status).is_ok_and(is_transient) {
            return false;
        }
        self.inner.store.get(&self.key()).await.is_some_and(|stored| {
            let head = stored.manifest().head();
            !is_failure(head) && self.inner.directory.verdict(head) != Verdict::Gone
        })
    }

    /// Goes on without the error that another node has stored.
    pub(super) fn decline_error(&self, status: u16) -> Step {
        let is_served = self.serve_stale(OriginTrouble::Status(status), "a peer has an error");
        if !is_served && self.serves_client() { Step::Fill(None) } else { Step::Landed }
    }

    /// Stores an error beside the stored copy, and answers the waiting requests with it.
    pub(super) async fn store_error(&mut self, answer: OriginAnswer) -> Step {
        const REASON: &str = "the origin has failed";
        let key = error_key(&self.inner.secret, &self.key());
        let (mut outcome, Some(flight)) = self.inner.flights.join(key, true) else {
            return self.pass_response(answer.response, None, REASON).await;
        };
        let job = Job::new(&self.inner, FetchRequest { key, ..self.request.clone() }, flight);
        let (outcome, response) = job.store(answer, &mut outcome).await;
        if let Some(response) = response {
            return self.pass_response(response, None, REASON).await;
        }
        self.entry.ended(Reason::NotStorable, REASON);
        self.flight.land_unfilled();
        self.flight.set(if let Outcome::Found(_) = outcome { outcome } else { Outcome::Pass });
        self.turn = None;
        Step::Landed
    }

    /// Ends the flight because the origin gave no answer; with the stale object where that may be
    /// served.
    pub(super) fn end_unanswered(&mut self, error: FetchError) -> Step {
        let reason = match error {
            _ if error.is_abandoned() => return self.end_abandoned(),
            // The origin is up, and may have the right bytes for the clients of other nodes.
            FetchError::OtherVersion { .. } => Reason::Gone,
            _ if self.serve_stale(OriginTrouble::Unreachable, &error.to_string()) => {
                return Step::Landed;
            }
            FetchError::Origin(OriginError::Timeout { .. }) => Reason::Timeout,
            FetchError::Origin(OriginError::Limited { .. }) => Reason::Limited,
            _ => Reason::Origin,
        };
        self.entry.ended(reason, error.to_string());
        self.fail(error)
    }

    /// Whether the stale object is served instead of a response with this status.
    pub(super) fn serves_stale_for(&self, status: StatusCode) -> bool {
        self.serve_stale(OriginTrouble::Status(status.as_u16()), "the origin answers with an error")
    }

    fn serve_stale(&self, trouble: OriginTrouble, why: &str) -> bool {
        // Readers of a growing object cannot go on with another one.
        let stale = self.stale.clone().filter(|stale| {
            let facts = &stale.manifest().head().freshness;
            self.live.is_none() && may_serve_stale_on_error(facts, trouble, clock::unix_ms())
        });
        let Some(stale) = stale else { return false };
        tracing::info!(why, "serving a stale object");
        self.entry.ended(Reason::Origin, why);
        let lookup = Lookup::Stale(StaleReason::OriginError);
        self.flight.set(Outcome::Found(Found::stored(stale, lookup)));
        true
    }
}
