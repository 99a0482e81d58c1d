//! The operator's metrics. Label values come from fixed sets: kinds, steps and gates.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use shoal_base::metrics::Metrics;

/// The kinds that are reconciled.
const KINDS: [&str; 6] =
    ["CacheCluster", "CachePool", "CacheSite", "CachePurge", "CachePrefetch", "CachePin"];
/// The kinds with plans.
const KINDS_WITH_PLANS: [&str; 2] = ["CacheCluster", "CachePool"];

/// An object's kind, and its namespace and name.
type ObjectKey = (&'static str, String);

/// The operator's metrics. Clones share them.
#[derive(Clone, Debug)]
pub struct OperatorMetrics {
    registry: Metrics,
    /// Successful reconciliations, by kind.
    pub reconciles: IntCounterVec,
    /// Failed reconciliations, by kind.
    pub failures: IntCounterVec,
    /// Completed steps, by name.
    pub steps: IntCounterVec,
    /// Writes to the API server.
    pub writes: IntCounter,
    /// 1 while this process leads.
    pub leading: IntGauge,
    /// 1 while the API server has all CRDs.
    pub definitions: IntGauge,
    /// Objects that cannot be parsed, by kind.
    pub unreadable: IntCounterVec,
    /// Certificates issued.
    pub certificates: IntCounter,
    waiting: IntGaugeVec,
    unpinned: IntGauge,
    started: IntGaugeVec,
    objects: Arc<Mutex<ObjectMetrics>>,
}

/// Per-object values. Scrapes report their aggregates.
#[derive(Debug, Default)]
struct ObjectMetrics {
    /// The gates for which the steps of each object wait.
    gates: BTreeMap<ObjectKey, Vec<String>>,
    /// The start of each running reconciliation, in Unix seconds.
    started_s: BTreeMap<ObjectKey, i64>,
    /// The images in use without a pin, by cluster.
    unpinned: BTreeMap<String, i32>,
}

impl OperatorMetrics {
    /// Registers the metrics of an operator of this version.
    ///
    /// # Errors
    /// When a name is already registered.
    pub fn new(version: &str) -> Result<Self, prometheus::Error> {
        let m = Metrics::new()?;
        let metrics = Self {
            reconciles: m.counters(
                "shoal_operator_reconciles_total",
                "Reconciliations that succeeded, by kind.",
                "kind",
            )?,
            failures: m.counters(
                "shoal_operator_failures_total",
                "Reconciliations that failed and are repeated, by kind.",
                "kind",
            )?,
            steps: m.counters("shoal_operator_steps_total", "Steps completed, by name.", "step")?,
            waiting: m.gauges(
                "shoal_operator_waiting_steps",
                "Steps that wait, by kind and by the gate that they wait for.",
                "kind gate",
            )?,
            writes: m.counter(
                "shoal_operator_writes_total",
                "Writes to the API server. There are none while nothing changes.",
            )?,
            started: m.gauges(
                "shoal_operator_reconcile_started_timestamp_seconds",
                "Start of the oldest running reconciliation, in Unix seconds, by kind; 0 \
                 without one.",
                "kind",
            )?,
            leading: m.gauge("shoal_operator_leading", "1 while this process is the leader.")?,
            definitions: m.gauge(
                "shoal_operator_definitions_present",
                "1 while the API server has all of Shoal's custom resource definitions.",
            )?,
            unreadable: m.counters(
                "shoal_operator_unreadable_objects_total",
                "Times that an object could not be parsed and was skipped, by kind.",
                "kind",
            )?,
            certificates: m
                .counter("shoal_operator_certificates_issued_total", "Certificates issued.")?,
            unpinned: m.gauge(
                "shoal_operator_unpinned_images",
                "Images in use that pinImages selects, and could not pin.",
            )?,
            objects: Arc::default(),
            registry: m.clone(),
        };
        let info =
            m.gauges("shoal_operator_info", "1, with the operator's version as label.", "version")?;
        info.with_label_values(&[version]).set(1);
        // Every series exists from the start, because a rate ignores the first value of a series.
        for kind in KINDS {
            for counter in [&metrics.reconciles, &metrics.failures, &metrics.unreadable] {
                counter.with_label_values(&[kind]);
            }
        }
        Ok(metrics)
    }

    /// Stores when the running reconciliation of an object started; `None` when it has ended.
    pub fn set_started(&self, kind: &'static str, namespace: &str, name: &str, at_s: Option<i64>) {
        let mut objects = self.objects.lock();
        let key = (kind, format!("{namespace}/{name}"));
        match at_s {
            Some(at_s) => objects.started_s.insert(key, at_s),
            None => objects.started_s.remove(&key),
        };
    }

    /// Stores the gates for which the steps of an object wait; none for a deleted object.
    pub fn set_waiting(&self, kind: &'static str, namespace: &str, name: &str, gates: Vec<String>) {
        let mut objects = self.objects.lock();
        let key = (kind, format!("{namespace}/{name}"));
        if gates.is_empty() {
            objects.gates.remove(&key)
        } else {
            objects.gates.insert(key, gates)
        };
    }

    /// Stores how many images a cluster could not pin.
    pub fn set_unpinned(&self, namespace: &str, name: &str, images: i32) {
        let all = &mut self.objects.lock().unpinned;
        all.insert(format!("{namespace}/{name}"), images);
        all.retain(|_, images| *images > 0);
        self.unpinned.set(all.values().copied().map(i64::from).sum());
    }

    /// Formats all metrics as Prometheus text.
    pub fn text(&self) -> String {
        // Locked until the text is complete, so that scrapes do not reset each other's gauges.
        let objects = self.objects.lock();
        for kind in KINDS {
            let own = objects.started_s.iter().filter(|((of, _), _)| *of == kind);
            let oldest = own.map(|(_, at_s)| *at_s).min().unwrap_or_default();
            self.started.with_label_values(&[kind]).set(oldest);
        }
        self.waiting.reset();
        KINDS_WITH_PLANS
            .into_iter()
            .for_each(|kind| self.waiting.with_label_values(&[kind, ""]).set(0));
        for ((kind, _), gates) in &objects.gates {
            gates
                .iter()
                .for_each(|gate| self.waiting.with_label_values(&[*kind, gate.as_str()]).inc());
        }
        let text = self.registry.text().unwrap_or_else(|error| {
            tracing::warn!(%error, "the metrics could not be encoded");
            Vec::new()
        });
        String::from_utf8(text).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(metrics: &OperatorMetrics, line: &str) -> bool {
        metrics.text().lines().any(|found| found == line)
    }

    #[test]
    fn waiting_steps_are_counted_by_gate_and_removed_with_their_object() {
        let metrics = OperatorMetrics::new("1.2.3").unwrap();
        let gates = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let waits = |gate: &str, count: u32| {
            let line = format!(
                "shoal_operator_waiting_steps{{gate=\"{gate}\",kind=\"CachePool\"}} {count}"
            );
            shown(&metrics, &line)
        };
        assert!(waits("", 0), "{}", metrics.text());
        metrics.set_waiting("CachePool", "a", "one", gates(&["HandOff", "OneAtATime"]));
        metrics.set_waiting("CachePool", "b", "one", gates(&["HandOff"]));
        metrics.set_waiting("CacheCluster", "a", "one", gates(&["Quorum"]));
        assert!(waits("HandOff", 2) && waits("OneAtATime", 1), "{}", metrics.text());
        metrics.set_waiting("CachePool", "a", "one", gates(&["Stalled"]));
        assert!(waits("HandOff", 1) && waits("Stalled", 1), "{}", metrics.text());
        assert!(!metrics.text().contains("OneAtATime"), "{}", metrics.text());
        metrics.set_waiting("CachePool", "a", "one", Vec::new());
        metrics.set_waiting("CachePool", "b", "one", Vec::new());
        assert!(waits("", 0) && !metrics.text().contains("HandOff"), "{}", metrics.text());
        assert!(shown(&metrics, r#"shoal_operator_info{version="1.2.3"} 1"#));
        assert!(metrics.text().contains("process_resident_memory_bytes"));
    }

    #[test]
    fn oldest_running_reconciliation_is_exported() {
        let metrics = OperatorMetrics::new("1.2.3").unwrap();
        metrics.set_started("CachePool", "a", "stuck", Some(100));
        metrics.set_started("CachePool", "a", "quick", Some(160));
        metrics.set_started("CachePool", "a", "quick", None);
        let line = r#"shoal_operator_reconcile_started_timestamp_seconds{kind="CachePool"} 100"#;
        assert!(shown(&metrics, line), "{}", metrics.text());
        metrics.set_started("CachePool", "a", "stuck", None);
        let line = r#"shoal_operator_reconcile_started_timestamp_seconds{kind="CachePool"} 0"#;
        assert!(shown(&metrics, line), "{}", metrics.text());
    }
}
