//! The metrics registry, with one method per kind of metric. Names of labels are separated by
//! spaces.

use std::marker::PhantomData;

use prometheus::core::{Collector, MetricVec};
use prometheus::proto::MetricType;
use prometheus::{
    Encoder, Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    Opts, Registry, TextEncoder,
};

use super::striped::{StripedBuilder, StripedHistogram, StripedVec};

type Result<T> = std::result::Result<T, prometheus::Error>;

/// The process's registry. A duplicate name is an error at start-up.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    registry: Registry,
}

impl Metrics {
    /// Creates a registry that contains the `process_*` metrics.
    ///
    /// # Errors
    /// When a name is already registered.
    pub fn new() -> Result<Self> {
        let metrics = Self::default();
        let process = prometheus::process_collector::ProcessCollector::for_self();
        metrics.registry.register(Box::new(process))?;
        Ok(metrics)
    }

    /// Formats all metrics as Prometheus text.
    ///
    /// # Errors
    /// When a metric cannot be encoded.
    pub fn text(&self) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }

    fn register<M: Collector + Clone + 'static>(&self, metric: Result<M>) -> Result<M> {
        let metric = metric?;
        self.registry.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    /// Registers a counter.
    ///
    /// # Errors
    /// When the name is already registered.
    pub fn counter(&self, name: &str, help: &str) -> Result<IntCounter> {
        self.register(IntCounter::new(name, help))
    }

    /// Registers a gauge.
    ///
    /// # Errors
    /// When the name is already registered.
    pub fn gauge(&self, name: &str, help: &str) -> Result<IntGauge> {
        self.register(IntGauge::new(name, help))
    }

    pub(super) fn seconds(&self, name: &str, help: &str) -> Result<Gauge> {
        self.register(Gauge::new(name, help))
    }

    /// Registers a gauge with labels, whose names are separated by spaces.
    ///
    /// # Errors
    /// When the name is already registered.
    pub fn gauges(&self, name: &str, help: &str, labels: &str) -> Result<IntGaugeVec> {
        self.register(IntGaugeVec::new(Opts::new(name, help), &split(labels)))
    }

    /// Registers a counter with labels, whose names are separated by spaces.
    ///
    /// # Errors
    /// When the name is already registered.
    pub fn counters(&self, name: &str, help: &str, labels: &str) -> Result<IntCounterVec> {
        self.register(IntCounterVec::new(Opts::new(name, help), &split(labels)))
    }

    /// Registers a counter with all values of its label, since Prometheus cannot compute a rate
    /// from the first sample of a series.
    pub(super) fn counters_of(
        &self,
        name: &str,
        help: &str,
        label: &str,
        values: &[&str],
    ) -> Result<IntCounterVec> {
        let counters = self.register(IntCounterVec::new(Opts::new(name, help), &[label]))?;
        values.iter().for_each(|value| drop(counters.with_label_values(&[*value])));
        Ok(counters)
    }

    pub(super) fn histogram(&self, name: &str, help: &str, buckets: &[f64]) -> Result<Histogram> {
        let options = HistogramOpts::new(name, help).buckets(buckets.to_vec());
        self.register(Histogram::with_opts(options))
    }

    pub(super) fn striped_counters(
        &self,
        name: &str,
        help: &str,
        labels: &str,
    ) -> Result<StripedVec> {
        let options = describe_labelled(name, help, labels);
        self.register(MetricVec::create(MetricType::COUNTER, StripedBuilder(PhantomData), options))
    }

    pub(super) fn striped_histograms(
        &self,
        name: &str,
        help: &str,
        labels: &str,
        buckets: &[f64],
    ) -> Result<StripedVec<StripedHistogram>> {
        let options = describe_labelled(name, help, labels).buckets(buckets.to_vec());
        let builder = StripedBuilder(PhantomData);
        self.register(MetricVec::create(MetricType::HISTOGRAM, builder, options))
    }

    #[cfg(test)]
    pub(super) fn histograms(
        &self,
        name: &str,
        help: &str,
        labels: &str,
        buckets: &[f64],
    ) -> Result<prometheus::HistogramVec> {
        let options = HistogramOpts::new(name, help).buckets(buckets.to_vec());
        self.register(prometheus::HistogramVec::new(options, &split(labels)))
    }
}

fn describe_labelled(name: &str, help: &str, labels: &str) -> HistogramOpts {
    HistogramOpts::new(name, help).variable_labels(labels.split(' ').map(str::to_owned).collect())
}

fn split(labels: &str) -> Vec<&str> {
    labels.split(' ').collect()
}
