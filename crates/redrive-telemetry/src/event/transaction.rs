//! Events for transactions and transactional producers.

use std::time::Duration;

use tracing::{debug, warn};

use crate::Telemetry;
use crate::event::TelemetryEvent;
use redrive_core::worker::event::TransactionResult;

/// A transaction finished.
#[derive(Clone, Copy, Debug)]
pub struct TransactionEnded<'a> {
    /// How the transaction ended.
    pub result: &'a TransactionResult,
    /// The number of consumed records in the transaction.
    pub records: usize,
    /// The duration of the transaction.
    pub took: Duration,
}

impl TelemetryEvent for TransactionEnded<'_> {
    fn tell(self, t: &Telemetry) {
        let series = &t.series.transactions;
        series.seconds.observe(self.took.as_secs_f64());
        let records = self.records;
        let took = self.took;
        match self.result {
            TransactionResult::Committed => {
                series.committed.inc();
                series
                    .records
                    .observe(f64::from(u32::try_from(records).unwrap_or(u32::MAX)));
                debug!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?took,
                    "transaction committed"
                );
            }
            TransactionResult::Aborted(cause) => {
                series.aborted.inc();
                let detail = cause.detail();
                warn!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?took,
                    detail,
                    hint = super::acl_hint(detail),
                    "transaction aborted"
                );
            }
            TransactionResult::Fenced {
                after,
                slot: _,
                generation: _,
            } => {
                series.fenced.inc();
                warn!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?after,
                    "transaction fenced"
                );
            }
            TransactionResult::Unknown => {
                series.unknown.inc();
                warn!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?took,
                    "transaction outcome unknown; reading it back from the broker"
                );
            }
        }
    }
}

/// A transaction has been open far longer than the transaction timeout.
#[derive(Clone, Copy, Debug)]
pub struct TransactionLate {
    /// The time since the transaction was built.
    pub age: Duration,
}

impl TelemetryEvent for TransactionLate {
    fn tell(self, t: &Telemetry) {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            age = ?self.age,
            "a long-running transaction is blocking all tasks of the worker: the coordinator is \
             not responding, or a Kafka client call hangs, in which case /live will fail"
        );
    }
}

/// The reason why a producer was recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecreateCause {
    /// The broker fenced the producer.
    Fenced,
    /// The outcome of a commit was unknown.
    Unknown,
    /// An error left the producer unusable.
    Error,
}

impl RecreateCause {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Fenced, Self::Unknown, Self::Error];

    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Unknown => "unknown",
            Self::Error => "error",
        }
    }
}

/// A producer was recreated with the same transactional id.
#[derive(Clone, Copy, Debug)]
pub struct ProducerRecreated<'a> {
    /// Why the producer was recreated.
    pub cause: RecreateCause,
    /// The Kafka client's error message.
    pub detail: &'a str,
}

impl TelemetryEvent for ProducerRecreated<'_> {
    fn tell(self, t: &Telemetry) {
        let cause = self.cause.as_str();
        t.metrics
            .families()
            .producer_reinits
            .with_label_values(&[&t.pipeline, cause])
            .inc();
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            cause,
            detail = self.detail,
            "producer recreated"
        );
    }
}
