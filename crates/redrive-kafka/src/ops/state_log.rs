//! The state topic of a pipeline, read by whoever wants to know: every partition from its start to its end.
//!
//! Needs no place in the group, and disturbs no owner of a task. What is read is committed; what an open transaction writes is
//! not part of it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::admin::{AdminError, Refusals, unreachable};
use crate::client::config;
use crate::client::convert::Converter;
use crate::client::error::read_failure;
use crate::client::rebootstrap::Moored;
use crate::client::stopwatch::Stopwatch;
use crate::ops::control_client::DeskError;
use crate::restore::restorer::ends_reading;
use redrive_core::position::{Offset, Partition, TopicName};
use redrive_core::record::Header;
use redrive_core::time::Timestamp;
use redrive_topology::model::{Kafka, Pipeline};

/// One question to the brokers. The first one also connects.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// Between two records, or the last one and the end.
const RECORD_WITHIN: Duration = Duration::from_secs(30);

/// One record of the state topic.
pub struct Logged<'a> {
    /// Where it stands.
    pub partition: Partition,
    /// Its offset there.
    pub offset: Offset,
    /// When it was written.
    pub at: Timestamp,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value.
    pub value: Option<&'a [u8]>,
    /// Copies its headers.
    pub headers: &'a dyn Fn() -> Vec<Header>,
}

impl fmt::Debug for Logged<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logged")
            .field("partition", &self.partition)
            .field("offset", &self.offset)
            .finish()
    }
}

/// The state topic of one pipeline.
pub struct StateLog<'a> {
    pipeline: &'a Pipeline,
    topic: &'a TopicName,
    consumer: Moored<BaseConsumer<Refusals>>,
}

impl fmt::Debug for StateLog<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateLog")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}

impl<'a> StateLog<'a> {
    /// Makes the client; nothing is asked of the brokers yet.
    pub fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, DeskError> {
        Self::of(kafka, pipeline, &pipeline.state.name)
    }

    /// The same for another topic of the pipeline.
    pub fn of(
        kafka: &Kafka,
        pipeline: &'a Pipeline,
        topic: &'a TopicName,
    ) -> Result<Self, DeskError> {
        let config = config::state_consumer(kafka, pipeline);
        let consumer =
            config::create(&config, Refusals::default(), kafka).map_err(AdminError::from)?;
        Ok(Self {
            pipeline,
            topic,
            consumer,
        })
    }

    /// Hands over everything that is committed when this is called, each partition in its order. May be called again.
    ///
    /// # Errors
    /// Where a partition cannot be read to its end.
    pub fn read(&self, each: impl FnMut(&Logged<'_>)) -> Result<(), DeskError> {
        self.read_from(|_| None, each)
    }

    /// Fails while an open transaction hides the end of a partition.
    pub fn check_settled(&self, kafka: &Kafka) -> Result<(), DeskError> {
        let config = config::impatient_consumer(kafka, self.pipeline);
        let consumer =
            config::create(&config, Refusals::default(), kafka).map_err(AdminError::from)?;
        let is_settled = Self { consumer, ..*self }.ends()? == self.ends()?;
        is_settled
            .then_some(())
            .ok_or_else(|| self.cannot("a transaction that writes it is open".to_owned()))
    }

    /// As [`Self::read`], each partition from an offset where its log has that.
    pub fn read_from(
        &self,
        from: impl Fn(Partition) -> Option<Offset>,
        mut each: impl FnMut(&Logged<'_>),
    ) -> Result<(), DeskError> {
        let topic = self.topic.as_str();
        let mut ends = self.ends()?;
        let mut list = TopicPartitionList::with_capacity(ends.len());
        ends.retain(|partition, (_, end)| from(*partition) != Some(*end));
        for (partition, (start, end)) in &ends {
            let from = from(*partition).filter(|from| start < from && from < end);
            let from = from.map_or(ClientOffset::Beginning, |from| ClientOffset::Offset(from.0));
            let added = list.add_partition_offset(topic, partition.0, from);
            added.map_err(|error| self.unreachable(&error))?;
        }
        self.consumer
            .assign(&list)
            .map_err(|error| self.unreachable(&error))?;
        let mut waited = Stopwatch::start();
        while !ends.is_empty() {
            let polled = self.consumer.poll(Duration::from_millis(200));
            if let Some((code, detail)) = self.consumer.client().fatal_error() {
                return Err(DeskError::Fatal { code, detail });
            }
            match polled {
                Some(Ok(found)) => {
                    waited = Stopwatch::start();
                    let (partition, offset) =
                        (Partition(found.partition()), Offset(found.offset()));
                    let Some((_, end)) = ends.get(&partition).copied() else {
                        continue;
                    };
                    if offset < end {
                        hand_over(&found, &mut each);
                    }
                    if offset.next() >= end {
                        ends.remove(&partition);
                    }
                }
                // Behind everything that was committed when it was asked for.
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    ends.remove(&Partition(partition));
                }
                Some(Err(error)) if ends_reading(&error) || is_refusal(&error) => {
                    return Err(self.cannot(read_failure(&self.consumer, &error)));
                }
                Some(Err(error)) => tracing::debug!(%error, "the state topic is read on"),
                None => {}
            }
            if waited.left_of(RECORD_WITHIN).is_none() {
                let source = KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut);
                return Err(self.unreachable(&source));
            }
        }
        Ok(())
    }

    /// Where what is committed starts and ends, of each partition that holds anything.
    fn ends(&self) -> Result<BTreeMap<Partition, (Offset, Offset)>, DeskError> {
        let topic = self.topic.as_str();
        let metadata = self.consumer.fetch_metadata(Some(topic), ANSWER_WITHIN);
        let metadata = metadata.map_err(|error| self.unreachable(&error))?;
        let found = metadata.topics().iter().find(|found| found.name() == topic);
        let found = found.ok_or_else(|| self.cannot("it is not there".to_owned()))?;
        if let Some(error) = found.error() {
            return Err(self.cannot(RDKafkaErrorCode::from(error).to_string()));
        }
        let mut ends = BTreeMap::new();
        for partition in found.partitions() {
            let range = self
                .consumer
                .fetch_watermarks(topic, partition.id(), ANSWER_WITHIN);
            let (start, end) = range.map_err(|error| self.unreachable(&error))?;
            if start < end {
                ends.insert(Partition(partition.id()), (Offset(start), Offset(end)));
            }
        }
        Ok(ends)
    }

    fn cannot(&self, detail: String) -> DeskError {
        DeskError::Topic {
            topic: self.topic.clone(),
            detail,
        }
    }

    fn unreachable(&self, error: &KafkaError) -> DeskError {
        unreachable(&self.consumer, error).into()
    }
}

fn hand_over(found: &BorrowedMessage<'_>, each: &mut impl FnMut(&Logged<'_>)) {
    let at = Timestamp::from_millis(found.timestamp().to_millis().unwrap_or_default());
    each(&Logged {
        partition: Partition(found.partition()),
        offset: Offset(found.offset()),
        at,
        key: found.key(),
        value: found.payload(),
        headers: &|| Converter::default().record(found).headers,
    });
}

/// Whether the brokers do not let us read.
pub(crate) fn is_refusal(error: &KafkaError) -> bool {
    let code = error.rdkafka_error_code();
    matches!(
        code,
        Some(
            RDKafkaErrorCode::TopicAuthorizationFailed | RDKafkaErrorCode::GroupAuthorizationFailed
        )
    )
}
