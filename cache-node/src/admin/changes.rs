//! The documents of the history of purges and changes. This is a public format: fields are added,
//! never renamed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What `shoal history --json` prints, and `GET /v1/history` returns.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct HistoryList {
    /// Newest first.
    pub entries: Vec<ListedChange>,
    /// Older entries match too.
    pub has_more: bool,
}

/// One entry of the history.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListedChange {
    /// Counts from 1.
    pub number: u64,
    /// Unix milliseconds, by the clock of `member`.
    pub time_ms: u64,
    /// The name of the caller's token, `(an address)`, `(a file)`, `(a node)` or `(the tier)`.
    pub caller: String,
    /// The member that handled the call.
    pub member: String,
    /// Such as `purge url`, `site set`, `pin` or `members remove`.
    pub action: String,
    /// The name of the site or super-node.
    pub subject: String,
    /// The URL, tag or name; null if the member cannot decrypt it.
    pub target: Option<String>,
    /// `ok`, `failed` (it may still have taken effect), or `unknown` if the caller left.
    pub result: String,
    /// The regions that have confirmed a purge.
    #[serde(default)]
    pub regions_confirmed: Vec<String>,
    /// The regions that had not confirmed it when it failed.
    #[serde(default)]
    pub regions_missing: Vec<String>,
    /// Whether the purge has failed only because of its webhook.
    #[serde(default)]
    pub webhook_failed: bool,
    /// The site's revision before its change, if it existed.
    pub previous_revision: Option<String>,
    /// The site's revision after its change, unless it was deleted.
    pub revision: Option<String>,
    /// The hash of the entry before; empty for the first.
    pub previous_hash: String,
    /// The hash of this entry, which covers all earlier ones.
    pub hash: String,
}

/// What `shoal history --verify --json` prints, and `GET /v1/history/verify` returns.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HistoryVerdict {
    /// Every voter has the same unbroken chain, with the expected entry; otherwise the exit code is 1.
    pub intact: bool,
    /// The entry at which the hashes are compared.
    pub number: u64,
    /// Whether an entry has the expected hash; null if none was given.
    pub has_expected: Option<bool>,
    /// All voters.
    pub voters: Vec<VoterVerdict>,
}

/// The history of one voter.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct VoterVerdict {
    /// Its name.
    pub name: String,
    /// `same` as most voters that answered, `different`, `broken` or `no-answer`.
    pub verdict: String,
    /// Its hash of the compared entry; empty if it has none.
    pub hash: String,
    /// Where its chain is broken, or why it did not answer; otherwise empty.
    pub failure: String,
}
