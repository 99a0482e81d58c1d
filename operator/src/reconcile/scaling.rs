//! Autoscaling: scrapes the nodes' counters from `/metrics`, passes their rates since the last
//! sample to `autoscale`, and reports the decision in the status and in events. The figures in the
//! status change at most once per sample.

use std::collections::HashMap;

use futures::future::join_all;
use kube::runtime::events::EventType;
use shoal_base::text::scraped::sum;

use super::pool::PoolSnapshot;
use crate::autoscale::{self, Load, ScaleBound, ScaleDecision, Targets};
use crate::context::{ConditionReason, Context, PoolSample};
use crate::control::{AdminListener, ControlClient};
use crate::crd::CachePool;
use crate::crd::pool::{Autoscaling, AutoscalingStatus};
use crate::observe::pods;
use crate::status::{ConditionUpdate, condition_update, count};

/// Shortest interval between two samples, in seconds.
const SAMPLE_EVERY_S: i64 = 15;
/// Missing metrics are reported only after this many samples, because a new node has none.
const INCOMPLETE_SAMPLES_REPORTED: u32 = 4;
const MEBIBYTE: f64 = 1_048_576.0;
/// Requests, bytes to clients, CPU seconds, bytes from origins, bytes of ghost hits. Nodes export
/// each counter from startup, so a missing counter was renamed and must not be read as 0.
const COUNTERS: [&str; 5] = [
    "shoal_edge_requests_total",
    "shoal_edge_response_bytes_total",
    "process_cpu_seconds_total",
    "shoal_origin_bytes_total",
    "shoal_store_ghost_hit_bytes_total",
];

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
    let now = before.as_ref().and_then(|it| usize::try_from(it.desired_replicas).ok());
    let now = now.unwrap_or(plain);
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
    let decision =
        autoscale::decide_size(now_s, now, figures.as_ref(), &targets(spec), &old.pending);
    let status = build_status(now_s, before.as_ref(), &decision, pool.spec.replicas);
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

/// The status after a decision: PURE.
fn build_status(
    now_s: i64,
    before: Option<&AutoscalingStatus>,
    decision: &ScaleDecision,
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
    }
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
    }
}

/// Reads the counters of all nodes. Also returns the first scrape error.
async fn read_counters(
    caller: &ControlClient,
    nodes: &[(String, AdminListener)],
) -> (HashMap<String, [f64; 5]>, Option<String>) {
    let requests = nodes.iter().map(|(name, host)| async move {
        let text = caller.text(*host, "/metrics").await;
        let read = text.map_err(|_| "does not answer at /metrics of its admin listener".to_owned());
        (name, read.and_then(|text| parse_counters(&text)))
    });
    let (mut counters, mut scrape_error) = (HashMap::new(), None);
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
fn parse_counters(text: &str) -> Result<[f64; 5], String> {
    let mut sums = [0.0; 5];
    for (own, counter) in sums.iter_mut().zip(COUNTERS) {
        *own = sum(text, counter).ok_or_else(|| {
            format!("exports no {counter} at /metrics: run the same version as the operator")
        })?;
    }
    Ok(sums)
}

/// The load of all nodes between two samples; `None` if one of `nodes` is missing from either
/// sample.
fn load_between(
    before: &PoolSample,
    now: &PoolSample,
    nodes: &[(String, AdminListener)],
) -> Option<Load> {
    let seconds = u32::try_from(now.at_s.saturating_sub(before.at_s)).ok().filter(|s| *s > 0)?;
    let mut increases = [0.0; 5];
    for (name, _) in nodes {
        let (then, now) = (before.counters.get(name)?, now.counters.get(name)?);
        for (sum, (then, now)) in increases.iter_mut().zip(then.iter().zip(now)) {
            // The counters of a restarted process start at zero.
            *sum += if now >= then { now - then } else { *now };
        }
    }
    let [requests, egress, cpu, origin, ghost] = increases.map(|sum| sum / f64::from(seconds));
    Some(Load {
        nodes: nodes.len(),
        requests_s: requests,
        egress_bytes_s: egress,
        cpu_percent: cpu * 100.0,
        origin_bytes_s: origin,
        ghost_bytes_s: ghost,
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
            let decision = autoscale::decide_size(now_s, 2, Some(&load), &targets, &pending);
            let status = build_status(now_s, before.as_ref(), &decision, 2);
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
        assert_eq!(parse_counters(&whole), Ok([0.0; 5]));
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
            counters: [("a".to_owned(), [requests, 0.0, 0.0, 0.0, 0.0])].into(),
            ..PoolSample::default()
        };
        let load = load_between(&at(100, 50.0), &at(110, 150.0), &nodes).unwrap();
        assert!((load.requests_s - 10.0).abs() < 1e-9, "{load:?}");
        let restarted = load_between(&at(100, 50.0), &at(110, 20.0), &nodes).unwrap();
        assert!((restarted.requests_s - 2.0).abs() < 1e-9, "{restarted:?}");
        assert_eq!(load_between(&PoolSample::default(), &at(110, 1.0), &nodes), None);
    }
}
