//! Finds the times for which a log seems to lack traffic (PURE). Figures per month are the log's
//! totals divided by its whole period, so each such time lowers them.
//!
//! An effect is the share of the month's requests or bytes that would be missing.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;

use foldhash::quality::FixedState;

use super::survey::LogSurvey;
use super::volume::{MINUTE_MS, TrafficVolume};
use super::warnings::{EstimateWarning, WarningKind};
use crate::units::show_period;
use crate::workload::trace::{LoggedRequest, show_time};

const DAY_MINUTES: u64 = 24 * 60;
/// A smaller effect is not reported, and a smaller share of the traffic is not extrapolated.
const NOTABLE_PCT: f64 = 5.0;
/// A gap lasts at least this long, and this many times as long as the log's other pauses on average.
const GAP_MINUTES_MIN: u64 = 60;
const GAP_FACTOR_MIN: u64 = 10;
/// A day is quiet if the typical day has this many times its traffic, and nearly empty at the second.
const QUIET_FACTOR: f64 = 5.0;
const EMPTY_FACTOR: f64 = 50.0;
/// A weekend or a peak lasts at most this many days.
const EPISODE_DAYS_MAX: usize = 3;
/// Two series have a site, or a time, in common if it is one part in this many of the first.
const COMMON_DIVISOR: u64 = 10;
/// Most marks that are kept of each series.
const MARKS_MAX: usize = 512;
/// With fewer requests, days and files differ by chance.
const REQUESTS_MIN: f64 = 100.0;
const MEASURES: [fn(&TrafficVolume) -> f64; 2] = [|it| it.bytes, |it| it.requests];

/// The period and the traffic of each series of rotated files.
#[derive(Debug, Default)]
pub(super) struct SeriesSpans(BTreeMap<u16, SeriesSpan>);

#[derive(Debug, Default)]
struct SeriesSpan {
    first_ms: u64,
    last_ms: u64,
    volume: TrafficVolume,
    /// Requests by what identifies their site: the hash of the host, or else of the URL and its KiB.
    marks: HashMap<u64, u64>,
}

impl SeriesSpan {
    fn period_s(&self) -> f64 {
        (self.last_ms - self.first_ms).max(MINUTE_MS) as f64 / 1e3
    }

    fn has_time_of(&self, other: &Self) -> bool {
        let common_ms =
            self.last_ms.min(other.last_ms).saturating_sub(self.first_ms.max(other.first_ms));
        common_ms * COMMON_DIVISOR >= (self.last_ms - self.first_ms).max(1)
    }

    fn has_site_of(&self, other: &Self) -> bool {
        let common = self.marks.iter().filter(|(mark, _)| other.marks.contains_key(*mark));
        common.map(|it| it.1).sum::<u64>() * COMMON_DIVISOR >= self.marks.values().sum::<u64>()
    }
}

impl SeriesSpans {
    pub(super) fn add(
        &mut self,
        request: &LoggedRequest,
        host: &str,
        at_ms: u64,
        volume: TrafficVolume,
    ) {
        let create = || SeriesSpan { first_ms: at_ms, ..SeriesSpan::default() };
        let span = self.0.entry(request.series).or_insert_with(create);
        span.first_ms = span.first_ms.min(at_ms);
        span.last_ms = span.last_ms.max(at_ms);
        span.volume += volume;
        let object = (request.target.as_str(), request.response.bytes / 1024);
        let mark = FixedState::default().hash_one(if host.is_empty() { object } else { (host, 0) });
        if request.is_content() && (span.marks.len() < MARKS_MAX || span.marks.contains_key(&mark))
        {
            *span.marks.entry(mark).or_default() += 1;
        }
    }

    /// The period that a series covers, and the one that it should cover. Series of one site may
    /// follow each other, but together they must cover the whole period.
    fn compare_periods_s(&self, span: &SeriesSpan) -> (f64, f64) {
        let extend_s = |is_wanted: fn(&SeriesSpan, &SeriesSpan) -> bool| {
            let others = self.0.values().filter(|it| is_wanted(span, it));
            let (first_ms, last_ms) = others.fold((span.first_ms, span.last_ms), |all, it| {
                (all.0.min(it.first_ms), all.1.max(it.last_ms))
            });
            SeriesSpan { first_ms, last_ms, ..SeriesSpan::default() }.period_s()
        };
        let beside = (span.period_s(), extend_s(SeriesSpan::has_time_of));
        let site = (extend_s(SeriesSpan::has_site_of), extend_s(|_, _| true));
        if beside.1 / beside.0 > site.1 / site.0 { beside } else { site }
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

/// The days that have far less traffic than those with most of it. A weekend, and the usual days
/// around a peak, count only if they are nearly empty.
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
    let mut sorted = days.clone();
    sorted.sort_by(|one, other| other.total_cmp(one));
    let total: f64 = days.iter().sum();
    let mut sum = 0.0_f64;
    let typical = sorted.into_iter().find(|day| {
        sum += day;
        sum >= total / 2.0
    })?;
    let is_busy = |day: &f64| day * QUIET_FACTOR >= typical;
    let is_peak = days.iter().filter(|day| is_busy(day)).count() <= EPISODE_DAYS_MAX;
    let mut quiet: Vec<f64> = Vec::new();
    for stretch in days.chunk_by(|one, next| is_busy(one) == is_busy(next)) {
        let is_usual = is_peak || stretch.len() <= EPISODE_DAYS_MAX;
        let factor = if is_usual { EMPTY_FACTOR } else { QUIET_FACTOR };
        quiet.extend(stretch.iter().filter(|day| **day * factor < typical));
    }
    let others = (days.len() - quiet.len()) as f64;
    let expected = (total - quiet.iter().sum::<f64>()) / others * count as f64;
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
        let (own_s, wanted_s) = survey.spans.compare_periods_s(span);
        (measure(&span.volume) * (wanted_s / own_s - 1.0), own_s, wanted_s)
    });
    let missing: f64 = lacks.clone().map(|it| it.0).sum();
    let (_, own_s, wanted_s) = lacks.max_by(|one, other| one.0.total_cmp(&other.0))?;
    let text = format!("One log covers only {} of {}", show_period(own_s), show_period(wanted_s));
    Some((100.0 * missing / (total + missing), text))
}
