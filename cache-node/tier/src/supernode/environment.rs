//! The interface between a super-node's logic and its runtime. Production implements it over Raft
//! and sockets (`node`), the simulation over its own network in virtual time (`sim/node`).

use std::collections::BTreeMap;
use std::future::Future;

use shoal_base::membership::tier::TierId;
use shoal_base::membership::{ClusterView, Member};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::{NodeId, RpcError};

use super::batch::CommandOutcome;
use super::changes::{self, EncodedChange};
use super::index::Index;
use super::ledger::{FenceAckState, SessionLedger};
use super::purge::{Absences, UnfencedWrites};
use super::raft::{ReadUrgency, TierState};
use super::timing::Timing;
use super::view;
use crate::fences::FenceRule;
use crate::home::Home;

/// The runtime of one super-node. Times are its monotonic milliseconds.
pub(super) trait SuperNodeEnv: Home {
    /// The node information that this super-node advertises.
    fn info(&self) -> &v1::NodeInfo;

    /// This super-node's id.
    fn me(&self) -> NodeId {
        NodeId(self.info().node_id)
    }

    /// The session id under which this process is registered as a member.
    fn incarnation(&self) -> u64;

    /// The tier whose index is kept here.
    fn tier_id(&self) -> Option<TierId>;

    /// The tier's timeouts and intervals.
    fn timing(&self) -> Timing;

    /// The current time.
    fn now_ms(&self) -> u64;

    /// The system's clock in Unix milliseconds, which may be wrong.
    fn wall_ms(&self) -> u64;

    /// Sleeps for `ms` milliseconds.
    fn sleep(&self, ms: u64) -> impl Future<Output = ()> + Send;

    /// The replicated state.
    fn index(&self) -> &Index;

    /// The tier as this super-node knows it now.
    fn tier_state(&self) -> TierState;

    /// The cluster as this super-node knows it now.
    fn current_view(&self) -> ClusterView {
        let (members, epoch) = self.index().members();
        view::build(&members, epoch, &self.tier_state())
    }

    /// Returns the view change for a member that knows the members at position `known`. It may lack
    /// the newest changes.
    fn view_change(&self, known: u64) -> EncodedChange {
        changes::encode(&self.index().members_snapshot().since(known), &self.tier_state())
    }

    /// Runs `use_ledger` with the sessions.
    fn ledger<T>(&self, use_ledger: impl FnOnce(&mut SessionLedger) -> T) -> T;

    /// Runs `use_absences` with the absent super-nodes.
    fn absences<T>(&self, use_absences: impl FnOnce(&mut Absences) -> T) -> T;

    /// Runs `use_writes` with the recent writes that got no fence.
    fn unfenced_writes<T>(&self, use_writes: impl FnOnce(&mut UnfencedWrites) -> T) -> T;

    /// Marks the pins that the applied fence at a position covers, and returns their serials.
    fn mark_purged_pins(
        &self,
        _: &FenceRule,
        _: u64,
    ) -> impl Future<Output = Result<Vec<u64>, RpcError>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Commits a command through Raft.
    ///
    /// # Errors
    /// `Retry` when it is not known to be committed in time.
    fn commit(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<CommandOutcome, RpcError>> + Send;

    /// Waits until the log is applied here up to `position`.
    ///
    /// # Errors
    /// `Retry` when that takes longer.
    fn wait_applied(
        &self,
        position: u64,
        deadline_ms: u64,
    ) -> impl Future<Output = Result<(), RpcError>> + Send;

    /// Waits until everything is applied here that was committed before the call.
    ///
    /// # Errors
    /// `Retry` when no quorum answers in time.
    fn read_barrier(&self, deadline_ms: u64) -> impl Future<Output = Result<(), RpcError>> + Send {
        self.read_barrier_with(ReadUrgency::Immediate, deadline_ms)
    }

    /// Like [`SuperNodeEnv::read_barrier`], with a choice of the message that confirms the read.
    fn read_barrier_with(
        &self,
        urgency: ReadUrgency,
        deadline_ms: u64,
    ) -> impl Future<Output = Result<(), RpcError>> + Send;

    /// Records that everything committed up to this time has been applied here.
    fn mark_in_touch(&self, at_ms: u64);

    /// The last time that was recorded so.
    fn in_touch_at_ms(&self) -> Option<u64>;

    /// Whether this super-node is up to date: it has applied everything that was committed until
    /// very recently.
    fn in_touch(&self) -> bool;

    /// Whether this super-node is the leader.
    fn is_leader(&self) -> bool;

    /// On the leader: whether another super-node has responded recently.
    fn is_responsive(&self, id: NodeId) -> bool;

    /// Returns each local member's acknowledgement state for the fence at `position`, and until
    /// when members may hold leases from an earlier process of this super-node.
    fn fence_acks(&self, position: u64) -> (BTreeMap<NodeId, FenceAckState>, u64) {
        let now_ms = self.now_ms();
        self.ledger(|ledger| (ledger.fence_acks(now_ms, position), ledger.former_until_ms()))
    }

    /// The lists of witnesses by which a node may have a peer lease: the current one, and the former.
    fn list_witnesses(&self) -> Vec<Vec<v1::NodeInfo>> {
        self.index().list_witnesses()
    }

    /// Calls `check` until it returns a value: after each acknowledgement from a member, and
    /// periodically.
    fn poll_after_acks<T: Send>(
        &self,
        check: impl FnMut() -> Option<T> + Send,
    ) -> impl Future<Output = T> + Send;

    /// Queries the process at a member's address; `None` if none answers.
    fn identify(&self, member: &Member) -> impl Future<Output = Option<v1::IdentifyReply>> + Send;

    /// Asks another super-node to confirm a fence, see `purge::deliver`.
    ///
    /// # Errors
    /// When it does not answer in time.
    fn request_confirmation(
        &self,
        other: &Member,
        position: u64,
        deadline_ms: u64,
    ) -> impl Future<Output = Result<v1::FencesAckedReply, RpcError>> + Send;
}
