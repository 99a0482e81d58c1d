//! The causes for which a node refuses work, and their counters.

use std::sync::Arc;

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

/// One counter per [`OverloadCause`].
#[derive(Clone, Debug)]
pub struct PerOverloadCause(Arc<[IntCounter; OverloadCause::ALL.len()]>);

impl PerOverloadCause {
    /// The counter of one cause.
    pub fn get(&self, cause: OverloadCause) -> &IntCounter {
        &self.0[cause as usize]
    }
}

impl From<IntCounterVec> for PerOverloadCause {
    fn from(counters: IntCounterVec) -> Self {
        Self(Arc::new(OverloadCause::ALL.map(|cause| counters.with_label_values(&[cause.name()]))))
    }
}
