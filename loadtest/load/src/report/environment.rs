//! The parts of a report that describe the machine, the command line and the scenario.

use schemars::JsonSchema;
use serde::Serialize;

use super::machine::{self, Machine};
use crate::scenario::headers::redacted_args;

/// Detected from the panic strategy, because only the release profile aborts on a panic. Debug
/// assertions are off in all profiles.
pub const IS_DEVELOPMENT_BUILD: bool = cfg!(panic = "unwind");

/// The machine and command line needed to repeat a run.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Environment {
    /// The machine that sent the requests, without its name.
    pub machine: Machine,
    /// The command line, quoted for a shell.
    pub command: String,
    /// True for a development build, which takes more processor time.
    pub debug_build: bool,
}

/// The scenario that was played.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "Played")]
pub struct PlayedScenario {
    /// The scenario's name.
    pub name: String,
    /// The scenario's description.
    pub about: String,
    /// Super-nodes of the cluster that `play` started; null for an existing cluster.
    pub super_nodes: Option<u16>,
    /// Nodes of the cluster that `play` started; null for an existing cluster.
    pub nodes: Option<u16>,
    /// The output of `shoal --version`; null if unavailable.
    pub product_version: Option<String>,
    /// The text of the scenario file.
    pub toml: String,
    /// With `--edge`: the faults that were skipped, such as `kill node-3 at 25s`; otherwise empty.
    pub left_out: Vec<String>,
}

impl Environment {
    /// This machine and this command.
    pub fn current() -> Self {
        let mut words = redacted_args();
        // Replace the program's path with its name, so that the command works on other machines.
        let program = words.next().map(|_| "shoal-loadtest".to_owned());
        let command = machine::shell_quote(program.into_iter().chain(words));
        Self { machine: machine::describe(), command, debug_build: IS_DEVELOPMENT_BUILD }
    }
}
