//! `shoal node lost`: declares that nodes that are down will not return.
//!
//! Invariant: all names are checked before any node is declared lost. The super-node checks each node
//! again, but a partition may hide a running node from it, and releases before 0.5 do not look.

use std::time::Duration;

use clap::Args;
use http::Method;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use super::find::{LEADER_TIMEOUT, fetch_members};
use crate::admin::gather::fetch_member_statuses;
use crate::admin::{MembersDocument, StatusDocument};
use crate::calls::members::running_error;
use crate::cli::control::ControlArgs;
use crate::cli::exit::CliError;
use crate::cli::output::{print_as, progress_bar, show_progress};

/// How long a node may take to show that it runs. `shoal status` waits as long.
const PROBE_DEADLINE: Duration = Duration::from_secs(2);

/// `shoal node lost`'s flags.
#[derive(Debug, Args)]
pub(in crate::cli) struct LostArgs {
    /// The nodes; they must have stopped, since a node that is only cut off would miss purges
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Also accept nodes that still answer; they may then serve purged content
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    control: ControlArgs,
}

/// What `shoal node lost --json` prints.
#[derive(Debug, Serialize, JsonSchema)]
pub(in crate::cli) struct LostNodesReport {
    /// The names of the nodes that were declared lost.
    lost: Vec<String>,
}

/// Declares the nodes lost, one at a time.
pub(in crate::cli) fn run(LostArgs { names, force, control }: &LostArgs) -> Result<(), CliError> {
    control.run(async {
        let (super_node, document) = fetch_members(control, LEADER_TIMEOUT).await?;
        let status: StatusDocument = super_node.call(Method::GET, "/status", Value::Null).await?;
        let listed = names.iter().filter(|name| !status.forgotten_nodes.contains(name));
        let mut faults: Vec<_> = listed.filter_map(|name| find_fault(&document, name)).collect();
        if faults.is_empty() && !force {
            faults = find_running(control, status, names).await?;
        }
        let (query, flag) = if *force { ("?force=true", " --force") } else { ("", "") };
        if !faults.is_empty() {
            return Err(CliError::run(format!(
                "{}\nNo node was declared lost.",
                faults.join("\n")
            )));
        }
        for (done, name) in names.iter().enumerate() {
            show_progress(&progress_bar(done as u64, names.len() as u64, name));
            let path = format!("/v1/nodes/{name}{query}");
            let declared = super_node.call::<Value>(Method::DELETE, &path, Value::Null).await;
            show_progress("");
            declared.map_err(|failure| {
                let rest = names[done..].join(" ");
                CliError::run(format!(
                    "{}Resume with: shoal node lost{flag} {rest}",
                    failure.text()
                ))
            })?;
        }
        let report = LostNodesReport { lost: names.clone() };
        print_as(control.json, &report, || format!("declared lost: {}\n", names.join(", ")))
    })
}

/// Returns a refusal for each of `names` that answers at its admin listener.
async fn find_running(
    control: &ControlArgs,
    mut status: StatusDocument,
    names: &[String],
) -> Result<Vec<String>, CliError> {
    let (_, trust) = control.target.listener()?;
    status.members.retain(|member| names.contains(&member.name));
    let answers = fetch_member_statuses(&status, &trust, PROBE_DEADLINE).await;
    let running =
        status.members.iter().filter(|it| answers.iter().any(|a| a.node_id == it.node_id));
    Ok(running.map(|node| running_error(&node.name, &node.admin_address).to_string()).collect())
}

/// Why the member called `name` cannot be declared lost, with the remedy.
fn find_fault(document: &MembersDocument, name: &str) -> Option<String> {
    match document.members.iter().find(|member| member.name == name) {
        None => Some(format!("there is no node {name:?}; `shoal status` lists the nodes")),
        Some(member) if member.role != "node" => {
            Some(format!("{name:?} is a super-node; use `shoal members remove`"))
        }
        Some(member) if member.state == "up" => {
            Some(format!("{name:?} is up; stop it, and wait until `shoal status` lists it as down"))
        }
        Some(_) => None,
    }
}
