//! Child processes with deadlines, so that no test waits forever or leaves a process behind.

#![expect(clippy::disallowed_methods, reason = "waits for real processes in real time")]

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Shortest and longest pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(250);
/// The deadline for a command that exits by itself. It allows for a busy machine.
const RUN_DEADLINE: Duration = Duration::from_secs(120);
/// Lines of a log that a failure shows.
const LOG_LINES_MAX: usize = 40;

/// Calls `check` until it returns a value. Many checks start a process or render all metrics, so
/// the pauses grow with the time that has passed.
pub(crate) fn until<T>(what: &str, deadline: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(start.elapsed() < deadline, "{what}: not within {deadline:?}");
        thread::sleep((start.elapsed() / 4).clamp(POLL, POLL_MAX));
    }
}

/// Builds a command for the binary under test, without the caller's `SHOAL_` variables.
pub(crate) fn shoal(arguments: &[&str]) -> Command {
    let mut command = clean_command(&super::binary("shoal"));
    command.args(arguments);
    command
}

/// A command without the caller's `SHOAL_` variables.
pub(super) fn clean_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("SHOAL_") {
            command.env_remove(name);
        }
    }
    command
}

/// A running child; killed when it goes out of scope.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command`, with its standard error redirected to the file `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> Self {
        let file = File::create(log).unwrap();
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(file).spawn();
        let child = child.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, log: log.to_owned() }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The first line of its standard output; later ones are read and dropped.
    pub(crate) fn first_line(&mut self, deadline: Duration) -> String {
        self.lines_until(deadline, |_| true).remove(0)
    }

    /// Reads lines of standard output up to the first that `is_last` accepts, each within
    /// `deadline`. Later lines are read and discarded.
    pub(crate) fn lines_until(
        &mut self,
        deadline: Duration,
        mut is_last: impl FnMut(&str) -> bool,
    ) -> Vec<String> {
        let output = self.child.stdout.take().unwrap();
        let (send, receive) = mpsc::sync_channel(1);
        thread::spawn(move || {
            let lines = BufReader::new(output).lines().map_while(Result::ok);
            // Once the test has the lines it needs, the receiver is gone. Keep reading, so that the
            // process can still write.
            lines.for_each(|line| {
                let _ = send.send(line);
            });
        });
        let mut lines = Vec::new();
        loop {
            match receive.recv_timeout(deadline) {
                Ok(line) => lines.push(line),
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("exited after the lines {lines:?}:\n{}", self.log_tail())
                }
                Err(RecvTimeoutError::Timeout) => {
                    panic!("only {lines:?} within {deadline:?}:\n{}", self.log_tail())
                }
            }
            if lines.last().is_some_and(|line| is_last(line)) {
                return lines;
            }
        }
    }

    /// The end of its standard error.
    pub(crate) fn log_tail(&self) -> String {
        read_last_lines(&self.log)
    }

    /// Its standard output, once it has ended.
    pub(crate) fn output(&mut self) -> String {
        self.child.stdout.take().and_then(|it| std::io::read_to_string(it).ok()).unwrap_or_default()
    }

    /// All of its standard error.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Sends SIGTERM, as an administrator would.
    pub(crate) fn terminate(&mut self) {
        // Once the process is reaped, its ID may belong to another process.
        if !self.has_ended() {
            kill_process(pid(self.pid()), Signal::TERM).unwrap();
        }
    }

    /// Whether it has ended.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.try_wait().is_ok_and(|status| status.is_some())
    }

    /// Waits for the process to exit.
    pub(crate) fn wait(&mut self, deadline: Duration) -> ExitStatus {
        let start = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            if start.elapsed() >= deadline {
                panic!("still runs after {deadline:?}:\n{}", self.log_tail());
            }
            thread::sleep(POLL);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The end of a log file.
pub(super) fn read_last_lines(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_MAX)..].join("\n")
}

fn pid(raw_pid: u32) -> Pid {
    Pid::from_raw(i32::try_from(raw_pid).unwrap()).unwrap()
}

/// Sends SIGKILL to a member's process, and waits until it has exited.
pub(super) fn kill(raw: u32) {
    kill_process(pid(raw), Signal::KILL).unwrap();
    until("a killed process is gone", RUN_DEADLINE, || (!is_running(raw)).then_some(()));
}

/// Sends SIGTERM to a member's process, and waits until it has exited.
pub(super) fn terminate(raw: u32) {
    kill_process(pid(raw), Signal::TERM).unwrap();
    until("a stopped process is gone", RUN_DEADLINE, || (!is_running(raw)).then_some(()));
}

/// Sends SIGHUP to a member's process.
pub(crate) fn send_sighup(raw: u32) {
    kill_process(pid(raw), Signal::HUP).unwrap();
}

/// A paused process. It resumes when this guard goes out of scope.
pub(crate) struct Paused(Pid);

impl Paused {
    /// Sends SIGSTOP.
    pub(crate) fn new(raw: u32) -> Self {
        kill_process(pid(raw), Signal::STOP).unwrap();
        Self(pid(raw))
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        // Fails only when it was killed meanwhile.
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// Whether a process is running. A zombie is not, unless it has other threads that are still
/// exiting: those still hold its ports and locks.
pub(super) fn is_running(raw: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{raw}/stat")).unwrap_or_default();
    let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
    let threads = || fs::read_dir(format!("/proc/{raw}/task")).map_or(0, Iterator::count);
    state.is_some_and(|state| !matches!(state, 'Z' | 'X') || threads() > 1)
}

/// The exit code and output of a finished command.
pub(crate) struct FinishedCommand {
    pub(crate) code: Option<i32>,
    pub(crate) output: String,
    pub(crate) errors: String,
}

/// Runs a command that exits by itself.
pub(crate) fn run(command: &mut Command) -> FinishedCommand {
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("out");
    let errors = folder.path().join("err");
    command.stdin(Stdio::null()).stdout(File::create(&output).unwrap());
    let child = command.stderr(File::create(&errors).unwrap()).spawn().unwrap();
    let mut process = Process { child, log: errors.clone() };
    let code = process.wait(RUN_DEADLINE).code();
    let text = |path| fs::read_to_string(path).unwrap_or_default();
    FinishedCommand { code, output: text(output), errors: text(errors) }
}
