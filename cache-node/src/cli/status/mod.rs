//! `shoal status`: asks one member for its view, then every member for its own figures.

mod text;

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;

use super::control::{AdminArgs, url};
use super::exit::Failure;
use super::output::{json_line, note, print, try_print};
use super::{control, on_small_runtime};
use crate::admin::Report;
use crate::admin::client::Whom;
use crate::admin::gather::{ask, ask_members};
use crate::clock;

/// `shoal status`'s flags.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    whom: AdminArgs,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// Print repeatedly at this interval; with --json, one document per line
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "2s",
          value_parser = control::timeout)]
    watch: Option<Duration>,
    /// How long to wait for each member
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = control::timeout)]
    timeout: Duration,
}

/// Prints the status, once or again and again.
pub(super) fn run(args: &StatusArgs) -> Result<(), Failure> {
    let (address, trust) = args.whom.listener()?;
    on_small_runtime(async {
        let report = gather((&address, &trust), args.timeout).await;
        let first = args.write(&report.map_err(|why| unreachable(&address, &why))?)?;
        let Some(every) = args.watch else { return print(&first) };
        let in_place = !args.json && io::stdout().is_terminal();
        let mut is_read =
            try_print(&format!("{}{first}", if in_place { "\x1b[H\x1b[2J" } else { "" }))?;
        while is_read {
            tokio::time::sleep(every).await;
            let text = match gather((&address, &trust), args.timeout).await {
                Ok(report) => args.write(&report)?,
                Err(why) => {
                    note(&format!("no status from {}: {why}", url(&address)));
                    continue;
                }
            };
            is_read = try_print(&match args.json {
                true => text,
                // Replaces the last report without a blank moment between them.
                false if in_place => format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n")),
                false => format!("\n{text}"),
            })?;
        }
        Ok(())
    })
}

impl StatusArgs {
    fn write(&self, report: &Report) -> Result<String, Failure> {
        // Somebody may not want colours (<https://no-color.org>).
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let colours = io::stdout().is_terminal() && !unwanted;
        if self.json { json_line(report) } else { Ok(text::text(report, colours)) }
    }
}

/// The status of all members, or why the member with this `listener` returns none.
pub(super) async fn gather(listener: Whom<'_>, deadline: Duration) -> Result<Report, String> {
    let first = ask(listener, deadline).await?;
    let answers = ask_members(&first, listener.1, deadline).await;
    Ok(Report::new(&first, &answers, clock::unix_ms()))
}

/// The failure for an address without a status.
pub(super) fn unreachable(address: &str, why: &str) -> Failure {
    Failure::run(format!(
        "no status from {}: {why}\n\
         Give the admin address of a running member with --admin or SHOAL_ADMIN;\n\
         `shoal up` prints these addresses (by default http://127.0.0.1:18180 for node-0).",
        url(address)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_address_is_named_with_the_remedy() {
        let args = StatusArgs {
            whom: AdminArgs { admin: "127.0.0.1:1".into(), admin_ca: None },
            json: false,
            watch: None,
            timeout: Duration::from_secs(5),
        };
        let refused = run(&args).unwrap_err();
        assert_eq!(refused.code(), super::super::exit::FAILED);
        assert!(refused.text().contains("127.0.0.1:1") && refused.text().contains("--admin"));
    }
}
