//! Sends a session's messages to its member: the welcome, fences, sites and heartbeat replies. The
//! ledger decides what may be sent.

use std::future::Future;

use shoal_base::membership::ClusterView;
use shoal_base::membership::tier::TierId;
use shoal_proto::limits::{FENCE_PAGES_MAX, RPC_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::v1::session_down::Event as Down;
use shoal_proto::{NodeId, RpcError};

use super::changes::{self, EncodedChange};
use super::environment::SuperNodeEnv;
use super::index::Index;
use super::ledger::NewSession;
use super::purge;

/// The sending side of a session.
pub(super) trait Outbox: Sync {
    /// Sends a message.
    ///
    /// # Errors
    /// `Retry` when the member does not receive it.
    fn send(&self, event: Down) -> impl Future<Output = Result<(), RpcError>> + Send;
}

/// Sends the messages of one session, starting with its welcome.
pub(super) struct SessionSender<'a, E, O> {
    pub(super) env: &'a E,
    pub(super) outbox: O,
    pub(super) opened: NewSession,
    /// The newest fence that was sent.
    offered: u64,
    /// The member accepts missed fences before its welcome. A new one has no use for them.
    wants_fence_pages: bool,
    /// The position of the list of witnesses that was sent last.
    list_position: u64,
    /// The revision of the sites that the member has, or was sent last.
    sites_revision: u64,
    /// The position up to which the member knows all changes of members; `None` if it needs whole
    /// views.
    members_position: Option<u64>,
}

impl<'a, E: SuperNodeEnv, O: Outbox> SessionSender<'a, E, O> {
    /// Creates the sender for a member that has sent `hello`.
    pub(super) fn new(env: &'a E, outbox: O, opened: NewSession, hello: &v1::Hello) -> Self {
        let offered = opened.fence_position;
        // Positions have a meaning only in the log of this tier.
        let is_ours = hello.tier.map(TierId::from) == env.tier_id();
        let members_position = hello.members_position.map(|known| if is_ours { known } else { 0 });
        let sites_revision = hello.sites_revision;
        let wants_fence_pages = hello.reads_fence_pages && hello.tier.is_some();
        Self {
            env,
            outbox,
            opened,
            offered,
            wants_fence_pages,
            list_position: 0,
            sites_revision,
            members_position,
        }
    }

    /// Sends the welcome: the member's lease, the view, and the fences that it has missed.
    /// `announce_all` asks the member to announce everything that it holds.
    pub(super) async fn welcome(&mut self, announce_all: bool) -> Result<(), RpcError> {
        if self.wants_fence_pages {
            self.send_fence_pages().await?;
        }
        let env = self.env;
        let session_id = self.opened.session_id;
        let now_ms = env.now_ms();
        let witnesses = self.take_new_witnesses();
        // This step is atomic: either the welcome contains a purge's fence, or the purge finds the
        // session in the ledger.
        let (position, fences, sessions) = env.ledger(|ledger| {
            let position = env.index().fence_position();
            let fences = env.index().fences_after(self.offered);
            ledger.record_welcome(now_ms, session_id, position);
            (position, fences, ledger.open_count())
        });
        self.offered = position;
        let timing = env.timing();
        // The member must find itself in the view.
        let full_view = self.members_position.is_none().then(|| env.current_view());
        let members_position = full_view.as_ref().map_or(env.index().members_position(), |_| 0);
        let welcome = v1::Welcome {
            session_id,
            lease_ms: timing.session_lease_ms,
            heartbeat_ms: timing.heartbeat_ms_for(sessions),
            view: full_view.as_ref().map(v1::View::from),
            members_position,
            fences: Some(v1::FenceBatch { fences, position, mark: env.index().mark(), witnesses }),
            super_node: Some(env.info().clone()),
            announce_all,
            sites_revision: env.index().sites_revision(),
            tier: env.tier_id().map(Into::into),
        };
        self.outbox.send(Down::Welcome(welcome)).await?;
        if let Some(known) = self.members_position {
            self.send_change(self.env.view_change(known)).await?;
        }
        // The first change comes from the shared cache and may be out of date.
        if let Some(known) = self.members_position.filter(|known| *known < members_position) {
            let since = self.env.index().members_snapshot().since(known);
            self.send_change(changes::encode(&since, &self.env.tier_state())).await?;
        }
        Ok(())
    }

    /// Sends the missed fences that would not fit into the welcome.
    async fn send_fence_pages(&mut self) -> Result<(), RpcError> {
        for _ in 0..FENCE_PAGES_MAX {
            let fences = self.env.index().read_archived_fences(self.offered);
            let Some(last) = fences.last() else { break };
            self.offered = last.position;
            self.outbox.send(Down::Fences(v1::FenceBatch { fences, ..Default::default() })).await?;
        }
        Ok(())
    }

    /// Sends the new `view`, whole or as a delta.
    pub(super) async fn send_view(&mut self, view: &ClusterView) -> Result<(), RpcError> {
        match self.members_position {
            Some(known) => self.send_change(self.env.view_change(known)).await,
            None => self.outbox.send(Down::View(view.into())).await,
        }
    }

    async fn send_change(&mut self, change: EncodedChange) -> Result<(), RpcError> {
        self.members_position = self.members_position.max(Some(change.position));
        for piece in change.pieces.iter() {
            self.outbox.send(Down::ViewChange(piece.clone())).await?;
        }
        Ok(())
    }

    /// Returns the list of witnesses if the member lacks it. Call this before the fences are read,
    /// since a member must know all fences that precede its list.
    fn take_new_witnesses(&mut self) -> Option<v1::WitnessList> {
        let witnesses = self.env.index().witnesses();
        let position = witnesses.current.as_ref().map_or(0, |list| list.position);
        let is_new = std::mem::replace(&mut self.list_position, position) != position;
        is_new.then(|| witnesses.current.clone().unwrap_or_default())
    }

    /// Sends the fences, witnesses and sites that the member does not have yet.
    pub(super) async fn send_updates(&mut self) -> Result<(), RpcError> {
        let session_id = self.opened.session_id;
        let witnesses = self.take_new_witnesses();
        if let Some(fences) =
            purge::take_new_fences(self.env, session_id, &mut self.offered, witnesses)
        {
            self.outbox.send(Down::Fences(fences)).await?;
        }
        if self.env.index().sites_revision() != self.sites_revision {
            let sites = self.env.index().sites();
            self.sites_revision = sites.revision;
            self.outbox.send(Down::Sites(sites)).await?;
        }
        Ok(())
    }

    /// Answers a heartbeat, which renews the member's lease; returns false if it must not be
    /// renewed.
    pub(super) async fn answer_heartbeat(&self, sequence: u64) -> Result<bool, RpcError> {
        let now_ms = self.env.now_ms();
        let in_touch = self.env.in_touch();
        let id = self.opened.session_id;
        let is_renewed = self.env.ledger(|ledger| ledger.record_heartbeat(now_ms, id, in_touch));
        if is_renewed {
            let pins_fingerprint = self.env.index().pins().fingerprint();
            let time_ms = self.env.wall_ms();
            let mark = self.env.index().mark();
            let ack = v1::HeartbeatAck { sequence, time_ms, pins_fingerprint, mark };
            self.outbox.send(Down::HeartbeatAck(ack)).await?;
        }
        Ok(is_renewed)
    }
}

/// Whether the index still assigns the member to this session. It does not if the tier declared
/// this super-node down for a while, or the member has a newer session elsewhere.
pub(super) fn is_assigned(index: &Index, member: NodeId, session_id: u64) -> bool {
    index.find_session(member) == Some(session_id)
}

/// Commits that this super-node holds a member's session. Returns `None` if the tier refuses the
/// member, otherwise whether the index has no record of the member's holdings.
///
/// # Errors
/// `Retry` when it is not committed in time.
pub(super) async fn register_session(
    env: &impl SuperNodeEnv,
    node: &v1::NodeInfo,
    session_id: u64,
) -> Result<Option<bool>, RpcError> {
    let super_node_id = env.info().node_id;
    let put = v1::PutMember { node: Some(node.clone()), session_id, super_node_id };
    let outcome = env.commit(Command::PutMember(put)).await?;
    if outcome.reply.refused {
        return Ok(None);
    }
    env.wait_applied(outcome.position, RPC_DEADLINE_MS).await?;
    Ok(Some(outcome.reply.created))
}
