//! Moves the sessions of a stopping super-node to the other super-nodes.
//!
//! If thousands of members lost their sessions at once, they would queue at the other super-nodes
//! until their leases expired. So sessions end in groups, and the remaining ones are still renewed.
//!
//! Invariant: the groups delay a stop by at most [`GROUPS_MAX`] pauses.

use std::sync::atomic::Ordering;

use super::SuperNode;
use super::session::Sessions;
use crate::ms;

/// The size of the last group. Up to this many sessions can safely end at once.
const LAST_GROUP_SESSIONS: usize = 300;
/// The smallest size of the groups before the last one.
const GROUP_SESSIONS_MIN: usize = 50;
/// Most groups before the last one. With more sessions, the groups are larger.
const GROUPS_MAX: usize = 60;
/// The pause after a group, in milliseconds.
const GROUP_PAUSE_MS: u64 = 100;

impl SuperNode {
    /// Ends all sessions, and transfers leadership.
    pub(super) async fn hand_over(&self) {
        if self.sessions.with_open(|open| open.len()) > LAST_GROUP_SESSIONS {
            self.session_gate.close();
            // Each new session needs a commit, which a later change of leader would delay.
            self.give_up_leadership().await;
            end_in_groups(&self.sessions).await;
        }
        self.leaving.store(true, Ordering::Relaxed);
        self.sessions.end_all();
        self.give_up_leadership().await;
    }

    async fn give_up_leadership(&self) {
        if let Err(error) = self.raft.transfer_leader_away().await {
            tracing::warn!(%error, "could not transfer leadership");
        }
    }
}

/// Ends all sessions except the last group.
async fn end_in_groups(sessions: &Sessions) {
    let ids: Vec<u64> =
        sessions.with_open(|open| open.keys().copied().skip(LAST_GROUP_SESSIONS).collect());
    for group in ids.chunks(ids.len().div_ceil(GROUPS_MAX).max(GROUP_SESSIONS_MIN)) {
        group.iter().for_each(|id| sessions.end(*id));
        tokio::time::sleep(ms(GROUP_PAUSE_MS)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::super::Timing;
    use super::super::ledger::SessionLedger;
    use super::super::session::OpenSession;
    use super::*;

    #[tokio::test]
    async fn many_sessions_end_in_groups() {
        let sessions = Sessions::new(SessionLedger::new(Timing::default(), 0));
        sessions.with_open(|open| open.extend((0..420).map(|id| (id, OpenSession::default()))));
        let count_ended =
            || sessions.with_open(|open| open.values().filter(|it| it.end.is_cancelled()).count());
        let mut ending = pin!(end_in_groups(&sessions));
        assert!(poll!(&mut ending).is_pending());
        assert_eq!(count_ended(), GROUP_SESSIONS_MIN);
        ending.await;
        assert_eq!(count_ended(), 420 - LAST_GROUP_SESSIONS);
    }
}
