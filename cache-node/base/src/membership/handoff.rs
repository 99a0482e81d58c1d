//! PURE. Decides which objects a draining node still has to hand over, and to which nodes.
//!
//! `now` is the time since a fixed moment.
//!
//! Invariant: an object is safe only if the index names another holder of the whole object that is
//! up and not draining itself.

use std::collections::HashMap;
use std::time::Duration;

use shoal_proto::{NodeId, ObjectKey};

use super::ClusterView;
use super::owners::rank;

/// Time for a small copy to appear in the index, in milliseconds.
const COPY_TIMEOUT_MS: u64 = 3_000;
/// Slowest expected copy, in bytes per second.
const SLOWEST_BYTES_S: u64 = 256 * 1024;
/// Delay before the same node is asked again after it has refused, in milliseconds.
const RETRY_DELAY_MS: u64 = 500;

/// The next step for one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOffStep {
    /// Another node has the object.
    Safe {
        /// Size of the copy that a node made on request, if one did.
        copied_bytes: Option<u64>,
    },
    /// Ask this node to take a copy.
    RequestCopy(NodeId),
    /// A copy is in progress.
    Wait,
    /// No other node is available.
    NoTarget,
}

/// The requests for copies so far.
#[derive(Debug, Default)]
pub struct HandOff {
    requests: HashMap<ObjectKey, PendingCopy>,
}

#[derive(Debug)]
struct PendingCopy {
    attempts: usize,
    /// Do not ask again before this time.
    until: Duration,
    /// The size of the copy; `None` if the last node refused.
    accepted_bytes: Option<u64>,
}

impl HandOff {
    /// Decides the next step for an object of `me` whose other holders are `holders`.
    pub fn next_step(
        &mut self,
        now: Duration,
        key: &ObjectKey,
        holders: &[NodeId],
        me: NodeId,
        view: &ClusterView,
    ) -> HandOffStep {
        let others = || view.nodes_staying().map(|member| member.id).filter(|id| *id != me);
        if others().any(|id| holders.contains(&id)) {
            let request = self.requests.remove(key);
            return HandOffStep::Safe {
                copied_bytes: request.and_then(|request| request.accepted_bytes),
            };
        }
        let attempts = match self.requests.get(key) {
            Some(request) if now < request.until => return HandOffStep::Wait,
            Some(request) => request.attempts,
            None => 0,
        };
        let ranked = rank(key, others());
        match ranked.len() {
            0 => HandOffStep::NoTarget,
            count => HandOffStep::RequestCopy(ranked[attempts % count]),
        }
    }

    /// Records that a copy was requested from a node: it accepted `accepted_bytes`, or refused.
    pub fn record_request(&mut self, now: Duration, key: ObjectKey, accepted_bytes: Option<u64>) {
        let timeout_ms = match accepted_bytes {
            Some(bytes) => COPY_TIMEOUT_MS + bytes.saturating_mul(1_000) / SLOWEST_BYTES_S,
            None => RETRY_DELAY_MS,
        };
        let until = now + Duration::from_millis(timeout_ms);
        let attempts = self.requests.get(&key).map_or(0, |before| before.attempts) + 1;
        self.requests.insert(key, PendingCopy { attempts, until, accepted_bytes });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    const KEY: ObjectKey = ObjectKey::new([7; 32]);
    const ME: NodeId = NodeId(1);

    fn view(members: &[(u64, bool, bool)]) -> ClusterView {
        let member = |(id, up, draining): &(u64, bool, bool)| Member {
            up: *up,
            draining: *draining,
            ..Member::node(NodeId(*id), format!("node-{id}"))
        };
        ClusterView { members: members.iter().map(member).collect(), ..Default::default() }
    }

    #[test]
    fn object_is_safe_only_on_a_node_that_is_up_and_not_draining() {
        let (now, mut hand_off) = (Duration::ZERO, HandOff::default());
        let cluster =
            view(&[(1, true, true), (2, true, true), (3, false, false), (4, true, false)]);
        let mut next = |holders: &[u64]| {
            let holders: Vec<_> = holders.iter().copied().map(NodeId).collect();
            hand_off.next_step(now, &KEY, &holders, ME, &cluster)
        };
        assert_eq!(next(&[1, 4]), HandOffStep::Safe { copied_bytes: None });
        assert_eq!(next(&[1]), HandOffStep::RequestCopy(NodeId(4)), "its own copy leaves with it");
        assert_eq!(next(&[1, 2]), HandOffStep::RequestCopy(NodeId(4)), "the other leaves too");
        assert_eq!(next(&[1, 3]), HandOffStep::RequestCopy(NodeId(4)), "the other is down");
    }

    #[test]
    fn next_node_is_tried_after_a_copy_times_out() {
        let (start, mut hand_off) = (Duration::from_secs(9), HandOff::default());
        let cluster = view(&[(1, true, true), (2, true, false), (3, true, false)]);
        let after = |ms| start + Duration::from_millis(ms);
        let HandOffStep::RequestCopy(first) = hand_off.next_step(start, &KEY, &[], ME, &cluster)
        else {
            panic!()
        };
        hand_off.record_request(start, KEY, Some(SLOWEST_BYTES_S));
        assert_eq!(hand_off.next_step(after(3_999), &KEY, &[], ME, &cluster), HandOffStep::Wait);
        let HandOffStep::RequestCopy(second) =
            hand_off.next_step(after(4_000), &KEY, &[], ME, &cluster)
        else {
            panic!()
        };
        assert_ne!(first, second);
        hand_off.record_request(after(4_000), KEY, None);
        assert_eq!(hand_off.next_step(after(4_100), &KEY, &[], ME, &cluster), HandOffStep::Wait);
        assert_eq!(
            hand_off.next_step(after(4_500), &KEY, &[], ME, &cluster),
            HandOffStep::RequestCopy(first)
        );
        hand_off.record_request(after(4_500), KEY, Some(7));
        let safe = hand_off.next_step(after(4_600), &KEY, &[first], ME, &cluster);
        assert_eq!(safe, HandOffStep::Safe { copied_bytes: Some(7) });
    }

    #[test]
    fn there_is_no_target_when_all_nodes_drain() {
        let mut hand_off = HandOff::default();
        let alone = view(&[(1, true, true), (2, true, true)]);
        assert_eq!(
            hand_off.next_step(Duration::ZERO, &KEY, &[ME], ME, &alone),
            HandOffStep::NoTarget
        );
    }
}
