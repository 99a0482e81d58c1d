//! The performance targets of a swarm (PURE), each with a limit and an aim.

use super::results::SwarmResults;
use crate::target::{Better, Target};

/// Evaluates all targets. Times have a target only on limited links.
pub fn evaluate(results: &SwarmResults, has_link_limit: bool) -> Vec<Target> {
    let timed = |value: f64| (has_link_limit && results.times.count > 0).then_some(value);
    let (least, aim) = if results.killed.is_empty() { (1.01, 1.0) } else { (1.2, 1.05) };
    let all = [
        ("clients that failed", Some(results.failed as f64), 0.0, 0.0),
        ("p50 relative to the ideal", timed(results.times.p50), 1.15, 1.05),
        ("p99.9 relative to the ideal", timed(results.times.p99_9), 1.4, 1.15),
        ("origin bytes relative to the size", Some(results.origin_bytes_per_object), least, aim),
        ("bytes into a zone relative to the size", results.zone_bytes_per_object, 1.2, 1.02),
    ];
    // Killing nodes slows downloads, so the time targets do not apply then.
    let applies = |figure: &str| results.killed.is_empty() || !figure.contains("ideal");
    let target =
        |(figure, value, least, aim)| Target::from((figure, "", Better::Lower, value, least, aim));
    all.into_iter().filter(|(figure, ..)| applies(figure)).map(target).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::results::SwarmTimes;

    #[test]
    fn kill_relaxes_the_origin_target_but_not_failed_clients() {
        let times = SwarmTimes::from_times(vec![1.1, 1.2]);
        let results =
            SwarmResults { times, origin_bytes_per_object: 1.1, ..SwarmResults::default() };
        let missed = |results: &SwarmResults| {
            evaluate(results, true)
                .into_iter()
                .filter(|target| !target.met)
                .map(|target| target.figure)
                .collect::<Vec<_>>()
        };
        assert_eq!(missed(&results), ["origin bytes relative to the size"]);
        let killed = SwarmResults { killed: vec!["node-0".into()], ..results.clone() };
        assert!(missed(&killed).is_empty());
        assert_eq!(missed(&SwarmResults { failed: 1, ..killed }), ["clients that failed"]);
    }
}
