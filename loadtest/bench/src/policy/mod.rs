//! Replays request traces through the eviction policy that `shoal node` runs, without the rest of a
//! node.
//!
//! `replay` is PURE. It must not use sockets or time, so that a replay gives the same result on
//! every machine.
pub mod replay;
mod report;

use anyhow::{Context, Result};
use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::workload::trace::{self, TraceOptions};

use self::replay::{PolicyMisses, TraceShape, replay, summarize};
pub use self::report::PolicyScenario;

/// The results of replaying a trace.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct PolicyResults {
    /// The policy's name.
    pub policy: &'static str,
    /// The trace's path as given; `-` for standard input.
    pub trace: String,
    /// Properties of the trace that do not depend on the cache.
    pub shape: TraceShape,
    /// One entry per capacity, in the order given.
    pub capacities: Vec<PolicyMisses>,
}

/// Reads the trace and replays it once per capacity.
fn run(args: &PolicyScenario) -> Result<PolicyResults> {
    let name = args.trace.display().to_string();
    let trace = trace::read_path(
        &args.trace,
        TraceOptions { fields: &args.fields, ..TraceOptions::default() },
    );
    let trace = trace.with_context(|| format!("--trace {name}"))?.with_ranges_as_objects();
    trace.print_notes(&args.trace);
    let shape = summarize(&trace.requests).with_sent_bytes(trace.sent_bytes());
    let sizes = args.capacity.iter().map(|capacity| capacity.to_bytes(shape.unique_bytes));
    let capacities = sizes.map(|bytes| replay(&trace.requests, &shape, bytes)).collect();
    Ok(PolicyResults { policy: "s3-fifo", trace: name, shape, capacities })
}
