//! Parses a scenario file (PURE): a cluster, its load, a schedule of faults, and thresholds.
pub mod faults;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};
use serde::Deserialize;

use self::faults::{FaultKind, ScenarioFault};
use super::{EdgeUrl, RunScenario, UsageError, outputs::OutputArgs};
use crate::units::parse_duration;

/// Maximum nodes in a scenario's cluster.
const NODES_MAX: u16 = 50;
/// Most regions, and the longest round trip to one.
const REGIONS_MAX: usize = 8;
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// Largest scenario file, in bytes.
pub const FILE_BYTES_MAX: u64 = 256 * 1024;
/// Placeholder flags for a load whose edges and origin are not known yet.
const PLACEHOLDER_FLAGS: [&str; 2] = ["--edge=http://127.0.0.1:1", "--origin=http://127.0.0.1:1"];

/// The built-in scenarios: name and content.
pub const BUILT_IN_SCENARIOS: [(&str, &str); 15] = [
    ("quick-look", include_str!("../../../scenarios/quick-look.toml")),
    ("cdn-offload", include_str!("../../../scenarios/cdn-offload.toml")),
    ("flash-crowd", include_str!("../../../scenarios/flash-crowd.toml")),
    ("big-files", include_str!("../../../scenarios/big-files.toml")),
    ("purge-storm", include_str!("../../../scenarios/purge-storm.toml")),
    ("origin-outage", include_str!("../../../scenarios/origin-outage.toml")),
    ("slow-origin", include_str!("../../../scenarios/slow-origin.toml")),
    ("origin-budget", include_str!("../../../scenarios/origin-budget.toml")),
    ("rolling-upgrade", include_str!("../../../scenarios/rolling-upgrade.toml")),
    ("partition", include_str!("../../../scenarios/partition.toml")),
    ("regions", include_str!("../../../scenarios/regions.toml")),
    ("lost-quorum", include_str!("../../../scenarios/lost-quorum.toml")),
    ("full-disk", include_str!("../../../scenarios/full-disk.toml")),
    ("losses", include_str!("../../../scenarios/losses.toml")),
    ("soak", include_str!("../../../scenarios/soak.toml")),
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
    /// The display name.
    pub name: String,
    /// A one-sentence description.
    pub about: String,
    /// The cluster to start.
    pub cluster: ScenarioCluster,
    /// The faults, ordered by time.
    pub faults: Vec<ScenarioFault>,
    /// The load, whose edges and origin are not known yet.
    pub load: RunScenario,
}

/// The cluster to start.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioCluster {
    /// Number of super-nodes: 1, 3, 5 or 7.
    pub super_nodes: u16,
    /// Number of nodes; at least one.
    pub nodes: u16,
    /// The origin's maximum bytes per second, such as `40MiB`; unlimited by default.
    pub origin_rate: Option<String>,
    /// Each node's disk budget; Shoal's default if omitted.
    pub store_budget: Option<String>,
    /// Maximum concurrent requests at the origin, which answers further requests with 429.
    pub origin_workers: Option<u64>,
    /// How long the origin works on each response, in milliseconds.
    pub origin_work_ms: Option<u64>,
    /// The site's `budget` table. If set, a first run without the budget becomes the baseline.
    pub budget: Option<toml::Value>,
    /// The child clusters by name, each with the round trip to this one, such as `50ms`. They get the load.
    #[serde(default)]
    pub regions: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScenarioFile {
    name: String,
    about: String,
    cluster: ScenarioCluster,
    #[serde(default)]
    load: toml::Table,
    #[serde(default)]
    thresholds: toml::Table,
    #[serde(default)]
    fault: Vec<toml::Table>,
}

impl PlayScenario {
    /// Parses a scenario; `set` overrides keys of its load.
    ///
    /// # Errors
    /// When the scenario is invalid.
    pub fn read(file: &str, text: &str, set: &[String]) -> Result<Self, UsageError> {
        let scenario = Self::read_for_load(file, text, set)?;
        let duration = scenario.load.load.duration();
        match scenario.faults.iter().find(|fault| fault.ends() >= duration) {
            Some(ScenarioFault { number, .. }) => Err(UsageError::new(format!(
                "{file}: fault {number}: it begins or ends after the load's end; load.duration is \
                 {duration:?}"
            ))),
            None => Ok(scenario),
        }
    }

    /// Like [`Self::read`], but does not check the times of the faults, for runs that only use the
    /// load.
    ///
    /// # Errors
    /// When the scenario is invalid.
    pub fn read_for_load(file: &str, text: &str, set: &[String]) -> Result<Self, UsageError> {
        let usage_error = |what: String| UsageError::new(format!("{file}: {what}"));
        let ScenarioFile { name, about, cluster, load, thresholds, fault } = toml::from_str(text)
            .map_err(|error| {
            let keys = "name, about, [cluster], [load], [thresholds] and [[fault]]";
            usage_error(format!("{}; a scenario has {keys}", error.to_string().trim()))
        })?;
        cluster.check().map_err(usage_error)?;
        let mut keys: toml::Table = load.into_iter().chain(thresholds).collect();
        for pair in set {
            let expected = || usage_error(format!("--set {pair}: expected KEY=VALUE"));
            let (key, value) = pair.split_once('=').ok_or_else(expected)?;
            let on = value.parse().map(toml::Value::Boolean);
            keys.insert(key.to_owned(), on.unwrap_or_else(|_| toml::Value::String(value.into())));
        }
        let faults = faults::read(&fault, &cluster).map_err(usage_error)?;
        if !cluster.regions.is_empty() && faults.iter().any(|it| it.kind == FaultKind::Partition) {
            return Err(usage_error(
                "a partition needs a cluster without regions; use sever-region".into(),
            ));
        }
        let flags = keys.iter().filter_map(|(key, value)| to_flag(key, value));
        let flags: Vec<String> = flags.chain(PLACEHOLDER_FLAGS.map(str::to_owned)).collect();
        let load = RunScenario::from_flags(flags.iter());
        let load =
            load.map_err(|reason| usage_error(format!("[load], [thresholds] or --set: {reason}")))?;
        Ok(Self { name, about, cluster, faults, load })
    }
}

/// The command `run` alone, so that errors in its flags show its usage line.
#[derive(Parser)]
enum RunCommand {
    Run(RunScenario),
}

impl RunScenario {
    /// Parses `flags` as the flags of `run`.
    ///
    /// # Errors
    /// The message that `run` would print for them.
    pub fn from_flags<'a>(flags: impl Iterator<Item = &'a String>) -> Result<Self, String> {
        let line = ["shoal-loadtest", "run"].into_iter().chain(flags.map(String::as_str));
        let render = |error: clap::Error| error.render().to_string().trim().to_owned();
        let RunCommand::Run(scenario) = RunCommand::try_parse_from(line).map_err(render)?;
        scenario.check().map_err(|error| error.to_string())
    }
}

/// Converts a key and value to a flag; `None` for `false`.
fn to_flag(key: &str, value: &toml::Value) -> Option<String> {
    let name = format!("--{}", key.replace('_', "-"));
    match value {
        toml::Value::Boolean(on) => on.then_some(name),
        toml::Value::String(text) => Some(format!("{name}={text}")),
        other => Some(format!("{name}={other}")),
    }
}

impl ScenarioCluster {
    /// The names of all members.
    pub fn members(&self) -> impl Iterator<Item = String> {
        let super_nodes = (0..self.super_nodes).map(|at| format!("super-{at}"));
        super_nodes.chain((0..self.nodes).map(|at| format!("node-{at}")))
    }

    /// The regions, each with its round trip.
    ///
    /// # Errors
    /// When a name or a time is invalid.
    pub fn list_regions(&self) -> Result<Vec<(&str, Duration)>, String> {
        if self.regions.len() > REGIONS_MAX {
            return Err(format!("cluster.regions has more than {REGIONS_MAX} entries"));
        }
        let regions = self.regions.iter().map(|(name, text)| {
            let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric());
            let time = parse_duration(text).ok().filter(|it| is_name && *it <= ROUND_TRIP_MAX);
            let expected = "a name of letters and digits, and a round trip of up to 1s";
            let time = time.ok_or_else(|| {
                format!("cluster.regions has {name} = {text:?}; expected {expected}")
            });
            Ok((name.as_str(), time?))
        });
        regions.collect()
    }

    fn check(&self) -> Result<(), String> {
        let Self { super_nodes, nodes, .. } = self;
        self.list_regions()?;
        if ![1, 3, 5, 7].contains(super_nodes) {
            return Err(format!("cluster.super_nodes is {super_nodes}; expected 1, 3, 5 or 7"));
        }
        if (1..=NODES_MAX).contains(nodes) {
            Ok(())
        } else {
            Err(format!("cluster.nodes is {nodes}; expected 1 to {NODES_MAX}"))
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
    fn built_in_scenarios_are_valid() {
        for (name, text) in BUILT_IN_SCENARIOS {
            let scenario = PlayScenario::read(name, text, &[]).unwrap();
            assert!(!scenario.about.is_empty(), "{name}");
        }
    }

    #[test]
    fn keys_become_run_flags_and_set_overrides_them() {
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
    fn errors_name_the_invalid_key_or_value() {
        let error_for = |text: &str| read(&format!("{SMALL}{text}")).unwrap_err().to_string();
        assert!(
            error_for("[load]\nrat = 1\n").contains("--rat"),
            "{}",
            error_for("[load]\nrat = 1\n")
        );
        assert!(error_for("[load]\nrate = -1\n").contains("--rate"));
        assert!(error_for("[lod]\n").contains("lod"));
        let fault = |at: &str, member: &str| {
            error_for(&format!("[[fault]]\nat = '{at}'\nkind = 'kill'\nmember = '{member}'\n"))
        };
        assert!(fault("1s", "node-2").contains("node-0 to node-1"), "{}", fault("1s", "node-2"));
        assert!(fault("2m", "node-1").contains("after the load's end"));
        assert!(fault("x", "node-1").contains("fault 1: at:"));
        assert!(error_for("regions.eu = '1h'\n").contains("cluster.regions has eu"));
        let severed = "regions.eu = '5ms'\n[[fault]]\nat = '1s'\nfor = '1s'\nkind = 'sever-region'\nmember = 'us'\n";
        assert!(error_for(severed).contains("expected one of cluster.regions"));
        let even = SMALL.replace("super_nodes = 3", "super_nodes = 2");
        assert!(read(&even).unwrap_err().to_string().contains("1, 3, 5 or 7"));
    }

    #[test]
    fn faults_are_sorted_by_time() {
        let fault = |at: &str, member: &str| {
            format!("[[fault]]\nat = '{at}'\nkind = 'pause'\nmember = '{member}'\n")
        };
        let text = format!("{SMALL}{}{}", fault("5s", "leader"), fault("2s", "super-2"));
        let order: Vec<_> = read(&text).unwrap().faults.iter().map(|fault| fault.number).collect();
        assert_eq!(order, [2, 1]);
    }
}
