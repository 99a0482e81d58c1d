//! `shoal drain`: has a node give away what nobody else has, and waits until it may be stopped.

use std::time::Duration;

use clap::Args;
use http::Method;
use serde_json::{Value, json};

use super::control::ControlArgs;
use super::exit::Failure;
use super::on_small_runtime;
use super::output::{note, print_as};
use crate::admin::DrainStatus;
use crate::clock;
use crate::text::units::format_size;

/// Pause between two queries.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// `shoal drain`'s flags.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  shoal drain --admin node-3:9400 --token-file token --timeout 10m
  shoal drain --admin node-3:9400 --token-file token --cancel")]
pub(super) struct DrainArgs {
    #[command(flatten)]
    control: ControlArgs,
    /// Cancel the drain: the node returns to normal service
    #[arg(long, conflicts_with_all = ["status", "no_wait"])]
    cancel: bool,
    /// Only show the progress
    #[arg(long, conflicts_with = "no_wait")]
    status: bool,
    /// Start the drain, and do not wait for it to finish
    #[arg(long)]
    no_wait: bool,
}

/// Drains, cancels or shows.
pub(super) fn run(args: &DrainArgs) -> Result<(), Failure> {
    let status = on_small_runtime(async {
        if args.cancel {
            return args.call(Method::DELETE).await;
        }
        if args.status {
            return args.call(Method::GET).await;
        }
        let begun = args.call(Method::POST).await?;
        if args.no_wait { Ok(begun) } else { args.wait(begun).await }
    })?;
    print_as(args.control.json, &status, || line(&status) + "\n")
}

impl DrainArgs {
    async fn call(&self, method: Method) -> Result<DrainStatus, Failure> {
        let body = if method == Method::POST { json!({}) } else { Value::Null };
        self.control.call(method, "/v1/drain", body).await
    }

    async fn wait(&self, mut status: DrainStatus) -> Result<DrainStatus, Failure> {
        let begun = clock::monotonic();
        let mut last = String::new();
        while status.state != "drained" {
            if status.state == "serving" {
                return Err(Failure::run("the drain was cancelled by somebody else"));
            }
            let now = line(&status);
            if clock::since(begun) > self.control.timeout {
                return Err(Failure::run(format!(
                    "{now}\nThe drain continues; wait longer with --timeout, or stop it with --cancel."
                )));
            }
            if now != last {
                note(&now);
                last = now;
            }
            tokio::time::sleep(ASK_EVERY).await;
            status = self.call(Method::GET).await?;
        }
        Ok(status)
    }
}

/// One line for people.
fn line(status: &DrainStatus) -> String {
    let DrainStatus { state, objects_left, handed_off, handed_off_bytes, stalled, why } = status;
    let bytes = format_size(*handed_off_bytes);
    let stalled = if *stalled { ", stalled" } else { "" };
    format!(
        "{state}{stalled}: {objects_left} objects left, {handed_off} given away ({bytes}); {why}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_see_one_line() {
        let status = DrainStatus {
            state: "draining".to_owned(),
            objects_left: 120,
            handed_off: 31,
            handed_off_bytes: 48 << 20,
            stalled: false,
            why: "copies are being given away".to_owned(),
        };
        let expected = "draining: 120 objects left, 31 given away (48 MiB); copies are being \
                        given away";
        assert_eq!(line(&status), expected);
    }
}
