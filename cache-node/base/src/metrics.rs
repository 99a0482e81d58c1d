//! Every metric's name, help text and labels, with one struct per subsystem. Labelled metrics are
//! resolved once, here, so that requests only touch atomics. Label values come from closed enums or
//! from the configuration, never from requests.
//!
//! Names follow the Prometheus conventions: `shoal_` prefix, base units, `_total` for counters.

/// Defines a struct of metrics with a function `new` that registers them. A metric's comment is its
/// help text. If a metric has one label, several fields can each hold the series of one label
/// value. The fields after `and` are not metrics and start with their default value.
macro_rules! metrics {
    (
        $(#[$doc:meta])*
        pub struct $name:ident {
            $(
                $(#[doc = $help:literal])+
                $($field:ident $(= $value:literal)?),+: $kind:ty =
                    $method:ident($metric:literal $(, $argument:expr)*);
            )+
        } $(and { $($other:ident: $other_kind:ty,)+ })?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        #[expect(missing_docs, reason = "a metric's help text describes its field")]
        pub struct $name {
            $($(pub $field: $kind,)+)+
            $($($other: $other_kind,)+)?
        }

        impl $name {
            /// Registers the metrics.
            ///
            /// # Errors
            /// When a name is already registered.
            pub fn new(m: &Metrics) -> Result<Self, prometheus::Error> {
                $(
                    let help = concat!($($help),+).trim_start();
                    let metric = m.$method($metric, help $(, $argument)*)?;
                    $(let $field: $kind = metrics!(@field metric $($value)?);)+
                )+
                Ok(Self { $($($field,)+)+ $($($other: Default::default(),)+)? })
            }
        }
    };
    (@field $metric:ident) => { $metric.into() };
    (@field $metric:ident $value:literal) => { $metric.with_label_values(&[$value]) };
}

mod causes;
mod frequent_names;
mod index;
mod labels;
mod machine;
mod memory;
mod miss_curve;
mod overload;
mod pins;
mod regions;
mod registry;
mod sites;
mod store;
mod striped;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use prometheus::{Gauge, Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

pub use causes::{CauseCounter, CauseCounts};
pub use frequent_names::FrequentNames;
pub use index::IndexMetrics;
pub use labels::{
    AdminRefusal, ClientLimit, PerRefusal, PerSource, ResponseSource, StaleReason, StatusClass,
};
pub use machine::{CertificateMetrics, DiskMetrics, MemberMetrics};
pub use memory::MemoryMetrics;
pub use miss_curve::{CURVE_PERCENTS, MissCurveMetrics};
pub use overload::{OverloadCause, PerOverloadCause};
pub use pins::PinMetrics;
pub use regions::RegionMetrics;
pub use registry::Metrics;
pub use sites::{FindingLabels, SiteCounters, SiteMetrics};
pub use store::StoreMetrics;
use striped::Stripe;
pub use striped::{StripedBuilder, StripedCounter, StripedHistogram, StripedVec};
pub use transfer::TransferMetrics;

/// Histogram buckets in seconds, from a memory hit to a stalled origin.
const LATENCY_S: [f64; 15] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];
/// Histogram buckets for the edge, where a memory hit takes tens of microseconds.
const FIRST_BYTE_S: [f64; 17] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0,
];

metrics! {
    /// Metrics of the edge.
    pub struct EdgeMetrics {
        /// Requests answered, by the source of the response.
        requests: PerSource = striped_counters("shoal_edge_requests_total", "tier");
        /// Body bytes sent to clients, by their source.
        response_bytes: PerSource = striped_counters("shoal_edge_response_bytes_total", "tier");
        /// Seconds from a request's arrival to its response headers, by the source of the response.
        first_byte_seconds: PerSource<StripedHistogram> =
            striped_histograms("shoal_edge_first_byte_seconds", "tier", &FIRST_BYTE_S);
        /// Responses with a status of 500 or more that Shoal generated itself.
        errors: IntCounter = counter("shoal_edge_errors_total");
        /// Responses with a status of 500 or more, from Shoal or from an origin. Health checks are
        /// not counted.
        server_errors: IntCounter = counter("shoal_edge_server_errors_total");
        /// Stale responses sent to clients.
        stale_responses: IntCounter = counter("shoal_edge_stale_responses_total");
        /// Bytes of uploads and uncached responses that are buffered for slow clients.
        buffered_bytes: IntGauge = gauge("shoal_edge_buffered_bytes");
        /// Access log lines dropped because their queue was full.
        access_lines_lost: IntCounter = counter("shoal_edge_access_lines_lost_total");
        /// Requests that wait for their turn because the node lacks CPU time.
        waiting_requests: IntGauge = gauge("shoal_edge_waiting_requests");
        /// Open client connections.
        connections: IntGauge = gauge("shoal_edge_connections");
        /// Open client connections that were upgraded to another protocol.
        tunnels: IntGauge = gauge("shoal_edge_tunnels");
    } and {
        sites: Option<SiteMetrics>,
    }
}

impl EdgeMetrics {
    /// Enables per-site counters in addition to the totals.
    #[must_use]
    pub fn by_site(self, sites: SiteMetrics) -> Self {
        Self { sites: Some(sites), ..self }
    }

    /// Counts a response from `tier` whose head was ready after `took`. Returns the counters for
    /// the bytes of its body.
    pub fn record_response(
        &self,
        site: Option<&str>,
        tier: ResponseSource,
        status: u16,
        took: Duration,
    ) -> BodyByteCounters {
        self.requests.get(tier).inc();
        self.first_byte_seconds.get(tier).observe(took);
        let class = StatusClass::from(status);
        // Health checks have no site.
        if class == StatusClass::ServerError && site.is_some() {
            self.server_errors.inc();
        }
        let site_bytes = self.sites.as_ref().zip(site).and_then(|(sites, name)| {
            sites.with(name, |counters| {
                counters.requests.get(tier).inc();
                counters.responses[class as usize].inc();
                if tier == ResponseSource::Edge && class == StatusClass::ClientError {
                    counters.refusals.inc();
                }
                if tier == ResponseSource::Edge
                    && class == StatusClass::Redirection
                    && status != 304
                {
                    counters.own_redirects.inc();
                }
                counters.response_bytes.get(tier).share_stripe()
            })
        });
        BodyByteCounters { all: self.response_bytes.get(tier).share_stripe(), site: site_bytes }
    }

    /// Calls `count` with the counters of a site, if it has any.
    pub fn count_for_site(&self, site: &str, count: impl FnOnce(&SiteCounters)) {
        if let Some(sites) = &self.sites {
            sites.with(site, count);
        }
    }

    /// Counts a stale response, in addition to [`EdgeMetrics::record_response`].
    pub fn count_stale(&self, site: &str, reason: StaleReason) {
        self.stale_responses.inc();
        if let Some(sites) = &self.sites {
            sites.with(site, |counters| counters.stale_responses[reason as usize].inc());
        }
    }
}

/// Counts the bytes of one response body.
#[derive(Clone, Debug)]
pub struct BodyByteCounters {
    all: Arc<Stripe>,
    site: Option<Arc<Stripe>>,
}

impl BodyByteCounters {
    /// Counts further body bytes.
    pub fn add(&self, bytes: u64) {
        self.all.add(bytes);
        if let Some(of_site) = &self.site {
            of_site.add(bytes);
        }
    }
}

metrics! {
    /// Metrics of the export of traces.
    pub struct TelemetryMetrics {
        /// Spans accepted by the collector.
        spans: IntCounter = counter("shoal_otlp_spans_total");
        /// Spans dropped because the queue was full or the collector failed.
        spans_lost: IntCounter = counter("shoal_otlp_spans_lost_total");
    }
}

metrics! {
    /// Metrics of fills and of requests to origins.
    pub struct OriginMetrics {
        /// Requests sent to origins.
        requests: IntCounter = counter("shoal_origin_requests_total");
        /// Body bytes received from origins, cached or passed through.
        bytes: IntCounter = counter("shoal_origin_bytes_total");
        /// Failed requests to origins: no connection, time-out, or interrupted response.
        failures: IntCounter = counter("shoal_origin_failures_total");
        /// Responses with a status of 500 or more from origins.
        server_errors: IntCounter = counter("shoal_origin_server_errors_total");
        /// Responses 429 Too Many Requests from origins.
        throttled: IntCounter = counter("shoal_origin_throttled_total");
        /// Responses 304 Not Modified from origins.
        not_modified: IntCounter = counter("shoal_origin_not_modified_total");
        /// Fills started.
        fills: IntCounter = counter("shoal_fills_total");
        /// Fills continued after their node or the connection to the origin was lost.
        fills_resumed: IntCounter = counter("shoal_fills_resumed_total");
        /// Range requests that fills sent beside their first connection, for speed or for a waiting client.
        fill_splits: IntCounter = counter("shoal_fill_splits_total");
        /// Compressed copies that this node has made.
        compressions: IntCounter = counter("shoal_compressions_total");
        /// Seconds that requests to origins waited for their site's budget, refused ones included.
        budget_wait_seconds: Histogram = histogram("shoal_origin_budget_wait_seconds", &LATENCY_S);
        /// Requests that Shoal did not send to an origin, by the limit that refused them: `node`, `budget` or `pause`.
        limited_by_node = "node", limited_by_budget = "budget", limited_by_pause = "pause": IntCounter =
            counters("shoal_origin_limited_total", "limit");
        /// Requests that the node refused for lack of `cpu` or `memory`.
        overload_refusals: PerOverloadCause = counters("shoal_overload_refusals_total", "cause");
    } and {
        sites: Option<SiteMetrics>,
        site: Option<Arc<SiteCounters>>,
    }
}

impl OriginMetrics {
    /// Enables per-site counters in addition to the totals.
    #[must_use]
    pub fn by_site(self, sites: SiteMetrics) -> Self {
        Self { sites: Some(sites), ..self }
    }

    /// The metrics for requests of one site.
    #[must_use]
    pub fn for_site(&self, site: &str) -> Self {
        let counters = self.sites.as_ref().and_then(|sites| sites.get(site));
        Self { site: counters, ..self.clone() }
    }

    /// Counts a request to an origin.
    pub fn count_request(&self) {
        self.count(&self.requests, 1, |site| &site.origin_requests);
    }

    /// Counts a response from an origin.
    pub fn count_response(&self, status: u16) {
        let class = StatusClass::from(status);
        if class == StatusClass::ServerError {
            self.server_errors.inc();
        }
        if status == 429 {
            self.count(&self.throttled, 1, |site| &site.origin_throttled);
        }
        if let Some(site) = &self.site {
            site.origin_responses[class as usize].inc();
        }
    }

    /// Counts a redirect that makes a client bypass the cache.
    pub fn count_unfollowed_redirect(&self) {
        if let Some(site) = &self.site {
            site.unfollowed_redirects.inc();
        }
    }

    /// Counts a response that contributes to a finding about the site, with the names behind its cause.
    pub fn count_cause(&self, cause: &'static str, names: &[String]) {
        if let Some(site) = &self.site {
            site.causes.count(cause);
            site.causes.names.count(cause, names);
        }
    }

    /// Counts received body bytes.
    pub fn count_received_bytes(&self, bytes: u64) {
        self.count(&self.bytes, bytes, |site| &site.origin_bytes);
    }

    /// Counts a failed request or an interrupted response.
    pub fn count_failure(&self) {
        self.count(&self.failures, 1, |site| &site.origin_failures);
    }

    /// Counts the failure of a response that is already counted.
    pub fn count_broken_body(&self) {
        self.count_failure();
        if let Some(site) = &self.site {
            site.origin_broken_bodies.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
    }

    fn count(&self, all: &IntCounter, by: u64, site_counter: fn(&SiteCounters) -> &IntCounter) {
        all.inc_by(by);
        if let Some(site) = &self.site {
            site_counter(site).inc_by(by);
        }
    }
}

metrics! {
    /// Metrics of a node's session with the super-node tier.
    pub struct DirectoryMetrics {
        /// 1 while the session lease is valid.
        session: IntGauge = gauge("shoal_session_up");
        /// 1 while the node has a session lease, or most nodes have none. At 0 it may be cut off, and
        /// revalidates with origins.
        knows_all_purges: IntGauge = gauge("shoal_knows_all_purges");
        /// Sessions started.
        sessions: IntCounter = counter("shoal_sessions_begun_total");
        /// Calls to super-nodes that failed and were repeated at another one.
        failures: IntCounter = counter("shoal_directory_failures_total");
        /// Purges that the node keeps because they may still affect stored objects.
        fences: IntGauge = gauge("shoal_fences");
        /// Invalidations after clients' writes, and failed purges, that the tier has not committed yet.
        invalidations: IntGauge = gauge("shoal_invalidations_pending");
        /// Position of the newest purge that the node has applied.
        fence_position: IntGauge = gauge("shoal_fence_position");
        /// How far the node's clock is ahead of its super-node's; negative if it is behind.
        clock_skew_seconds: Gauge = seconds("shoal_clock_skew_seconds");
    }
}

metrics! {
    /// Metrics of refused calls from other members.
    pub struct RefusalMetrics {
        /// Refused calls from other members, by kind of fault.
        kinds: IntCounterVec = counters_of("shoal_refused_requests_total", "kind",
            &["invalid", "denied", "corrupt", "malformed", "oversized", "unknown"]);
    }
}

impl RefusalMetrics {
    /// The counter for one kind of refusal.
    pub fn refused(&self, kind: &'static str) -> IntCounter {
        self.kinds.with_label_values(&[kind])
    }
}

metrics! {
    /// Metrics of a member's mode.
    pub struct ModeMetrics {
        /// 1 for the member's current mode (pure, hybrid, super-node), 0 for the others.
        modes: IntGaugeVec = gauges("shoal_mode", "mode");
        /// Changes of mode.
        changes: IntCounter = counter("shoal_mode_changes_total");
    }
}

metrics! {
    /// Metrics of a node that hands its objects over before it leaves.
    pub struct DrainMetrics {
        /// 1 while the node is draining.
        draining: IntGauge = gauge("shoal_draining");
        /// Objects that a draining node still has to check or hand over.
        objects_left: IntGauge = gauge("shoal_drain_objects_left");
        /// Objects handed over because the draining node had the last copy.
        objects: IntCounter = counter("shoal_drain_objects_total");
        /// Body bytes of the objects handed over.
        bytes: IntCounter = counter("shoal_drain_bytes_total");
    }
}

metrics! {
    /// Metrics of copies that replace lost ones.
    pub struct RepairMetrics {
        /// Objects copied to another node after the loss of a copy.
        objects: IntCounter = counter("shoal_repair_objects_total");
        /// Body bytes of the copied objects.
        bytes: IntCounter = counter("shoal_repair_bytes_total");
    }
}

metrics! {
    /// Metrics of control calls on the admin listener.
    pub struct AdminMetrics {
        /// Refused control calls, by reason.
        refusals: PerRefusal = counters("shoal_admin_refusals_total", "reason");
        /// Control calls that were carried out.
        calls: IntCounter = counter("shoal_admin_calls_total");
    }
}

#[cfg(test)]
mod tests;
