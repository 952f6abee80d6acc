//! Exports spans through a bounded queue and a thread that sends batches.
//!
//! Exporting never blocks record processing. Spans that overflow the queue or fail to export are
//! dropped and counted.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter, SpanProcessor,
};
use prometheus::IntCounter;
use tracing::warn;

use crate::metrics::Metrics;
use crate::span::Tracer;
use redrive_topology::model::{Pipeline, Tracing};

/// The maximum number of queued spans, at about 2 KB each.
pub(super) const QUEUE_CAPACITY: usize = 8_192;
/// The default of the OpenTelemetry specification.
const BATCH: usize = 512;
/// How long a partial batch waits. It is short so that a killed process loses few spans.
const DELAY: Duration = Duration::from_secs(1);
/// How long shutdown waits for the remaining spans after the last commit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The span exporter of a process. Dropping it flushes the queue.
#[derive(Debug)]
pub struct SpanExport {
    queue: Arc<SpanQueue>,
    spec: Tracing,
    now: fn() -> SystemTime,
}

impl SpanExport {
    /// Starts the thread that calls `exporter`.
    pub fn start(
        exporter: impl SpanExporter + 'static,
        spec: &Tracing,
        metrics: &Metrics,
        now: fn() -> SystemTime,
    ) -> Self {
        let [exported, failed, dropped] = ["exported", "failed", "dropped"]
            .map(|result| metrics.families().spans.with_label_values(&[result]));
        let stats = Arc::new(ExportStats {
            waiting: 0.into(),
            failing: false.into(),
            exported,
            failed,
            dropped,
        });
        let counted = CountingExporter {
            exporter,
            stats: Arc::clone(&stats),
            now,
            warned_at: Mutex::default(),
            reported_lost: 0.into(),
        };
        let config = BatchConfigBuilder::default().with_max_queue_size(QUEUE_CAPACITY);
        let config = config
            .with_max_export_batch_size(BATCH)
            .with_scheduled_delay(DELAY)
            .build();
        let batches = BatchSpanProcessor::new(counted, config);
        Self {
            queue: Arc::new(SpanQueue { batches, stats }),
            spec: spec.clone(),
            now,
        }
    }

    /// Creates a tracer for a worker of `pipeline`.
    pub fn tracer(&self, pipeline: &Arc<Pipeline>) -> Arc<Tracer> {
        Arc::new(Tracer::new(
            Arc::clone(&self.queue),
            &self.spec,
            Arc::clone(pipeline),
            self.now,
        ))
    }
}

impl Drop for SpanExport {
    fn drop(&mut self) {
        let timeout = if self.queue.stats.failing.load(Relaxed) {
            Duration::ZERO
        } else {
            SHUTDOWN_TIMEOUT
        };
        // Spans that are still unsent after the timeout are lost.
        let _ = self.queue.batches.shutdown_with_timeout(timeout);
    }
}

/// The queue of spans awaiting export.
#[derive(Debug)]
pub(super) struct SpanQueue {
    batches: BatchSpanProcessor,
    stats: Arc<ExportStats>,
}

impl SpanQueue {
    /// Queues a span without blocking. The limit is checked here because the SDK would build the
    /// span first and then drop it without counting it.
    pub(super) fn offer(&self, span: impl FnOnce() -> SpanData) {
        match self
            .stats
            .waiting
            .fetch_update(Relaxed, Relaxed, |waiting| {
                (waiting < QUEUE_CAPACITY).then_some(waiting + 1)
            }) {
            Ok(_) => self.batches.on_end(span()),
            Err(_) => self.stats.dropped.inc(),
        }
    }
}

#[derive(Debug)]
struct ExportStats {
    /// Queued spans, including those being sent.
    waiting: AtomicUsize,
    /// Whether the last batch failed.
    failing: AtomicBool,
    exported: IntCounter,
    failed: IntCounter,
    dropped: IntCounter,
}

/// An exporter whose results are counted and logged.
#[derive(Debug)]
struct CountingExporter<E> {
    exporter: E,
    stats: Arc<ExportStats>,
    now: fn() -> SystemTime,
    warned_at: Mutex<Option<SystemTime>>,
    /// The number of lost spans that warnings have already reported.
    reported_lost: AtomicU64,
}

impl<E: SpanExporter> SpanExporter for CountingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let stats = &self.stats;
        let count = batch.len();
        let result = self.exporter.export(batch).await;
        stats.waiting.fetch_sub(count, Relaxed);
        stats.failing.store(result.is_err(), Relaxed);
        let counter = if result.is_ok() {
            &stats.exported
        } else {
            &stats.failed
        };
        counter.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
        self.warn_of_loss(&result);
        result
    }
}

impl<E> CountingExporter<E> {
    fn warn_of_loss(&self, result: &OTelSdkResult) {
        let now = (self.now)();
        let lost = self.stats.failed.get() + self.stats.dropped.get();
        let mut warned_at = self
            .warned_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let warned_recently = warned_at.is_some_and(|at| {
            now.duration_since(at)
                .is_ok_and(|since| since < WARNING_INTERVAL)
        });
        if warned_recently || lost == self.reported_lost.load(Relaxed) {
            return;
        }
        *warned_at = Some(now);
        let spans = lost - self.reported_lost.swap(lost, Relaxed);
        let (detail, hint) = match result {
            Ok(()) => (
                "the collector was unreachable or too slow".to_owned(),
                "if this continues, lower `tracing.sample`",
            ),
            Err(error) => (
                error.to_string(),
                "check that `tracing.endpoint` accepts OTLP over HTTP (port 4318) with these `headers`",
            ),
        };
        warn!(
            spans,
            detail, hint, "spans are lost; records are not affected"
        );
    }
}
