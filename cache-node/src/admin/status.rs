//! The document behind `/status`: one member's view of the cluster and its own figures. This is a
//! public format: fields are added, never renamed.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_base::events::LogLine;
use shoal_base::membership::mode::ReportedMode;
use shoal_base::membership::{ClusterView, Member};
use shoal_base::metrics::{PerSource, ResponseSource};
use shoal_tier::supernode::raft::DiskHealth;

use super::pins::PinCounts;
use super::regions::{ParentStatus, RegionStatus};
use super::sites::SiteFigures;
use super::waits::Waits;

/// What a member knows of the cluster and of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StatusDocument {
    /// The cluster.
    pub cluster_id: String,
    /// The member's name.
    pub name: String,
    /// Its id, hexadecimal.
    pub node_id: String,
    /// `super` or `node`.
    pub role: String,
    /// Its version.
    pub version: String,
    /// The name of the tier's leader, where known.
    pub leader: Option<String>,
    /// The leader's term.
    pub term: u64,
    /// The position of the index that the view reflects.
    pub epoch: u64,
    /// The last position of the index that the member has applied; a node's newest fence.
    pub applied_position: u64,
    /// The mode that the member is in; `None` until it has looked for the tier.
    #[serde(default)]
    pub mode: Option<ModeStatus>,
    /// The members, as in the view.
    pub members: Vec<MemberStatus>,
    /// Nodes that are down and no longer in `members`, but that purges still wait for. Only super-nodes
    /// report them.
    #[serde(default)]
    pub forgotten_nodes: Vec<String>,
    /// The nodes because of which purges fail; empty if a purge would succeed. `None` from nodes, from
    /// super-nodes without a quorum, and from releases before 0.5.
    #[serde(default)]
    pub purge_blockers: Option<Vec<String>>,
    /// How voters are chosen; only from a leader that chooses them.
    #[serde(default)]
    pub selection: Option<SelectionStatus>,
    /// Figures of the cache; `None` for super-nodes.
    pub figures: Option<Figures>,
    /// The sites that have had traffic, by their names in metrics; empty from earlier versions.
    #[serde(default)]
    pub sites: BTreeMap<String, SiteFigures>,
    /// Progress of the drain; `None` for super-nodes.
    #[serde(default)]
    pub drain: Option<DrainStatus>,
    /// The cluster's pins; `None` for super-nodes, and without pins.
    #[serde(default)]
    pub pins: Option<PinCounts>,
    /// The regions of the sites for which this node reports them.
    #[serde(default)]
    pub regions: Vec<RegionStatus>,
    /// The parents that this node follows for its cluster.
    #[serde(default)]
    pub parents: Vec<ParentStatus>,
    /// The disk with the Raft log; `None` if no super-node runs in this process.
    #[serde(default)]
    pub log_disk: Option<LogDiskStatus>,
    /// Why clients or members refuse its certificates: at most 8 per listener.
    #[serde(default)]
    pub certificate_problems: Vec<String>,
    /// A warning that its member certificate expires soon.
    #[serde(default)]
    pub certificate_warning: Option<String>,
    /// True if the node has a session lease, or most nodes have none. If false, it may be cut off, and
    /// revalidates with origins. Null for super-nodes and earlier releases.
    #[serde(default)]
    pub knows_all_purges: Option<bool>,
    /// What the node lacked when it refused requests within the last minute: `cpu` or `memory`.
    #[serde(default)]
    pub overload_causes: Vec<String>,
    /// Recent events in its process, oldest first.
    #[serde(default)]
    pub events: Vec<LogLine>,
    /// Its system's clock in Unix milliseconds; `None` from earlier versions.
    #[serde(default)]
    pub time_ms: Option<u64>,
    /// How far that clock is ahead of the clock of the process that fetched this document, in
    /// milliseconds.
    #[serde(skip)]
    pub ahead_ms: i64,
}

/// A disk is reported as slow if a sync takes at least this many milliseconds.
const SLOW_SYNC_MS: u64 = 200;

/// The disk with a super-node's Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogDiskStatus {
    /// How long an `fsync` takes, or has been running, in milliseconds.
    pub sync_ms: u64,
    /// An `fsync` has not returned for 4 s. The super-node neither leads nor votes.
    pub hung: bool,
    /// What is wrong with the disk; null if it is fast.
    pub problem: Option<String>,
}

impl From<DiskHealth> for LogDiskStatus {
    fn from(DiskHealth { sync_ms, is_hung }: DiskHealth) -> Self {
        let problem = if is_hung {
            Some(format!("hung disk: fsync has not returned for {} s", sync_ms / 1_000))
        } else {
            (sync_ms >= SLOW_SYNC_MS).then(|| format!("slow disk: fsync takes {sync_ms} ms"))
        };
        Self { sync_ms, hung: is_hung, problem }
    }
}

/// A member's mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModeStatus {
    /// `pure`, `hybrid` or `super-node`.
    pub name: String,
    /// Unix milliseconds of the last change of mode.
    pub since_ms: u64,
    /// Why the member is in this mode.
    pub why: String,
}

impl ModeStatus {
    /// Replaces the reason if the tier refuses this node; `refusal` is empty if it does not.
    #[must_use]
    pub fn with_refusal(mut self, refusal: &str) -> Self {
        if !refusal.is_empty() {
            self.why = format!("the tier refuses this node: {refusal}");
        }
        self
    }
}

impl From<&ReportedMode> for ModeStatus {
    fn from(shown: &ReportedMode) -> Self {
        let ReportedMode { mode, since_ms, why } = shown;
        Self { name: mode.name().to_owned(), since_ms: *since_ms, why: why.clone() }
    }
}

/// How the leader of the tier chooses voters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SelectionStatus {
    /// Wanted number of voters.
    pub wanted: usize,
    /// Current number of voters.
    pub voters: usize,
    /// The change in progress, or why there is none.
    pub state: String,
    /// The last change by this leader.
    pub last_change: Option<SelectionChange>,
    /// The candidates, best first.
    pub candidates: Vec<CandidateStatus>,
}

/// A change of the tier's voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SelectionChange {
    /// `promote`, `replace` or `demote`.
    pub kind: String,
    /// Name of the new voter.
    pub promoted: Option<String>,
    /// Name of the former voter.
    pub demoted: Option<String>,
    /// Reason.
    pub reason: String,
    /// Time in Unix milliseconds.
    pub at_ms: u64,
}

/// A candidate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CandidateStatus {
    /// Name.
    pub name: String,
    /// Id, hexadecimal.
    pub node_id: String,
    /// `voter` or `standby`.
    pub standing: String,
    /// Suitability from -70 to 70 points.
    pub score: f64,
}

/// A member as another one sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    /// Name.
    pub name: String,
    /// Id, hexadecimal.
    pub node_id: String,
    /// `super` or `node`.
    pub role: String,
    /// `up` or `down`. In the status of a cluster, this is the super-nodes' view if they have a quorum.
    pub state: String,
    /// Whether it is a voter of the tier.
    pub voter: bool,
    /// Whether the tier chooses its role, instead of its configuration.
    #[serde(default)]
    pub auto: bool,
    /// Whether it drains.
    #[serde(default)]
    pub draining: bool,
    /// `host:port` of the cluster listener.
    pub cluster_address: String,
    /// `host:port` of the edge; empty if there is none.
    pub edge_address: String,
    /// `host:port` of the admin listener.
    pub admin_address: String,
    /// Failure zone; empty if unknown.
    pub zone: String,
    /// Version.
    pub version: String,
}

/// A node's figures since its start; the first four are current values. All are null in the report of a
/// cluster if the member has none, or did not answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Figures {
    /// Body bytes on disk.
    pub cached_bytes: Option<u64>,
    /// Number of complete objects.
    pub cached_objects: Option<u64>,
    /// Size limit of the store in bytes.
    pub budget_bytes: Option<u64>,
    /// Most objects that the store holds.
    pub objects_max: Option<u64>,
    /// Answered requests by source.
    pub hits: Option<Hits>,
    /// Responses that the node generated for its current sites, which `hits` omits: refusals, errors,
    /// redirects and 304s.
    pub own_responses: Option<u64>,
    /// Body bytes sent to clients.
    pub response_bytes: Option<u64>,
    /// The part of `response_bytes` that the node generated, such as error pages.
    pub own_response_bytes: Option<u64>,
    /// Body bytes received from origins.
    pub origin_bytes: Option<u64>,
    /// Chunk bytes received from peers.
    pub peer_bytes_in: Option<u64>,
    /// Chunk bytes sent to peers.
    pub peer_bytes_out: Option<u64>,
    /// Responses to clients with a status of 500 or more.
    pub server_errors: Option<u64>,
    /// Requests to origins that failed, or got 429 or a status of 500 or more.
    pub origin_errors: Option<u64>,
    /// Stale responses sent to clients.
    pub stale_responses: Option<u64>,
    /// How long clients waited for the response headers.
    pub first_byte: Option<Waits>,
}

/// Progress of a node's drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrainStatus {
    /// `serving`, `draining`, or `drained`: another node that stays has every object.
    pub state: String,
    /// Objects still to be checked or handed off.
    pub objects_left: u64,
    /// Objects handed off since the drain began because this node had the only copy.
    pub handed_off: u64,
    /// Their body bytes.
    pub handed_off_bytes: u64,
    /// No progress for 60 s, or no super-node knows of the drain yet after that time.
    pub stalled: bool,
    /// What the drain waits for.
    pub why: String,
}

impl DrainStatus {
    /// A status with all counters at zero.
    pub(crate) fn new(state: &str, why: &str) -> Self {
        Self { state: state.to_owned(), why: why.to_owned(), ..Self::default() }
    }

    /// Not draining.
    pub(crate) fn serving() -> Self {
        Self::new("serving", "this node is not draining")
    }
}

/// Answered requests by source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Hits {
    /// From memory.
    pub memory: u64,
    /// From disk.
    pub disk: u64,
    /// From a peer.
    pub peer: u64,
    /// From the origin, cacheable.
    pub origin: u64,
    /// From the origin, forwarded.
    pub pass: u64,
}

impl Hits {
    /// The current counters.
    pub fn from_counters(requests: &PerSource) -> Self {
        let of = |tier| requests.get(tier).get();
        Self {
            memory: of(ResponseSource::Memory),
            disk: of(ResponseSource::Disk),
            peer: of(ResponseSource::Peer),
            origin: of(ResponseSource::Origin),
            pass: of(ResponseSource::Pass),
        }
    }

    /// All requests.
    pub fn sum(self) -> u64 {
        self.memory + self.disk + self.peer + self.origin + self.pass
    }

    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            memory: self.memory + other.memory,
            disk: self.disk + other.disk,
            peer: self.peer + other.peer,
            origin: self.origin + other.origin,
            pass: self.pass + other.pass,
        }
    }
}

impl From<&Member> for MemberStatus {
    fn from(member: &Member) -> Self {
        Self {
            name: member.name.clone(),
            node_id: member.id.to_string(),
            role: member.role.name().to_owned(),
            state: if member.up { "up" } else { "down" }.to_owned(),
            voter: member.voter,
            auto: member.auto,
            draining: member.draining,
            cluster_address: member.cluster_address.clone(),
            edge_address: member.edge_address.clone(),
            admin_address: member.admin_address.clone(),
            zone: member.zone.clone(),
            version: member.version.clone(),
        }
    }
}

impl StatusDocument {
    /// Fills in epoch, term, leader and members from the view. The leader is set only if the member
    /// can reach a majority (`is_in_touch`), since the view only has the last known leader.
    #[must_use]
    pub fn with_view(mut self, view: &ClusterView, is_in_touch: bool) -> Self {
        self.epoch = view.epoch;
        self.term = view.term;
        let leader = if is_in_touch { view.leader } else { None };
        let leader = leader.and_then(|id| view.member(id));
        self.leader = leader.map(|member| member.name.clone());
        self.members = view.members.iter().map(MemberStatus::from).collect();
        self
    }
}
