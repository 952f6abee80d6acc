//! Chooses the offset ranges to read, in topics that may be missing or too long to read whole.

use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Origin, TopicName};
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::reader::range_reader::RangeReader;

/// The range of each partition. Empty if the topic is missing.
pub(crate) fn existing(
    logs: &RangeReader,
    topic: &TopicName,
) -> Result<Vec<OffsetRange>, OpsError> {
    match logs.partitions(topic)? {
        Some(_) => logs.bounds(topic),
        None => Ok(Vec::new()),
    }
}

/// `None` also if the topic or the partition is missing.
pub(crate) fn record_at(logs: &RangeReader, at: &Origin) -> Result<Option<Record>, OpsError> {
    let partitions = logs.partitions(&at.topic)?.unwrap_or(0);
    if !usize::try_from(at.partition.0).is_ok_and(|number| number < partitions) {
        return Ok(None);
    }
    logs.record(&at.topic, at.partition, at.offset)
}

/// Leaves out the records before a time, if there is one.
pub(crate) fn since(
    logs: &RangeReader,
    ranges: Vec<OffsetRange>,
    time: Option<Timestamp>,
) -> Result<Vec<OffsetRange>, OpsError> {
    match time {
        Some(time) => logs.since(ranges, |_| time),
        None => Ok(ranges),
    }
}

/// The last `most` offsets of a range.
pub(crate) fn tail(range: &OffsetRange, most: u64) -> OffsetRange {
    OffsetRange {
        from: Offset(range.to.0.saturating_sub_unsigned(most)).max(range.from),
        ..range.clone()
    }
}

/// Takes its [`tail`] off a range.
pub(crate) fn split_tail(range: &mut OffsetRange, most: u64) -> OffsetRange {
    let tail = tail(range, most);
    range.to = tail.from;
    tail
}
