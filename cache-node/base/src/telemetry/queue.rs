//! The bounded queue of spans, sent in batches. Adding a span never blocks.

use std::time::Duration;

use futures::stream;
use opentelemetry::Context;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanExporter, SpanProcessor};
use prometheus::IntCounter;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

use crate::metrics::TelemetryMetrics;

/// Most spans per batch.
const BATCH_MAX: usize = 512;
/// How long a batch waits for more spans.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// The sending side of the queue: receives spans when they end.
#[derive(Debug)]
pub(super) struct Queue {
    spans: mpsc::Sender<SpanData>,
    lost: IntCounter,
}

impl Queue {
    pub(super) fn new(spans: mpsc::Sender<SpanData>, lost: IntCounter) -> Self {
        Self { spans, lost }
    }
}

impl SpanProcessor for Queue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if span.span_context.is_sampled() && self.spans.try_send(span).is_err() {
            self.lost.inc();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

/// Exports spans until `stop`, then the remaining ones.
pub(super) async fn export(
    spans: mpsc::Receiver<SpanData>,
    exporter: impl SpanExporter,
    metrics: TelemetryMetrics,
    stop: CancellationToken,
) {
    let spans = stream::unfold((spans, stop), |(mut spans, stop)| async move {
        let received = stop.run_until_cancelled(spans.recv()).await;
        let span = match received {
            Some(span) => span,
            None => {
                spans.close();
                spans.recv().await
            }
        };
        Some((span?, (spans, stop)))
    });
    let mut failing = false;
    let mut batches = std::pin::pin!(spans.chunks_timeout(BATCH_MAX, BATCH_DELAY));
    while let Some(batch) = batches.next().await {
        let count = batch.len() as u64;
        match exporter.export(batch).await {
            Ok(()) => {
                metrics.spans.inc_by(count);
                if std::mem::take(&mut failing) {
                    tracing::info!("the collector accepts spans again");
                }
            }
            Err(error) => {
                metrics.spans_lost.inc_by(count);
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(%error, "cannot export spans to the collector; dropping them");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use opentelemetry::trace::{Span as _, Tracer, TracerProvider};
    use opentelemetry_sdk::error::OTelSdkError;
    use opentelemetry_sdk::trace::SdkTracerProvider;

    use super::*;
    use crate::metrics::Metrics;

    /// Accepts spans unless it is down.
    #[derive(Clone, Debug, Default)]
    struct FakeCollector {
        down: Arc<AtomicBool>,
        accepted_spans: Arc<AtomicUsize>,
        export_calls: Arc<AtomicUsize>,
    }

    impl SpanExporter for FakeCollector {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            self.export_calls.fetch_add(1, Ordering::Relaxed);
            assert!(batch.len() <= BATCH_MAX, "{}", batch.len());
            if self.down.load(Ordering::Relaxed) {
                return Err(OTelSdkError::InternalFailure("down".to_owned()));
            }
            self.accepted_spans.fetch_add(batch.len(), Ordering::Relaxed);
            Ok(())
        }
    }

    async fn until(mut reached: impl FnMut() -> bool) {
        for _ in 0..1_000 {
            if reached() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("not within ten seconds");
    }

    #[tokio::test]
    async fn spans_are_batched_and_overflow_is_counted() {
        let metrics = TelemetryMetrics::new(&Metrics::new().unwrap()).unwrap();
        let (sender, spans) = mpsc::channel(2 * BATCH_MAX);
        let queue = Queue::new(sender, metrics.spans_lost.clone());
        let provider = SdkTracerProvider::builder().with_span_processor(queue).build();
        let tracer = provider.tracer("test");
        let end = |count: usize| (0..count).for_each(|_| tracer.start("a step").end());
        end(2 * BATCH_MAX + 5);
        assert_eq!(metrics.spans_lost.get(), 5);

        let receiver = FakeCollector::default();
        let stop = CancellationToken::new();
        let tasks = crate::tasks::Tasks::new();
        tasks.spawn("spans", export(spans, receiver.clone(), metrics.clone(), stop.clone()));
        let took = || receiver.accepted_spans.load(Ordering::Relaxed);
        until(|| took() == 2 * BATCH_MAX).await;
        assert_eq!(receiver.export_calls.load(Ordering::Relaxed), 2);

        receiver.down.store(true, Ordering::Relaxed);
        end(3);
        until(|| metrics.spans_lost.get() == 8).await;
        assert_eq!(metrics.spans.get(), 2 * BATCH_MAX as u64);

        receiver.down.store(false, Ordering::Relaxed);
        end(BATCH_MAX + 1);
        stop.cancel();
        assert!(tasks.shutdown(Duration::from_secs(10)).await);
        assert_eq!(took(), 3 * BATCH_MAX + 1, "remaining spans are exported at shutdown");
    }
}
