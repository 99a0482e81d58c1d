//! The state of one flight, and the operations that all sources share. `flight_steps.rs` runs
//! its steps.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::membership::Member;
use shoal_base::memory::{MemoryShare, MemoryUse, sizes};
use shoal_base::metrics::{ResponseSource, StaleReason};
use shoal_http::caching::changed_site::SiteVerdict;
use shoal_http::caching::parts;
use shoal_http::rewrite::links;
use shoal_message::OriginError;
use shoal_proto::{ObjectHead, ObjectKey};
use shoal_store::StoredObject;
use shoal_swarm::{CopyRequest, FillEntry, Live, SmallObject};
use shoal_tier::directory::{AcquireHints, FenceVerdict, GrantedLease};
use tokio::sync::{OwnedMutexGuard, oneshot};

use super::end::FlightEnd;
use super::flight::{Flight, FlightOutcome};
use super::holders::{ObjectHolders, RemoteFill};
use crate::engine::Engine;
use crate::gate::commit::{CommitError, NewObject};
use crate::gate::verdict::{CopyFacts, CopyVerdict};
use crate::request::attempt::Attempt;
use crate::request::classified::ClassifiedResponse;
use crate::request::credentials::hash_waiting_user;
use crate::request::error::{FetchError, Result};
use crate::request::want::Lookup;
use crate::response::found::{FoundObject, LookupResult};
use crate::sources::fill_body::BodyEnd;

/// The next step of a flight.
#[must_use]
pub(crate) enum FlightStep {
    /// Find out which node holds or is filling the object.
    Locate,
    /// Take a copy that another node requested.
    Copy(Box<CopyRequest>),
    /// Pull the object from nodes that have it.
    Pull(Box<ObjectHolders>),
    /// Follow the fill that runs on another node.
    Follow(Box<RemoteFill>),
    /// Fetch it from its origin, under a lease if the key's home gave one.
    Fill(Option<GrantedLease>),
    /// Fetch the rest from the origin for the current readers, because the disk rejects writes.
    FetchRest(Arc<Live>),
    /// Store and publish an object whose body from the origin has ended at this offset, or failed.
    Store(Arc<Live>, BodyEnd),
    /// Find another source: this one could not help.
    NextSource,
    /// End the flight.
    End(Box<FlightEnd>),
}

impl FlightEnd {
    pub(crate) fn into_step(self) -> FlightStep {
        FlightStep::End(Box::new(self))
    }
}

/// On whose behalf a flight fetches.
pub(crate) enum FlightPurpose {
    /// The client that started it. A response that may not be stored is sent to it.
    Client(oneshot::Sender<LookupResult>),
    /// The store: a background validation or a part of a response, for which no client waits.
    Store,
    /// Another node, which asked this one to take a copy.
    Copy(Box<CopyRequest>),
}

/// What the key's owner has.
#[derive(Default)]
pub(crate) enum OwnerReply {
    /// It was not asked, or has not answered.
    #[default]
    Unknown,
    Missing,
    Object(SmallObject),
}

/// A running flight, with the state that its sources share.
pub(crate) struct FlightJob {
    /// The entry through which other nodes follow this fill.
    pub(crate) entry: FillEntry,
    pub(crate) engine: Arc<Engine>,
    pub(crate) request: Attempt,
    pub(crate) flight: Flight,
    pub(crate) purpose: FlightPurpose,
    /// The key is that of a response, not that of a compressed copy or of a pin's snapshot.
    pub(crate) reads_response: bool,
    /// A stored object that may be validated, or served when the origin fails.
    pub(crate) stale: Option<Arc<StoredObject>>,
    /// The growing object, once others may read it.
    pub(crate) live: Option<Arc<Live>>,
    /// What the key's home should consider when it names a source.
    pub(crate) known: AcquireHints,
    /// The position up to which the index has checked the holders' object.
    pub(crate) checked_position: u64,
    /// This node is cut off, so the flight asks the origin to confirm any copy that it finds.
    pub(crate) must_confirm: bool,
    /// The flight may end with another node's stale copy. Only a request's first flight for a key may, so
    /// that no request goes in circles.
    pub(crate) may_end_stale: bool,
    /// The head of another node's copy that the flight serves within `stale-while-revalidate`.
    pub(crate) served_stale: Option<Arc<ObjectHead>>,
    /// Nodes that hold the stale copy which the flight has adopted.
    pub(crate) stale_holders: Vec<Member>,
    /// The owner's reply, if the request has asked for it before this job began.
    pub(crate) owner_reply: OwnerReply,
    /// The flight followed a fill without a client, and a client has since begun to read the
    /// object.
    pub(crate) gained_reader: bool,
    /// Tells the request that started the flight that the origin has answered it without a failure.
    pub(crate) has_origin_answered: Arc<AtomicBool>,
    /// When the flight began, in Unix milliseconds.
    pub(crate) started_ms: u64,
    /// The right to fill, while this node fills.
    pub(crate) lease: Option<GrantedLease>,
    /// The origin's response, if the origin was contacted before it was clear which node fills.
    /// Never locked: the mutex only makes the job `Sync`, which a streaming body is not.
    response: Mutex<Option<ClassifiedResponse>>,
    /// The key's validation lock, held from before the origin request until its result is visible.
    pub(crate) validation_lock: Option<OwnedMutexGuard<()>>,
    /// The memory for the chunks that it receives from other nodes.
    pub(crate) peer_share: Mutex<Option<MemoryShare>>,
    _share: MemoryShare,
}

impl FlightJob {
    pub(crate) fn new(engine: &Arc<Engine>, request: Attempt, flight: Flight) -> Self {
        let budget = engine.store.memory_budget();
        Self {
            _share: budget.charge_site(
                MemoryUse::Fetches,
                request.site.name(),
                sizes::FLIGHT_BYTES,
            ),
            peer_share: Mutex::new(None),
            entry: engine.fills.expect(request.key),
            engine: Arc::clone(engine),
            known: AcquireHints { stale: request.avoid, ..AcquireHints::default() },
            request,
            flight,
            purpose: FlightPurpose::Store,
            reads_response: false,
            stale: None,
            live: None,
            checked_position: 0,
            must_confirm: false,
            may_end_stale: false,
            served_stale: None,
            stale_holders: Vec::new(),
            owner_reply: OwnerReply::Unknown,
            gained_reader: false,
            has_origin_answered: Arc::default(),
            started_ms: clock::unix_ms(),
            lease: None,
            response: Mutex::new(None),
            validation_lock: None,
        }
    }

    pub(crate) fn key(&self) -> ObjectKey {
        self.request.key
    }

    /// The origin's response, if one has already been received.
    pub(crate) fn pending_response(&mut self) -> &mut Option<ClassifiedResponse> {
        self.response.get_mut()
    }

    /// Marks the flight as serving a client. The returned receiver gets the response if it cannot
    /// be stored.
    pub(crate) fn begin_serving(&mut self) -> oneshot::Receiver<LookupResult> {
        let (client, response) = oneshot::channel();
        self.purpose = FlightPurpose::Client(client);
        response
    }

    /// Sends a response to the client that started the flight; drops it if the client is gone.
    pub(crate) fn send_to_client(&mut self, response: LookupResult) {
        match std::mem::replace(&mut self.purpose, FlightPurpose::Store) {
            FlightPurpose::Client(client) => drop(client.send(response)),
            other => self.purpose = other,
        }
    }

    /// Whether a client started the flight.
    pub(crate) fn serves_client(&self) -> bool {
        matches!(self.purpose, FlightPurpose::Client(_))
    }

    /// Tells waiting requests for which user this flight awaits a response, and returns that hash.
    pub(crate) fn announce_user(&self) -> u64 {
        let may_be_private = self.serves_client() && self.live.is_none() && self.stale.is_none();
        let user = if may_be_private { hash_waiting_user(&self.engine, &self.request) } else { 0 };
        self.entry.set_user(user);
        user
    }

    /// Evaluates an object against the site's current settings. A copy is accepted unchecked,
    /// because its request may lack the URL that selects the settings.
    pub(crate) fn apply_site(&self, head: &ObjectHead) -> SiteVerdict {
        if self.reads_response && !matches!(self.purpose, FlightPurpose::Copy(_)) {
            return self.request.apply_site(head);
        }
        SiteVerdict::Usable(head.freshness)
    }

    /// Judges a copy for all requests of the flight. Another variant only leads them to their own key,
    /// so the site's lifetimes do not apply to it.
    pub(crate) fn judge(&self, head: &ObjectHead) -> CopyVerdict {
        let mut site = self.apply_site(head);
        if site != SiteVerdict::Unusable && !self.selects(head) {
            site = SiteVerdict::Usable(head.freshness);
        }
        CopyFacts { site, ..self.engine.gate.collect_facts_for(&self.request, head) }.judge_now()
    }

    /// The object, if another flight has stored it since the request looked in the store.
    pub(crate) async fn find_arrived_object(&mut self) -> Option<FoundObject> {
        let found = self.engine.store.get(&self.key()).await?;
        if self.request.avoid == Some(found.manifest_id())
            || self.engine.chunk_locks.should_skip(&self.request, &found)
        {
            return None;
        }
        let head = found.manifest().head();
        if self.apply_site(head) == SiteVerdict::Unusable {
            self.known.stale = Some(found.manifest_id());
            return None;
        }
        if self.judge(head) == CopyVerdict::Serve {
            return Some(FoundObject::stored(found, Lookup::Hit));
        }
        self.adopt_as_stale(found);
        None
    }

    /// Sets an object that cannot be served yet as the stale copy that the flight validates.
    pub(crate) fn adopt_as_stale(&mut self, object: Arc<StoredObject>) {
        let head = object.manifest().head();
        // Another variant's validator says nothing about this one.
        if self.engine.directory.verdict(head) != FenceVerdict::Gone && self.selects(head) {
            self.known.stale = Some(object.manifest_id());
            self.stale = Some(object);
        }
    }

    /// Creates the error for an unreachable origin.
    pub(crate) fn unreachable(&self, reason: String) -> FetchError {
        OriginError::Unreachable { origin: self.request.site.origin(), reason }.into()
    }

    /// The lookup result for an object that is being fetched.
    pub(crate) fn lookup(&self) -> Lookup {
        if self.served_stale.is_some() {
            return Lookup::Stale(StaleReason::Revalidating);
        }
        if self.stale.is_some() { Lookup::Replaced } else { Lookup::Miss }
    }

    /// Lets clients read the growing object from now on.
    pub(crate) fn expose_to_readers(&mut self, live: Arc<Live>, tier: ResponseSource) {
        self.expose_as(live, tier, self.lookup());
    }

    /// Like [`Self::expose_to_readers`], for an object that may be stale.
    pub(crate) fn expose_as(&mut self, live: Arc<Live>, tier: ResponseSource, lookup: Lookup) {
        self.live = Some(live.clone());
        self.flight.register_growing(&live, tier);
        self.flight.set(FlightOutcome::Found(FoundObject::growing_from(tier, live, lookup)));
        self.validation_lock = None;
    }

    /// Commits a growing object of `length` bytes, and tells its readers and followers the result.
    pub(crate) async fn commit_grown(
        &self,
        live: &Live,
        length: u64,
        checked_position: u64,
    ) -> Result<Arc<StoredObject>, CommitError> {
        if self.may_store_late(live) {
            live.allow_late_finish();
        }
        let committed =
            self.engine.gate.commit(NewObject::Grown(live, length), checked_position).await;
        match &committed {
            Ok(stored) => {
                self.engine.fills.record_grown(self.key(), live.growth(), stored.object_id())
            }
            Err(error @ CommitError::NotAdmitted) => live.fail(error.to_string()),
            Err(CommitError::Store(_)) => {}
        }
        committed
    }

    /// Whether a complete object may wait for a batch of the store. That saves CPU time on a busy
    /// node, and delays no response that ends with its announced length. Followers, parts,
    /// outlines and rewritten documents wait for the store, and a stale object would be served
    /// meanwhile.
    fn may_store_late(&self, live: &Live) -> bool {
        let head: &ObjectHead = live.head();
        self.engine.directory.is_busy()
            && self.serves_client()
            && self.flight.has_growing_outcome()
            && self.stale.is_none()
            && self.request.part().is_none()
            && live.followers() == 0
            && head.length.is_some()
            && parts::total(head).is_none()
            && !links::is_document(&self.request.site, head.status, head)
    }

    /// Whether the flight's request selects the object: only then may the rest of it be requested from
    /// the origin.
    pub(crate) fn selects(&self, head: &ObjectHead) -> bool {
        self.engine.gate.selects(head, &self.request)
    }

    /// Whether this flight's client would not get the object: the origin has replaced it, or the
    /// site has changed.
    pub(crate) fn is_outdated(&self, head: &ObjectHead) -> bool {
        let is_replaced = self.selects(head) && self.request.origin_confirmed_other_version(head);
        self.live.is_none() && (is_replaced || self.apply_site(head) == SiteVerdict::Unusable)
    }
}
