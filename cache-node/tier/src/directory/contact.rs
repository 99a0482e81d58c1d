//! Notices a lost tier before the session lease expires. Misses then go to the home nodes at once.
//! If they waited for the lease, six seconds of misses would reach the origin together.
//!
//! The tier is *silent* once every voter that is up has failed a call while the session's heartbeats are
//! overdue. An election, or the failure of one super-node among several, does not meet both conditions.

use shoal_proto::RpcError;
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ContactState {
    Answering,
    #[default]
    Overdue,
    Silent,
}

/// Whether the tier answers this node.
#[derive(Debug, Default)]
pub(super) struct TierContact(watch::Sender<ContactState>);

impl TierContact {
    /// The session lease was renewed.
    pub(super) fn record_answer(&self) {
        self.0.send_replace(ContactState::Answering);
    }

    /// A heartbeat was not answered before the next, or the session has ended.
    pub(super) fn record_overdue(&self) {
        self.advance(ContactState::Answering, ContactState::Overdue);
    }

    pub(super) fn record_all_voters_failed(&self) {
        self.advance(ContactState::Overdue, ContactState::Silent);
    }

    fn advance(&self, from: ContactState, to: ContactState) {
        self.0.send_if_modified(|state| *state == from && std::mem::replace(state, to) != to);
    }

    pub(super) fn is_silent(&self) -> bool {
        *self.0.borrow() == ContactState::Silent
    }

    /// Runs a call to the tier, and abandons it when the tier is silent.
    pub(super) async fn unless_silent<T>(
        &self,
        call: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        let mut state = self.0.subscribe();
        tokio::select! {
            biased;
            _ = state.wait_for(|state| *state == ContactState::Silent) => {
                Err(RpcError::retry("no super-node answers"))
            }
            result = call => result,
        }
    }
}
