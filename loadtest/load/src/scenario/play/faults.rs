//! Parses and validates the `[[fault]]` tables of a scenario file (PURE).

use std::{fmt, ops::RangeInclusive, time::Duration};

use schemars::JsonSchema;
use serde::Serialize;
use shoal_proto::units;
use strum::{EnumString, IntoStaticStr, VariantNames};
use toml::{Table, Value};

use super::ScenarioCluster;
use crate::scenario::WAIT_MAX_MS;
use crate::units::{ms, parse_duration, show_duration};

/// Maximum faults in one scenario.
const FAULTS_MAX: usize = 256;
/// Allowed sizes of a disk that fills up. The limit is low because the disk is a tmpfs.
const DISK_BYTES: RangeInclusive<u64> = 8 << 20..=4 << 30;
const DISK_BYTES_DEFAULT: u64 = 64 << 20;
/// Default status of `origin-errors`.
const STATUS_DEFAULT: u64 = 503;

/// A kind of fault, or a recovery action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub enum FaultKind {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// SIGCONT.
    Resume,
    /// Drains, stops and restarts a member. With `all`, members restart one at a time, the leader
    /// last.
    Restart,
    /// Cuts members off from all other members, in both directions.
    Partition,
    /// The link between a region and its parent carries nothing.
    SeverRegion,
    /// The origin's replies are delayed.
    SlowOrigin,
    /// Some of the origin's replies are errors.
    OriginErrors,
    /// The origin closes connections without a reply.
    OriginDown,
    /// A member's disk is full.
    FullDisk,
}

impl FaultKind {
    /// The allowed keys besides `at` and `kind`; `!` marks required keys.
    fn allowed_keys(self) -> &'static str {
        match self {
            Self::Kill | Self::Resume | Self::Restart => "member!",
            Self::Pause => "member! for",
            Self::Partition | Self::SeverRegion => "member! for!",
            Self::SlowOrigin => "for! latency!",
            Self::OriginErrors => "for! status share",
            Self::OriginDown => "for!",
            Self::FullDisk => "member! for! disk",
        }
    }
}

/// A validated fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScenarioFault {
    /// The fault's position in the file, from 1.
    pub number: usize,
    /// Start time, relative to the start of the load.
    pub at: Duration,
    /// The duration; `None` if the fault is permanent.
    pub lasting: Option<Duration>,
    /// The kind of fault.
    pub kind: FaultKind,
    /// The affected members: `leader`, `paused`, `origin`, `all`, or names such as `super-0` and
    /// `node-0`. Empty for kinds that only apply to the origin.
    pub members: Vec<String>,
    /// The delay that `slow-origin` adds.
    pub latency_ms: u64,
    /// The status of an origin's errors.
    pub status: u64,
    /// The share of an origin's replies that are errors.
    pub share_pct: u64,
    /// The size of the disk that fills up.
    pub disk_bytes: u64,
}

/// An injected fault and its timing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Mark")]
pub struct FaultMark {
    /// Start time, relative to the start of the load.
    pub at_ms: u64,
    /// End time, relative to the start of the load; null for permanent or instantaneous faults.
    pub until_ms: Option<u64>,
    /// A description of the fault.
    pub what: String,
    /// True if the fault was injected; otherwise `what` gives the reason.
    pub done: bool,
}

impl ScenarioFault {
    /// The end time, or the start time if the fault has no duration.
    pub fn ends(&self) -> Duration {
        self.at + self.lasting.unwrap_or_default()
    }
}

/// Formats the fault with the terms of the scenario file.
impl fmt::Display for ScenarioFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = format!("{} {}", <&str>::from(self.kind), self.members.join(", "));
        write!(f, "{} at {}", what.trim_end(), show_duration(self.at))?;
        match self.lasting {
            Some(lasting) => write!(f, " for {}", show_duration(lasting)),
            None => Ok(()),
        }
    }
}

/// Parses the faults and sorts them by time. An error starts with the fault's position in the file.
pub(super) fn read(
    entries: &[Table],
    cluster: &ScenarioCluster,
) -> Result<Vec<ScenarioFault>, String> {
    if entries.len() > FAULTS_MAX {
        return Err(format!("fault {}: at most {FAULTS_MAX} are allowed", FAULTS_MAX + 1));
    }
    let read = |(number, entry): (usize, &Table)| {
        parse_fault(number, entry, cluster).map_err(|what| format!("fault {number}: {what}"))
    };
    let mut faults = (1..).zip(entries).map(read).collect::<Result<Vec<_>, _>>()?;
    faults.sort_by_key(|fault| fault.at);
    Ok(faults)
}

fn parse_fault(
    number: usize,
    entry: &Table,
    cluster: &ScenarioCluster,
) -> Result<ScenarioFault, String> {
    let kind = parse_kind(entry)?;
    let time = |key: &str| {
        let time = entry.get(key).map(|value| parse_duration(&text(value))).transpose();
        time.map_err(|error| format!("{key}: {error}"))
    };
    type Read = fn(&str) -> Option<u64>;
    let number_of =
        |key: &str, default, read: Read, bounds: RangeInclusive<u64>, expected: &str| {
            let Some(value) = entry.get(key) else { return Ok(default) };
            let number = read(&text(value)).filter(|number| bounds.contains(number));
            number.ok_or_else(|| format!("{key} is {value}; expected {expected}"))
        };
    let whole = |text: &str| text.parse().ok();
    let wait_ms = |text: &str| parse_duration(text).ok().map(ms);
    let disk = "8MiB to 4GiB, because the disk is in memory";
    Ok(ScenarioFault {
        number,
        at: time("at")?.ok_or("at is missing")?,
        lasting: time("for")?,
        kind,
        members: parse_members(entry, kind, cluster)?,
        latency_ms: number_of("latency", 0, wait_ms, 0..=WAIT_MAX_MS, "a time up to 10min")?,
        status: number_of("status", STATUS_DEFAULT, whole, 400..=599, "400 to 599")?,
        share_pct: number_of("share", 100, whole, 1..=100, "1 to 100 percent")?,
        disk_bytes: number_of("disk", DISK_BYTES_DEFAULT, units::parse_size, DISK_BYTES, disk)?,
    })
}

/// Parses the kind, and checks that the entry has all required keys and no unknown ones.
fn parse_kind(entry: &Table) -> Result<FaultKind, String> {
    let name = entry.get("kind").map(text).unwrap_or_default();
    let Ok(kind) = name.parse::<FaultKind>() else {
        let kinds = FaultKind::VARIANTS.join(", ");
        return Err(format!("kind is {name:?}; expected {kinds}"));
    };
    let takes = || kind.allowed_keys().split(' ');
    let mut needed = takes().filter_map(|key| key.strip_suffix('!'));
    if let Some(key) = needed.find(|key| !entry.contains_key(*key)) {
        return Err(format!("{name} needs {key}"));
    }
    let is_known = |key: &str| {
        ["at", "kind"].into_iter().chain(takes()).any(|known| known.trim_end_matches('!') == key)
    };
    match entry.keys().find(|key| !is_known(key)) {
        Some(key) => Err(format!("{name} takes no {key}")),
        None => Ok(kind),
    }
}

fn parse_members(
    entry: &Table,
    kind: FaultKind,
    cluster: &ScenarioCluster,
) -> Result<Vec<String>, String> {
    let names: Vec<String> = match entry.get("member") {
        Some(Value::Array(names)) => names.iter().map(text).collect(),
        Some(name) => vec![text(name)],
        None => return Ok(Vec::new()),
    };
    match (kind, names.len()) {
        (FaultKind::Partition, 0) => return Err("partition needs at least one member".into()),
        // At least one member must remain on the other side.
        (FaultKind::Partition, count) if count >= cluster.members().count() => {
            return Err("partition cannot include all members".into());
        }
        (FaultKind::Partition, _) | (_, 1) => {}
        _ => return Err(format!("{} takes one member", <&str>::from(kind))),
    }
    names.iter().try_for_each(|name| check_member(name, kind, cluster)).map(|()| names)
}

fn check_member(name: &str, kind: FaultKind, cluster: &ScenarioCluster) -> Result<(), String> {
    match (name, kind) {
        (_, FaultKind::SeverRegion) if cluster.regions.contains_key(name) => Ok(()),
        (_, FaultKind::SeverRegion) => {
            Err(format!("member is {name:?}; expected one of cluster.regions"))
        }
        _ if cluster.members().any(|member| member == name) => Ok(()),
        ("all", FaultKind::Restart) => Ok(()),
        // The disk is created before the load starts, so the member must be known by then.
        ("leader" | "paused" | "origin", FaultKind::FullDisk) => {
            Err("full-disk takes a member by its name, such as super-2 or node-0".into())
        }
        ("paused" | "origin", FaultKind::Restart | FaultKind::Partition) => {
            Err("member is not part of the cluster; expected leader, super-0, node-0, ...".into())
        }
        ("leader" | "paused" | "origin", _) => Ok(()),
        _ => {
            let super_nodes = cluster.super_nodes - 1;
            let nodes = cluster.nodes - 1;
            Err(format!(
                "member is {name:?}; expected leader, paused, origin, super-0 to super-{super_nodes}, \
                 node-0 to node-{nodes}"
            ))
        }
    }
}

/// A TOML value as text, without quotes around strings.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ScenarioCluster = ScenarioCluster {
        super_nodes: 3,
        nodes: 2,
        origin_rate: None,
        store_budget: None,
        origin_workers: None,
        origin_work_ms: None,
        budget: None,
        regions: std::collections::BTreeMap::new(),
    };

    fn parse_one(text: &str) -> Result<ScenarioFault, String> {
        let entry: Table = toml::from_str(text).map_err(|error| error.to_string())?;
        read(&[entry], &CLUSTER).map(|mut faults| faults.remove(0))
    }

    #[test]
    fn every_kind_is_read() {
        let fault = |kind: &str, rest: &str| {
            parse_one(&format!("at = '5s'\nkind = '{kind}'\n{rest}")).unwrap()
        };
        let named = |kind: &str, rest: &str| {
            let fault = fault(kind, rest);
            (fault.kind, fault.members.join(" "))
        };
        let is = |kind, members: &str| (kind, members.to_owned());
        assert_eq!(named("kill", "member = 'leader'"), is(FaultKind::Kill, "leader"));
        let pause = fault("pause", "member = 'node-1'\nfor = '3s'");
        assert_eq!((pause.kind, pause.ends()), (FaultKind::Pause, Duration::from_secs(8)));
        assert_eq!(named("resume", "member = 'paused'"), is(FaultKind::Resume, "paused"));
        assert_eq!(named("restart", "member = 'super-2'"), is(FaultKind::Restart, "super-2"));
        assert_eq!(named("restart", "member = 'all'"), is(FaultKind::Restart, "all"));
        let cut = named("partition", "member = ['leader', 'node-0']\nfor = '3s'");
        assert_eq!(cut, is(FaultKind::Partition, "leader node-0"));
        let slow = fault("slow-origin", "latency = '300ms'\nfor = '3s'");
        assert_eq!((slow.kind, slow.latency_ms), (FaultKind::SlowOrigin, 300));
        let errors = fault("origin-errors", "share = 20\nfor = '3s'");
        assert_eq!(
            (errors.kind, errors.status, errors.share_pct),
            (FaultKind::OriginErrors, 503, 20)
        );
        assert_eq!(named("origin-down", "for = '3s'"), is(FaultKind::OriginDown, ""));
        let full = fault("full-disk", "member = 'node-0'\ndisk = '32MiB'\nfor = '3s'");
        assert_eq!((full.kind, full.disk_bytes), (FaultKind::FullDisk, 32 << 20));
        assert_eq!(full.members, ["node-0"]);
    }

    #[test]
    fn faults_are_displayed_in_the_terms_of_the_file() {
        for (text, expected) in [
            ("kind = 'kill'\nmember = 'node-1'", "kill node-1 at 5s"),
            ("kind = 'pause'\nmember = 'leader'\nfor = '3s'", "pause leader at 5s for 3s"),
            ("kind = 'restart'\nmember = 'all'", "restart all at 5s"),
            (
                "kind = 'partition'\nmember = ['leader', 'node-0']\nfor = '1m'",
                "partition leader, node-0 at 5s for 1m",
            ),
            ("kind = 'slow-origin'\nlatency = '1s'\nfor = '3s'", "slow-origin at 5s for 3s"),
            ("kind = 'origin-errors'\nfor = '3s'", "origin-errors at 5s for 3s"),
            (
                "kind = 'full-disk'\nmember = 'super-2'\nfor = '3s'",
                "full-disk super-2 at 5s for 3s",
            ),
        ] {
            assert_eq!(parse_one(&format!("at = '5s'\n{text}")).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn invalid_faults_are_rejected_with_the_expected_values() {
        for (text, wanted) in [
            ("kind = 'explode'", "expected kill, pause,"),
            ("kind = 'kill'", "kill needs member"),
            ("kind = 'kill'\nmember = 'node-0'\nfor = '3s'", "kill takes no for"),
            ("kind = 'kill'\nmember = 'node-2'", "node-0 to node-1"),
            ("kind = 'kill'\nmember = ['node-0', 'node-1']", "one member"),
            ("kind = 'restart'\nmember = 'origin'", "not part of the cluster"),
            ("kind = 'partition'\nmember = []\nfor = '1s'", "at least one"),
            ("kind = 'slow-origin'\nfor = '1s'", "needs latency"),
            ("kind = 'origin-errors'\nfor = '1s'\nstatus = 200", "400 to 599"),
            ("kind = 'origin-errors'\nfor = '1s'\nshare = 0", "1 to 100"),
            ("kind = 'full-disk'\nfor = '1s'\nmember = 'leader'", "by its name"),
            ("kind = 'full-disk'\nfor = '1s'\nmember = 'node-0'\ndisk = '1KiB'", "8MiB to 4GiB"),
        ] {
            let message = parse_one(&format!("at = '5s'\n{text}")).unwrap_err();
            assert!(message.contains(wanted), "{text}: {message}");
        }
    }
}
