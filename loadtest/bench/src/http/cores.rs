//! How the rates grow with the processors of a server: the series of `--cores N,N` (PURE).

use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::report::sheet::ReportSection;
use shoal_load::units::show_bytes;

use super::results::{HttpResults, Server};

/// The medians of one load and server with one number of processors.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct CoreStep {
    /// A workload, or the protocol and size of a hot object.
    pub load: String,
    /// The server.
    pub server: Server,
    /// The server's processors.
    pub server_cores: usize,
    /// Completed requests per second.
    pub requests_per_s: f64,
    /// Requests per second of the server's CPU time. It falls if threads contend.
    pub requests_per_core_s: f64,
    /// `requests_per_s` relative to that with the fewest processors.
    pub speedup: f64,
}

/// Adds the medians of `results`, which were measured with more processors than those in `series`.
pub(super) fn extend_series(
    series: &mut Vec<CoreStep>,
    server_cores: usize,
    results: &HttpResults,
) {
    let hot = results.medians.iter().map(|run| {
        let load = format!("{}, {}", run.protocol, show_bytes(run.object_bytes));
        (load, run.server, run.requests_per_s, run.requests_per_core_s)
    });
    let workloads = results.workloads.iter().map(|row| row.medians).map(|run| {
        (run.workload.to_string(), run.server, run.requests_per_s, run.requests_per_core_s)
    });
    for (load, server, requests_per_s, requests_per_core_s) in hot.chain(workloads) {
        let is_same = |step: &CoreStep| step.load == load && step.server == server;
        let first = series.iter().find(|step| is_same(step));
        let speedup = first.map_or(1.0, |it| requests_per_s / it.requests_per_s.max(1e-9));
        let at = series.iter().rposition(is_same).map_or(series.len(), |last| last + 1);
        let step =
            CoreStep { load, server, server_cores, requests_per_s, requests_per_core_s, speedup };
        series.insert(at, step);
    }
}

pub(super) fn build_section(series: &[CoreStep]) -> ReportSection {
    let columns = "load | server | cores: server_cores | req/s: requests_per_s | speedup | \
         req/core s: requests_per_core_s";
    ReportSection::from_rows("By the servers' processors", columns, series)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::workloads::Workload;
    use crate::http::workloads::results::WorkloadRun;

    #[test]
    fn each_server_is_compared_with_its_own_first_step() {
        let run = |(server, requests_per_s)| WorkloadRun {
            workload: Workload::Small,
            server,
            requests_per_s,
            requests_per_core_s: 1.0,
            cpu_us_per_request: 1.0,
            origin_pct: 0.0,
            logged_pct: 100.0,
            rss_bytes: 1,
        };
        let mut series = Vec::new();
        for (cores, shoal, nginx) in [(1, 10.0, 4.0), (2, 20.0, 6.0), (4, 30.0, 16.0)] {
            let workload_runs = [(Server::Shoal, shoal), (Server::Nginx, nginx)].map(run).to_vec();
            let mut results = HttpResults { workload_runs, ..HttpResults::default() };
            results.compute_medians();
            extend_series(&mut series, cores, &results);
        }
        let speedups: Vec<_> = series.iter().map(|step| step.speedup).collect();
        assert_eq!(speedups, [1.0, 2.0, 3.0, 1.0, 1.5, 4.0]);
    }
}
