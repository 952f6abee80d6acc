//! Reads every partition of a pipeline's state topic from start to end.
//!
//! The reader joins no group and does not affect task owners. It returns only committed records.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;

use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::connection::{ErrorContext, unreachable};
use crate::client::convert::Converter;
use crate::client::error::{AdminError, OpsError};
use crate::client::rebootstrap::WatchedClient;
use crate::reader::cursor::Span;
use crate::reader::range_reader::read_spans;
use crate::reader::scan::Scan;
use redrive_core::record::Header;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_topology::model::{Kafka, Pipeline};

/// Timeout of one request. The first request also has to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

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
        let span = |(partition, (start, end))| {
            let place = (self.topic.clone(), partition);
            match from(partition) {
                Some(from) if from == end => None,
                Some(from) if start < from && from < end => Some(Span::new(place, from..end)),
                Some(_) | None => Some(Span::new(place, start..end).at_log_start()),
            }
        };
        let spans = self.ends()?.into_iter().filter_map(span).collect();
        let control = (&self.scan, &CancelFlag::default());
        read_spans(&self.consumer, self.topic, spans, control, |found| {
            each(&StateRecord {
                partition: Partition(found.partition()),
                offset: Offset(found.offset()),
                at: Timestamp::from_millis(found.timestamp().to_millis().unwrap_or_default()),
                key: found.key(),
                value: found.payload(),
                headers: &|| Converter::default().record(found).headers,
            });
            ControlFlow::Continue(())
        })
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
