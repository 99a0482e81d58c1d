//! Runs a workload against an autoscaled pool and against fixed ones, and compares their costs.

use shoal_operator::autoscale::{DiskHistory, PendingScale, Targets, decide_size};

use crate::pool::{SimulatedPool, scramble};

/// The simulation advances, and the operator decides, once a minute.
pub(crate) const HOUR: u64 = 60;
pub(crate) const DAY: u64 = 24 * HOUR;
const MINUTES: u64 = 4 * DAY;
/// Requests per minute that a node should serve.
const NODE_REQUESTS: usize = 40;
const NODES_MAX: usize = 8;
const SAVED_PERCENT: f64 = 15.0;

#[derive(Clone, Copy)]
pub(crate) struct ScalingScenario {
    pub(crate) name: &'static str,
    pub(crate) first_size: usize,
    /// The requests in a minute.
    pub(crate) rate: fn(u64) -> u64,
    /// The object of a request, from the minute and a random number.
    pub(crate) object: fn(u64, u64) -> u64,
    pub(crate) keep_cache_s: i64,
    pub(crate) purge_at: Option<u64>,
    pub(crate) restart_every: Option<u64>,
}

pub(crate) struct ScalingOutcome {
    /// The size in each minute.
    pub(crate) sizes: Vec<usize>,
    origin_bytes: f64,
}

impl ScalingOutcome {
    pub(crate) fn list_steps(&self) -> Vec<usize> {
        let mut steps = self.sizes.clone();
        steps.dedup();
        steps
    }
}

impl ScalingScenario {
    fn list_keys(&self, minute: u64) -> Vec<u64> {
        let key =
            |request: u64| scramble((self.object)(minute, scramble((minute << 20) + request)));
        (0..(self.rate)(minute)).map(key).collect()
    }

    /// Runs the closed loop, and prints its costs.
    pub(crate) fn run(&self) -> ScalingOutcome {
        let targets = Targets {
            min: 1,
            max: NODES_MAX,
            requests_s: Some(NODE_REQUESTS as f64 / 60.0),
            origin_saved_percent: Some(SAVED_PERCENT),
            up_after_s: 30,
            down_after_s: 600,
            keep_cache_s: self.keep_cache_s,
            ..Targets::default()
        };
        let mut outcome = ScalingOutcome { sizes: Vec::new(), origin_bytes: 0.0 };
        let mut pending = PendingScale::default();
        let mut disks = DiskHistory::default();
        let mut pool = SimulatedPool::default();
        pool.resize(self.first_size);
        for minute in 0..MINUTES {
            if self.purge_at == Some(minute) {
                pool.purge();
            }
            if self.restart_every.is_some_and(|every| minute.is_multiple_of(every)) {
                let in_status = std::mem::take(&mut disks).needs;
                disks.needs = in_status;
                pending = PendingScale::default();
            }
            let load = pool.serve_and_measure(&self.list_keys(minute), 60.0);
            outcome.sizes.push(pool.size());
            outcome.origin_bytes += load.origin_bytes_s * load.seconds;
            let now_s = minute as i64 * 60;
            let decision =
                decide_size(now_s, pool.size(), Some(&load), &targets, &pending, &mut disks);
            pending = decision.pending;
            pool.resize(decision.nodes);
        }
        self.print_costs(&outcome);
        outcome
    }

    /// The origin's bytes with a fixed size.
    fn run_fixed(&self, size: usize) -> f64 {
        let mut pool = SimulatedPool::default();
        pool.resize(size);
        let serve = |minute| {
            if self.purge_at == Some(minute) {
                pool.purge();
            }
            pool.serve(&self.list_keys(minute))
        };
        (0..MINUTES).map(serve).sum()
    }

    /// The smallest size that serves the peak, and to which no further nodes are worth adding by the
    /// same thresholds, over the whole run. Also returns its origin bytes.
    fn find_best_fixed(&self) -> (usize, f64) {
        let peak = (0..MINUTES).map(self.rate).max().unwrap() as usize;
        let mut size = peak.div_ceil(NODE_REQUESTS);
        let mut bytes = self.run_fixed(size);
        let larger_sizes = size + 1..=NODES_MAX;
        for larger in larger_sizes {
            if bytes < ((MINUTES * 60) << 20) as f64 {
                break;
            }
            let larger_bytes = self.run_fixed(larger);
            if bytes - larger_bytes >= bytes * SAVED_PERCENT / 100.0 * (larger - size) as f64 {
                size = larger;
                bytes = larger_bytes;
            }
        }
        (size, bytes)
    }

    #[expect(clippy::print_stdout, reason = "the report")]
    fn print_costs(&self, outcome: &ScalingOutcome) {
        let (size, bytes) = self.find_best_fixed();
        println!(
            "{}: sizes {:?}, {} node hours, {:.0} GB from the origin; best fixed size {size}: {} node \
             hours, {:.0} GB",
            self.name,
            outcome.list_steps(),
            outcome.sizes.iter().sum::<usize>() as u64 / HOUR,
            outcome.origin_bytes / 1e9,
            size as u64 * MINUTES / HOUR,
            bytes / 1e9,
        );
    }
}
