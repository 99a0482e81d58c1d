//! Stops and starts the members of a scenario's cluster.
//!
//! A member may start as a child of `shoal up`; after a restart it is a child of this process. In
//! both cases it is identified by its process ID.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use shoal_node::admin::{Trust, client};

use super::{disk::FillableDisk, send_signal};
use crate::clock::Clock;
use crate::cluster::setup::{UpOptions, UpOutputMember};
use crate::process::ManagedProcess;

/// How long a member may take to exit after SIGTERM, before it is killed.
const STOP_DEADLINE: Duration = Duration::from_secs(25);
/// How long a member may take to become ready, allowing for a cold start on few CPUs.
const READY_DEADLINE: Duration = Duration::from_secs(90);
/// Timeout of one readiness probe.
const PROBE_DEADLINE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One member of the cluster, and its process.
#[derive(Debug)]
pub(super) struct PlayMember {
    pub(super) name: String,
    pub(super) pid: u32,
    /// Base URL of its edge; super-nodes have none.
    pub(super) edge: Option<String>,
    /// Base URL of its admin listener.
    pub(super) admin: String,
    /// True while the member is excluded from the edge list and from leader queries.
    pub(super) lost: bool,
    /// The command prefix that enters the member's network namespace, if it has one.
    pub(super) command_prefix: Vec<String>,
    /// The arguments of `shoal` that start it.
    pub(super) args: Vec<String>,
    folder: PathBuf,
    /// The member's process; `None` while the member is a child of `shoal up`.
    pub(super) process: Option<ManagedProcess>,
    pub(super) disk: Option<FillableDisk>,
}

impl PlayMember {
    /// A member as `shoal up` runs it on loopback.
    pub(super) fn new(options: &UpOptions, member: &UpOutputMember) -> Self {
        Self {
            name: member.name.clone(),
            pid: member.pid,
            edge: member.edge.clone(),
            admin: member.admin.clone(),
            lost: false,
            command_prefix: Vec::new(),
            args: options.member_args(&member.name),
            folder: options.member_folder(&member.name),
            process: None,
            disk: None,
        }
    }

    pub(super) fn is_super(&self) -> bool {
        self.edge.is_none()
    }

    /// Starts the member with `program`.
    pub(super) fn start(&mut self, program: &Path) -> Result<()> {
        let disk = self.disk.as_ref().map(FillableDisk::command_prefix).unwrap_or_default();
        let program = program.display().to_string();
        let words = [&self.command_prefix[..], &disk, &[program], &self.args].concat();
        let log = self.folder.join("again.log");
        let process =
            ManagedProcess::start(&self.name, Path::new(&words[0]), &words[1..], &log, false)?;
        self.pid = process.pid();
        self.process = Some(process);
        Ok(())
    }

    /// Sends SIGTERM and waits for the process to exit. Sends SIGKILL after [`STOP_DEADLINE`].
    async fn stop(&self) {
        // The signal fails if the process has just exited, which is fine.
        let _ = send_signal(self.pid, Signal::TERM);
        let clock = Clock::start();
        while is_running(self.pid) {
            if clock.now() >= STOP_DEADLINE {
                let _ = send_signal(self.pid, Signal::KILL);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Stops the member, starts it with `program` and waits until it is ready.
    pub(super) async fn restart(&mut self, program: &Path) -> Result<()> {
        self.stop().await;
        self.start(program)?;
        self.wait_until_ready().await
    }

    /// Restarts the member on its own small disk.
    pub(super) async fn attach_disk(&mut self, program: &Path, bytes: u64) -> Result<()> {
        if self.disk.is_some() {
            return Ok(());
        }
        self.stop().await;
        let data = self.folder.join("data");
        let log = self.folder.join("disk.log");
        let disk = FillableDisk::mount(&data, bytes, &log).await;
        self.disk = Some(disk.with_context(|| format!("{}: no disk of its own", self.name))?);
        self.start(program)?;
        self.wait_until_ready().await
    }

    /// Whether the member's process has exited.
    pub(super) fn has_ended(&self) -> bool {
        !is_running(self.pid)
    }

    pub(super) async fn is_ready(&self) -> bool {
        let answer = client::get((&self.admin, &Trust::System), "/readyz", PROBE_DEADLINE).await;
        answer.is_ok_and(|(status, _)| status.is_success())
    }

    /// Waits until the member reports ready.
    pub(super) async fn wait_until_ready(&self) -> Result<()> {
        let clock = Clock::start();
        while !self.is_ready().await {
            if clock.now() >= READY_DEADLINE || self.has_ended() {
                let log_tail =
                    self.process.as_ref().map(ManagedProcess::log_tail).unwrap_or_default();
                bail!("{} is not ready after {:?}: {log_tail}", self.name, clock.now());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Whether a process is running. A zombie counts only while it has other threads, because they
/// still hold its ports and locks after the main thread has exited.
fn is_running(pid: u32) -> bool {
    let stat = procfs::process::Process::new(pid as i32).and_then(|process| process.stat());
    stat.is_ok_and(|stat| stat.state != 'Z' || stat.num_threads > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_pid_is_running_and_unknown_pid_is_not() {
        assert!(is_running(std::process::id()));
        assert!(!is_running(u32::MAX));
    }
}
