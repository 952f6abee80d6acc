//! Reads every partition of a pipeline's state topic from start to end.
//!
//! The reader joins no group and does not affect task owners. It returns only committed records.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::Message;

use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::connection::{self, RequestClient, unreachable};
use crate::client::convert::Converter;
use crate::client::error::OpsError;
use crate::client::offsets;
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

/// The state topic of one pipeline.
pub struct StateLog<'a> {
    pipeline: &'a Pipeline,
    topic: &'a TopicName,
    consumer: RequestClient,
    scan: Scan,
}

impl<'a> StateLog<'a> {
    /// Creates the client without sending a request.
    pub fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, OpsError> {
        let config = config::state_consumer(kafka, pipeline);
        Ok(Self {
            pipeline,
            topic: &pipeline.state.name,
            consumer: connection::open(&config, kafka)?,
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

    /// Returns an upper bound of the number of records.
    pub(crate) fn size(&self) -> Result<u64, OpsError> {
        let logs = self.ends(&self.consumer)?.into_values();
        Ok(logs.map(|log| log.end.since(log.start)).sum())
    }

    /// Fails while an open transaction hides the end of a partition.
    pub fn check_settled(&self, kafka: &Kafka) -> Result<(), OpsError> {
        let config = config::uncommitted_consumer(kafka, self.pipeline);
        let uncommitted = connection::open(&config, kafka)?;
        if self.ends(&uncommitted)? != self.ends(&self.consumer)? {
            return Err(self.cannot("a transaction that writes it is open".to_owned()));
        }
        Ok(())
    }

    /// Like [`Self::read`], but starts each partition at `from` if the log contains that offset.
    pub fn read_from(
        &self,
        from: impl Fn(Partition) -> Option<Offset>,
        mut each: impl FnMut(&StateRecord<'_>),
    ) -> Result<(), OpsError> {
        let span = |(partition, Range { start, end })| {
            let place = (self.topic.clone(), partition);
            match from(partition) {
                Some(from) if from == end => None,
                Some(from) if start < from && from < end => Some(Span::new(place, from..end)),
                Some(_) | None => Some(Span::new(place, start..end).at_log_start()),
            }
        };
        let spans = self
            .ends(&self.consumer)?
            .into_iter()
            .filter_map(span)
            .collect();
        let control = (&self.scan, &CancelFlag::default());
        read_spans(&self.consumer, self.topic, spans, control, &mut |found| {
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

    /// Returns the start and the end of each non-empty partition, at the consumer's isolation level.
    fn ends(
        &self,
        consumer: &RequestClient,
    ) -> Result<BTreeMap<Partition, Range<Offset>>, OpsError> {
        let topic = self.topic.as_str();
        let metadata = consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT);
        let metadata = metadata.map_err(|error| unreachable(consumer, &error))?;
        let found = metadata.topics().iter().find(|found| found.name() == topic);
        let found = found.ok_or_else(|| self.cannot("the topic does not exist".to_owned()))?;
        if let Some(error) = found.error() {
            return Err(self.cannot(RDKafkaErrorCode::from(error).to_string()));
        }
        let count = found.partitions().len();
        let mut ends = offsets::logs_in(consumer, self.topic, count, REQUEST_TIMEOUT)
            .map_err(|error| unreachable(consumer, &error))?;
        ends.retain(|_, log| !log.is_empty());
        Ok(ends)
    }

    fn cannot(&self, detail: String) -> OpsError {
        OpsError::Topic {
            topic: self.topic.clone(),
            detail,
        }
    }
}
