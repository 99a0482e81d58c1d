//! Autoscaling: scrapes the nodes' counters from `/metrics`, passes their rates since the last
//! sample to `autoscale`, and reports the decision in the status and in events. The figures in the
//! status change at most once per sample.

use std::collections::HashMap;

use futures::future::join_all;
use kube::runtime::events::EventType;
use shoal_base::metrics::CURVE_PERCENTS;
use shoal_base::text::scraped::{find_series, sum};

use super::pool::PoolSnapshot;
use crate::autoscale::{self, DiskNeed, Load, PoolCurve, ScaleBound, ScaleDecision, Targets};
use crate::context::{ConditionReason, Context, NodeSample, PoolSample};
use crate::control::{AdminListener, ControlClient};
use crate::crd::CachePool;
use crate::crd::pool::{Autoscaling, AutoscalingStatus, DiskNeedStatus, PoolStatus};
use crate::observe::pods;
use crate::status::{ConditionUpdate, condition_update, count};

/// Shortest interval between two samples, in seconds.
const SAMPLE_EVERY_S: i64 = 15;
/// Missing metrics are reported only after this many samples, because a new node has none.
const INCOMPLETE_SAMPLES_REPORTED: u32 = 4;
const MEBIBYTE: f64 = 1_048_576.0;
/// Requests, bytes to clients, CPU seconds, bytes from origins. Nodes export
/// each counter from startup, so a missing counter was renamed and must not be read as 0.
const COUNTERS: [&str; 4] = [
    "shoal_edge_requests_total",
    "shoal_edge_response_bytes_total",
    "process_cpu_seconds_total",
    "shoal_origin_bytes_total",
];
/// Release 0.4 refuses nothing, and lacks this counter.
const OVERLOAD_REFUSALS: &str = "shoal_overload_refusals_total";
const MISS_CURVE: &str = "shoal_store_estimated_miss_bytes_total";
const STORE_BUDGET: &str = "shoal_store_budget_bytes";

/// The wanted number of nodes, and what autoscaling reports about it.
pub(super) struct DesiredSize {
    /// The number of nodes.
    pub(super) size: usize,
    /// The last decision; `None` without autoscaling.
    pub(super) status: Option<AutoscalingStatus>,
    limited: Option<ScaleBound>,
    missing_metrics: Option<ConditionReason>,
}

impl DesiredSize {
    /// Without autoscaling.
    pub(super) fn fixed(size: usize) -> Self {
        Self { size, status: None, limited: None, missing_metrics: None }
    }

    /// The last decision, with the limit and the scrape errors from its sample.
    fn decided(size: usize, status: AutoscalingStatus, sample: &PoolSample) -> Self {
        let missing_metrics = (sample.incomplete_count >= INCOMPLETE_SAMPLES_REPORTED).then(|| {
            let why = sample.scrape_error.as_deref().unwrap_or("no node is ready for long enough");
            ("NoFigures", format!("{why}; the number of nodes stays as it is meanwhile"))
        });
        Self { size, status: Some(status), limited: sample.limited, missing_metrics }
    }

    /// The conditions about autoscaling.
    pub(super) fn conditions(&self, pool: &CachePool) -> [ConditionUpdate; 2] {
        let active = match (&self.status, self.missing_metrics.clone()) {
            (None, _) => {
                condition_update("ScalingActive", false, "Off", "spec.autoscaling is not set")
            }
            (_, Some((reason, why))) => condition_update("ScalingActive", false, reason, why),
            _ => condition_update(
                "ScalingActive",
                true,
                "Figures",
                format!("the nodes' metrics are being read; {}", describe_ignored_replicas(pool)),
            ),
        };
        let bounds = pool.spec.autoscaling.as_ref().map(|it| (it.min_replicas, it.max_replicas));
        let (least, most) = bounds.unwrap_or_default();
        let (limited, reason, message) = match self.limited {
            Some(ScaleBound::Max) => {
                let ask = format!("the load needs more nodes than maxReplicas, {most}: raise it");
                (true, "MaxReplicas", ask)
            }
            Some(ScaleBound::Min) => {
                let ask = format!("the load needs fewer nodes than minReplicas, {least}");
                (true, "MinReplicas", ask)
            }
            None => (false, "WithinBounds", "the desired size is within the bounds".to_owned()),
        };
        [active, condition_update("ScalingLimited", limited, reason, message)]
    }
}

/// Decides how many nodes `pool` should have.
pub(super) async fn desired_size(
    context: &Context,
    pool: &CachePool,
    seen: &PoolSnapshot,
) -> DesiredSize {
    let now_s = seen.now_s;
    let plain = usize::try_from(pool.spec.replicas).unwrap_or_default();
    let Some(spec) = &pool.spec.autoscaling else { return DesiredSize::fixed(plain) };
    let before = pool.status.as_ref().and_then(|status| status.autoscaling.clone());
    let now = find_current_size(pool.status.as_ref()).unwrap_or(plain);
    let ignored_replicas = Some(pool.spec.replicas);
    if before.as_ref().and_then(|it| it.ignored_replicas).is_some_and(|it| it != pool.spec.replicas)
    {
        let note = describe_ignored_replicas(pool);
        context.event(pool, EventType::Warning, "ReplicasIgnored", &note).await;
    }
    let old = context.with_pool_memory(pool, |memory| memory.sample.clone());
    let recent = old.as_ref().filter(|old| now_s.saturating_sub(old.at_s) < SAMPLE_EVERY_S);
    if let (Some(old), Some(before)) = (recent, &before) {
        let status = AutoscalingStatus { ignored_replicas, ..before.clone() };
        return DesiredSize::decided(now, status, old);
    }
    let ready = seen.pods.iter().filter(|(_, pod)| pods::unready_since(pod).is_none());
    let nodes: Vec<(String, AdminListener)> =
        ready.filter_map(|(name, pod)| Some((name.clone(), pods::address(pod)?))).collect();
    let (counters, scrape_error) = read_counters(&seen.caller, &nodes).await;
    let mut sample = PoolSample { at_s: now_s, counters, scrape_error, ..PoolSample::default() };
    let figures = old.as_ref().and_then(|old| load_between(old, &sample, &nodes));
    let figures = figures.filter(|figures| figures.nodes > 0);
    let old = old.unwrap_or_default();
    sample.disks = old.disks;
    sample.disks.needs = before.as_ref().map(read_disk_needs).unwrap_or_default();
    let disks = &mut sample.disks;
    let decision =
        autoscale::decide_size(now_s, now, figures.as_ref(), &targets(spec), &old.pending, disks);
    let status = build_status(now_s, before.as_ref(), &decision, &disks.needs, pool.spec.replicas);
    sample.pending = decision.pending;
    sample.limited = decision.limited;
    sample.incomplete_count =
        if figures.is_some() { 0 } else { old.incomplete_count.saturating_add(1) };
    if decision.nodes != now {
        let note = format!("from {now} to {} nodes: {}", decision.nodes, status.reason);
        context.event(pool, EventType::Normal, "Scaled", &note).await;
    }
    let desired = DesiredSize::decided(decision.nodes, status, &sample);
    context.with_pool_memory(pool, |memory| memory.sample = Some(sample));
    desired
}

/// The size from which autoscaling continues; `None` for a new pool. The change that turns autoscaling on
/// usually removes `spec.replicas`, whose default must not shrink the pool.
fn find_current_size(status: Option<&PoolStatus>) -> Option<usize> {
    let status = status?;
    let decided = status.autoscaling.as_ref().map(|it| it.desired_replicas);
    let size = decided.or((status.desired_replicas > 0).then_some(status.desired_replicas))?;
    usize::try_from(size).ok()
}

/// The status after a decision: PURE.
fn build_status(
    now_s: i64,
    before: Option<&AutoscalingStatus>,
    decision: &ScaleDecision,
    needs: &[DiskNeed],
    spec_replicas: i32,
) -> AutoscalingStatus {
    let desired_replicas = count(decision.nodes);
    let unchanged = before.filter(|it| it.desired_replicas == desired_replicas);
    AutoscalingStatus {
        desired_replicas,
        reason: decision.reason.clone(),
        changed_at: unchanged.map_or(now_s, |it| it.changed_at),
        pending_replicas: decision.pending.nodes.map(count),
        ignored_replicas: Some(spec_replicas),
        disk_needs: needs
            .iter()
            .map(|it| DiskNeedStatus { replicas: count(it.nodes), needed_at: it.at_s })
            .collect(),
    }
}

fn read_disk_needs(status: &AutoscalingStatus) -> Vec<DiskNeed> {
    let read = |it: &DiskNeedStatus| {
        Some(DiskNeed { nodes: usize::try_from(it.replicas).ok()?, at_s: it.needed_at })
    };
    status.disk_needs.iter().filter_map(read).collect()
}

fn describe_ignored_replicas(pool: &CachePool) -> String {
    format!(
        "spec.replicas ({}) is ignored: to set the size, change minReplicas and maxReplicas, or \
         remove spec.autoscaling",
        pool.spec.replicas
    )
}

fn targets(spec: &Autoscaling) -> Targets {
    let to_usize = |number: i32| usize::try_from(number).unwrap_or_default();
    Targets {
        min: to_usize(spec.min_replicas),
        max: to_usize(spec.max_replicas),
        requests_s: spec.requests_per_second.map(f64::from),
        egress_bytes_s: spec.egress_mebibytes_per_second.map(|it| f64::from(it) * MEBIBYTE),
        cpu_percent: spec.cpu_percent.map(f64::from),
        origin_saved_percent: spec.origin_saved_percent.map(f64::from),
        up_after_s: i64::from(spec.scale_up_after_seconds),
        down_after_s: i64::from(spec.scale_down_after_seconds),
        keep_cache_s: i64::from(spec.keep_cache_seconds),
    }
}

/// Reads the counters of all nodes. Also returns the first scrape error.
async fn read_counters(
    caller: &ControlClient,
    nodes: &[(String, AdminListener)],
) -> (HashMap<String, NodeSample>, Option<String>) {
    let requests = nodes.iter().map(|(name, host)| async move {
        let text = caller.text(*host, "/metrics").await;
        let read = text.map_err(|_| "does not answer at /metrics of its admin listener".to_owned());
        (name, read.and_then(|text| parse_counters(&text)))
    });
    let mut counters = HashMap::new();
    let mut scrape_error = None;
    for (name, read) in join_all(requests).await {
        match read {
            Ok(own) => {
                counters.insert(name.clone(), own);
            }
            Err(why) => scrape_error = scrape_error.or_else(|| Some(format!("{name} {why}"))),
        }
    }
    (counters, scrape_error)
}

/// The counters of a node, or which one is missing.
fn parse_counters(text: &str) -> Result<NodeSample, String> {
    let mut sums = [0.0; COUNTERS.len()];
    for (own, counter) in sums.iter_mut().zip(COUNTERS) {
        *own = sum(text, counter).ok_or_else(|| {
            format!("exports no {counter} at /metrics: run the same version as the operator")
        })?;
    }
    Ok(NodeSample {
        load: sums,
        refusals: sum(text, OVERLOAD_REFUSALS).unwrap_or(0.0),
        store_bytes: sum(text, STORE_BUDGET),
        miss_bytes: parse_curve(text),
    })
}

fn parse_curve(text: &str) -> Option<[f64; CURVE_PERCENTS.len()]> {
    let series: Vec<_> = find_series(text, MISS_CURVE).collect();
    let mut curve = [0.0; CURVE_PERCENTS.len()];
    for (bytes, percent) in curve.iter_mut().zip(CURVE_PERCENTS.map(|it| it.to_string())) {
        *bytes = series.iter().find(|it| it.label("size_percent") == Some(percent.as_str()))?.value;
    }
    Some(curve)
}

/// Adds the rates of one node's counters to `sums`.
fn add_rates(sums: &mut [f64], then: &[f64], now: &[f64], seconds: f64) {
    // The counters of a restarted process start at zero.
    let has_restarted = then.iter().zip(now).any(|(then, now)| now < then);
    for (sum, (then, now)) in sums.iter_mut().zip(then.iter().zip(now)) {
        let increase = if has_restarted { *now } else { now - then };
        *sum += increase / seconds;
    }
}

/// The load of all nodes between two samples; `None` if one of `nodes` is missing from either
/// sample.
fn load_between(
    before: &PoolSample,
    now: &PoolSample,
    nodes: &[(String, AdminListener)],
) -> Option<Load> {
    let seconds = u32::try_from(now.at_s.saturating_sub(before.at_s)).ok().filter(|s| *s > 0)?;
    let seconds = f64::from(seconds);
    let mut rates = [0.0; COUNTERS.len()];
    let mut refused = [0.0];
    let mut curve = Some(PoolCurve::default());
    for (name, _) in nodes {
        let then = before.counters.get(name)?;
        let now = now.counters.get(name)?;
        add_rates(&mut rates, &then.load, &now.load, seconds);
        add_rates(&mut refused, &[then.refusals], &[now.refusals], seconds);
        curve = curve.and_then(|mut curve| {
            add_rates(&mut curve.miss_bytes_s, &then.miss_bytes?, &now.miss_bytes?, seconds);
            curve.store_bytes += now.store_bytes? / nodes.len() as f64;
            Some(curve)
        });
    }
    let [requests, egress, cpu, origin] = rates;
    Some(Load {
        nodes: nodes.len(),
        requests_s: requests,
        refused_s: refused[0],
        egress_bytes_s: egress,
        cpu_percent: cpu * 100.0,
        origin_bytes_s: origin,
        seconds,
        curve,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# HELP shoal_edge_requests_total x\n\
        shoal_edge_requests_total{tier=\"disk\"} 3\nshoal_edge_requests_total{tier=\"peer\"} 4\n\
        shoal_edge_requests_total_other 9\nprocess_cpu_seconds_total 1.5\n";

    #[test]
    fn status_has_the_latest_load_and_the_pending_change() {
        let targets = Targets {
            min: 1,
            max: 9,
            requests_s: Some(100.0),
            up_after_s: 30,
            ..Targets::default()
        };
        let mut pending = autoscale::PendingScale::default();
        let mut before = None;
        for (now_s, requests_s, expected) in [
            (0, 170.0, (2, None, 0)),
            (15, 190.0, (2, None, 0)),
            (30, 290.0, (2, Some(3), 0)),
            (60, 280.0, (3, None, 60)),
        ] {
            let load = Load { nodes: 2, requests_s, ..Load::default() };
            let disks = &mut autoscale::DiskHistory::default();
            let decision = autoscale::decide_size(now_s, 2, Some(&load), &targets, &pending, disks);
            let needs = [DiskNeed { nodes: 2, at_s: now_s }];
            let status = build_status(now_s, before.as_ref(), &decision, &needs, 2);
            assert_eq!(read_disk_needs(&status), needs);
            assert!(status.reason.starts_with(&format!("{requests_s} requests")), "{status:?}");
            assert_eq!(
                (status.desired_replicas, status.pending_replicas, status.changed_at),
                expected
            );
            pending = decision.pending;
            before = Some(status);
        }
    }

    #[test]
    fn counters_are_summed_over_labels() {
        let is = |counter: &str, wanted: f64| (sum(TEXT, counter).unwrap() - wanted).abs() < 1e-9;
        assert!(is("shoal_edge_requests_total", 7.0));
        assert!(is("process_cpu_seconds_total", 1.5));
    }

    /// A renamed counter must not look like an idle node.
    #[test]
    fn a_counter_that_is_missing_is_not_0() {
        let whole: String = COUNTERS.iter().map(|counter| format!("{counter} 0\n")).collect();
        assert_eq!(parse_counters(&whole), Ok(NodeSample::default()));
        for counter in COUNTERS {
            let why = parse_counters(&whole.replace(counter, "shoal_renamed")).unwrap_err();
            assert!(why.contains(counter), "{why}");
        }
    }

    #[test]
    fn rates_need_two_samples_of_every_node() {
        let nodes = [("a".to_owned(), AdminListener { ip: [127, 0, 0, 1].into(), https: false })];
        let at = |at_s, requests| PoolSample {
            at_s,
            counters: [(
                "a".to_owned(),
                NodeSample {
                    load: [requests, 0.0, 0.0, 0.0],
                    refusals: requests / 2.0,
                    ..NodeSample::default()
                },
            )]
            .into(),
            ..PoolSample::default()
        };
        let load = load_between(&at(100, 50.0), &at(110, 150.0), &nodes).unwrap();
        assert!((load.requests_s - 10.0).abs() < 1e-9, "{load:?}");
        assert!((load.refused_s - 5.0).abs() < 1e-9, "{load:?}");
        let restarted = load_between(&at(100, 50.0), &at(110, 20.0), &nodes).unwrap();
        assert!((restarted.requests_s - 2.0).abs() < 1e-9, "{restarted:?}");
        assert_eq!(load_between(&PoolSample::default(), &at(110, 1.0), &nodes), None);
    }
}
