//! PURE. Decides how many nodes a pool needs for their disks, from the nodes' miss curves.
//!
//! The curves give the origin's traffic for every number of nodes, so the *need* does not depend on
//! the pool's present size. Growing therefore cannot remove the reason for growing. Three rules keep
//! the need steady:
//!
//! - Samples are summed over a *window*, which ends after enough missed bytes. A cache changes at the
//!   pace of its misses: in seconds or in days.
//! - A node is added at the spec's threshold, and removed only below half of it.
//! - The highest need of the last `keep_cache_s` decides, so the cache outlasts a quiet night.
//!
//! When nodes come or go, keys change their owners, and the curves are *unsettled* until the new
//! owners have seen those keys. The need cannot rise meanwhile.

use shoal_base::metrics::CURVE_PERCENTS;

use super::{Load, Targets};

/// Origin traffic below this rate does not justify another node.
const ORIGIN_FLOOR_BYTES_S: f64 = 1_048_576.0;
/// A window ends after misses of this share of one store, which are about 500 sampled objects.
const WINDOW_STORES: f64 = 0.5;
/// Fewest windows per `keep_cache_s`, however few the misses are.
const WINDOWS_MIN: f64 = 4.0;
/// Savings below this share of one store are too few sampled objects to add a node.
const EVIDENCE_STORES: f64 = 1.0 / 64.0;
/// A node is added once origins have sent this many stores in windows that needed it. A shorter
/// shortage ends by itself, as when the objects return that a crawler has displaced.
const SHORTAGE_STORES: f64 = 1.0;
/// A node stays while it reaches this share of the thresholds.
const KEEP_SHARE: f64 = 0.5;
/// The same with unsettled curves, in which a new node seems to save nothing.
const UNSETTLED_KEEP_SHARE: f64 = 0.125;
/// Most needs that are remembered.
const NEEDS_MAX: usize = 16;

/// The sum of the nodes' miss curves.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PoolCurve {
    /// The mean budget of a node's store.
    pub store_bytes: f64,
    /// Missed bytes per second at each of [`CURVE_PERCENTS`].
    pub miss_bytes_s: [f64; CURVE_PERCENTS.len()],
}

impl PoolCurve {
    /// Missed bytes per second at any size. The curve is level beyond its ends.
    fn interpolate(&self, percent: f64) -> f64 {
        let sizes = CURVE_PERCENTS.map(f64::from);
        let above = sizes.partition_point(|size| *size < percent).clamp(1, sizes.len() - 1);
        let below = above - 1;
        let share = ((percent - sizes[below]) / (sizes[above] - sizes[below])).clamp(0.0, 1.0);
        self.miss_bytes_s[below] * (1.0 - share) + self.miss_bytes_s[above] * share
    }

    /// Missed bytes per second at the next estimated size, which are at most those at `percent`.
    fn find_lower_bound(&self, percent: usize) -> f64 {
        let above = CURVE_PERCENTS.partition_point(|size| (*size as usize) < percent);
        self.miss_bytes_s[above.min(CURVE_PERCENTS.len() - 1)]
    }
}

/// A number of nodes whose disks were needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskNeed {
    /// The number of nodes.
    pub nodes: usize,
    /// When they were last needed, in Unix seconds.
    pub at_s: i64,
}

/// The sum of consecutive samples.
#[derive(Clone, Debug, Default)]
struct CurveWindow {
    seconds: f64,
    /// What origins would have sent, by the number of nodes, up to one more than the maximum.
    origin_bytes: Vec<f64>,
    /// By how much interpolation may overstate `origin_bytes`. That part must not raise the need, or a
    /// peak of requests would leave a further node behind.
    uncertain_bytes: Vec<f64>,
    /// The misses with one node fewer than are needed.
    missed_bytes: f64,
    is_unsettled: bool,
}

impl CurveWindow {
    fn sent_bytes(&self, nodes: usize) -> f64 {
        self.origin_bytes[nodes].max(0.0)
    }

    /// The most bytes that further nodes save each, with up to `most` nodes in all. Content that is read
    /// in a cycle may need several more nodes before any of them helps.
    fn saved_bytes(&self, nodes: usize, most: usize) -> f64 {
        let per_node =
            |more: usize| (self.sent_bytes(nodes) - self.sent_bytes(more)) / (more - nodes) as f64;
        (nodes + 1..=most.max(nodes + 1)).map(per_node).fold(0.0, f64::max)
    }

    fn saved_percent(&self, nodes: usize, most: usize) -> f64 {
        100.0 * self.saved_bytes(nodes, most) / self.sent_bytes(nodes).max(1.0)
    }

    /// The need in this window, given the need `held` so far and the `current` size.
    fn find_need(&self, held: usize, current: usize, store_bytes: f64, targets: &Targets) -> usize {
        let least_percent = targets.origin_saved_percent.unwrap_or_default();
        let is_too_small = |nodes: usize, most: usize, share: f64| {
            self.sent_bytes(nodes) >= share * ORIGIN_FLOOR_BYTES_S * self.seconds
                && self.saved_percent(nodes, most) >= share * least_percent
        };
        let mut nodes = held;
        while nodes <= current
            && is_too_small(nodes, targets.max, 1.0)
            && self.saved_bytes(nodes, targets.max) - self.uncertain_bytes[nodes]
                >= EVIDENCE_STORES * store_bytes
        {
            nodes += 1;
        }
        if nodes > held {
            return if self.is_unsettled { held } else { nodes };
        }
        let share = if self.is_unsettled { UNSETTLED_KEEP_SHARE } else { KEEP_SHARE };
        let smallest_known = (current * CURVE_PERCENTS[0] as usize).div_ceil(100);
        while nodes > smallest_known && !is_too_small(nodes - 1, held, share) {
            nodes -= 1;
        }
        nodes
    }

    fn describe(&self, nodes: usize, targets: &Targets) -> String {
        let rate = |nodes: usize| self.sent_bytes(nodes) / self.seconds;
        let fewer = if nodes > 1 {
            format!(", and {:.0} with one node fewer", rate(nodes - 1))
        } else {
            String::new()
        };
        format!(
            "at a size of {nodes}, origins send {:.0} bytes per second{fewer}; one more node would \
             save {:.0}%, worth it from {:.0}% of at least 1 MiB/s",
            rate(nodes),
            self.saved_percent(nodes, targets.max),
            targets.origin_saved_percent.unwrap_or_default(),
        )
    }
}

/// What is known about the need for disks. Only `needs` must outlast a restart of the operator.
#[derive(Clone, Debug, Default)]
pub struct DiskHistory {
    /// The highest recent need, followed by the lower ones since then.
    pub needs: Vec<DiskNeed>,
    window: CurveWindow,
    /// The pool's size at the last sample.
    sampled_nodes: Option<usize>,
    /// The bytes that must still be missed until the curves have settled.
    unsettled_bytes: f64,
    /// What origins have sent in the latest windows that needed more nodes.
    shortage_bytes: f64,
    /// The figures of the last window.
    summary: Option<String>,
}

impl DiskHistory {
    /// Adds a sample of a pool whose `current` size is within its bounds. Returns the needed nodes with
    /// the reason; `None` if the pool is not scaled by its disks.
    pub(super) fn update(
        &mut self,
        now_s: i64,
        current: usize,
        load: &Load,
        targets: &Targets,
    ) -> Option<(usize, String)> {
        if targets.origin_saved_percent.is_none() {
            *self = Self::default();
            return None;
        }
        // It may be night, so the disks count as needed until a whole period has shown otherwise.
        if self.needs.is_empty() {
            self.needs.push(DiskNeed { nodes: current, at_s: now_s });
        }
        let held = self.needs[0].nodes.clamp(targets.min, targets.max);
        let Some(curve) = &load.curve else {
            return Some((held, "a node exports no miss curve: upgrade the members".to_owned()));
        };
        // Otherwise nodes are starting or draining, and it is unknown how many of them own keys.
        if load.nodes == current {
            self.add_sample(held, load, curve, targets);
        }
        let has_enough = self.window.missed_bytes >= WINDOW_STORES * curve.store_bytes
            || self.window.seconds * WINDOWS_MIN >= targets.keep_cache_s as f64;
        if load.nodes == current && has_enough && self.window.seconds >= targets.up_after_s as f64 {
            let window = std::mem::take(&mut self.window);
            let nodes = window.find_need(held, current, curve.store_bytes, targets);
            let nodes = self.confirm_growth(&window, held, nodes, curve.store_bytes);
            self.summary = Some(window.describe(held.min(current), targets));
            self.remember(DiskNeed { nodes, at_s: now_s }, targets.keep_cache_s);
        }
        Some((self.needs[0].nodes, self.describe(now_s, targets)))
    }

    fn add_sample(&mut self, held: usize, load: &Load, curve: &PoolCurve, targets: &Targets) {
        let missed = |nodes: usize| {
            curve.interpolate(100.0 * nodes as f64 / load.nodes as f64) * load.seconds
        };
        let changed =
            self.sampled_nodes.replace(load.nodes).map_or(1, |it| it.abs_diff(load.nodes));
        self.unsettled_bytes = self.unsettled_bytes.max(changed as f64 * curve.store_bytes);
        if self.window.origin_bytes.len() != targets.max + 2 {
            let zeros = vec![0.0; targets.max + 2];
            self.window = CurveWindow {
                origin_bytes: zeros.clone(),
                uncertain_bytes: zeros,
                ..CurveWindow::default()
            };
        }
        // What the curves do not explain, such as uncacheable responses, is the same at every size.
        let other_bytes = load.origin_bytes_s * load.seconds - missed(load.nodes);
        for (nodes, sum) in self.window.origin_bytes.iter_mut().enumerate() {
            *sum += other_bytes + missed(nodes);
        }
        for (nodes, sum) in self.window.uncertain_bytes.iter_mut().enumerate().take(load.nodes) {
            *sum += missed(nodes) - curve.find_lower_bound(100 * nodes / load.nodes) * load.seconds;
        }
        self.window.seconds += load.seconds;
        self.window.missed_bytes += missed(held.saturating_sub(1).max(1));
        self.window.is_unsettled |= self.unsettled_bytes > 0.0;
        self.unsettled_bytes -= missed(held);
    }

    /// Returns `wanted`, but no more than `held` until the shortage has lasted.
    fn confirm_growth(
        &mut self,
        window: &CurveWindow,
        held: usize,
        wanted: usize,
        store_bytes: f64,
    ) -> usize {
        let sent_bytes = window.sent_bytes(held);
        if wanted <= held {
            // A quiet night does not show that the shortage has ended.
            if sent_bytes >= ORIGIN_FLOOR_BYTES_S * window.seconds {
                self.shortage_bytes = 0.0;
            }
            return wanted;
        }
        self.shortage_bytes += sent_bytes;
        if self.shortage_bytes < SHORTAGE_STORES * store_bytes {
            return held;
        }
        self.shortage_bytes = 0.0;
        wanted
    }

    fn remember(&mut self, mut need: DiskNeed, keep_cache_s: i64) {
        self.needs
            .retain(|it| it.nodes > need.nodes && need.at_s.saturating_sub(it.at_s) < keep_cache_s);
        if self.needs.len() >= NEEDS_MAX {
            need.nodes = self.needs.pop().map_or(need.nodes, |lowest| lowest.nodes);
        }
        self.needs.push(need);
    }

    fn describe(&self, now_s: i64, targets: &Targets) -> String {
        let summary = self.summary.as_deref().unwrap_or("too few misses so far to judge the disks");
        match self.needs[..] {
            [highest, _, ..] => format!(
                "{summary}; {} nodes were needed {} s ago, and keepCacheSeconds is {}",
                highest.nodes,
                now_s.saturating_sub(highest.at_s),
                targets.keep_cache_s
            ),
            _ => summary.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The need after 25 minutes with a constant curve, which `misses` gives by the size in percent.
    fn find_need(nodes: usize, max: usize, misses: Option<fn(u32) -> f64>) -> usize {
        let targets = Targets {
            min: 1,
            max,
            origin_saved_percent: Some(10.0),
            keep_cache_s: 600,
            ..Targets::default()
        };
        let curve =
            misses.map(|it| PoolCurve { store_bytes: 1e8, miss_bytes_s: CURVE_PERCENTS.map(it) });
        let origin_bytes_s = misses.map_or(0.0, |it| it(100));
        let load = Load { nodes, seconds: 15.0, origin_bytes_s, curve, ..Load::default() };
        let mut history = DiskHistory::default();
        (0..100).fold(0, |_, round| history.update(round * 15, nodes, &load, &targets).unwrap().0)
    }

    #[test]
    fn node_stays_if_the_origin_would_suffer_without_it() {
        assert_eq!(find_need(2, 9, Some(|size| if size < 80 { 5e6 } else { 0.0 })), 2);
        assert_eq!(find_need(2, 9, Some(|size| if size < 50 { 5e6 } else { 0.0 })), 1);
    }

    #[test]
    fn pool_grows_towards_a_distant_saving_only_if_it_can_reach_it() {
        let cycle: fn(u32) -> f64 = |size| if size < 200 { 5e6 } else { 0.0 };
        assert_eq!(find_need(4, 9, Some(cycle)), 5);
        assert_eq!(find_need(4, 6, Some(cycle)), 1);
    }

    #[test]
    fn little_origin_traffic_adds_no_node() {
        assert_eq!(find_need(1, 9, Some(|size| if size < 125 { 9e5 } else { 0.0 })), 1);
    }

    #[test]
    fn nodes_without_a_curve_are_kept() {
        assert_eq!(find_need(4, 9, None), 4);
    }
}
