//! The documents of `/v1/prefetch`. Fields are added, never renamed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A prefetch that runs, waits for its turn, or has ended within the last hour.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PrefetchStatus {
    /// What `shoal prefetch --cancel` takes.
    pub id: String,
    /// The node that runs it.
    pub node: String,
    /// The name of the token that started it.
    pub caller: String,
    /// Its first name or URL, without tokens.
    pub name: String,
    /// How many further names and URLs it has.
    pub further_names: u64,
    /// The sites of its content.
    pub sites: Vec<String>,
    /// When it was accepted, in Unix milliseconds.
    pub started_ms: u64,
    /// Objects to fetch, times the nodes.
    pub total: u64,
    /// Fetched, or already cached.
    pub done: u64,
    /// Not fetched because of an error.
    pub failed: u64,
    /// Body bytes that nodes received, from the origin and from one another.
    pub bytes: u64,
    /// The sizes of the objects, as far as they are known in advance, times the nodes.
    pub total_bytes: u64,
    /// How much of `total_bytes` the nodes have.
    pub ready_bytes: u64,
    /// The first 100 failures; empty in a list.
    pub failures: Vec<PrefetchFailure>,
    /// It has ended, or was cancelled.
    pub finished: bool,
    /// It was cancelled before it had ended.
    pub cancelled: bool,
}

/// An object that a node could not fetch.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PrefetchFailure {
    /// The URL.
    pub url: String,
    /// The node that could not fetch it.
    pub node: String,
    /// The reason.
    pub message: String,
}

/// The prefetches of all nodes that the caller may cancel.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PrefetchList {
    /// The prefetches, oldest first.
    pub prefetches: Vec<PrefetchStatus>,
    /// The nodes whose prefetches are missing: they are down, slow, or run an earlier release.
    pub unanswered: Vec<String>,
}
