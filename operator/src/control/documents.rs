//! The parts of members' control API that the operator reads. Unknown fields are ignored: later
//! versions of members send more.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// `GET /v1/members`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MembersResponse {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The identifier of the current membership.
    pub membership: String,
    /// A change of the voters is not complete.
    pub joint: bool,
    /// Super-nodes and nodes.
    pub members: Vec<TierMember>,
    /// Ids that may never join again.
    pub removed: Vec<String>,
}

/// A member in [`MembersResponse`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct TierMember {
    /// Its name.
    pub name: String,
    /// Its id.
    pub node_id: String,
    /// `voter`, `learner` or `node`.
    pub role: String,
    /// `up` or `down`.
    pub state: String,
    /// It is the leader.
    pub leader: bool,
    /// Log entries that it lacks.
    pub lag: Option<u64>,
}

/// `GET /status`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StatusResponse {
    /// The members.
    pub members: Vec<MemberVersion>,
    /// Nodes that are down and no longer in `members`, but that purges still wait for.
    pub forgotten_nodes: Vec<String>,
    /// The nodes because of which purges fail. Super-nodes report them from release 0.5 on.
    pub purge_blockers: Option<Vec<String>>,
    /// The number of pins by state. Only nodes report it.
    pub pins: Option<BTreeMap<String, u64>>,
}

/// A member in [`StatusResponse`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MemberVersion {
    /// Its name.
    pub name: String,
    /// `up` or `down`. The tier keeps listing a member for a while after it has left.
    pub state: String,
    /// Its version.
    pub version: String,
    /// `node` or `super`.
    pub role: String,
    /// It has begun a drain, or was declared lost.
    pub draining: bool,
}

/// `GET /cluster`, for which a member queries all others.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ClusterReportResponse {
    /// The findings about the cluster, and the first about sites. Reported from release 0.5 on.
    pub health: Option<ReportedFindings>,
    /// The sites that have had traffic.
    pub sites: Vec<ReportedFindings>,
}

/// The findings about one subject.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReportedFindings {
    /// The site's name, followed by `/` and a registry if the findings concern only that.
    pub name: String,
    /// The most urgent first.
    pub findings: Vec<ReportedFinding>,
}

/// A finding in [`ReportedFindings`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReportedFinding {
    /// `info`, `warning` or `critical`.
    pub level: String,
    /// Its fixed code.
    pub code: String,
    /// What was found, with figures.
    pub message: String,
    /// What to do.
    pub remedy: String,
    /// For a site, the name of the most frequent cause.
    pub cause: String,
    /// The headers, cookies and proxies behind that cause.
    pub names: Vec<String>,
}

/// `GET /v1/may-stop`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MayStop {
    /// All gates are open.
    pub safe: bool,
    /// The gates.
    pub gates: Vec<StopGate>,
}

/// A gate in [`MayStop`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StopGate {
    /// Its name.
    pub name: String,
    /// It allows a stop.
    pub open: bool,
    /// Why it is open or closed.
    pub why: String,
}

/// `PUT /v1/sites/NAME`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PutSiteResponse {
    /// Its revision, a position in the index.
    pub revision: String,
    /// Nodes that serve this revision.
    pub applied_on: usize,
    /// Nodes that do not serve it yet.
    pub waiting_for: Vec<String>,
}

/// `GET /v1/sites/NAME`, with the settings of its preset.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StoredSite {
    /// Its name in the cluster.
    pub name: String,
    /// The hosts that it serves.
    pub hosts: Vec<String>,
    /// The registries that it mirrors.
    pub registries: Vec<String>,
    /// Its path rules.
    pub path: Vec<Value>,
}

/// `GET /v1/sites`.
#[derive(Debug, Deserialize)]
pub struct StoredSites {
    /// All sites, including those that were made by hand.
    pub sites: Vec<StoredSite>,
}

/// `POST /v1/purge`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PurgeResponseBody {
    /// The result of each purge.
    pub purges: Vec<PurgeItemResult>,
    /// How many failed.
    pub failed: u64,
}

/// The result of a purge.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PurgeItemResult {
    /// The fence's position in the index.
    pub position: Option<u64>,
    /// Nodes that have applied the purge.
    pub nodes_acknowledged: Option<u64>,
    /// Entries of a sitemap that were left out.
    pub invalid: u64,
    /// The site's regions that have confirmed the purge.
    pub regions_confirmed: Vec<String>,
    /// The site has a parent, which keeps its copies.
    pub only_this_region: bool,
    /// Why it failed.
    pub error: Option<Value>,
}

/// `POST /v1/prefetch` and `GET /v1/prefetch/ID`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PrefetchRunResponse {
    /// The id of the run.
    pub id: String,
    /// Copies to fetch.
    pub total: u64,
    /// Copies fetched.
    pub done: u64,
    /// Copies that could not be fetched.
    pub failed: u64,
    /// Bytes fetched.
    pub bytes: u64,
    /// The size of all copies to fetch, as far as it is known.
    pub total_bytes: u64,
    /// How many of those bytes the nodes have.
    pub ready_bytes: u64,
    /// The first failures.
    pub failures: Vec<Value>,
    /// The run has ended.
    pub finished: bool,
    /// Somebody has cancelled the run.
    pub cancelled: bool,
}

/// `GET /v1/pins`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PinListResponse {
    /// All pins, including those that were made by hand.
    pub pins: Vec<PinResponse>,
}

/// `POST /v1/pins` and `GET /v1/pins/ID`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PinResponse {
    /// The id that its creator chose.
    pub id: String,
    /// `building`, `ready`, `degraded`, `lost`, `purged` or `failed`.
    pub state: String,
    /// The digest or commit.
    pub resolved: Option<String>,
    /// The number of pinned objects.
    pub objects: u64,
    /// The size of one copy.
    pub bytes: u64,
    /// The wanted number of copies.
    pub copies: u64,
    /// The lowest number of copies that any object has.
    pub copies_present: u64,
    /// The content was public, but its upstream now refuses clients without credentials.
    pub is_closed_to_guests: bool,
    /// Why clients cannot pull the pin, now or in an outage.
    pub warning: Option<String>,
    /// The progress of a running attempt.
    pub building: Option<Value>,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// The cause of `error` is a lack of room.
    pub lacks_room: bool,
}

impl PinResponse {
    /// Whether the pin or its replacement is being fetched.
    pub fn is_building(&self) -> bool {
        self.state == "building" || self.building.is_some()
    }
}
