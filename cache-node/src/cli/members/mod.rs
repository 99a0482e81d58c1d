//! `shoal members`: who is in the tier of super-nodes, and changes of it, each guarded by the
//! membership that was seen.

mod find;
mod text;

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, Subcommand};
use http::Method;
use schemars::JsonSchema;
use serde::Serialize;

use self::find::{LEADER_PATIENCE, list, resolve};
use super::control::{ControlArgs, refusal};
use super::exit::Failure;
use super::output::{json_line, note, print, print_as};
use crate::admin::{Change, ChangeOrder, Changed, STALE};
use crate::clock;

/// Path of the control calls.
const PATH: &str = "/v1/members";
/// Pause between two attempts at a change that cannot be made yet.
const TRY_EVERY: Duration = Duration::from_millis(250);

/// `shoal members`'s flags.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct MembersArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    control: ControlArgs,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Lists the members (the default without a subcommand)
    List(ControlArgs),
    /// Adds the super-node at an address; it becomes a voter once it has caught up
    Add {
        /// Its cluster listener, host:port
        #[arg(value_name = "ADDRESS")]
        address: String,
        /// Add it as a learner only; it requests promotion itself unless it was demoted
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        how: How,
    },
    /// Promotes a learner to voter
    Promote(One),
    /// Demotes a voter to learner
    Demote(One),
    /// Removes a super-node from the tier permanently
    Remove(One),
    /// Removes a voter permanently, and gives its vote to a new super-node unless that has one
    Replace {
        /// The voter to remove: its name or id
        #[arg(value_name = "DEAD")]
        old: String,
        /// The running super-node that replaces it: its name or id
        #[arg(value_name = "NEW")]
        new: String,
        #[command(flatten)]
        how: How,
    },
    /// Transfers leadership to a voter
    Transfer(One),
}

/// A change to one super-node.
#[derive(Debug, Args)]
struct One {
    /// The super-node: its name or id
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    how: How,
}

/// How a change is made.
#[derive(Debug, Args)]
struct How {
    /// Fail unless the membership is this one, as `shoal members` shows it [default: the current one]
    #[arg(long, value_name = "POSITION/HASH")]
    expect: Option<String>,
    /// Fail at once if the change is not possible yet, instead of waiting
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    control: ControlArgs,
}

impl How {
    /// How long to wait for a leader.
    fn patience(&self) -> Duration {
        if self.no_wait { Duration::ZERO } else { LEADER_PATIENCE }
    }
}

/// What `--json` prints of a change.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "TierChange")]
pub(super) struct Done {
    /// The position of the new membership.
    position: u64,
    /// The member that was changed; of a replacement, the new one.
    node_id: String,
    /// Milliseconds from the start of the command.
    took_ms: f64,
}

/// Lists, or changes.
pub(super) fn run(args: MembersArgs) -> Result<(), Failure> {
    let (how, change) = match args.action {
        None => return args.control.run(print_members(&args.control, LEADER_PATIENCE)),
        Some(Action::List(control)) => {
            return control.run(print_members(&control, LEADER_PATIENCE));
        }
        Some(Action::Add { address, learner, how }) => {
            return how.control.clone().run(how.change(Change::Add(address), !learner));
        }
        Some(Action::Promote(One { name, how })) => (how, Change::Promote(name)),
        Some(Action::Demote(One { name, how })) => (how, Change::Demote(name)),
        Some(Action::Remove(One { name, how })) => (how, Change::Remove(name)),
        Some(Action::Transfer(One { name, how })) => (how, Change::Transfer(name)),
        Some(Action::Replace { old, new, how }) => (how, Change::Replace { old, new }),
    };
    how.control.clone().run(how.change(change, false))
}

async fn print_members(control: &ControlArgs, patience: Duration) -> Result<(), Failure> {
    let (_, document) = list(control, patience).await?;
    print_as(control.json, &document, || text::text(&document, io::stdout().is_terminal()))
}

impl How {
    /// Makes `change`, in which super-nodes have names, and then `promotes` the changed one.
    async fn change(mut self, mut change: Change, promotes: bool) -> Result<(), Failure> {
        let begun = clock::monotonic();
        let document;
        (self.control, document) = list(&self.control, self.patience()).await?;
        let names = match &mut change {
            Change::Add(_) => vec![],
            Change::Promote(name) | Change::Demote(name) => vec![name],
            Change::Remove(name) | Change::Transfer(name) => vec![name],
            Change::Replace { old, new } => vec![old, new],
        };
        for name in names {
            *name = resolve(&document, name)?.node_id.clone();
        }
        let mut changed = self.submit(change).await?;
        if promotes {
            // The first change has replaced the expected membership.
            self.expect = None;
            changed = self.submit(Change::Promote(changed.node_id)).await?;
        }
        let Changed { position, node_id } = changed;
        let took_ms = clock::since(begun).as_secs_f64() * 1e3;
        if self.control.json {
            return print(&json_line(&Done { position, node_id, took_ms })?);
        }
        print(&format!("done at position {position}, after {took_ms:.0} ms\n\n"))?;
        print_members(&self.control, self.patience()).await
    }

    /// Submits `change` until it is made, or the deadline has passed.
    async fn submit(&self, change: Change) -> Result<Changed, Failure> {
        let begun = clock::monotonic();
        let mut last = String::new();
        loop {
            let expect = match &self.expect {
                Some(expect) => expect.clone(),
                None => list(&self.control, self.patience()).await?.1.membership,
            };
            let body = serde_json::to_value(ChangeOrder { expect, change: change.clone() })?;
            let refused = match self.control.try_call(Method::POST, PATH, body).await? {
                Ok(changed) => return Ok(changed),
                Err(refused) => refused,
            };
            // Somebody else's change came first: look again. Members of release 0.1 send no rule.
            let is_stale = refused.rule.as_ref().map_or_else(
                || refused.message.starts_with("the membership is "),
                |rule| rule == STALE,
            );
            let is_overtaken = self.expect.is_none() && is_stale;
            if self.no_wait || refused.code != "unavailable" && !is_overtaken {
                return Err(refusal(&refused));
            }
            if clock::since(begun) >= self.control.timeout {
                return Err(Failure::run(format!(
                    "not done after {:?}: {}\n{}, or wait longer with --timeout",
                    self.control.timeout, refused.message, refused.remedy
                )));
            }
            if last != refused.message {
                note(&format!("waiting: {}", refused.message));
                last = refused.message;
            }
            tokio::time::sleep(TRY_EVERY).await;
        }
    }
}
