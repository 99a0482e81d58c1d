//! The results of the index benchmark. Field names include their unit, and the report uses them
//! unchanged.

use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::sample::Times;

use super::{targets::IndexRatios, workers::WorkerTotals};

/// The resources that a phase used.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
pub struct Cost {
    /// From the first call to the last reply.
    pub elapsed_ms: u64,
    /// Processor time of all servers together.
    pub server_cpu_ms: u64,
    /// Processor time of this process.
    pub client_cpu_ms: u64,
    /// The largest resident memory of any server at the end.
    pub server_rss_bytes: u64,
}

/// One load of holder records.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Load {
    /// Holders of each object.
    pub holders_per_object: u64,
    /// Holder records in the index before.
    pub records_before: u64,
    /// Holder records after.
    pub records_after: u64,
    /// Maximum changes in one announcement.
    pub changes_per_call: usize,
    /// Announcements in flight.
    pub in_flight: usize,
    /// Changes acknowledged as durable, per second.
    pub changes_per_s: f64,
    /// Times of the announcements.
    pub times: Times,
    /// Announcements that failed and were retried.
    pub failures: u64,
    /// One of the failure reasons; null if nothing failed.
    pub failure: Option<String>,
    /// The resources used.
    pub cost: Cost,
}

/// The memory and disk that records take.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Footprint {
    /// Holders of each object.
    pub holders_per_object: u64,
    /// Holder records in the index.
    pub records: u64,
    /// Resident memory of the largest super-node before the first record.
    pub rss_empty_bytes: u64,
    /// Resident memory of a super-node after the load.
    pub rss_loaded_bytes: u64,
    /// Resident memory of a super-node after a restart.
    pub rss_restarted_bytes: u64,
    /// Memory growth during the load, divided by `records`.
    pub memory_bytes_per_record: f64,
    /// Memory growth of the restarted super-node, divided by `records`.
    pub restarted_memory_bytes_per_record: f64,
    /// The index on disk.
    pub disk_state_bytes: u64,
    /// The Raft log on disk.
    pub disk_log_bytes: u64,
    /// Snapshots and everything else, except files shared with the state.
    pub disk_rest_bytes: u64,
    /// The state divided by `records`.
    pub state_bytes_per_record: f64,
    /// Everything on disk divided by `records`.
    pub disk_bytes_per_record: f64,
    /// From the super-node's start until a write through it was acknowledged.
    pub restart_ms: u64,
}

/// Calls at one level of concurrency.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Level {
    /// The server that was called.
    pub server: String,
    /// Calls in flight.
    pub in_flight: usize,
    /// Units of work in one call.
    pub units_per_call: usize,
    /// Units per second.
    pub per_s: f64,
    /// Times of the calls.
    pub times: Times,
    /// Calls that failed.
    pub failures: u64,
    /// One of the failure reasons.
    pub failure: Option<String>,
    /// The resources used.
    pub cost: Cost,
}

impl Level {
    /// Summarizes the results of `in_flight` workers whose calls each did `units_per_call` units of
    /// work.
    pub(super) fn new(
        server: &str,
        in_flight: usize,
        units_per_call: usize,
        tally: WorkerTotals,
        cost: Cost,
    ) -> Self {
        Self {
            server: server.to_owned(),
            in_flight,
            units_per_call,
            per_s: tally.per_s(),
            times: Times::from(&tally.latency),
            failures: tally.failures,
            failure: tally.failure,
            cost,
        }
    }
}

/// Purges, one after the other.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Purges {
    /// Members with a session.
    pub sessions: usize,
    /// Times of the purges.
    pub times: Times,
    /// Purges that failed, or came back without every session's acknowledgement.
    pub failures: u64,
    /// One of the failure reasons; null if nothing failed.
    pub failure: Option<String>,
    /// The resources used.
    pub cost: Cost,
}

/// Leaders killed, one after the other.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Failovers {
    /// Holder records in the index during the failovers.
    pub records: u64,
    /// From SIGKILL to the acknowledgement of a write that began after it.
    pub times: Times,
    /// From SIGKILL to the next acknowledged write, for each kill.
    pub each_ms: Vec<u64>,
    /// From the restart of a killed super-node until a write through it was acknowledged.
    pub back_times: Times,
    /// Kills after which no write was acknowledged in time.
    pub failures: u64,
    /// The failure reason; null if nothing failed.
    pub failure: Option<String>,
}

/// Snapshots under load.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Pauses {
    /// Holder records in the index.
    pub records: u64,
    /// Snapshots finished during the phase, over all super-nodes; with 0, the figures prove
    /// nothing.
    pub snapshots: u64,
    /// Time between the acknowledgements of one writer that writes continuously.
    pub times: Times,
    /// Longest time between two applied entries that the super-nodes measured themselves; null when
    /// they do not.
    pub longest_apply_pause_us: Option<u64>,
    /// Changes per second by the background writers.
    pub background_changes_per_s: f64,
    /// Calls that failed.
    pub failures: u64,
    /// The resources used.
    pub cost: Cost,
}

/// Everything measured on Shoal.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct ShoalResults {
    /// Every load of records, in order.
    pub loads: Vec<Load>,
    /// The footprint of records; with the full preset also for one holder per object.
    pub footprints: Vec<Footprint>,
    /// Locates, every super-node at every level.
    pub locates: Vec<Level>,
    /// Fill leases: granted, shadowed at a second home, and released.
    pub leases: Vec<Level>,
    /// Purges, one after the other; null when not asked for.
    pub purges: Option<Purges>,
    /// Leaders killed; null when not asked for.
    pub failovers: Option<Failovers>,
    /// Snapshots under load; null when not asked for.
    pub pauses: Option<Pauses>,
}

/// The same work on etcd.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct EtcdResults {
    /// The output of `etcd --version`.
    pub version: String,
    /// One put per change.
    pub puts: Vec<Level>,
    /// Transactions of `--max-txn-ops` puts.
    pub txns: Vec<Level>,
    /// Range reads that go through Raft.
    pub linearizable_reads: Vec<Level>,
    /// Range reads from the member's local state.
    pub serializable_reads: Vec<Level>,
    /// Records put.
    pub records: u64,
    /// Data directory of one member.
    pub disk_bytes: u64,
    /// The largest resident memory of any member.
    pub rss_bytes: u64,
}

/// A phase that could not be measured.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct PhaseFailure {
    /// The phase.
    pub phase: String,
    /// The failure reason.
    pub reason: String,
}

/// The machine that ran the benchmark.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
pub struct IndexMachine {
    /// Processors that this process may use.
    pub cores: usize,
    /// The machine's load over the minute before: other work makes the figures worse.
    pub load_before: f64,
    /// True when the tool was built without optimisation: its figures then mean little.
    pub debug_build: bool,
}

/// Results of the index benchmark.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct IndexResults {
    /// Duration of all phases together.
    pub elapsed_ms: u64,
    /// The machine that ran the benchmark.
    pub machine: IndexMachine,
    /// Shoal relative to etcd; all null without `--against etcd`.
    pub ratios: IndexRatios,
    /// What could not be measured.
    pub failures: Vec<PhaseFailure>,
    /// Shoal's figures.
    pub shoal: ShoalResults,
    /// etcd's figures; null without `--against etcd`.
    pub etcd: Option<EtcdResults>,
}
