//! Finds the times for which a log seems to lack traffic (PURE). Figures per month are the log's
//! totals divided by its whole period, so each such time lowers them.
//!
//! An effect is the share of the month's requests or bytes that would be missing.

use std::collections::BTreeMap;

use super::survey::LogSurvey;
use super::volume::{MINUTE_MS, TrafficVolume};
use super::warnings::{EstimateWarning, WarningKind};
use crate::units::show_period;
use crate::workload::trace::show_time;

const DAY_MINUTES: u64 = 24 * 60;
/// A smaller effect is not reported, and a smaller share of the traffic is not extrapolated.
const NOTABLE_PCT: f64 = 5.0;
/// A gap lasts at least this long, and this many times as long as the log's other pauses on average.
const GAP_MINUTES_MIN: u64 = 60;
const GAP_FACTOR_MIN: u64 = 10;
/// A day is quiet if the typical day has this many times its traffic.
const QUIET_FACTOR: f64 = 5.0;
/// With fewer requests, days and files differ by chance.
const REQUESTS_MIN: f64 = 100.0;
const MEASURES: [fn(&TrafficVolume) -> f64; 2] = [|it| it.bytes, |it| it.requests];

/// The period and the traffic of each series of rotated files.
#[derive(Debug, Default)]
pub(super) struct SeriesSpans(BTreeMap<u16, SeriesSpan>);

#[derive(Debug)]
struct SeriesSpan {
    first_ms: u64,
    last_ms: u64,
    volume: TrafficVolume,
}

impl SeriesSpan {
    fn period_s(&self) -> f64 {
        (self.last_ms - self.first_ms).max(MINUTE_MS) as f64 / 1e3
    }
}

impl SeriesSpans {
    pub(super) fn add(&mut self, series: u16, at_ms: u64, volume: TrafficVolume) {
        let empty =
            SeriesSpan { first_ms: at_ms, last_ms: at_ms, volume: TrafficVolume::default() };
        let span = self.0.entry(series).or_insert(empty);
        span.first_ms = span.first_ms.min(at_ms);
        span.last_ms = span.last_ms.max(at_ms);
        span.volume += volume;
    }

    /// The period of the longest series that was written at the same time. Files that follow each
    /// other thus keep their own.
    fn find_longest_period_s(&self, span: &SeriesSpan) -> f64 {
        let middle_ms = span.first_ms.midpoint(span.last_ms);
        let beside = self.0.values().filter(|it| (it.first_ms..=it.last_ms).contains(&middle_ms));
        beside.map(SeriesSpan::period_s).fold(0.0, f64::max)
    }
}

/// An effect in percent, and what was found.
type Finding = (f64, String);

/// The finding with the largest effect, since one missing file may cause several.
pub(super) fn check_coverage(survey: &LogSurvey) -> Option<EstimateWarning> {
    let (first_ms, last_ms) = survey.period_ms?;
    let (first, last) = (first_ms / MINUTE_MS, last_ms / MINUTE_MS);
    let mut found = Vec::new();
    if survey.total.requests >= REQUESTS_MIN {
        for measure in MEASURES.into_iter().filter(|measure| measure(&survey.total) > 0.0) {
            found.extend(find_quiet_days(survey, first, last, measure));
            found.extend(find_short_series(survey, measure));
        }
    }
    found.extend(find_gap(survey, first, last));
    let (effect_pct, finding) = found.into_iter().max_by(|one, other| one.0.total_cmp(&other.0))?;
    let text = format!(
        "{finding}, so the bill and other figures per month may be {effect_pct:.0} % too low. Add \
         the missing files, or give only logs of the same period."
    );
    (effect_pct >= NOTABLE_PCT)
        .then(|| EstimateWarning::new(WarningKind::Time, Some(effect_pct), text))
}

/// The longest time without any request, if it is unusual.
fn find_gap(survey: &LogSurvey, first: u64, last: u64) -> Option<Finding> {
    let minutes = || survey.minutes.0.range(first..).map(|(at, _)| *at);
    let (from, to) = minutes().zip(minutes().skip(1)).max_by_key(|(from, to)| to - from)?;
    let usual = (last - first).saturating_sub(to - from) / (minutes().count() as u64 - 2).max(1);
    (to - from >= GAP_MINUTES_MIN.max(GAP_FACTOR_MIN * usual)).then(|| {
        let text = format!(
            "The log has no request for {} after {}",
            show_period((to - from) as f64 * 60.0),
            show_time(from as f64 * 60.0)
        );
        (100.0 * (to - from) as f64 / (last - first) as f64, text)
    })
}

/// The days that have far less traffic than those with most of it.
fn find_quiet_days(
    survey: &LogSurvey,
    first: u64,
    last: u64,
    measure: fn(&TrafficVolume) -> f64,
) -> Option<Finding> {
    // The days are stretched to fill the period, so that the last is no shorter than the others.
    let minutes = last - first + 1;
    let count = ((minutes + DAY_MINUTES / 2) / DAY_MINUTES).max(1);
    let mut days = vec![0.0_f64; count as usize];
    for (minute, volume) in survey.minutes.0.range(first..=last) {
        days[((minute - first) * count / minutes) as usize] += measure(volume);
    }
    days.sort_by(|one, other| other.total_cmp(one));
    let total: f64 = days.iter().sum();
    let mut sum = 0.0_f64;
    let typical = days.iter().copied().find(|day| {
        sum += day;
        sum >= total / 2.0
    })?;
    let (busy, quiet) = days.split_at(days.partition_point(|day| day * QUIET_FACTOR >= typical));
    let expected = busy.iter().sum::<f64>() / busy.len() as f64 * count as f64;
    (!quiet.is_empty()).then(|| {
        let text =
            format!("The log has little or no traffic on {} of its {count} days", quiet.len());
        (100.0 * (1.0 - total / expected), text)
    })
}

/// The logs that cover only a part of the period of another log.
fn find_short_series(survey: &LogSurvey, measure: fn(&TrafficVolume) -> f64) -> Option<Finding> {
    let total = measure(&survey.total);
    let spans = survey.spans.0.values();
    let notable = spans.filter(|span| 100.0 * measure(&span.volume) >= NOTABLE_PCT * total);
    let lacks = notable.map(|span| {
        let (own_s, longest_s) = (span.period_s(), survey.spans.find_longest_period_s(span));
        (measure(&span.volume) * (longest_s / own_s - 1.0), own_s, longest_s)
    });
    let missing: f64 = lacks.clone().map(|it| it.0).sum();
    let (_, own_s, longest_s) = lacks.max_by(|one, other| one.0.total_cmp(&other.0))?;
    let text =
        format!("One log covers {} and another {}", show_period(own_s), show_period(longest_s));
    Some((100.0 * missing / (total + missing), text))
}
