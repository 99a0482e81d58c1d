//! The documents of `/v1/members`: the members of the cluster as the tier's leader knows them, and
//! the possible changes. Users rely on them: fields are added, never renamed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The members of the tier, read linearizably, and the other members of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MembersDocument {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Revision of the membership, `POSITION/HASH`. A change names the revision that it is based
    /// on.
    pub membership: String,
    /// Whether a change of the voters is in progress.
    pub joint: bool,
    /// Name of the leader.
    pub leader: String,
    /// The leader's term.
    pub term: u64,
    /// The leader's last log position.
    pub last_position: u64,
    /// Number of recoveries from the loss of a majority.
    pub generation: u64,
    /// Super-nodes, then nodes, by name.
    pub members: Vec<TierMember>,
    /// Ids of removed super-nodes, which cannot return, newest first.
    pub removed: Vec<String>,
}

/// A member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TierMember {
    /// Name.
    pub name: String,
    /// Id, hexadecimal.
    pub node_id: String,
    /// `voter`, `learner` or `node`.
    pub role: String,
    /// A demoted learner: it does not become a voter until it is promoted.
    pub held_back: bool,
    /// `up` or `down`.
    pub state: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Number of log positions behind the leader; `None` for nodes, and while unknown.
    pub lag: Option<u64>,
    /// Milliseconds since it last answered the leader; `None` for nodes, and if it never did.
    pub silent_ms: Option<u64>,
    /// `host:port` of the cluster listener.
    pub cluster_address: String,
}

/// The body of `POST /v1/members`: one change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MembershipChangeRequest {
    /// Revision of the membership that the change is based on.
    pub expect: String,
    /// The change.
    pub change: MembershipChange,
}

/// A change of the tier's membership. Super-nodes are identified by their ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum MembershipChange {
    /// Adds the super-node at this address as a learner.
    Add(String),
    /// Makes a learner a voter.
    Promote(String),
    /// Makes a voter a learner that is not promoted automatically.
    Demote(String),
    /// Removes a super-node permanently.
    Remove(String),
    /// Removes a voter permanently, and promotes another super-node unless it is already a voter.
    Replace {
        /// The voter.
        old: String,
        /// Its replacement.
        new: String,
    },
    /// Makes a voter the leader.
    Transfer(String),
}

/// The result of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipChangeResult {
    /// Log position of the current membership.
    pub position: u64,
    /// Id of the changed member.
    pub node_id: String,
}
