//! Child processes that a benchmark measures: starts each with its own log, stops or kills it, and
//! reads its resource usage.
//!
//! Invariants: when this process exits normally, no child or grandchild outlives it; no child
//! inherits environment settings that were meant for another program.

pub mod usage;

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// How long a child may take to exit after SIGTERM, before it is killed.
const STOP_DEADLINE: Duration = Duration::from_secs(20);
/// How much of the end of a log is quoted in errors, in bytes.
const TAIL_BYTES_MAX: usize = 2_048;
/// Prefixes of environment variables that would affect measurements.
const REMOVED_ENV_PREFIXES: [&str; 2] = ["SHOAL_", "ETCD_"];

/// A running child process. Dropping it kills its whole process group.
#[derive(Debug)]
pub struct ManagedProcess {
    name: String,
    pid: u32,
    log: PathBuf,
    child: Child,
    lines: Option<Lines<BufReader<ChildStdout>>>,
    /// Kept open while the child runs, because some programs exit when it closes.
    stdin: Option<ChildStdin>,
}

impl ManagedProcess {
    /// Starts `program` with stderr written to `log`, and stdout too unless `piped`.
    ///
    /// # Errors
    /// When the program cannot be started or the log cannot be opened.
    pub fn start<S: AsRef<OsStr>>(
        name: &str,
        program: &Path,
        args: &[S],
        log: &Path,
        piped: bool,
    ) -> Result<Self> {
        let log_file = OpenOptions::new().append(true).create(true).open(log);
        let stderr_file = log_file.with_context(|| format!("{name}: its log cannot be written"))?;
        let out = stderr_file.try_clone()?;
        let mut command = Command::new(program);
        for (variable, _) in std::env::vars_os() {
            let text = variable.to_string_lossy();
            if REMOVED_ENV_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) {
                command.env_remove(&variable);
            }
        }
        command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(if piped { Stdio::piped() } else { out.into() })
            .stderr(stderr_file)
            // Ctrl-C must reach only the benchmark, which then stops its children gracefully.
            .process_group(0)
            .kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("{name} cannot be started"))?;
        Ok(Self {
            name: name.to_owned(),
            pid: child.id().unwrap_or_default(),
            log: log.to_owned(),
            stdin: child.stdin.take(),
            lines: None,
            child,
        })
    }

    /// The child's process ID.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Takes the child's standard output, if it was piped.
    pub fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Takes the child's standard input. The caller must keep it open while the child runs.
    pub fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.stdin.take()
    }

    /// Reads the next line of standard output and parses it as JSON.
    ///
    /// # Errors
    /// When no line arrives `within` the timeout, or the line is not a `T`.
    pub async fn read_json_line<T: DeserializeOwned>(&mut self, within: Duration) -> Result<T> {
        if let Some(output) = self.take_stdout() {
            self.lines = Some(BufReader::new(output).lines());
        }
        let line = match &mut self.lines {
            Some(lines) => tokio::time::timeout(within, lines.next_line()).await,
            None => Ok(Ok(None)),
        };
        let problem = match line {
            Ok(Ok(Some(line))) => match serde_json::from_str(&line) {
                Ok(value) => return Ok(value),
                Err(error) => format!("printed {line:?}: {error}"),
            },
            Ok(Ok(None)) => "ended".to_owned(),
            Ok(Err(error)) => format!("cannot be read: {error}"),
            Err(_) => format!("printed nothing within {} s", within.as_secs()),
        };
        bail!("{} {problem}; its log ends:\n{}", self.name, self.log_tail())
    }

    /// The exit status, if the child has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// The end of the child's log.
    pub fn log_tail(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        let end = &bytes[bytes.len().saturating_sub(TAIL_BYTES_MAX)..];
        String::from_utf8_lossy(end).into_owned()
    }

    /// Sends SIGKILL and waits for the child to exit.
    ///
    /// # Errors
    /// When the child cannot be killed.
    pub async fn kill(&mut self) -> Result<()> {
        self.child.kill().await.with_context(|| format!("{} cannot be killed", self.name))
    }

    /// Sends SIGKILL without waiting.
    ///
    /// # Errors
    /// When the child cannot be killed.
    pub fn kill_now(&mut self) -> Result<()> {
        self.child.start_kill().with_context(|| format!("{} cannot be killed", self.name))
    }

    /// Sends SIGTERM, then SIGKILL after [`STOP_DEADLINE`].
    ///
    /// # Errors
    /// When the child cannot be killed.
    pub async fn stop(&mut self) -> Result<()> {
        if let Some(pid) = self.live_pid() {
            // The signal fails if the process has just exited, which is fine.
            let _ = kill_process(pid, Signal::TERM);
        }
        match tokio::time::timeout(STOP_DEADLINE, self.child.wait()).await {
            Ok(Ok(_)) => Ok(()),
            _ => self.kill().await,
        }
    }

    /// The child's process ID until it has been reaped; after that, the ID may be reused.
    fn live_pid(&self) -> Option<Pid> {
        self.child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw)
    }
}

impl Drop for ManagedProcess {
    fn drop(&mut self) {
        if let Some(pid) = self.live_pid() {
            // Kill the whole group, because some programs leave worker processes behind.
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

/// Finds the `shoal` executable with [`find_program`].
///
/// # Errors
/// When it is not found.
pub fn find_shoal(given: Option<&Path>) -> Result<PathBuf> {
    if let Some(file) = given.filter(|file| !file.is_file()) {
        bail!("{} is not a file; give the program `shoal` with --shoal FILE", file.display());
    }
    find_program("shoal", given).context(
        "the program `shoal` is neither beside this one nor on PATH; build it there \
         (cargo build --workspace --release), or give --shoal FILE",
    )
}

/// Finds the program `name`: at `given` if set, otherwise next to this executable, otherwise on
/// `PATH`.
pub fn find_program(name: &str, given: Option<&Path>) -> Option<PathBuf> {
    if let Some(given) = given {
        return given.is_file().then(|| given.to_owned());
    }
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name(name));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|folder| folder.join(name));
    beside.into_iter().chain(on_path).find(|candidate| candidate.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn child_output_is_logged_and_stop_ends_the_child() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let shell = find_program("sh", None).unwrap();
        let script = ["-c", "echo here; exec sleep 100"];
        let mut process = ManagedProcess::start("sh", &shell, &script, &log, false).unwrap();
        assert!(process.pid() > 0);
        while process.log_tail() != "here\n" {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(process.exit_status().is_none());
        process.stop().await.unwrap();
        assert!(process.exit_status().is_some());
    }

    #[test]
    fn missing_program_is_not_found() {
        assert_eq!(find_program("no-such-program-here", None), None);
        assert_eq!(find_program("sh", Some(Path::new("/nowhere/sh"))), None);
    }
}
