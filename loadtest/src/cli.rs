//! The subcommands, and the flags of those that have no module of their own.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, CommandFactory, Parser, Subcommand};
use shoal_bench::transfer::TransferEndArgs;
use shoal_bench::{
    cluster::ClusterScenario, http::HttpScenario, index::IndexScenario, overload::OverloadScenario,
    policy::PolicyScenario, runner::BenchArgs, sizing::SizingScenario, store::StoreScenario,
    swarm::SwarmScenario, transfer::TransferScenario,
};
use shoal_load::scenario::estimate::EstimateArgs;
use shoal_load::scenario::load::CatalogArgs;
use shoal_load::scenario::outputs::OutputArgs;
use shoal_load::scenario::play::PlayArgs;
use shoal_load::scenario::values::{size, whole};
use shoal_load::scenario::{RunScenario, WAIT_MAX_MS};
use shoal_load::units::parse_duration;
use shoal_node::cli::pages::{CompletionArgs, ManArgs, with_examples};

const EXIT_CODES: &str =
    "Exit codes: 0 success, 1 could not run, 2 the test did not pass, 64 invalid usage.";

/// Examples for `--help`: blocks of a command name followed by example lines. The first example of
/// each command also appears in the top-level help.
const EXAMPLES: &str = include_str!("help/examples.txt");

/// The commands that measure Shoal's internals, which `--help` lists apart.
const BENCHMARKS: [&str; 9] =
    ["index", "cluster", "policy", "sizing", "store", "swarm", "transfer", "http", "overload"];

/// The command line, with its examples.
pub fn command() -> clap::Command {
    let examples = EXAMPLES.split("\n\n").filter_map(|command| command.split_once('\n'));
    let examples: Vec<_> = examples.collect();
    let first: String = examples.iter().map(|(_, lines)| first_example(lines)).collect();
    let help = format!("Examples:\n{first}\n{EXIT_CODES}");
    let command = LoadtestCli::command();
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\nCommands:\n{}\n  Benchmarks of Shoal's \
         internals:\n{}\nOptions:\n{{options}}{{after-help}}",
        list_commands(&command, false),
        list_commands(&command, true)
    );
    with_examples(command.help_template(template).after_help(help), &examples)
}

/// One line per benchmark, or per other command. clap has no headings for groups of commands.
fn list_commands(command: &clap::Command, benchmarks: bool) -> String {
    let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
    let lines = shown.filter(|it| BENCHMARKS.contains(&it.get_name()) == benchmarks).map(|it| {
        format!("  {:<11} {}\n", it.get_name(), it.get_about().cloned().unwrap_or_default())
    });
    lines.collect()
}

/// The first example, including its continuation lines.
fn first_example(examples: &str) -> String {
    let mut continues = true;
    let is_part_of_first = |line: &&str| std::mem::replace(&mut continues, line.ends_with('\\'));
    examples.lines().take_while(is_part_of_first).map(|line| format!("  {line}\n")).collect()
}

/// Shoal's load test and deterministic origin.
#[derive(Clone, Debug, Parser)]
#[command(name = "shoal-loadtest", version)]
pub struct LoadtestCli {
    /// What to do.
    #[command(subcommand)]
    pub command: LoadtestCommand,
}

/// What the tool does.
#[derive(Clone, Debug, Subcommand)]
pub enum LoadtestCommand {
    /// Estimate from access logs what Shoal would save; needs no cluster.
    Estimate(Box<EstimateArgs>),
    /// Serve objects whose bytes are derived from seed, path and offset.
    Origin(ServeOriginArgs),
    /// Write the objects that a run requests as files, for another origin to serve.
    Objects(ObjectsArgs),
    /// Send requests to edges, verify every byte, and check the thresholds.
    Run(Box<RunScenario>),
    /// Merge the workers' results into one report.
    Merge(MergeArgs),
    /// Run a scenario: start a cluster, apply load, inject faults, and check the thresholds.
    Play(Box<PlayArgs>),
    /// Measure the super-nodes' index, alone or compared with etcd.
    Index(Box<BenchArgs<IndexScenario>>),
    /// Measure the load that thousands of nodes put on the super-nodes.
    Cluster(Box<BenchArgs<ClusterScenario>>),
    /// Replay a trace through the nodes' eviction policy, and count the misses.
    Policy(BenchArgs<PolicyScenario>),
    /// Measure what many objects cost a node and the index: memory, start, purges, drain.
    Sizing(BenchArgs<SizingScenario>),
    /// Measure a node's store: space, removal after a purge, and reading a large file.
    Store(BenchArgs<StoreScenario>),
    /// Measure how fast one object reaches many nodes, over connections of a given rate.
    Swarm(Box<BenchArgs<SwarmScenario>>),
    /// Measure what it costs to send chunks from one node to another.
    Transfer(BenchArgs<TransferScenario>),
    /// Measure a node's edge, compared with nginx and Varnish.
    Http(Box<BenchArgs<HttpScenario>>),
    /// Measure a node beyond its capacity under a pod's limits, compared with nginx.
    Overload(BenchArgs<OverloadScenario>),
    /// Print a shell completion script.
    Completion(CompletionArgs),
    /// Write a man page for each command.
    Man(ManArgs),
    /// One of the two processes of a transfer.
    #[command(hide = true)]
    TransferEnd(TransferEndArgs),
}

/// Flags of `origin`.
#[derive(Clone, Debug, Args)]
#[command(after_help = include_str!("help/origin.txt").trim_end())]
pub struct ServeOriginArgs {
    /// Address to listen on; port 0 selects a free one.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0", value_parser = parse_listen)]
    pub listen: SocketAddr,
    /// The seed that determines all bytes.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Maximum body bytes per second across all connections, for example 20MiB.
    #[arg(long, value_name = "BYTES_PER_S", value_parser = parse_rate)]
    pub rate: Option<u64>,
    /// The max-age of responses.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = parse_seconds)]
    pub max_age: u64,
    /// Delay before the headers of every response.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = parse_latency_ms)]
    pub latency_ms: u64,
    /// Print the address as one line of JSON.
    #[arg(long)]
    pub json: bool,
    /// Stop when standard input ends, such as when the parent process exits.
    #[arg(long, hide = true)]
    pub exit_with_parent: bool,
}

/// Flags of `merge`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Each file is the --sums output of one process of a shared run, such as `run --share 1/3`, 2/3 and 3/3.
The report treats them as one run: percentiles are computed from the sum of all histograms.")]
// Require `=`, or a sums file that follows --json would be overwritten.
#[command(mut_arg("json", |json| json.require_equals(true)))]
pub struct MergeArgs {
    /// Files written by `run --sums`.
    #[arg(value_name = "FILE", required = true)]
    pub sums: Vec<PathBuf>,
    /// Where the report goes.
    #[command(flatten)]
    pub outputs: OutputArgs,
    /// The JSON report of an earlier run to compare with.
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    pub baseline: Option<PathBuf>,
}

/// Flags of `objects`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
A run with the same flags requests these objects. Serve DIR with a web server, for example with
`root DIR;` in nginx.")]
pub struct ObjectsArgs {
    /// The folder that the files are written to.
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    /// Which objects.
    #[command(flatten)]
    pub catalog: CatalogArgs,
}

fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    text.parse()
        .map_err(|_| "write an IP address and a port, for example 127.0.0.1:9000".to_owned())
}

fn parse_rate(text: &str) -> Result<u64, String> {
    match size(0..=u64::MAX)(text)? {
        0 => Err("must be at least 1 byte per second; leave the flag out for no limit".to_owned()),
        rate => Ok(rate),
    }
}

fn parse_latency_ms(text: &str) -> Result<u64, String> {
    let ms = parse_duration(text).map(|latency| latency.as_millis().to_string());
    whole(0..=WAIT_MAX_MS)(ms.as_deref().unwrap_or(text))
}

/// A number of seconds, or a duration with a unit.
fn parse_seconds(text: &str) -> Result<u64, String> {
    let seconds = text.parse().ok().or_else(|| Some(parse_duration(text).ok()?.as_secs()));
    seconds.ok_or_else(|| "write seconds such as 3600, or a duration such as 1h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_benchmarks_apart() {
        let help = command().render_help().to_string();
        let (commands, benchmarks) = help.split_once("Benchmarks").unwrap();
        assert!(commands.contains("\n  estimate ") && commands.contains("\n  run "), "{help}");
        assert!(BENCHMARKS.iter().all(|name| benchmarks.contains(&format!("\n  {name} "))));
    }

    #[test]
    fn every_command_has_examples() {
        for subcommand in command().get_subcommands().filter(|below| !below.is_hide_set()) {
            let help = subcommand.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("Examples:\n"), "{}", subcommand.get_name());
        }
        command().debug_assert();
    }
}
