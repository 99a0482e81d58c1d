//! Moves a request through its states until it has found the response for a key.
//!
//! A request looks in the store, joins its key's flight, and checks that the result is the right
//! variant and fresh enough for its client. Responses that cannot be shared are validated or
//! fetched for that request only.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::OptionFuture;
use http::{Method, StatusCode};
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_base::metrics::{OverloadCause, ResponseSource, StaleReason};
use shoal_http::caching::conditional::allows_not_modified;
use shoal_http::caching::serve;
use shoal_message::OriginLimit;
use shoal_proto::ObjectKey;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use tokio::sync::oneshot;

use crate::engine::Engine;
use crate::flights::flight::{Flight, FlightOutcome, wait_for_outcome};
use crate::flights::job::{FlightJob, OwnerReply};
use crate::flights::start::start_flight;
use crate::gate::audience::may_get_by_lifetime;
use crate::gate::readable::{Selection, check_selected, leaves_range_to_origin};
use crate::gate::verdict::{CopyFacts, CopyVerdict};
use crate::request::attempt::Attempt;
use crate::request::credentials::hash_waiting_user;
use crate::request::error::{FetchError, Result};
use crate::request::want::Lookup;
use crate::response::found::{FoundObject, LookupResult};
use crate::source::ClientStanding;
use crate::sources::from_store::{LocalLookup, find_stored};
use crate::sources::individual::{fetch_individually, pass_request};
use crate::sources::loans::find_lent;

/// How often a request waits for a response that it cannot use. After one error or private response,
/// the next may be shareable.
const WASTED_WAITS_MAX: u32 = 2;

/// The state of a request.
enum ReadState {
    /// Look in the store.
    LookUp,
    /// Join the key's flight, or start it.
    Join,
    /// Check the object that was found: it may be another variant, or too old for the client.
    Check(FoundObject),
    /// Like `Check`, for an object that the origin has sent or confirmed for this very request.
    CheckOwn(FoundObject),
    /// The request waited for a response that turned out to be an error, or private to one user.
    Unshared,
    /// The request must not wait for others any longer.
    Alone,
    /// No shared response applies: ask the origin, which may confirm the object that was found.
    Validate(Option<FoundObject>),
    /// Pass the request to the origin unchanged, and do not store the response.
    Pass,
    /// The client needs a new permission.
    Probe,
    /// The response is ready.
    Answered(LookupResult),
}

impl From<Selection> for ReadState {
    fn from(selection: Selection) -> Self {
        match selection {
            Selection::Serve(object) => Self::Answered(LookupResult::Object(object)),
            Selection::Pass => Self::Pass,
            Selection::Probe => Self::Probe,
        }
    }
}

impl ReadState {
    fn begin(request: &Attempt) -> Self {
        if serve::wants_origin(&request.client) { Self::Pass } else { Self::LookUp }
    }
}

/// Whether a `304` to the client's own request would let it use an expired copy.
fn may_validate_alone(expired: &FoundObject, request: &Attempt) -> bool {
    request.own_url.is_none()
        && !expired.is_outline()
        && request.list_unwanted_credentials(expired.head()).is_empty()
        && may_get_by_lifetime(&request.headers, &request.site, expired.head())
}

/// Answers with a response that a flight did not store.
fn pass_own_response(own: LookupResult, request: &Attempt) -> ReadState {
    // A `304` may answer this node's conditions rather than the client's.
    if let LookupResult::Origin(response) = &own
        && response.status == StatusCode::NOT_MODIFIED
        && !allows_not_modified(&request.conditions)
    {
        return ReadState::Validate(None);
    }
    ReadState::Answered(own)
}

/// Decides how a request uses the object that another request's flight has found.
fn share_flight_result(mut found: FoundObject, waited: bool, facts: CopyFacts) -> ReadState {
    // The window may have closed since the flight began to pull a stale copy.
    if found.lookup == Lookup::Stale(StaleReason::Revalidating)
        && facts.judge_now() != CopyVerdict::ServeAndRefresh
    {
        return ReadState::Validate(Some(found));
    }
    if found.lookup == Lookup::Miss {
        found.lookup = Lookup::Collapsed;
    }
    if found.may_serve_other_requests(waited) && (!facts.is_overwritten || found.is_stale()) {
        ReadState::Check(found)
    } else {
        ReadState::Validate(Some(found))
    }
}

/// Finds the response as it is stored or fetched, without assembling parts. Sets the request's
/// key to that of the matching variant. `attempts` are the remaining attempts.
///
/// # Errors
/// When the origin is needed and gives no usable response.
pub(crate) async fn look_up(
    engine: &Arc<Engine>,
    request: &mut Attempt,
    attempts: &mut Range<u32>,
) -> Result<LookupResult> {
    let url = request.key;
    let mut wasted_waits = 0;
    let mut joined = None;
    let is_fallback = request.fallback_reason().is_some();
    // Without a permission, the request's own attempt has not looked on other nodes.
    let has_outage_grant = request.standing() == ClientStanding::Earlier;
    let mut state = ReadState::begin(request);
    loop {
        state = match state {
            ReadState::LookUp | ReadState::Join if attempts.next().is_none() => ReadState::Pass,
            ReadState::Validate(_) | ReadState::Pass if is_fallback => {
                return Err(FetchError::NoCopy);
            }
            ReadState::Join if is_fallback && !has_outage_grant => {
                return Err(FetchError::NoCopy);
            }
            ReadState::Join
                if joined == Some(request.key)
                    && request.standing() == ClientStanding::Expected =>
            {
                ReadState::Probe
            }
            ReadState::LookUp => {
                let stored = find_stored_or_lent(engine, request).await;
                use_stored(engine, stored, request, wasted_waits < WASTED_WAITS_MAX)?
            }
            ReadState::Join => {
                admit_miss(engine, request).await?;
                let is_first = joined.replace(request.key) != Some(request.key);
                join_flight(engine, request, is_first).await?
            }
            ReadState::Unshared => {
                wasted_waits += 1;
                ReadState::LookUp
            }
            ReadState::Alone => {
                wasted_waits = WASTED_WAITS_MAX;
                ReadState::LookUp
            }
            ReadState::CheckOwn(found) if engine.gate.selects(found.head(), request) => {
                // A second request would bring no younger response.
                request.client.max_age = None;
                request.client.min_fresh = None;
                check_selected(found, request).into()
            }
            ReadState::Check(found) if engine.gate.selects(found.head(), request) => {
                check_selected(found, request).into()
            }
            ReadState::Check(other) | ReadState::CheckOwn(other) => {
                wasted_waits = 0;
                switch_to_variant(engine, request, url, &other)
            }
            ReadState::Validate(Some(found)) if leaves_range_to_origin(&found, request) => {
                ReadState::Pass
            }
            ReadState::Validate(known) => {
                ReadState::Answered(on_heap(|| fetch_individually(engine, request, known)).await?)
            }
            ReadState::Pass => ReadState::Answered(LookupResult::Origin(
                on_heap(|| pass_request(engine, request)).await?,
            )),
            ReadState::Probe => return Err(FetchError::Unconfirmed),
            ReadState::Answered(answer) => return Ok(offer_request(engine, request, answer)),
        };
    }
}

/// Continues with the key of the request's own variant, after the lookup has found the `other` one.
fn switch_to_variant(
    engine: &Engine,
    request: &mut Attempt,
    url: ObjectKey,
    other: &FoundObject,
) -> ReadState {
    let Some(variant) = engine.gate.variant_key(&url, other.head(), request) else {
        return ReadState::Pass;
    };
    request.key = variant;
    request.variant_of = Some(url);
    ReadState::LookUp
}

/// Decides the next state by what is stored. `may_wait` allows the request to join a flight.
fn use_stored(
    engine: &Arc<Engine>,
    stored: LocalLookup,
    request: &Attempt,
    may_wait: bool,
) -> Result<ReadState> {
    Ok(match stored {
        LocalLookup::Found(found) => ReadState::Check(found),
        LocalLookup::Stale(found) => {
            if !request.has_signed_conditions() {
                start_flight(engine, "refresh", request.for_refresh(found.head()));
            }
            ReadState::Check(found)
        }
        _ if request.client.only_if_cached => return Err(FetchError::NotCached),
        _ if request.has_signed_conditions() => ReadState::Pass,
        LocalLookup::Expired(found) if leaves_range_to_origin(&found, request) => ReadState::Pass,
        LocalLookup::Unconfirmed(found) => ReadState::Validate(Some(found)),
        _ if may_wait && !engine.recent.is_unshared(request) => ReadState::Join,
        LocalLookup::Expired(found) if may_validate_alone(&found, request) => {
            ReadState::Validate(Some(found))
        }
        LocalLookup::Expired(_) | LocalLookup::Nothing => ReadState::Validate(None),
    })
}

/// Offers the request to a copy that it will read, which may have to continue from the origin.
fn offer_request(engine: &Arc<Engine>, request: &Attempt, answer: LookupResult) -> LookupResult {
    if matches!(&answer, LookupResult::Object(found) if found.growing().is_some())
        && request.can_continue_copy()
    {
        engine.flights.lend_request(request);
    }
    answer
}

/// Checks that the request may join or start its key's flight.
async fn admit_miss(engine: &Arc<Engine>, request: &Attempt) -> Result<()> {
    // The origin may redirect each variant to another place, which only a new probe finds.
    if request.variant_of.is_some()
        && request.locator.is_some()
        && request.part().is_none()
        && request.standing() == ClientStanding::Renewable
    {
        return Err(FetchError::OtherVersion { origin: request.site.origin() });
    }
    if engine.flights.has(&request.key) {
        return Ok(());
    }
    request.charge_miss()?;
    // A part may belong to a response that has begun.
    if request.part().is_none()
        && !engine.store.memory_budget().admit_miss(request.site.name()).await
    {
        return Err(OriginLimit::Overload(OverloadCause::Memory).refuse(&engine.metrics, 0).into());
    }
    Ok(())
}

/// A lent object counts as stored for the requests that start no download, and so does the
/// owner's small one for those that start no flight.
async fn find_stored_or_lent(engine: &Arc<Engine>, request: &Attempt) -> LocalLookup {
    if request.client.only_if_cached
        && request.fallback_reason().is_none()
        && engine.store.locate(&request.key).is_none()
    {
        on_heap(|| engine.owners.relay(request.key)).await;
    }
    if (request.client.only_if_cached || request.method == Method::HEAD)
        && engine.store.locate(&request.key).is_none()
        && let Some(lent) = on_heap(|| find_lent(engine, request)).await
    {
        return LocalLookup::Found(lent);
    }
    find_stored(engine, request).await
}

/// Joins or starts the key's flight, and waits for its outcome. `is_first` means that the request
/// has not joined a flight for this key before.
async fn join_flight(engine: &Arc<Engine>, request: &Attempt, is_first: bool) -> Result<ReadState> {
    let flights = &engine.flights;
    if request.method == Method::HEAD && !should_join_for_head(engine, request, is_first).await {
        return Ok(ReadState::Pass);
    }
    let trusts_copies = engine.gate.trusts_copies_for(request);
    let joined_ms = clock::unix_ms();
    let (mut outcome, flight) = flights.join(request.key, trusts_copies);
    let waited = matches!(*outcome.borrow(), FlightOutcome::Pending);
    let mut own_job = None;
    if let Some(flight) = flight {
        match engine.owners.borrow_from_owner(request, &flight).await {
            Ok(found) => return Ok(ReadState::Check(found)),
            Err(reply) => own_job = Some(start_job(engine, request, flight, reply, is_first)),
        }
    }
    let (mut own_response, has_origin_answered) = own_job.unzip();
    let started_flight = own_response.is_some();
    let hash_user = || hash_waiting_user(engine, request);
    let landed = tokio::select! {
        biased;
        // The flight may fetch the whole object after its client has got a range.
        Some(Ok(response)) = OptionFuture::from(own_response.as_mut()) => {
            return Ok(pass_own_response(response, request));
        }
        landed = wait_for_outcome(&mut outcome) => landed,
        () = engine.fills.wait_for_other_user(&request.key, hash_user), if !started_flight => {
            return Ok(ReadState::Alone);
        }
    };
    if let Some(Ok(response)) = own_response.as_mut().map(|response| response.try_recv()) {
        return Ok(pass_own_response(response, request));
    }
    Ok(match landed {
        FlightOutcome::Pending | FlightOutcome::Retry => ReadState::Join,
        FlightOutcome::StoredStale => ReadState::LookUp,
        // A purge may have arrived since the flight began, and then its object must not be
        // served.
        past if engine.gate.is_outcome_purged(&past) => {
            flights.abandon(&request.key, &outcome);
            ReadState::Join
        }
        // A copy of the previous version is still under way. Another flight gets the new one.
        FlightOutcome::Found(found)
            if !started_flight && is_outdated_copy(engine, &found, request) =>
        {
            flights.abandon(&request.key, &outcome);
            ReadState::Join
        }
        // The object streams through memory for earlier readers, and its beginning has been
        // discarded.
        FlightOutcome::Found(found)
            if found.growing().is_some_and(|live| !live.expect_reader()) =>
        {
            ReadState::Pass
        }
        // The request that started the flight always gets its response.
        FlightOutcome::Found(found) if started_flight => {
            let is_own = has_origin_answered.is_some_and(|it| it.load(Ordering::Acquire))
                && !found.is_stale();
            if is_own { ReadState::CheckOwn(found) } else { ReadState::Check(found) }
        }
        // Concurrent readers share a stored copy instead of a loan.
        FlightOutcome::Found(found) if found.is_lent() => {
            engine.store.keep_next_read(request.key);
            ReadState::Join
        }
        FlightOutcome::Found(found) => {
            let facts = engine.gate.collect_facts_for(request, found.head());
            // On a node that is cut off, the origin may have confirmed an older copy for one client alone.
            let is_new = found.head().freshness.response_time_ms >= joined_ms;
            share_flight_result(found, waited && (trusts_copies || is_new), facts)
        }
        FlightOutcome::Failed(error) => return Err(error),
        FlightOutcome::Personal if request.user().is_none() => ReadState::Join,
        FlightOutcome::Error | FlightOutcome::Personal => ReadState::Unshared,
        FlightOutcome::Pass => ReadState::Validate(None),
    })
}

/// Runs a client's flight in a task. The receiver gets the response if it cannot be stored.
/// Also returns [`FlightJob::has_origin_answered`].
fn start_job(
    engine: &Arc<Engine>,
    request: &Attempt,
    flight: Flight,
    owner_reply: OwnerReply,
    is_first: bool,
) -> (oneshot::Receiver<LookupResult>, Arc<AtomicBool>) {
    let mut job = FlightJob::new(engine, request.clone(), flight);
    *job.pending_response() = request.take_response();
    job.may_end_stale = is_first && job.pending_response().is_none();
    job.owner_reply = owner_reply;
    let response = job.begin_serving();
    let has_origin_answered = Arc::clone(&job.has_origin_answered);
    job.spawn("flight");
    (response, has_origin_answered)
}

/// Whether a `HEAD` joins or starts a flight, instead of going to the origin.
async fn should_join_for_head(engine: &Arc<Engine>, request: &Attempt, is_first: bool) -> bool {
    (request.policy.fills_for_head && request.user().is_none())
        || engine.flights.has(&request.key)
        || engine.store.get_uncounted(&request.key).await.is_some()
        || on_heap(|| peers_answer_head(engine, request, is_first)).await
}

/// Whether another node has an object that is worth pulling for a `HEAD`: a small fresh one, or
/// one that could answer in an outage.
async fn peers_answer_head(engine: &Arc<Engine>, request: &Attempt, is_first: bool) -> bool {
    let seeks_stale = is_first
        && request.site.ttl.stale_if_error_s.is_some_and(|seconds| seconds > 0)
        && request.avoid.is_none()
        && request.may_fill()
        && !(request.policy.digest.is_some() && request.site.origin_authorizes());
    if engine.owners.relay(request.key).await.is_some() {
        return true;
    }
    engine.search.find_holders(&request.site, request.key).await.is_some_and(|(head, ..)| {
        seeks_stale
            || (head.length <= SMALL_OBJECT_BYTES_MAX && clock::unix_ms() < head.fresh_until_ms)
    })
}

/// Whether the origin has just confirmed another version to this client than that of a copy.
/// This node's own fills do not count: a second flight would fill under the same lease.
fn is_outdated_copy(engine: &Arc<Engine>, found: &FoundObject, request: &Attempt) -> bool {
    !matches!(found.tier, ResponseSource::Origin)
        && request.origin_confirmed_other_version(found.head())
        && engine.gate.selects(found.head(), request)
}
