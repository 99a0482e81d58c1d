//! PURE. Decides how many nodes a pool should have, from its load and from how much origin traffic
//! its disks save (`disks`). The pool grows quickly and shrinks slowly, each after the delay that
//! the spec sets. Every decision has a reason that users can check.
//!
//! A node that leaves takes its cache with it. The pool therefore shrinks only to the highest need
//! during the delay, and in steps, each after a delay of its own.
//!
//! Must not know where the metrics come from.

mod disks;

use std::cmp::Ordering;

pub use disks::{DiskHistory, DiskNeed, PoolCurve};

/// A pool grows at most by this factor at a time, and by at least one node.
const GROWTH_PERCENT_MAX: usize = 100;
/// A pool loses at most this share of its nodes at a time.
const SHRINK_PERCENT_MAX: usize = 50;
/// Fewer nodes are wanted only if their load would still be this much below the target.
const SLACK_PERCENT: f64 = 20.0;
/// A pool that refuses this share of its requests grows, whatever its targets. The alert
/// `ShoalOverloaded` uses the same.
const REFUSED_PERCENT_MIN: f64 = 1.0;

/// The per-node load targets, and the limits on the number of nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Targets {
    /// The minimum number of nodes.
    pub min: usize,
    /// The maximum number of nodes.
    pub max: usize,
    /// Requests per second.
    pub requests_s: Option<f64>,
    /// Bytes per second to clients.
    pub egress_bytes_s: Option<f64>,
    /// Percent of a processor core.
    pub cpu_percent: Option<f64>,
    /// Percent of the origin's traffic that one more node must save.
    pub origin_saved_percent: Option<f64>,
    /// How long more nodes must be wanted, in seconds.
    pub up_after_s: i64,
    /// How long fewer nodes must be wanted, in seconds.
    pub down_after_s: i64,
    /// How long a node stays after its disk was last needed, in seconds.
    pub keep_cache_s: i64,
}

/// The recent load of all nodes together.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The number of nodes that reported metrics.
    pub nodes: usize,
    /// The time over which the rates were measured.
    pub seconds: f64,
    /// Requests per second.
    pub requests_s: f64,
    /// Those of them that overloaded nodes have refused.
    pub refused_s: f64,
    /// Bytes per second to clients.
    pub egress_bytes_s: f64,
    /// Percent of processor cores.
    pub cpu_percent: f64,
    /// Bytes per second from origins.
    pub origin_bytes_s: f64,
    /// `None` if a node exports no curve, as those of release 0.3.
    pub curve: Option<PoolCurve>,
}

/// Since when scaling has been pending. Carried from one decision to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingScale {
    /// Since when more nodes are wanted.
    pub more_since_s: Option<i64>,
    /// Since when fewer nodes are wanted.
    pub fewer_since_s: Option<i64>,
    /// The size that the pool gets when the delay ends.
    pub nodes: Option<usize>,
}

/// A limit on the number of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScaleBound {
    /// The minimum.
    Min,
    /// The maximum.
    Max,
}

/// The result of one autoscaling round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScaleDecision {
    /// The number of nodes.
    pub nodes: usize,
    /// The reason.
    pub reason: String,
    /// The bound that overrides the size that the metrics call for.
    pub limited: Option<ScaleBound>,
    /// The state to pass to the next decision.
    pub pending: PendingScale,
}

/// Decides the size of a pool that has `current` nodes. Nothing changes unless all nodes have
/// reported their metrics. Adds the load to `disks`.
pub fn decide_size(
    now_s: i64,
    current: usize,
    load: Option<&Load>,
    targets: &Targets,
    pending: &PendingScale,
    disks: &mut DiskHistory,
) -> ScaleDecision {
    let nodes = current.clamp(targets.min, targets.max);
    let keep =
        |reason| ScaleDecision { nodes, reason, limited: None, pending: PendingScale::default() };
    if nodes != current {
        return keep(format!("{current} is outside {} to {}", targets.min, targets.max));
    }
    let Some(load) = load.filter(|load| load.nodes > 0) else {
        return keep("not all nodes reported metrics".to_owned());
    };
    let by_disks = disks.update(now_s, current, load, targets);
    let (wish, reason) = desired_nodes(current, load, targets, by_disks);
    let limited = match wish {
        wish if wish > targets.max => Some(ScaleBound::Max),
        wish if wish < targets.min => Some(ScaleBound::Min),
        _ => None,
    };
    let wish = wish.clamp(targets.min, targets.max);
    let (next, since, after_s) = match wish.cmp(&current) {
        Ordering::Equal => return ScaleDecision { limited, ..keep(reason) },
        Ordering::Greater => (wish, pending.more_since_s, targets.up_after_s),
        Ordering::Less => {
            (limit_shrinking(current, wish, pending), pending.fewer_since_s, targets.down_after_s)
        }
    };
    let reason = if next > wish {
        format!("{reason}; the pool shrinks in steps, and not below its highest recent need")
    } else {
        reason
    };
    let since_s = since.unwrap_or(now_s);
    let for_s = now_s.saturating_sub(since_s);
    if for_s >= after_s {
        return ScaleDecision { nodes: next, limited, ..keep(reason) };
    }
    let pending = if wish > current {
        PendingScale { more_since_s: Some(since_s), fewer_since_s: None, nodes: Some(next) }
    } else {
        PendingScale { more_since_s: None, fewer_since_s: Some(since_s), nodes: Some(next) }
    };
    let reason = format!("{reason}; {next} wanted for {for_s} s of {after_s} s");
    ScaleDecision { limited, pending, ..keep(reason) }
}

/// The next size of a pool that now needs only `wish` of its `current` nodes.
fn limit_shrinking(current: usize, wish: usize, pending: &PendingScale) -> usize {
    let highest_need = pending.fewer_since_s.and(pending.nodes).unwrap_or(0).max(wish);
    highest_need.clamp(current - current * SHRINK_PERCENT_MAX / 100, current)
}

/// The number of nodes that the metrics call for, before bounds and delays.
fn desired_nodes(
    current: usize,
    load: &Load,
    targets: &Targets,
    by_disks: Option<(usize, String)>,
) -> (usize, String) {
    let metrics = [
        ("requests per second", load.requests_s, targets.requests_s),
        ("bytes per second to clients", load.egress_bytes_s, targets.egress_bytes_s),
        ("percent of a processor", load.cpu_percent, targets.cpu_percent),
    ];
    let mut wish: Option<(usize, String)> = None;
    for (what, value, target) in metrics {
        let Some(target) = target.filter(|target| *target > 0.0) else { continue };
        let nodes = nodes_for(current, value, target);
        if wish.as_ref().is_none_or(|(most, _)| nodes > *most) {
            wish = Some((nodes, format!("{value:.0} {what}, {target:.0} per node")));
        }
    }
    let wish = match (wish, by_disks) {
        (Some(load), Some(disks)) if load.0 > disks.0 => load,
        (Some(load), Some(disks)) => (disks.0, format!("{}; {}", load.1, disks.1)),
        (load, disks) => load.or(disks).unwrap_or((0, "no target is set".to_owned())),
    };
    let wish = nodes_for_overload(current, load).filter(|it| it.0 > wish.0).unwrap_or(wish);
    let most = current + (current * GROWTH_PERCENT_MAX / 100).max(1);
    (wish.0.clamp(1, most), wish.1)
}

/// The number of nodes that would serve the refused requests too; `None` without refusals. The targets
/// can miss an overload: a node at its limit of CPU or memory never reaches a higher target.
fn nodes_for_overload(current: usize, load: &Load) -> Option<(usize, String)> {
    if load.refused_s <= 0.0 {
        return None;
    }
    let share = load.refused_s / load.requests_s.max(load.refused_s);
    let nodes = if share * 100.0 < REFUSED_PERCENT_MIN {
        current
    } else {
        to_node_count((current as f64 / (1.0 - share)).ceil())
    };
    Some((nodes, format!("overloaded nodes refuse {:.1} % of the requests", share * 100.0)))
}

/// The number of nodes for one metric: more as soon as the target is exceeded, fewer only well
/// below it.
fn nodes_for(current: usize, value: f64, target: f64) -> usize {
    let nodes = to_node_count((value / target).ceil());
    if nodes >= current {
        return nodes;
    }
    to_node_count((value / (target * (1.0 - SLACK_PERCENT / 100.0))).ceil()).min(current)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is clamped first"
)]
fn to_node_count(nodes: f64) -> usize {
    if nodes.is_nan() { 0 } else { nodes.clamp(0.0, 100_000.0) as usize }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn targets() -> Targets {
        Targets {
            min: 2,
            max: 10,
            requests_s: Some(100.0),
            up_after_s: 30,
            down_after_s: 600,
            ..Targets::default()
        }
    }

    /// Decides for a pool that is not scaled by its disks.
    fn decide_size(
        now_s: i64,
        current: usize,
        load: Option<&Load>,
        targets: &Targets,
        pending: &PendingScale,
    ) -> ScaleDecision {
        super::decide_size(now_s, current, load, targets, pending, &mut DiskHistory::default())
    }

    fn load(requests_s: f64) -> Load {
        Load { nodes: 4, requests_s, ..Load::default() }
    }

    /// Decides every 15 seconds under a constant load. Returns the final size and the number of
    /// changes.
    fn settle(mut now: usize, load: &Load, targets: &Targets) -> (usize, usize) {
        let mut pending = PendingScale::default();
        let mut changes = 0;
        for round in 0..400 {
            let decision = decide_size(round * 15, now, Some(load), targets, &pending);
            changes += usize::from(decision.nodes != now);
            now = decision.nodes;
            pending = decision.pending;
        }
        (now, changes)
    }

    #[test]
    fn pool_grows_only_after_the_scale_up_delay() {
        let first = decide_size(0, 4, Some(&load(700.0)), &targets(), &PendingScale::default());
        assert_eq!(first.nodes, 4, "{first:?}");
        assert!(first.reason.contains("7 wanted for 0 s of 30 s"), "{}", first.reason);
        let then = decide_size(30, 4, Some(&load(700.0)), &targets(), &first.pending);
        assert_eq!(then.nodes, 7, "{then:?}");
        assert_eq!(then.reason, "700 requests per second, 100 per node");
    }

    #[test]
    fn load_peak_restarts_the_scale_down_delay() {
        let first = decide_size(0, 8, Some(&load(100.0)), &targets(), &PendingScale::default());
        assert_eq!((first.nodes, first.pending.fewer_since_s), (8, Some(0)));
        let peak = decide_size(300, 8, Some(&load(790.0)), &targets(), &first.pending);
        assert_eq!(peak.pending, PendingScale::default());
        let again = decide_size(600, 8, Some(&load(100.0)), &targets(), &peak.pending);
        assert_eq!(again.nodes, 8, "the delay restarts: {again:?}");
    }

    /// Decides every 15 seconds, once per rate. Returns the time and the new size of each change.
    fn list_changes(mut nodes: usize, rates: &[f64]) -> Vec<(i64, usize)> {
        let targets = Targets { min: 1, down_after_s: 60, ..targets() };
        let mut pending = PendingScale::default();
        let mut changes = Vec::new();
        for (now_s, rate) in (0..).step_by(15).zip(rates) {
            let decision = decide_size(now_s, nodes, Some(&load(*rate)), &targets, &pending);
            if decision.nodes != nodes {
                changes.push((now_s, decision.nodes));
            }
            nodes = decision.nodes;
            pending = decision.pending;
        }
        changes
    }

    #[test]
    fn highest_need_during_the_delay_decides() {
        assert_eq!(list_changes(4, &[230.0, 230.0, 230.0, 1.0, 1.0]), [(60, 3)]);
        assert_eq!(list_changes(4, &[1.0, 1.0, 230.0, 1.0, 1.0]), [(60, 3)]);
        let after_a_peak = list_changes(4, &[700.0, 1.0, 1.0, 1.0, 1.0, 1.0]);
        assert_eq!(after_a_peak, [(75, 2)], "a peak before the delay does not count");
    }

    #[test]
    fn idle_pool_shrinks_in_steps_with_a_delay_each() {
        assert_eq!(list_changes(10, &[1.0; 30]), [(60, 5), (135, 3), (210, 2), (285, 1)]);
    }

    #[test]
    fn bounds_are_enforced_and_reported() {
        let high = decide_size(0, 10, Some(&load(5_000.0)), &targets(), &PendingScale::default());
        assert_eq!((high.limited, high.nodes), (Some(ScaleBound::Max), 10), "{high:?}");
        let low = decide_size(0, 2, Some(&load(1.0)), &targets(), &PendingScale::default());
        assert_eq!((low.limited, low.nodes), (Some(ScaleBound::Min), 2), "{low:?}");
        let outside = decide_size(0, 20, None, &targets(), &PendingScale::default());
        assert_eq!((outside.limited, outside.nodes), (None, 10), "{outside:?}");
    }

    #[test]
    fn size_is_unchanged_without_metrics() {
        let blind = decide_size(
            900,
            5,
            None,
            &targets(),
            &PendingScale { more_since_s: Some(0), ..PendingScale::default() },
        );
        assert_eq!((blind.nodes, blind.reason.as_str()), (5, "not all nodes reported metrics"));
    }

    /// Each target works alone. With several targets, the one that needs the most nodes wins.
    #[test]
    fn egress_and_cpu_targets_scale_the_pool() {
        let now = PendingScale { more_since_s: Some(0), fewer_since_s: Some(0), nodes: None };
        let busy = Load { egress_bytes_s: 500e6, cpu_percent: 480.0, ..load(100.0) };
        let decided = |targets: &Targets, load: &Load| {
            let decision = decide_size(600, 4, Some(load), targets, &now);
            (decision.nodes, decision.reason)
        };
        let egress = Targets { requests_s: None, egress_bytes_s: Some(100e6), ..targets() };
        let expected_reason =
            "500000000 bytes per second to clients, 100000000 per node".to_owned();
        assert_eq!(decided(&egress, &busy), (5, expected_reason));
        let idle = Load { egress_bytes_s: 100e6, cpu_percent: 60.0, ..busy };
        assert_eq!(decided(&egress, &idle).0, 2);
        let cpu = Targets { requests_s: None, cpu_percent: Some(60.0), ..targets() };
        let said = "480 percent of a processor, 60 per node".to_owned();
        assert_eq!(decided(&cpu, &busy), (8, said.clone()));
        assert_eq!(decided(&cpu, &idle).0, 2);
        let all = Targets { egress_bytes_s: Some(100e6), cpu_percent: Some(60.0), ..targets() };
        assert_eq!(decided(&all, &busy), (8, said));
    }

    #[test]
    fn refusals_grow_a_pool_that_is_below_its_targets_or_keep_its_size() {
        let now = PendingScale { more_since_s: Some(0), fewer_since_s: Some(0), nodes: None };
        for (refused_s, nodes) in [(0.0, 2), (0.5, 4), (2.0, 5), (30.0, 6), (100.0, 8)] {
            let load = Load { refused_s, ..load(100.0) };
            let decision = decide_size(600, 4, Some(&load), &targets(), &now);
            assert_eq!(decision.nodes, nodes, "{decision:?}");
            assert_eq!(decision.reason.starts_with("overloaded"), refused_s > 0.0, "{decision:?}");
        }
    }

    proptest! {
        #[test]
        fn a_steady_load_comes_to_rest_within_bounds(
            start in 1usize..20,
            requests_s in 0.0f64..3_000.0,
        ) {
            let (nodes, changes) = settle(start, &load(requests_s), &targets());
            prop_assert!((2..=10).contains(&nodes));
            prop_assert!(changes <= 20, "the size never settles: {changes} changes");
        }
    }
}
