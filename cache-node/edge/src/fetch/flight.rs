//! One flight per key and node: the first request starts it, the others wait for its outcome.
//! A flight is a task of its own, so that it outlives the client that started it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_proto::ObjectKey;
use tokio::sync::watch;

use super::found::Found;
use super::types::{FetchError, FetchRequest};
use crate::clock;
use crate::locks::Locks;
use crate::metrics::Tier;
use crate::transfer::{End, Live};

/// How long a flight waits for the one before it to give back its lease.
const RELEASE_WAIT: Duration = Duration::from_secs(1);

/// The outcome of a flight.
#[derive(Clone)]
pub(super) enum Outcome {
    /// The flight is still under way.
    Pending,
    /// An object, stored or growing.
    Found(Found),
    /// The origin's response may not be stored: every request goes to the origin itself.
    Pass,
    /// The origin answered with an error that may not be stored. The next response may be shared.
    Error,
    /// The response was for one user. Requests without cookies and credentials start another flight.
    Personal,
    /// The flight ended without an answer: start another.
    Again,
    /// A stale object of another node is in the store now: look there again.
    Kept,
    /// No response.
    Failed(FetchError),
}

/// Waits until a flight has an outcome.
pub(super) async fn landed(flight: &mut watch::Receiver<Outcome>) -> Outcome {
    let landed = flight.wait_for(|outcome| !matches!(outcome, Outcome::Pending)).await;
    landed.map_or(Outcome::Again, |outcome| outcome.clone())
}

/// The flights of this node.
#[derive(Default)]
pub(super) struct Flights {
    by_key: Mutex<HashMap<ObjectKey, Joinable>>,
    growing: Mutex<HashMap<ObjectKey, (Weak<Live>, Tier)>>,
    /// Flights that have landed without an object, and may still hold the key's lease.
    releasing: Mutex<HashMap<ObjectKey, watch::Receiver<Outcome>>>,
    /// Let one flight per key at a time validate. Requests that arrive meanwhile wait, and share the next
    /// turn.
    pub(super) turns: Locks<ObjectKey>,
}

struct Joinable {
    outcome: watch::Sender<Outcome>,
    /// The flight follows an answer of the tier: only requests that may rely on that answer join it.
    decided: bool,
    /// The flight does not ask the origin.
    only_looks: bool,
    /// The flight takes a copy, so its own request has no client's headers.
    is_copy: bool,
    /// The request of the latest client that reads this copy.
    reader_request: Option<Box<FetchRequest>>,
    started: Instant,
}

/// The right to set a flight's outcome; dropping it ends the flight.
pub(super) struct Flight {
    flights: Arc<Flights>,
    key: ObjectKey,
    outcome: watch::Sender<Outcome>,
}

impl Flights {
    /// Joins the key's flight; the first caller gets the flight to run. A caller that does not trust
    /// the tier's answers (`trusts`) does not join a flight that follows one, and starts another.
    pub(super) fn join(
        self: &Arc<Self>,
        key: ObjectKey,
        trusts: bool,
    ) -> (watch::Receiver<Outcome>, Option<Flight>) {
        let mut by_key = self.by_key.lock();
        if let Some(flight) = by_key.get(&key).filter(|flight| trusts || !flight.decided) {
            return (flight.outcome.subscribe(), None);
        }
        let (outcome, receiver) = watch::channel(Outcome::Pending);
        by_key.insert(
            key,
            Joinable {
                outcome: outcome.clone(),
                decided: false,
                only_looks: false,
                is_copy: false,
                reader_request: None,
                started: clock::monotonic(),
            },
        );
        (receiver, Some(Flight { flights: self.clone(), key, outcome }))
    }

    /// Later requests start a flight of their own, unless another has begun since.
    pub(super) fn abandon(&self, key: &ObjectKey, outcome: &watch::Receiver<Outcome>) {
        let mut by_key = self.by_key.lock();
        if by_key.get(key).is_some_and(|known| known.outcome.subscribe().same_channel(outcome)) {
            by_key.remove(key);
        }
    }

    /// Whether the key has a flight that does not ask the origin.
    pub(super) fn only_looks(&self, key: &ObjectKey) -> bool {
        self.by_key.lock().get(key).is_some_and(|flight| flight.only_looks)
    }

    /// Gives a client's request to the flight of its key, if that flight takes a copy.
    pub(super) fn lend_request(&self, request: &FetchRequest) {
        let mut by_key = self.by_key.lock();
        if let Some(flight) = by_key.get_mut(&request.key).filter(|flight| flight.is_copy) {
            flight.reader_request = Some(Box::new(request.clone().for_nobody()));
        }
    }

    /// How long the key's flight has run.
    pub(super) fn age(&self, key: &ObjectKey) -> Duration {
        self.by_key.lock().get(key).map_or(Duration::ZERO, |flight| clock::since(flight.started))
    }

    /// Whether the key has a flight.
    pub(super) fn has(&self, key: &ObjectKey) -> bool {
        self.by_key.lock().contains_key(key)
    }

    /// The key's object that is being fetched here, and where it comes from.
    pub(super) fn growing(&self, key: &ObjectKey) -> Option<(Arc<Live>, Tier)> {
        let growing = self.growing.lock();
        let (live, tier) = growing.get(key)?;
        let live = live.upgrade()?;
        let failed = matches!(live.end(), Some(End::Failed(_)));
        (!failed && live.has_start()).then_some((live, *tier))
    }
}

impl Flight {
    /// Sets the outcome, for all requests that wait.
    pub(super) fn set(&self, outcome: Outcome) {
        self.outcome.send_replace(outcome);
    }

    /// Returns a function that counts the requests on this node that wait for the outcome.
    pub(super) fn waiter_count(&self) -> impl Fn() -> usize + Send + Sync + use<> {
        let outcome = self.outcome.clone();
        move || outcome.receiver_count()
    }

    /// Whether requests get a growing object.
    pub(super) fn shows_growing(&self) -> bool {
        matches!(&*self.outcome.borrow(), Outcome::Found(found) if found.growing().is_some())
    }

    /// Later requests start a flight of their own.
    pub(super) fn land(&self) {
        let mut by_key = self.flights.by_key.lock();
        if by_key.get(&self.key).is_some_and(|known| known.outcome.same_channel(&self.outcome)) {
            by_key.remove(&self.key);
        }
    }

    /// Lands without an object. Later flights wait for the end of this one before they ask for the lease.
    pub(super) fn land_unfilled(&self) {
        self.flights.releasing.lock().insert(self.key, self.outcome.subscribe());
        self.land();
    }

    /// Waits until the flight before this one has given back the key's lease. The key's home would hand
    /// the same lease to this flight, and its release would then let a second node fill.
    pub(super) async fn wait_for_release(&self) {
        let before = self.flights.releasing.lock().get(&self.key).cloned();
        if let Some(mut before) = before {
            let _ = tokio::time::timeout(RELEASE_WAIT, before.wait_for(|_| false)).await;
        }
    }

    /// From here on the flight follows an answer of the tier.
    pub(super) fn decided(&self) {
        self.note(|known| known.decided = true);
    }

    /// The flight does not ask the origin.
    pub(super) fn only_looks(&self) {
        self.note(|known| known.only_looks = true);
    }

    /// Lets clients lend their requests to this flight.
    pub(super) fn mark_as_copy(&self) {
        self.note(|known| known.is_copy = true);
    }

    /// Takes the latest request that a client has lent to this flight.
    pub(super) fn take_reader_request(&self) -> Option<Box<FetchRequest>> {
        let mut request = None;
        self.note(|known| request = known.reader_request.take());
        request
    }

    fn note(&self, note: impl FnOnce(&mut Joinable)) {
        let mut by_key = self.flights.by_key.lock();
        let own = by_key.get_mut(&self.key);
        if let Some(known) = own.filter(|known| known.outcome.same_channel(&self.outcome)) {
            note(known);
        }
    }

    /// Lets other flights find the growing object until this flight ends.
    pub(super) fn grows(&self, live: &Arc<Live>, tier: Tier) {
        self.flights.growing.lock().insert(self.key, (Arc::downgrade(live), tier));
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        self.land();
        if let Entry::Occupied(releasing) = self.flights.releasing.lock().entry(self.key)
            && releasing.get().same_channel(&self.outcome.subscribe())
        {
            releasing.remove();
        }
        if let Outcome::Found(found) = &*self.outcome.borrow()
            && let Some(live) = found.growing()
        {
            let mut growing = self.flights.growing.lock();
            if growing.get(&self.key).is_some_and(|(known, _)| known.as_ptr() == Arc::as_ptr(live))
            {
                growing.remove(&self.key);
            }
        }
        self.outcome.send_if_modified(|outcome| {
            let pending = matches!(outcome, Outcome::Pending);
            if pending {
                *outcome = Outcome::Again;
            }
            pending
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_flies_and_the_others_wait() {
        let flights = Arc::new(Flights::default());
        let key = ObjectKey::new([1; 32]);
        let (_, flight) = flights.join(key, true);
        let (mut waiting, none) = flights.join(key, true);
        assert!(none.is_none());
        flight.unwrap().set(Outcome::Pass);
        assert!(waiting.wait_for(|o| matches!(o, Outcome::Pass)).await.is_ok());
        assert!(flights.join(key, true).1.is_some(), "a landed flight is forgotten");
    }

    #[tokio::test]
    async fn who_does_not_trust_the_tiers_word_flies_alone() {
        let flights = Arc::new(Flights::default());
        let key = ObjectKey::new([3; 32]);
        let (_, first) = flights.join(key, true);
        let first = first.unwrap();
        assert!(flights.join(key, false).1.is_none(), "nothing is decided yet");
        first.decided();
        assert!(flights.join(key, true).1.is_none());
        let (mut waiting, second) = flights.join(key, false);
        let second = second.unwrap();
        drop(first);
        assert!(flights.join(key, false).1.is_none(), "the end of the first is not the second's");
        second.set(Outcome::Pass);
        assert!(waiting.wait_for(|o| matches!(o, Outcome::Pass)).await.is_ok());
    }

    #[tokio::test]
    async fn a_flight_waits_until_the_one_before_it_has_given_back_the_lease() {
        let flights = Arc::new(Flights::default());
        let key = ObjectKey::new([5; 32]);
        let first = flights.join(key, true).1.unwrap();
        first.land_unfilled();
        let second = flights.join(key, true).1.unwrap();
        let mut waits = Box::pin(second.wait_for_release());
        first.set(Outcome::Personal);
        assert!(futures::poll!(&mut waits).is_pending());
        drop(first);
        assert!(futures::poll!(&mut waits).is_ready());
        assert!(flights.releasing.lock().is_empty());
    }

    #[tokio::test]
    async fn turns_are_taken_one_after_the_other_and_forgotten() {
        let flights = Arc::new(Flights::default());
        let key = ObjectKey::new([4; 32]);
        let first = flights.turns.lock_for(key).lock_owned().await;
        let mut second = Box::pin(flights.turns.lock_for(key).lock_owned());
        assert!(futures::poll!(&mut second).is_pending());
        drop(first);
        drop(second.await);
        assert_eq!(flights.turns.count(), 0);
    }

    #[tokio::test]
    async fn an_abandoned_flight_sends_its_waiters_on() {
        let flights = Arc::new(Flights::default());
        let (mut waiting, flight) = flights.join(ObjectKey::new([2; 32]), true);
        drop(flight);
        assert!(waiting.wait_for(|o| matches!(o, Outcome::Again)).await.is_ok());
    }
}
