//! The flags and the human-readable report of `http`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use shoal_load::report::charts::Bar;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::scenario::UsageError;
use shoal_load::scenario::run::DURATION_MAX;
use shoal_load::scenario::values::{ms, size, time, whole};
use shoal_load::units::{show_bytes, show_duration, show_number};
use shoal_proto::limits::OBJECT_BYTES_MAX;
use tokio_util::sync::CancellationToken;

use super::large_file::{self, DEFAULT_FILE_BYTES};
use super::offload;
use super::offload::flags::{OffloadFlags, OffloadSystem};
use super::results::{HttpResults, HttpRun, Protocol, Server};
use super::workloads::results::WorkloadMedians;
use super::workloads::{self, Workload};
use crate::runner::{BenchOutcome, BenchReport, Benchmark, bar, to_json_rows};

/// Maximum objects in one run.
const OBJECTS_MAX: usize = 8;

/// A part of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HttpPart {
    /// One object at a time, idle connections and first bytes, without access logs.
    HotObjects,
    /// The workloads, against nginx.
    Workloads,
    /// A cluster with more content than disk, against sharded nginx.
    Offload,
    /// One large file from the origin, from disk and from a peer, against two chained nginx caches.
    LargeFile,
}

/// Flags of `http`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
One node, configured as by `shoal up`, and the competitors run in front of the same nginx origin, on loopback.
All servers get the same processors; the clients (wrk and h2load) get the remaining ones. Debian packages:
nginx-light, varnish, wrk, nghttp2-client, util-linux; `ci/deps.sh http` installs them. Build with --release
for meaningful figures. The mixed and cold workloads need 10 GB in the temporary directory.

--only offload compares whole clusters instead, once each and on all processors. It needs only nginx, and uses
the flags marked Offload, --shrink, --shoal and --enforce.

--only large-file also runs on all processors. It needs nginx, curl, and three times --size in the temporary
directory. It uses --size, --rounds, --systems, --shoal and --enforce.")]
pub struct HttpScenario {
    /// Servers to compare with.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',', default_value = "nginx,varnish")]
    pub against: Vec<Server>,
    /// Run only this part [default: hot-objects and workloads].
    #[arg(long, value_name = "PART")]
    pub only: Option<HttpPart>,
    /// Workloads to measure, with access logs and a browser's headers [default: all that need no root].
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub workloads: Vec<Workload>,
    /// Divide the workloads' objects, requests and memory by this number, for a quick trial.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = whole(1..=100_usize))]
    pub shrink: usize,
    /// Measure hot objects over TLS too, where the server supports it.
    #[arg(long)]
    pub tls: bool,
    /// Processors of each server. Several numbers repeat the hot objects and workloads for each. Clients
    /// get the other processors, or share them if none is left.
    #[arg(long = "cores", value_name = "N,N", value_delimiter = ',')]
    #[arg(default_value = "1", value_parser = whole(1..=256_usize))]
    pub core_counts: Vec<usize>,
    /// The highest of these numbers.
    #[arg(skip)]
    pub server_cores: usize,
    /// Sizes of the hot objects.
    #[arg(long = "objects", value_name = "SIZE,SIZE", value_delimiter = ',')]
    #[arg(default_value = "1KiB,64KiB,100MiB", value_parser = size(1..=OBJECT_BYTES_MAX))]
    pub objects_bytes: Vec<u64>,
    /// Concurrent connections.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = whole(1..=1_000_u16))]
    pub connections: u16,
    /// Time per server and object; objects of 16 MiB and more get at least 5 s.
    #[arg(long, value_name = "TIME", default_value = "3s")]
    #[arg(value_parser = time(Duration::from_millis(1)..=DURATION_MAX))]
    #[serde(rename = "duration_ms", serialize_with = "ms")]
    #[schemars(with = "u64")]
    pub duration: Duration,
    /// Repetitions of all measurements; the medians are reported.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = whole(1..=20_u16))]
    pub rounds: u16,
    /// Connections that send one request and then stay open.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = whole(0..=20_000_u32))]
    pub idle: u32,
    /// Requests for objects that no server has.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = whole(0..=10_000_u32))]
    pub misses: u32,
    /// Also measure the first download of the largest object, with and without a copy on a second node.
    #[arg(long)]
    pub first_download: bool,
    /// Large-file: the size of the file [default: 1GiB].
    #[arg(long = "size", value_name = "SIZE", value_parser = size(1..=OBJECT_BYTES_MAX))]
    pub file_bytes: Option<u64>,
    /// The flags of `--only offload`.
    #[command(flatten)]
    pub offload: OffloadFlags,
    /// The `shoal` binary [default: next to this program, else on PATH].
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub shoal: Option<PathBuf>,
    /// Exit with 2 when a performance target is missed.
    #[arg(long)]
    #[serde(skip)]
    pub enforce: bool,
}

/// Results of the HTTP benchmark, with ratios.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct HttpComparison {
    /// Shoal's medians relative to the competitors' medians.
    pub ratios: Vec<HttpRatio>,
    /// All figures.
    pub results: HttpResults,
}

/// Shoal relative to another server: more is better, except for latency.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct HttpRatio {
    /// The other server.
    pub against: Server,
    /// The clients' protocol.
    pub protocol: Protocol,
    /// The object's length.
    pub object_bytes: u64,
    /// Requests per second.
    pub requests_per_s: f64,
    /// Bytes per second.
    pub gb_per_s: f64,
    /// Requests per second of processor time.
    pub requests_per_core_s: f64,
    /// Bytes per second of processor time.
    pub gb_per_core_s: f64,
    /// 99th percentile of latency, less is better; null when too few requests completed.
    pub p99: Option<f64>,
}

impl HttpScenario {
    fn check_large_file(&mut self) -> Result<(), UsageError> {
        let others = OffloadFlags { systems: Vec::new(), ..self.offload.clone() };
        if others != OffloadFlags::default() || !self.workloads.is_empty() {
            return Err(UsageError::new(
                "--only large-file excludes --workloads and the flags of offload; use --size, \
                 --rounds and --systems",
            ));
        }
        self.file_bytes.get_or_insert(DEFAULT_FILE_BYTES);
        if self.offload.systems.is_empty() {
            self.offload.systems = vec![OffloadSystem::Nginx, OffloadSystem::Shoal];
        }
        Ok(())
    }
}

impl Benchmark for HttpScenario {
    type Measurements = HttpComparison;

    const COLUMNS: &'static str = "server,protocol,object_bytes,requests_per_s,gb_per_s,p50_us,p99_us,busy_cores,\
         cpu_us_per_request,requests_per_core_s,gb_per_core_s,rss_bytes,workload,origin_pct,logged_pct,\
         content,servers,system,origin_bytes_pct,written_per_byte,rss_peak_bytes,disk_mean_bytes,\
         event,cpu_us_per_event,source,mb_per_s,cpu_s_per_gb";

    fn enforces_targets(&self) -> bool {
        self.enforce
    }

    fn check(&mut self) -> Result<(), UsageError> {
        self.against.sort_unstable();
        self.against.dedup();
        self.core_counts.sort_unstable();
        self.core_counts.dedup();
        self.server_cores = self.core_counts.last().copied().unwrap_or(1);
        if self.core_counts.len() > 1
            && matches!(self.only, Some(HttpPart::Offload | HttpPart::LargeFile))
        {
            return Err(UsageError::new(
                "--only offload and large-file use all processors; remove --cores",
            ));
        }
        if self.only == Some(HttpPart::LargeFile) {
            return self.check_large_file();
        }
        if self.file_bytes.is_some() {
            return Err(UsageError::new("--size applies to one part; add --only large-file"));
        }
        if self.only == Some(HttpPart::Offload) {
            if !self.workloads.is_empty() {
                return Err(UsageError::new("--only offload excludes --workloads; use --content"));
            }
            return self.offload.check();
        }
        if self.offload != OffloadFlags::default() {
            return Err(UsageError::new(
                "--content, --patterns, --systems, --servers, --disk, --requests, --seed and \
                 --trace apply to one part; add --only offload",
            ));
        }
        match (self.only, self.workloads.is_empty()) {
            (Some(HttpPart::HotObjects), false) => {
                let conflict = "--only hot-objects excludes --workloads; remove one of them";
                return Err(UsageError::new(conflict));
            }
            (Some(HttpPart::HotObjects), true) | (_, false) => {}
            (_, true) => self.workloads = Workload::list_defaults(),
        }
        if self.only == Some(HttpPart::Workloads) && !self.against.contains(&Server::Nginx) {
            let conflict = "--only workloads compares with nginx alone; add nginx to --against";
            return Err(UsageError::new(conflict));
        }
        match self.objects_bytes.len() {
            1..=OBJECTS_MAX => Ok(()),
            count => {
                Err(UsageError::new(format!("--objects: {count} sizes; give 1 to {OBJECTS_MAX}")))
            }
        }
    }

    async fn measure(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<BenchOutcome<HttpComparison>> {
        let results = super::bench(self, stop).await?;
        let mut targets = Vec::new();
        let interrupted = results.interrupted;
        if matches!(self.only, None | Some(HttpPart::HotObjects)) {
            targets.extend(super::targets::evaluate(&results));
        }
        if matches!(self.only, None | Some(HttpPart::Workloads)) {
            targets.extend(workloads::results::evaluate(&results.workloads));
        }
        if self.only == Some(HttpPart::Offload) {
            targets.extend(offload::results::evaluate(&results.offload_ratios));
        }
        if self.only == Some(HttpPart::LargeFile) {
            targets.extend(large_file::results::evaluate(&results.large_file));
        }
        let results = HttpComparison { ratios: ratios(&results), results };
        Ok(BenchOutcome { results, targets, interrupted, failed: false })
    }

    fn sheet(report: &BenchReport<Self, HttpComparison>) -> Sheet<'_> {
        let scenario = &report.scenario;
        let found = &report.found;
        if scenario.only == Some(HttpPart::Offload) {
            return build_offload_sheet(report);
        }
        if scenario.only == Some(HttpPart::LargeFile) {
            return build_large_file_sheet(report);
        }
        let setting = format!(
            "{} connections, {} per object, median of {} rounds; servers on {} of {} processors, clients \
             on {}",
            scenario.connections,
            show_duration(scenario.duration),
            scenario.rounds,
            scenario.server_cores,
            report.cores,
            if scenario.server_cores < report.cores { "the others" } else { "the same" },
        );
        let mut sheet = report.base_sheet("A node's edge compared with other caches", setting);
        sheet.findings = summary_sentences(&found.ratios);
        let workloads = found.results.workloads.iter().map(workload_bar);
        let bars = workloads.chain(found.results.medians.iter().map(hot_object_bar)).collect();
        let title = "Requests per second of processor time; more is better";
        sheet.sections.insert(0, ReportSection::bars(title, bars));
        sheet.sections.push(super::cores::build_section(&found.results.core_series));
        sheet.sections.extend(tables(found));
        sheet
    }

    fn csv_rows(found: &HttpComparison) -> Vec<Value> {
        let HttpResults { runs, workload_runs, offload, events, large_file_runs, .. } =
            &found.results;
        [
            to_json_rows(runs),
            to_json_rows(workload_runs),
            to_json_rows(offload),
            to_json_rows(events),
            to_json_rows(large_file_runs),
        ]
        .concat()
    }
}

fn build_offload_sheet(report: &BenchReport<HttpScenario, HttpComparison>) -> Sheet<'_> {
    let HttpResults { offload: runs, offload_ratios, events, .. } = &report.found.results;
    let seed = report.scenario.offload.seed.unwrap_or_default();
    let cores = report.cores;
    let setting = format!("seed {seed}; servers, clients and origin share {cores} processors");
    let mut sheet = report.base_sheet("A cluster compared with sharded nginx", setting);
    // Most runs select only some of the content.
    let measured: Vec<_> = report.targets.iter().filter(|it| it.value.is_some()).copied().collect();
    sheet.sections = vec![crate::target::table(&measured)];
    sheet.problems.extend(offload::results::list_warnings(runs));
    sheet.sections.extend(offload::results::build_sections(runs, offload_ratios));
    sheet.sections.push(offload::events::build_section(events));
    sheet
}

fn build_large_file_sheet(report: &BenchReport<HttpScenario, HttpComparison>) -> Sheet<'_> {
    let setting = format!(
        "{}, median of {} rounds; servers, client and origin share {} processors",
        show_bytes(report.scenario.file_bytes.unwrap_or(DEFAULT_FILE_BYTES)),
        report.scenario.rounds,
        report.cores,
    );
    let mut sheet = report.base_sheet("A large file, compared with two nginx caches", setting);
    sheet.sections.extend(large_file::results::build_sections(&report.found.results.large_file));
    sheet
}

fn hot_object_bar(run: &HttpRun) -> Bar {
    let group = format!("{}, {}", run.protocol, show_bytes(run.object_bytes));
    let rate = run.requests_per_core_s;
    bar(&group, &run.server.to_string(), run.server == Server::Shoal, rate, show_number(rate))
}

fn workload_bar(row: &WorkloadMedians) -> Bar {
    let group = row.medians.workload.to_string();
    let server = row.medians.server;
    let rate = row.medians.requests_per_core_s;
    bar(&group, &server.to_string(), server == Server::Shoal, rate, show_number(rate))
}

/// One sentence per competitor, about the first object over HTTP/1.1.
fn summary_sentences(ratios: &[HttpRatio]) -> Vec<String> {
    let is_first = |(at, ratio): &(usize, &HttpRatio)| {
        ratios[..*at].iter().all(|earlier| earlier.against != ratio.against)
    };
    let sentence = |(_, ratio): (usize, &HttpRatio)| {
        // A very large object may not complete even once during a run.
        let (verb, times, what) = if ratio.requests_per_core_s > 0.0 {
            ("answers", ratio.requests_per_core_s, "requests")
        } else {
            ("sends", ratio.gb_per_core_s, "bytes")
        };
        format!(
            "For objects of {} over {}, a core of Shoal {verb} {times:.2} times as many {what} as one of {}.",
            show_bytes(ratio.object_bytes),
            ratio.protocol,
            ratio.against
        )
    };
    ratios.iter().enumerate().filter(is_first).map(sentence).collect()
}

fn tables(found: &HttpComparison) -> [ReportSection; 7] {
    let HttpComparison { ratios, results } = found;
    let run = "server | protocol | object: object_bytes | req/s: requests_per_s | GB/s: gb_per_s | \
         p50: p50_us | p99: p99_us | cores: busy_cores | \
         CPU per request: cpu_us_per_request | GB/core s: gb_per_core_s | memory: rss_bytes";
    let ratio = "against | protocol | object: object_bytes | req/s: requests_per_s | \
         req/core s: requests_per_core_s | GB/core s: gb_per_core_s | p99";
    let paced = "server | req/s: requests_per_s | p50: p50_us | p99: p99_us";
    let miss = "server | p50: p50_us | p99: p99_us";
    let first =
        "server | copies | object: object_bytes | rate: bytes_per_s | copied after: copied_ms";
    let idle = "server | connections | memory before: rss_before_bytes | memory: rss_bytes";
    let workload = "workload | server | req/core s: requests_per_core_s | ratio | \
         req/s: requests_per_s | to the origin: origin_pct | logged: logged_pct | memory: rss_bytes";
    [
        ReportSection::from_rows("Workloads", workload, &results.workloads),
        ReportSection::from_rows("Hot objects", run, &results.medians),
        ReportSection::from_rows("Shoal relative to others", ratio, ratios),
        ReportSection::from_rows("At half of nginx's rate", paced, &results.paced),
        ReportSection::from_rows(
            "First byte of a miss (- is the origin alone)",
            miss,
            &results.misses,
        ),
        ReportSection::from_rows("First download", first, &results.first_downloads),
        ReportSection::from_rows("Idle connections", idle, &results.idle),
    ]
}

fn ratios(results: &HttpResults) -> Vec<HttpRatio> {
    let others = results.medians.iter().filter(|run| run.server != Server::Shoal);
    let relative = |other: &HttpRun| {
        let shoal = results.median_run(Server::Shoal, other.protocol, other.object_bytes)?;
        let ratio =
            |figure: fn(&HttpRun) -> f64| figure(shoal) / figure(other).max(f64::MIN_POSITIVE);
        let p99 = shoal.p99_us.zip(other.p99_us);
        Some(HttpRatio {
            against: other.server,
            protocol: other.protocol,
            object_bytes: other.object_bytes,
            requests_per_s: ratio(|run| run.requests_per_s),
            gb_per_s: ratio(|run| run.gb_per_s),
            requests_per_core_s: ratio(|run| run.requests_per_core_s),
            gb_per_core_s: ratio(|run| run.gb_per_core_s),
            p99: p99.map(|(own, other)| own as f64 / other.max(1) as f64),
        })
    };
    others.filter_map(relative).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::tests::{assert_rejected, parse_flags};

    #[test]
    fn defaults_are_all_competitors_and_three_sizes() {
        let scenario = parse_flags::<HttpScenario>("").unwrap();
        assert_eq!(scenario.against, [Server::Nginx, Server::Varnish]);
        assert_eq!(scenario.objects_bytes, [1 << 10, 64 << 10, 100 << 20]);
        let one = parse_flags::<HttpScenario>("--against varnish,varnish --objects 5").unwrap();
        assert_eq!((one.against, one.objects_bytes), (vec![Server::Varnish], vec![5]));
    }

    #[test]
    fn invalid_values_are_rejected_with_their_flag() {
        assert_rejected::<HttpScenario>(&[
            ("--cores 0", "--cores"),
            ("--only offload --cores 1,2", "--cores"),
            ("--connections 0", "--connections"),
            ("--rounds 21", "--rounds"),
            ("--idle 20001", "--idle"),
            ("--misses 10001", "--misses"),
            ("--objects 65GiB", "--objects"),
            ("--against squid", "--against"),
            ("--shrink 0", "--shrink"),
            ("--workloads large", "--workloads"),
            ("--only hot-objects --workloads disk", "--workloads"),
            ("--only workloads --against varnish", "--against"),
            ("--servers 3", "--only offload"),
            ("--size 1GiB", "--only large-file"),
            ("--only large-file --servers 3", "--size"),
            ("--only offload --patterns --content web", "--patterns"),
            ("--only offload --workloads disk", "--content"),
            ("--only offload --servers 3,51", "--servers"),
            ("--only offload --disk 100MiB", "--disk"),
            ("--only offload --content trace", "--trace"),
            ("--only offload --content web --trace file", "--content"),
        ]);
    }
}
