//! Simulated nodes by the thousand: each has a certificate, a connection and a session of its own, sends
//! heartbeats, keeps count of its lease, receives the changes of the view, and acknowledges fences and sites
//! like a real one. Of a view it only reads how far it goes, so that ten thousand nodes fit into one process.
//!
//! A real node has connections to all super-nodes, and tries them in turn. These have one, since a process
//! may open only so many files: they wait for their turn at the same super-node, and connect anew to move on.
//!
//! Invariant: nobody answers at the addresses of these nodes; they are all on loopback.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use prost::Message;
use shoal_node::ca::Authority;
use shoal_node::rpc::{Channel, Channels};
use shoal_node::tls::Security;
use shoal_proto::limits::{RPC_MESSAGE_BYTES_MAX, WELCOME_DEADLINE_MS};
use shoal_proto::wire::v1::{
    self, index_client::IndexClient, session_down::Event as Down, session_up::Event as Up,
};
use tempfile::TempDir;
use tokio::sync::{Notify, mpsc};
use tokio::time::MissedTickBehavior;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Tier;
use crate::clock::Clock;
use crate::rng::Rng;
use crate::sample::Latency;
use crate::tasks::Group;

/// Messages waiting to go up one session.
const UP_QUEUE_MAX: usize = 16;
/// How long a heartbeat may be unanswered before a node tries another super-node, as nodes do.
const UNANSWERED: Duration = Duration::from_secs(2);
/// Pause after as many failures as there are super-nodes. It doubles while they go on, as that of nodes.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// The longest such pause.
const ROUND_PAUSE_MAX: Duration = Duration::from_millis(1_600);
/// From a node's stop to its next start: longer than the tier waits before it counts the node as down.
const RESTART: Duration = Duration::from_secs(2);
/// For each step of a session's beginning.
const WELCOMED: Duration = Duration::from_millis(WELCOME_DEADLINE_MS);
/// Between two looks at how many sessions are open.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Sessions that are opened before those already begun are open.
const OPENING_MAX: usize = 256;
/// Stream of the seed that ids come from.
const ID_STREAM: u64 = 11;
/// A folder in memory, where writing thousands of certificates takes no time.
const MEMORY: &str = "/dev/shm";

/// What a session has to know of a `ViewChange`.
#[derive(Clone, Copy, PartialEq, Message)]
struct Progress {
    #[prost(uint64, tag = "5")]
    members_position: u64,
    #[prost(bool, tag = "12")]
    continues: bool,
}

/// What happened to the sessions of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Times from a node's hello until it had its lease and the whole view.
    pub begun: Latency,
    /// Sessions that ended without the node's doing, and attempts that failed.
    pub broken: u64,
    /// The last reason.
    pub reason: Option<String>,
    /// How often a running node was without a lease.
    pub lapses: u64,
}

impl Seen {
    fn count_failure(&mut self, status: &Status) {
        self.broken += 1;
        self.reason = Some(status.message().to_owned());
    }
}

#[derive(Debug)]
struct Shared {
    super_nodes: Vec<(String, String)>,
    cluster_id: String,
    clock: Clock,
    seen: Mutex<Seen>,
}

/// A simulated node.
#[derive(Debug)]
pub struct Node {
    /// Its id.
    pub id: u64,
    info: v1::NodeInfo,
    security: Security,
    /// Its connections, by the number of the super-node.
    channels: Mutex<BTreeMap<usize, Channel>>,
    shared: Arc<Shared>,
    /// The super-node that it has, or wants, a session with.
    at: AtomicUsize,
    /// How far it moves when it loses a super-node. As with real nodes, not all move to the same one.
    step: usize,
    is_open: AtomicBool,
    /// It is to restart, and has not stopped yet.
    restarts: AtomicBool,
    /// The position up to which it knows all members.
    position: AtomicU64,
    /// The tier to whose log that position belongs.
    tier: Mutex<Option<v1::TierIdentity>>,
    restart: Notify,
}

/// A session that has begun.
struct Session {
    up: mpsc::Sender<v1::SessionUp>,
    down: Streaming<v1::SessionDown>,
    welcome: v1::Welcome,
}

/// Why a session has not begun.
enum Unwelcome {
    /// The super-node is busy or slow.
    Waiting(Status),
    /// The call failed.
    Unreachable(Status),
}

impl From<Status> for Unwelcome {
    fn from(status: Status) -> Self {
        Self::Waiting(status)
    }
}

/// All simulated nodes.
pub struct Crowd {
    /// In the order in which they were added.
    pub nodes: Vec<Arc<Node>>,
    shared: Arc<Shared>,
    authority: Option<(Authority, TempDir)>,
    ids: Rng,
    group: Group,
}

impl Crowd {
    /// Creates a crowd without nodes.
    ///
    /// # Errors
    /// When the cluster's authority cannot be read.
    pub fn new(tier: &Tier, seed: u64) -> Result<Self> {
        let folder = match Path::new(MEMORY).is_dir() {
            true => TempDir::new_in(MEMORY),
            false => TempDir::new(),
        };
        let folder = folder?;
        let facts = tier.super_nodes.iter().map(|one| &one.facts);
        let shared = Arc::new(Shared {
            super_nodes: facts.map(|it| (it.cluster.clone(), it.name.clone())).collect(),
            cluster_id: tier.cluster_id.clone(),
            clock: Clock::start(),
            seen: Mutex::default(),
        });
        let authority = tier.authority()?.map(|authority| (authority, folder));
        let ids = Rng::new(seed, ID_STREAM);
        Ok(Self { nodes: Vec::new(), shared, authority, ids, group: Group::new() })
    }

    /// Adds nodes, at most `per_s` per second, until there are `count`, and waits until all have a session.
    ///
    /// # Errors
    /// When one has none after `within`.
    pub async fn grow(&mut self, count: usize, per_s: Option<u32>, within: Duration) -> Result<()> {
        let mut turns = per_s.map(|per_s| tokio::time::interval(Duration::from_secs(1) / per_s));
        turns
            .iter_mut()
            .for_each(|turns| turns.set_missed_tick_behavior(MissedTickBehavior::Delay));
        while self.nodes.len() < count {
            if let Some(turns) = &mut turns {
                turns.tick().await;
            }
            let node = self.create(self.nodes.len())?;
            self.group.spawn(Arc::clone(&node).live());
            self.nodes.push(node);
            if self.nodes.len().is_multiple_of(OPENING_MAX) {
                self.wait_open(OPENING_MAX, within).await?;
            }
        }
        self.wait_open(0, within).await
    }

    fn create(&mut self, at: usize) -> Result<Arc<Node>> {
        let (name, id) = (format!("shoal-nodes-{at:05}"), self.ids.next_u64() | 1);
        let security = match &self.authority {
            Some((authority, folder)) => {
                Security::from_files(&authority.issue(folder.path(), &name)?)?
            }
            None => Security::Insecure,
        };
        let address = |port| format!("127.100.{}.{}:{port}", 100 + at / 250, at % 250);
        let info = v1::NodeInfo {
            node_id: id,
            name,
            role: v1::Role::Node.into(),
            cluster_address: address(9),
            edge_address: address(9),
            admin_address: address(9),
            zone: format!("zone-{}", at % 3),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let super_nodes = self.shared.super_nodes.len();
        Ok(Arc::new(Node {
            id,
            info,
            security,
            channels: Mutex::default(),
            shared: Arc::clone(&self.shared),
            at: AtomicUsize::new(at),
            step: 1 + at / super_nodes % (super_nodes - 1).max(1),
            is_open: AtomicBool::new(false),
            restarts: AtomicBool::new(false),
            position: AtomicU64::new(0),
            tier: Mutex::default(),
            restart: Notify::new(),
        }))
    }

    /// How many nodes have no session.
    pub fn missing(&self) -> usize {
        let is_missing =
            |node: &&Arc<Node>| node.restarts.load(Relaxed) || !node.is_open.load(Relaxed);
        self.nodes.iter().filter(is_missing).count()
    }

    /// Waits until at most `missing` nodes have no session.
    ///
    /// # Errors
    /// When that takes longer than `within`.
    pub async fn wait_open(&self, missing: usize, within: Duration) -> Result<()> {
        let clock = Clock::start();
        while self.missing() > missing {
            ensure!(
                clock.now() < within,
                "{} of {} nodes have no session after {within:?}; the last reason: {}",
                self.missing(),
                self.nodes.len(),
                self.shared.seen.lock().reason.as_deref().unwrap_or("none"),
            );
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Returns what has happened since the last call.
    pub fn take_seen(&self) -> Seen {
        std::mem::take(&mut self.shared.seen.lock())
    }

    /// Ends all sessions.
    pub async fn stop(self, within: Duration) {
        self.group.abort();
        self.group.finish(within).await;
    }
}

impl Node {
    /// Stops the node, and starts it again a moment later.
    pub fn restart(&self) {
        self.restarts.store(true, Relaxed);
        self.restart.notify_one();
    }

    /// The number of the super-node that it has, or wants, a session with.
    pub fn super_node(&self) -> usize {
        self.at.load(Relaxed) % self.shared.super_nodes.len()
    }

    /// The number of the super-node that it tries when it loses its session.
    pub fn next_super_node(&self) -> usize {
        (self.super_node() + self.step) % self.shared.super_nodes.len()
    }

    /// This node's connection to super-node number `at`, made when it is first used.
    ///
    /// # Errors
    /// When its address cannot be used.
    pub fn connect(&self, at: usize) -> Result<Channel, Status> {
        let at = at % self.shared.super_nodes.len();
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&at) {
            return Ok(channel.clone());
        }
        let (address, name) = &self.shared.super_nodes[at];
        let channel = Channels::new(self.security.clone()).to(address, name)?;
        Ok(channels.entry(at).or_insert(channel).clone())
    }

    /// Closes its connections to other super-nodes than its own.
    pub fn disconnect_others(&self) {
        let own = self.super_node();
        self.channels.lock().retain(|at, _| *at == own);
    }

    /// Keeps a session for as long as it is polled.
    async fn live(self: Arc<Self>) {
        let (first, count) = (self.at.load(Relaxed), self.shared.super_nodes.len());
        let (mut lease, mut failures, mut pause) = (None, 0_usize, ROUND_PAUSE);
        loop {
            let (status, moves) = match self.begin(&mut lease).await {
                Err(Unwelcome::Waiting(status)) => (status, false),
                Err(Unwelcome::Unreachable(status)) => (status, true),
                Ok(session) => {
                    (failures, pause) = (0, ROUND_PAUSE);
                    let ended = self.keep(session, &mut lease).await;
                    self.is_open.store(false, Relaxed);
                    let Err(status) = ended else {
                        // The next process knows nothing of this one.
                        lease = None;
                        self.restarts.store(false, Relaxed);
                        self.position.store(0, Relaxed);
                        self.at.store(first, Relaxed);
                        self.channels.lock().clear();
                        tokio::time::sleep(RESTART).await;
                        continue;
                    };
                    (status, true)
                }
            };
            self.shared.seen.lock().count_failure(&status);
            if moves {
                self.at.fetch_add(self.step, Relaxed);
                self.disconnect_others();
            }
            failures += 1;
            if failures.is_multiple_of(count) {
                tokio::time::sleep(pause).await;
                pause = (2 * pause).min(ROUND_PAUSE_MAX);
            }
        }
    }

    fn hello(&self) -> v1::Hello {
        v1::Hello {
            cluster_id: self.shared.cluster_id.clone(),
            node: Some(self.info.clone()),
            tier: *self.tier.lock(),
            members_position: Some(self.position.load(Relaxed)),
            ..Default::default()
        }
    }

    /// Begins a session: receives the welcome and the view.
    async fn begin(&self, lease: &mut Option<Duration>) -> Result<Session, Unwelcome> {
        let clock = self.shared.clock;
        let (up, events) = mpsc::channel(UP_QUEUE_MAX);
        let sent_at = clock.now();
        send(&up, Up::Hello(self.hello())).await?;
        let channel = self.connect(self.at.load(Relaxed)).map_err(Unwelcome::Unreachable)?;
        let mut client = IndexClient::new(channel).max_decoding_message_size(RPC_MESSAGE_BYTES_MAX);
        let called = in_time(client.session(ReceiverStream::new(events))).await?;
        let mut down = called.map_err(Unwelcome::Unreachable)?.into_inner();
        let Down::Welcome(welcome) = in_time(next(&mut down)).await?? else {
            return Err(Status::internal("a session began without a welcome").into());
        };
        *self.tier.lock() = welcome.tier;
        while self.position.load(Relaxed) < welcome.members_position {
            if let Down::ViewChange(part) = in_time(next(&mut down)).await?? {
                self.advance(&part)?;
            }
        }
        self.trust(lease, sent_at + Duration::from_millis(welcome.lease_ms.into()));
        self.shared.seen.lock().begun.record(clock.now().saturating_sub(sent_at));
        self.is_open.store(true, Relaxed);
        Ok(Session { up, down, welcome })
    }

    /// Keeps a session, which ends in order when the node is to restart.
    async fn keep(&self, session: Session, lease: &mut Option<Duration>) -> Result<(), Status> {
        let (Session { up, mut down, welcome }, clock) = (session, self.shared.clock);
        let lease_time = Duration::from_millis(welcome.lease_ms.into());
        let mut beat = tokio::time::interval(Duration::from_millis(welcome.heartbeat_ms.into()));
        let mut unanswered: VecDeque<(u64, Duration)> = VecDeque::new();
        let mut sequence = 0;
        loop {
            let event = tokio::select! {
                () = self.restart.notified() => return Ok(()),
                _ = beat.tick() => {
                    let oldest = unanswered.front().map_or(clock.now(), |(_, sent_at)| *sent_at);
                    if clock.now().saturating_sub(oldest) >= UNANSWERED {
                        return Err(Status::unavailable("heartbeats are not answered"));
                    }
                    sequence += 1;
                    unanswered.push_back((sequence, clock.now()));
                    let stats = Some(v1::NodeStats { cached_objects: sequence, ..Default::default() });
                    send(&up, Up::Heartbeat(v1::Heartbeat { sequence, stats })).await?;
                    continue;
                }
                event = next(&mut down) => event?,
            };
            match event {
                Down::HeartbeatAck(ack) => {
                    let answered = |beat: &mut (u64, Duration)| beat.0 <= ack.sequence;
                    while let Some((_, sent_at)) = unanswered.pop_front_if(answered) {
                        self.trust(lease, sent_at + lease_time);
                    }
                }
                Down::Fences(v1::FenceBatch { position, .. }) => {
                    send(&up, Up::FenceAck(v1::FenceAck { position })).await?;
                }
                Down::Sites(v1::SiteTable { revision, .. }) => {
                    send(&up, Up::SitesAck(v1::SitesAck { revision })).await?;
                }
                Down::ViewChange(part) => self.advance(&part)?,
                Down::View(_) | Down::Welcome(_) => {}
            }
        }
    }

    fn advance(&self, part: &[u8]) -> Result<(), Status> {
        let progress = Progress::decode(part);
        let progress = progress.map_err(|error| Status::internal(error.to_string()))?;
        if !progress.continues {
            self.position.fetch_max(progress.members_position, Relaxed);
        }
        Ok(())
    }

    /// Extends the lease, and notes whether it had run out.
    fn trust(&self, lease: &mut Option<Duration>, until: Duration) {
        if lease.is_some_and(|until| until < self.shared.clock.now()) {
            self.shared.seen.lock().lapses += 1;
        }
        *lease = (*lease).max(Some(until));
    }
}

async fn in_time<T>(step: impl Future<Output = T>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded("no welcome in time");
    tokio::time::timeout(WELCOMED, step).await.map_err(late)
}

async fn send(up: &mpsc::Sender<v1::SessionUp>, event: Up) -> Result<(), Status> {
    let sent = up.send(v1::SessionUp { event: Some(event) }).await;
    sent.map_err(|_| Status::unavailable("the session's way up is closed"))
}

async fn next(down: &mut Streaming<v1::SessionDown>) -> Result<Down, Status> {
    let message = down.message().await?;
    let ended = || Status::unavailable("the super-node ended the session");
    message.and_then(|message| message.event).ok_or_else(ended)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn attempts_that_fail_are_counted() {
        // Nothing listens on the port of a socket that is only bound.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let super_nodes = vec![(socket.local_addr().unwrap().to_string(), "super-0".to_owned())];
        let (cluster_id, seen) = ("test".to_owned(), Mutex::default());
        let shared = Arc::new(Shared { super_nodes, cluster_id, clock: Clock::start(), seen });
        let (nodes, ids) = (Vec::new(), Rng::new(1, ID_STREAM));
        let mut crowd = Crowd { nodes, shared, authority: None, ids, group: Group::new() };
        assert!(crowd.grow(1, None, Duration::from_secs(1)).await.is_err());
        assert!(crowd.take_seen().broken > 0);
    }
}
