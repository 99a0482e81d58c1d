//! `shoal registry-mirror`: has containerd of this machine pull images through the node, for as long as
//! the node is ready. The operator runs it beside each node of a pool with `registryMirror`.
//!
//! It ends when what stands in its way changes: Kubernetes keeps the last words of a container that has
//! ended, where the operator reads them, and starts it again.

mod hosts;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use http::StatusCode;

use super::control::AdminArgs;
use super::exit::Failure;
use super::{listen_for_signals, on_small_runtime};
use crate::admin::client;
use crate::clock;
use crate::files::{self, PLAIN_MODE};
use crate::signals::Signals;
use hosts::Hosts;

/// Between two checks of the node and of the files.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A node that does not answer for so long is not ready.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// Between two ends of this process for a report, since its pod is not ready for a moment then.
const REPORT_EVERY: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(super) struct MirrorArgs {
    #[command(flatten)]
    node: AdminArgs,
    #[command(flatten)]
    hosts: Hosts,
    /// A file that stores the last report
    #[arg(long, value_name = "FILE")]
    report: PathBuf,
}

/// Writes and removes the files until a signal.
pub(super) fn run(args: &MirrorArgs) -> Result<(), Failure> {
    on_small_runtime(async {
        let signals = listen_for_signals(false)?;
        let ended = follow(args, &signals).await;
        if signals.stop.is_cancelled() {
            args.hosts.apply(false);
        }
        ended
    })
}

/// Returns after a signal, or with a report.
async fn follow(args: &MirrorArgs, signals: &Signals) -> Result<(), Failure> {
    let MirrorArgs { node, hosts, report } = args;
    let (address, trust) = node.listener()?;
    let started = clock::monotonic();
    let obsolete = hosts.remove_obsolete();
    while !signals.stop.is_cancelled() {
        let answer = tokio::select! {
            answer = client::get((&address, &trust), "/readyz", ANSWER_WAIT) => answer,
            () = signals.stop.cancelled() => break,
        };
        let mut problems = hosts.apply(matches!(answer, Ok((StatusCode::OK, _))));
        problems.extend_from_slice(&obsolete);
        let problems = problems.join("\n");
        let last = files::read_small(report)?;
        if is_due(last.as_deref(), &problems, clock::since(started)) {
            files::write_whole(report, problems.as_bytes(), PLAIN_MODE)?;
            return if problems.is_empty() { Ok(()) } else { Err(Failure::run(problems)) };
        }
        tokio::select! {
            () = tokio::time::sleep(CHECK_EVERY) => {}
            () = signals.stop.cancelled() => {}
        }
    }
    Ok(())
}

/// Whether to end for a report: at once for the first one, later ones only after a while.
fn is_due(last: Option<&str>, problems: &str, ran_for: Duration) -> bool {
    last.unwrap_or_default() != problems && (last.is_none() || ran_for >= REPORT_EVERY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_given_once() {
        let (start, later) = (Duration::ZERO, REPORT_EVERY);
        for (last, problems, ran_for, due) in [
            (None, "", start, false),
            (None, "a", start, true),
            (Some("a"), "a", later, false),
            (Some("a"), "", start, false),
            (Some("a"), "", later, true),
            (Some(""), "b", start, false),
            (Some(""), "b", later, true),
        ] {
            assert_eq!(is_due(last, problems, ran_for), due, "{last:?} {problems:?} {ran_for:?}");
        }
    }
}
