//! Finds out whether a group has left records in a topic.

use std::ops::ControlFlow;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::KafkaResult;

use crate::client::config::Isolation;
use crate::client::offsets::{self, Place};
use crate::reader::range_reader::RangeReader;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline};

/// The offsets that a group has not passed.
pub(super) struct Backlog(Vec<OffsetRange>);

impl Backlog {
    /// For the client's group. A partition without an offset counts from the log start.
    pub(super) fn of(
        client: &BaseConsumer<impl ConsumerContext>,
        places: &[Place],
        timeout: Duration,
    ) -> KafkaResult<Self> {
        Self::with_fallback(client, places, timeout, |_| Some(Offset(0)))
    }

    /// `fallback` gives the position in a partition without an offset, or `None` to leave that out.
    pub(super) fn with_fallback(
        client: &BaseConsumer<impl ConsumerContext>,
        places: &[Place],
        timeout: Duration,
        fallback: impl Fn(Partition) -> Option<Offset>,
    ) -> KafkaResult<Self> {
        let stored = offsets::committed(client, places, timeout)?;
        let mut ranges = Vec::new();
        for (place, log) in offsets::logs(client, places, timeout)? {
            let next = stored.get(&place).map(|stored| stored.next);
            let (topic, partition) = place;
            if let Some(next) = next.or_else(|| fallback(partition))
                && log.start.max(next) < log.end
            {
                ranges.push(OffsetRange {
                    topic,
                    partition,
                    from: log.start.max(next),
                    to: log.end,
                });
            }
        }
        Ok(Self(ranges))
    }

    /// The first topic that has a record there, or that cannot be read. Offsets alone do not show that,
    /// since the rest of a log may be transaction markers and aborted records.
    pub(super) fn unread_topic(&self, kafka: &Kafka, pipeline: &Pipeline) -> Option<&TopicName> {
        let is_unread = |ranges: &&[OffsetRange]| {
            let mut has_record = false;
            let read =
                RangeReader::open(kafka, pipeline, Isolation::Committed).and_then(|reader| {
                    reader.read(ranges, |_, _| {
                        has_record = true;
                        ControlFlow::Break(())
                    })
                });
            has_record || read.is_err()
        };
        let mut by_topic = self.0.chunk_by(|one, next| one.topic == next.topic);
        Some(&by_topic.find(is_unread)?.first()?.topic)
    }
}
