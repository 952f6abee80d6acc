//! Reads every partition of a pipeline's state topic from start to end.
//!
//! The reader joins no group and does not affect task owners. It returns only committed records.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::client::config;
use crate::client::connection::{ErrorContext, unreachable};
use crate::client::convert::Converter;
use crate::client::error::{AdminError, OpsError, ends_reading, is_refusal, read_failure};
use crate::client::rebootstrap::WatchedClient;
use crate::client::stopwatch::MonotonicTimer;
use crate::reader::range_reader::REPORT_EVERY;
use crate::reader::scan::Scan;
use redrive_core::record::Header;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_topology::model::{Kafka, Pipeline};

/// Timeout of one request. The first request also has to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for the next record or the end of the partition.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);

/// One record of the state topic.
pub struct StateRecord<'a> {
    pub partition: Partition,
    pub offset: Offset,
    pub at: Timestamp,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Copies the record's headers.
    pub headers: &'a dyn Fn() -> Vec<Header>,
}

impl fmt::Debug for StateRecord<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateRecord")
            .field("partition", &self.partition)
            .field("offset", &self.offset)
            .finish()
    }
}

/// The state topic of one pipeline.
pub struct StateLog<'a> {
    pipeline: &'a Pipeline,
    topic: &'a TopicName,
    consumer: WatchedClient<BaseConsumer<ErrorContext>>,
    scan: Scan,
}

impl fmt::Debug for StateLog<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateLog")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}

impl<'a> StateLog<'a> {
    /// Creates the client without sending a request.
    pub fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, OpsError> {
        Self::of(kafka, pipeline, &pipeline.state.name)
    }

    /// Creates a reader for another topic of the pipeline.
    pub fn of(
        kafka: &Kafka,
        pipeline: &'a Pipeline,
        topic: &'a TopicName,
    ) -> Result<Self, OpsError> {
        let config = config::state_consumer(kafka, pipeline);
        let consumer =
            config::create(&config, ErrorContext::default(), kafka).map_err(AdminError::from)?;
        Ok(Self {
            pipeline,
            topic,
            consumer,
            scan: Scan::default(),
        })
    }

    /// Makes `scan` control all reads.
    #[must_use]
    pub fn with_scan(self, scan: Scan) -> Self {
        Self { scan, ..self }
    }

    /// Passes every record that is committed at the time of the call to `each`, in order per
    /// partition. Can be called repeatedly.
    ///
    /// # Errors
    /// Fails if a partition cannot be read to its end.
    pub fn read(&self, each: impl FnMut(&StateRecord<'_>)) -> Result<(), OpsError> {
        self.read_from(|_| None, each)
    }

    /// Fails while an open transaction hides the end of a partition.
    pub fn check_settled(&self, kafka: &Kafka) -> Result<(), OpsError> {
        let config = config::uncommitted_consumer(kafka, self.pipeline);
        let consumer =
            config::create(&config, ErrorContext::default(), kafka).map_err(AdminError::from)?;
        let scan = Scan::default();
        let is_settled = Self {
            consumer,
            scan,
            ..*self
        }
        .ends()?
            == self.ends()?;
        is_settled
            .then_some(())
            .ok_or_else(|| self.cannot("a transaction that writes it is open".to_owned()))
    }

    /// Like [`Self::read`], but starts each partition at `from` if the log contains that offset.
    pub fn read_from(
        &self,
        from: impl Fn(Partition) -> Option<Offset>,
        mut each: impl FnMut(&StateRecord<'_>),
    ) -> Result<(), OpsError> {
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
        let unread = |ends: &BTreeMap<Partition, (Offset, Offset)>| {
            ends.values()
                .map(|(next, end)| end.since(*next))
                .sum::<u64>()
        };
        let total = unread(&ends);
        let mut polls = 0_u64;
        self.scan.begin(self.topic, total);
        let mut waited = MonotonicTimer::start();
        while !ends.is_empty() {
            let polled = self.consumer.poll(Duration::from_millis(200));
            polls += 1;
            if polled.is_none() || polls.is_multiple_of(REPORT_EVERY) {
                self.scan.advance(total.saturating_sub(unread(&ends)))?;
            }
            if let Some((code, detail)) = self.consumer.client().fatal_error() {
                return Err(OpsError::Fatal { code, detail });
            }
            match polled {
                Some(Ok(found)) => {
                    waited = MonotonicTimer::start();
                    let partition = Partition(found.partition());
                    let offset = Offset(found.offset());
                    let Some((next, end)) = ends.get_mut(&partition) else {
                        continue;
                    };
                    let end = *end;
                    *next = offset.next();
                    if offset < end {
                        hand_over(&found, &mut each);
                    }
                    if offset.next() >= end {
                        ends.remove(&partition);
                    }
                }
                // EOF is past everything that was committed when the read began.
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    ends.remove(&Partition(partition));
                }
                Some(Err(error)) if ends_reading(&error) || is_refusal(&error) => {
                    return Err(self.cannot(read_failure(&self.consumer, &error)));
                }
                Some(Err(error)) => {
                    tracing::debug!(%error, "consumer error on the state topic, continuing")
                }
                None => {}
            }
            if waited.remaining_of(RECORD_TIMEOUT).is_none() {
                let source = KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut);
                return Err(self.unreachable(&source));
            }
        }
        Ok(())
    }

    /// Returns the log start offset and last stable offset of each non-empty partition.
    fn ends(&self) -> Result<BTreeMap<Partition, (Offset, Offset)>, OpsError> {
        let topic = self.topic.as_str();
        let metadata = self.consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT);
        let metadata = metadata.map_err(|error| self.unreachable(&error))?;
        let found = metadata.topics().iter().find(|found| found.name() == topic);
        let found = found.ok_or_else(|| self.cannot("the topic does not exist".to_owned()))?;
        if let Some(error) = found.error() {
            return Err(self.cannot(RDKafkaErrorCode::from(error).to_string()));
        }
        let mut ends = BTreeMap::new();
        for partition in found.partitions() {
            let range = self
                .consumer
                .fetch_watermarks(topic, partition.id(), REQUEST_TIMEOUT);
            let (start, end) = range.map_err(|error| self.unreachable(&error))?;
            if start < end {
                ends.insert(Partition(partition.id()), (Offset(start), Offset(end)));
            }
        }
        Ok(ends)
    }

    fn cannot(&self, detail: String) -> OpsError {
        OpsError::Topic {
            topic: self.topic.clone(),
            detail,
        }
    }

    fn unreachable(&self, error: &KafkaError) -> OpsError {
        unreachable(&self.consumer, error).into()
    }
}

fn hand_over(found: &BorrowedMessage<'_>, each: &mut impl FnMut(&StateRecord<'_>)) {
    let at = Timestamp::from_millis(found.timestamp().to_millis().unwrap_or_default());
    each(&StateRecord {
        partition: Partition(found.partition()),
        offset: Offset(found.offset()),
        at,
        key: found.key(),
        value: found.payload(),
        headers: &|| Converter::default().record(found).headers,
    });
}
