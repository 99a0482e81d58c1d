//! Changes the sites: a change creates a new revision of their table, which members receive on
//! their sessions. The call waits until all reachable members have applied it.
//!
//! Each super-node knows what its own members have applied, and queries the other super-nodes for
//! the rest. A member that does not apply the sites in time is named in the reply. It serves
//! requests with its older sites until it receives the newest.

use std::collections::{BTreeSet, HashMap};

use futures::future::join_all;
use shoal_base::membership::{Member, Role};
use shoal_base::rpc::with_deadline;
use shoal_proto::limits::{RPC_DEADLINE_MS, SITES_APPLY_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::v1::{self, SitesAppliedReply};
use shoal_proto::{NodeId, RpcError};

use super::SuperNode;
use super::environment::SuperNodeEnv;
use super::index::MemberEntry;
use super::session::OpenSessions;
use crate::{ms, support};

/// PURE. Returns how many members have applied the sites of `revision`, and which have not.
fn count_applied(sessions: &OpenSessions, revision: u64) -> (u32, BTreeSet<NodeId>) {
    let mut newest: HashMap<NodeId, u64> = HashMap::new();
    for session in sessions.values() {
        let known = newest.entry(session.node).or_default();
        *known = session.sites_revision.max(*known);
    }
    let waiting = newest.iter().filter(|(_, applied)| **applied < revision);
    let waiting: BTreeSet<_> = waiting.map(|(id, _)| *id).collect();
    (u32::try_from(newest.len() - waiting.len()).unwrap_or(u32::MAX), waiting)
}

impl SuperNode {
    /// Returns all sites, linearizably.
    ///
    /// # Errors
    /// `Retry` when the tier cannot be read in time.
    pub async fn sites(&self) -> Result<v1::SiteTable, RpcError> {
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        Ok(self.index.sites())
    }

    /// Changes sites; returns when all nodes that can be reached have applied it, or after a
    /// limited time.
    ///
    /// # Errors
    /// `Retry` when it could not be committed in time, `Invalid` when a member cannot read a site.
    pub async fn change_sites(
        &self,
        change: v1::ChangeSites,
    ) -> Result<v1::ChangeSitesReply, RpcError> {
        let mut revision = change.base;
        if !(change.put.is_empty() && change.drop.is_empty()) {
            let members = self.index.members().0;
            support::check_members(
                &self.channels,
                &members,
                self.info.build_version(),
                &change.put,
            )
            .await?;
            let id = change.id;
            let outcome = self.submit(Command::ChangeSites(change)).await?;
            self.raft.wait_applied(outcome.position, ms(WRITE_DEADLINE_MS)).await?;
            let committed = if outcome.reply.refused {
                self.index.find_site_change(id)
            } else {
                Some(outcome.position)
            };
            let Some(position) = committed else {
                let revision = self.index.sites_revision();
                return Ok(v1::ChangeSitesReply { refused: true, revision, applied: None });
            };
            revision = position;
        }
        let applied = Some(self.wait_applied_everywhere(revision).await);
        Ok(v1::ChangeSitesReply { refused: false, revision, applied })
    }

    async fn wait_applied_everywhere(&self, revision: u64) -> SitesAppliedReply {
        let entries = self.index.member_entries();
        let others = entries.iter().map(|entry| &entry.member);
        let others = others.filter(|m| m.role == Role::Super && m.up && m.id != self.id());
        let queries = join_all(others.map(|other| self.query_applied(other, revision, &entries)));
        let (mut sum, remote_replies) =
            tokio::join!(self.sites_applied_here(revision, SITES_APPLY_MS), queries);
        for reply in remote_replies {
            sum.applied_on = sum.applied_on.saturating_add(reply.applied_on);
            sum.waiting_for.extend(reply.waiting_for);
        }
        sum.waiting_for.sort_unstable();
        sum.waiting_for.dedup();
        sum
    }

    /// Asks another super-node. If it does not answer, its members may not have applied the change.
    async fn query_applied(
        &self,
        other: &Member,
        revision: u64,
        entries: &[MemberEntry],
    ) -> SitesAppliedReply {
        let query = async {
            let request = v1::SitesAppliedRequest { revision, wait_ms: SITES_APPLY_MS };
            let deadline = ms(u64::from(SITES_APPLY_MS) + RPC_DEADLINE_MS);
            with_deadline(deadline, self.client(other)?.sites_applied(request)).await
        };
        query.await.unwrap_or_else(|error| {
            tracing::debug!(name = other.name, %error, "a super-node did not report which sites its members have applied");
            let theirs = entries.iter().filter(|entry| entry.super_node == other.id);
            let nodes = theirs.map(|r| &r.member).filter(|m| m.up && m.role == Role::Node);
            let waiting_for = nodes.map(|member| member.name.clone()).collect();
            SitesAppliedReply { applied_on: 0, waiting_for }
        })
    }

    /// Waits until every member with a session here has applied the sites of `revision`, or the
    /// time is up.
    pub(super) async fn sites_applied_here(
        &self,
        revision: u64,
        wait_ms: u32,
    ) -> SitesAppliedReply {
        let until_ms = self.now_ms() + u64::from(wait_ms);
        let name = |id: &NodeId| self.index.member(*id).map_or_else(|| id.to_string(), |m| m.name);
        self.poll_after_acks(|| {
            let (applied_on, waiting) =
                self.sessions.with_open(|open| count_applied(open, revision));
            let is_over = waiting.is_empty() || self.now_ms() >= until_ms;
            let waiting_for = waiting.iter().map(name).collect();
            is_over.then_some(SitesAppliedReply { applied_on, waiting_for })
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::super::session::OpenSession;
    use super::*;

    #[test]
    fn a_member_is_waited_for_while_it_has_a_session() {
        let mut open = OpenSessions::default();
        let session = |id| OpenSession { node: NodeId(id), ..OpenSession::default() };
        open.insert(1, session(11));
        open.insert(2, session(12));
        assert_eq!(count_applied(&open, 5), (0, [NodeId(11), NodeId(12)].into()));
        open.get_mut(&1).unwrap().sites_revision = 5;
        open.get_mut(&2).unwrap().sites_revision = 4;
        assert_eq!(count_applied(&open, 5), (1, [NodeId(12)].into()));
        assert_eq!(count_applied(&open, 4), (2, [].into()));
        // Member 12 opens a second session, with a newer revision.
        open.insert(3, OpenSession { sites_revision: 7, ..session(12) });
        assert_eq!(count_applied(&open, 7), (1, [NodeId(11)].into()));
        open.remove(&1);
        open.remove(&3);
        assert_eq!(count_applied(&open, 5), (0, [NodeId(12)].into()));
    }
}
