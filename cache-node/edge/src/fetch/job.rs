//! The state of one flight, and what all sources do with it. [`super::read`] runs its steps.

use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use shoal_proto::{LeaseId, NodeId, ObjectKey};
use tokio::sync::{OwnedMutexGuard, oneshot, watch};

use super::Inner;
use super::flight::{Flight, Outcome, landed};
use super::found::Found;
use super::from_peers::{Filler, Holders};
use super::judgement::OriginAnswer;
use super::slow_peers::SlowHolders;
use super::types::{FetchError, FetchRequest, Lookup, OriginResponse};
use crate::clock;
use crate::directory::{Known, Lease, Verdict};
use crate::metrics::Tier;
use crate::origin::OriginError;
use crate::store::{StoreError, StoredObject};
use crate::trace;
use crate::transfer::{CopyRequest, FillEntry, Live};

/// What a flight does next.
pub(super) enum Step {
    /// Find out who has the object or fetches it.
    Locate,
    /// Take a copy that another node requested.
    Copy(Box<CopyRequest>),
    /// Pull the object from nodes that have it.
    Pull(Holders),
    /// Follow the fill that runs on another node.
    Follow(Filler),
    /// Fetch it from its origin, under a lease if the key's home gave one.
    Fill(Option<Lease>),
    /// Fetch what is missing from the origin, for those who read: the disk takes no more.
    FetchRest(Arc<Live>),
    /// Find another source: this one could not help.
    Again,
    /// The flight has its outcome.
    Landed,
}

/// Whom a flight fetches for.
pub(super) enum Purpose {
    /// The client that started it. A response that may not be stored is sent to it.
    Client(oneshot::Sender<OriginResponse>),
    /// The store: no client waits for a validation in the background, or for a part of a response.
    Store,
    /// Another node, which asked this one to take a copy.
    Copy(Box<CopyRequest>),
}

/// A flight and what it knows.
pub(super) struct Job {
    /// Where other nodes find what is filled here.
    pub(super) entry: FillEntry,
    pub(super) inner: Arc<Inner>,
    pub(super) request: FetchRequest,
    pub(super) flight: Flight,
    pub(super) purpose: Purpose,
    /// The right to fill, while this node fills.
    pub(super) lease: Option<Lease>,
    /// A stored object that may be validated, or served when the origin fails.
    pub(super) stale: Option<Arc<StoredObject>>,
    /// The growing object, once others may read it.
    pub(super) live: Option<Arc<Live>>,
    /// The object is stale: it is stored, but does not answer requests that wait.
    pub(super) hidden: bool,
    /// A client has begun to read an object that this flight followed without one.
    pub(super) gained_reader: bool,
    /// The flight begins by looking for a stale copy on other nodes.
    pub(super) seeks_stale: bool,
    /// It is pulling that copy.
    pub(super) takes_stale: bool,
    pub(super) known: Known,
    pub(super) slow_holders: SlowHolders,
    /// No super-node answers: nothing is served before the origin has confirmed it.
    pub(super) tierless: bool,
    /// The origin's answer, if the origin was asked before it was clear which node fills. Never locked:
    /// the mutex only makes the job `Sync`, which a body that streams is not.
    answer: Mutex<Option<OriginAnswer>>,
    /// The key's turn, from before the origin is asked until others can see what came of it.
    pub(super) turn: Option<OwnedMutexGuard<()>>,
    /// The range that this node has requested of its own accord.
    pub(super) requested: Option<Range<u64>>,
    /// The position up to which the index has checked the holders' object.
    pub(super) vouched: u64,
    /// When the flight began, in Unix milliseconds.
    pub(super) started_ms: u64,
    /// The first followed fill whose response was not shared, and how often this flight has met one.
    pub(super) unshared_fill: Option<(LeaseId, u32)>,
}

impl Inner {
    /// Fetches an object for the store, unless a flight for it is under way.
    pub(super) fn start_flight(self: &Arc<Self>, name: &'static str, request: FetchRequest) {
        if let (_, Some(flight)) = self.flights.join(request.key, true) {
            Job::new(self, request.in_background(), flight).spawn(name);
        }
    }
}

impl Job {
    pub(super) fn new(inner: &Arc<Inner>, request: FetchRequest, flight: Flight) -> Self {
        Self {
            entry: inner.fills.expect(request.key),
            inner: Arc::clone(inner),
            request,
            flight,
            purpose: Purpose::Store,
            lease: None,
            stale: None,
            live: None,
            hidden: false,
            gained_reader: false,
            seeks_stale: false,
            takes_stale: false,
            known: Known::default(),
            slow_holders: SlowHolders::default(),
            tierless: false,
            answer: Mutex::default(),
            turn: None,
            requested: None,
            vouched: 0,
            started_ms: clock::unix_ms(),
            unshared_fill: None,
        }
    }

    /// Runs the flight in a task of its own, so that it outlives the request that started it.
    pub(super) fn spawn(self, name: &'static str) {
        let tasks = self.inner.tasks.clone();
        // Boxed: a flight may start flights, so that its type would contain itself.
        tasks.spawn(name, trace::carried(self.run().boxed()));
    }

    /// Stores the origin's answer at hand in a task of its own. Returns the outcome, and the response for
    /// this client if it is not shared.
    pub(super) async fn store(
        mut self,
        answer: OriginAnswer,
        outcome: &mut watch::Receiver<Outcome>,
    ) -> (Outcome, Option<OriginResponse>) {
        *self.answer() = Some(answer);
        let mut own = self.begin_serving();
        self.spawn_fill();
        let outcome = landed(outcome).await;
        (outcome, own.try_recv().ok())
    }

    fn spawn_fill(mut self) {
        let tasks = self.inner.tasks.clone();
        let fill = async move {
            // Without an outcome, requests that wait start a flight of their own.
            let _ = self.fill(None).await;
        };
        tasks.spawn("flight", trace::carried(fill));
    }

    pub(super) fn key(&self) -> ObjectKey {
        self.request.key
    }

    /// The origin's answer, if it is at hand.
    pub(super) fn answer(&mut self) -> &mut Option<OriginAnswer> {
        self.answer.get_mut()
    }

    /// Makes this a flight for a client, which gets a response that may not be stored from the
    /// receiver.
    pub(super) fn begin_serving(&mut self) -> oneshot::Receiver<OriginResponse> {
        let (client, response) = oneshot::channel();
        self.purpose = Purpose::Client(client);
        response
    }

    /// Sends a response to the client that started the flight; drops it if the client is gone.
    pub(super) fn send_to_client(&mut self, response: OriginResponse) {
        match std::mem::replace(&mut self.purpose, Purpose::Store) {
            Purpose::Client(client) => drop(client.send(response)),
            other => self.purpose = other,
        }
    }

    /// Whether a client started the flight.
    pub(super) fn serves_client(&self) -> bool {
        matches!(self.purpose, Purpose::Client(_))
    }

    /// Whether another flight has stored the object since the request looked in the store.
    pub(super) async fn has_arrived_meanwhile(&mut self) -> bool {
        let Some(found) = self.inner.store.get(&self.key()).await else { return false };
        if self.request.avoid == Some(found.manifest_id()) {
            self.known.stale = self.request.avoid;
            return false;
        }
        if self.inner.may_serve(&found) {
            self.flight.set(Outcome::Found(Found::stored(found, Lookup::Hit)));
            return true;
        }
        let head = found.manifest().head();
        // Another variant's validator says nothing about this one.
        if self.inner.directory.verdict(head) != Verdict::Gone && self.selects(head) {
            self.known.stale = Some(found.manifest_id());
            self.stale = Some(found);
        }
        false
    }

    /// Ends the flight without a response; a growing object breaks off.
    pub(super) fn fail(&self, error: FetchError) -> Step {
        self.flight.land_unfilled();
        match &self.live {
            Some(live) => live.fail(error.to_string()),
            None => self.flight.set(Outcome::Failed(error)),
        }
        Step::Landed
    }

    /// The error of an origin that cannot be reached.
    pub(super) fn unreachable(&self, reason: String) -> FetchError {
        OriginError::Unreachable { origin: self.request.site.origin(), reason }.into()
    }

    /// Ends the flight when what was received cannot be continued: its readers are cut off.
    pub(super) fn break_off(&self, reason: &str) -> Step {
        self.flight.land_unfilled();
        if let Some(live) = &self.live {
            live.fail(reason);
        }
        Step::Landed
    }

    /// How an object that is fetched now was found.
    pub(super) fn lookup(&self) -> Lookup {
        if self.stale.is_some() { Lookup::Replaced } else { Lookup::Miss }
    }

    /// Lets clients read the growing object from now on.
    pub(super) fn show(&mut self, live: Arc<Live>, tier: Tier) {
        self.live = Some(live.clone());
        self.flight.grows(&live, tier);
        self.flight.set(Outcome::Found(Found::growing_from(tier, live, self.lookup())));
        self.turn = None;
    }

    /// Ends the flight with a stored object; later requests find it in the store.
    pub(super) fn land_with(&mut self, found: Found) {
        self.flight.set(Outcome::Found(found));
        self.flight.land();
        self.turn = None;
    }

    /// Completes a growing object of `length` bytes; `None` when purges keep it out of the store.
    /// `vouched` is the position up to which the index has checked it.
    pub(super) async fn store_whole(
        &self,
        live: &Live,
        length: u64,
        vouched: u64,
    ) -> Option<Result<Arc<StoredObject>, StoreError>> {
        let admission = self.inner.admit(live.head(), vouched).await;
        if live.is_storing() && admission.is_none() {
            self.break_off("it is older than the purges that this node remembers");
            return None;
        }
        let finished = live.finish(length).await;
        drop(admission);
        if let Ok(stored) = &finished {
            self.inner.fills.grown(self.key(), live.growth(), stored.object_id());
        }
        Some(finished)
    }

    /// Tries another source than these holders.
    pub(super) fn go_on_without(&mut self, holders: impl IntoIterator<Item = NodeId>) -> Step {
        for holder in holders {
            if !self.known.failed.contains(&holder) {
                self.known.failed.push(holder);
            }
        }
        Step::Again
    }
}
