//! Serves sessions with members: the hello, the welcome, heartbeats and updates. The ledger decides
//! which heartbeats are answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shoal_base::membership::{ClusterView, Role};
use shoal_base::{clock, rpc};
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::session_down::Event as Down;
use shoal_proto::wire::v1::session_up::Event as Up;
use shoal_proto::{ErrorKind, NodeId, RpcError};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, Streaming};

use super::environment::SuperNodeEnv;
use super::ledger::{NewSession, SessionLedger};
use super::raft::StopReason;
use super::session_gate::{SILENT_PERMIT_MS, SessionPermit};
use super::session_sender::{self, Outbox, SessionSender};
use super::{SuperNode, admission, checks, clones};
use crate::{gauge, ms, support};

/// How long the tier may take to commit that a member is draining, in milliseconds. The next
/// heartbeat tries again.
const DRAINING_DEADLINE_MS: u64 = 500;
/// Pause between scans for outdated sessions, in milliseconds.
const OUTDATED_PAUSE_MS: u64 = 20;
/// That pause grows by one millisecond per this many sessions.
const SESSIONS_PER_MS: u64 = 20;
/// With more sessions than this, each member gets a changed view with the reply to its next
/// heartbeat. Sending it to all at once would delay those replies until members give up, and cost
/// an extra write per member.
const VIEWS_AT_ONCE_MAX: usize = 1_000;
/// Most messages that wait to be sent on one session.
pub(super) const DOWN_QUEUE_MAX: usize = 16;

type DownSender = mpsc::Sender<Result<v1::SessionDown, Status>>;

/// Queues messages to a member. A send fails if it blocks for a whole session lease.
struct ChannelOutbox<'a> {
    messages: &'a DownSender,
    lease: Duration,
}

impl Outbox for ChannelOutbox<'_> {
    async fn send(&self, event: Down) -> Result<(), RpcError> {
        let message = Ok(v1::SessionDown { event: Some(event) });
        let sent = self.messages.send_timeout(message, self.lease).await;
        sent.map_err(|_| RpcError::retry("the member is not reading its session"))
    }
}

/// The state of a member's open session.
#[derive(Debug, Default)]
pub(super) struct OpenSession {
    pub(super) node: NodeId,
    /// The revision of the sites that the member has applied.
    pub(super) sites_revision: u64,
    /// Its secret, if it has sent a fingerprint.
    pub(super) secret: Option<v1::SecretInUse>,
    /// The index has assigned the member to this session.
    pub(super) assigned: bool,
    pub(super) end: CancellationToken,
}

/// The sessions that are being served, by id.
pub(super) type OpenSessions = BTreeMap<u64, OpenSession>;

/// All sessions, and a channel that reports the members' acknowledgements.
pub(super) struct Sessions {
    ledger: Mutex<SessionLedger>,
    open: Mutex<OpenSessions>,
    acks: watch::Sender<()>,
}

impl Sessions {
    pub(super) fn new(ledger: SessionLedger) -> Self {
        Self { ledger: Mutex::new(ledger), open: Mutex::default(), acks: watch::Sender::default() }
    }

    /// Runs `use_ledger` with the ledger.
    pub(super) fn ledger<T>(&self, use_ledger: impl FnOnce(&mut SessionLedger) -> T) -> T {
        use_ledger(&mut self.ledger.lock())
    }

    /// Runs `use_open` with the sessions that are being served.
    pub(super) fn with_open<T>(&self, use_open: impl FnOnce(&mut OpenSessions) -> T) -> T {
        use_open(&mut self.open.lock())
    }

    /// Returns a receiver that is notified of every acknowledgement.
    pub(super) fn acks(&self) -> watch::Receiver<()> {
        self.acks.subscribe()
    }

    /// Ends every session, so that the members begin new ones elsewhere.
    pub(super) fn end_all(&self) {
        self.with_open(|open| open.values().for_each(|session| session.end.cancel()));
    }

    /// Ends one session, so that its member begins a new one.
    pub(super) fn end(&self, id: u64) {
        self.with_open(|open| open.get(&id).into_iter().for_each(|session| session.end.cancel()));
    }

    fn begin(&self, now_ms: u64, opened: NewSession) -> CancellationToken {
        let superseded = self.ledger(|ledger| ledger.open(now_ms, opened));
        superseded.into_iter().for_each(|id| self.end(id));
        let session = OpenSession { node: opened.node, ..OpenSession::default() };
        let end = session.end.clone();
        self.with_open(|open| open.insert(opened.session_id, session));
        end
    }

    fn record_sites_ack(&self, id: u64, revision: u64) {
        self.with_open(|open| {
            if let Some(session) = open.get_mut(&id) {
                session.sites_revision = session.sites_revision.max(revision);
            }
        });
        self.acks.send_replace(());
    }
}

/// Serves one session from hello to end. `caller` carries the certificate of the calling member.
pub(super) async fn run(
    node: Arc<SuperNode>,
    caller: Request<()>,
    mut up: Streaming<v1::SessionUp>,
    down: DownSender,
) {
    let served = async {
        let (opened, hello) = receive_hello(&node, &caller, &mut up).await?;
        let permit = tokio::select! {
            permit = wait_for_permit(&node, opened, &hello) => permit?,
            () = down.closed() => return Ok(()),
        };
        serve(&node, opened, permit, hello, &mut up, &down).await
    };
    if let Err(error) = served.await {
        let refused = error.kind == ErrorKind::Denied;
        match refused && node.refused.is_first(error.message.clone(), ()) {
            true => tracing::warn!(%error, "a member is refused"),
            false if refused => tracing::debug!(%error, "a member is refused again"),
            false if error.kind == ErrorKind::Busy => {
                tracing::debug!("a member timed out waiting to start its session")
            }
            false => tracing::info!(%error, "session ended"),
        }
        // Best effort: the caller may be gone or not reading.
        let _ = down.try_send(Err(error.into()));
    }
}

async fn next_event(up: &mut Streaming<v1::SessionUp>) -> Result<Option<Up>, RpcError> {
    let Some(message) = up.message().await? else { return Ok(None) };
    let empty = || RpcError::invalid("an empty message on the session");
    message.event.ok_or_else(empty).map(Some)
}

/// Receives the hello and checks it.
async fn receive_hello(
    node: &SuperNode,
    caller: &Request<()>,
    up: &mut Streaming<v1::SessionUp>,
) -> Result<(NewSession, v1::Hello), RpcError> {
    let timed_out = |_| RpcError::retry("no hello in time");
    let first =
        tokio::time::timeout(ms(RPC_DEADLINE_MS), next_event(up)).await.map_err(timed_out)??;
    let Some(Up::Hello(hello)) = first else {
        return Err(RpcError::invalid("a session begins with a hello"));
    };
    checks::check_cluster(&node.cluster_id, &hello.cluster_id)?;
    let info = checks::check_member(hello.node.clone())?;
    rpc::check_caller(node.channels.security(), caller, &info.name)?;
    support::check_joining(&info)?;
    let id = NodeId(info.node_id);
    let check_tier = || {
        let is_member = node.index.member(id).is_some();
        let history =
            admission::NodeHistory { is_member, sites_revision: node.index.sites_revision() };
        admission::check_tier(node.raft.tier(), history, &info.name, &hello)
    };
    // If the node's data directory names no tier, the check needs a current index, and runs only below.
    if hello.unnamed_since_us == 0 {
        check_tier()?;
    }
    if node.index.member(id).is_some_and(|member| member.up && member.name != info.name) {
        return Err(refusal_error(&info));
    }
    if *node.raft.ended().borrow() == Some(StopReason::Restored) {
        return Err(RpcError::denied(StopReason::Restored));
    }
    node.wait_until_caught_up().await?;
    // A super-node that had no tier a moment ago has one now.
    check_tier()?;
    // Refusing only this node is not enough: its objects would reach the others as copies.
    if admission::is_log_restored(node, &hello).await? {
        tracing::error!(name = info.name, "a node has seen entries that the log lacks");
        node.raft.stop_permanently(StopReason::Restored);
        return Err(RpcError::denied(StopReason::Restored));
    }
    clones::check_hello(node, &hello).await?;
    let opened = NewSession {
        session_id: clock::random_u64().map_err(RpcError::bug)?,
        node: id,
        instance: clones::read_instance(&hello),
        is_super_node: info.role() == v1::Role::Super,
        fence_position: hello.fence_position,
    };
    Ok((opened, hello))
}

/// Waits until the session may begin, and checks what may have changed meanwhile. Super-nodes do not
/// wait.
async fn wait_for_permit<'a>(
    node: &'a SuperNode,
    opened: NewSession,
    hello: &v1::Hello,
) -> Result<Option<SessionPermit<'a>>, RpcError> {
    let knows_members = hello.members_position.is_some_and(|position| position > 0);
    let members = if knows_members { 0 } else { node.view.borrow().members.len() };
    let busy =
        || RpcError::new(ErrorKind::Busy, "too many members are starting sessions here: try again");
    let permit = if opened.is_super_node {
        None
    } else {
        Some(node.session_gate.acquire(members).await.ok_or_else(busy)?)
    };
    node.wait_until_caught_up().await?;
    if !node.ledger(|ledger| ledger.has_room()) {
        return Err(RpcError::retry("too many sessions with this super-node"));
    }
    let info = hello.node.clone().unwrap_or_default();
    admission::check_secret(node, &info, &hello.secret_fingerprint).await?;
    Ok(permit)
}

fn refusal_error(info: &v1::NodeInfo) -> RpcError {
    let id = NodeId(info.node_id);
    let name = &info.name;
    RpcError::denied(format!(
        "node {id} ({name}) is refused: its id belongs to a live member with another name, or \
         the cluster is full"
    ))
}

/// Serves a session until it ends. Returns `Ok` if the member closed it gracefully.
async fn serve(
    node: &SuperNode,
    opened: NewSession,
    permit: Option<SessionPermit<'_>>,
    hello: v1::Hello,
    up: &mut Streaming<v1::SessionUp>,
    down: &DownSender,
) -> Result<(), RpcError> {
    let id = opened.session_id;
    let sites_revision = hello.sites_revision;
    let fingerprint = hello.secret_fingerprint.clone();
    let info = hello.node.clone().unwrap_or_default();
    // The ledger must know the session before the index does, and before fences are read. Then the
    // welcome has every fence that was applied before, and a later purge finds this session.
    let end = node.sessions.begin(node.now_ms(), opened);
    update_session_gauge(node);
    let served = async {
        let announce_all = if opened.is_super_node {
            check_super_node(node, &info, sites_revision).await?
        } else {
            let announce_all = register_or_refuse(node, &info, id).await?;
            node.sessions.with_open(|open| open.entry(id).or_default().assigned = true);
            announce_all
        };
        if !fingerprint.is_empty() {
            let since_position =
                node.index.member_entry(opened.node).map_or(0, |entry| entry.position);
            let secret = v1::SecretInUse { fingerprint, name: info.name.clone(), since_position };
            node.sessions.with_open(|open| open.entry(id).or_default().secret = Some(secret));
        }
        if node.index.sites_revision() == sites_revision {
            node.sessions.record_sites_ack(id, sites_revision);
        }
        let outbox = ChannelOutbox { messages: down, lease: ms(node.timing.lease_ms()) };
        let mut sender = SessionSender::new(node, outbox, opened, &hello);
        let views = node.view();
        sender.welcome(announce_all).await?;
        EstablishedSession { node, sender, info, is_committed: true, permit }
            .run(up, views, end)
            .await
    };
    let ended = served.await;
    node.ledger(|ledger| ledger.close(node.now_ms(), id, ended.is_ok()));
    node.sessions.with_open(|open| open.remove(&id));
    update_session_gauge(node);
    ended
}

/// Ends sessions to which the index no longer assigns their members. One task handles all of them:
/// with thousands of members, the membership changes constantly.
pub(super) async fn end_outdated(node: Arc<SuperNode>) {
    let mut index = node.index.changed();
    let mut epoch = 0;
    while index.wait_for(|now| now.members_epoch != epoch).await.is_ok() {
        epoch = index.borrow_and_update().members_epoch;
        let assigned = node.sessions.with_open(|open| {
            let assigned = open.iter().filter(|(_, session)| session.assigned);
            assigned.map(|(id, session)| (*id, session.node)).collect::<Vec<_>>()
        });
        let outdated =
            |(id, member): &(u64, NodeId)| !session_sender::is_assigned(&node.index, *member, *id);
        assigned.iter().filter(|it| outdated(it)).for_each(|(id, _)| node.sessions.end(*id));
        tokio::time::sleep(ms(OUTDATED_PAUSE_MS + assigned.len() as u64 / SESSIONS_PER_MS)).await;
    }
}

fn update_session_gauge(node: &SuperNode) {
    node.metrics.sessions.set(gauge(node.ledger(|ledger| ledger.open_count())));
}

/// Checks a super-node that also caches. It manages its own membership, so it never has to announce
/// all its holdings. The sites in this index must not be older than the caller's.
async fn check_super_node(
    node: &SuperNode,
    info: &v1::NodeInfo,
    sites_revision: u64,
) -> Result<bool, RpcError> {
    if node.index.sites_revision() < sites_revision {
        node.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
    }
    let known = node.index.member(NodeId(info.node_id));
    match known.filter(|member| member.name == info.name && member.role == Role::Super) {
        Some(_) => Ok(false),
        None => Err(RpcError::retry("this super-node is not registered yet")),
    }
}

async fn register_or_refuse(
    node: &SuperNode,
    info: &v1::NodeInfo,
    session_id: u64,
) -> Result<bool, RpcError> {
    session_sender::register_session(node, info, session_id)
        .await?
        .ok_or_else(|| refusal_error(info))
}

/// A session after its welcome.
struct EstablishedSession<'a> {
    node: &'a SuperNode,
    sender: SessionSender<'a, SuperNode, ChannelOutbox<'a>>,
    info: v1::NodeInfo,
    /// The tier has committed `info`. If false, the index may hold a different value.
    is_committed: bool,
    /// The permit to start a session, held until the member's first message.
    permit: Option<SessionPermit<'a>>,
}

impl EstablishedSession<'_> {
    async fn run(
        mut self,
        up: &mut Streaming<v1::SessionUp>,
        mut views: watch::Receiver<ClusterView>,
        end: CancellationToken,
    ) -> Result<(), RpcError> {
        let mut updates = self.node.index.watch_broadcast();
        let idle = ms(self.node.timing.lease_ms());
        let mut last_message = clock::monotonic();
        let closed = |why| Err(RpcError::new(ErrorKind::Closed, why));
        self.sender.send_updates().await?;
        loop {
            let timeout = if self.permit.is_some() { idle.min(ms(SILENT_PERMIT_MS)) } else { idle };
            let silence = tokio::time::sleep(timeout.saturating_sub(clock::since(last_message)));
            let pushes_views = self.node.sessions.with_open(|open| open.len()) <= VIEWS_AT_ONCE_MAX;
            tokio::select! {
                event = next_event(up) => match event? {
                    None => return Ok(()),
                    Some(event) => {
                        last_message = clock::monotonic();
                        self.permit = None;
                        self.receive(event).await?;
                        if views.has_changed().unwrap_or_default() {
                            self.send_view(&mut views).await?;
                        }
                    }
                },
                () = silence => if self.permit.take().is_none() {
                    return Err(RpcError::retry("no heartbeat within the session lease"));
                },
                Ok(()) = views.changed(), if pushes_views => self.send_view(&mut views).await?,
                Ok(()) = updates.changed() => self.sender.send_updates().await?,
                () = end.cancelled() => return closed(
                    "this session is obsolete, or this super-node is shutting down: open a new \
                     one",
                ),
            }
        }
    }

    async fn send_view(
        &mut self,
        views: &mut watch::Receiver<ClusterView>,
    ) -> Result<(), RpcError> {
        let view = views.borrow_and_update().clone();
        self.sender.send_view(&view).await
    }

    async fn receive(&mut self, event: Up) -> Result<(), RpcError> {
        let sessions = &self.node.sessions;
        let id = self.sender.opened.session_id;
        match event {
            Up::Hello(_) => return Err(RpcError::invalid("a second hello")),
            Up::FenceAck(ack) => {
                sessions.ledger(|ledger| ledger.receive_ack(id, ack));
                sessions.acks.send_replace(());
            }
            Up::SitesAck(ack) => sessions.record_sites_ack(id, ack.revision),
            Up::Heartbeat(beat) => {
                if let Some(stats) = beat.stats {
                    self.record_stats(stats).await;
                }
                self.sender.answer_heartbeat(beat.sequence).await?;
            }
        }
        Ok(())
    }

    /// Records the capability of a node that could be a super-node, and whether the member is
    /// draining.
    async fn record_stats(&mut self, stats: v1::NodeStats) {
        let NewSession { node, session_id, is_super_node, .. } = self.sender.opened;
        if let Some(capability) = stats.capability {
            self.node.reports.record(self.node.now_ms(), node, capability);
        }
        if is_super_node || self.is_committed && stats.draining == self.info.draining {
            return;
        }
        let info = v1::NodeInfo { draining: stats.draining, ..self.info.clone() };
        let registered = register_or_refuse(self.node, &info, session_id);
        let enlisted =
            tokio::time::timeout(self.node.raft.stretch(DRAINING_DEADLINE_MS), registered).await;
        let enlisted = enlisted.map_err(RpcError::retry).flatten();
        self.is_committed = enlisted.is_ok();
        match enlisted {
            Ok(_) => self.info = info,
            Err(error) => tracing::debug!(%error, "a member's draining state is not committed yet"),
        }
    }
}
