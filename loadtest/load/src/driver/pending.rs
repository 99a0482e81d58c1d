//! Failures that cannot be classified yet (PURE).
//!
//! When an edge dies, its requests fail before the edge list is rewritten. Such a failure waits for
//! `--edge-down-grace`, and counts as abandoned if its edge has left the list by then. Wrong bytes
//! never wait, because the loss of an edge does not excuse them.

use std::{collections::VecDeque, time::Duration};

use super::edges::EdgeList;
use crate::sample::{FailureKind, RequestSample};

/// Maximum number of pending failures. Beyond it, the oldest is classified immediately.
const PENDING_MAX: usize = 65_536;

/// A sample, and whether it is abandoned because its edge left the list.
pub(super) type ClassifiedSample = (RequestSample, bool);

/// Failures that are waiting for their grace period to end.
#[derive(Clone, Debug)]
pub(super) struct PendingFailures {
    /// `None` if edges cannot leave the list; failures then never wait.
    grace: Option<Duration>,
    waiting: VecDeque<RequestSample>,
}

impl PendingFailures {
    /// An empty queue in which each failure waits for `grace`.
    pub(super) fn new(grace: Option<Duration>) -> Self {
        Self { grace, waiting: VecDeque::new() }
    }

    /// True for a sample that may turn out to be abandoned.
    fn may_wait(&self, sample: &RequestSample) -> bool {
        let kind = sample.failure.as_ref().map(|failure| failure.kind);
        let is_final = matches!(kind, None | Some(FailureKind::Wrong | FailureKind::Stale));
        self.grace.is_some() && !is_final
    }

    /// Adds a sample. Returns it if it need not wait, or the oldest failure if the queue is full.
    pub(super) fn push(
        &mut self,
        sample: RequestSample,
        edges: &EdgeList,
    ) -> Option<ClassifiedSample> {
        if !self.may_wait(&sample) {
            return Some((sample, false));
        }
        self.waiting.push_back(sample);
        if self.waiting.len() <= PENDING_MAX {
            return None;
        }
        self.waiting.pop_front().map(|sample| classify(sample, edges))
    }

    /// Removes the failures that can be classified at `now`: those whose edge has left the list,
    /// and those whose grace period has ended.
    pub(super) fn settle(&mut self, now: Duration, edges: &EdgeList) -> Vec<ClassifiedSample> {
        let grace = self.grace.unwrap_or_default();
        let classified = self.waiting.drain(..).map(|sample| classify(sample, edges));
        let is_due =
            |(sample, abandoned): &ClassifiedSample| *abandoned || sample.finished + grace <= now;
        let (due, left): (Vec<_>, Vec<_>) = classified.partition(is_due);
        self.waiting.extend(left.into_iter().map(|(sample, _)| sample));
        due
    }

    /// When the last grace period ends; `None` if no failure is pending.
    pub(super) fn settled_at(&self) -> Option<Duration> {
        Some(self.waiting.iter().map(|sample| sample.finished).max()? + self.grace?)
    }
}

fn classify(sample: RequestSample, edges: &EdgeList) -> ClassifiedSample {
    let abandoned = edges.missing_since(sample.edge, sample.sent);
    (sample, abandoned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::RequestFailure;
    use crate::scenario::EdgeUrl;

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn failed(sent: u64, finished: u64, kind: FailureKind) -> RequestSample {
        let failure = Some(RequestFailure::new(kind, ""));
        RequestSample {
            intended: S(sent),
            sent: S(sent),
            finished: S(finished),
            failure,
            ..RequestSample::default()
        }
    }

    fn abandoned_flags(classified: &[ClassifiedSample]) -> Vec<bool> {
        classified.iter().map(|(_, abandoned)| *abandoned).collect()
    }

    fn edges() -> (EdgeList, Vec<EdgeUrl>) {
        let list: Vec<EdgeUrl> = vec!["http://a:1".parse().unwrap(), "http://b:1".parse().unwrap()];
        let mut edge_list = EdgeList::default();
        edge_list.update(&list, S(0));
        (edge_list, list)
    }

    #[test]
    fn failure_is_abandoned_if_its_edge_leaves_within_the_grace_period() {
        let (mut edge_list, list) = edges();
        let mut pending = PendingFailures::new(Some(S(2)));
        pending.push(failed(9, 10, FailureKind::Closed), &edge_list);
        assert!(pending.settle(S(11), &edge_list).is_empty());
        edge_list.update(&list[1..], S(11));
        assert_eq!(abandoned_flags(&pending.settle(S(11), &edge_list)), [true]);
        assert_eq!(pending.settled_at(), None);
    }

    #[test]
    fn failure_counts_if_its_edge_stays_listed() {
        let (edge_list, _) = edges();
        let mut pending = PendingFailures::new(Some(S(2)));
        pending.push(failed(9, 10, FailureKind::Timeout), &edge_list);
        assert_eq!(pending.settled_at(), Some(S(12)));
        assert_eq!(abandoned_flags(&pending.settle(S(12), &edge_list)), [false]);
    }

    #[test]
    fn failure_is_abandoned_if_its_edge_was_unlisted_during_the_request() {
        let (mut edge_list, list) = edges();
        edge_list.update(&list[1..], S(5));
        edge_list.update(&list, S(7));
        let mut pending = PendingFailures::new(Some(S(0)));
        pending.push(failed(6, 8, FailureKind::Closed), &edge_list);
        pending.push(failed(7, 8, FailureKind::Closed), &edge_list);
        assert_eq!(abandoned_flags(&pending.settle(S(8), &edge_list)), [true, false]);
    }

    #[test]
    fn wrong_bytes_and_successes_are_never_deferred() {
        let pending = PendingFailures::new(Some(S(1)));
        assert!(!pending.may_wait(&failed(0, 1, FailureKind::Wrong)));
        assert!(pending.may_wait(&failed(0, 1, FailureKind::Status)));
        let verified = RequestSample { failure: None, ..failed(0, 1, FailureKind::Status) };
        assert!(!pending.may_wait(&verified));
    }

    #[test]
    fn oldest_failure_is_classified_when_the_queue_is_full() {
        let (edge_list, _) = edges();
        let mut pending = PendingFailures::new(Some(S(100)));
        let classified = (0..=PENDING_MAX as u64).filter_map(|number| {
            pending.push(failed(number, number, FailureKind::Closed), &edge_list)
        });
        let finished: Vec<_> = classified.map(|(sample, _)| sample.finished).collect();
        assert_eq!(finished, [S(0)]);
    }
}
