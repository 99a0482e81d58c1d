//! Sessions with members: the hello, the welcome, heartbeats, and what is sent in between. The
//! ledger decides what is answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1::{self, session_down::Event as Down, session_up::Event as Up};
use shoal_proto::{ErrorKind, NodeId, RpcError};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, Streaming};

use super::environment::Environment;
use super::ledger::{Ledger, Opened};
use super::line::{self, Line, Outbox};
use super::turns::{SILENT_TURN_MS, Turn};
use super::{SuperNode, admission, checks, clones};
use crate::membership::{ClusterView, Role};
use crate::{clock, gauge, ms, rpc, support};

/// How long the tier may take to agree that a member drains, in milliseconds. The next heartbeat
/// tries again.
const DRAINING_DEADLINE_MS: u64 = 500;
/// Between two searches for outdated sessions, in milliseconds.
const OUTDATED_PAUSE_MS: u64 = 20;
/// This number of sessions makes that pause a millisecond longer.
const SESSIONS_PER_MS: u64 = 20;
/// With more sessions, a changed view goes to each member with the answer to its next heartbeat. Sent to
/// all at once, it would delay those answers until members give up, and cost a write of its own.
const VIEWS_AT_ONCE_MAX: usize = 1_000;
/// Most messages that wait to be sent on one session.
pub(super) const DOWN_QUEUE_MAX: usize = 16;

type Messages = mpsc::Sender<Result<v1::SessionDown, Status>>;

/// The messages to a member, each sent within a session lease.
struct Mailbox<'a> {
    messages: &'a Messages,
    lease: Duration,
}

impl Outbox for Mailbox<'_> {
    async fn send(&self, event: Down) -> Result<(), RpcError> {
        let message = Ok(v1::SessionDown { event: Some(event) });
        let sent = self.messages.send_timeout(message, self.lease).await;
        sent.map_err(|_| RpcError::retry("the member does not listen"))
    }
}

/// What is known of a member while its session is served.
#[derive(Debug, Default)]
pub(super) struct OpenSession {
    pub(super) node: NodeId,
    /// The revision of the sites that the member has applied.
    pub(super) sites_revision: u64,
    /// The secret that it has, if it has sent a fingerprint.
    pub(super) secret: Option<v1::SecretInUse>,
    /// The index has assigned the member to this session.
    pub(super) assigned: bool,
    pub(super) end: CancellationToken,
}

/// The sessions that are being served, by id.
pub(super) type OpenSessions = BTreeMap<u64, OpenSession>;

/// All sessions, and a channel that reports the members' acknowledgements.
pub(super) struct Sessions {
    ledger: Mutex<Ledger>,
    open: Mutex<OpenSessions>,
    acks: watch::Sender<()>,
}

impl Sessions {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self { ledger: Mutex::new(ledger), open: Mutex::default(), acks: watch::Sender::default() }
    }

    /// Runs `use_ledger` with the ledger.
    pub(super) fn ledger<T>(&self, use_ledger: impl FnOnce(&mut Ledger) -> T) -> T {
        use_ledger(&mut self.ledger.lock())
    }

    /// Runs `use_open` with the sessions that are being served.
    pub(super) fn open<T>(&self, use_open: impl FnOnce(&mut OpenSessions) -> T) -> T {
        use_open(&mut self.open.lock())
    }

    /// Changes with every acknowledgement.
    pub(super) fn acks(&self) -> watch::Receiver<()> {
        self.acks.subscribe()
    }

    /// Ends every session, so that the members begin new ones elsewhere.
    pub(super) fn end_all(&self) {
        self.open(|open| open.values().for_each(|session| session.end.cancel()));
    }

    /// Ends one session, so that its member begins a new one.
    pub(super) fn end(&self, id: u64) {
        self.open(|open| open.get(&id).into_iter().for_each(|session| session.end.cancel()));
    }

    fn begin(&self, now_ms: u64, opened: Opened) -> CancellationToken {
        let superseded = self.ledger(|ledger| ledger.open(now_ms, opened));
        superseded.into_iter().for_each(|id| self.end(id));
        let session = OpenSession { node: opened.node, ..OpenSession::default() };
        let end = session.end.clone();
        self.open(|open| open.insert(opened.session_id, session));
        end
    }

    fn sites_acked(&self, id: u64, revision: u64) {
        self.open(|open| {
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
    down: Messages,
) {
    let served = async {
        let (opened, hello) = greet(&node, &caller, &mut up).await?;
        let turn = tokio::select! {
            turn = wait_for_turn(&node, opened, &hello) => turn?,
            () = down.closed() => return Ok(()),
        };
        serve(&node, (opened, turn), hello, (&mut up, &down)).await
    };
    if let Err(error) = served.await {
        let refused = error.kind == ErrorKind::Denied;
        match refused && node.refused.first(error.message.clone(), ()) {
            true => tracing::warn!(%error, "a member is refused"),
            false if refused => tracing::debug!(%error, "a member is refused again"),
            false if error.kind == ErrorKind::Busy => {
                tracing::debug!("a member's turn did not come")
            }
            false => tracing::info!(%error, "session ended"),
        }
        // A caller that is gone, or does not listen, needs no reason.
        let _ = down.try_send(Err(error.into()));
    }
}

async fn next(up: &mut Streaming<v1::SessionUp>) -> Result<Option<Up>, RpcError> {
    let Some(message) = up.message().await? else { return Ok(None) };
    let empty = || RpcError::invalid("an empty message on the session");
    message.event.ok_or_else(empty).map(Some)
}

/// Receives the hello and checks it.
async fn greet(
    node: &SuperNode,
    caller: &Request<()>,
    up: &mut Streaming<v1::SessionUp>,
) -> Result<(Opened, v1::Hello), RpcError> {
    let silent = |_| RpcError::retry("no hello in time");
    let first = tokio::time::timeout(ms(RPC_DEADLINE_MS), next(up)).await.map_err(silent)??;
    let Some(Up::Hello(hello)) = first else {
        return Err(RpcError::invalid("a session begins with a hello"));
    };
    checks::cluster(&node.cluster_id, &hello.cluster_id)?;
    let info = checks::member(hello.node.clone())?;
    rpc::check_caller(node.channels.security(), caller, &info.name)?;
    let id = NodeId(info.node_id);
    let check_tier = || {
        let is_member = node.index.member(id).is_some();
        let history = admission::History { is_member, sites_revision: node.index.sites_revision() };
        admission::check_tier(node.raft.tier(), history, &info.name, &hello)
    };
    // Data that names no tier is judged by the index, which may not be current yet.
    if hello.unnamed_since_us == 0 {
        check_tier()?;
    }
    if node.index.member(id).is_some_and(|member| member.up && member.name != info.name) {
        return Err(refused(&info));
    }
    node.until_in_touch().await?;
    // A super-node that had no tier a moment ago has one now.
    check_tier()?;
    support::check_joining(&info, &hello, || node.index.sites().sites)?;
    clones::check_hello(node, &hello).await?;
    let opened = Opened {
        session_id: clock::random_u64().map_err(RpcError::bug)?,
        node: id,
        instance: clones::read_instance(&hello),
        keeps_itself: info.role() == v1::Role::Super,
        fence_position: hello.fence_position,
    };
    Ok((opened, hello))
}

/// Waits until the session may begin, and checks what may have changed meanwhile. Super-nodes do not
/// wait.
async fn wait_for_turn<'a>(
    node: &'a SuperNode,
    opened: Opened,
    hello: &v1::Hello,
) -> Result<Option<Turn<'a>>, RpcError> {
    let knows_members = hello.members_position.is_some_and(|position| position > 0);
    let members = if knows_members { 0 } else { node.view.borrow().members.len() };
    let busy =
        || RpcError::new(ErrorKind::Busy, "too many members begin a session here: try again");
    let turn = match opened.keeps_itself {
        true => None,
        false => Some(node.turns.take(members).await.ok_or_else(busy)?),
    };
    node.until_in_touch().await?;
    if !node.ledger(|ledger| ledger.has_room()) {
        return Err(RpcError::retry("too many sessions with this super-node"));
    }
    let info = hello.node.clone().unwrap_or_default();
    admission::check_secret(node, &info, &hello.secret_fingerprint).await?;
    Ok(turn)
}

fn refused(info: &v1::NodeInfo) -> RpcError {
    let (id, name) = (NodeId(info.node_id), &info.name);
    RpcError::denied(format!(
        "node {id} ({name}) is refused: its id is a live member's of another name, or the cluster is \
         full"
    ))
}

/// Serves a session until it ends: `Ok` when the member closed it in order.
async fn serve(
    node: &SuperNode,
    (opened, turn): (Opened, Option<Turn<'_>>),
    hello: v1::Hello,
    (up, down): (&mut Streaming<v1::SessionUp>, &Messages),
) -> Result<(), RpcError> {
    let id = opened.session_id;
    let (sites_revision, fingerprint) = (hello.sites_revision, hello.secret_fingerprint.clone());
    let info = hello.node.clone().unwrap_or_default();
    // The ledger must know the session before the index does, and before fences are read. Then the
    // welcome has every fence that was applied before, and a later purge finds this session.
    let end = node.sessions.begin(node.now_ms(), opened);
    count(node);
    let served = async {
        let announce_all = match opened.keeps_itself {
            true => check_super_node(node, &info, sites_revision).await?,
            false => {
                let announce_all = enlist(node, &info, id).await?;
                node.sessions.open(|open| open.entry(id).or_default().assigned = true);
                announce_all
            }
        };
        if !fingerprint.is_empty() {
            let since_position = node.index.record(opened.node).map_or(0, |record| record.position);
            let secret = v1::SecretInUse { fingerprint, name: info.name.clone(), since_position };
            node.sessions.open(|open| open.entry(id).or_default().secret = Some(secret));
        }
        if node.index.sites_revision() == sites_revision {
            node.sessions.sites_acked(id, sites_revision);
        }
        let mailbox = Mailbox { messages: down, lease: ms(node.timing.lease_ms()) };
        let mut line = Line::new(node, mailbox, opened, &hello);
        let views = node.view();
        line.welcome(announce_all).await?;
        Session { node, line, info, agreed: true, turn }.keep(up, views, end).await
    };
    let ended = served.await;
    node.ledger(|ledger| ledger.closed(node.now_ms(), id, ended.is_ok()));
    node.sessions.open(|open| open.remove(&id));
    count(node);
    ended
}

/// Ends sessions to which the index no longer assigns their members. One task looks after all of
/// them: with thousands of members, somebody comes or goes all the time.
pub(super) async fn end_outdated(node: Arc<SuperNode>) {
    let mut index = node.index.changed();
    while index.changed().await.is_ok() {
        index.borrow_and_update();
        let assigned = node.sessions.open(|open| {
            let assigned = open.iter().filter(|(_, session)| session.assigned);
            assigned.map(|(id, session)| (*id, session.node)).collect::<Vec<_>>()
        });
        let outdated = |(id, member): &(u64, NodeId)| !line::is_assigned(&node.index, *member, *id);
        assigned.iter().filter(|it| outdated(it)).for_each(|(id, _)| node.sessions.end(*id));
        tokio::time::sleep(ms(OUTDATED_PAUSE_MS + assigned.len() as u64 / SESSIONS_PER_MS)).await;
    }
}

fn count(node: &SuperNode) {
    node.metrics.sessions.set(gauge(node.ledger(|ledger| ledger.open_count())));
}

/// Checks a super-node that also caches. It manages its own membership, so it never has to announce
/// everything. The sites here must not be older than those that it has.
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

async fn enlist(node: &SuperNode, info: &v1::NodeInfo, session_id: u64) -> Result<bool, RpcError> {
    line::enlist(node, info, session_id).await?.ok_or_else(|| refused(info))
}

/// A session after its welcome.
struct Session<'a> {
    node: &'a SuperNode,
    line: Line<'a, SuperNode, Mailbox<'a>>,
    info: v1::NodeInfo,
    /// The tier has agreed to `info`; otherwise it may also have another one.
    agreed: bool,
    /// Its turn to begin, until the member is heard from.
    turn: Option<Turn<'a>>,
}

impl Session<'_> {
    async fn keep(
        mut self,
        up: &mut Streaming<v1::SessionUp>,
        mut views: watch::Receiver<ClusterView>,
        end: CancellationToken,
    ) -> Result<(), RpcError> {
        let mut news = self.node.index.news();
        let idle = ms(self.node.timing.lease_ms());
        let mut heard = clock::monotonic();
        let closed = |why| Err(RpcError::new(ErrorKind::Closed, why));
        self.line.send_news().await?;
        loop {
            let patience = if self.turn.is_some() { idle.min(ms(SILENT_TURN_MS)) } else { idle };
            let silence = tokio::time::sleep(patience.saturating_sub(clock::since(heard)));
            let is_one_of_few = self.node.sessions.open(|open| open.len()) <= VIEWS_AT_ONCE_MAX;
            tokio::select! {
                event = next(up) => match event? {
                    None => return Ok(()),
                    Some(event) => {
                        (heard, self.turn) = (clock::monotonic(), None);
                        self.receive(event).await?;
                        if views.has_changed().unwrap_or_default() {
                            self.send_view(&mut views).await?;
                        }
                    }
                },
                () = silence => if self.turn.take().is_none() {
                    return Err(RpcError::retry("no heartbeat in a lease's time"));
                },
                Ok(()) = views.changed(), if is_one_of_few => self.send_view(&mut views).await?,
                Ok(()) = news.changed() => self.line.send_news().await?,
                () = end.cancelled() => return closed(
                    "this session no longer counts, or this super-node is shutting down: begin \
                     another",
                ),
            }
        }
    }

    async fn send_view(
        &mut self,
        views: &mut watch::Receiver<ClusterView>,
    ) -> Result<(), RpcError> {
        let view = views.borrow_and_update().clone();
        self.line.send_view(&view).await
    }

    async fn receive(&mut self, event: Up) -> Result<(), RpcError> {
        let (sessions, id) = (&self.node.sessions, self.line.opened.session_id);
        match event {
            Up::Hello(_) => return Err(RpcError::invalid("a second hello")),
            Up::FenceAck(ack) => {
                sessions.ledger(|ledger| ledger.acked(id, ack.position));
                sessions.acks.send_replace(());
            }
            Up::SitesAck(ack) => sessions.sites_acked(id, ack.revision),
            Up::Heartbeat(beat) => {
                if let Some(stats) = beat.stats {
                    self.report(stats).await;
                }
                self.line.answer_heartbeat(beat.sequence).await?;
            }
        }
        Ok(())
    }

    /// Notes the capability of a node that could be a super-node, and whether the member drains.
    async fn report(&mut self, stats: v1::NodeStats) {
        let Opened { node, session_id, keeps_itself, .. } = self.line.opened;
        if let Some(capability) = stats.capability {
            self.node.reports.heard(self.node.now_ms(), node, capability);
        }
        if keeps_itself || self.agreed && stats.draining == self.info.draining {
            return;
        }
        let info = v1::NodeInfo { draining: stats.draining, ..self.info.clone() };
        let enlisted = enlist(self.node, &info, session_id);
        let enlisted = tokio::time::timeout(ms(DRAINING_DEADLINE_MS), enlisted).await;
        let enlisted = enlisted.map_err(RpcError::retry).flatten();
        self.agreed = enlisted.is_ok();
        match enlisted {
            Ok(_) => self.info = info,
            Err(error) => tracing::debug!(%error, "a member's draining is not agreed on yet"),
        }
    }
}
