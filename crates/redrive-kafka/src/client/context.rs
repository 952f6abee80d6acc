//! Consumer callbacks. They translate and queue events, and make no decisions.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientContext, TopicPartitionList};

use crate::client::{log, rebootstrap, statistics};
use redrive_core::record::position::Partition;
use redrive_telemetry::event::ClientSampled;

/// A rebalance event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupChange {
    /// Newly assigned partitions. May be empty, since every rebalance must be acknowledged.
    Assigned(Vec<Partition>),
    /// Partitions to release gracefully.
    Revoked(Vec<Partition>),
    /// The membership has ended, and other members may already own all of its partitions.
    Lost(Vec<Partition>),
}

/// Receives a consumer's callbacks on the polling thread.
#[derive(Debug)]
pub(crate) struct CallbackContext {
    client: &'static str,
    changes: Mutex<VecDeque<GroupChange>>,
    sample: Mutex<Option<ClientSampled>>,
    served: AtomicU64,
    ending: AtomicBool,
    /// Whether a rebalance event went to the owner, which may not have acknowledged it.
    has_delegated: AtomicBool,
    acknowledged_on_close: AtomicU64,
}

impl CallbackContext {
    /// `client` names the consumer in logs.
    pub(crate) fn new(client: &'static str) -> Self {
        let changes = Mutex::new(VecDeque::new());
        Self {
            client,
            changes,
            sample: Mutex::default(),
            served: AtomicU64::new(0),
            ending: AtomicBool::new(false),
            has_delegated: AtomicBool::new(false),
            acknowledged_on_close: AtomicU64::new(0),
        }
    }

    /// Takes the oldest pending rebalance event.
    pub(crate) fn take_change(&self) -> Option<GroupChange> {
        self.changes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front()
    }

    /// Whether a revocation is among the pending rebalance events.
    pub(crate) fn has_revocation(&self) -> bool {
        let changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        changes
            .iter()
            .any(|change| !matches!(change, GroupChange::Assigned(_)))
    }

    /// Takes the latest statistics.
    pub(crate) fn take_sample(&self) -> Option<ClientSampled> {
        self.sample
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    /// Returns the number of callbacks so far. If a poll returns no record and this is unchanged,
    /// the queue was empty.
    pub(crate) fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }

    /// Makes the callback acknowledge rebalances itself. The owner no longer will, and dropping the
    /// client waits for the acknowledgement.
    pub(crate) fn end(&self) {
        self.ending.store(true, Ordering::Relaxed);
    }

    /// Returns the number of acknowledgements since [`Self::end`].
    pub(crate) fn acknowledged_on_close(&self) -> u64 {
        self.acknowledged_on_close.load(Ordering::Relaxed)
    }

    fn count(&self) {
        self.served.fetch_add(1, Ordering::Relaxed);
    }
}

impl ClientContext for CallbackContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.count();
        log::forward!(self.client, level, facility, text);
    }

    fn stats_raw(&self, json: &[u8]) {
        self.count();
        *self.sample.lock().unwrap_or_else(PoisonError::into_inner) =
            statistics::read(self.client, json);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        rebootstrap::on_error(&error);
        self.count();
        tracing::debug!(client = self.client, %error, "{reason}");
    }
}

impl ConsumerContext for CallbackContext {
    fn rebalance(
        &self,
        consumer: &BaseConsumer<Self>,
        change: RDKafkaRespErr,
        list: &mut TopicPartitionList,
    ) {
        self.count();
        if self.ending.load(Ordering::Relaxed) {
            acknowledge_on_close(consumer, change);
            return;
        }
        self.has_delegated.store(true, Ordering::Relaxed);
        let partitions = list
            .elements()
            .iter()
            .map(|element| Partition(element.partition()))
            .collect();
        let change = if change == RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS {
            GroupChange::Assigned(partitions)
        } else if consumer.assignment_lost() {
            GroupChange::Lost(partitions)
        } else {
            GroupChange::Revoked(partitions)
        };
        self.changes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push_back(change);
    }
}

/// Acknowledges the rebalance event that the owner has polled, if any, and returns whether there
/// may have been one. librdkafka accepts an acknowledgement that it does not wait for.
pub(crate) fn acknowledge_polled(consumer: &BaseConsumer<CallbackContext>) -> bool {
    let has_delegated = consumer
        .context()
        .has_delegated
        .swap(false, Ordering::Relaxed);
    if has_delegated {
        acknowledge_on_close(
            consumer,
            RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS,
        );
        acknowledge_on_close(
            consumer,
            RDKafkaRespErr::RD_KAFKA_RESP_ERR__REVOKE_PARTITIONS,
        );
    }
    has_delegated
}

/// Acknowledges a rebalance while the consumer closes, unless a later one is queued. One
/// acknowledgement answers every event before it, and a second one can wait forever:
///
/// 1. An assignment is queued. The consumer starts to close, which queues a revocation.
/// 2. The assignment is acknowledged, and a librdkafka thread starts to end the membership.
/// 3. The revocation is acknowledged. That thread has ended it by then, and never replies.
fn acknowledge_on_close(consumer: &BaseConsumer<CallbackContext>, change: RDKafkaRespErr) {
    if consumer.closed() {
        return;
    }
    // The same thread serves this call and the close, so the close's revocation is queued after it.
    let held = consumer.assignment();
    if acknowledge_queued(consumer) {
        return;
    }
    let acknowledged = &consumer.context().acknowledged_on_close;
    acknowledged.fetch_add(1, Ordering::Relaxed);
    let answered = if change == RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS {
        consumer.incremental_assign(&TopicPartitionList::new())
    } else {
        held.and_then(|held| consumer.incremental_unassign(&held))
    };
    if let Err(error) = answered {
        tracing::debug!(%error, "cannot acknowledge the final rebalance");
    }
}

/// Polls until the callback has acknowledged a rebalance or the queue is empty, and returns whether
/// it has.
fn acknowledge_queued(consumer: &BaseConsumer<CallbackContext>) -> bool {
    let context = consumer.context();
    let before = context.acknowledged_on_close();
    while context.acknowledged_on_close() == before {
        let served = context.served();
        if consumer.poll(Duration::ZERO).is_none() && context.served() == served {
            return false;
        }
    }
    true
}
