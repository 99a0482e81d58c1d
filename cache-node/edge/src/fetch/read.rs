//! The read path from top to bottom. [`Fetcher::get`] takes a request through its states until there is
//! an answer; [`Job::run`] takes the one flight that many requests wait for from source to source.
//!
//! A request looks in the store, joins the flight of its key, and checks that what was found is the
//! variant that the request selects, and as young as its client wants it. What cannot be shared is
//! validated or fetched for that request alone.
//!
//! A flight finds out who has the object or fetches it, and then copies, pulls, follows or fills. What
//! was received of an object survives a source that is lost: the next source goes on from there, if it
//! has the same version; if not, the object fails, and versions are never mixed.
//!
//! Sources return the next [`Step`] and never call this file. Parts of large objects and chunks that
//! the disk has lost are read by requests of their own.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use shoal_proto::wire::v1::follow_failed::Reason;

use super::flight::{Outcome, landed};
use super::found::{Answer, Found};
use super::from_peers::{Filler, Holders};
use super::from_store::Local;
use super::job::{Job, Purpose, Step};
use super::types::{Extent, FetchError, FetchRequest, Fetched, Lookup, Result};
use super::{Fetcher, verify};
use crate::clock;
use crate::directory::Acquired;
use crate::origin::OriginError;
use crate::policy::conditional::allows_not_modified;
use crate::policy::serve;

/// How often one request looks in the store or waits for a flight, all variants and versions together,
/// before it gets the origin's own answer.
pub(super) const ATTEMPTS_MAX: u32 = 12;
/// Sources that one flight tries before its node asks the origin without the cluster's consent.
const SOURCES_MAX: u32 = 12;
/// Pause before a flight's second source; doubled before each further one.
const PAUSE_MS: u64 = 20;
/// Longest pause between two sources.
const PAUSE_MS_MAX: u64 = 1_000;

/// Where a request stands.
enum State {
    /// It looks in the store.
    LookUp,
    /// It waits for the flight of its key, or starts it.
    Join,
    /// Something was found, which may be another variant, or too old for the client.
    Check(Found),
    /// The response that it waited for was an error, or for one user.
    Unshared,
    /// No other request's response answers it: the origin does, and may confirm what was found.
    Validate(Option<Found>),
    /// It goes to the origin unchanged, and the response is not stored.
    Pass,
    /// It is answered.
    Answered(Answer),
}

impl Fetcher {
    /// The response to a client's request.
    ///
    /// # Errors
    /// When the origin has to be asked and gives no usable answer.
    pub async fn get(&self, request: FetchRequest) -> Result<Fetched> {
        let (site, policy) = (Arc::clone(&request.site), Arc::clone(&request.policy));
        let has_body = request.method == Method::GET;
        let fetched = match site.asks_origin() {
            // Boxed: these steps and the others would fill a thread's stack together.
            true => Box::pin(self.get_authorized(request)).await?,
            false => self.read(request).await?,
        };
        Ok(match fetched {
            Fetched::Pass(response) if has_body => {
                Fetched::Pass(verify::passed((&site, &policy), response))
            }
            fetched => fetched,
        })
    }

    /// The response for a key, whoever may read it; under the key of a variant where the URL's has
    /// another.
    pub(super) async fn read(&self, mut request: FetchRequest) -> Result<Fetched> {
        let url = request.key;
        let mut attempts = 0..ATTEMPTS_MAX;
        loop {
            let found = match self.find(&mut request, &mut attempts).await? {
                Answer::Object(found) => found,
                Answer::Origin(response) => return Ok(Fetched::Pass(response)),
            };
            if !found.is_outline() && request.is_within_reach(found.growing()).await {
                return Ok(Fetched::Object(found.with_body(&self.inner, request, true)));
            }
            // Parts that are missing would be requested by other ranges than the signed one.
            if !found.is_outline() || request.has_signed_conditions() {
                break;
            }
            let outline = found.wait_until_stored().await?;
            match self.combine(&found, &request).await {
                Err(error @ FetchError::OtherVersion { .. }) => {
                    tracing::info!(%error, "an object that is kept in parts is fetched anew");
                    // First the new version's parts, if there is one; then all of it at once.
                    if request.avoid.is_some() {
                        if matches!(request.extent, Extent::Whole) {
                            break;
                        }
                        request.extent = Extent::Whole;
                    }
                    request.avoid = Some(outline.manifest_id());
                    request.key = url;
                }
                // The origin answered a request of this node's badly; the client's own decides.
                Err(FetchError::Origin(error))
                    if !matches!(
                        error,
                        OriginError::Timeout { .. } | OriginError::Limited { .. }
                    ) =>
                {
                    break;
                }
                answered => return answered,
            }
        }
        self.pass_request(&request).await.map(Fetched::Pass)
    }

    /// What answers a request, as it is stored or fetched: an object in parts is not put together. The
    /// request's key becomes that of the variant which answers it. `attempts` are those it has left.
    ///
    /// # Errors
    /// As [`Fetcher::get`].
    pub(super) async fn find(
        &self,
        request: &mut FetchRequest,
        attempts: &mut Range<u32>,
    ) -> Result<Answer> {
        let (url, mut has_waited, mut joined) = (request.key, false, None);
        let mut state = match serve::wants_origin(&request.client) {
            true => State::Pass,
            false => State::LookUp,
        };
        loop {
            state = match state {
                State::LookUp | State::Join if attempts.next().is_none() => State::Pass,
                State::LookUp => match self.find_stored(request).await {
                    Local::Found(found) => State::Check(found),
                    Local::Stale(found) => {
                        if !request.has_signed_conditions() {
                            self.inner.start_flight("refresh", request.for_refresh(found.head()));
                        }
                        State::Check(found)
                    }
                    _ if request.client.only_if_cached => return Err(FetchError::NotCached),
                    _ if request.has_signed_conditions() => State::Pass,
                    Local::Unconfirmed(found) => State::Validate(Some(found)),
                    Local::Nothing if self.inner.is_unshared(request) => State::Validate(None),
                    Local::Nothing => State::Join,
                },
                State::Join => {
                    let is_first = joined.replace(request.key) != Some(request.key);
                    self.join(request, is_first && request.wants_stale_copies()).await?
                }
                // After an error or one user's answer, the next response may be for everybody.
                State::Unshared if !std::mem::replace(&mut has_waited, true) => State::LookUp,
                State::Unshared => State::Validate(None),
                State::Check(found) if self.inner.selects(found.head(), request) => {
                    let (client, conditions) = (&request.client, &request.conditions);
                    match serve::is_accepted(found.head(), (client, conditions), clock::unix_ms()) {
                        true => State::Answered(Answer::Object(found)),
                        false => State::Pass,
                    }
                }
                State::Check(other) => match self.inner.variant(&url, other.head(), request) {
                    Some(variant) => {
                        request.key = variant;
                        State::LookUp
                    }
                    None => State::Pass,
                },
                State::Validate(known) => {
                    let answer = self.fetch_individually(request, known).await;
                    State::Answered(self.or_stale(request, answer).await?)
                }
                State::Pass => State::Answered(Answer::Origin(self.pass_request(request).await?)),
                State::Answered(answer) => return Ok(answer),
            };
        }
    }

    /// Joins the key's flight, or starts it, and waits for its outcome. With `seeks_stale`, stale copies
    /// on other nodes count.
    async fn join(&self, request: &FetchRequest, seeks_stale: bool) -> Result<State> {
        let (flights, trusts) = (&self.inner.flights, self.inner.directory.session_holds());
        if request.method == Method::HEAD
            && !flights.has(&request.key)
            && self.inner.store.get(&request.key).await.is_none()
            && !(seeks_stale && self.inner.find_holders(&request.site, request.key).await.is_some())
        {
            return Ok(State::Pass);
        }
        let (mut outcome, flight) = flights.join(request.key, trusts);
        let waited = matches!(*outcome.borrow(), Outcome::Pending);
        let mut own = flight.map(|flight| {
            let mut job = Job::new(&self.inner, request.clone(), flight);
            *job.answer() = request.take_answer();
            job.seeks_stale = seeks_stale && job.answer().is_none();
            let response = job.begin_serving();
            job.spawn("flight");
            response
        });
        let landed = tokio::select! {
            biased;
            landed = landed(&mut outcome) => landed,
            stale = self.wait_for_stale(request, flights.age(&request.key)) => return Ok(State::Check(stale)),
        };
        if let Some(Ok(response)) = own.as_mut().map(|response| response.try_recv()) {
            // That `304` answers this node's own conditions.
            let is_for_client = response.status != StatusCode::NOT_MODIFIED
                || allows_not_modified(&request.conditions);
            return Ok(if is_for_client {
                State::Answered(Answer::Origin(response))
            } else {
                State::Validate(None)
            });
        }
        Ok(match landed {
            Outcome::Pending | Outcome::Again => State::Join,
            Outcome::Kept => State::LookUp,
            // A purge may have come since that flight began: nobody may have its object any more.
            past if self.inner.is_past(&past) => {
                flights.abandon(&request.key, &outcome);
                State::Join
            }
            // Its beginning is gone: it passes through memory for those who came before.
            Outcome::Found(found) if found.growing().is_some_and(|live| !live.expect_reader()) => {
                State::Pass
            }
            // The first request's is the origin's answer to that request.
            Outcome::Found(found) if own.is_some() => State::Check(found),
            Outcome::Found(mut found) => {
                if found.lookup == Lookup::Miss {
                    found.lookup = Lookup::Collapsed;
                }
                match found.answers_others(waited) {
                    true => State::Check(found),
                    false => State::Validate(Some(found)),
                }
            }
            Outcome::Failed(error) => return Err(error),
            Outcome::Personal if request.user().is_none() => State::Join,
            Outcome::Error | Outcome::Personal => State::Unshared,
            Outcome::Pass => State::Validate(None),
        })
    }
}

impl Job {
    /// Runs the flight to its end.
    pub(super) async fn run(mut self) {
        if self.request.signed_range.is_some() && self.answer().is_none() {
            self.flight.only_looks();
        }
        self.try_sources().await;
        if let Some(live) = &self.live {
            // Without effect on an object that has its end; others would leave readers waiting.
            live.fail("the object was not completed");
        }
    }

    /// Tries one source after the other until the flight has an outcome.
    async fn try_sources(&mut self) {
        if self.has_arrived_meanwhile().await {
            return;
        }
        if self.seeks_stale && Box::pin(self.take_stale_copy()).await {
            return;
        }
        for attempt in 0..SOURCES_MAX {
            if attempt > 0 {
                let pause = (PAUSE_MS << (attempt - 1).min(10)).min(PAUSE_MS_MAX);
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
            if self.inner.tasks.is_stopped() {
                self.fail(FetchError::Closed);
                return;
            }
            let first = match &self.purpose {
                Purpose::Copy(copy) if attempt == 0 => Step::Copy(copy.clone()),
                _ => Step::Locate,
            };
            if self.go_from(first).await {
                return;
            }
        }
        // Nobody in the cluster could help: this node's own request is the last resort.
        if !self.go_from(Step::Fill(None)).await {
            self.fail(self.unreachable("no source could be found".to_owned()));
        }
    }

    /// Goes from step to step; true once the flight has its outcome, false when another source has to
    /// be found.
    async fn go_from(&mut self, first: Step) -> bool {
        let mut step = first;
        loop {
            step = match step {
                Step::Locate => self.locate().await,
                Step::Copy(copy) => self.take_copy(*copy).await,
                Step::Pull(holders) => self.pull(holders).await,
                Step::Follow(filler) => self.follow(filler).await,
                Step::Fill(lease) => self.fill(lease).await,
                Step::FetchRest(live) => self.fetch_rest(&live).await,
                Step::Again => return false,
                Step::Landed => return true,
            };
        }
    }

    /// Asks the key's home who has the object or fetches it: its home super-node or, while none can be
    /// relied on, its home node, after the origin was asked about what is here.
    async fn locate(&mut self) -> Step {
        let directory = self.inner.directory.clone();
        let site = self.request.site.name().to_owned();
        self.flight.wait_for_release().await;
        self.tierless = directory.is_tierless().await;
        if !self.tierless {
            let acquired = directory.acquire(self.key(), &site, &self.known).await;
            self.flight.decided();
            // What a super-node says that may be cut off itself counts under a session lease alone.
            let trusted = directory.session_holds() || self.live.is_some();
            match acquired {
                Ok(acquired) if trusted || matches!(acquired, Acquired::Fill(_)) => {
                    return self.next_step(acquired);
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "no super-node answers"),
            }
            self.tierless = true;
        }
        if let Some(step) = self.validate_local().await {
            return step;
        }
        match directory.acquire_tierless(self.key(), &site, &self.known).await {
            Ok(acquired) => self.next_step(acquired),
            Err(error) => {
                tracing::debug!(%error, "no home node answers, this node fills alone");
                Step::Fill(None)
            }
        }
    }

    fn next_step(&mut self, acquired: Acquired) -> Step {
        match acquired {
            Acquired::Have { head, holders, fence_position } => {
                if !self.tierless {
                    self.vouched = fence_position;
                }
                self.entry.ended(Reason::Gone, "this node pulls the object from its holders");
                Holders::new(&head, holders).map_or(Step::Again, Step::Pull)
            }
            Acquired::Follow { lease, filler } => {
                self.entry.ended(Reason::Gone, "this node follows another's fill");
                Step::Follow(Filler { node: filler, lease })
            }
            Acquired::Fill(lease) => Step::Fill(Some(lease)),
            Acquired::Pass => {
                self.entry.ended(Reason::NotStorable, "responses for this key are not stored");
                self.pass_or_fill()
            }
        }
    }
}
