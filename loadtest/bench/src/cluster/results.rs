//! The results at each cluster size, and how they scale (PURE).

use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::sample::Times;

use crate::target::Better::Lower;
use crate::target::Target;

/// One stage at one size.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Stage {
    /// Number of nodes.
    pub nodes: u32,
    /// The name of the stage.
    pub stage: String,
    /// Duration of the stage.
    pub elapsed_ms: u64,
    /// Mean CPU usage of the super-nodes, in percent of one processor.
    pub cpu_pct: f64,
    /// CPU usage of the busiest super-node, in percent of one processor.
    pub busiest_cpu_pct: f64,
    /// The largest resident memory of any super-node at the end of the stage.
    pub rss_bytes: u64,
    /// Mean traffic of the super-nodes in both directions, including TLS, TCP and Raft.
    pub bytes_per_s: f64,
    /// CPU usage of all simulated nodes together, in percent of one processor.
    pub client_cpu_pct: f64,
    /// CPU usage of the real node, in percent of one processor.
    pub node_cpu_pct: f64,
    /// Resident memory of the real node at the end.
    pub node_rss_bytes: u64,
    /// How long each session took to open, each purge to reach all nodes, or each request to be
    /// answered.
    pub times: Times,
    /// Sessions that ended unexpectedly, and failed attempts to open one.
    pub broken: u64,
    /// How often a running node was without a lease.
    pub lapses: u64,
    /// Why the stage failed; null if it succeeded.
    pub failure: Option<String>,
}

/// The answers when all nodes request the same object at once.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Rollout {
    /// Number of nodes.
    pub nodes: u32,
    /// Nodes that got the lease to fetch the object from its origin.
    pub fills: u32,
    /// Nodes that were directed to the node that fetches the object.
    pub follows: u32,
    /// Nodes that were directed to holders, once all had the object.
    pub haves: u32,
    /// Requests without a useful answer.
    pub failures: u32,
}

/// What 1,000 more idle nodes cost each super-node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct Slope {
    /// CPU usage, in percent of one processor.
    pub cpu_pct: f64,
    /// Resident memory.
    pub rss_bytes: f64,
    /// Traffic in both directions.
    pub bytes_per_s: f64,
}

/// Results of the cluster benchmark.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct ClusterResults {
    /// All stages, in their order.
    pub stages: Vec<Stage>,
    /// The rollouts, by size.
    pub rollouts: Vec<Rollout>,
    /// Per 1,000 nodes, between the smallest and the largest size; null with one size.
    pub slope: Option<Slope>,
}

/// The name of the idle stage.
pub(super) const IDLE: &str = "idle";
/// The name of the stage in which every node is restarted.
pub(super) const RESTARTS: &str = "all nodes restart";

impl ClusterResults {
    /// Computes the slope from the idle stages.
    pub(super) fn find_slope(&self) -> Option<Slope> {
        let idle = || self.stages.iter().filter(|stage| stage.stage == IDLE);
        let small = idle().next()?;
        let large = idle().next_back()?;
        let thousands = f64::from(large.nodes.checked_sub(small.nodes)?) / 1e3;
        (thousands > 0.0).then(|| Slope {
            cpu_pct: (large.cpu_pct - small.cpu_pct) / thousands,
            rss_bytes: (large.rss_bytes as f64 - small.rss_bytes as f64) / thousands,
            bytes_per_s: (large.bytes_per_s - small.bytes_per_s) / thousands,
        })
    }

    /// Evaluates the targets, which must hold at every size.
    pub(super) fn evaluate_targets(&self) -> Vec<Target> {
        let fills = self.rollouts.iter().map(|rollout| f64::from(rollout.fills));
        let restarts = self.stages.iter().filter(|stage| stage.stage == RESTARTS);
        let lapses = restarts.map(|stage| stage.lapses as f64);
        let most = |values: &mut dyn Iterator<Item = f64>| values.reduce(f64::max);
        let figures = [
            ("nodes that fetch an object from its origin", "", most(&mut { fills }), 1.0),
            ("leases that ran out while all nodes restart", "", most(&mut { lapses }), 0.0),
        ];
        let rows = figures.map(|(name, unit, value, most)| (name, unit, Lower, value, most, most));
        rows.map(Target::from).to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_load::sample::LatencyHistogram;

    fn stage(nodes: u32, stage: &str, cpu_pct: f64) -> Stage {
        Stage {
            nodes,
            stage: stage.to_owned(),
            elapsed_ms: 1,
            cpu_pct,
            busiest_cpu_pct: cpu_pct,
            rss_bytes: u64::from(nodes) * 10,
            bytes_per_s: f64::from(nodes),
            client_cpu_pct: 0.0,
            node_cpu_pct: 0.0,
            node_rss_bytes: 0,
            times: Times::from(&LatencyHistogram::default()),
            broken: 0,
            lapses: u64::from(nodes / 3_000),
            failure: None,
        }
    }

    #[test]
    fn the_slope_is_between_the_smallest_and_the_largest_size() {
        let mut results = ClusterResults::default();
        assert_eq!(results.find_slope(), None);
        results.stages.push(stage(1_000, IDLE, 2.0));
        results.stages.push(stage(1_000, RESTARTS, 80.0));
        assert_eq!(results.find_slope(), None);
        results.stages.push(stage(5_000, IDLE, 4.0));
        let slope = Slope { cpu_pct: 0.5, rss_bytes: 10_000.0, bytes_per_s: 1_000.0 };
        assert_eq!(results.find_slope(), Some(slope));
    }

    #[test]
    fn targets_use_the_worst_size() {
        let mut results = ClusterResults::default();
        assert!(results.evaluate_targets().iter().all(|target| target.value.is_none()));
        results.stages = vec![stage(1_000, RESTARTS, 1.0), stage(3_000, RESTARTS, 1.0)];
        results.rollouts = vec![Rollout { fills: 1, ..Rollout::default() }];
        let met: Vec<bool> = results.evaluate_targets().iter().map(|target| target.met).collect();
        assert_eq!(met, [true, false]);
    }
}
