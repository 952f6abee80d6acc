//! Wraps one producer and classifies its errors by the required reaction.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::client::{Client, ClientContext};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::ConsumerGroupMetadata;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header as ClientHeader, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _, PurgeConfig};

use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::config::{SettingsError, TopicProperty};
use crate::client::raw;
use crate::client::rebootstrap::WatchedClient;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::group::GroupMetadata;
use redrive_core::record::headers::Packed;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Write;
use redrive_telemetry::Telemetry;
use redrive_topology::model::Kafka;

mod connections;
mod delivery_reports;
mod ending;
mod poll_thread;
mod topic;

pub(crate) use connections::EPOCH_LOG;
use connections::ProducerEpoch;
use delivery_reports::DeliveryReports;
pub(crate) use delivery_reports::{Deliveries, DeliveryFailure, record_defect};
pub(crate) use ending::CALL;
use ending::Stage;
use poll_thread::PollThread;
pub(crate) use topic::TopicState;

/// How often a wait for deliveries checks whether the transaction has failed. Most waits are
/// shorter, and so cost no check.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a record for a new partition waits for the metadata of its topic.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// A transactional or plain producer. If it is dropped with an open transaction, the next producer
/// with the same id ends that transaction.
pub(crate) struct Producer {
    /// Dropped first, since it shares the client.
    poll_thread: PollThread,
    client: WatchedClient<BaseProducer<DeliveryReports>>,
    /// The transaction timeout. Zero for a plain producer.
    timeout: Duration,
    stage: Cell<Stage>,
}

/// The error of a transactional call, classified by the required reaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransactionCallError {
    /// The call can be retried on this producer.
    Again(String),
    /// The transaction must be aborted. The producer stays usable.
    Abort {
        code: RDKafkaErrorCode,
        detail: String,
    },
    /// Another producer has this id, or the transaction timed out. The producer is unusable.
    Fenced(String),
    /// The producer has failed or is in an unknown state.
    Broken(String),
}

impl TransactionCallError {
    pub(crate) fn into_detail(self) -> String {
        match self {
            Self::Again(detail)
            | Self::Abort { detail, .. }
            | Self::Fenced(detail)
            | Self::Broken(detail) => detail,
        }
    }
}

/// A record to send, without its topic and partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordContent<'a> {
    /// With `None`, the producer uses the current time.
    pub(crate) timestamp: Option<Timestamp>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: &'a Packed,
}

impl<'a> From<&'a Write> for RecordContent<'a> {
    fn from(write: &'a Write) -> Self {
        Self {
            timestamp: write.timestamp,
            key: write.key.as_deref(),
            value: write.value.as_deref(),
            headers: &write.headers,
        }
    }
}

/// A record could not be queued. librdkafka would commit without it, so the caller must not commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SendError {
    /// The queue is full. Retry after deliveries.
    QueueFull,
    /// librdkafka rejected the record.
    Failed(RDKafkaErrorCode),
}

/// The number of records still in flight at the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StillInFlight(pub(crate) i32);

/// Why a producer could not be initialised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InitError {
    /// The call timed out or the coordinator is moving. It can be retried on this producer.
    Unanswered(String),
    /// Try again with another producer.
    Again(String),
    /// Authentication failed.
    Authentication(String),
    /// A permanent error, such as a missing ACL or a timeout above the broker's limit.
    Never(String),
}

impl Producer {
    /// Creates a producer. It must be initialised before its first transaction.
    pub(crate) fn make(config: &ClientConfig, kafka: &Kafka) -> Result<Self, SettingsError> {
        let client: WatchedClient<BaseProducer<_>> =
            config::create(config, DeliveryReports::default(), kafka)?;
        let poll_thread =
            PollThread::start(Arc::clone(&client)).map_err(|error| SettingsError::Together {
                detail: error.to_string(),
            })?;
        let timeout = config.get("transaction.timeout.ms");
        let timeout = timeout.and_then(|millis| millis.parse().ok());
        Ok(Self {
            poll_thread,
            client,
            timeout: Duration::from_millis(timeout.unwrap_or(0)),
            stage: Cell::new(Stage::Idle),
        })
    }

    /// Has no effect on a topic that the producer has already used.
    pub(crate) fn with_topic_properties<'a>(
        self,
        properties: impl Iterator<Item = (&'a TopicName, TopicProperty)>,
    ) -> Self {
        for (topic, property) in properties {
            raw::configure_topic(self.client.client(), topic.as_str(), property);
        }
        self
    }

    /// Reports the producer's statistics under the name `client`.
    pub(crate) fn sampled(self, telemetry: &Arc<Telemetry>, client: &'static str) -> Self {
        self.client
            .context()
            .sampled
            .get_or_init(|| (Arc::clone(telemetry), client));
        self
    }

    /// Fences every other producer of this id and ends what it left open. Blocks up to `bound`.
    pub(crate) fn initialise(&self, bound: Duration) -> Result<(), InitError> {
        let Err(error) = self.client.init_transactions(bound) else {
            return Ok(());
        };
        let detail = error.to_string();
        if let Some(refusal) = self.authentication_failure() {
            return Err(InitError::Authentication(refusal));
        }
        let (fatal, retriable) = if let KafkaError::Transaction(error) = &error {
            (error.is_fatal().then(|| error.code()), error.is_retriable())
        } else {
            (None, false)
        };
        match fatal {
            None if retriable => Err(InitError::Unanswered(detail)),
            // Fenced means that another producer was initialised concurrently.
            None | Some(RDKafkaErrorCode::Fenced) => Err(InitError::Again(detail)),
            Some(_) => Err(InitError::Never(detail)),
        }
    }

    pub(crate) const fn transaction_timeout(&self) -> Duration {
        self.timeout
    }

    /// The current epoch. It is known only with [`EPOCH_LOG`].
    pub(crate) fn epoch(&self) -> Option<ProducerEpoch> {
        self.poll_thread.catch_up(&self.client);
        self.client.context().epoch()
    }

    /// Queues one record. `index` is its position in the transaction and identifies it in a
    /// failure. The first record for a partition that was added later waits for a metadata request.
    pub(crate) fn send(
        &self,
        topic: &str,
        partition: Option<Partition>,
        index: usize,
        content: RecordContent<'_>,
    ) -> Result<(), SendError> {
        // Skip the allocation for state entries, which have no headers and are as frequent as
        // outputs.
        let headers = (!content.headers.is_empty()).then(|| {
            let headers = OwnedHeaders::new_with_capacity(content.headers.len());
            content
                .headers
                .iter()
                .fold(headers, |headers, (key, value)| {
                    headers.insert(ClientHeader { key, value })
                })
        });
        let record = BaseRecord::<[u8], [u8], usize> {
            topic,
            partition: partition.map(|partition| partition.0),
            payload: content.value,
            key: content.key,
            timestamp: content.timestamp.map(Timestamp::as_millis),
            headers,
            delivery_opaque: index,
        };
        let mut result = self.client.send(record);
        // librdkafka rejects a partition beyond the count that it knows, and does not ask the brokers
        // (`rd_kafka_msg_partitioner`). The transaction is unaffected.
        if let Err((KafkaError::MessageProduction(RDKafkaErrorCode::UnknownPartition), record)) =
            result
        {
            // If this fails, the record is rejected again.
            drop(self.topic_state(topic, REFRESH_TIMEOUT));
            result = self.client.send(record);
        }
        result.map_err(|(error, _)| match error.rdkafka_error_code() {
            Some(RDKafkaErrorCode::QueueFull) => SendError::QueueFull,
            code => SendError::Failed(code.unwrap_or(RDKafkaErrorCode::InvalidArgument)),
        })
    }

    /// Sends what is queued, and waits until no record is in flight.
    pub(crate) fn wait_for_deliveries(&self, bound: Duration) -> Result<(), StillInFlight> {
        let flushed = raw::flush(self.client.client(), bound);
        if flushed {
            Ok(())
        } else {
            Err(StillInFlight(self.client.in_flight_count()))
        }
    }

    /// Like [`Self::wait_for_deliveries`], during a transaction. Does not wait for records that
    /// can no longer be sent because the transaction has failed.
    pub(crate) fn wait_within_transaction(&self, bound: Duration) -> Result<(), StillInFlight> {
        let clock = MonotonicTimer::start();
        while let Some(left) = clock.remaining_of(bound) {
            if raw::flush(self.client.client(), left.min(FAILURE_CHECK_INTERVAL)) {
                return Ok(());
            }
            // 1. A batch is rejected. librdkafka fails the transaction and purges its queue.
            // 2. Another batch, already in flight, gets a retriable error and is queued again.
            // 3. Nothing is sent in a failed transaction, so that batch stays until it times out.
            if self.transaction_error().is_some() {
                self.client.purge(PurgeConfig::default().queue());
            }
        }
        Err(StillInFlight(self.client.in_flight_count()))
    }

    /// Takes the write index and offset of each held record in this transaction.
    pub(crate) fn take_stored(&self) -> Vec<(usize, Offset)> {
        self.client.context().take_stored()
    }

    /// Returns the partition of each record of this transaction that is delivered, by index.
    pub(crate) fn placed(&self) -> Vec<Option<Partition>> {
        self.client.context().placed()
    }

    pub(crate) fn deliveries(&self) -> Deliveries {
        self.client.context().deliveries()
    }

    /// The partition and offset of this transaction's first record, once it is delivered.
    pub(crate) fn first_delivery(&self) -> Option<(Partition, Offset)> {
        self.client.context().first_delivery()
    }

    /// Returns the most specific delivery failure of this transaction.
    pub(crate) fn delivery_failure(&self) -> Option<DeliveryFailure> {
        self.client.context().failure()
    }

    /// Returns the indexes of this transaction's records that were rejected with `code`.
    pub(crate) fn refused(&self, code: RDKafkaErrorCode) -> Vec<usize> {
        self.client.context().refused(code)
    }

    /// Returns the topics that the coordinator refused to add to this transaction, if librdkafka
    /// logged them.
    pub(crate) fn not_added(&self) -> Vec<String> {
        self.client.context().not_added()
    }

    /// Returns the authentication error, if any.
    fn authentication_failure(&self) -> Option<String> {
        self.client.context().authentication_failure()
    }

    /// Returns the producer's fatal or abortable error. A delivery report often lacks the cause.
    pub(crate) fn transaction_error(&self) -> Option<TransactionCallError> {
        if let Some(dead) = self.fatal_error() {
            return Some(dead);
        }
        // During a transaction, `begin_transaction` fails with the abortable error if there is one,
        // and with a state error otherwise.
        match self.classify(self.client.begin_transaction()) {
            Err(abort @ TransactionCallError::Abort { .. }) => Some(abort),
            Ok(())
            | Err(
                TransactionCallError::Again(_)
                | TransactionCallError::Fenced(_)
                | TransactionCallError::Broken(_),
            ) => None,
        }
    }

    /// Returns whether a failed offset request purged the records, and no record has an error of
    /// its own.
    pub(crate) fn is_purged_by_offsets(&self) -> bool {
        let is_purged = self
            .delivery_failure()
            .is_some_and(|failure| failure.code == RDKafkaErrorCode::PurgeQueue);
        // librdkafka keeps a transaction's first error. Its code can be the same for a topic that is
        // written and one that is read, so only the text identifies the request
        // (`rd_kafka_txn_handle_AddOffsetsToTxn`, `rd_kafka_txn_handle_TxnOffsetCommit`).
        is_purged
            && self
                .transaction_error()
                .is_some_and(|error| error.into_detail().contains("offsets to transaction"))
    }

    /// Adds offsets to the transaction on behalf of the group member.
    pub(crate) fn send_offsets(
        &self,
        offsets: &TopicPartitionList,
        group: &GroupMetadata,
        bound: Duration,
    ) -> Result<(), TransactionCallError> {
        self.classify(
            self.client
                .send_offsets_to_transaction(offsets, &group.snapshot, bound),
        )
    }

    /// Adds offsets to the open transaction. The broker does not check who owns their partitions.
    pub(crate) fn send_offsets_as_non_member(
        &self,
        offsets: &TopicPartitionList,
        group: &ConsumerGroupMetadata,
        bound: Duration,
    ) -> Result<(), TransactionCallError> {
        self.classify(
            self.client
                .send_offsets_to_transaction(offsets, group, bound),
        )
    }

    /// Sends offsets in a transaction of their own and aborts it, so they need no membership.
    pub(crate) fn validate_offsets(
        &self,
        offsets: &TopicPartitionList,
        group: &ConsumerGroupMetadata,
        bound: Duration,
    ) -> Result<(), TransactionCallError> {
        self.begin()?;
        let sent = self.send_offsets_as_non_member(offsets, group, bound);
        sent.and(self.abort(bound, &CancelFlag::default()))
    }

    /// For requests that any client can send.
    pub(crate) fn client(&self) -> &Client<impl ClientContext + use<>> {
        self.client.client()
    }

    /// Fetches a topic's metadata.
    pub(crate) fn topic_state(
        &self,
        topic: &str,
        bound: Duration,
    ) -> Result<TopicState, KafkaError> {
        topic::state(self.client.client(), topic, bound)
    }

    fn fatal_error(&self) -> Option<TransactionCallError> {
        self.client
            .client()
            .fatal_error()
            .map(|(code, detail)| dead(code, detail))
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "librdkafka adds error codes over time"
    )]
    fn classify(&self, result: Result<(), KafkaError>) -> Result<(), TransactionCallError> {
        let error = match result {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        if let Some(dead) = self.fatal_error() {
            return Err(dead);
        }
        let detail = error.to_string();
        Err(match error {
            // The flush before a commit ran out of time; nothing was sent.
            KafkaError::Flush(RDKafkaErrorCode::OperationTimedOut) => {
                TransactionCallError::Again(detail)
            }
            KafkaError::Transaction(error) if error.is_fatal() => dead(error.code(), detail),
            KafkaError::Transaction(error) if error.txn_requires_abort() => {
                TransactionCallError::Abort {
                    code: error.code(),
                    detail,
                }
            }
            KafkaError::Transaction(error)
                if error.is_retriable() || error.code() == RDKafkaErrorCode::OperationTimedOut =>
            {
                TransactionCallError::Again(detail)
            }
            // librdkafka recommends treating errors without a flag as fatal.
            _ => TransactionCallError::Broken(detail),
        })
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "librdkafka adds error codes over time"
)]
fn dead(code: RDKafkaErrorCode, detail: String) -> TransactionCallError {
    match code {
        RDKafkaErrorCode::Fenced
        | RDKafkaErrorCode::ProducerFenced
        | RDKafkaErrorCode::InvalidProducerEpoch => TransactionCallError::Fenced(detail),
        _ => TransactionCallError::Broken(detail),
    }
}
