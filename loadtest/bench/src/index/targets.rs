//! The performance targets of the index (PURE), each with a limit and an aim, and the ratios to
//! etcd. A figure that was not measured is neither met nor missed.

use schemars::JsonSchema;
use serde::Serialize;

use super::results::{IndexResults, Level, ShoalResults};
use crate::target::Better::{Higher, Lower};
use crate::target::Target;

/// The locate rate is the highest rate whose p99 is within this limit, in microseconds.
const LOCATE_P99_MAX_US: u64 = 2_000;

/// Shoal relative to etcd, each at its best concurrency level.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
pub struct IndexRatios {
    /// Changes per second, relative to etcd with one put per change.
    pub changes_to_puts: Option<f64>,
    /// Changes per second, relative to etcd with transactions.
    pub changes_to_txns: Option<f64>,
    /// Locates on one super-node, relative to linearizable reads on all etcd members. Each side has
    /// the whole machine.
    pub locates_to_linearizable_reads: Option<f64>,
    /// Locates on one super-node, relative to serializable reads on all etcd members.
    pub locates_to_serializable_reads: Option<f64>,
    /// Server CPU time per change: etcd's with transactions, divided by Shoal's.
    pub cpu_per_change: Option<f64>,
}

impl IndexRatios {
    /// Computes the ratios for which `results` has data.
    pub fn from_results(results: &IndexResults) -> Self {
        let Some(etcd) = &results.etcd else { return Self::default() };
        let changes = changes_per_s(&results.shoal);
        let locates = slowest_locates_per_s(&results.shoal);
        let relative_to = |ours: Option<f64>, levels: &[Level]| Some(ours? / best(levels)?.per_s);
        Self {
            changes_to_puts: relative_to(changes, &etcd.puts),
            changes_to_txns: relative_to(changes, &etcd.txns),
            locates_to_linearizable_reads: relative_to(locates, &etcd.linearizable_reads),
            locates_to_serializable_reads: relative_to(locates, &etcd.serializable_reads),
            cpu_per_change: cpu_ratio(&results.shoal, best(&etcd.txns)),
        }
    }
}

/// The level with the largest rate.
pub fn best(levels: &[Level]) -> Option<&Level> {
    let worked = levels.iter().filter(|level| level.per_s > 0.0);
    worked.max_by(|a, b| a.per_s.total_cmp(&b.per_s))
}

/// Changes per second over all loads of the main index.
pub fn changes_per_s(shoal: &ShoalResults) -> Option<f64> {
    let holders = shoal.loads.first()?.holders_per_object;
    let loads = || shoal.loads.iter().filter(|load| load.holders_per_object == holders);
    let changes: u64 = loads().map(|load| load.records_after - load.records_before).sum();
    let elapsed_ms: u64 = loads().map(|load| load.cost.elapsed_ms).sum();
    (elapsed_ms > 0).then(|| changes as f64 * 1e3 / elapsed_ms as f64)
}

fn cpu_ratio(shoal: &ShoalResults, txns: Option<&Level>) -> Option<f64> {
    let ours = shoal.loads.first()?;
    let changes = ours.records_after - ours.records_before;
    let theirs = txns?;
    let puts = theirs.times.count * theirs.units_per_call as u64;
    let cpu_per = |cpu_ms: u64, count: u64| (count > 0).then(|| cpu_ms as f64 / count as f64);
    let ours = cpu_per(ours.cost.server_cpu_ms, changes).filter(|each| *each > 0.0)?;
    Some(cpu_per(theirs.cost.server_cpu_ms, puts)? / ours)
}

/// The best locate rate within the p99 limit, for the slowest super-node.
pub fn slowest_locates_per_s(shoal: &ShoalResults) -> Option<f64> {
    let mut names: Vec<&str> = shoal.locates.iter().map(|level| level.server.as_str()).collect();
    names.dedup();
    let best_rate = |name: &&str| {
        let in_bounds =
            |level: &&Level| level.server == **name && level.times.p99_us <= LOCATE_P99_MAX_US;
        let rates = shoal.locates.iter().filter(in_bounds).map(|level| level.per_s);
        rates.max_by(f64::total_cmp)
    };
    // A super-node that never meets the p99 limit has a rate of zero.
    let all: Option<Vec<f64>> =
        names.iter().map(|name| Some(best_rate(name).unwrap_or(0.0))).collect();
    all?.into_iter().min_by(f64::total_cmp)
}

/// Evaluates all targets.
pub fn evaluate(results: &IndexResults) -> Vec<Target> {
    let shoal = &results.shoal;
    let ms = |us: u64| us as f64 / 1e3;
    let purges = shoal.purges.as_ref().filter(|purges| purges.times.count > 0);
    let purge = purges.map(|purges| ms(purges.times.p99_us));
    let failovers = shoal.failovers.as_ref().filter(|kills| kills.times.count > 0);
    let failover_p99 = failovers.map(|found| ms(found.times.p99_us));
    let failover_p50 = failovers.map(|found| ms(found.times.p50_us));
    let pauses = shoal.pauses.as_ref().filter(|pauses| pauses.snapshots > 0);
    let pause = pauses.map(|it| ms(it.longest_apply_pause_us.unwrap_or(it.times.max_us)));
    // Use the largest index, which has several complete holders per object.
    let footprint = shoal.footprints.iter().max_by_key(|found| found.records);
    let state = footprint.map(|found| found.state_bytes_per_record);
    let changes = changes_per_s(shoal);
    let locates = slowest_locates_per_s(shoal);
    let ratio = IndexRatios::from_results(results).changes_to_txns;
    [
        ("holder changes, durable", "/s", Higher, changes, 200_000.0, 1_000_000.0),
        ("ratio to etcd's transactions", "x", Higher, ratio, 5.0, 20.0),
        ("locates of a super-node, p99 <= 2 ms", "/s", Higher, locates, 50_000.0, 150_000.0),
        ("state on disk for a complete holder", "bytes", Lower, state, 48.0, 16.0),
        ("purge, p99", "ms", Lower, purge, 100.0, 20.0),
        ("leader killed to next write, p99", "ms", Lower, failover_p99, 1_500.0, 1_500.0),
        ("leader killed to next write, p50", "ms", Lower, failover_p50, 1_500.0, 500.0),
        ("longest pause of applies", "ms", Lower, pause, 100.0, 20.0),
    ]
    .map(Target::from)
    .to_vec()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::index::results::{Cost, EtcdResults, Load};
    use crate::target::Verdict;
    use shoal_load::sample::{LatencyHistogram, Times};

    fn times(us: u64) -> Times {
        let mut latency = LatencyHistogram::default();
        latency.record(Duration::from_micros(us));
        Times::from(&latency)
    }

    fn level(server: &str, per_s: f64, p99_us: u64) -> Level {
        Level {
            server: server.to_owned(),
            in_flight: 1,
            units_per_call: 1,
            per_s,
            times: times(p99_us),
            failures: 0,
            failure: None,
            cost: Cost::default(),
        }
    }

    fn load(records: u64, elapsed_ms: u64) -> Load {
        Load {
            holders_per_object: 10,
            records_before: 0,
            records_after: records,
            changes_per_call: 1,
            in_flight: 1,
            changes_per_s: 0.0,
            times: times(1),
            failures: 0,
            failure: None,
            cost: Cost { elapsed_ms, ..Cost::default() },
        }
    }

    #[test]
    fn locate_rate_is_the_slowest_super_nodes_within_the_p99_limit() {
        let levels =
            vec![level("a", 60_000.0, 900), level("a", 90_000.0, 2_500), level("b", 70_000.0, 900)];
        let mut shoal = ShoalResults { locates: levels, ..ShoalResults::default() };
        assert_eq!(slowest_locates_per_s(&shoal), Some(60_000.0));
        shoal.locates.push(level("c", 99_000.0, 3_000));
        assert_eq!(slowest_locates_per_s(&shoal), Some(0.0));
        assert_eq!(slowest_locates_per_s(&ShoalResults::default()), None);
    }

    #[test]
    fn ratios_take_etcd_at_its_best() {
        let shoal = ShoalResults {
            loads: vec![load(100_000, 500), load(100_000, 1_500)],
            ..ShoalResults::default()
        };
        let etcd = EtcdResults {
            puts: vec![level("all", 1_000.0, 1), level("all", 10_000.0, 1)],
            txns: vec![level("all", 50_000.0, 1)],
            ..EtcdResults::default()
        };
        let results = IndexResults { shoal, etcd: Some(etcd), ..IndexResults::default() };
        let ratios = IndexRatios::from_results(&results);
        assert_eq!(changes_per_s(&results.shoal), Some(100_000.0));
        assert_eq!(ratios.changes_to_puts, Some(10.0));
        assert_eq!(ratios.changes_to_txns, Some(2.0));
        assert_eq!(ratios.locates_to_serializable_reads, None);
    }

    #[test]
    fn figures_that_were_not_measured_are_not_judged() {
        let nothing = evaluate(&IndexResults::default());
        assert!(nothing.iter().all(|target| target.verdict == Verdict::Unmeasured));
        assert_eq!(nothing.len(), 8);
    }
}
