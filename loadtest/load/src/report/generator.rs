//! The load tester's own effect on the results (PURE): its CPU cost, and whether it kept up.

use schemars::JsonSchema;
use serde::Serialize;

use crate::driver::LoadOutcome;
use crate::sample::Times;
use crate::units::{ms, show_us};

/// The minimum send lag that causes a warning, in microseconds.
const LATE_US: f64 = 1_000.0;
/// The minimum send lag that causes a warning, as a percentage of the latency. Both minimums must
/// be reached.
const LATE_PCT: f64 = 10.0;
/// The CPU utilization, in percent, at which a machine counts as saturated.
const SATURATED_PCT: f64 = 95.0;

/// The load tester's own cost and timeliness.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Generator")]
pub struct GeneratorStats {
    /// CPU time of all load tester processes.
    pub cpu_ms: u64,
    /// Average number of CPUs that the load tester kept busy.
    pub busy_cpus: f64,
    /// CPU time per verified request; null if none was verified.
    pub cpu_us_per_request: Option<f64>,
    /// CPU utilization of the whole machine; null if the kernel does not report it.
    pub machine_busy_pct: Option<f64>,
    /// Requests that were delayed by `--max-in-flight`.
    pub held_back: u64,
    /// False when the mean or 99th percentile of `send_lag` is at least 1 ms and at least a tenth
    /// of `latency`. The report then starts with a warning that gives the reason.
    pub kept_up: bool,
}

impl GeneratorStats {
    /// Computes the figures for a run.
    pub fn new(outcome: &LoadOutcome) -> Self {
        let LoadOutcome { recorder, elapsed, cpu, .. } = outcome;
        let lag = &recorder.send_lag;
        let latency = &recorder.latency;
        let late = is_late(lag.mean_us(), latency.mean_us())
            || is_late(lag.quantile_us(0.99) as f64, latency.quantile_us(0.99) as f64);
        let cpu_us_per = |count| cpu.as_secs_f64() * 1e6 / count as f64;
        Self {
            cpu_ms: ms(*cpu),
            busy_cpus: cpu.as_secs_f64() / elapsed.as_secs_f64().max(1e-6),
            cpu_us_per_request: (recorder.verified > 0).then(|| cpu_us_per(recorder.verified)),
            machine_busy_pct: outcome.machine.busy_pct(),
            held_back: outcome.held_back,
            kept_up: !late,
        }
    }

    /// A warning that the latencies include the load tester's own lag; `None` if it kept up.
    pub fn warning(&self, send_lag: &Times) -> Option<String> {
        if self.kept_up {
            return None;
        }
        let late = format!(
            "The load test itself was late: requests were sent {} after they were due on \
             average, and the slowest 1 % {} or more, which is part of the latencies",
            show_us(send_lag.mean_us.round() as u64),
            show_us(send_lag.p99_us)
        );
        let machine = self.machine_busy_pct.filter(|busy| *busy >= SATURATED_PCT);
        Some(match (self.held_back, machine) {
            (0, None) => late + ".",
            (0, Some(busy)) => format!(
                "{late}. Its machine's processors were {busy:.0} % busy: send less, or from a \
                 dedicated machine."
            ),
            (held_back, _) => format!(
                "{late}. {held_back} requests waited for --max-in-flight others to end: the edges \
                 were too slow for this rate, or the limit is too low."
            ),
        })
    }
}

fn is_late(lag_us: f64, latency_us: f64) -> bool {
    lag_us >= LATE_US && lag_us * 100.0 >= latency_us * LATE_PCT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_late_only_above_both_minimums() {
        assert!(!is_late(900.0, 1_000.0), "under a millisecond");
        assert!(!is_late(2_000.0, 50_000.0), "a small part of the latency");
        assert!(is_late(2_000.0, 9_000.0));
    }

    #[test]
    fn warning_gives_the_cause_and_remedy() {
        let generator = |held_back, busy, kept_up| GeneratorStats {
            cpu_ms: 0,
            busy_cpus: 0.0,
            cpu_us_per_request: None,
            machine_busy_pct: Some(busy),
            held_back,
            kept_up,
        };
        let lag = Times::from(&crate::sample::LatencyHistogram::default());
        assert_eq!(generator(9, 100.0, true).warning(&lag), None);
        let warning_for =
            |held_back, busy| generator(held_back, busy, false).warning(&lag).unwrap();
        assert!(
            warning_for(0, 99.0).contains("99 % busy")
                && warning_for(3, 99.0).contains("--max-in-flight")
        );
        assert!(warning_for(0, 50.0).ends_with("part of the latencies."));
    }
}
