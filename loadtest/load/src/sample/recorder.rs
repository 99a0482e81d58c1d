//! Accumulates the results of all requests of a run (PURE).
//!
//! Invariant: every sample is exactly one of verified, failed (with one kind) or abandoned. Only
//! verified requests enter the latency histograms. Failures are counted separately, so that fast
//! refusals cannot improve the latency. Thresholds add the slow failures, so that those cannot either.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::VariantArray;

use super::{
    CacheStatus, FailureKind, GroupSums, IntervalSeries, LatencyHistogram, Phases, PurgeSums,
    RequestCounts, RequestFailure, RequestKind, RequestSample, Timeline, slot,
};

/// Failures per kind that are kept with their details; the rest are only counted. The limit is per
/// kind, so that a flood of one kind does not hide another.
pub(super) const FAILURE_EXAMPLES_PER_KIND_MAX: usize = 3;

/// Maximum failures buffered for [`SampleRecorder::take_recent`].
pub const RECENT_FAILURES_MAX: usize = 64;

/// One failed request, kept for diagnosis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRequest {
    /// Number of the edge; `None` for a request that was never sent.
    pub edge: Option<usize>,
    /// Number of the object.
    pub object: usize,
    /// When it failed.
    pub at: Duration,
    /// The kind and description of the failure.
    pub failure: RequestFailure,
}

/// The totals and histograms of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SampleRecorder {
    /// Verified requests.
    pub verified: u64,
    /// Verified requests whose status is 2xx or 304.
    #[serde(default)]
    pub with_content: u64,
    /// Their body bytes.
    #[serde(default)]
    pub content_bytes: u64,
    /// Verified requests of a replay whose sizes were compared with the log's.
    #[serde(default)]
    pub sized: u64,
    /// Those of them that cannot be the logged content.
    #[serde(default)]
    pub unlike_log: u64,
    /// Requests whose edge left the list while they were in flight.
    pub abandoned: u64,
    /// Resends after a reused connection closed before any response byte.
    pub resent: u64,
    /// Body bytes of all requests, failed ones too.
    pub received_bytes: u64,
    /// Scheduled time to last verified byte.
    pub latency: LatencyHistogram,
    /// Scheduled time to first body byte.
    pub first_byte: LatencyHistogram,
    /// Scheduled time to actual send: the delay that the load tester added.
    pub send_lag: LatencyHistogram,
    /// Scheduled time to failure, for failed requests that were sent and did not time out.
    #[serde(default)]
    time_to_failure: LatencyHistogram,
    /// Verified requests by the status of the nearest cache.
    pub statuses: Vec<(CacheStatus, GroupSums)>,
    /// Replies by their HTTP status.
    #[serde(default)]
    pub status_codes: BTreeMap<u16, u64>,
    /// Bodies that were compared with an earlier one that had the same strong `ETag`.
    #[serde(default)]
    pub compared: u64,
    /// Totals by request kind, for the kinds that occurred.
    pub kinds: BTreeMap<RequestKind, GroupSums>,
    /// Replies to requests that were sent after a purge of their object had been acknowledged.
    pub audited: u64,
    /// Purge results.
    pub purges: PurgeSums,
    /// By edge number.
    pub edges: Vec<RequestCounts>,
    /// By second.
    pub timeline: Timeline,
    /// Sources and latencies of verified requests over time.
    pub course: IntervalSeries,
    /// The first failures.
    pub examples: Vec<FailedRequest>,
    recent: Vec<FailedRequest>,
    failed: [u64; FailureKind::VARIANTS.len()],
    /// The `(object, version)` pairs with at least one verified request.
    touched: HashSet<(usize, u32)>,
}

impl SampleRecorder {
    /// Records a request that was sent. `abandoned` means that its edge left the list.
    pub fn record(&mut self, sample: RequestSample, abandoned: bool) {
        let is_verified = sample.failure.is_none();
        let counts = RequestCounts {
            verified: is_verified.into(),
            failed: (!is_verified && !abandoned).into(),
            abandoned: (!is_verified && abandoned).into(),
            received_bytes: sample.received_bytes,
        };
        self.verified += counts.verified;
        self.abandoned += counts.abandoned;
        self.received_bytes += counts.received_bytes;
        self.resent += u64::from(sample.resent);
        self.audited += u64::from(sample.audited);
        self.compared += u64::from(sample.compared);
        if let Some(status) = sample.status {
            *self.status_codes.entry(status).or_default() += 1;
        }
        self.send_lag.record(sample.sent.saturating_sub(sample.intended));
        *slot(&mut self.edges, sample.edge) += counts;
        self.timeline.second_mut(sample.finished).requests += counts;
        let kind = self.kinds.entry(sample.kind).or_default();
        kind.failed += counts.failed;
        kind.received_bytes += counts.received_bytes;
        match sample.failure {
            None => self.record_verified(&sample),
            Some(_) if abandoned => {}
            Some(failure) => {
                if failure.kind != FailureKind::Timeout {
                    self.time_to_failure.record(sample.finished.saturating_sub(sample.intended));
                }
                let edge = Some(sample.edge);
                let object = sample.object;
                self.record_failure(FailedRequest { edge, object, at: sample.finished, failure });
            }
        }
    }

    /// Records a scheduled request that still could not be sent at `now`.
    pub fn record_unsent(&mut self, object: usize, now: Duration, detail: String) {
        self.timeline.second_mut(now).requests.failed += 1;
        let failure = RequestFailure::new(FailureKind::Unsent, detail);
        self.record_failure(FailedRequest { edge: None, object, at: now, failure });
    }

    /// Failures of one kind.
    pub fn failures_of(&self, kind: FailureKind) -> u64 {
        self.failed[kind as usize]
    }

    /// Failures of all kinds.
    pub fn failures(&self) -> u64 {
        self.failed.iter().sum()
    }

    /// Requests that timed out or were never sent.
    pub fn count_unanswered(&self) -> u64 {
        self.failures_of(FailureKind::Timeout) + self.failures_of(FailureKind::Unsent)
    }

    /// The latency at `quantile` (0 to 1), for a comparison with `limit`. Unanswered requests, and those
    /// that failed later than `limit`, rank above all verified ones. `None` if the quantile is among them.
    pub fn find_judged_quantile_us(&self, quantile: f64, limit: Duration) -> Option<u64> {
        let verified = self.latency.count();
        let late = self.count_unanswered() + self.time_to_failure.count_above(limit);
        let rank = (quantile * (verified + late) as f64).ceil().max(1.0);
        // Half a rank less, so that rounding cannot select the next request.
        (rank <= verified as f64).then(|| self.latency.quantile_us((rank - 0.5) / verified as f64))
    }

    /// The number of verified versions of each object that has any.
    pub fn count_versions_per_object(&self) -> BTreeMap<usize, u64> {
        let mut touched = BTreeMap::new();
        for (object, _) in &self.touched {
            *touched.entry(*object).or_insert(0) += 1;
        }
        touched
    }

    /// Takes the first failures since the previous call.
    pub fn take_recent(&mut self) -> Vec<FailedRequest> {
        std::mem::take(&mut self.recent)
    }

    /// Merges the results of another process that started `start_offset` later. `edges` maps that
    /// process's edge numbers to this recorder's.
    pub fn absorb(&mut self, other: Self, edges: &[usize], start_offset: Duration) {
        self.verified += other.verified;
        self.with_content += other.with_content;
        self.content_bytes += other.content_bytes;
        self.sized += other.sized;
        self.unlike_log += other.unlike_log;
        self.abandoned += other.abandoned;
        self.resent += other.resent;
        self.received_bytes += other.received_bytes;
        self.audited += other.audited;
        self.compared += other.compared;
        for (status, count) in other.status_codes {
            *self.status_codes.entry(status).or_default() += count;
        }
        self.latency.absorb(&other.latency);
        self.first_byte.absorb(&other.first_byte);
        self.send_lag.absorb(&other.send_lag);
        self.time_to_failure.absorb(&other.time_to_failure);
        for (status, sums) in &other.statuses {
            self.status_mut(*status).absorb(sums);
        }
        for (kind, sums) in &other.kinds {
            self.kinds.entry(*kind).or_default().absorb(sums);
        }
        self.purges.absorb(other.purges);
        for (edge, sums) in edges.iter().zip(other.edges) {
            *slot(&mut self.edges, *edge) += sums;
        }
        self.timeline.absorb(&other.timeline, start_offset);
        self.course.absorb(&other.course, start_offset);
        self.failed.iter_mut().zip(other.failed).for_each(|(own, more)| *own += more);
        self.touched.extend(other.touched);
        for mut example in other.examples {
            example.at += start_offset;
            example.edge = example.edge.and_then(|edge| edges.get(edge).copied());
            self.examples.push(example);
        }
        self.examples.sort_by_key(|example| example.at);
        for example in std::mem::take(&mut self.examples) {
            self.keep_example(example);
        }
    }

    fn record_verified(&mut self, sample: &RequestSample) {
        if matches!(sample.status, Some(200..300 | 304)) {
            self.with_content += 1;
            self.content_bytes += sample.received_bytes;
        }
        self.sized += u64::from(sample.is_as_logged.is_some());
        self.unlike_log += u64::from(sample.is_as_logged == Some(false));
        let latency = sample.finished.saturating_sub(sample.intended);
        self.latency.record(latency);
        if let Some(first_byte) = sample.first_byte {
            self.first_byte.record(first_byte.saturating_sub(sample.intended));
        }
        self.touched.insert((sample.object, sample.version));
        self.kinds.entry(sample.kind).or_default().latency.record(latency);
        let status = self.status_mut(sample.cache_status);
        status.received_bytes += sample.received_bytes;
        status.latency.record(latency);
        status.phases += Phases::from_sample(sample);
        let source = sample.cache_status.source;
        self.course.record(sample.finished, source, latency, sample.received_bytes);
        let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let second = self.timeline.second_mut(sample.finished);
        second.latency_max_us = second.latency_max_us.max(latency_us);
    }

    fn record_failure(&mut self, example: FailedRequest) {
        self.failed[example.failure.kind as usize] += 1;
        if self.recent.len() < RECENT_FAILURES_MAX {
            self.recent.push(example.clone());
        }
        self.keep_example(example);
    }

    /// Keeps an example unless there are enough of its kind.
    fn keep_example(&mut self, example: FailedRequest) {
        let is_same_kind = |kept: &&FailedRequest| kept.failure.kind == example.failure.kind;
        if self.examples.iter().filter(is_same_kind).count() < FAILURE_EXAMPLES_PER_KIND_MAX {
            self.examples.push(example);
        }
    }

    fn status_mut(&mut self, status: CacheStatus) -> &mut GroupSums {
        let known = self.statuses.iter().position(|(known, _)| *known == status);
        let at = known.unwrap_or_else(|| {
            self.statuses.push((status, GroupSums::default()));
            self.statuses.len() - 1
        });
        &mut self.statuses[at].1
    }
}

#[cfg(test)]
mod tests;
