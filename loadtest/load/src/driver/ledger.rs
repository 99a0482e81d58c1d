//! The mutable state that the tasks of a run share: totals, edges and unclassified failures (PURE).
//!
//! One lock protects it. The lock is held briefly, and never across an await or a send.

use std::{iter::Sum, time::Duration};

use serde::{Deserialize, Serialize};

use super::edges::EdgeList;
use super::pending::PendingFailures;
use crate::sample::{FailureKind, RequestSample, SampleRecorder};
use crate::scenario::EdgeUrl;

/// Counts for the progress display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LiveCounts {
    /// Requests verified.
    pub(super) verified: u64,
    /// Requests failed.
    pub(super) failed: u64,
    /// Failed requests that received wrong bytes.
    pub(super) wrong: u64,
    /// Requests abandoned.
    pub(super) abandoned: u64,
    /// Number of resends.
    pub(super) resent: u64,
    /// Body bytes received.
    pub(super) received_bytes: u64,
}

impl Sum for LiveCounts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self {
            verified: sum.verified + one.verified,
            failed: sum.failed + one.failed,
            wrong: sum.wrong + one.wrong,
            abandoned: sum.abandoned + one.abandoned,
            resent: sum.resent + one.resent,
            received_bytes: sum.received_bytes + one.received_bytes,
        })
    }
}

/// The shared state of a run.
#[derive(Debug)]
pub(super) struct RunLedger {
    pub(super) recorder: SampleRecorder,
    pub(super) edges: EdgeList,
    pub(super) pending: PendingFailures,
    /// Requests that were sent.
    pub(super) sent: u64,
    /// Requests that were delayed by `--max-in-flight`.
    pub(super) held_back: u64,
}

impl RunLedger {
    /// An empty ledger. With `down_grace`, failures wait that long before they are classified.
    pub(super) fn new(down_grace: Option<Duration>) -> Self {
        let recorder = SampleRecorder::default();
        let edges = EdgeList::default();
        Self { recorder, edges, pending: PendingFailures::new(down_grace), sent: 0, held_back: 0 }
    }

    /// Picks the edge for request `number`, and counts the request as sent.
    pub(super) fn pick(&mut self, number: u64) -> Option<(usize, EdgeUrl)> {
        let picked = self.edges.pick(number);
        self.sent += u64::from(picked.is_some());
        picked
    }

    /// Records a finished request, or defers a failure until it is known whether its edge left the
    /// list.
    pub(super) fn record(&mut self, sample: RequestSample) {
        if let Some((sample, abandoned)) = self.pending.push(sample, &self.edges) {
            self.recorder.record(sample, abandoned);
        }
    }

    /// Records the pending failures that can be classified at `now`.
    pub(super) fn settle(&mut self, now: Duration) {
        for (sample, abandoned) in self.pending.settle(now, &self.edges) {
            self.recorder.record(sample, abandoned);
        }
    }

    /// The counts so far.
    pub(super) fn live(&self) -> LiveCounts {
        let recorder = &self.recorder;
        LiveCounts {
            verified: recorder.verified,
            failed: recorder.failures(),
            wrong: recorder.failures_of(FailureKind::Wrong),
            abandoned: recorder.abandoned,
            resent: recorder.resent,
            received_bytes: recorder.received_bytes,
        }
    }
}
