//! One pass over a log (PURE). Totals and uncached traffic are exact. Only misses are estimated from
//! the sample, so it matters little whether the sample has the most popular keys.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use super::coverage::SeriesSpans;
use super::key_sample::{KeySample, RUNS_MAX, RequestRun};
use super::rules::{EstimateRules, OriginCause};
use super::symptoms::LineSymptoms;
use super::volume::{MinuteVolumes, TrafficVolume};
use crate::workload::trace::LoggedRequest;

/// The longest period of a log: ten years.
const PERIOD_MAX_MS: u64 = 3653 * 86_400_000;

/// What a log contains.
pub(super) struct LogSurvey {
    pub(super) rules: EstimateRules,
    pub(super) sample: KeySample,
    pub(super) symptoms: LineSymptoms,
    pub(super) total: TrafficVolume,
    pub(super) minutes: MinuteVolumes,
    pub(super) spans: SeriesSpans,
    pub(super) uncached: BTreeMap<OriginCause, TrafficVolume>,
    pub(super) uncached_minutes: MinuteVolumes,
    /// The earliest and the latest time; `None` if no request has one.
    pub(super) period_ms: Option<(u64, u64)>,
    /// Requests without a time. They count at the time of the request before them.
    pub(super) untimed: u64,
    at_ms: u64,
}

impl LogSurvey {
    pub(super) fn new(rules: EstimateRules) -> Self {
        Self {
            rules,
            sample: KeySample::new(RUNS_MAX),
            symptoms: LineSymptoms::default(),
            total: TrafficVolume::default(),
            minutes: MinuteVolumes::default(),
            spans: SeriesSpans::default(),
            uncached: BTreeMap::new(),
            uncached_minutes: MinuteVolumes::default(),
            period_ms: None,
            untimed: 0,
            at_ms: 0,
        }
    }

    pub(super) fn add(&mut self, request: &LoggedRequest) -> Result<()> {
        self.advance_time(request.at_s)?;
        let volume = TrafficVolume::new(1, request.response.bytes);
        self.total += volume;
        self.symptoms.add(request, self.rules.find_host(request), volume);
        self.minutes.add(self.at_ms, self.at_ms, volume);
        if request.at_s.is_some() {
            self.spans.add(request, self.rules.find_host(request), self.at_ms, volume);
        }
        match self.rules.classify(request) {
            Ok(mut terms) => {
                if self.period_ms.is_none() {
                    terms.lifetimes_s =
                        terms.lifetimes_s.map(|it| if it > 0 { u32::MAX } else { 0 });
                }
                self.sample.add(RequestRun {
                    terms,
                    response: request.response,
                    first_ms: self.at_ms,
                    last_ms: self.at_ms,
                    count: 1,
                    position: self.total.requests as u64 as u32,
                });
            }
            Err(cause) => {
                *self.uncached.entry(cause).or_default() += volume;
                self.uncached_minutes.add(self.at_ms, self.at_ms, volume);
            }
        }
        Ok(())
    }

    fn advance_time(&mut self, at_s: Option<f64>) -> Result<()> {
        let Some(at_s) = at_s else {
            self.untimed += 1;
            // In a log without times, the position orders and merges the requests.
            self.at_ms += u64::from(self.period_ms.is_none());
            return Ok(());
        };
        self.at_ms = (at_s * 1e3).round() as u64;
        let (first, last) = self.period_ms.get_or_insert((self.at_ms, self.at_ms));
        *first = self.at_ms.min(*first);
        *last = self.at_ms.max(*last);
        ensure!(
            *last - *first <= PERIOD_MAX_MS,
            "the times span over ten years; remove wrong ones, or add --field time=NAME"
        );
        Ok(())
    }

    /// The log's length; `None` without two different times.
    pub(super) fn period_s(&self) -> Option<f64> {
        self.period_ms.map(|(first, last)| (last - first) as f64 / 1e3).filter(|it| *it > 0.0)
    }
}
