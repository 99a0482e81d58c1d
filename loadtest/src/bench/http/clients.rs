//! The clients: wrk for HTTP/1.1, h2load for HTTP/2, and one of our own for fixed rates.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use super::pace::Pace;
use super::parse::{self, Seen};
use super::path_of;
use super::results::{HttpRun, Paced, Protocol};
use super::servers::{Lab, ServerProcess, program};
use crate::tasks;

/// An object from so many bytes on gets requests for at least [`LONG`]: few of them end.
pub(super) const LARGE_FROM_BYTES: u64 = 16 << 20;
const LONG: Duration = Duration::from_secs(5);
/// For a client to end after its time.
const END: Duration = Duration::from_secs(60);

impl Lab<'_> {
    /// Asks a server for an object for a while; none where it does not speak that protocol.
    pub(super) async fn load(
        &self,
        server: &ServerProcess,
        protocol: Protocol,
        object_bytes: u64,
    ) -> Result<Option<HttpRun>> {
        let Some(url) = server.url(protocol, &path_of(object_bytes)) else { return Ok(None) };
        let large = object_bytes >= LARGE_FROM_BYTES;
        let duration = self.scenario.duration;
        let duration = if large { duration.max(LONG) } else { duration };
        let before = server.usage();
        let seen = match protocol {
            Protocol::Http1 | Protocol::Http1Tls => self.wrk(&url, duration).await?,
            Protocol::Http2 | Protocol::Http2Tls => self.h2load(&url, duration).await?,
        };
        let after = server.usage();
        let (failed, name) = (seen.failed, server.name);
        ensure!(failed == 0, "{failed} requests to {name} over {protocol} failed\n{url}");
        let cpu_s = after.cpu.saturating_sub(before.cpu).as_secs_f64().max(0.001);
        let requests = seen.requests as f64;
        Ok(Some(HttpRun {
            server: server.name,
            protocol,
            object_bytes,
            requests_per_s: requests / seen.elapsed_s,
            gb_per_s: seen.bytes / 1e9 / seen.elapsed_s,
            p50_us: seen.p50_us,
            p99_us: seen.p99_us,
            busy_cores: cpu_s / seen.elapsed_s,
            cpu_us_per_request: if requests > 0.0 { cpu_s * 1e6 / requests } else { 0.0 },
            requests_per_core_s: requests / cpu_s,
            gb_per_core_s: seen.bytes / 1e9 / cpu_s,
            rss_bytes: after.rss_bytes,
        }))
    }

    /// Asks a server for an object at a fixed rate.
    pub(super) async fn pace(
        &self,
        server: &ServerProcess,
        object_bytes: u64,
        rate: f64,
    ) -> Result<Paced> {
        let all = std::thread::available_parallelism().map_or(1, usize::from);
        let pace = Pace {
            address: server.doors.http1,
            path: path_of(object_bytes),
            connections: self.scenario.connections,
            rate: rate.max(1.0),
            duration: self.scenario.duration,
            processors: self.scenario.server_cores..all,
        };
        let latencies_us = tasks::blocking("pace", move || pace.run()).await?;
        let latencies_us =
            latencies_us.with_context(|| format!("{} at a fixed rate", server.name))?;
        let requests_per_s = latencies_us.len() as f64 / self.scenario.duration.as_secs_f64();
        let (p50_us, p99_us) = parse::percentiles(latencies_us).unwrap_or_default();
        Ok(Paced { server: server.name, requests_per_s, p50_us, p99_us })
    }

    async fn wrk(&self, url: &str, duration: Duration) -> Result<Seen> {
        let (threads, connections) = (self.threads(), self.scenario.connections);
        let seconds = duration.as_secs().max(1);
        let args =
            format!("-t {threads} -c {connections} -d {seconds}s --timeout 60s --latency {url}");
        let said = self.run("wrk", args.split(' ').map(str::to_owned).collect(), duration).await?;
        parse::wrk(&said).with_context(|| format!("wrk says nothing\n{said}"))
    }

    async fn h2load(&self, url: &str, duration: Duration) -> Result<Seen> {
        let log = self.folder.join("h2load.log");
        let args = vec![
            format!("--threads={}", self.threads()),
            format!("--clients={}", self.scenario.connections),
            format!("--duration={}", duration.as_secs().max(1)),
            format!("--log-file={}", log.display()),
            "--max-concurrent-streams=1".to_owned(),
            url.to_owned(),
        ];
        let said = self.run("h2load", args, duration).await?;
        let seen = parse::h2load(&said);
        let mut seen = seen.with_context(|| format!("h2load says nothing\n{said}"))?;
        let times = parse::log(&std::fs::read_to_string(&log).unwrap_or_default());
        (seen.p50_us, seen.p99_us) = times.unzip();
        Ok(seen)
    }

    /// As many as processors, but no more than connections.
    fn threads(&self) -> usize {
        let all = std::thread::available_parallelism().map_or(1, usize::from);
        let left = all.saturating_sub(self.scenario.server_cores);
        left.clamp(1, self.scenario.connections.into())
    }

    async fn run(&self, name: &'static str, args: Vec<String>, time: Duration) -> Result<String> {
        let mut command = Command::new(program("taskset")?);
        command.arg("-c").arg(&self.processors.1).arg(program(name)?).args(args);
        command.stdin(Stdio::null()).kill_on_drop(true).process_group(0);
        let output = tokio::time::timeout(time + END, command.output()).await;
        let output = output.with_context(|| format!("{name} does not end"))?.context(name)?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{name} failed\n{said}{errors}");
        Ok(said)
    }
}
