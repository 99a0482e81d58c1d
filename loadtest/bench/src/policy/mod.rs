//! Replays request traces through the eviction policy that `shoal node` runs, without the rest of a
//! node.
//!
//! `replay` is PURE. It must not use sockets or time, so that a replay gives the same result on
//! every machine.
pub mod compare;
pub mod replay;
mod report;
pub mod workloads;

use anyhow::{Context, Result};
use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::workload::trace::{self, TraceOptions, TraceRequest};

use self::compare::{OWN_POLICY, PolicyComparison, compare_policies};
use self::replay::{PolicyMisses, TraceShape, replay, summarize};
pub use self::report::PolicyScenario;

/// The results of replaying a trace.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct PolicyResults {
    /// The policy's name.
    pub policy: &'static str,
    /// The trace's path as given, `-` for standard input, or the workload's name.
    pub trace: String,
    /// Properties of the trace that do not depend on the cache.
    pub shape: TraceShape,
    /// One entry per capacity, in the order given.
    pub capacities: Vec<PolicyMisses>,
    /// With `--compare` or `--workload`, one entry per capacity and policy.
    pub comparisons: Vec<PolicyComparison>,
}

/// Reads or draws the trace, and replays it once per capacity.
fn run(args: &PolicyScenario) -> Result<PolicyResults> {
    if let Some(workload) = args.workload {
        let (requests, warm_up) = workload.draw(args.capacity[0].to_bytes(0), args.seed);
        let name = format!("{workload:?}").to_lowercase();
        return Ok(replay_all(args, name, &requests, summarize(&requests), warm_up));
    }
    let path = args.trace.as_ref().context("give --trace or --workload")?;
    let name = path.display().to_string();
    let trace = trace::read_path(
        path,
        TraceOptions {
            fields: &args.fields,
            formats: args.log_format.as_ref(),
            ..TraceOptions::default()
        },
    );
    let trace = trace.with_context(|| format!("--trace {name}"))?.with_ranges_as_objects();
    trace.print_notes(path);
    let shape = summarize(&trace.requests).with_sent_bytes(trace.sent_bytes());
    Ok(replay_all(args, name, &trace.requests, shape, 0))
}

fn replay_all(
    args: &PolicyScenario,
    trace: String,
    requests: &[TraceRequest],
    shape: TraceShape,
    warm_up: usize,
) -> PolicyResults {
    let mut capacities = Vec::new();
    let mut comparisons = Vec::new();
    for capacity in &args.capacity {
        let bytes = capacity.to_bytes(shape.unique_bytes);
        capacities.push(replay(requests, &shape, bytes));
        if args.compare || args.workload.is_some() {
            comparisons.extend(compare_policies(requests, warm_up, bytes));
        }
    }
    PolicyResults { policy: OWN_POLICY, trace, shape, capacities, comparisons }
}
