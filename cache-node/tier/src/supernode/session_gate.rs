//! Limits how many sessions start at a time. A new session costs much more than a heartbeat:
//! without a limit, a burst of members delays heartbeat replies, which breaks more sessions, and
//! the tier never catches up.
//!
//! A permit is held until the member has read its welcome and its view, and sends a message. So
//! sessions start only as fast as super-nodes, network and members can handle them.
//!
//! A member waits up to 3 s, and then tries the next super-node. A member that hangs keeps its
//! permit for some seconds.
//!
//! Invariants: permits are granted in order of arrival; waiters and permits are bounded in time and
//! number.

use prometheus::IntGauge;
use shoal_proto::limits::{MEMBERS_MAX, WELCOME_WAIT_MS};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::ms;

/// Permits shared by all starting sessions.
pub(super) const PERMITS: u32 = 128;
/// The number of permits for a session that needs the whole view. A member that only moves here
/// from another super-node takes one permit: it mostly waits for a commit, and its lease is running
/// out.
const WHOLE_VIEW_PERMITS: usize = 4;
/// A session needs one more permit per this many members in its initial view.
const MEMBERS_PER_PERMIT: usize = 250;
/// How long a permit is held after the welcome if the member stays silent, in milliseconds.
pub(super) const SILENT_PERMIT_MS: u64 = 2_000;

const _: () = assert!(WHOLE_VIEW_PERMITS + MEMBERS_MAX / MEMBERS_PER_PERMIT < PERMITS as usize);

/// The right to begin a session, until it is dropped.
pub(super) type SessionPermit<'a> = SemaphorePermit<'a>;

/// Hands out the session permits of one super-node.
pub(super) struct SessionGate {
    permits: Semaphore,
    queue: Semaphore,
    waiting: IntGauge,
}

/// A place in the queue, which is counted while it exists.
struct QueuedMember<'a> {
    _permit: SemaphorePermit<'a>,
    count: &'a IntGauge,
}

impl Drop for QueuedMember<'_> {
    fn drop(&mut self) {
        self.count.dec();
    }
}

impl SessionGate {
    /// Creates a gate with all permits free. `waiting` exports the number of waiting members.
    pub(super) fn new(waiting: IntGauge) -> Self {
        let permits = Semaphore::new(PERMITS as usize);
        Self { permits, queue: Semaphore::new(MEMBERS_MAX), waiting }
    }

    /// Refuses all members that wait, and all later ones.
    pub(super) fn close(&self) {
        self.permits.close();
    }

    /// Waits for the permit of a session whose initial view has `members` members; `None` if it is
    /// not granted within [`WELCOME_WAIT_MS`].
    pub(super) async fn acquire(&self, members: usize) -> Option<SessionPermit<'_>> {
        let _waiting =
            QueuedMember { _permit: self.queue.try_acquire().ok()?, count: &self.waiting };
        self.waiting.inc();
        let for_view = WHOLE_VIEW_PERMITS + members.min(MEMBERS_MAX) / MEMBERS_PER_PERMIT;
        let permit_count = if members == 0 { 1 } else { u32::try_from(for_view).ok()? };
        tokio::time::timeout(ms(WELCOME_WAIT_MS), self.permits.acquire_many(permit_count))
            .await
            .ok()?
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    fn gate() -> SessionGate {
        SessionGate::new(IntGauge::new("waiting", "members that wait").unwrap())
    }

    #[tokio::test]
    async fn sessions_with_large_views_take_more_permits_and_are_not_overtaken() {
        let gate = gate();
        let first = gate.acquire(MEMBERS_MAX).await.unwrap();
        let _second = gate.acquire(MEMBERS_MAX).await.unwrap();
        let mut large = pin!(gate.acquire(MEMBERS_MAX));
        let mut small = pin!(gate.acquire(0));
        assert!(poll!(&mut large).is_pending() && poll!(&mut small).is_pending());
        assert_eq!(gate.waiting.get(), 2);
        drop(first);
        let large = large.await;
        let small = small.await;
        assert!(large.is_some() && small.is_some());
        assert_eq!(gate.waiting.get(), 0);
    }

    #[tokio::test]
    async fn a_member_that_gives_up_leaves_the_queue() {
        let gate = gate();
        let _all = gate.permits.acquire_many(PERMITS).await.unwrap();
        let mut waits = Box::pin(gate.acquire(0));
        assert!(poll!(&mut waits).is_pending());
        drop(waits);
        assert_eq!((gate.waiting.get(), gate.queue.available_permits()), (0, MEMBERS_MAX));
    }
}
