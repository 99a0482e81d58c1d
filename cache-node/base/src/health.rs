//! PURE. The verdict on a cluster's health. `shoal status`, `shoal top`, the status page and the
//! operator collect facts and show these findings, so that they cannot disagree about a rule.
//!
//! The types are part of `shoal status --json`: fields and codes are added, never renamed.

use std::cmp::Reverse;
use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;

/// The code of the finding that the super-nodes cannot commit anything.
pub const NO_QUORUM: &str = "no_quorum";
/// The code of the finding that too few nodes can confirm a purge, also if they run.
pub const MOST_NODES_DOWN: &str = "most_nodes_down";
/// Most names in a sentence; further ones are counted.
const NAMES_MAX: usize = 4;
const RECONNECT_REMEDY: &str =
    "open the cluster port between all members, and check their certificates and logs";

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HealthLevel {
    /// Nothing was found.
    #[default]
    Ok,
    /// A planned change is in progress.
    Info,
    /// Needs attention today.
    Warning,
    /// Needs attention now.
    Critical,
}

/// Something that an administrator should know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct HealthFinding {
    /// How urgent it is.
    pub level: HealthLevel,
    /// A fixed code for programs, such as `no_quorum`.
    pub code: &'static str,
    /// What was found.
    pub message: String,
    /// What to do; empty if nothing is needed, or if the message includes it.
    pub remedy: String,
}

impl HealthFinding {
    /// Creates a finding without a remedy.
    pub fn new(level: HealthLevel, code: &'static str, message: impl Into<String>) -> Self {
        Self { level, code, message: message.into(), remedy: String::new() }
    }

    /// Creates the finding that the members `names` are in `state`; `None` without names.
    pub fn for_members(
        level: HealthLevel,
        code: &'static str,
        names: &[&str],
        state: &str,
    ) -> Option<Self> {
        let verb = if names.len() == 1 { "is" } else { "are" };
        (!names.is_empty())
            .then(|| Self::new(level, code, format!("{} {verb} {state}", format_names(names))))
    }

    /// Adds what to do.
    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }
}

impl fmt::Display for HealthFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.remedy.is_empty() { "" } else { "; " };
        write!(f, "{}{separator}{}", self.message, self.remedy)
    }
}

/// The verdict on a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ClusterHealth {
    /// The level of the most urgent finding.
    pub level: HealthLevel,
    /// The message of that finding, or that all members are up.
    pub summary: String,
    /// All findings, the most urgent first.
    pub findings: Vec<HealthFinding>,
}

/// What an observer knows about a member.
#[derive(Clone, Copy, Debug, Default)]
pub struct ObservedMember<'a> {
    /// Its name.
    pub name: &'a str,
    /// It is a voter of the tier.
    pub is_voter: bool,
    /// The tier lists it as up.
    pub is_up: bool,
    /// It drains. If it is down, it has left or was declared lost.
    pub is_draining: bool,
    /// It answers the observer.
    pub answers: bool,
    /// It answers the observer, but it and the other members do not reach each other.
    pub is_disconnected: bool,
}

/// Why a node confirms no purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeObstacle {
    /// It is down, and nothing shows that it runs.
    Gone,
    /// It runs, but has no session.
    Disconnected,
    /// It has a session, but does not confirm.
    Stalled,
}

impl ClusterHealth {
    /// Judges the quorum and the members. `further` has the findings about other subjects.
    pub fn judge(
        has_leader: bool,
        members: &[ObservedMember<'_>],
        further: Vec<HealthFinding>,
    ) -> Self {
        let blocked = judge_quorum(has_leader, members);
        let mut findings: Vec<_> =
            blocked.into_iter().chain(judge_states(members)).chain(further).collect();
        findings.sort_by_key(|finding| Reverse(finding.level));
        let (level, summary) = match (findings.first(), members.len()) {
            (Some(worst), _) => (worst.level, worst.message.clone()),
            (None, 1) => (HealthLevel::Ok, "the only member is up".to_owned()),
            (None, count) => (HealthLevel::Ok, format!("all {count} members are up")),
        };
        Self { level, summary, findings }
    }

    /// The most urgent finding with this code.
    pub fn find(&self, code: &str) -> Option<&HealthFinding> {
        self.findings.iter().find(|finding| finding.code == code)
    }
}

/// Joins the first names, and counts the others.
pub fn format_names(names: &[&str]) -> String {
    match names.split_at(names.len().min(NAMES_MAX)) {
        (all, []) => all.join(", "),
        (first, rest) => format!("{} and {} more", first.join(", "), rest.len()),
    }
}

fn select_names<'a>(
    members: &[ObservedMember<'a>],
    is_selected: fn(&ObservedMember<'a>) -> bool,
) -> Vec<&'a str> {
    members.iter().filter(|member| is_selected(member)).map(|member| member.name).collect()
}

fn judge_quorum(has_leader: bool, members: &[ObservedMember<'_>]) -> Option<HealthFinding> {
    let count = select_names(members, |it| it.is_voter).len();
    let needed = count / 2 + 1;
    // A voter that only the observer cannot reach still votes.
    let alive = select_names(members, |it| it.is_voter && (it.is_up || it.answers)).len();
    if has_leader && alive >= needed {
        return None;
    }
    let silent = select_names(members, |it| it.is_voter && !it.answers);
    let answering = count - silent.len();
    let report = |why: &str| {
        HealthFinding::new(HealthLevel::Critical, NO_QUORUM, format!("no quorum: {why}"))
    };
    Some(if count == 0 {
        report("no super-node is known yet").with_remedy("start one, or check cluster.super_nodes")
    } else if answering < needed {
        let silent = silent.join(", ");
        report(&format!("{answering} of {count} voters answer, and changes need {needed}"))
            .with_remedy(format!("start {silent}, or use `shoal recover` if their disks are lost"))
    } else {
        report(&format!("{answering} of {count} voters answer, but have no leader"))
            .with_remedy("check their cluster port, certificates and disks")
    })
}

/// Describes the nodes because of which purges fail, according to a super-node; `None` if there are none.
/// Only nodes that are gone may be declared lost: the others would serve what is purged without them.
pub fn describe_failing_purges(blockers: &[(&str, PurgeObstacle)]) -> Option<HealthFinding> {
    let mut causes = Vec::new();
    let mut remedies = Vec::new();
    for obstacle in [PurgeObstacle::Disconnected, PurgeObstacle::Stalled, PurgeObstacle::Gone] {
        let affected = blockers.iter().filter(|(_, it)| *it == obstacle);
        let names: Vec<_> = affected.map(|(name, _)| *name).collect();
        let shown = format_names(&names);
        let (state, remedy) = match obstacle {
            PurgeObstacle::Disconnected => {
                ("running, but disconnected", RECONNECT_REMEDY.to_owned())
            }
            PurgeObstacle::Stalled => {
                ("up, but not confirming them", format!("check the disk of {shown}"))
            }
            PurgeObstacle::Gone => {
                let command = format!("shoal node lost {}", names.join(" "));
                ("down", format!("start {shown}, or run `{command}` if gone for good"))
            }
        };
        if !names.is_empty() {
            causes.push(format!("{shown} {} {state}", if names.len() == 1 { "is" } else { "are" }));
            remedies.push(remedy);
        }
    }
    (!blockers.is_empty()).then(|| {
        let message = format!("purges fail: {}", causes.join(", and "));
        HealthFinding::new(HealthLevel::Critical, MOST_NODES_DOWN, message)
            .with_remedy(remedies.join("; "))
    })
}

fn judge_states(members: &[ObservedMember<'_>]) -> Vec<HealthFinding> {
    let down = select_names(members, |it| !it.is_up && !it.answers && !it.is_draining);
    let left = select_names(members, |it| !it.is_up && !it.answers && it.is_draining);
    let silent = select_names(members, |it| it.is_up && !it.answers);
    let draining = select_names(members, |it| it.is_up && it.answers && it.is_draining);
    let disconnected = select_names(members, |it| it.is_disconnected);
    let joining = select_names(members, |it| !it.is_up && it.answers && !it.is_disconnected);
    let warn = |state: &'static str, names: &[&str], remedy: &str| {
        let finding = HealthFinding::for_members(HealthLevel::Warning, state, names, state)?;
        Some(finding.with_remedy(remedy))
    };
    let state = "running, but disconnected from the cluster";
    let disconnected =
        HealthFinding::for_members(HealthLevel::Warning, "disconnected", &disconnected, state);
    let findings = [
        disconnected.map(|it| it.with_remedy(RECONNECT_REMEDY)),
        warn("down", &down, "check the process and its log"),
        warn("silent", &silent, "check the process, and the route to the admin listener"),
        HealthFinding::for_members(HealthLevel::Info, "draining", &draining, "draining"),
        HealthFinding::for_members(HealthLevel::Info, "joining", &joining, "joining"),
        HealthFinding::for_members(HealthLevel::Info, "left", &left, "stopped or declared lost"),
    ];
    findings.into_iter().flatten().collect()
}
