//! The results of the HTTP benchmark (PURE). Field names include their unit, and the report uses
//! them unchanged.

use clap::ValueEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::Display;

use super::cores::CoreStep;
use super::large_file::{self, results::FileDownload};
use super::offload::events::EventCost;
use super::offload::results::{OffloadRatio, OffloadRun, compute_ratios};
use super::workloads::results::{WorkloadMedians, WorkloadRun, summarize};
use crate::runner::medians;

/// A server that is measured.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    ValueEnum,
    Display,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Server {
    /// One node of Shoal.
    #[value(skip)]
    Shoal,
    /// nginx with `proxy_cache`.
    Nginx,
    /// Varnish with its store in memory.
    Varnish,
}

/// The protocol that clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// HTTP/1.1 with keep-alive.
    #[strum(to_string = "HTTP/1.1")]
    Http1,
    /// HTTP/2 without TLS, with prior knowledge.
    #[strum(to_string = "HTTP/2")]
    Http2,
    /// HTTP/1.1 over TLS.
    #[strum(to_string = "HTTP/1.1, TLS")]
    Http1Tls,
    /// HTTP/2 over TLS.
    #[strum(to_string = "HTTP/2, TLS")]
    Http2Tls,
}

/// One timed run of requests for one object against one server.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HttpRun {
    /// The server.
    pub server: Server,
    /// The protocol.
    pub protocol: Protocol,
    /// The object's length.
    pub object_bytes: u64,
    /// Completed requests per second.
    pub requests_per_s: f64,
    /// 10^9 bytes received per second, heads included.
    pub gb_per_s: f64,
    /// Median latency in microseconds; null when too few requests completed.
    pub p50_us: Option<u64>,
    /// 99th percentile of the latency.
    pub p99_us: Option<u64>,
    /// Processors that the server kept busy.
    pub busy_cores: f64,
    /// The server's CPU time per request, in microseconds.
    pub cpu_us_per_request: f64,
    /// Requests per second of the server's CPU time: the capacity of one core.
    pub requests_per_core_s: f64,
    /// 10^9 bytes per second of the server's CPU time.
    pub gb_per_core_s: f64,
    /// The server's resident memory right after the run.
    pub rss_bytes: u64,
}

/// A server's latency at half of the highest rate that nginx reached.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Paced")]
pub struct FixedRateRun {
    /// The server.
    pub server: Server,
    /// Completed requests per second.
    pub requests_per_s: f64,
    /// Median latency in microseconds.
    pub p50_us: u64,
    /// 99th percentile of the latency.
    pub p99_us: u64,
}

/// Time to first byte for uncached objects.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct HttpMisses {
    /// The server in front of the origin; null for the origin alone.
    pub server: Option<Server>,
    /// Median time to first byte, in microseconds.
    pub p50_us: u64,
    /// 99th percentile of the time to first byte.
    pub p99_us: u64,
}

/// One client downloads a large object that the server does not have yet.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FirstDownload {
    /// The server.
    pub server: Server,
    /// Copies that are stored: 2 if a second node takes one.
    pub copies: u16,
    /// The object's length.
    pub object_bytes: u64,
    /// Bytes that the client received per second.
    pub bytes_per_s: f64,
    /// Time from the request until the second node had its copy, in milliseconds; null without one.
    pub copied_ms: Option<u64>,
}

/// Memory usage with idle connections.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "Idle")]
pub struct IdleMemory {
    /// The server.
    pub server: Server,
    /// Connections that sent one request and stay open.
    pub connections: u32,
    /// Resident memory of a server that has just started, in bytes.
    pub rss_before_bytes: u64,
    /// Resident memory with those connections open, in bytes.
    pub rss_bytes: u64,
}

/// Results of the HTTP benchmark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct HttpResults {
    /// Medians over all rounds, taken separately for each figure.
    pub medians: Vec<HttpRun>,
    /// Every run, in order.
    pub runs: Vec<HttpRun>,
    /// Median figures for the smallest object over HTTP/1.1, at half of the highest rate that nginx
    /// reached (or Shoal, if nginx is not measured).
    pub paced: Vec<FixedRateRun>,
    /// Time to first byte for uncached objects.
    pub misses: Vec<HttpMisses>,
    /// With `--first-download`: medians of all rounds.
    pub first_downloads: Vec<FirstDownload>,
    /// Memory with connections that are idle.
    pub idle: Vec<IdleMemory>,
    /// Medians of each workload and kind of server.
    pub workloads: Vec<WorkloadMedians>,
    /// Every round of the workloads, in order.
    pub workload_runs: Vec<WorkloadRun>,
    /// With several `--cores`: the medians of each number. All other figures are those of the highest.
    pub core_series: Vec<CoreStep>,
    /// With `--only offload`: every cluster's run, in order.
    pub offload: Vec<OffloadRun>,
    /// Shoal's runs in `offload` relative to nginx's.
    pub offload_ratios: Vec<OffloadRatio>,
    /// With `--content events`: the CPU time of each kind of event.
    pub events: Vec<EventCost>,
    /// With `--only large-file`: medians of each source and kind of server.
    pub large_file: Vec<FileDownload>,
    /// Every download of the large file, in order.
    pub large_file_runs: Vec<FileDownload>,
    /// True when a signal ended it early.
    pub interrupted: bool,
}

impl HttpResults {
    /// Computes the medians from the runs.
    pub fn compute_medians(&mut self) {
        let key = |run: &HttpRun| (run.protocol, run.object_bytes, run.server);
        let is_first =
            |(at, run): &(usize, &HttpRun)| !self.runs[..*at].iter().any(|it| key(it) == key(run));
        let firsts = self.runs.iter().enumerate().filter(is_first);
        let all = firsts.map(|(_, first)| self.runs.iter().filter(move |it| key(it) == key(first)));
        self.medians = all.filter_map(medians).collect();
        self.workloads = summarize(&self.workload_runs);
        self.offload_ratios = compute_ratios(&self.offload);
        self.large_file = large_file::results::summarize(&self.large_file_runs);
    }

    /// The median run of a server.
    pub fn median_run(
        &self,
        server: Server,
        protocol: Protocol,
        object_bytes: u64,
    ) -> Option<&HttpRun> {
        let of = (protocol, object_bytes, server);
        self.medians.iter().find(|run| (run.protocol, run.object_bytes, run.server) == of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_computed_per_server_and_object() {
        let run = |server, requests_per_s| HttpRun {
            server,
            protocol: Protocol::Http1,
            object_bytes: 1024,
            requests_per_s,
            gb_per_s: 0.0,
            p50_us: None,
            p99_us: Some(requests_per_s as u64),
            busy_cores: 1.0,
            cpu_us_per_request: 0.0,
            requests_per_core_s: 0.0,
            gb_per_core_s: 0.0,
            rss_bytes: 1,
        };
        let shoal = Server::Shoal;
        let nginx = Server::Nginx;
        let runs = [(shoal, 3.0), (nginx, 50.0), (shoal, 1.0), (shoal, 2.0), (nginx, 70.0)];
        let runs = runs.into_iter().map(|(server, rate)| run(server, rate)).collect();
        let mut results = HttpResults { runs, ..HttpResults::default() };
        results.compute_medians();
        let rate =
            |server| results.median_run(server, Protocol::Http1, 1024).unwrap().requests_per_s;
        assert_eq!((rate(shoal), rate(nginx)), (2.0, 60.0));
        assert_eq!(results.median_run(shoal, Protocol::Http1, 1024).unwrap().p99_us, Some(2));
        assert!(results.median_run(Server::Varnish, Protocol::Http1, 1024).is_none());
    }
}
