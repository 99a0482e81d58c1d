//! PURE. Combines the statuses of members into that of the cluster, the JSON of `shoal status
//! --json`. Fields are added, never renamed; unreported figures are null.

use schemars::JsonSchema;
use serde::Serialize;
use shoal_base::clock::median_skew_ms;
use shoal_base::events::LogLine;
use shoal_base::health::{ClusterHealth, NO_QUORUM};

use super::health::judge_report;
use super::partitions::{find_newer, find_purge_blockers, is_disconnected};
use super::pins::PinCounts;
use super::regions::{self, ParentStatus, RegionStatus};
use super::sites::{SiteSummary, TrafficCounts, TrafficSummary, offload_percent, summarize_sites};
use super::status::{
    DrainStatus, Figures, Hits, LogDiskStatus, MemberStatus, ModeStatus, SelectionStatus,
    StatusDocument,
};
use super::waits::{Percentiles, Waits};

/// Most events of all members together.
const EVENTS_MAX: usize = 50;

/// Status of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "ClusterStatus")]
pub struct ClusterReport {
    /// Time of the report in Unix milliseconds.
    pub at_ms: u64,
    /// The cluster's id.
    pub cluster_id: String,
    /// The verdict on its health.
    pub health: ClusterHealth,
    /// Name of the Raft leader; null while unknown.
    pub leader: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// The newest position of the index that a super-node has applied.
    pub applied_position: u64,
    /// Mode of the queried member; null if it did not report one.
    pub mode: Option<ModeStatus>,
    /// How the leader chooses voters; null if it does not choose them, or did not answer.
    pub selection: Option<SelectionStatus>,
    /// The nodes because of which purges fail; empty if enough nodes would confirm one. Null if no
    /// super-node with a quorum reports this, which those before release 0.5 do not.
    pub purge_blockers: Option<Vec<String>>,
    /// All members.
    pub members: Vec<MemberReport>,
    /// Sums over all nodes that answered.
    pub totals: Totals,
    /// The sites that have had traffic: those with a problem first, then the most requested.
    pub sites: Vec<SiteSummary>,
    /// The number of pins in each state; null without pins.
    pub pins: Option<PinCounts>,
    /// The clusters that follow the purges of sites.
    pub regions: Vec<RegionStatus>,
    /// The sites that follow the purges of another cluster.
    pub parents: Vec<ParentStatus>,
    /// The newest 50 important log messages of all members that answered, newest first.
    pub events: Vec<MemberEvent>,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "MemberStatus")]
pub struct MemberReport {
    /// The member as the queried one sees it.
    #[serde(flatten)]
    pub seen: MemberStatus,
    /// How suitable it is as a voter, from -70 to 70; null if the leader does not choose voters.
    pub score: Option<f64>,
    /// Whether it answered this request.
    pub reachable: bool,
    /// It answered, but it and the other members do not reach each other, as with a blocked cluster port.
    pub disconnected: bool,
    /// Mode: `pure`, `hybrid` or `super-node`.
    pub mode: Option<String>,
    /// Its figures.
    #[serde(flatten)]
    pub figures: Figures,
    /// Last applied position of the index.
    pub applied_position: Option<u64>,
    /// Drain; null for super-nodes, and without an answer.
    pub drain: Option<DrainStatus>,
    /// How far its clock is ahead of the median of all clocks, in milliseconds; negative if it is
    /// behind, null if unknown.
    pub clock_skew_ms: Option<i64>,
    /// The disk with its Raft log; null for nodes, and without an answer.
    pub log_disk: Option<LogDiskStatus>,
    /// Why clients or members refuse its certificates: at most 8 per listener.
    pub certificate_problems: Vec<String>,
    /// A warning that its member certificate expires soon.
    pub certificate_warning: Option<String>,
    /// True if the node has a session lease, or most nodes have none. If false, it may be cut off, and
    /// revalidates with origins. Null for super-nodes and earlier releases.
    pub knows_all_purges: Option<bool>,
    /// What the node lacked when it refused requests within the last minute: `cpu` or `memory`.
    pub overload_causes: Vec<String>,
}

/// A recent event on a member.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct MemberEvent {
    /// Name of the member.
    pub member: String,
    /// The event.
    #[serde(flatten)]
    pub happened: LogLine,
}

/// Sums over all nodes that answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct Totals {
    /// Answered requests by source.
    pub hits: Hits,
    /// Body bytes on disk.
    pub cached_bytes: u64,
    /// Body bytes received from origins.
    pub origin_bytes: u64,
    /// Body bytes sent to clients.
    pub response_bytes: u64,
    /// Percentage of the bytes sent to clients that did not come from an origin; null before the
    /// first byte.
    pub offload_percent: Option<f64>,
    /// Percentage of all sites' requests that were served without a request to an origin; null
    /// before the first request.
    pub request_offload_percent: Option<f64>,
    /// The traffic of all sites in the last minute.
    pub last_minute: TrafficSummary,
    /// How long clients waited for the response headers, in milliseconds; null before the first
    /// request.
    pub first_byte_ms: Option<Percentiles>,
}

impl ClusterReport {
    /// Combines the view of `first` with all `answers`, at `at_ms`.
    pub fn new(first: &StatusDocument, answers: &[StatusDocument], at_ms: u64) -> Self {
        // The member with the latest term knows the current leader. Nodes learn of a lost majority
        // seconds later than voters.
        let newest = |known: fn(&StatusDocument) -> bool| {
            answers.iter().filter(|answer| known(answer)).max_by_key(|answer| answer.term)
        };
        let is_voter = |answer: &&StatusDocument| {
            answer.members.iter().any(|member| member.voter && member.node_id == answer.node_id)
        };
        let voters = || answers.iter().filter(is_voter);
        let is_lost = voters().next().is_some() && voters().all(|voter| voter.leader.is_none());
        let latest = newest(|answer| answer.leader.is_some()).unwrap_or(first);
        let dated = answers.iter().filter(|answer| answer.time_ms.is_some());
        let median_ms = median_skew_ms(dated.map(|answer| answer.ahead_ms));
        let selection = newest(|answer| answer.selection.is_some());
        let selection = selection.and_then(|answer| answer.selection.clone());
        let supers = answers.iter().filter(|answer| answer.role == "super");
        let applied = supers.map(|answer| answer.applied_position).max();
        let has_quorum = !is_lost && latest.leader.is_some();
        let report = |member: &MemberStatus| {
            let member = find_newer(member, first, latest);
            let answer = answers.iter().find(|answer| answer.node_id == member.node_id);
            let mut rated = selection.iter().flat_map(|selection| &selection.candidates);
            let rated = rated.find(|rated| rated.node_id == member.node_id);
            let dated = answer.filter(|answer| answer.time_ms.is_some());
            MemberReport {
                clock_skew_ms: dated.map(|answer| answer.ahead_ms.saturating_sub(median_ms)),
                disconnected: answer.is_some_and(|it| is_disconnected(member, it, has_quorum)),
                ..MemberReport::new(member, answer, rated.map(|rated| rated.score))
            }
        };
        let mut members: Vec<_> = first.members.iter().map(report).collect();
        members.sort_by(|left, right| {
            let left = &left.seen;
            let right = &right.seen;
            let by_role = right.role.cmp(&left.role);
            by_role.then_with(|| name_order(&left.name).cmp(&name_order(&right.name)))
        });
        let sites =
            summarize_sites(answers.iter().map(|answer| (answer.name.as_str(), &answer.sites)));
        let figures = answers.iter().filter_map(|answer| answer.figures.as_ref());
        let report = Self {
            at_ms,
            health: ClusterHealth::default(),
            cluster_id: first.cluster_id.clone(),
            leader: if is_lost { None } else { latest.leader.clone() },
            term: latest.term,
            applied_position: applied.unwrap_or(first.applied_position),
            mode: first.mode.clone(),
            selection,
            purge_blockers: find_purge_blockers(answers),
            members,
            totals: Totals::from_figures(figures).with_sites(&sites),
            sites,
            pins: answers.iter().filter(|it| it.leader.is_some()).find_map(|it| it.pins),
            regions: regions::merge(answers.iter().flat_map(|it| &it.regions), |it| {
                (&it.site, &it.name)
            }),
            parents: regions::merge(answers.iter().flat_map(|it| &it.parents), |it| &it.site),
            events: merge_events(answers),
        };
        Self { health: judge_report(&report), ..report }
    }

    /// Describes the missing quorum with its remedy, if there is no quorum.
    pub fn missing_quorum(&self) -> Option<String> {
        self.health.find(NO_QUORUM).map(ToString::to_string)
    }
}

/// The newest events, newest first.
fn merge_events(answers: &[StatusDocument]) -> Vec<MemberEvent> {
    let all = answers.iter().flat_map(|StatusDocument { name, events, .. }| {
        let event = |line: &LogLine| MemberEvent { member: name.clone(), happened: line.clone() };
        events.iter().map(event)
    });
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|event| std::cmp::Reverse(event.happened.at_ms));
    all.truncate(EVENTS_MAX);
    all
}

/// Sorts names with numbers naturally: node-2 before node-10.
fn name_order(name: &str) -> (&str, u64, &str) {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem, name[stem.len()..].parse().unwrap_or(0), name)
}

impl MemberReport {
    fn new(seen: &MemberStatus, answer: Option<&StatusDocument>, score: Option<f64>) -> Self {
        Self {
            seen: seen.clone(),
            score,
            reachable: answer.is_some(),
            disconnected: false,
            mode: answer.and_then(|answer| Some(answer.mode.as_ref()?.name.clone())),
            figures: answer.and_then(|answer| answer.figures.clone()).unwrap_or_default(),
            applied_position: answer.map(|answer| answer.applied_position),
            drain: answer.and_then(|answer| answer.drain.clone()),
            clock_skew_ms: None,
            log_disk: answer.and_then(|answer| answer.log_disk.clone()),
            certificate_warning: answer.and_then(|answer| answer.certificate_warning.clone()),
            overload_causes: answer.map(|it| it.overload_causes.clone()).unwrap_or_default(),
            knows_all_purges: answer.and_then(|answer| answer.knows_all_purges),
            certificate_problems: answer
                .map(|it| it.certificate_problems.clone())
                .unwrap_or_default(),
        }
    }

    /// Its state as one word, for tables.
    pub fn state_label(&self) -> &'static str {
        match (self.seen.state == "up", self.reachable) {
            _ if self.disconnected => "disconnected",
            (true, true) if self.seen.draining => "draining",
            (true, true) => "up",
            (true, false) => "silent",
            (false, true) => "joining",
            (false, false) => "down",
        }
    }

    /// Its role in the tier as one word, for tables.
    pub fn tier_label(&self, report: &ClusterReport) -> &'static str {
        match &self.seen {
            seen if report.leader.as_ref() == Some(&seen.name) => "leader",
            seen if seen.voter => "voter",
            seen if seen.role == "super" => "learner",
            seen if seen.auto => "standby",
            _ => "-",
        }
    }
}

impl Totals {
    fn with_sites(self, sites: &[SiteSummary]) -> Self {
        let sum = |period: fn(&SiteSummary) -> TrafficCounts| {
            TrafficSummary::from_sites(sites.iter().map(period))
        };
        Self {
            request_offload_percent: sum(|site| site.total.counts).request_offload_percent,
            last_minute: sum(|site| site.last_minute.counts),
            ..self
        }
    }

    fn from_figures<'a>(figures: impl Iterator<Item = &'a Figures>) -> Self {
        let mut totals = Self::default();
        let mut waits = Waits::default();
        let mut own_bytes = 0;
        for of in figures {
            own_bytes += of.own_response_bytes.unwrap_or_default();
            totals.hits = totals.hits.plus(of.hits.unwrap_or_default());
            totals.cached_bytes += of.cached_bytes.unwrap_or_default();
            totals.origin_bytes += of.origin_bytes.unwrap_or_default();
            totals.response_bytes += of.response_bytes.unwrap_or_default();
            waits = waits.plus(of.first_byte.as_ref().unwrap_or(&Waits::default()));
        }
        totals.first_byte_ms = waits.percentiles();
        // Without hits and origin bytes, clients have received only Shoal's own error pages.
        let Hits { memory, disk, peer, .. } = totals.hits;
        if totals.origin_bytes > 0 || memory + disk + peer > 0 {
            let content_bytes = totals.response_bytes.saturating_sub(own_bytes);
            totals.offload_percent = offload_percent(content_bytes, totals.origin_bytes);
        }
        totals
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::admin::sites::{OriginCondition, SiteFigures};

    fn member(name: &str, role: &str, voter: bool) -> MemberStatus {
        MemberStatus {
            name: name.into(),
            node_id: format!("id-of-{name}"),
            role: role.into(),
            state: "up".into(),
            voter,
            cluster_address: "127.0.0.1:1".into(),
            edge_address: if role == "node" { "127.0.0.1:2".into() } else { String::new() },
            admin_address: "127.0.0.1:3".into(),
            version: "0.1.0".into(),
            ..MemberStatus::default()
        }
    }

    fn answer(name: &str, role: &str, term: u64, leader: Option<&str>) -> StatusDocument {
        let figures = Figures {
            cached_bytes: Some(3 << 20),
            cached_objects: Some(7),
            budget_bytes: Some(1 << 30),
            objects_max: Some(4096),
            hits: Some(Hits { memory: 5, disk: 4, peer: 3, origin: 2, pass: 1 }),
            own_responses: None,
            response_bytes: Some(1000),
            own_response_bytes: None,
            origin_bytes: Some(125),
            peer_bytes_in: Some(11),
            peer_bytes_out: Some(12),
            server_errors: Some(0),
            origin_errors: Some(0),
            stale_responses: Some(0),
            first_byte: Some(Waits { below_ms: vec![0.5, 10.0], counts: vec![10, 5, 0] }),
        };
        StatusDocument {
            cluster_id: "c".into(),
            name: name.into(),
            node_id: format!("id-of-{name}"),
            role: role.into(),
            leader: leader.map(Into::into),
            term,
            applied_position: 40 + term,
            members: vec![
                member("node-10", "node", false),
                member("super-0", "super", true),
                member("node-2", "node", false),
                member("super-1", "super", false),
            ],
            figures: (role == "node").then_some(figures),
            mode: Some(ModeStatus {
                name: "super-node".into(),
                since_ms: 1_700_000_000_000,
                why: "3 voters keep the index".into(),
            }),
            ..StatusDocument::default()
        }
    }

    /// Two nodes, one of them silent, and two super-nodes, one of them behind. The origin of the
    /// only site is failing.
    pub(crate) fn sample() -> ClusterReport {
        let mut first = answer("node-2", "node", 1, Some("super-0"));
        let total = TrafficCounts {
            requests: 15,
            server_errors: 1,
            refusals: 0,
            own_redirects: 0,
            stale_responses: 2,
            content_bytes: 1000,
            origin_requests: 6,
            origin_errors: 3,
            origin_successes: 3,
            origin_bytes: 125,
        };
        let last_minute = TrafficCounts { requests: 12, origin_bytes: 0, ..total };
        let origin_state = OriginCondition::Failing;
        let shop = SiteFigures { origin_state, total, last_minute, ..SiteFigures::default() };
        first.sites.insert("shop".into(), shop);
        let answers = [
            first.clone(),
            answer("super-0", "super", 1, Some("super-0")),
            answer("super-1", "super", 2, Some("super-1")),
        ];
        ClusterReport::new(&first, &answers, 5)
    }

    #[test]
    fn members_are_sorted_by_role_then_natural_name_order() {
        let names: Vec<_> = sample().members.into_iter().map(|member| member.seen.name).collect();
        assert_eq!(names, ["super-0", "super-1", "node-2", "node-10"]);
    }

    #[test]
    fn leader_is_taken_from_the_latest_term() {
        let report = sample();
        assert_eq!((report.leader.as_deref(), report.term), (Some("super-1"), 2));
        assert_eq!(report.applied_position, 42);
    }

    #[test]
    fn no_leader_is_reported_when_no_voter_knows_one() {
        let first = answer("node-2", "node", 1, Some("super-0"));
        let report =
            ClusterReport::new(&first, &[first.clone(), answer("super-0", "super", 1, None)], 5);
        assert_eq!(report.leader, None);
        assert!(report.missing_quorum().unwrap().contains("answer, but have no leader"));
        let first = answer("node-2", "node", 1, None);
        let missing = ClusterReport::new(&first, std::slice::from_ref(&first), 5).missing_quorum();
        assert!(
            missing.unwrap().contains("0 of 1 voters answer, and changes need 1; start super-0")
        );
    }

    #[test]
    fn clock_skew_is_relative_to_the_median() {
        let dated = |name, ahead_ms| StatusDocument {
            time_ms: Some(1),
            ahead_ms,
            ..answer(name, "node", 1, None)
        };
        let all = [dated("super-0", 900), dated("super-1", 900), dated("node-2", 60_900)];
        let members = ClusterReport::new(&all[0], &all, 5).members;
        let skews: Vec<_> = members.iter().map(|member| member.clock_skew_ms).collect();
        assert_eq!(skews, [Some(0), Some(0), Some(60_000), None]);
    }

    #[test]
    fn unreported_figures_are_null() {
        let json = serde_json::to_value(sample()).unwrap();
        let by_name = |name: &str| {
            let members = json["members"].as_array().unwrap();
            members.iter().find(|member| member["name"] == name).unwrap().clone()
        };
        assert_eq!(by_name("node-2")["cached_bytes"], 3 << 20);
        assert_eq!(by_name("node-2")["hits"]["peer"], 3);
        assert_eq!(by_name("node-10")["reachable"], false);
        assert!(
            by_name("node-10")["cached_bytes"].is_null() && by_name("node-10")["hits"].is_null()
        );
        assert_eq!(by_name("super-0")["reachable"], true);
        assert!(by_name("super-0")["cached_bytes"].is_null());
        assert_eq!(by_name("super-0")["applied_position"], 41);
        assert_eq!(json["totals"]["offload_percent"], 87.5);
        assert!((json["totals"]["first_byte_ms"]["p50"].as_f64().unwrap() - 0.375).abs() < 1e-9);
        assert_eq!(by_name("node-2")["first_byte"]["counts"][1], 5);
        assert_eq!(json["mode"]["name"], "super-node");
        assert_eq!(by_name("super-0")["mode"], "super-node");
        assert!(by_name("node-10")["mode"].is_null());
        assert_eq!(json["totals"]["hits"]["memory"], 5);
    }

    #[test]
    fn events_are_merged_newest_first() {
        let at = |at_ms: u64| LogLine { at_ms, text: at_ms.to_string(), ..LogLine::default() };
        let first = StatusDocument { events: vec![at(1), at(4)], ..answer("a", "node", 1, None) };
        let other = StatusDocument { events: vec![at(2), at(3)], ..answer("b", "node", 1, None) };
        let report = ClusterReport::new(&first, &[first.clone(), other], 5);
        let order: Vec<_> = report
            .events
            .iter()
            .map(|event| (event.member.as_str(), event.happened.at_ms))
            .collect();
        assert_eq!(order, [("a", 4), ("b", 3), ("b", 2), ("a", 1)]);
    }

    #[test]
    fn offload_is_undefined_without_response_bytes() {
        assert_eq!(offload_percent(0, 0), None);
        assert_eq!(offload_percent(300, 100), Some(66.67));
        assert_eq!(offload_percent(100, 150), Some(0.0));
    }

    #[test]
    fn error_pages_alone_are_no_offload() {
        let offload = |hits: Hits| {
            let figures =
                Figures { hits: Some(hits), response_bytes: Some(90), ..Figures::default() };
            Totals::from_figures(std::iter::once(&figures)).offload_percent
        };
        assert_eq!(offload(Hits { pass: 1, ..Hits::default() }), None);
        assert_eq!(offload(Hits { disk: 1, ..Hits::default() }), Some(100.0));
    }

    #[test]
    fn error_pages_do_not_raise_the_offload_of_bytes() {
        let mut figures = answer("a", "node", 1, None).figures.unwrap();
        figures.own_response_bytes = Some(750);
        assert_eq!(Totals::from_figures(std::iter::once(&figures)).offload_percent, Some(50.0));
    }
}
