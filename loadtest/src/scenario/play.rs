//! A scenario file (PURE): a cluster, the load on it, what breaks when, and what must hold in the end.
pub mod faults;

use std::path::PathBuf;

use clap::{Args, Parser};
use serde::Deserialize;

use self::faults::Fault;
use super::{Cli, Command, EdgeUrl, Scenario, UsageError, outputs::OutputArgs};

/// Nodes of a scenario's cluster.
const NODES_MAX: u16 = 50;
/// Largest scenario file, in bytes.
pub const FILE_BYTES_MAX: u64 = 256 * 1024;
/// Flags for a load whose edges and origin are not known yet.
const NOWHERE: [&str; 2] = ["--edge=http://127.0.0.1:1", "--origin=http://127.0.0.1:1"];

/// The built-in scenarios: name and content.
pub const SHIPPED: [(&str, &str); 13] = [
    ("quick-look", include_str!("../../scenarios/quick-look.toml")),
    ("cdn-offload", include_str!("../../scenarios/cdn-offload.toml")),
    ("flash-crowd", include_str!("../../scenarios/flash-crowd.toml")),
    ("big-files", include_str!("../../scenarios/big-files.toml")),
    ("purge-storm", include_str!("../../scenarios/purge-storm.toml")),
    ("origin-outage", include_str!("../../scenarios/origin-outage.toml")),
    ("slow-origin", include_str!("../../scenarios/slow-origin.toml")),
    ("origin-budget", include_str!("../../scenarios/origin-budget.toml")),
    ("rolling-upgrade", include_str!("../../scenarios/rolling-upgrade.toml")),
    ("partition", include_str!("../../scenarios/partition.toml")),
    ("full-disk", include_str!("../../scenarios/full-disk.toml")),
    ("losses", include_str!("../../scenarios/losses.toml")),
    ("soak", include_str!("../../scenarios/soak.toml")),
];

/// Flags of `play`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
A scenario is a TOML file: [cluster] is started on this machine, [load] has flags of `run`, each [[fault]]
breaks something, and [thresholds] must hold.")]
pub struct PlayArgs {
    /// A built-in scenario, or a file.
    #[arg(value_name = "NAME|FILE", required_unless_present = "list")]
    pub scenario: Option<String>,
    /// List the built-in scenarios, and do nothing else.
    #[arg(long)]
    pub list: bool,
    /// Replace a key of [load] or [thresholds]; can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// The `shoal` binary [default: next to this program, else on PATH].
    #[arg(long, value_name = "FILE")]
    pub shoal: Option<PathBuf>,
    /// The binary that restarted members run, to test an upgrade [default: the same as --shoal].
    #[arg(long, value_name = "FILE")]
    pub next: Option<PathBuf>,
    /// A running cluster, used instead of a new one.
    #[command(flatten)]
    pub running: RunningArgs,
    /// Where the report goes.
    #[command(flatten)]
    pub outputs: OutputArgs,
    /// The JSON report of an earlier run to compare with.
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    pub baseline: Option<PathBuf>,
}

/// A running cluster, which gets the load but not the faults.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "A running cluster")]
pub struct RunningArgs {
    /// An edge of a running cluster to use instead of a new one, without faults; can be repeated.
    #[arg(long, value_name = "URL", requires = "origin")]
    pub edge: Vec<EdgeUrl>,
    /// The cluster's origin, which must be a `shoal-loadtest origin`.
    #[arg(long, value_name = "URL", requires = "edge")]
    pub origin: Option<EdgeUrl>,
    /// Admin listener of a node, for purges and the traffic between nodes; can be repeated.
    #[arg(long, visible_alias = "admins", value_name = "URL", value_delimiter = ',')]
    #[arg(requires = "edge")]
    pub admin: Vec<EdgeUrl>,
    /// The CA of admin listeners at https://, PEM [default: the system's].
    #[arg(long, env = "SHOAL_ADMIN_CA", value_name = "FILE")]
    pub admin_ca: Option<PathBuf>,
    /// A file with a token that allows purges [default: the token in SHOAL_TOKEN].
    #[arg(long, value_name = "FILE", requires = "admin")]
    pub token_file: Option<PathBuf>,
    /// Host header of every request [default: the edge's address].
    #[arg(long, value_name = "NAME", requires = "edge")]
    pub host: Option<String>,
}

/// A checked scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct PlayScenario {
    /// For people.
    pub name: String,
    /// What it shows.
    pub about: String,
    /// The cluster to start.
    pub cluster: ClusterWish,
    /// Ordered by time.
    pub faults: Vec<Fault>,
    /// The load, whose edges and origin are not known yet.
    pub load: Scenario,
}

/// The cluster to start.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterWish {
    /// 1, 3, 5 or 7.
    pub super_nodes: u16,
    /// At least one.
    pub nodes: u16,
    /// Most bytes per second of the origin, such as `40MiB`; unlimited when left out.
    pub origin_rate: Option<String>,
    /// Each node's disk budget; the product's default when left out.
    pub store_budget: Option<String>,
    /// The origin answers requests beyond this many at a time with 429.
    pub origin_workers: Option<u64>,
    /// How long the origin works on each response, in milliseconds.
    pub origin_work_ms: Option<u64>,
    /// The site's table `budget`. With it, a first run without the budget becomes the baseline.
    pub budget: Option<toml::Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    name: String,
    about: String,
    cluster: ClusterWish,
    #[serde(default)]
    load: toml::Table,
    #[serde(default)]
    thresholds: toml::Table,
    #[serde(default)]
    fault: Vec<toml::Table>,
}

impl PlayScenario {
    /// Reads a scenario; `set` replaces keys of its load.
    ///
    /// # Errors
    /// What is wrong with it, before anything is started.
    pub fn read(file: &str, text: &str, set: &[String]) -> Result<Self, UsageError> {
        let scenario = Self::read_for_load(file, text, set)?;
        let duration = scenario.load.load.duration;
        match scenario.faults.iter().find(|fault| fault.ends() >= duration) {
            Some(Fault { number, .. }) => Err(UsageError::new(format!(
                "{file}: fault {number}: it begins or ends after the load's end; load.duration is \
                 {duration:?}"
            ))),
            None => Ok(scenario),
        }
    }

    /// The same for its load alone: the times of its faults do not matter.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read_for_load(file: &str, text: &str, set: &[String]) -> Result<Self, UsageError> {
        let wrong = |what: String| UsageError::new(format!("{file}: {what}"));
        let File { name, about, cluster, load, thresholds, fault } =
            toml::from_str(text).map_err(|error| {
                let keys = "name, about, [cluster], [load], [thresholds] and [[fault]]";
                wrong(format!("{}; a scenario has {keys}", error.to_string().trim()))
            })?;
        cluster.check().map_err(wrong)?;
        let mut keys: toml::Table = load.into_iter().chain(thresholds).collect();
        for pair in set {
            let expected = || wrong(format!("--set {pair}: expected KEY=VALUE"));
            let (key, value) = pair.split_once('=').ok_or_else(expected)?;
            let on = value.parse().map(toml::Value::Boolean);
            keys.insert(key.to_owned(), on.unwrap_or_else(|_| toml::Value::String(value.into())));
        }
        let faults = faults::read(&fault, &cluster).map_err(wrong)?;
        let flags = keys.iter().filter_map(|(key, value)| flag(key, value));
        let flags: Vec<String> = flags.chain(NOWHERE.map(str::to_owned)).collect();
        let load = Scenario::from_flags(flags.iter());
        let load = load.map_err(|said| wrong(format!("[load], [thresholds] or --set: {said}")))?;
        Ok(Self { name, about, cluster, faults, load })
    }
}

impl Scenario {
    /// The scenario that `run` has with these flags.
    ///
    /// # Errors
    /// What `run` says about them.
    pub fn from_flags<'a>(flags: impl Iterator<Item = &'a String>) -> Result<Self, String> {
        let line = ["shoal-loadtest", "run"].into_iter().chain(flags.map(String::as_str));
        let said = |error: clap::Error| error.render().to_string().trim().to_owned();
        match Cli::try_parse_from(line).map_err(said)?.command {
            Command::Run(scenario) => scenario.check().map_err(|error| error.to_string()),
            _ => Err("these are not flags of `run`".to_owned()),
        }
    }
}

/// The flag of a key; none for one that is off.
fn flag(key: &str, value: &toml::Value) -> Option<String> {
    let name = format!("--{}", key.replace('_', "-"));
    match value {
        toml::Value::Boolean(on) => on.then_some(name),
        toml::Value::String(text) => Some(format!("{name}={text}")),
        other => Some(format!("{name}={other}")),
    }
}

impl ClusterWish {
    /// The names of its members.
    pub fn members(&self) -> impl Iterator<Item = String> {
        let super_nodes = (0..self.super_nodes).map(|at| format!("super-{at}"));
        super_nodes.chain((0..self.nodes).map(|at| format!("node-{at}")))
    }

    fn check(&self) -> Result<(), String> {
        let Self { super_nodes, nodes, .. } = self;
        if ![1, 3, 5, 7].contains(super_nodes) {
            return Err(format!("cluster.super_nodes is {super_nodes}; expected 1, 3, 5 or 7"));
        }
        match (1..=NODES_MAX).contains(nodes) {
            true => Ok(()),
            false => Err(format!("cluster.nodes is {nodes}; expected 1 to {NODES_MAX}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<PlayScenario, UsageError> {
        PlayScenario::read("test.toml", text, &[])
    }

    const SMALL: &str = "name = 'n'\nabout = 'a'\n[cluster]\nsuper_nodes = 3\nnodes = 2\n";

    #[test]
    fn those_that_come_along_make_sense() {
        for (name, text) in SHIPPED {
            let scenario = PlayScenario::read(name, text, &[]).unwrap();
            assert!(!scenario.about.is_empty(), "{name}");
        }
    }

    #[test]
    fn keys_are_flags_of_run_and_set_goes_before_them() {
        let text =
            format!("{SMALL}[load]\nrate = 7\nmax_in_flight = 9\n[thresholds]\nmax_wrong = 1\n");
        let set = ["rate=8".to_owned()];
        let load = PlayScenario::read("f", &text, &set).unwrap().load;
        assert_eq!(
            (load.load.rate_per_s, load.load.in_flight_max, load.limits.wrong_max),
            (8.0, 9, 1)
        );
    }

    #[test]
    fn what_is_wrong_is_named() {
        let told = |text: &str| read(&format!("{SMALL}{text}")).unwrap_err().to_string();
        assert!(told("[load]\nrat = 1\n").contains("--rat"), "{}", told("[load]\nrat = 1\n"));
        assert!(told("[load]\nrate = -1\n").contains("--rate"));
        assert!(told("[lod]\n").contains("lod"));
        let fault = |at: &str, member: &str| {
            told(&format!("[[fault]]\nat = '{at}'\nkind = 'kill'\nmember = '{member}'\n"))
        };
        assert!(fault("1s", "node-2").contains("node-0 to node-1"), "{}", fault("1s", "node-2"));
        assert!(fault("2m", "node-1").contains("after the load's end"));
        assert!(fault("x", "node-1").contains("fault 1: at:"));
        let even = SMALL.replace("super_nodes = 3", "super_nodes = 2");
        assert!(read(&even).unwrap_err().to_string().contains("1, 3, 5 or 7"));
    }

    #[test]
    fn faults_come_in_the_order_of_time() {
        let fault = |at: &str, member: &str| {
            format!("[[fault]]\nat = '{at}'\nkind = 'pause'\nmember = '{member}'\n")
        };
        let text = format!("{SMALL}{}{}", fault("5s", "leader"), fault("2s", "super-2"));
        let order: Vec<_> = read(&text).unwrap().faults.iter().map(|fault| fault.number).collect();
        assert_eq!(order, [2, 1]);
    }
}
