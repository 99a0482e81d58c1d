//! Runs the model for each cluster size, and derives the report's figures.

use std::io::{Write, stderr};

use anyhow::{Context, Result, ensure};
use shoal_eviction::BUDGET_BYTES_MIN;

use super::bill::{MonthlyBill, MonthlyUsage, compute_read_factor};
use super::caveats::list_caveats;
use super::document::{
    ClusterEstimate, EstimateReport, LogTotals, OffloadLimit, OriginPeaks, PeakRate, REPORT_VERSION,
};
use super::doubts::list_doubts;
use super::key_sample::KeySample;
use super::model::{ClusterModel, OriginCost};
use super::offsets::OffsetMargin;
use super::rules::OriginCause;
use super::survey::LogSurvey;
use super::volume::{MINUTE_MS, MinuteVolumes, TrafficShare, TrafficVolume};
use super::warnings::sort_warnings;
use crate::clock;
use crate::report::environment::Environment;
use crate::scenario::estimate::{EstimateArgs, LIFETIMES_MAX};
use crate::units::show_bytes;
use crate::workload::trace::ScanSummary;

/// More disk buys little if it adds at most this many percentage points.
const LITTLE_GAIN_POINTS: f64 = 1.0;
/// Most sizes that are compared by default; each is twice the one before.
const DEFAULT_SIZES: u32 = 8;
const UNLIMITED_BYTES: u64 = 1 << 62;
const MONTH_S: f64 = 30.0 * 86_400.0;
/// Samples with fewer runs are replayed too fast for progress to matter.
const PROGRESS_FROM_RUNS: usize = 500_000;

/// What the cacheable requests cost the origin at one size.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplayTotals {
    pub(super) fills: TrafficVolume,
    pub(super) validations: [TrafficVolume; LIFETIMES_MAX],
    pub(super) stored_bytes: u64,
}

impl ReplayTotals {
    pub(super) fn simulate(sample: &KeySample, disk_bytes: u64, nodes: u64) -> Self {
        let mut totals = Self::default();
        totals.stored_bytes =
            ClusterModel::replay(sample, disk_bytes, nodes, |_, cost| match cost {
                OriginCost::Fill(volume) => totals.fills += volume,
                OriginCost::Validation(index, volume) => totals.validations[index] += volume,
            });
        totals
    }

    /// The origin's traffic under the lifetime with this index.
    fn sum(&self, index: usize) -> TrafficVolume {
        TrafficVolume {
            requests: self.fills.requests + self.validations[index].requests,
            ..self.fills
        }
    }
}

struct Forecast<'a> {
    args: &'a EstimateArgs,
    survey: &'a LogSurvey,
    unlimited: ReplayTotals,
    /// The result of [`compute_read_factor`], which is the same for every size.
    read_factor: f64,
}

pub(super) fn build_report(
    args: &EstimateArgs,
    mut survey: LogSurvey,
    scan: ScanSummary,
) -> Result<EstimateReport> {
    survey.sample.finish();
    ensure!(
        survey.sample.objects > 0 || survey.sample.share() == 1.0,
        "single objects have too many ranges for a sample; give the logs of a shorter period"
    );
    let unlimited = ReplayTotals::simulate(&survey.sample, UNLIMITED_BYTES, args.nodes);
    let read_factor = compute_read_factor(&survey.sample);
    let forecast = Forecast { args, survey: &survey, unlimited, read_factor };
    let sizes = forecast.simulate_sizes();
    let compute_gain =
        |it: &ReplayTotals| it.sum(0).subtract(unlimited.sum(0)).to_share(survey.total);
    let enough =
        sizes.iter().find(|(_, totals)| compute_gain(totals).max_pct() <= LITTLE_GAIN_POINTS);
    let (disk_bytes, totals) = enough.or(sizes.last()).context("no size to compare; add --disk")?;
    let lifetimes = if forecast.assumes_lifetimes() { args.lifetimes.len() } else { 1 };
    let mut clusters = Vec::new();
    for (disk_bytes, totals) in &sizes {
        clusters.extend((0..lifetimes).map(|index| forecast.evaluate(*disk_bytes, totals, index)));
    }
    clusters.sort_by_key(|it| (it.disk_bytes, it.lifetime_s));
    let (minutes, sampling_error, margin) = forecast.replay_in_detail(*disk_bytes);
    let mut report = EstimateReport {
        report_version: REPORT_VERSION,
        tool_version: env!("CARGO_PKG_VERSION"),
        made_at_unix_ms: clock::wall_unix_ms(),
        environment: Environment::current(),
        warnings: Vec::new(),
        log: forecast.summarize_log(&scan),
        prices: args.prices,
        clusters,
        recommended: forecast.evaluate(*disk_bytes, totals, 0),
        bill: forecast.compute_bill(*disk_bytes, totals, 0),
        more_disk: compute_gain(totals),
        second_half: forecast.evaluate_second_half(&minutes),
        sampling_error,
        peak: forecast.find_peaks(&minutes),
        limits: forecast.list_limits(totals),
        parameters: survey.rules.queries.find_splitting(survey.total.requests),
        caveats: Vec::new(),
    };
    let caveats = list_caveats(&report, &survey, margin);
    report.caveats = caveats.iter().map(|it| it.text.clone()).collect();
    report.warnings = sort_warnings([list_doubts(&report, &survey, &scan), caveats].concat());
    Ok(report)
}

impl Forecast<'_> {
    fn assumes_lifetimes(&self) -> bool {
        self.survey.rules.has_assumed_lifetime && self.survey.period_ms.is_some()
    }

    /// The given sizes, or powers of two up to one that holds everything.
    fn list_sizes(&self) -> Vec<u64> {
        let mut sizes = self.args.disks.clone();
        if sizes.is_empty() {
            let smallest = self.args.nodes * BUDGET_BYTES_MIN;
            let whole = self.survey.sample.runs.iter().map(|run| run.response.bytes).max();
            let needed = self.unlimited.stored_bytes.max(whole.unwrap_or(0) * self.args.nodes);
            let largest = needed.clamp(smallest, UNLIMITED_BYTES).next_power_of_two();
            sizes.extend((0..DEFAULT_SIZES).map(|it| largest >> it).filter(|it| *it >= smallest));
        }
        sizes.sort_unstable();
        sizes.dedup();
        sizes
    }

    fn simulate_sizes(&self) -> Vec<(u64, ReplayTotals)> {
        let sample = &self.survey.sample;
        let simulate = |disk_bytes| {
            if sample.runs.len() >= PROGRESS_FROM_RUNS {
                // Progress output is best effort.
                drop(writeln!(stderr(), "simulating {} of disk", show_bytes(disk_bytes)));
            }
            (
                disk_bytes,
                ReplayTotals::simulate(sample, disk_bytes, self.args.count_nodes(disk_bytes)),
            )
        };
        self.list_sizes().into_iter().map(simulate).collect()
    }

    fn compute_offloaded(&self, totals: &ReplayTotals, index: usize) -> TrafficVolume {
        let LogSurvey { total, uncached, .. } = self.survey;
        uncached.values().copied().fold(*total, TrafficVolume::subtract).subtract(totals.sum(index))
    }

    fn compute_bill(
        &self,
        disk_bytes: u64,
        totals: &ReplayTotals,
        index: usize,
    ) -> Option<MonthlyBill> {
        let factor = MONTH_S / self.survey.period_s()?;
        let usage = MonthlyUsage {
            logged: self.survey.total.scale(factor),
            offloaded: self.compute_offloaded(totals, index).scale(factor),
            offloaded_max: self.compute_offloaded(&self.unlimited, index).scale(factor),
            filled_bytes: totals.fills.bytes * factor,
            read_factor: self.read_factor,
            disk_bytes,
            nodes: self.args.count_nodes(disk_bytes),
        };
        Some(MonthlyBill::new(usage, self.args.placement, self.args.prices))
    }

    fn evaluate(&self, disk_bytes: u64, totals: &ReplayTotals, index: usize) -> ClusterEstimate {
        let total = &self.survey.total;
        let saved = self.compute_offloaded(totals, index);
        let nodes = self.args.count_nodes(disk_bytes);
        let bill = self.compute_bill(disk_bytes, totals, index);
        ClusterEstimate {
            disk_bytes,
            nodes,
            lifetime_s: self.assumes_lifetimes().then(|| self.args.lifetimes[index].as_secs()),
            offload: saved.to_share(*total),
            offload_if_changed_pct: saved
                .subtract(totals.validations[index])
                .to_share(*total)
                .bytes_pct,
            saving_per_month: bill.as_ref().and_then(MonthlyBill::compute_saving),
            cost_per_month: bill.as_ref().and_then(|it| it.cost_after),
            missing_prices: bill.map_or(0, |it| it.missing_prices.len()),
        }
    }

    /// The origin's traffic per minute under the first lifetime, and the errors of its sum from
    /// sampling and from guessed offsets.
    fn replay_in_detail(&self, disk_bytes: u64) -> (MinuteVolumes, TrafficShare, OffsetMargin) {
        let sample = &self.survey.sample;
        let mut minutes = self.survey.uncached_minutes.clone();
        let mut by_object = vec![TrafficVolume::default(); sample.objects];
        ClusterModel::replay(sample, disk_bytes, self.args.count_nodes(disk_bytes), |run, cost| {
            let volume = match cost {
                OriginCost::Fill(volume) => volume,
                OriginCost::Validation(0, volume) => TrafficVolume { bytes: 0.0, ..volume },
                OriginCost::Validation(..) => return,
            };
            minutes.add(run.first_ms, run.last_ms, volume);
            by_object[run.terms.key as usize] += volume;
        });
        // Each object is in the sample independently of the others, so their variances add up.
        let error = |amount: fn(&TrafficVolume) -> f64| {
            let squares = by_object.iter().fold(0.0, |sum, it| sum + amount(it).powi(2));
            2.0 * (squares * (1.0 - sample.share())).sqrt()
        };
        let error =
            TrafficVolume { requests: error(|it| it.requests), bytes: error(|it| it.bytes) };
        let total = self.survey.total;
        (minutes, error.to_share(total), OffsetMargin::compute(sample, &by_object, total))
    }

    fn evaluate_second_half(&self, origin: &MinuteVolumes) -> Option<TrafficShare> {
        let (first, last) = self.survey.period_ms.filter(|it| it.1 - it.0 >= 2 * MINUTE_MS)?;
        let middle = first.midpoint(last) / MINUTE_MS;
        let total = self.survey.minutes.sum_from(middle);
        Some(total.subtract(origin.sum_from(middle)).to_share(total))
    }

    fn find_peaks(&self, origin: &MinuteVolumes) -> Option<OriginPeaks> {
        let seconds = self.survey.period_s()?.clamp(1.0, 60.0);
        let first = self.survey.period_ms?.0 / MINUTE_MS;
        let find_rate = |minutes: &MinuteVolumes| {
            let peak = if seconds < 60.0 {
                minutes.sum_from(first)
            } else {
                minutes.find_peak_from(first)
            };
            PeakRate { requests_per_s: peak.requests / seconds, bytes_per_s: peak.bytes / seconds }
        };
        Some(OriginPeaks { before: find_rate(&self.survey.minutes), after: find_rate(origin) })
    }

    fn list_limits(&self, totals: &ReplayTotals) -> Vec<OffloadLimit> {
        let cached = [
            (OriginCause::FirstRequest, self.unlimited.fills),
            (OriginCause::Expired, totals.sum(0).subtract(totals.fills)),
            (OriginCause::Evicted, totals.fills.subtract(self.unlimited.fills)),
        ];
        let mut limits: Vec<_> = cached
            .into_iter()
            .chain(self.survey.uncached.clone())
            .filter(|(_, volume)| *volume != TrafficVolume::default())
            .map(|(cause, volume)| OffloadLimit {
                cause,
                share: volume.to_share(self.survey.total),
            })
            .collect();
        limits.sort_by(|one, other| other.share.requests_pct.total_cmp(&one.share.requests_pct));
        limits
    }

    fn summarize_log(&self, scan: &ScanSummary) -> LogTotals {
        let sample = &self.survey.sample;
        LogTotals {
            formats: scan.formats.iter().copied().collect(),
            readings: scan.readings.clone(),
            files: scan.files,
            skipped_files: scan.skipped_files,
            skipped_lines: scan.skipped_lines,
            own_requests: scan.own_requests,
            requests: scan.requests,
            bytes: self.survey.total.bytes as u64,
            period_s: self.survey.period_s(),
            objects: (sample.objects as f64 / sample.share()) as u64,
            content_bytes: self.unlimited.stored_bytes,
            sampled_pct: 100.0 * sample.share(),
            notes: scan.notes.texts.clone(),
        }
    }
}
