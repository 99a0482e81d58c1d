//! This node's running fills and transfers by key, for other nodes. A fill is registered before its
//! lease is requested, since followers may learn of the lease before this node does.
//!
//! A key has several entries if a later request is handled while a fill is running.
//!
//! Invariant: only fills under a lease can be followed, never transfers, so that followers form no
//! cycles. Both provide chunks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::generations::Generations;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{LeaseId, ObjectId, ObjectKey};
use tokio::sync::watch;

use super::held::{HeldObject, WeakTable};
use super::live::Live;
use super::source::ChunkSource;
use super::survey::RecentSources;

/// Completed objects per generation whose growth numbers are remembered, since other nodes may still
/// use them.
const GROWN_MAX: usize = 1_024;
/// How often a request looks for the entry of a flight that is still asking the key's owner.
const ENTRY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a request waits for another user's response, which may be a private long poll.
const OTHER_USER_WAIT: Duration = Duration::from_secs(5);

/// The state of a fill.
#[derive(Clone)]
pub enum FillState {
    /// The origin has not sent a head yet.
    Pending,
    /// The object is growing.
    Live(Arc<Live>),
    /// The fill ended before the object grew, or was never started.
    Ended(Reason, String),
}

/// This node's fills.
#[derive(Default)]
pub struct Fills {
    by_key: Mutex<HashMap<ObjectKey, Vec<FillStateSender>>>,
    pub(super) growing: WeakTable<Live>,
    pub(super) held: WeakTable<HeldObject>,
    grown: Mutex<Generations<(ObjectKey, u64), ObjectId, GROWN_MAX>>,
    pub(super) remembered: RecentSources,
}

/// What other requests can learn about a fill.
struct FillProgress {
    /// Its lease, once this node has received it.
    lease: Option<LeaseId>,
    state: FillState,
    /// A hash of the user to whom the awaited response may be private; 0 if it is expected to be shared.
    user: u64,
}

type FillStateSender = watch::Sender<FillProgress>;

/// Updates the state of a key's fill; dropping this removes the entry.
pub struct FillEntry {
    fills: Arc<Fills>,
    key: ObjectKey,
    state: FillStateSender,
}

impl Fills {
    /// Registers a key whose fill may begin soon.
    pub fn expect(self: &Arc<Self>, key: ObjectKey) -> FillEntry {
        let state =
            FillStateSender::new(FillProgress { lease: None, state: FillState::Pending, user: 0 });
        self.by_key.lock().entry(key).or_default().push(state.clone());
        FillEntry { fills: self.clone(), key, state }
    }

    /// Whether this node fills the key under this lease.
    pub fn holds(&self, key: &ObjectKey, lease: LeaseId) -> bool {
        let by_key = self.by_key.lock();
        by_key.get(key).is_some_and(|all| all.iter().any(|fill| fill.borrow().lease == Some(lease)))
    }

    /// Registers a growing object, whose chunks other nodes may request.
    pub fn register_growing(&self, live: &Arc<Live>) {
        self.remembered.remember(live.head().key, live.sources().clone());
        self.growing.insert(live.head().key, live);
    }

    /// Registers the object of this node's own fill. After a purge, a new fill can get the lease of one
    /// that is still being read, and then needs another growth number.
    pub fn register_fill(&self, live: &Arc<Live>) {
        let (key, growth) = (live.head().key, live.growth());
        let is_taken = || {
            ChunkSource::find_in_use(self, &key, None, growth).is_some()
                || self.grown_object(&key, growth).is_some()
        };
        if growth != 0 && is_taken() {
            live.set_growth(draw_growth());
        }
        self.register_growing(live);
    }

    /// The growth number for a follower that arrives after the fill under `lease` has stored `object`.
    pub(super) fn choose_growth(&self, key: &ObjectKey, lease: LeaseId, object: ObjectId) -> u64 {
        match ChunkSource::find_in_use(self, key, None, lease.0) {
            None => lease.0,
            Some(ChunkSource::Stored(stored)) if stored.object_id() == object => lease.0,
            Some(_) => draw_growth(),
        }
    }

    /// The newest growing object of a key.
    pub fn growing(&self, key: &ObjectKey) -> Option<Arc<Live>> {
        self.growing.find(key, |_| true)
    }

    /// Records which object a growth number belongs to after the object was completed.
    pub fn record_grown(&self, key: ObjectKey, growth: u64, object: ObjectId) {
        if growth != 0 {
            self.grown.lock().insert((key, growth), object);
        }
    }

    /// The object that a growth number belongs to.
    pub fn grown_object(&self, key: &ObjectKey, growth: u64) -> Option<ObjectId> {
        self.grown.lock().get(&(*key, growth)).copied()
    }

    /// Returns when a request has waited long enough for a response that may be private to another user.
    /// `hash_user` is the request's own user, or 0 if it expects a shared response.
    pub async fn wait_for_other_user(&self, key: &ObjectKey, hash_user: impl Fn() -> u64) {
        loop {
            let newest = self.by_key.lock().get(key).and_then(|all| Some(all.last()?.subscribe()));
            let Some(mut fill) = newest else {
                tokio::time::sleep(ENTRY_POLL_INTERVAL).await;
                continue;
            };
            // The wait restarts when the flight goes on to another fill, which may be a guest's.
            if tokio::time::timeout(OTHER_USER_WAIT, fill.changed()).await.is_ok() {
                continue;
            }
            let other = fill.borrow().user;
            if other != 0 && ![0, other].contains(&hash_user()) {
                return;
            }
        }
    }

    /// Returns the growing object that is filled under a lease, after its head has arrived.
    ///
    /// # Errors
    /// The reason why there is none.
    pub async fn follow(
        &self,
        key: &ObjectKey,
        lease: LeaseId,
    ) -> Result<Arc<Live>, (Reason, String)> {
        let gone = || (Reason::Gone, "no such fill here".to_owned());
        let watched = {
            let by_key = self.by_key.lock();
            let all = by_key.get(key).map(Vec::as_slice).unwrap_or_default();
            // This node may not have received the lease yet.
            let under = all.iter().find(|fill| fill.borrow().lease == Some(lease));
            let expected = || all.iter().rev().find(|fill| fill.borrow().lease.is_none());
            under.or_else(expected).map(watch::Sender::subscribe)
        };
        let mut watched = watched.ok_or_else(gone)?;
        // A client that has seen the failure may be trying again, and the bytes may have a wrong digest.
        if matches!(&watched.borrow().state, FillState::Live(live) if live.has_failed()) {
            return Err(gone());
        }
        let entry = watched
            .wait_for(|fill| !matches!(fill.state, FillState::Pending))
            .await
            .map(|fill| fill.state.clone())
            .map_err(|_| gone())?;
        match entry {
            FillState::Live(live) if live.lease() == Some(lease) => Ok(live),
            FillState::Ended(reason, message) => Err((reason, message)),
            FillState::Live(_) | FillState::Pending => Err(gone()),
        }
    }
}

fn draw_growth() -> u64 {
    clock::random_u64().unwrap_or_else(|_| clock::unix_ms()).max(1)
}

impl FillEntry {
    /// Begins a fill under this lease. Followers wait for its head.
    pub fn begin(&self, lease: Option<LeaseId>) {
        self.state.send_replace(FillProgress { lease, state: FillState::Pending, user: 0 });
    }

    /// Records that the awaited response may be private to this user; 0 if it is expected to be shared.
    pub fn set_user(&self, user: u64) {
        self.state.send_modify(|fill| fill.user = user);
    }

    /// Publishes the growing object to followers.
    pub fn live(&self, live: Arc<Live>) {
        self.state.send_modify(|fill| fill.state = FillState::Live(live));
    }

    /// Reports that there is nothing to follow.
    pub fn ended(&self, reason: Reason, message: impl Into<String>) {
        self.state.send_modify(|fill| fill.state = FillState::Ended(reason, message.into()));
    }
}

impl Drop for FillEntry {
    fn drop(&mut self) {
        let mut by_key = self.fills.by_key.lock();
        let Some(all) = by_key.get_mut(&self.key) else { return };
        all.retain(|fill| !fill.same_channel(&self.state));
        if all.is_empty() {
            by_key.remove(&self.key);
        }
    }
}
