//! Counters and histograms that every response changes. Each thread writes to a *stripe* of its own, so
//! no cache line moves between the cores. A reader adds the stripes up.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use prometheus::core::{Metric, MetricVec, MetricVecBuilder};
use prometheus::{HistogramOpts, proto};

/// Threads beyond this number share stripes.
const STRIPES_MAX: usize = 64;

/// One per worker thread.
static STRIPES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).min(STRIPES_MAX));

fn find_own_stripe() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static STRIPE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % *STRIPES;
    }
    STRIPE.with(|stripe| *stripe)
}

/// One thread's share of a number. With its reference counts, it fills two cache lines.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(super) struct Stripe(AtomicU64);

impl Stripe {
    pub(super) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }
}

/// A stripe is allocated at its first use, since most series of a site stay at 0.
#[derive(Clone, Debug)]
struct StripedNumber(Arc<[OnceLock<Arc<Stripe>>]>);

impl StripedNumber {
    fn new() -> Self {
        Self((0..*STRIPES).map(|_| OnceLock::new()).collect())
    }

    fn own_stripe(&self) -> &Arc<Stripe> {
        self.0[find_own_stripe()].get_or_init(Arc::default)
    }

    fn sum(&self) -> u64 {
        let stripes = self.0.iter().filter_map(OnceLock::get);
        stripes.map(|stripe| stripe.0.load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
    }
}

/// A counter with a stripe per thread. Clones share it.
#[derive(Clone, Debug)]
pub struct StripedCounter {
    labels: Arc<[proto::LabelPair]>,
    count: StripedNumber,
}

impl StripedCounter {
    /// Adds 1.
    pub fn inc(&self) {
        self.count.own_stripe().add(1);
    }

    /// The sum of all stripes.
    pub fn get(&self) -> u64 {
        self.count.sum()
    }

    /// The calling thread's stripe, for later additions from any thread.
    pub(super) fn share_stripe(&self) -> Arc<Stripe> {
        Arc::clone(self.count.own_stripe())
    }
}

impl Metric for StripedCounter {
    fn metric(&self) -> proto::Metric {
        let mut counter = proto::Counter::default();
        counter.set_value(self.get() as f64);
        let mut metric = proto::Metric::from_label(self.labels.to_vec());
        metric.set_counter(counter);
        metric
    }
}

/// A histogram of durations with a stripe per thread. Clones share it.
#[derive(Clone, Debug)]
pub struct StripedHistogram {
    labels: Arc<[proto::LabelPair]>,
    /// The upper bound of each bucket in seconds, and its count. The last bound is infinite.
    buckets: Arc<[(f64, StripedNumber)]>,
    sum_ns: StripedNumber,
}

impl StripedHistogram {
    /// Counts a duration.
    pub fn observe(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        if let Some((_, count)) = self.buckets.iter().find(|(bound, _)| seconds <= *bound) {
            count.own_stripe().add(1);
        }
        self.sum_ns.own_stripe().add(took.as_nanos() as u64);
    }

    /// The number of observations.
    pub fn get_sample_count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count.sum()).sum()
    }
}

impl Metric for StripedHistogram {
    fn metric(&self) -> proto::Metric {
        let mut buckets = Vec::new();
        let mut total = 0;
        for (bound, count) in self.buckets.iter() {
            total += count.sum();
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(total);
            buckets.extend(bound.is_finite().then_some(bucket));
        }
        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets);
        histogram.set_sample_count(total);
        histogram.set_sample_sum(Duration::from_nanos(self.sum_ns.sum()).as_secs_f64());
        let mut metric = proto::Metric::from_label(self.labels.to_vec());
        metric.set_histogram(histogram);
        metric
    }
}

/// Creates the series of a [`StripedVec`]. Counters ignore the buckets in their options.
#[derive(Clone, Debug)]
pub struct StripedBuilder<M>(pub(super) PhantomData<M>);

/// The series of a striped metric with labels.
pub type StripedVec<M = StripedCounter> = MetricVec<StripedBuilder<M>>;

/// The labels of a series, sorted by name.
fn pair_labels(options: &HistogramOpts, values: &[impl AsRef<str>]) -> Arc<[proto::LabelPair]> {
    let pair = |(name, value): (&String, &_)| {
        let mut pair = proto::LabelPair::default();
        pair.set_name(name.clone());
        pair.set_value(AsRef::<str>::as_ref(value).to_owned());
        pair
    };
    let mut pairs: Vec<_> =
        options.common_opts.variable_labels.iter().zip(values).map(pair).collect();
    pairs.sort();
    pairs.into()
}

impl MetricVecBuilder for StripedBuilder<StripedCounter> {
    type M = StripedCounter;
    type P = HistogramOpts;

    fn build<V: AsRef<str>>(&self, options: &Self::P, values: &[V]) -> prometheus::Result<Self::M> {
        Ok(StripedCounter { labels: pair_labels(options, values), count: StripedNumber::new() })
    }
}

impl MetricVecBuilder for StripedBuilder<StripedHistogram> {
    type M = StripedHistogram;
    type P = HistogramOpts;

    fn build<V: AsRef<str>>(&self, options: &Self::P, values: &[V]) -> prometheus::Result<Self::M> {
        let bounds = options.buckets.iter().copied().chain([f64::INFINITY]);
        Ok(StripedHistogram {
            labels: pair_labels(options, values),
            buckets: bounds.map(|bound| (bound, StripedNumber::new())).collect(),
            sum_ns: StripedNumber::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::Metrics;
    use super::*;

    #[test]
    fn all_threads_together_export_what_ordinary_metrics_would() {
        let [striped, ordinary] = [(); 2].map(|()| Metrics::default());
        let (labels, values, bounds) = ("tier site", ["disk", "docs"], [0.25, 1.0]);
        let counters = striped.striped_counters("a_total", "A.", labels).unwrap();
        let times = striped.striped_histograms("b_seconds", "B.", labels, &bounds).unwrap();
        let plain_counters = ordinary.counters("a_total", "A.", labels).unwrap();
        let plain_times = ordinary.histograms("b_seconds", "B.", labels, &bounds).unwrap();
        let count = |quarters: u64| {
            let took = Duration::from_millis(250 * quarters);
            counters.with_label_values(&values).inc();
            counters.with_label_values(&values).share_stripe().add(quarters);
            times.with_label_values(&values).observe(took);
            plain_counters.with_label_values(&values).inc_by(1 + quarters);
            plain_times.with_label_values(&values).observe(took.as_secs_f64());
        };
        std::thread::scope(|scope| {
            for quarters in 0..7 {
                scope.spawn(move || (0..100).for_each(|_| count(quarters)));
            }
        });
        let text = |metrics: &Metrics| String::from_utf8(metrics.text().unwrap()).unwrap();
        assert!(text(&striped).contains(r#"a_total{site="docs",tier="disk"} 2800"#));
        assert_eq!(text(&striped), text(&ordinary));
    }
}
