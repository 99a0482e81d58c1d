//! Exports spans to a collector by OTLP over gRPC.
//!
//! `tracing-opentelemetry` is not used: it would slow every hit, and keep spans open as long as a
//! shared fill runs. A fill belongs to the trace that started it. Metrics and logs are not
//! exported.
//!
//! Invariants: exporting never delays other work. The queue is bounded; spans are dropped and
//! counted when it is full, or when the collector fails. A failure is logged once, and so is the
//! recovery. On shutdown the remaining spans are sent within a time limit.

mod queue;

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider, SpanExporter as _};
use tokio::sync::mpsc;
use tonic::transport::{ClientTlsConfig, Endpoint};

use crate::metrics::TelemetryMetrics;
use crate::tasks::Tasks;
use crate::trace;

/// Most spans in the queue.
const QUEUE_MAX: usize = 4_096;
/// Time to connect to the collector, in milliseconds.
const CONNECT_MS: u64 = 5_000;
/// Time for the collector to accept a batch, in milliseconds.
const EXPORT_MS: u64 = 10_000;
/// Time to send the remaining spans on shutdown, in milliseconds.
const FLUSH_MS: u64 = 3_000;

/// The collector that receives spans.
#[derive(Clone, Debug, PartialEq)]
pub struct OtlpConfig {
    /// `http://HOST:PORT` or `https://HOST:PORT` of an OTLP receiver for gRPC.
    pub endpoint: String,
    /// The share of new traces that is exported: 0 to 1.
    pub ratio: f64,
}

/// An endpoint that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "telemetry.otlp.endpoint {endpoint:?}: {reason}; expected http://HOST:PORT or https://HOST:PORT"
)]
pub struct OtlpError {
    endpoint: String,
    reason: String,
}

/// The running export of spans.
#[derive(Debug)]
pub struct Telemetry {
    tasks: Tasks,
}

impl Telemetry {
    /// Starts exporting the spans of this process. Spans are labelled with the member's `name`, the
    /// `cluster` id and Shoal's `version`.
    ///
    /// # Errors
    /// When the endpoint is invalid.
    pub fn start(
        config: &OtlpConfig,
        name: String,
        cluster: String,
        version: &'static str,
        metrics: TelemetryMetrics,
    ) -> Result<Self, OtlpError> {
        let failed = |reason: String| OtlpError { endpoint: config.endpoint.clone(), reason };
        let endpoint = endpoint(&config.endpoint).map_err(|error| failed(error.to_string()))?;
        let mut exporter = SpanExporter::builder()
            .with_tonic()
            .with_channel(endpoint.connect_lazy())
            .with_timeout(Duration::from_millis(EXPORT_MS))
            .build()
            .map_err(|error| failed(error.to_string()))?;
        let resource = Resource::builder_empty().with_attributes([
            KeyValue::new("service.name", "shoal"),
            KeyValue::new("service.instance.id", name),
            KeyValue::new("service.version", version),
            KeyValue::new("shoal.cluster.id", cluster),
        ]);
        let resource = resource.build();
        exporter.set_resource(&resource);
        let (sender, spans) = mpsc::channel(QUEUE_MAX);
        let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(config.ratio)));
        let provider = SdkTracerProvider::builder()
            .with_sampler(sampler)
            .with_resource(resource)
            .with_span_processor(queue::Queue::new(sender, metrics.spans_lost.clone()))
            .build();
        let tasks = Tasks::new();
        tasks.spawn("spans", queue::export(spans, exporter, metrics, tasks.token()));
        if trace::install(provider.tracer("shoal")) {
            tracing::info!(endpoint = config.endpoint, ratio = config.ratio, "exporting spans");
        }
        Ok(Self { tasks })
    }

    /// Sends the remaining spans within the time limit.
    pub async fn stop(self) {
        if !self.tasks.shutdown(Duration::from_millis(FLUSH_MS)).await {
            tracing::warn!("the collector did not accept the last spans in time");
        }
    }
}

fn endpoint(text: &str) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(text.to_owned())?
        .connect_timeout(Duration::from_millis(CONNECT_MS))
        .timeout(Duration::from_millis(EXPORT_MS));
    if text.starts_with("https:") {
        endpoint.tls_config(ClientTlsConfig::new().with_native_roots())
    } else {
        Ok(endpoint)
    }
}
