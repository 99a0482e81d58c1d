//! Decides what clients get while the origin fails or is slow.
//!
//! Invariants: a transient failure (408, 425, 429, 5xx, no response) says nothing about the
//! content, so it never removes or replaces a stored copy. A cacheable error is stored next to that
//! copy, under its own key. Stale copies are served only within `stale-if-error`.

use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;
use shoal_http::caching::serve::OriginFailure;
use shoal_http::keys::key::error_key;
use shoal_http::message::resume::is_transient;
use shoal_http::site::Site;
use shoal_proto::ObjectHead;
use shoal_proto::wire::v1::follow_failed::Reason;

use super::from_origin::pass_response;
use crate::clock;
use crate::directory::FenceVerdict;
use crate::fetch::flights::end::FlightEnd;
use crate::fetch::flights::flight::FlightOutcome;
use crate::fetch::flights::job::{FlightJob, FlightStep};
use crate::fetch::request::origin_response::ClassifiedResponse;
use crate::fetch::request::types::{FetchError, FetchRequest, Lookup, Result, StaleReason};
use crate::fetch::response::found::{FoundObject, LookupResult};
use crate::fetch::{Fetcher, FetcherState};
use crate::generations::Generations;
use crate::origin::OriginError;

/// How long a request that has a stale copy waits for an origin that has stopped answering.
const WAIT_WHILE_SLOW: Duration = Duration::from_millis(100);
/// How long an origin counts as slow, unless it answers. Longer than the edge's shortened limit for
/// mirrors, which would otherwise end requests before they get their stale copy.
const SLOW_PERIOD: Duration = Duration::from_secs(35);
/// Maximum number of slow origins per generation.
const SLOW_ORIGINS_MAX: usize = 1_024;

/// Origins that kept a request waiting for `ttl.stale_after_ms` and have not responded since. A
/// build sends many requests in a row, and must not wait that long for each.
#[derive(Default)]
pub(crate) struct SlowOrigins(Mutex<Generations<String, Instant, SLOW_ORIGINS_MAX>>);

impl SlowOrigins {
    /// How long a request waits before it gets a stale copy; `None` if the site sets no limit.
    pub(crate) fn wait_limit(&self, site: &Site) -> Option<Duration> {
        let limit = Duration::from_millis(site.ttl.stale_after_ms?);
        let since = self.0.lock().get(&origin_name(site)).copied();
        let is_slow = since.is_some_and(|at| clock::since(at) < SLOW_PERIOD);
        Some(if is_slow { limit.min(WAIT_WHILE_SLOW) } else { limit })
    }

    /// Marks the origin as slow after a request has timed out.
    pub(crate) fn mark_slow(&self, site: &Site) {
        self.0.lock().insert(origin_name(site), clock::monotonic());
    }

    /// Notes that the origin has answered.
    pub(crate) fn clear(&self, site: &Site, status: StatusCode) {
        if site.ttl.stale_after_ms.is_some() && !is_transient(status) {
            self.0.lock().remove(&origin_name(site));
        }
    }
}

/// Identifies an origin. Each registry of a site is tracked separately, however the client selected
/// it.
fn origin_name(site: &Site) -> String {
    format!("{} {}", site.name(), site.origin())
}

fn is_failure(head: &ObjectHead) -> bool {
    StatusCode::from_u16(head.status).is_ok_and(is_transient)
}

impl FetcherState {
    /// The stored copy that a request may get instead of an error.
    async fn find_fallback(
        &self,
        request: &FetchRequest,
        reason: StaleReason,
    ) -> Option<FoundObject> {
        let stored = self.store.get(&request.key).await?;
        let head = stored.manifest().head();
        let is_allowed = request.avoid != Some(stored.manifest_id())
            && self.is_usable(head, request)
            && request.may_serve_on_error(head, OriginFailure::Unreachable);
        is_allowed.then(|| FoundObject::stored(stored, Lookup::Stale(reason)))
    }

    /// Finds the fresh cached error that is stored next to the object.
    pub(crate) async fn find_error(&self, request: &FetchRequest) -> Option<FoundObject> {
        let stored = self.store.get(&error_key(&self.secret, &request.key)).await?;
        let head = stored.manifest().head();
        let answers = self.may_serve(&stored)
            && request.judge(head).is_fresh(clock::unix_ms())
            && self.selects(head, request);
        answers.then(|| FoundObject::stored(stored, Lookup::Hit))
    }
}

impl Fetcher {
    /// Replaces the failure of a request's own attempt by a stale copy, if one is allowed.
    pub(crate) async fn or_stale(
        &self,
        request: &FetchRequest,
        result: Result<LookupResult>,
    ) -> Result<LookupResult> {
        let has_failed = match &result {
            Ok(LookupResult::Origin(response)) => is_transient(response.status),
            Ok(LookupResult::Object(found)) => is_failure(found.head()),
            Err(error) => matches!(error, FetchError::Origin(_)),
        };
        if !has_failed {
            return result;
        }
        let stale = self.inner.find_fallback(request, StaleReason::OriginError).await;
        stale.map_or(result, |stale| Ok(LookupResult::Object(stale)))
    }

    /// Returns a stale copy once the flight, which has run for `waited`, has kept the request
    /// waiting for the site's `ttl.stale_after_ms`. Never returns if there is no such setting or
    /// copy.
    pub(crate) async fn wait_for_stale(
        &self,
        request: &FetchRequest,
        waited: Duration,
    ) -> FoundObject {
        if let Some(limit) = self.inner.slow_origins.wait_limit(&request.site) {
            tokio::time::sleep(limit.saturating_sub(waited)).await;
            // Without a session, this node may have missed a purge.
            if self.inner.directory.has_session_lease()
                && let Some(stale) =
                    self.inner.find_fallback(request, StaleReason::OriginSlow).await
            {
                if waited < limit {
                    self.inner.slow_origins.mark_slow(&request.site);
                }
                return stale;
            }
        }
        std::future::pending().await
    }
}

impl FlightJob {
    /// Whether storing a response with this status would replace stored content with a transient
    /// error.
    pub(crate) async fn would_replace_content(&self, status: u16) -> bool {
        if self.live.is_some() || !StatusCode::from_u16(status).is_ok_and(is_transient) {
            return false;
        }
        self.inner.store.get(&self.key()).await.is_some_and(|stored| {
            let head = stored.manifest().head();
            !is_failure(head) && self.inner.directory.verdict(head) != FenceVerdict::Gone
        })
    }

    /// Continues without using the error response that another node has stored.
    pub(crate) fn decline_error(&self, status: u16) -> FlightStep {
        match self.end_with_stale(OriginFailure::Status(status), "a peer has an error") {
            Some(end) => end,
            None if self.serves_client() => FlightStep::Fill(None),
            None => FlightEnd::default().into_step(),
        }
    }

    /// Stores an error beside the stored copy, and answers the waiting requests with it.
    pub(crate) async fn store_error(&self, classified: ClassifiedResponse) -> FlightStep {
        const REASON: &str = "the origin has failed";
        let key = error_key(&self.inner.secret, &self.key());
        let (_, Some(flight)) = self.inner.flights.join(key, true) else {
            return pass_response(classified.response, None, REASON);
        };
        let job = FlightJob::new(&self.inner, FetchRequest { key, ..self.request.clone() }, flight);
        let (outcome, response) = job.store(classified).await;
        if let Some(response) = response {
            return pass_response(response, None, REASON);
        }
        let end = match outcome {
            FlightOutcome::Found(error) => FlightEnd::found(error),
            _ => FlightEnd::new(FlightOutcome::Pass),
        };
        end.notify_followers(Reason::NotStorable, REASON).into_step()
    }

    /// Ends the flight because the origin did not respond, serving the stale object if allowed.
    pub(crate) fn end_with_origin_error(&self, error: FetchError) -> FlightStep {
        if error.is_abandoned() {
            // Followers on other nodes fetch the object themselves.
            const REASON: &str = "the clients of this fill have left";
            return FlightEnd::aborted(REASON).notify_followers(Reason::Gone, REASON).into_step();
        }
        let message = error.to_string();
        let reason = match error {
            // The origin is up, and may have the right bytes for the clients of other nodes.
            FetchError::OtherVersion { .. } => Reason::Gone,
            FetchError::Origin(OriginError::Timeout { .. }) => Reason::Timeout,
            FetchError::Origin(OriginError::Limited { .. }) => Reason::Limited,
            _ => Reason::Origin,
        };
        if reason != Reason::Gone
            && let Some(end) = self.end_with_stale(OriginFailure::Unreachable, &message)
        {
            return end;
        }
        FlightEnd::failed(error).notify_followers(reason, message).into_step()
    }

    /// Ends the flight with the stale object, if that replaces a response with this status.
    pub(crate) fn end_with_stale_for(&self, status: StatusCode) -> Option<FlightStep> {
        let failure = OriginFailure::Status(status.as_u16());
        self.end_with_stale(failure, "the origin answers with an error")
    }

    fn end_with_stale(&self, failure: OriginFailure, why: &str) -> Option<FlightStep> {
        // Readers of a growing object cannot switch to another object.
        let stale = self.stale.clone().filter(|stale| {
            self.live.is_none() && self.request.may_serve_on_error(stale.manifest().head(), failure)
        })?;
        tracing::info!(why, "serving a stale object");
        let found = FoundObject::stored(stale, Lookup::Stale(StaleReason::OriginError));
        Some(FlightEnd::found(found).notify_followers(Reason::Origin, why).into_step())
    }
}
