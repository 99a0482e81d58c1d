//! Starts, stops and calls the real members of the sizing benchmark.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::{HeaderValue, Method};
use serde_json::Value;
use shoal_load::clock::retry;
use shoal_load::cluster::metrics::fetch_counter;
use shoal_load::cluster::setup::{UpOptions, UpOutputMember};
use shoal_load::process::ManagedProcess;
use shoal_load::process::usage::{self, ResourceUsage};
use shoal_node::admin::Trust;
use shoal_node::admin::client::{self, ControlRequest};

const CALL_DEADLINE: Duration = Duration::from_secs(60);
const START_DEADLINE: Duration = Duration::from_secs(600);
const READY_POLL_PAUSE: Duration = Duration::from_millis(50);

/// A member that `shoal up` has prepared.
pub(super) struct SizingMember<'a> {
    pub(super) facts: &'a UpOutputMember,
    options: &'a UpOptions,
    flags: &'a [String],
    token: HeaderValue,
    trust: Trust,
    process: Option<ManagedProcess>,
}

impl<'a> SizingMember<'a> {
    pub(super) fn new(
        options: &'a UpOptions,
        facts: &'a UpOutputMember,
        flags: &'a [String],
    ) -> Result<Self> {
        let token = std::fs::read_to_string(options.member_folder("admin-token"))?;
        let token = format!("Bearer {}", token.trim()).parse()?;
        Ok(Self { facts, options, flags, token, trust: Trust::default(), process: None })
    }

    pub(super) fn folder(&self) -> PathBuf {
        self.options.member_folder(&self.facts.name)
    }

    /// Returns once the member is ready.
    pub(super) async fn start(&mut self) -> Result<()> {
        let name = &self.facts.name;
        let mut args = self.options.member_args(name);
        args.extend_from_slice(self.flags);
        let log = self.options.folder.join(format!("{name}.log"));
        let mut process = ManagedProcess::start(name, &self.options.program, &args, &log, false)?;
        let probe = async || match process.exit_status() {
            Some(_) => Ok(false),
            None => self.call(Method::GET, "/readyz", Value::Null).await.map(|_| true),
        };
        let is_running = retry(READY_POLL_PAUSE, START_DEADLINE, probe).await?;
        ensure!(is_running, "{name} has exited: {}", process.log_tail());
        self.process = Some(process);
        Ok(())
    }

    /// Ends the process at once. After a stop signal, it would hand off objects.
    pub(super) async fn kill(&mut self) -> Result<()> {
        self.process.take().context("the member is not running")?.kill().await
    }

    /// Lets the process write its buffers before it ends.
    pub(super) async fn stop(&mut self) -> Result<()> {
        self.process.take().context("the member is not running")?.stop().await
    }

    /// Zero while the member is stopped.
    pub(super) fn read_usage(&self) -> ResourceUsage {
        self.process.as_ref().map(|it| usage::read_process(it.pid())).unwrap_or_default()
    }

    pub(super) async fn count_objects(&self) -> Result<u64> {
        let count = fetch_counter((&self.facts.admin, &self.trust), "shoal_store_objects").await;
        count.with_context(|| format!("{} does not report its objects", self.facts.name))
    }

    /// Returns the reply's JSON, or null if it has none.
    pub(super) async fn call(&self, method: Method, path: &str, body: Value) -> Result<Value> {
        let request =
            ControlRequest { method, path: path.to_owned(), body, token: Some(self.token.clone()) };
        let (status, reply) =
            client::call((&self.facts.admin, &self.trust), request, CALL_DEADLINE).await?;
        let name = &self.facts.name;
        ensure!(
            status.is_success(),
            "{path} at {name}: {status}: {}",
            String::from_utf8_lossy(&reply)
        );
        Ok(serde_json::from_slice(&reply).unwrap_or_default())
    }
}
