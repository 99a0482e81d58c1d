//! The causes for which a node refuses work, and their counters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus::{IntCounter, IntCounterVec};

named! {
    /// What a node lacks when it refuses work.
    pub enum OverloadCause {
        /// Requests arrive faster than its threads can serve them.
        Cpu = "cpu",
        /// Its budget for memory is used up.
        Memory = "memory",
    }
}

/// For how long after a refusal a node counts as overloaded, in milliseconds.
const OVERLOADED_MS: u64 = 60_000;

#[derive(Debug)]
struct CauseRefusals {
    counter: IntCounter,
    /// Until when the node counts as overloaded, in Unix milliseconds.
    recent_until_ms: AtomicU64,
}

/// The refusals per [`OverloadCause`].
#[derive(Clone, Debug)]
pub struct PerOverloadCause(Arc<[CauseRefusals; OverloadCause::ALL.len()]>);

impl PerOverloadCause {
    /// The counter of one cause.
    pub fn get(&self, cause: OverloadCause) -> &IntCounter {
        &self.0[cause as usize].counter
    }

    /// Counts a refusal at a Unix time.
    pub fn record(&self, cause: OverloadCause, now_ms: u64) {
        self.get(cause).inc();
        self.0[cause as usize].recent_until_ms.store(now_ms + OVERLOADED_MS, Ordering::Relaxed);
    }

    /// The names of the causes that had a refusal within the last minute.
    pub fn list_recent(&self, now_ms: u64) -> Vec<String> {
        let is_recent = |cause: &OverloadCause| {
            now_ms < self.0[*cause as usize].recent_until_ms.load(Ordering::Relaxed)
        };
        OverloadCause::ALL.into_iter().filter(is_recent).map(|it| it.name().to_owned()).collect()
    }
}

impl From<IntCounterVec> for PerOverloadCause {
    fn from(counters: IntCounterVec) -> Self {
        Self(Arc::new(OverloadCause::ALL.map(|cause| CauseRefusals {
            counter: counters.with_label_values(&[cause.name()]),
            recent_until_ms: AtomicU64::new(0),
        })))
    }
}
