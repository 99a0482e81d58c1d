//! The results of the workloads, and their targets (PURE).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Workload;
use crate::http::results::Server;
use crate::runner::medians;
use crate::target::{Better, Target};

/// For each workload with a target: its description, and the limit and aim of its ratio.
const TARGETS: [(Workload, &str, f64, f64); 10] = [
    (Workload::Small, "small, requests per core relative to nginx", 1.5, 2.0),
    (Workload::SmallUnlogged, "small-unlogged, the same", 1.8, 2.0),
    (Workload::SmallTls, "small-tls, the same", 1.2, 1.5),
    (Workload::MediumTls, "medium-tls, the same", 1.2, 1.5),
    (Workload::Disk, "disk, the same", 0.7, 1.0),
    (Workload::Misses, "misses, the same", 0.6, 1.0),
    (Workload::ColdSmall, "cold-small, the same", 0.6, 1.0),
    (Workload::ColdLarge, "cold-large, the same", 0.6, 1.0),
    (Workload::ColdSmallTls, "cold-small-tls, the same", 1.0, 1.2),
    (Workload::ColdLargeTls, "cold-large-tls, the same", 1.0, 1.2),
];

/// One round of a workload against the servers of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadRun {
    /// The workload.
    pub workload: Workload,
    /// The kind of server.
    pub server: Server,
    /// Completed requests per second.
    pub requests_per_s: f64,
    /// Requests per second of CPU time of all servers, including super-nodes.
    pub requests_per_core_s: f64,
    /// That CPU time per request, in microseconds.
    pub cpu_us_per_request: f64,
    /// Requests to the origin, as a percentage of completed requests.
    pub origin_pct: f64,
    /// Lines in the access logs, as a percentage of completed requests.
    pub logged_pct: f64,
    /// Resident memory of all servers after the round, without the page cache.
    pub rss_bytes: u64,
}

/// The medians of one workload and kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct WorkloadMedians {
    /// Medians of all rounds, taken separately for each figure.
    #[serde(flatten)]
    pub medians: WorkloadRun,
    /// Shoal's `requests_per_core_s` relative to nginx's; null for nginx, or without it.
    pub ratio: Option<f64>,
}

/// The medians of each workload and kind of server, in the order of their first runs.
pub fn summarize(runs: &[WorkloadRun]) -> Vec<WorkloadMedians> {
    let median = |workload, server| {
        medians(runs.iter().filter(|run| (run.workload, run.server) == (workload, server)))
    };
    let mut measured = Vec::new();
    for pair in runs.iter().map(|run| (run.workload, run.server)) {
        if !measured.contains(&pair) {
            measured.push(pair);
        }
    }
    let summary = |(workload, server)| {
        let medians = median(workload, server)?;
        let nginx = if server == Server::Shoal { median(workload, Server::Nginx) } else { None };
        let ratio = nginx.map(|nginx| medians.requests_per_core_s / nginx.requests_per_core_s);
        Some(WorkloadMedians { medians, ratio })
    };
    measured.into_iter().filter_map(summary).collect()
}

/// Compares the ratios with their targets.
pub fn evaluate(workloads: &[WorkloadMedians]) -> Vec<Target> {
    let target = |(workload, figure, least, aim)| {
        let mut rows = workloads.iter().filter(|row| row.medians.workload == workload);
        Target::from((figure, "", Better::Higher, rows.find_map(|row| row.ratio), least, aim))
    };
    TARGETS.map(target).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Verdict;

    fn run(workload: Workload, server: Server, requests_per_core_s: f64) -> WorkloadRun {
        WorkloadRun {
            workload,
            server,
            requests_per_s: 1.0,
            requests_per_core_s,
            cpu_us_per_request: 1.0,
            origin_pct: 0.0,
            logged_pct: 100.0,
            rss_bytes: 1,
        }
    }

    #[test]
    fn ratios_compare_medians_of_the_same_workload() {
        let mut runs = Vec::new();
        for (shoal, nginx) in [(10.0, 90.0), (40.0, 10.0), (35.0, 20.0)] {
            runs.push(run(Workload::Small, Server::Shoal, shoal));
            runs.push(run(Workload::Small, Server::Nginx, nginx));
        }
        runs.push(run(Workload::Disk, Server::Shoal, 1.0));
        runs.push(run(Workload::Misses, Server::Shoal, 1.0));
        runs.push(run(Workload::Misses, Server::Nginx, 4.0));
        let rows = summarize(&runs);
        let ratios: Vec<_> = rows.iter().map(|row| row.ratio).collect();
        assert_eq!(ratios, [Some(1.75), None, None, Some(0.25), None]);
        let verdicts: Vec<_> = evaluate(&rows).iter().map(|target| target.verdict).collect();
        assert_eq!(verdicts[0], Verdict::Met);
        assert_eq!(verdicts[4..6], [Verdict::Unmeasured, Verdict::Missed]);
    }
}
