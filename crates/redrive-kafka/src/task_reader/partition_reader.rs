//! Reads one partition from an offset: up to an end, or at selected offsets.
//!
//! The caller owns the consumer, and so chooses the isolation level and when to unassign.
//!
//! Offsets are not dense: transaction markers, aborted records and compaction leave gaps. The
//! consumer's position moves past a gap without a record, so it is checked whenever a poll returns
//! none.

use std::ops::{ControlFlow, Range};
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::client::error::{ends_reading, is_corrupt};
use crate::client::lookup::LookupConsumer;
use crate::client::stopwatch::MonotonicTimer;
use crate::restore::restorer::TRY;
use redrive_core::record::position::{Offset, Partition, TopicName};

/// One read of a partition.
pub(crate) struct PartitionReader<'a> {
    consumer: &'a LookupConsumer,
    topic: &'a TopicName,
    partition: Partition,
    from: Offset,
    record_timeout: Duration,
    /// Runs from the first of the consecutive polls without a record.
    silence: Option<MonotonicTimer>,
}

/// What [`PartitionReader::read_selected`] found on its way to an offset.
pub(super) enum Found<'a> {
    /// A record before, at or after that offset.
    Record(&'a BorrowedMessage<'a>),
    /// The consumer reported the end of the partition or a missing offset. Either may be left over
    /// from the previous read, so the caller must confirm it with these values.
    NoRecord {
        /// The offsets that the log has now.
        log: Range<Offset>,
        position: Option<Offset>,
    },
}

impl<'a> PartitionReader<'a> {
    /// Replaces the consumer's assignment. A read fails after `record_timeout` without a record.
    pub(crate) fn assign(
        consumer: &'a LookupConsumer,
        topic: &'a TopicName,
        partition: Partition,
        from: Offset,
        record_timeout: Duration,
    ) -> KafkaResult<Self> {
        let mut list = TopicPartitionList::with_capacity(1);
        list.add_partition_offset(topic.as_str(), partition.0, ClientOffset::Offset(from.0))?;
        consumer.0.assign(&list)?;
        Ok(Self {
            consumer,
            topic,
            partition,
            from,
            record_timeout,
            silence: None,
        })
    }

    /// Passes records to `each` until it breaks or `end` is reached. The last record may lie beyond
    /// `end`. Fails with [`KafkaError::Canceled`] once `is_wanted` returns `false`.
    pub(crate) fn read_to(
        mut self,
        end: Offset,
        is_wanted: impl Fn() -> bool,
        mut each: impl FnMut(&BorrowedMessage<'_>) -> ControlFlow<()>,
    ) -> KafkaResult<()> {
        while is_wanted() {
            match self.poll() {
                Ok(record) => {
                    if each(&record).is_break() || Offset(record.offset()).next() >= end {
                        return Ok(());
                    }
                }
                Err(error) => {
                    // The end may be a marker, or lie in aborted records.
                    if self.position()? >= Some(end) {
                        return Ok(());
                    }
                    if ends_reading(&error) || self.has_timed_out() {
                        return Err(error);
                    }
                }
            }
        }
        Err(KafkaError::Canceled)
    }

    /// Reads a run of nearby offsets, the first of which is the assigned one. `each` returns the
    /// next offset that it needs.
    ///
    /// The run ends when there is none, when it is `max_gap` or more ahead, or when it changes after
    /// a [`Found::NoRecord`]. The caller then assigns again for the rest. `may_wait` is asked after
    /// each poll without a record, and `false` fails the read.
    pub(super) fn read_selected(
        mut self,
        max_gap: i64,
        mut may_wait: impl FnMut() -> bool,
        mut each: impl FnMut(Found<'_>) -> Option<Offset>,
    ) -> KafkaResult<()> {
        let mut at = self.from;
        let mut wanted = Some(self.from);
        while wanted.is_some_and(|wanted| wanted.0.saturating_sub(at.0) < max_gap) {
            match self.poll() {
                Ok(record) => {
                    at = Offset(record.offset());
                    wanted = each(Found::Record(&record));
                }
                Err(error) if is_corrupt(&error) => return Err(error),
                Err(error) => {
                    if ends_reading(&error) || matches!(error, KafkaError::PartitionEOF(_)) {
                        let log = self.log()?;
                        let position = self.position()?;
                        if each(Found::NoRecord { log, position }) != wanted {
                            return Ok(());
                        }
                    }
                    if self.has_timed_out() || !may_wait() {
                        return Err(error);
                    }
                }
            }
        }
        Ok(())
    }

    fn poll(&mut self) -> KafkaResult<BorrowedMessage<'a>> {
        let polled = self.consumer.0.poll(TRY);
        let record = polled.unwrap_or(Err(KafkaError::NoMessageReceived))?;
        self.silence = None;
        Ok(record)
    }

    fn has_timed_out(&mut self) -> bool {
        let silence = self.silence.get_or_insert_with(MonotonicTimer::start);
        silence.elapsed() >= self.record_timeout
    }

    fn log(&self) -> KafkaResult<Range<Offset>> {
        let LookupConsumer(consumer) = self.consumer;
        let topic = self.topic.as_str();
        let (start, end) =
            consumer.fetch_watermarks(topic, self.partition.0, self.record_timeout)?;
        Ok(Offset(start)..Offset(end))
    }

    /// Negative until the consumer has advanced.
    fn position(&self) -> KafkaResult<Option<Offset>> {
        let positions = self.consumer.0.position()?;
        let position = positions
            .elements()
            .first()
            .and_then(|element| element.offset().to_raw());
        Ok(position.map(Offset))
    }
}
