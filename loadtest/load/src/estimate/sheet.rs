//! The tables, curves and sentences of an estimate (PURE).

use std::time::Duration;

use serde_json::json;

use super::bill_sheet::show_money;
use super::document::{ClusterEstimate, EstimateReport};
use super::rules::OriginCause;
use crate::report::charts::{Axis, Scale, SeriesChart};
use crate::report::csv;
use crate::report::sheet::{ReportSection, SectionVisibility, Sheet};
use crate::scenario::estimate::LIFETIMES_MAX;
use crate::units::{show_bytes, show_counted, show_duration, show_period};

/// The CSS class of each lifetime's curve.
const CURVE_CLASSES: [&str; LIFETIMES_MAX] = ["p999", "p50", "p99", "peer"];
const DAY_S: u64 = 86_400;

impl EstimateReport {
    /// Builds the human-readable report.
    pub fn sheet(&self) -> Sheet<'_> {
        let Self { log, recommended, .. } = self;
        let mut sheet =
            Sheet::new("What Shoal would save", &self.environment, self.made_at_unix_ms);
        sheet.setting = format!(
            "{}: {} and {}{}; {} of {} in all",
            log.formats.join(", "),
            show_counted(log.requests, "request"),
            show_bytes(log.bytes),
            log.period_s.map(|it| format!(" in {}", show_period(it))).unwrap_or_default(),
            show_counted(log.objects, "cacheable object"),
            show_bytes(log.content_bytes),
        );
        sheet.warnings = self.show_warnings();
        sheet.findings = self.list_findings();
        sheet.findings.extend(self.recall_period());
        sheet.findings.extend(self.recall_warnings());
        sheet.tiles = vec![
            ("offload by requests", show_pct(recommended.offload.requests_pct)),
            ("offload by bytes", show_pct(recommended.offload.bytes_pct)),
            ("disk of the cluster", show_bytes(recommended.disk_bytes)),
        ];
        sheet.tiles.extend(self.build_bill_tile());
        sheet.sections = vec![
            self.draw_curves(),
            self.tabulate_sizes(),
            self.tabulate_bill(),
            self.tabulate_peaks(),
            self.tabulate_limits(),
            self.tabulate_parameters(),
        ];
        sheet.sections.extend(self.tabulate_readings());
        sheet
    }

    /// One line per size and lifetime.
    pub fn csv(&self) -> String {
        let columns = "disk_bytes,nodes,lifetime_s,offload.requests_pct,offload.bytes_pct,\
             offload_if_changed_pct,saving_per_month,cost_per_month,missing_prices";
        csv::format_rows(columns, &self.clusters.iter().map(|it| json!(it)).collect::<Vec<_>>())
    }

    fn list_findings(&self) -> Vec<String> {
        let cluster = &self.recommended;
        let lifetime =
            cluster.lifetime_s.map(|it| format!(", at a lifetime of {}", show_lifetime(it)));
        let mut findings = vec![
            format!(
                "{} with {} of disk in all would offload {} of the requests and {} of the bytes{}.",
                show_counted(cluster.nodes, "node"),
                show_bytes(cluster.disk_bytes),
                show_pct(cluster.offload.requests_pct),
                show_pct(cluster.offload.bytes_pct),
                lifetime.unwrap_or_default(),
            ),
            format!(
                "More disk adds at most {:.1} points for requests and {:.1} for bytes.",
                self.more_disk.requests_pct, self.more_disk.bytes_pct
            ),
        ];
        findings.extend(self.second_half.map(|it| {
            format!(
                "The cluster starts empty. In the second half of the log, it offloads {} and {}.",
                show_pct(it.requests_pct),
                show_pct(it.bytes_pct)
            )
        }));
        findings.extend(self.list_bill_findings());
        findings
    }

    fn group_by_size(&self) -> impl Iterator<Item = &[ClusterEstimate]> {
        self.clusters.chunk_by(|one, next| one.disk_bytes == next.disk_bytes)
    }

    /// The name of each assumed lifetime; one empty name if none is assumed.
    fn name_lifetimes(&self) -> Vec<String> {
        let first = self.group_by_size().take(1).flatten();
        first.map(|it| it.lifetime_s.map(show_lifetime).unwrap_or_default()).collect()
    }

    fn draw_curves(&self) -> ReportSection {
        let place = |it: &ClusterEstimate| (it.disk_bytes as f64).log2();
        let axis = Axis::Sizes(
            self.clusters.first().map_or(0.0, place),
            self.clusters.last().map_or(0.0, place),
        );
        let trace = |index: usize, value: fn(&ClusterEstimate) -> f64| {
            self.group_by_size()
                .map(|it| (place(&it[index]), 0.0, Some(value(&it[index]))))
                .collect()
        };
        let names = self.name_lifetimes();
        let requests = names.iter().enumerate().map(|(index, name)| {
            (CURVE_CLASSES[index], name.as_str(), trace(index, |it| it.offload.requests_pct))
        });
        let charts = [
            ("Offload of requests, by disk and lifetime", requests.collect()),
            ("Offload of bytes, by disk", vec![("all", "", trace(0, |it| it.offload.bytes_pct))]),
        ];
        let charts = charts.map(|(title, lines)| {
            SeriesChart { title, axis, scale: Scale::Percent, lines, empty_text: "" }.figure()
        });
        ReportSection {
            title: "Curves".to_owned(),
            charts: charts.concat(),
            ..ReportSection::default()
        }
        .with_visibility(SectionVisibility::Page)
    }

    fn tabulate_sizes(&self) -> ReportSection {
        let mut heading = ["disk", "nodes", "bytes"].map(str::to_owned).to_vec();
        heading.extend(
            self.name_lifetimes().iter().map(|it| format!("requests {it}").trim().to_owned()),
        );
        heading.extend(self.recommended.saving_per_month.map(|_| self.name_saving().to_owned()));
        let rows = self.group_by_size().filter_map(|all| {
            let main = all.iter().find(|it| it.lifetime_s == self.recommended.lifetime_s)?;
            let mut row = vec![
                show_bytes(main.disk_bytes),
                main.nodes.to_string(),
                show_pct(main.offload.bytes_pct),
            ];
            row.extend(all.iter().map(|it| show_pct(it.offload.requests_pct)));
            row.extend(main.saving_per_month.map(show_money));
            Some(row)
        });
        let note = "Requests have one column per assumed lifetime.";
        ReportSection {
            title: "Offload by disk".to_owned(),
            heading,
            rows: rows.collect(),
            ..ReportSection::default()
        }
        .with_notes(self.recommended.lifetime_s.map(|_| note.to_owned()))
    }

    fn tabulate_peaks(&self) -> ReportSection {
        let rates =
            self.peak.iter().flat_map(|it| [("in the log", it.before), ("with Shoal", it.after)]);
        let rows: Vec<_> =
            rates.map(|(name, rate)| json!({ "name": name, "rate": rate })).collect();
        let columns = ": name | requests/s: rate.requests_per_s | traffic: rate.bytes_per_s";
        ReportSection::from_rows("The origin's busiest minute", columns, &rows)
    }

    fn tabulate_limits(&self) -> ReportSection {
        let rows = self.limits.iter().map(|limit| {
            let name = match limit.cause {
                OriginCause::FirstRequest => "first requests for content",
                OriginCause::Expired => "revalidations of expired content",
                OriginCause::Evicted => "content that did not fit",
                OriginCause::Method => "methods other than GET and HEAD",
                OriginCause::Status => "errors and redirects",
                OriginCause::Private => "private by Cache-Control",
                OriginCause::Bypass => "bypassed or too large",
                OriginCause::NoSite => "hosts without a site",
            };
            vec![
                name.to_owned(),
                show_pct(limit.share.requests_pct),
                show_pct(limit.share.bytes_pct),
            ]
        });
        ReportSection {
            title: "What still reaches the origin".to_owned(),
            heading: ["", "requests", "bytes"].map(str::to_owned).to_vec(),
            rows: rows.collect(),
            ..ReportSection::default()
        }
    }

    fn tabulate_parameters(&self) -> ReportSection {
        let columns =
            ": name | URLs: urls | without it: urls_without | extra first requests: requests_pct";
        let note = "If a parameter does not change the response, drop it with a site's \
             key.ignore or key.query, and add --site.";
        ReportSection::from_rows("Query parameters", columns, &self.parameters)
            .with_notes(self.parameters.first().map(|_| note.to_owned()))
    }
}

fn show_pct(pct: f64) -> String {
    format!("{pct:.1} %")
}

fn show_lifetime(seconds: u64) -> String {
    if seconds > 0 && seconds.is_multiple_of(DAY_S) {
        return format!("{}d", seconds / DAY_S);
    }
    show_duration(Duration::from_secs(seconds))
}
