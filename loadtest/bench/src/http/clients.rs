//! The load generators: wrk for HTTP/1.1, h2load for HTTP/2, and a built-in client for fixed rates.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use shoal_load::tasks;
use tokio::process::Command;

use super::hot_object_path;
use super::pace::PacedClient;
use super::parse::{self, LoadToolSummary};
use super::results::{FixedRateRun, HttpRun, Protocol};
use super::servers::{HttpTestbed, ServerProcess, list_client_processors, require_program};

/// Objects at least this large are requested for at least [`LARGE_DURATION_MIN`], because few
/// requests complete.
pub(super) const LARGE_FROM_BYTES: u64 = 16 << 20;
const LARGE_DURATION_MIN: Duration = Duration::from_secs(5);
/// How long a client may take to exit after its run time.
const EXIT_GRACE: Duration = Duration::from_secs(60);

impl HttpTestbed<'_> {
    /// Loads a server with requests for one object; `None` if the server does not support the
    /// protocol.
    pub(super) async fn load(
        &self,
        server: &ServerProcess,
        protocol: Protocol,
        object_bytes: u64,
    ) -> Result<Option<HttpRun>> {
        let Some(url) = server.addresses.url(protocol, &hot_object_path(object_bytes)) else {
            return Ok(None);
        };
        let large = object_bytes >= LARGE_FROM_BYTES;
        let duration = self.scenario.duration;
        let duration = if large { duration.max(LARGE_DURATION_MIN) } else { duration };
        let before = server.usage();
        let summary = match protocol {
            Protocol::Http1 | Protocol::Http1Tls => self.wrk(&url, duration).await?,
            Protocol::Http2 | Protocol::Http2Tls => self.h2load(&url, duration).await?,
        };
        let after = server.usage();
        let failed = summary.failed;
        let name = server.name;
        ensure!(failed == 0, "{failed} requests to {name} over {protocol} failed\n{url}");
        let cpu_s = after.cpu.saturating_sub(before.cpu).as_secs_f64().max(0.001);
        let requests = summary.requests as f64;
        Ok(Some(HttpRun {
            server: server.name,
            protocol,
            object_bytes,
            requests_per_s: requests / summary.elapsed_s,
            gb_per_s: summary.bytes / 1e9 / summary.elapsed_s,
            p50_us: summary.p50_us,
            p99_us: summary.p99_us,
            busy_cores: cpu_s / summary.elapsed_s,
            cpu_us_per_request: if requests > 0.0 { cpu_s * 1e6 / requests } else { 0.0 },
            requests_per_core_s: requests / cpu_s,
            gb_per_core_s: summary.bytes / 1e9 / cpu_s,
            rss_bytes: after.rss_bytes,
        }))
    }

    /// Requests one object from a server at a fixed rate.
    pub(super) async fn pace(
        &self,
        server: &ServerProcess,
        object_bytes: u64,
        rate: f64,
    ) -> Result<FixedRateRun> {
        let pace = PacedClient {
            address: server.addresses.http1,
            path: hot_object_path(object_bytes),
            connections: self.scenario.connections,
            rate: rate.max(1.0),
            duration: self.scenario.duration,
            processors: list_client_processors(self.scenario),
        };
        let latencies_us = tasks::run_blocking("pace", move || pace.run()).await?;
        let latencies_us =
            latencies_us.with_context(|| format!("{} at a fixed rate", server.name))?;
        let requests_per_s = latencies_us.len() as f64 / self.scenario.duration.as_secs_f64();
        let (p50_us, p99_us) = parse::percentiles(latencies_us).unwrap_or_default();
        Ok(FixedRateRun { server: server.name, requests_per_s, p50_us, p99_us })
    }

    async fn wrk(&self, url: &str, duration: Duration) -> Result<LoadToolSummary> {
        let threads = self.threads();
        let connections = self.scenario.connections;
        let seconds = duration.as_secs().max(1);
        let args =
            format!("-t {threads} -c {connections} -d {seconds}s --timeout 60s --latency {url}");
        let output =
            self.run("wrk", args.split(' ').map(str::to_owned).collect(), duration).await?;
        parse::wrk(&output).with_context(|| format!("cannot parse the output of wrk\n{output}"))
    }

    async fn h2load(&self, url: &str, duration: Duration) -> Result<LoadToolSummary> {
        let log = self.folder.join("h2load.log");
        let args = vec![
            format!("--threads={}", self.threads()),
            format!("--clients={}", self.scenario.connections),
            format!("--duration={}", duration.as_secs().max(1)),
            format!("--log-file={}", log.display()),
            "--max-concurrent-streams=1".to_owned(),
            url.to_owned(),
        ];
        let output = self.run("h2load", args, duration).await?;
        let summary = parse::h2load(&output);
        let mut seen =
            summary.with_context(|| format!("cannot parse the output of h2load\n{output}"))?;
        let times = parse::h2load_log(&std::fs::read_to_string(&log).unwrap_or_default());
        (seen.p50_us, seen.p99_us) = times.unzip();
        Ok(seen)
    }

    /// One client thread per CPU of the clients, but at most one per connection.
    pub(super) fn threads(&self) -> usize {
        list_client_processors(self.scenario).len().clamp(1, self.scenario.connections.into())
    }

    /// Runs a load generator on the clients' CPUs, and returns its output.
    pub(super) async fn run(
        &self,
        name: &'static str,
        args: Vec<String>,
        time: Duration,
    ) -> Result<String> {
        let mut command = Command::new(require_program("taskset")?);
        command.arg("-c").arg(&self.processors.1).arg(require_program(name)?).args(args);
        command.stdin(Stdio::null()).kill_on_drop(true).process_group(0);
        let output = tokio::time::timeout(time + EXIT_GRACE, command.output()).await;
        let output =
            output.with_context(|| format!("{name} did not exit in time"))?.context(name)?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{name} failed\n{text}{errors}");
        Ok(text)
    }
}
