//! Amounts of traffic, in total and per minute (PURE).

use std::collections::BTreeMap;
use std::ops::AddAssign;

use schemars::JsonSchema;
use serde::Serialize;

pub(super) const MINUTE_MS: u64 = 60_000;

/// Requests and their bytes. They have fractions if they come from a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct TrafficVolume {
    pub(super) requests: f64,
    pub(super) bytes: f64,
}

/// A share of the log's traffic.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
pub(super) struct TrafficShare {
    /// In percent of the requests.
    pub(super) requests_pct: f64,
    /// In percent of the bytes.
    pub(super) bytes_pct: f64,
}

impl TrafficShare {
    pub(super) fn max_pct(self) -> f64 {
        self.requests_pct.max(self.bytes_pct)
    }
}

impl AddAssign for TrafficVolume {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.bytes += other.bytes;
    }
}

impl TrafficVolume {
    pub(super) fn new(requests: u64, bytes: u64) -> Self {
        Self { requests: requests as f64, bytes: bytes as f64 }
    }

    pub(super) fn scale(self, factor: f64) -> Self {
        Self { requests: self.requests * factor, bytes: self.bytes * factor }
    }

    pub(super) fn subtract(self, other: Self) -> Self {
        Self { requests: self.requests - other.requests, bytes: self.bytes - other.bytes }
    }

    pub(super) fn to_share(self, total: Self) -> TrafficShare {
        let pct = |part: f64, whole: f64| if whole > 0.0 { 100.0 * part / whole } else { 0.0 };
        TrafficShare {
            requests_pct: pct(self.requests, total.requests),
            bytes_pct: pct(self.bytes, total.bytes),
        }
    }
}

/// Traffic by minutes since the Unix epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct MinuteVolumes(pub(super) BTreeMap<u64, TrafficVolume>);

impl MinuteVolumes {
    /// Spreads `volume` evenly over the minutes from `first_ms` to `last_ms`.
    pub(super) fn add(&mut self, first_ms: u64, last_ms: u64, volume: TrafficVolume) {
        let minutes = first_ms / MINUTE_MS..last_ms / MINUTE_MS + 1;
        let each = volume.scale(1.0 / (minutes.end - minutes.start) as f64);
        minutes.for_each(|minute| *self.0.entry(minute).or_default() += each);
    }

    pub(super) fn sum_from(&self, minute: u64) -> TrafficVolume {
        let mut sum = TrafficVolume::default();
        self.0.range(minute..).for_each(|(_, volume)| sum += *volume);
        sum
    }

    /// The most requests and the most bytes in any minute from this one on.
    pub(super) fn find_peak_from(&self, minute: u64) -> TrafficVolume {
        self.0.range(minute..).fold(TrafficVolume::default(), |peak, (_, it)| TrafficVolume {
            requests: peak.requests.max(it.requests),
            bytes: peak.bytes.max(it.bytes),
        })
    }
}
