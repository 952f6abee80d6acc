//! The producer of the operator tools. It writes replay copies, job state and audit records.

use std::{fmt, thread};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::ConsumerGroupMetadata;
use rdkafka::error::RDKafkaErrorCode;

use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::config::DELIVERY_TIMEOUT;
use crate::client::error::{AdminError, OpsError};
use crate::fail_point;
use crate::operator::control_client::REPORT;
use crate::operator::group_info::{PAUSE, WITHIN};
use crate::operator::transactional::{BATCH_BYTES, CommandProducer};
use crate::transaction::producer::{
    Producer, RecordContent, SendError, TransactionCallError, record_defect,
};
use redrive_core::record::Record;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::worker::event::RecordDefect;
use redrive_topology::model::{Kafka, Pipeline};

/// How often an aborted transaction is sent again after a [transient](TRANSIENT) error.
const RETRIES: usize = 2;

/// A slow broker, or a gap in the sequence numbers. A refused batch leaves such a gap, which fails
/// the next transaction in its partition. The client starts new sequences when that is aborted.
const TRANSIENT: [RDKafkaErrorCode; 4] = [
    RDKafkaErrorCode::MessageTimedOut,
    RDKafkaErrorCode::OutOfOrderSequenceNumber,
    RDKafkaErrorCode::PurgeQueue,
    RDKafkaErrorCode::PurgeInflight,
];

/// A record and its destination. The record's offset is ignored.
pub type OutgoingRecord<'a> = (&'a TopicName, Partition, Record);

/// Why records were not written.
#[derive(Debug)]
pub enum WriteError {
    /// A topic rejected a record as too large or invalid. Nothing was committed, and the producer
    /// is still usable.
    Refused {
        topic: TopicName,
        detail: String,
        /// The index of the record, if it is too large.
        too_large: Option<usize>,
    },
    /// The broker rejected the metadata of an offset. Nothing was committed, and the producer is still
    /// usable.
    MetadataTooLarge(OpsError),
    /// The outcome is unknown, and the producer is unusable.
    Failed(OpsError),
}

impl From<WriteError> for OpsError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused { topic, detail, .. } => Self::Topic { topic, detail },
            WriteError::MetadataTooLarge(error) | WriteError::Failed(error) => error,
        }
    }
}

/// A blocking producer, optionally transactional.
pub struct OpsProducer(Kind);

enum Kind {
    Plain(Producer),
    Transactional(Box<CommandProducer>),
}

impl OpsProducer {
    /// Creates a non-transactional producer.
    pub fn plain(kafka: &Kafka, pipeline: &Pipeline) -> Result<Self, OpsError> {
        let producer = Producer::make(&config::request_producer(kafka, pipeline), kafka)?;
        Ok(Self(Kind::Plain(producer)))
    }

    /// Creates a non-transactional producer for copies of records that a worker has written.
    pub(crate) fn for_renewal(kafka: &Kafka, pipeline: &Pipeline) -> Result<Self, OpsError> {
        let config = config::renewal_producer(kafka, pipeline, BATCH_BYTES);
        let producer = Producer::make(&config, kafka)?;
        let compression = config::internal_compression(kafka, pipeline);
        Ok(Self(Kind::Plain(
            producer.with_topic_properties(compression),
        )))
    }

    /// Creates a transactional producer. Fences other producers with this id and ends their open
    /// transaction.
    pub fn transactional(kafka: &Kafka, pipeline: &Pipeline, id: String) -> Result<Self, OpsError> {
        let producer = CommandProducer::open(kafka, pipeline, id, "ops-producer")?;
        Ok(Self(Kind::Transactional(Box::new(producer))))
    }

    /// Writes records, atomically if the producer is transactional. After an error, the outcome is
    /// unknown and the producer is unusable.
    pub fn write(&self, lines: Vec<OutgoingRecord<'_>>) -> Result<(), OpsError> {
        Ok(self.try_write(&lines)?)
    }

    /// As [`Self::write`], for a caller that continues without a refused record.
    pub fn try_write(&self, lines: &[OutgoingRecord<'_>]) -> Result<(), WriteError> {
        self.transact(lines, &[])
    }

    /// As [`Self::try_write`]. A transactional producer also commits these offsets of groups.
    pub(crate) fn transact(
        &self,
        lines: &[OutgoingRecord<'_>],
        offsets: &[(TopicPartitionList, ConsumerGroupMetadata)],
    ) -> Result<(), WriteError> {
        let transactional = match &self.0 {
            Kind::Plain(producer) => {
                return self.send(producer, lines).map_err(Undelivered::into_error);
            }
            Kind::Transactional(transactional) => transactional,
        };
        let id = transactional.id().to_owned();
        let never = CancelFlag::default();
        let failed = |trouble| {
            WriteError::Failed(match trouble {
                TransactionCallError::Fenced(_) => OpsError::Fenced { id: id.clone() },
                TransactionCallError::Again(detail)
                | TransactionCallError::Abort { detail, .. }
                | TransactionCallError::Broken(detail) => OpsError::Transaction {
                    id: id.clone(),
                    detail,
                },
            })
        };
        let mut retries = 0;
        loop {
            let producer = transactional.ready().map_err(WriteError::Failed)?;
            producer.begin().map_err(failed)?;
            let Err(undelivered) = self.send(&producer, lines) else {
                for (offsets, group) in offsets {
                    let sent = producer.send_offsets_as_non_member(offsets, group, WITHIN);
                    if let Err(TransactionCallError::Abort {
                        code: RDKafkaErrorCode::OffsetMetadataTooLarge,
                        detail,
                        ..
                    }) = sent
                    {
                        producer.abort(WITHIN, &never).map_err(failed)?;
                        let id = id.clone();
                        let error = OpsError::Transaction { id, detail };
                        return Err(WriteError::MetadataTooLarge(error));
                    }
                    sent.map_err(failed)?;
                    fail_point!(BeforeCommit);
                }
                return producer.commit(&never).map_err(failed);
            };
            let undelivered = Self::forbidden_topic(&producer, lines).unwrap_or(undelivered);
            let is_transient =
                matches!(undelivered, Undelivered::Record(_, code, _) if TRANSIENT.contains(&code));
            let bound = if matches!(undelivered, Undelivered::Record(..)) {
                WITHIN
            } else {
                REPORT
            };
            // An open transaction would block the workers until it times out.
            match producer.abort(bound, &never) {
                Ok(()) if is_transient && retries < RETRIES => retries += 1,
                Ok(()) => return Err(undelivered.into_error()),
                Err(fenced @ TransactionCallError::Fenced(_)) => return Err(failed(fenced)),
                Err(_) => return Err(WriteError::Failed(undelivered.into_error().into())),
            }
        }
    }

    /// A topic without the ACL WRITE fails the transaction, and all records are only purged.
    fn forbidden_topic<'a>(
        producer: &Producer,
        lines: &[OutgoingRecord<'a>],
    ) -> Option<Undelivered<'a>> {
        let Some(TransactionCallError::Abort {
            code: code @ RDKafkaErrorCode::TopicAuthorizationFailed,
            ..
        }) = producer.transaction_error()
        else {
            return None;
        };
        let not_added = producer.not_added();
        let mut topics = lines.iter().map(|(topic, ..)| *topic);
        let topic = topics.find(|topic| not_added.iter().any(|name| name == topic.as_str()))?;
        Some(Undelivered::Record(topic, code, None))
    }

    fn send<'a>(
        &self,
        producer: &Producer,
        lines: &[OutgoingRecord<'a>],
    ) -> Result<(), Undelivered<'a>> {
        for (index, (topic, partition, record)) in lines.iter().enumerate() {
            let content = RecordContent {
                timestamp: Some(record.timestamp),
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &record.headers.clone().into(),
            };
            while let Err(error) = producer.send(topic.as_str(), Some(*partition), index, content) {
                match error {
                    SendError::QueueFull => thread::sleep(PAUSE),
                    SendError::Failed(code) => {
                        return Err(Undelivered::Record(topic, code, Some(index)));
                    }
                }
            }
        }
        let bound = DELIVERY_TIMEOUT + REPORT;
        let delivered = match self.0 {
            Kind::Transactional(_) => producer.wait_within_transaction(bound),
            Kind::Plain(_) => producer.wait_for_deliveries(bound),
        };
        let failure = producer.delivery_failure();
        if let Some((failure, (topic, ..))) =
            failure.and_then(|failure| Some((failure, lines.get(failure.index)?)))
        {
            return Err(Undelivered::Record(
                topic,
                failure.code,
                Some(failure.index),
            ));
        }
        delivered.map_err(|left| Undelivered::NoReport(left.0))
    }
}

/// Why not all records were delivered.
enum Undelivered<'a> {
    /// With the index of the record, if it is known.
    Record(&'a TopicName, RDKafkaErrorCode, Option<usize>),
    /// The number of records without a delivery report.
    NoReport(i32),
}

impl Undelivered<'_> {
    fn into_error(self) -> WriteError {
        match self {
            Self::Record(topic, code, index) if record_defect(code).is_some() => {
                let is_too_large = record_defect(code) == Some(RecordDefect::TooLarge);
                WriteError::Refused {
                    too_large: if is_too_large { index } else { None },
                    topic: topic.clone(),
                    detail: code.to_string(),
                }
            }
            Self::Record(topic, code, _) => WriteError::Failed(OpsError::Topic {
                topic: topic.clone(),
                detail: code.to_string(),
            }),
            Self::NoReport(count) => {
                let detail = format!("`{count}` records without a delivery report");
                WriteError::Failed(AdminError::Unreachable { detail }.into())
            }
        }
    }
}

impl fmt::Debug for OpsProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpsProducer").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rdkafka::mocking::MockCluster;
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
    use redrive_core::record::position::Offset;
    use redrive_core::time::Timestamp;

    use super::*;
    use crate::fixture;

    #[test]
    fn a_transaction_whose_records_were_purged_is_written_again() {
        let cluster = MockCluster::new(1).unwrap();
        let mut pipeline = fixture::pipeline("p");
        // A slow transaction spends its producer, and the mock broker gives the next one another id.
        pipeline.policy.flow.transaction_timeout = Duration::from_secs(600);
        let topic = &pipeline.replay.name;
        cluster.create_topic(topic.as_str(), 1, 1).unwrap();
        let kafka = fixture::kafka(&cluster.bootstrap_servers());
        let expired = RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING;
        cluster.request_errors(RDKafkaApiKey::AddPartitionsToTxn, &[expired]);
        let record = Record {
            offset: Offset(0),
            timestamp: Timestamp::from_millis(1),
            key: None,
            value: None,
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        };
        let producer = OpsProducer::transactional(&kafka, &pipeline, "id".to_owned()).unwrap();
        let written = producer.try_write(&[(topic, Partition(0), record)]);
        assert!(written.is_ok(), "{written:?}");
    }
}
