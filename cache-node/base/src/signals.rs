//! Signals that stop a long-running command or make it reload its files.
//!
//! | signal | effect |
//! |---|---|
//! | SIGTERM, SIGINT | the first one stops gracefully, the second one stops at once |
//! | SIGHUP | reopens log files and reloads files that may have changed |
//! | SIGHUP after the terminal was closed | stops gracefully |
//!
//! If standard output or standard error is a file, it is reopened by name as well, so that
//! logrotate only needs to send SIGHUP.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use rustix::stdio::{dup2_stderr, dup2_stdout};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::tasks::{self, Tasks};

/// SIGHUP's bit in the masks of `/proc/self/status`.
const HANG_UP_BIT: u64 = 1;

/// Requests to stop or to reload. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Signals {
    /// Stop gracefully.
    pub stop: CancellationToken,
    /// Stop without waiting for running work.
    pub force_stop: CancellationToken,
    reloads: watch::Sender<u64>,
}

impl Signals {
    /// Handles signals from now on, in a task of `tasks`.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub fn listen(tasks: &Tasks) -> io::Result<Self> {
        let listener = Listener {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            // A process started by `nohup`, for example, ignores SIGHUP in order to outlive its
            // terminal.
            terminal: has_terminal() && !is_hang_up_ignored(),
            hang_up: signal(SignalKind::hangup())?,
            outputs: Output::find(),
        };
        let signals = Self::default();
        tasks.spawn_until_stopped("signals", listener.run(signals.clone()));
        Ok(signals)
    }

    /// Returns a channel that changes whenever files should be reloaded.
    pub fn reloads(&self) -> watch::Receiver<u64> {
        self.reloads.subscribe()
    }

    /// Requests a reload of files.
    pub fn reload(&self) {
        self.reloads.send_modify(|count| *count += 1);
    }

    /// Stops at once when standard input is closed. The parent process holds the other end of that
    /// pipe, and the kernel closes it when the parent exits.
    ///
    /// # Errors
    /// When the operating system cannot start a thread.
    pub fn end_with_parent(&self) -> io::Result<()> {
        let signals = self.clone();
        // A thread instead of a task: a read from standard input cannot be cancelled, and must not
        // delay the end of the runtime.
        tasks::thread("parent", move || {
            // Neither the input nor an error matters.
            let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
            tracing::info!("the parent process is gone, stopping");
            signals.stop.cancel();
            signals.force_stop.cancel();
        })?;
        Ok(())
    }

    fn request_stop(&self, signal: &'static str) {
        if self.stop.is_cancelled() {
            tracing::info!(signal, "stopping at once");
            self.force_stop.cancel();
        } else {
            tracing::info!(signal, "stopping");
            self.stop.cancel();
        }
    }
}

struct Listener {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
    /// The process belongs to a terminal, and ends when the terminal is closed.
    terminal: bool,
    outputs: Vec<Output>,
}

impl Listener {
    async fn run(mut self, signals: Signals) {
        loop {
            tokio::select! {
                Some(()) = self.terminate.recv() => signals.request_stop("SIGTERM"),
                Some(()) = self.interrupt.recv() => signals.request_stop("SIGINT"),
                Some(()) = self.hang_up.recv() => {
                    if self.terminal && !has_terminal() {
                        signals.request_stop("SIGHUP");
                    } else {
                        self.outputs.iter().for_each(Output::reopen);
                        signals.reload();
                    }
                }
                else => return,
            }
        }
    }
}

/// Whether the process has a terminal.
fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Whether the parent process made this one ignore SIGHUP.
fn is_hang_up_ignored() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & HANG_UP_BIT != 0)
}

/// A file behind standard output or standard error.
struct Output {
    path: PathBuf,
    mode: u32,
    replace: fn(File) -> rustix::io::Result<()>,
}

impl Output {
    fn find() -> Vec<Self> {
        let output = Self::from_descriptor(&io::stdout(), 1, dup2_stdout);
        let error = Self::from_descriptor(&io::stderr(), 2, dup2_stderr);
        output.into_iter().chain(error).collect()
    }

    /// The file behind a descriptor; `None` if it is not a file or was renamed.
    fn from_descriptor(
        stream: &impl AsFd,
        number: u8,
        replace: fn(File) -> rustix::io::Result<()>,
    ) -> Option<Self> {
        let path = fs::read_link(format!("/proc/self/fd/{number}")).ok()?;
        let named = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        let open = rustix::fs::fstat(stream).ok()?;
        let same = (named.dev(), named.ino()) == (open.st_dev, open.st_ino);
        same.then_some(Self { path, mode: named.mode() & 0o777, replace })
    }

    /// Opens the file again by name. If that fails, the old one is kept.
    fn reopen(&self) {
        let opened = OpenOptions::new().append(true).create(true).mode(self.mode).open(&self.path);
        if let Err(error) = opened.and_then(|file| Ok((self.replace)(file)?)) {
            tracing::warn!(
                "log file {}: {error}; keeping the old file: make its folder writable, or rotate with \
                 copytruncate",
                self.path.display()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_found_by_its_descriptor_and_a_pipe_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let file = File::create(&path).unwrap();
        let number = std::os::fd::AsRawFd::as_raw_fd(&file);
        let find = || Output::from_descriptor(&file, u8::try_from(number).unwrap(), |_| Ok(()));
        assert_eq!(find().unwrap().path, path);
        fs::remove_file(&path).unwrap();
        assert!(find().is_none());
    }

    #[tokio::test]
    async fn first_signal_stops_gracefully_and_second_forces_the_stop() {
        let signals = Signals::default();
        signals.request_stop("SIGTERM");
        assert!(signals.stop.is_cancelled() && !signals.force_stop.is_cancelled());
        signals.request_stop("SIGTERM");
        assert!(signals.force_stop.is_cancelled());
    }
}
