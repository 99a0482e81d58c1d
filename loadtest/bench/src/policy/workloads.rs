//! The workloads of the offload benchmark in which nothing expires, as traces (PURE).

use clap::ValueEnum;
use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::workload::trace::TraceRequest;

use crate::http::offload::patterns::PatternGenerator;

/// Generated requests for web objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PolicyWorkload {
    /// Popularity follows Zipf's law and never changes.
    Steady,
    /// The same, after a crawler has read more than the cache holds.
    Crawler,
    /// Objects appear steadily, and are read about five times while they are recent.
    News,
    /// Other objects become popular.
    Shift,
}

impl PolicyWorkload {
    /// Returns the requests for a cache of this size, and how many of them are the warm-up.
    pub(super) fn draw(self, capacity_bytes: u64, seed: u64) -> (Vec<TraceRequest>, usize) {
        let generator = PatternGenerator { seed, disk_bytes: capacity_bytes, requests: None };
        let (warm_up, measured) = match self {
            Self::Steady => generator.draw_steady(),
            Self::Crawler => generator.draw_crawler(),
            Self::News => generator.draw_news(),
            Self::Shift => generator.draw_shift(),
        };
        let requests = warm_up.iter().chain(&measured);
        let trace = requests.map(|it| TraceRequest { object: it.object as u32, bytes: it.bytes });
        (trace.collect(), warm_up.len())
    }
}
