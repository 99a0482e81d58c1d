//! The state that everything in a simulated world shares: the network, the origin, the processes,
//! and what was observed.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::future::Future;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use shoal_proto::ObjectKey;
use shoal_proto::wire::v1;

use super::super::raft::simulated::{
    EntryFacts, Observer, RaftMessage, SimProcess, Transport, now_us, sleep_us, within_ms,
};
use super::super::timing::Timing;
use super::cache::SimNode;
use super::check::SafetyChecker;
use super::fills::FillChecker;
use super::history::Histories;
use super::net::{Net, delivery};
use super::node::SimSuperNode;
use super::plan::SimPlan;
use super::planted::PlantedBug;
use super::rng::SimRng;
use super::sites::ReceivedSites;
use crate::fences::FenceSubject;

/// Upper bound of the key numbers, exclusive.
const KEYS_MAX: u8 = 16;
/// The first id of a node. Super-nodes have lower ids.
pub(super) const FIRST_NODE_ID: u64 = 100;
/// How many events are kept as text for a report.
const EVENTS_KEPT: usize = 60;
/// Wall clocks begin here, in Unix milliseconds.
const EPOCH_MS: u64 = 1_800_000_000_000;

/// The tier's timing. The durations are shorter than in production, so that more happens, but keep
/// their relative order.
pub(super) const TIMING: Timing =
    Timing { session_lease_ms: 3_000, heartbeat_ms: 250, fill_lease_ms: 4_000 };

/// The clocks of a process: the monotonic one is a little fast or slow, the wall clock jumps.
pub(super) struct SimClock {
    ppm: i64,
    offset_ms: AtomicI64,
}

impl SimClock {
    pub(super) fn new(ppm: i64) -> Self {
        Self { ppm, offset_ms: AtomicI64::new(0) }
    }

    /// Monotonic milliseconds.
    pub(super) fn mono_ms(&self) -> u64 {
        let us = i128::from(now_us());
        u64::try_from((us + us * i128::from(self.ppm) / 1_000_000) / 1_000).unwrap_or(0)
    }

    /// Unix milliseconds.
    pub(super) fn wall_ms(&self) -> u64 {
        (EPOCH_MS + now_us() / 1_000).saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    /// Moves the wall clock by `ms`.
    pub(super) fn jump(&self, ms: i64) {
        self.offset_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Waits by this clock.
    pub(super) async fn sleep(&self, ms: u64) {
        let us = i128::from(ms) * 1_000;
        let us = us - us * i128::from(self.ppm) / 1_000_000;
        sleep_us(u64::try_from(us).unwrap_or(0)).await;
    }
}

/// The history as a hash, and its last events as text.
pub(super) struct EventTrace {
    hasher: blake3::Hasher,
    line: String,
    pub(super) kept: std::collections::VecDeque<String>,
    pub(super) follow: bool,
    pub(super) events: u64,
}

/// A running process and the member in it; `None` if it is not running.
type RunningSimMember<P> = Option<(SimProcess, Arc<P>)>;

/// A simulated world.
pub(super) struct SimWorld {
    pub(super) plan: SimPlan,
    pub(super) planted: Option<PlantedBug>,
    pub(super) net: Net,
    pub(super) check: Arc<SafetyChecker>,
    pub(super) fills: FillChecker,
    pub(super) histories: Histories,
    pub(super) sites: ReceivedSites,
    pub(super) rng: SimRng,
    pub(super) restore: Mutex<super::restores::RestoreStage>,
    supers: Mutex<BTreeMap<u64, Arc<SimSuperNode>>>,
    caches: Mutex<BTreeMap<u64, Arc<SimNode>>>,
    /// The version of each key that the origin has now.
    origin: Mutex<BTreeMap<u8, u64>>,
    trace: Mutex<EventTrace>,
    numbers: Mutex<u64>,
}

impl SimWorld {
    pub(super) fn new(plan: SimPlan, planted: Option<PlantedBug>, follow: bool) -> Arc<Self> {
        let rng = SimRng::new(plan.seed);
        let hasher = blake3::Hasher::new();
        let (line, kept) = Default::default();
        Arc::new(Self {
            net: Net::new(rng.fork("net", 0)),
            plan,
            planted,
            check: Arc::default(),
            fills: FillChecker::default(),
            histories: Histories::default(),
            sites: ReceivedSites::default(),
            rng,
            restore: Mutex::default(),
            supers: Mutex::default(),
            caches: Mutex::default(),
            origin: Mutex::default(),
            trace: Mutex::new(EventTrace { hasher, line, kept, follow, events: 0 }),
            numbers: Mutex::default(),
        })
    }

    /// Whether this bug is planted.
    pub(super) fn is_planted(&self, planted: PlantedBug) -> bool {
        self.planted == Some(planted)
    }

    /// Returns a unique number.
    pub(super) fn next_number(&self) -> u64 {
        let mut numbers = self.numbers.lock();
        *numbers += 1;
        *numbers
    }

    /// Adds an event to the trace.
    pub(super) fn trace_event(&self, event: std::fmt::Arguments<'_>) {
        let mut trace = self.trace.lock();
        let trace = &mut *trace;
        trace.events += 1;
        trace.line.clear();
        let at = now_us();
        // Writing to a string cannot fail.
        let _ = write!(trace.line, "{:>4}.{:06} {event}", at / 1_000_000, at % 1_000_000);
        trace.hasher.update(trace.line.as_bytes());
        if trace.follow {
            let _ = std::io::Write::write_all(
                &mut std::io::stderr(),
                format!("{}\n", trace.line).as_bytes(),
            );
        }
        if trace.kept.len() == EVENTS_KEPT {
            trace.kept.pop_front();
        }
        trace.kept.push_back(trace.line.clone());
    }

    /// Returns the hash of the trace, the number of events, and the last ones.
    pub(super) fn trace_summary(&self) -> (String, u64, Vec<String>) {
        let trace = self.trace.lock();
        let digest = trace.hasher.finalize().to_hex().to_string();
        (digest, trace.events, trace.kept.iter().cloned().collect())
    }

    /// Returns a running super-node.
    pub(super) fn super_node(&self, id: u64) -> Option<Arc<SimSuperNode>> {
        self.supers.lock().get(&id).cloned()
    }

    /// Returns all running super-nodes.
    pub(super) fn super_nodes(&self) -> Vec<Arc<SimSuperNode>> {
        self.supers.lock().values().cloned().collect()
    }

    /// Sets or removes a running super-node.
    pub(super) fn set_super(&self, id: u64, node: Option<Arc<SimSuperNode>>) {
        let mut supers = self.supers.lock();
        match node {
            Some(node) => drop(supers.insert(id, node)),
            None => drop(supers.remove(&id)),
        }
    }

    /// Returns a node.
    pub(super) fn cache(&self, id: u64) -> Option<Arc<SimNode>> {
        self.caches.lock().get(&id).cloned()
    }

    /// Returns all nodes.
    pub(super) fn caches(&self) -> Vec<Arc<SimNode>> {
        self.caches.lock().values().cloned().collect()
    }

    /// Adds a node.
    pub(super) fn add_cache(&self, cache: Arc<SimNode>) {
        self.caches.lock().insert(cache.id, cache);
    }

    /// Removes a node whose process has ended.
    pub(super) fn remove_cache(&self, id: u64) {
        self.caches.lock().remove(&id);
    }

    /// Ends all processes.
    pub(super) fn end(&self) {
        for node in self.super_nodes() {
            node.process.kill();
        }
        for cache in self.caches() {
            cache.process().kill();
        }
        self.supers.lock().clear();
        self.caches.lock().clear();
    }

    /// The version of a key that the origin has now.
    pub(super) fn version(&self, key: u8) -> u64 {
        self.origin.lock().get(&key).copied().unwrap_or(1)
    }

    /// Creates a new version at the origin.
    pub(super) fn publish_at_origin(&self, key: u8) -> u64 {
        let mut origin = self.origin.lock();
        let version = origin.entry(key).or_insert(1);
        *version += 1;
        *version
    }

    /// Calls a super-node.
    pub(super) async fn call_super_node<A, F, Fut>(
        self: &Arc<Self>,
        route: (u64, u64),
        ms: u64,
        ask: F,
    ) -> Option<A>
    where
        A: Send + 'static,
        F: Fn(Arc<SimSuperNode>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = Option<A>> + Send + 'static,
    {
        let find = |world: &Self, id| world.super_node(id).map(|node| (node.process.clone(), node));
        self.call(route, ms, find, ask).await
    }

    /// Calls a node.
    pub(super) async fn call_node<A, F, Fut>(
        self: &Arc<Self>,
        route: (u64, u64),
        ms: u64,
        ask: F,
    ) -> Option<A>
    where
        A: Send + 'static,
        F: Fn(Arc<SimNode>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = Option<A>> + Send + 'static,
    {
        let find = |world: &Self, id| world.cache(id).map(|cache| (cache.process(), cache));
        self.call(route, ms, find, ask).await
    }

    async fn call<P, A, Fut>(
        self: &Arc<Self>,
        route: (u64, u64),
        ms: u64,
        find: fn(&Self, u64) -> RunningSimMember<P>,
        ask: impl Fn(Arc<P>) -> Fut + Clone + Send + 'static,
    ) -> Option<A>
    where
        P: Send + Sync + 'static,
        A: Send + 'static,
        Fut: Future<Output = Option<A>> + Send + 'static,
    {
        let world = Arc::downgrade(self);
        let arrive = move || {
            let (life, process) = find(&*world.upgrade()?, route.1)?;
            if life.is_dead() { None } else { delivery(life, ask(process)) }
        };
        self.net.call(route.0, route.1, ms, false, arrive).await
    }
}

/// The `ObjectKey` of a key number.
pub(super) fn object_key(key: u8) -> ObjectKey {
    ObjectKey::new(*blake3::hash(&[key]).as_bytes())
}

/// The inverse of [`object_key`].
pub(super) fn number_of(key: &ObjectKey) -> u8 {
    (0..KEYS_MAX).find(|number| object_key(*number) == *key).unwrap_or(u8::MAX)
}

/// Calls `with` on the properties that fences match, for an object whose fill began at
/// `fence_position`.
pub(super) fn with_subject<T>(
    key: u8,
    fence_position: u64,
    with: impl FnOnce(&FenceSubject<'_>) -> T,
) -> T {
    with(&FenceSubject {
        key: &object_key(key),
        site: site(key),
        labels: &labels(key),
        every_tag: false,
        fence_position,
    })
}

/// A key's site.
pub(super) fn site(key: u8) -> &'static str {
    if key.is_multiple_of(2) { "even" } else { "odd" }
}

/// The labels of a key's path and of its tag.
pub(super) fn labels(key: u8) -> [u64; 2] {
    [path(key), tag(key)]
}

/// The label of the path that a key is under.
pub(super) fn path(key: u8) -> u64 {
    1_000 + u64::from(key / 4)
}

/// The label of a key's tag.
pub(super) fn tag(key: u8) -> u64 {
    2_000 + u64::from(key % 3)
}

/// The connection of a super-node to the others.
pub(super) struct SimTransport {
    pub(super) world: Weak<SimWorld>,
    pub(super) me: u64,
}

impl Transport for SimTransport {
    fn call(
        &self,
        to: u64,
        message: RaftMessage,
        ms: u64,
    ) -> BoxFuture<'static, Option<RaftMessage>> {
        let world = self.world.clone();
        let me = self.me;
        Box::pin(async move {
            let net = world.upgrade()?.net.clone();
            let arrive = move || {
                let node = world.upgrade()?.super_node(to)?;
                let raft = node.raft.clone();
                let message = message.clone();
                // As in gRPC, a handler ends with its call.
                delivery(node.process.clone(), async move {
                    within_ms(ms, raft.handle(message)).await?.ok()
                })
            };
            net.call(me, to, ms, true, arrive).await
        })
    }
}

/// Observes a super-node's disks for the safety checker, and notifies its sessions of applied
/// entries.
pub(super) struct DiskObserver(pub(super) Weak<SimWorld>);

impl Observer for DiskObserver {
    fn appended(&self, host: u64, entry: &EntryFacts, before: Option<u64>) {
        let Some(world) = self.0.upgrade() else { return };
        world.trace_event(format_args!("{host} appends {}/{}", entry.index, entry.term));
        world.check.appended(host, entry, before);
    }

    fn voted(&self, host: u64, vote: &v1::Vote) {
        let Some(world) = self.0.upgrade() else { return };
        let v1::Vote { term, node_id, committed } = vote;
        world.trace_event(format_args!("{host} writes vote {term} for {node_id}, {committed}"));
        world.check.voted(host, vote);
    }

    fn granted(&self, host: u64, vote: &v1::Vote) {
        let Some(world) = self.0.upgrade() else { return };
        world.trace_event(format_args!("{host} grants {} to {}", vote.term, vote.node_id));
        world.check.granted(host, vote);
    }

    fn applied(&self, host: u64, entry: &EntryFacts, replies: &[v1::CommandReply]) {
        let Some(world) = self.0.upgrade() else { return };
        world.trace_event(format_args!("{host} applies {}/{}", entry.index, entry.term));
        world.check.applied(host, entry, replies);
        if let Some(node) = world.super_node(host) {
            node.notify_sessions();
        }
    }

    fn installed(&self, host: u64, index: u64) {
        let Some(world) = self.0.upgrade() else { return };
        world.trace_event(format_args!("{host} installs a snapshot up to {index}"));
        world.check.installed(host, index);
        if let Some(node) = world.super_node(host) {
            node.notify_sessions();
        }
    }
}
