//! Lets only a few sessions begin at a time. A new session costs much more than a heartbeat: without
//! turns, a crowd of members delays the answers to heartbeats, which breaks more sessions, and the tier
//! never catches up.
//!
//! A turn lasts until the member has read its welcome and its view, and is heard from. So sessions begin
//! as fast as super-nodes, network and members allow, and no faster.
//!
//! Invariants: turns are given in the order of arrival; waiting and turns are bounded in time and number.

use prometheus::IntGauge;
use shoal_proto::limits::{MEMBERS_MAX, WELCOME_WAIT_MS};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::ms;

/// Places for sessions that begin.
pub(super) const PLACES: u32 = 128;
/// The places of a session that needs the whole view. A member that only moves here takes one: it
/// mostly waits for a commit, and its lease is running out.
const WHOLE_VIEW_PLACES: usize = 4;
/// This many members in the view that a session begins with cost it one more place.
const MEMBERS_PER_PLACE: usize = 250;
/// How long a turn lasts after the welcome if the member stays silent, in milliseconds.
pub(super) const SILENT_TURN_MS: u64 = 2_000;

const _: () = assert!(WHOLE_VIEW_PLACES + MEMBERS_MAX / MEMBERS_PER_PLACE < PLACES as usize);

/// The right to begin a session, until it is dropped.
pub(super) type Turn<'a> = SemaphorePermit<'a>;

/// The turns of one super-node.
pub(super) struct Turns {
    places: Semaphore,
    queue: Semaphore,
    waiting: IntGauge,
}

/// A place in the queue, which is counted while it exists.
struct Waiting<'a> {
    _place: SemaphorePermit<'a>,
    count: &'a IntGauge,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.count.dec();
    }
}

impl Turns {
    /// Creates free turns. `waiting` shows how many members wait.
    pub(super) fn new(waiting: IntGauge) -> Self {
        let places = Semaphore::new(PLACES as usize);
        Self { places, queue: Semaphore::new(MEMBERS_MAX), waiting }
    }

    /// Refuses all members that wait, and all later ones.
    pub(super) fn close(&self) {
        self.places.close();
    }

    /// Waits for the turn of a session that begins with a view of so many `members`; `None` if it does
    /// not come within [`WELCOME_WAIT_MS`].
    pub(super) async fn take(&self, members: usize) -> Option<Turn<'_>> {
        let _waiting = Waiting { _place: self.queue.try_acquire().ok()?, count: &self.waiting };
        self.waiting.inc();
        let for_view = WHOLE_VIEW_PLACES + members.min(MEMBERS_MAX) / MEMBERS_PER_PLACE;
        let places = if members == 0 { 1 } else { u32::try_from(for_view).ok()? };
        tokio::time::timeout(ms(WELCOME_WAIT_MS), self.places.acquire_many(places)).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    fn turns() -> Turns {
        Turns::new(IntGauge::new("waiting", "members that wait").unwrap())
    }

    #[tokio::test]
    async fn sessions_with_large_views_take_more_places_and_are_not_overtaken() {
        let turns = turns();
        let first = turns.take(MEMBERS_MAX).await.unwrap();
        let _second = turns.take(MEMBERS_MAX).await.unwrap();
        let (mut large, mut small) = (pin!(turns.take(MEMBERS_MAX)), pin!(turns.take(0)));
        assert!(poll!(&mut large).is_pending() && poll!(&mut small).is_pending());
        assert_eq!(turns.waiting.get(), 2);
        drop(first);
        let (large, small) = (large.await, small.await);
        assert!(large.is_some() && small.is_some());
        assert_eq!(turns.waiting.get(), 0);
    }

    #[tokio::test]
    async fn a_member_that_gives_up_leaves_the_queue() {
        let turns = turns();
        let _all = turns.places.acquire_many(PLACES).await.unwrap();
        let mut waits = Box::pin(turns.take(0));
        assert!(poll!(&mut waits).is_pending());
        drop(waits);
        assert_eq!((turns.waiting.get(), turns.queue.available_permits()), (0, MEMBERS_MAX));
    }
}
