//! Totals for groups of requests and for purges (PURE). Totals from several processes can be added.

use std::{ops::AddAssign, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{LatencyHistogram, RequestSample};

/// Maximum distinct failure reasons that are kept.
const REASONS_MAX: usize = 3;

/// Request counts by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequestCounts {
    /// Requests whose every byte was right.
    pub verified: u64,
    /// Requests that failed.
    pub failed: u64,
    /// Requests whose edge went away.
    pub abandoned: u64,
    /// Body bytes of all of them.
    pub received_bytes: u64,
}

impl AddAssign for RequestCounts {
    fn add_assign(&mut self, other: Self) {
        self.verified += other.verified;
        self.failed += other.failed;
        self.abandoned += other.abandoned;
        self.received_bytes += other.received_bytes;
    }
}

/// Totals for the requests of one [`super::RequestKind`], one [`super::CacheStatus`] or one source.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GroupSums {
    /// Failed requests, excluding those that were never sent.
    pub failed: u64,
    /// Body bytes.
    pub received_bytes: u64,
    /// Latency of the verified requests; the histogram also provides their count.
    pub latency: LatencyHistogram,
    /// Total time per phase.
    pub phases: Phases,
}

impl GroupSums {
    /// Adds the totals of another group.
    pub fn absorb(&mut self, other: &Self) {
        self.failed += other.failed;
        self.received_bytes += other.received_bytes;
        self.latency.absorb(&other.latency);
        self.phases += other.phases;
    }
}

/// The consecutive phases of a request's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phases {
    /// Scheduled time to sent: the load tester's own lag.
    pub unsent: Duration,
    /// Sent to first byte of the body.
    pub waiting: Duration,
    /// First to last byte.
    pub body: Duration,
}

impl Phases {
    pub(super) fn from_sample(sample: &RequestSample) -> Self {
        let first_byte = sample.first_byte.unwrap_or(sample.finished);
        Self {
            unsent: sample.sent.saturating_sub(sample.intended),
            waiting: first_byte.saturating_sub(sample.sent),
            body: sample.finished.saturating_sub(first_byte),
        }
    }

    /// The sum of all phases.
    pub fn total(self) -> Duration {
        self.unsent + self.waiting + self.body
    }
}

impl AddAssign for Phases {
    fn add_assign(&mut self, other: Self) {
        self.unsent += other.unsent;
        self.waiting += other.waiting;
        self.body += other.body;
    }
}

/// Totals for the purges of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PurgeSums {
    /// Purges that every node confirmed, or whose unreachable nodes' leases expired.
    pub acknowledged: u64,
    /// Purges that were not acknowledged; older versions then do not count as stale.
    pub failed: u64,
    /// Time from request to acknowledgement, for acknowledged purges.
    pub took: LatencyHistogram,
    /// The first distinct failure reasons.
    pub reasons: Vec<String>,
}

impl PurgeSums {
    /// Records the time until a purge was acknowledged, or the reason why it failed.
    pub fn record(&mut self, result: Result<Duration, String>) {
        match result {
            Ok(took) => {
                self.acknowledged += 1;
                self.took.record(took);
            }
            Err(reason) => {
                self.failed += 1;
                self.keep_reason(reason);
            }
        }
    }

    pub(super) fn absorb(&mut self, other: Self) {
        self.acknowledged += other.acknowledged;
        self.failed += other.failed;
        self.took.absorb(&other.took);
        other.reasons.into_iter().for_each(|reason| self.keep_reason(reason));
    }

    fn keep_reason(&mut self, reason: String) {
        if self.reasons.len() < REASONS_MAX && !self.reasons.contains(&reason) {
            self.reasons.push(reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_different_reasons_are_kept() {
        let mut sums = PurgeSums::default();
        sums.record(Ok(Duration::from_millis(5)));
        for number in 0..10 {
            sums.record(Err(format!("reason {}", number / 2)));
        }
        assert_eq!((sums.acknowledged, sums.failed, sums.took.count()), (1, 10, 1));
        assert_eq!(sums.reasons, ["reason 0", "reason 1", "reason 2"]);
    }
}
