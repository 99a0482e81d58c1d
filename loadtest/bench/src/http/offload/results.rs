//! The results of the comparison with sharded nginx, their targets and their tables (PURE).

use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::report::sheet::ReportSection;
use shoal_load::units::show_number;

use super::flags::{OffloadContent, OffloadSystem, PATTERNS};
use crate::runner::bar;
use crate::target::{Better, Target};

/// A cluster that uses more of its disk size than this, on average, gets a warning.
const DISK_USE_PCT_MAX: u64 = 110;
/// A cluster that reaches less than this share of a fixed rate gets a warning.
const RATE_SHARE_MIN: f64 = 0.95;

/// One cluster's figures for the requests after the warm-up.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct OffloadRun {
    /// What the clients requested.
    pub content: OffloadContent,
    /// Nodes of Shoal, or instances of nginx.
    pub servers: u16,
    /// The kind of cluster.
    pub system: OffloadSystem,
    /// Measured requests.
    pub requests: usize,
    /// The bytes of their responses' bodies.
    pub served_bytes: u64,
    /// Requests per second. Clients and origin share the servers' processors.
    pub requests_per_s: f64,
    /// Requests to the origin, as a percentage of `requests`.
    pub origin_pct: f64,
    /// Bytes from the origin, as a percentage of `served_bytes`.
    pub origin_bytes_pct: f64,
    /// The `origin_pct` of one simulated LRU cache that holds `disk_bytes` of bodies.
    pub lru_origin_pct: f64,
    /// CPU time of all server processes per request, in microseconds.
    pub cpu_us_per_request: f64,
    /// The nodes' part of that time; null for nginx.
    pub node_cpu_us_per_request: Option<f64>,
    /// The super-nodes' part of that time; null for nginx.
    pub super_node_cpu_us_per_request: Option<f64>,
    /// Bytes that all server processes wrote to disk, per byte served.
    pub written_per_byte: f64,
    /// The super-nodes' part of those writes; null for nginx.
    pub super_node_written_per_byte: Option<f64>,
    /// The sum of each server process's peak resident memory, without the page cache.
    pub rss_peak_bytes: u64,
    /// The configured disk of the whole cluster.
    pub disk_bytes: u64,
    /// The mean space allocated to the servers' files, without those of super-nodes.
    pub disk_mean_bytes: u64,
    /// The largest sample of that space.
    pub disk_peak_bytes: u64,
}

/// Shoal relative to sharded nginx; less is better. A ratio is null if nginx's figure is zero.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct OffloadRatio {
    /// What the clients requested.
    pub content: OffloadContent,
    /// Servers in each cluster.
    pub servers: u16,
    /// The kind of nginx.
    pub against: OffloadSystem,
    /// Requests to the origin.
    pub origin_requests: Option<f64>,
    /// Bytes from the origin.
    pub origin_traffic: Option<f64>,
    /// CPU time.
    pub cpu: Option<f64>,
    /// Bytes written to disk.
    pub writes: Option<f64>,
}

/// Computes Shoal's ratios to each run of nginx with the same content and number of servers.
pub fn compute_ratios(runs: &[OffloadRun]) -> Vec<OffloadRatio> {
    let relate = |nginx: &OffloadRun| {
        let wanted = (OffloadSystem::Shoal, nginx.content, nginx.servers);
        let shoal = runs.iter().find(|run| (run.system, run.content, run.servers) == wanted)?;
        let ratio = |figure: fn(&OffloadRun) -> f64| {
            (figure(nginx) > 0.0).then(|| figure(shoal) / figure(nginx))
        };
        Some(OffloadRatio {
            content: nginx.content,
            servers: nginx.servers,
            against: nginx.system,
            origin_requests: ratio(|run| run.origin_pct),
            origin_traffic: ratio(|run| run.origin_bytes_pct),
            cpu: ratio(|run| run.cpu_us_per_request),
            writes: ratio(|run| run.written_per_byte),
        })
    };
    runs.iter().filter(|run| run.system != OffloadSystem::Shoal).filter_map(relate).collect()
}

/// Compares the worst ratios of each content, over all numbers of servers, with their targets.
pub fn evaluate(ratios: &[OffloadRatio]) -> Vec<Target> {
    let target =
        |content: OffloadContent, name, figure: fn(&OffloadRatio) -> Option<f64>, limit: f64| {
            let own = ratios
                .iter()
                .filter(|it| it.content == content && it.against == OffloadSystem::Nginx);
            let worst = own.filter_map(figure).reduce(f64::max);
            Target::from((name, "", Better::Lower, worst, limit, limit.min(1.0)))
        };
    let web = OffloadContent::Web;
    let mut targets = vec![
        target(web, "web, origin requests relative to nginx", |it| it.origin_requests, 1.05),
        target(web, "web, CPU time relative to nginx", |it| it.cpu, 2.0),
        target(web, "web, disk writes relative to nginx", |it| it.writes, 1.5),
    ];
    for (content, [requests, bytes], limit) in PATTERNS {
        if ratios.iter().any(|ratio| ratio.content == content) {
            targets.push(target(content, requests, |it| it.origin_requests, limit));
            targets.push(target(content, bytes, |it| it.origin_traffic, limit));
        }
    }
    targets
}

/// A warning for each cluster that exceeded its disk size, or fell behind a fixed rate.
pub(in crate::http) fn list_warnings(runs: &[OffloadRun]) -> Vec<String> {
    let warn = |run: &OffloadRun| {
        let OffloadRun { content, servers, system, .. } = run;
        let pct = 100 * run.disk_mean_bytes / run.disk_bytes;
        (pct > DISK_USE_PCT_MAX).then(|| {
            format!("{content}, {servers} servers: {system} used {pct} % of its disk size.")
        })
    };
    let warn_of_rate = |run: &OffloadRun| {
        let OffloadRun { content, servers, system, requests_per_s, .. } = run;
        let wanted = content.fixed_requests_per_s()?;
        (*requests_per_s < RATE_SHARE_MIN * wanted).then(|| {
            format!(
                "{content}, {servers} servers: {system} served {requests_per_s:.1} requests per \
                 second instead of {wanted}, so more of its content expired."
            )
        })
    };
    runs.iter().filter_map(warn).chain(runs.iter().filter_map(warn_of_rate)).collect()
}

pub(in crate::http) fn build_sections(
    runs: &[OffloadRun],
    ratios: &[OffloadRatio],
) -> [ReportSection; 4] {
    let offload = "content | servers | system | origin requests: origin_pct | \
        ideal LRU: lru_origin_pct | origin bytes: origin_bytes_pct | \
        CPU µs/request: cpu_us_per_request | nodes: node_cpu_us_per_request | \
        super-nodes: super_node_cpu_us_per_request | written/served: written_per_byte";
    let ratio = "content | servers | against | origin requests: origin_requests | \
        origin bytes: origin_traffic | CPU: cpu | written: writes";
    let resources = "content | servers | system | requests | req/s: requests_per_s | \
        peak memory: rss_peak_bytes | disk: disk_bytes | mean use: disk_mean_bytes | \
        peak use: disk_peak_bytes";
    let to_bar = |run: &OffloadRun| {
        let group = format!("{}, {} servers", run.content, run.servers);
        let name = run.system.to_string();
        let is_shoal = run.system == OffloadSystem::Shoal;
        bar(&group, &name, is_shoal, run.origin_pct, format!("{} %", show_number(run.origin_pct)))
    };
    [
        ReportSection::bars(
            "Requests to the origin; less is better",
            runs.iter().map(to_bar).collect(),
        ),
        ReportSection::from_rows("Offload", offload, runs),
        ReportSection::from_rows("Shoal's ratios", ratio, ratios),
        ReportSection::from_rows("Resources", resources, runs),
    ]
}

#[cfg(test)]
mod tests {
    use super::OffloadSystem::{Nginx, NginxLazy, Shoal};
    use super::*;
    use crate::target::Verdict;

    fn run(system: OffloadSystem, servers: u16, origin_pct: f64) -> OffloadRun {
        OffloadRun {
            content: OffloadContent::Web,
            servers,
            system,
            requests: 1,
            served_bytes: 1,
            requests_per_s: 1.0,
            origin_pct,
            origin_bytes_pct: 1.0,
            lru_origin_pct: 1.0,
            cpu_us_per_request: 1.0,
            node_cpu_us_per_request: None,
            super_node_cpu_us_per_request: None,
            written_per_byte: 0.0,
            super_node_written_per_byte: None,
            rss_peak_bytes: 1,
            disk_bytes: 100,
            disk_mean_bytes: 100,
            disk_peak_bytes: 200,
        }
    }

    #[test]
    fn worst_number_of_servers_decides_a_target() {
        let three = [run(Nginx, 3, 10.0), run(NginxLazy, 3, 2.0), run(Shoal, 3, 10.0)];
        let others = [run(Nginx, 12, 8.0), run(Shoal, 12, 12.0), run(Shoal, 5, 99.0)];
        let ratios = compute_ratios(&[three, others].concat());
        let origin: Vec<_> = ratios.iter().map(|ratio| ratio.origin_requests).collect();
        assert_eq!(origin, [Some(1.0), Some(5.0), Some(1.5)]);
        let targets = evaluate(&ratios);
        assert_eq!((targets[0].value, targets[0].verdict), (Some(1.5), Verdict::Missed));
        assert_eq!(targets[2].verdict, Verdict::Unmeasured, "nginx wrote nothing");
    }

    #[test]
    fn pattern_has_targets_for_requests_and_bytes_and_a_slow_run_gets_a_warning() {
        let content = OffloadContent::Expiring;
        let nginx = OffloadRun { content, requests_per_s: 20.0, ..run(Nginx, 3, 10.0) };
        let shoal = OffloadRun { content, origin_bytes_pct: 1.2, ..run(Shoal, 3, 10.5) };
        let targets = evaluate(&compute_ratios(&[nginx, shoal]));
        let verdicts: Vec<_> = targets[3..].iter().map(|target| target.verdict).collect();
        assert_eq!(verdicts, [Verdict::Met, Verdict::Missed]);
        let warnings = list_warnings(&[nginx, shoal]);
        assert!(warnings.len() == 1 && warnings[0].contains("shoal served 1.0"), "{warnings:?}");
    }

    #[test]
    fn cluster_above_its_disk_size_gets_a_warning() {
        let runs = [run(Shoal, 3, 1.0), OffloadRun { disk_mean_bytes: 130, ..run(Nginx, 3, 1.0) }];
        assert_eq!(list_warnings(&runs), ["web, 3 servers: nginx used 130 % of its disk size."]);
    }
}
