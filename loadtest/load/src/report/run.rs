//! Builds the tables and charts of a run's report (PURE).

use serde::Serialize;
use serde_json::{Value, json};
use strum::VariantArray;

use super::baseline::{ComparedFigure, Comparison};
use super::charts::{Axis, BarSegment, Point, Scale, Series, SeriesChart, stacked_bars};
use super::csv;
use super::document::{CurvePoint, RunReport};
use super::over_time::IntervalReport;
use super::sheet::{ReportSection, SectionVisibility, Sheet, format_value};
use super::sources::SourceReport;
use crate::sample::{ReplySource, RequestKind, SecondTotals, SourceSums};
use crate::units::{show_bytes, show_us};

/// Maximum edges in the table; the JSON report has all of them.
const EDGE_ROWS_MAX: usize = 50;
/// Sources with fewer requests have no curve.
const SOURCE_REQUESTS_MIN: u64 = 20;
/// The last interval is charted only if it has at least this fraction of the full length; otherwise
/// its rates are noise.
const LAST_INTERVAL_FRACTION_MIN: f64 = 0.5;
/// Titles of the charts over time.
const CHARTS: [&str; 6] = [
    "Verified requests per second, by where their bytes came from",
    "Bytes received per second, by where they came from",
    "Latency, from when a request was due to its last byte",
    "Offload: share of requests and bytes that the origin did not serve",
    "Bytes sent by the origin per second",
    "Failed and abandoned requests per second",
];
const NOTHING_VERIFIED: &str = "No request was verified.";
const ORIGIN_UNKNOWN: &str = "Unknown: the origin's counters are not available.";
const NO_FAILURES: &str = "No request failed or was abandoned.";
/// The phases of a request: CSS class and name.
const PARTS: [(&str, &str); 3] = [
    ("unsent", "waiting to be sent (load tester lag)"),
    ("waiting", "sent to first byte"),
    ("body", "first to last byte"),
];

impl RunReport {
    /// Builds the human-readable report.
    pub fn sheet(&self) -> Sheet<'_> {
        let name = self.played.as_ref().map_or("Load test", |played| played.name.as_str());
        let mut sheet = Sheet::new(name, &self.environment, self.made_at_unix_ms);
        self.summarise(&mut sheet);
        let comparison = self.comparison.iter().map(comparison);
        sheet.sections = comparison.chain(self.overview()).chain(self.over_time()).collect();
        sheet.sections.extend(self.percentiles());
        if self.scenario.load.is_own_site() {
            sheet.sections.push(ReportSection::from_rows(
                "Statuses",
                ": status | replies",
                &self.statuses,
            ));
        }
        sheet.sections.extend([self.time_breakdown(), self.cache_statuses(), self.kinds()]);
        sheet.sections.extend(self.origin());
        sheet.sections.extend([self.uploads(), self.purges(), self.edges()]);
        sheet.sections.extend(self.failures());
        sheet
    }

    /// Formats the timeline as CSV, with one line per second.
    pub fn csv(&self) -> String {
        let columns = "second,verified,failed,abandoned,received_bytes,latency_max_us";
        let seconds = self.timeline.iter().enumerate();
        let rows: Vec<_> =
            seconds.map(|(number, sums)| with_column("second", number, sums)).collect();
        csv::format_rows(columns, &rows)
    }

    fn overview(&self) -> [ReportSection; 2] {
        let columns = ": name | due | sent | verified | failed | abandoned | unfinished | \
             verified/s: verified_per_s";
        let requests =
            ReportSection::from_rows("Requests", columns, &[named("all", &self.requests)]);
        let clients = self.scenario.load.closed_clients.map(|clients| {
            let plural = if clients == 1 { "" } else { "s" };
            format!(
                "a closed loop of {clients} client{plural}: latency counts from sending, and requests that a \
                 stall delayed are missing"
            )
        });
        let columns = ": name | p50: p50_us | p90: p90_us | p99: p99_us | p99.9: p99_9_us | \
             max: max_us | mean: mean_us";
        let sent = if clients.is_some() { "until sent" } else { "send delay" };
        let rows = [
            named("to last byte", &self.latency),
            named("to first byte", &self.first_byte),
            named(sent, &self.send_lag),
        ];
        [requests, ReportSection::from_rows("Time", columns, &rows).with_notes(clients)]
    }

    fn over_time(&self) -> Vec<ReportSection> {
        let columns = ": number | what was done: what | at: at_ms | for: for_ms";
        let marks = self.marks.iter().zip(1..).map(|(mark, number): (_, u32)| {
            let lasted = mark.until_ms.map(|until| until.saturating_sub(mark.at_ms));
            let not = if mark.done { "" } else { "not done: " };
            let what = format!("{not}{}", mark.what);
            json!({ "number": number, "what": what, "at_ms": mark.at_ms, "for_ms": lasted })
        });
        let marks: Vec<_> = marks.collect();
        let mut section = ReportSection::from_rows("Over time", columns, &marks)
            .with_visibility(SectionVisibility::Page);
        if !marks.is_empty() {
            let note = "Charts mark each fault with its number and shade its duration.";
            section.notes.push(note.to_owned());
        }
        let stretches = without_short_tail(&self.stretches);
        if stretches.is_empty() {
            section.notes.push(NOTHING_VERIFIED.to_owned());
            return vec![section];
        }
        section.charts = self.charts(stretches);
        let columns = "from: from_ms | memory/s: memory | disk/s: disk | peer/s: peer | origin/s: origin \
             | unstated/s: unstated | received: received_bytes_per_s | 50 %: p50_us | 99 %: \
             p99_us | 99.9 %: p99_9_us | offload (bytes): offload_pct | offload (requests): \
             offload_requests_pct | from the origin: origin_bytes_per_s";
        let row = |stretch: &IntervalReport| {
            let per_s = |amount: f64| amount / stretch.seconds();
            let mut row = serde_json::to_value(stretch).unwrap_or_default();
            for source in ReplySource::VARIANTS {
                row[source.name()] = per_s(stretch.by_source(*source).requests as f64).into();
            }
            row["received_bytes_per_s"] = per_s(stretch.bytes() as f64).into();
            row["origin_bytes_per_s"] = stretch.origin_bytes.map(per_s).into();
            row["offload_pct"] = stretch.offload_pct().into();
            row["offload_requests_pct"] = stretch.request_offload_pct().into();
            row
        };
        let rows: Vec<_> = self.stretches.iter().map(row).collect();
        let table = ReportSection::from_rows("The charts over time as a table", columns, &rows);
        vec![section, table.with_visibility(SectionVisibility::Folded)]
    }

    fn charts(&self, stretches: &[IntervalReport]) -> String {
        let seconds = (self.elapsed_ms as f64 / 1e3).max(1.0);
        let line = |class, name, value: &dyn Fn(&IntervalReport) -> Option<f64>| -> Series {
            (class, name, points(stretches, seconds, value))
        };
        let sources = |value: fn(&SourceSums) -> u64| -> Vec<Series> {
            let all = ReplySource::VARIANTS.iter().map(|source| {
                let rate = |it: &IntervalReport| value(it.by_source(*source)) as f64 / it.seconds();
                line(source.name(), source.name(), &|it| Some(rate(it)))
            });
            all.filter(|(.., points)| points.iter().any(|point| point.2 > Some(0.0))).collect()
        };
        let per_second = |class, name, value: fn(&SecondTotals) -> u64| -> Series {
            let point = |(at, second)| (at as f64, 1.0, Some(value(second) as f64));
            (class, name, self.timeline.iter().enumerate().map(point).collect())
        };
        let failures = vec![
            per_second("bad", "failed", |second| second.requests.failed),
            per_second("abandoned", "abandoned (edge removed)", |it| it.requests.abandoned),
        ];
        let origin_rate = |it: &IntervalReport| it.origin_bytes.map(|bytes| bytes / it.seconds());
        let offload = vec![
            line("p50", "bytes", &IntervalReport::offload_pct),
            line("p99", "requests", &IntervalReport::request_offload_pct),
        ];
        let contents = [
            (Scale::Number, sources(|from| from.requests), NOTHING_VERIFIED),
            (Scale::Bytes, sources(|from| from.bytes), NOTHING_VERIFIED),
            (Scale::LogUs, self.latency_lines(stretches, seconds), NOTHING_VERIFIED),
            (Scale::Percent, offload, ORIGIN_UNKNOWN),
            (Scale::Bytes, vec![line("origin", "", &origin_rate)], ORIGIN_UNKNOWN),
            (Scale::Number, failures, NO_FAILURES),
        ];
        let axis = Axis::Time(seconds, &self.marks);
        let charts = CHARTS.into_iter().zip(contents).map(|(title, (scale, lines, empty_text))| {
            SeriesChart { title, axis, scale, lines, empty_text }.figure()
        });
        charts.collect()
    }

    /// Latency over time, together with the baseline's latency.
    fn latency_lines(&self, stretches: &[IntervalReport], seconds: f64) -> Vec<Series> {
        let before =
            self.comparison.as_ref().map_or(&[][..], |it| without_short_tail(&it.run.stretches));
        let line = |stretches: &[IntervalReport], value: fn(&IntervalReport) -> Option<u64>| {
            points(stretches, seconds, &|it| value(it).map(log_us))
        };
        let mut lines = vec![
            ("before", "50 % and 99 % of the baseline", line(before, |it| it.p50_us)),
            ("before", "50 % and 99 % of the baseline", line(before, |it| it.p99_us)),
            ("p50", "50 % within", line(stretches, |it| it.p50_us)),
            ("p99", "99 % within", line(stretches, |it| it.p99_us)),
            ("p999", "99.9 % within", line(stretches, |it| it.p99_9_us)),
        ];
        lines.retain(|(.., points)| !points.is_empty());
        lines
    }

    fn percentiles(&self) -> [ReportSection; 2] {
        fn curve(points: impl Iterator<Item = (f64, u64)>) -> Vec<Point> {
            points.map(|(percentile, us)| (nines(percentile), 0.0, Some(log_us(us)))).collect()
        }
        let latency = |points: &[CurvePoint]| {
            curve(points.iter().map(|point| (point.percentile, point.latency_us)))
        };
        let first_byte = self.latency_curve.iter().map(|it| (it.percentile, it.first_byte_us));
        let before = self.comparison.iter().map(|comparison| {
            ("before", "baseline, all requests", latency(&comparison.run.latency_curve))
        });
        let enough = self.sources.iter().filter(|source| source.requests >= SOURCE_REQUESTS_MIN);
        let sources = enough.map(|source| {
            let points = source.latency_curve.iter().map(|it| (it.percentile, it.latency_us));
            (source.source, source.source, curve(points))
        });
        let all = [
            ("firstbyte", "all, to the first byte", curve(first_byte)),
            ("all", "all, to the last byte", latency(&self.latency_curve)),
        ];
        let lines: Vec<Series> = before.chain(sources).chain(all).collect();
        let last = lines.iter().filter_map(|(.., points)| points.last()).map(|point| point.0);
        let chart = SeriesChart {
            title: "Latency at each percentile",
            axis: Axis::Nines(last.fold(1.0, f64::max)),
            scale: Scale::LogUs,
            lines,
            empty_text: NOTHING_VERIFIED,
        };
        let from = match self.scenario.load.closed_clients {
            None => "due, so a stall counts for all requests that it delayed.",
            Some(_) => "sent: in a closed loop, requests that a stall delayed are missing.",
        };
        let section = ReportSection {
            title: "Latency by percentile".to_owned(),
            charts: chart.figure(),
            notes: vec![format!("From when a request was {from}")],
            visibility: SectionVisibility::Page,
            ..ReportSection::default()
        };
        let columns = "percentile: percentile | last byte within: latency_us | first byte within: \
             first_byte_us";
        let table = ReportSection::from_rows(
            "Latency by percentile as a table",
            columns,
            &self.latency_curve,
        );
        [section, table.with_visibility(SectionVisibility::Folded)]
    }

    fn time_breakdown(&self) -> ReportSection {
        let columns = "from: source | requests | of all: requests_pct | received: received_bytes | \
             of the time: time_pct | mean to send: unsent_mean_us | \
             to first byte: waiting_mean_us | to last: body_mean_us | 50 %: p50_us | \
             99 %: p99_us | 99.9 %: p99_9_us";
        let mut section = ReportSection::from_rows("Where the time went", columns, &self.sources)
            .with_visibility(SectionVisibility::Page);
        if self.sources.is_empty() {
            return section.with_notes([NOTHING_VERIFIED.to_owned()]);
        }
        let bytes: u64 = self.sources.iter().map(|source| source.received_bytes).sum();
        let share = |of: &dyn Fn(&SourceReport) -> f64| -> Vec<BarSegment> {
            let part =
                |it: &SourceReport| (it.source, it.source, of(it), format!("{:.1} %", of(it)));
            self.sources.iter().map(part).collect()
        };
        let of_bytes = |it: &SourceReport| 100.0 * it.received_bytes as f64 / bytes.max(1) as f64;
        let shares = [
            ("requests", share(&|it| it.requests_pct), String::new()),
            ("bytes", share(&of_bytes), String::new()),
            ("time", share(&|it| it.time_pct), String::new()),
        ];
        let parts = self.sources.iter().map(|it| {
            let times = [it.unsent_mean_us, it.waiting_mean_us, it.body_mean_us];
            let text = |us: f64| show_us(us.round() as u64);
            let parts =
                PARTS.iter().zip(times).map(|((class, name), us)| (*class, *name, us, text(us)));
            (it.source, parts.collect::<Vec<_>>(), text(times.iter().sum()))
        });
        let names: Vec<_> = self.sources.iter().map(|it| (it.source, it.source)).collect();
        section.charts = stacked_bars("Shares of requests, bytes and time", &names, &shares)
            + &stacked_bars("The mean time of one request", &PARTS, &parts.collect::<Vec<_>>());
        let from = "According to the Cache-Status header: the node's memory, its disk, another node, \
             or the origin.";
        section.with_notes([from.to_owned()])
    }

    fn cache_statuses(&self) -> ReportSection {
        let columns = ": name | requests | share: requests_pct | received: received_bytes | \
             p50: p50_us | p99: p99_us";
        let has_statuses = self.cache_statuses.iter().any(|row| row.cache_status != "none");
        let shown = if has_statuses { &self.cache_statuses[..] } else { &[] };
        let rows = shown.iter().map(|row| {
            let name = format!("{} {}", row.cache_status, row.source);
            named(name.trim_end_matches(" unstated"), row)
        });
        ReportSection::from_rows("Cache-Status", columns, &rows.collect::<Vec<_>>())
    }

    /// Requests by kind; empty unless there is more than one kind.
    fn kinds(&self) -> ReportSection {
        let columns = ": name | verified | failed | received: received_bytes | p50: p50_us | \
             p99: p99_us";
        let shown = if self.kinds.len() > 1 { &self.kinds[..] } else { &[] };
        let rows = shown.iter().map(|row| {
            let name = match row.kind {
                RequestKind::Whole => "whole objects",
                RequestKind::Range => "ranges",
                RequestKind::SameTag => "conditional, unchanged (304)",
                RequestKind::OtherTag => "conditional, changed (200)",
            };
            named(name, row)
        });
        ReportSection::from_rows("Requested", columns, &rows.collect::<Vec<_>>())
    }

    fn origin(&self) -> Option<ReportSection> {
        if let Some(reason) = &self.origin_unknown_reason {
            let section = ReportSection { title: "Origin".to_owned(), ..ReportSection::default() };
            return Some(section.with_notes([format!("unknown, {reason}")]));
        }
        let origin = self.origin.as_ref()?;
        let columns = ": name | requests | 304: not_modified | bytes: origin_bytes | \
             bytes/unique: origin_ratio | offload (bytes): offload_bytes_pct | \
             offload (requests): offload_requests_pct | at once: concurrency_max";
        let worst = origin.worst_object.as_ref().map(|worst| {
            let bytes = show_bytes(worst.origin_bytes);
            let size = show_bytes(worst.size_bytes);
            format!(
                "most for one object: {bytes} of {size} ({:.2} times) for {}",
                worst.ratio, worst.path
            )
        });
        let elsewhere = (origin.elsewhere_bytes > 0).then(|| {
            let bytes = show_bytes(origin.elsewhere_bytes);
            format!("{bytes} of them for paths that this run did not request")
        });
        let truncated = "the origin saw more paths than it can count individually";
        let truncated = origin.paths_truncated.then(|| truncated.to_owned());
        let notes = worst.into_iter().chain(elsewhere).chain(truncated);
        Some(ReportSection::from_rows("Origin", columns, &[named("all", origin)]).with_notes(notes))
    }

    fn uploads(&self) -> ReportSection {
        let uploads = self.uploads.iter().map(|uploads| {
            let nodes = uploads.bytes.len();
            let bytes = show_bytes(uploads.bytes.iter().sum());
            let busiest =
                uploads.busiest_by_mean.map_or("-".to_owned(), |ratio| format!("{ratio:.3}"));
            format!("{bytes} from {nodes} nodes; the busiest sent {busiest} times the mean")
        });
        ReportSection { title: "Uploads".to_owned(), ..ReportSection::default() }
            .with_notes(uploads)
    }

    fn purges(&self) -> ReportSection {
        let columns = ": name | acknowledged | failed | half within: took.p50_us | \
             all within: took.max_us | audited requests: audited | stale";
        let rows: Vec<_> = self.purges.iter().map(|purges| named("all", purges)).collect();
        let reasons = self.purges.iter().flat_map(|purges| purges.reasons.clone());
        ReportSection::from_rows("Purges", columns, &rows).with_notes(reasons)
    }

    fn edges(&self) -> ReportSection {
        let columns = ": edge | verified | failed | abandoned | received: received_bytes";
        let shown = &self.edges[..self.edges.len().min(EDGE_ROWS_MAX)];
        let more = self.edges.len() - shown.len();
        let more = (more > 0).then(|| format!("and {more} more, see --json"));
        ReportSection::from_rows("Edges", columns, shown).with_notes(more)
    }

    fn failures(&self) -> [ReportSection; 2] {
        let failed: Vec<_> = self.failures.iter().filter(|failure| failure.count > 0).collect();
        let columns = ": kind | at: at_ms | edge | path | what happened: detail";
        [
            ReportSection::from_rows("Failures", ": kind | count", &failed),
            ReportSection::from_rows("First failures", columns, &self.failure_examples),
        ]
    }
}

fn comparison(comparison: &Comparison) -> ReportSection {
    let figure = |row: &ComparedFigure, value: f64| {
        format_value(&format!("_{}", <&str>::from(row.unit)), value)
    };
    let row = |row: &ComparedFigure| {
        let ratio = row.ratio.map_or("-".to_owned(), |ratio| format!("{ratio:.2}"));
        let before = figure(row, row.before);
        let now = figure(row, row.now);
        vec![row.what.to_owned(), before, now, ratio, <&str>::from(row.change).to_owned()]
    };
    let command = comparison.command.iter().map(|command| format!("Made by: {command}"));
    let differences = (!comparison.differences.is_empty()).then(|| {
        format!(
            "The figures are not comparable, since flags differ: {}.",
            comparison.differences.join("; ")
        )
    });
    ReportSection {
        title: format!("Compared with the baseline {}", comparison.baseline),
        heading: ["", "baseline", "this run", "ratio", "change"].map(str::to_owned).to_vec(),
        rows: comparison.rows.iter().map(row).collect(),
        notes: command.chain(differences).collect(),
        visibility: SectionVisibility::Page,
        ..ReportSection::default()
    }
}

/// One chart point per interval that starts within `seconds`.
fn points(
    stretches: &[IntervalReport],
    seconds: f64,
    value: &dyn Fn(&IntervalReport) -> Option<f64>,
) -> Vec<Point> {
    let begins = |stretch: &IntervalReport| stretch.from_ms as f64 / 1e3;
    let within = stretches.iter().filter(|stretch| begins(stretch) <= seconds);
    within.map(|it| (begins(it), it.seconds(), value(it))).collect()
}

/// Drops the last interval if it is too short to give a meaningful rate.
fn without_short_tail(stretches: &[IntervalReport]) -> &[IntervalReport] {
    match stretches {
        [first, .., last] if last.seconds() < first.seconds() * LAST_INTERVAL_FRACTION_MIN => {
            &stretches[..stretches.len() - 1]
        }
        all => all,
    }
}

/// Serializes a row and adds one column.
fn with_column(key: &str, value: impl Into<Value>, row: &impl Serialize) -> Value {
    let mut row = serde_json::to_value(row).unwrap_or_default();
    row[key] = value.into();
    row
}

fn named(name: &str, row: &impl Serialize) -> Value {
    with_column("name", name, row)
}

fn log_us(us: u64) -> f64 {
    (us.max(1) as f64).log10()
}

/// Converts a percentile to its number of nines: 90 % is 1, 99 % is 2, and so on.
fn nines(percentile: f64) -> f64 {
    -(1.0 - percentile / 100.0).max(1e-9).log10()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_last_interval_is_dropped() {
        let stretch =
            |from_ms, length_ms| IntervalReport { from_ms, length_ms, ..IntervalReport::default() };
        let all = [stretch(0, 1_000), stretch(1_000, 1_000), stretch(2_000, 40)];
        assert_eq!(without_short_tail(&all).len(), 2);
        assert_eq!(without_short_tail(&all[..2]).len(), 2);
        assert_eq!(
            without_short_tail(&all[2..]).len(),
            1,
            "a run with only one short interval is shown"
        );
    }

    #[test]
    fn nines_are_evenly_spaced() {
        assert!((nines(0.0)).abs() < 1e-9);
        assert!((nines(90.0) - 1.0).abs() < 1e-9);
        assert!((nines(99.9) - 3.0).abs() < 1e-6);
    }
}
