//! The summary at the top of a run's report (PURE): the result in sentences, then the key figures.

use std::fmt::Write as _;

use super::{baseline::FigureChange, document::RunReport, sheet::Sheet, sources::SourceReport};
use crate::sample::FailureKind;
use crate::scenario::shape::Shape;
use crate::units::{show_bytes, show_count, show_counted, show_number, show_us};

/// A source is mentioned if its share of time exceeds its share of requests by more than this many
/// percentage points.
const NOTABLE_EXCESS_POINTS: f64 = 10.0;

impl RunReport {
    pub(super) fn summarise<'a>(&'a self, sheet: &mut Sheet<'a>) {
        let received = &self.received;
        sheet.setting = format!(
            "{} in {:.1} s: {} of {} objects, {} received ({}/s)",
            show_counted(self.requests.due, "request"),
            self.elapsed_ms as f64 / 1e3,
            received.objects_touched,
            self.scenario.load.catalog.objects,
            show_bytes(received.bytes),
            show_bytes(received.bytes_per_s as u64),
        );
        if !self.scenario.load.is_own_site() {
            sheet.setting += &format!(", {} unique", show_bytes(received.unique_bytes));
        }
        sheet.interrupted = self.interrupted;
        sheet.verdict = Some(match (self.ok, self.thresholds.iter().all(|it| it.met)) {
            (true, _) => (true, "Passed: all thresholds are met"),
            (false, true) => (false, "Incomplete: the run has not tested what it was meant to"),
            (false, false) => (false, "Failed: a threshold is missed"),
        });
        sheet.thresholds = self.list_checks().collect();
        sheet.problems = self.generator.warning(&self.send_lag).into_iter().collect();
        sheet.problems.extend(self.replay.iter().flat_map(|replay| replay.notes.clone()));
        sheet.findings = self.sentences();
        sheet.tiles = self.tiles();
        sheet.facts = self.facts();
        if let Some(played) = &self.played {
            sheet.about = &played.about;
            sheet.toml = Some(&played.toml);
        }
    }

    fn sentences(&self) -> Vec<String> {
        let latency = &self.latency;
        let times = (latency.count > 0).then(|| {
            format!(
                "Half of the replies were complete within {}, 99 % within {}, 99.9 % within {}; the slowest \
                 took {}.",
                show_us(latency.p50_us),
                show_us(latency.p99_us),
                show_us(latency.p99_9_us),
                show_us(latency.max_us)
            )
        });
        let offload = self.origin.as_ref().and_then(|origin| {
            let (bytes, requests) = origin.offload_bytes_pct.zip(origin.offload_requests_pct)?;
            Some(format!(
                "{} were received and {} left the origin: {bytes:.1} % of the bytes and {requests:.1} % of \
                 the requests did not reach it.",
                show_bytes(self.received.bytes),
                show_bytes(origin.origin_bytes)
            ))
        });
        let left_out = self.played.as_ref().map(|played| played.left_out.join("; "));
        let left_out = left_out.filter(|left_out| !left_out.is_empty()).map(|left_out| {
            format!("Not done, since play did not start this cluster: {left_out}.")
        });
        let more = [
            times,
            self.describe_unanswered(),
            offload,
            describe_slowest_source(&self.sources),
            self.describe_faults(),
            left_out,
            self.describe_comparison(),
        ];
        std::iter::once(self.counts()).chain(more.into_iter().flatten()).collect()
    }

    fn counts(&self) -> String {
        let counts = &self.requests;
        let wrong = self.failures.iter().find(|failure| failure.kind == FailureKind::Wrong);
        if self.scenario.load.is_own_site() {
            let rows = self
                .cache_statuses
                .iter()
                .map(|it| (it.cache_status.as_str(), it.source, it.requests));
            return format!(
                "{}, and {} failed. Of {} of bodies under a strong ETag, {} differed.",
                describe_successes(counts.verified, rows),
                show_count(counts.failed),
                show_counted(counts.compared, "comparison"),
                wrong.map_or(0, |failure| failure.count)
            );
        }
        let mut text = format!(
            "{} in {:.1} s over {}: {} verified byte for byte, {} failed, {} with a wrong byte",
            show_counted(counts.due, "request"),
            self.elapsed_ms as f64 / 1e3,
            show_counted(self.received.objects_touched, "object"),
            show_count(counts.verified),
            show_count(counts.failed),
            wrong.map_or(0, |failure| failure.count),
        );
        if counts.abandoned > 0 {
            // Writing to a String cannot fail.
            let _ = write!(text, ", {} abandoned because their edge was removed", counts.abandoned);
        }
        text + "."
    }

    fn describe_unanswered(&self) -> Option<String> {
        let kinds = [FailureKind::Timeout, FailureKind::Unsent];
        let count = self.failures.iter().filter(|it| kinds.contains(&it.kind)).map(|it| it.count);
        Some(count.sum::<u64>()).filter(|count| *count > 0).map(|count| {
            format!(
                "The times omit {} that timed out or could not be sent. Thresholds on percentiles \
                 count such requests as slower than any limit.",
                show_counted(count, "request")
            )
        })
    }

    fn describe_faults(&self) -> Option<String> {
        let done = self.marks.iter().filter(|mark| mark.done).map(|mark| mark.what.as_str());
        let done: Vec<_> = done.collect();
        match done.len() {
            0 => None,
            1..=4 => Some(format!("Meanwhile: {}.", done.join("; "))),
            count => Some(format!("Meanwhile, {count} faults were injected.")),
        }
    }

    fn describe_comparison(&self) -> Option<String> {
        let comparison = self.comparison.as_ref()?;
        let parts = [FigureChange::Better, FigureChange::Worse, FigureChange::Same]
            .into_iter()
            .filter_map(|change| {
                let rows = comparison.rows.iter().filter(|row| row.change == change);
                let names: Vec<_> = rows.map(|row| row.what).collect();
                let list = match change {
                    FigureChange::Same => String::new(),
                    _ => format!(" ({})", names.join("; ")),
                };
                (!names.is_empty())
                    .then(|| format!("{} {}{list}", names.len(), <&str>::from(change)))
            });
        let parts = parts.collect::<Vec<_>>().join(", ");
        Some(format!("Figures compared with {}: {parts}.", comparison.baseline))
    }

    fn tiles(&self) -> Vec<(&'static str, String)> {
        let mut tiles = vec![
            ("verified", show_count(self.requests.verified)),
            ("failed", show_count(self.requests.failed)),
            ("abandoned", show_count(self.requests.abandoned)),
            ("median latency", show_us(self.latency.p50_us)),
            ("99 % within", show_us(self.latency.p99_us)),
            ("received per second", show_bytes(self.received.bytes_per_s as u64)),
        ];
        if let Some(origin) = &self.origin {
            let shown = |value: Option<f64>, unit: &str| {
                value.map_or("-".to_owned(), |value| format!("{value:.2}{unit}"))
            };
            tiles.push(("origin bytes per unique byte", shown(origin.origin_ratio, "")));
            tiles.push(("offload by bytes", shown(origin.offload_bytes_pct, " %")));
            tiles.push(("offload by requests", shown(origin.offload_requests_pct, " %")));
        }
        tiles
    }

    /// The settings needed to repeat the run, apart from the machine.
    fn facts(&self) -> Vec<(&'static str, String)> {
        let load = &self.scenario.load;
        let arrivals = match (load.closed_clients, &load.trace, &load.shape) {
            (Some(clients), ..) => format!("a closed loop of {clients} clients"),
            (None, Some(trace), _) => {
                format!("{}, {} times as fast", trace.display(), load.trace_speed.unwrap_or(1.0))
            }
            (None, None, Shape::Constant) => format!("{} per second", load.rate_per_s),
            (None, None, shape) => format!("{shape}, --rate {}", load.rate_per_s),
        };
        let generator = &self.generator;
        let cpu_per_request = generator.cpu_us_per_request.map(|us| show_us(us.round() as u64));
        let busy = generator.machine_busy_pct.map(|busy| format!("{busy:.0} %"));
        let mut facts = Vec::new();
        if let Some(played) = &self.played {
            let version = played.product_version.clone();
            facts.push(("cluster", version.unwrap_or_else(|| "unknown".to_owned())));
            let members = played.super_nodes.zip(played.nodes);
            facts.extend(members.map(|(super_nodes, nodes)| {
                let cluster = format!("{super_nodes} super-nodes, {nodes} nodes");
                ("members, all on this machine", cluster)
            }));
        }
        facts.extend([
            ("CPUs used by the load tester", format!("{:.2}", generator.busy_cpus)),
            ("load tester CPU time per request", cpu_per_request.unwrap_or_default()),
            ("CPU utilization of the machine", busy.unwrap_or_default()),
            ("requests", arrivals),
            ("objects", load.catalog.objects.to_string()),
        ]);
        if load.is_own_site() {
            return facts;
        }
        facts.extend([
            ("popularity exponent", show_number(load.zipf_exponent)),
            ("sizes and their weights", load.catalog.sizes.to_string()),
            ("content seed", load.catalog.content_seed.to_string()),
            ("workload seed", load.catalog.workload_seed.to_string()),
        ]);
        facts
    }
}

/// Each of `rows` has a cache status, a source and a number of requests. A reply from a peer is a
/// miss for its node, but a hit for the cluster.
fn describe_successes<'a>(
    verified: u64,
    rows: impl Iterator<Item = (&'a str, &'a str, u64)>,
) -> String {
    let hits = rows.filter(|(status, source, _)| *status == "hit" || *source == "peer");
    format!(
        "{} succeeded, {} from the cache or its peers by Cache-Status",
        show_counted(verified, "request"),
        show_count(hits.map(|(_, _, requests)| requests).sum())
    )
}

/// A sentence about the source whose share of time most exceeds its share of requests.
fn describe_slowest_source(sources: &[SourceReport]) -> Option<String> {
    let excess_pts = |source: &SourceReport| source.time_pct - source.requests_pct;
    let slowest = sources.iter().max_by(|a, b| excess_pts(a).total_cmp(&excess_pts(b)))?;
    let from = match slowest.source {
        "memory" => "the node's memory",
        "disk" => "the node's disk",
        "peer" => "other nodes",
        "origin" => "the origin",
        _ => "an unstated source",
    };
    (excess_pts(slowest) > NOTABLE_EXCESS_POINTS).then(|| {
        format!(
            "Replies from {from} took {:.0} % of the time, and were {:.0} % of the requests.",
            slowest.time_pct, slowest.requests_pct
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_from_peers_count_as_hits() {
        let rows = [("hit", "memory", 28), ("fwd=miss", "peer", 39), ("fwd=miss", "origin", 30)];
        let text = describe_successes(97, rows.into_iter());
        assert!(text.starts_with("97 requests succeeded, 67 from"), "{text}");
        assert!(describe_successes(1, std::iter::empty()).starts_with("1 request succeeded"));
    }
}
