//! The source of a record that `redrive try` handles.

use crate::error::DlqError;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_kafka::client::config::Isolation;
use redrive_kafka::client::random;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Pipeline, Topology};

/// Reads the committed record at exactly this offset of a source topic.
pub fn read_record(
    topology: &Topology,
    pipeline: &Pipeline,
    topic: &TopicName,
    partition: Partition,
    offset: Offset,
) -> Result<Record, DlqError> {
    let reader = RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?;
    let ranges = reader.bounds(topic)?;
    let Some(range) = ranges.iter().find(|range| range.partition == partition) else {
        return Err(DlqError::Input(format!(
            "topic `{topic}` has no partition {partition}\nhint: its last partition is {}",
            ranges.len().saturating_sub(1)
        )));
    };
    let record = reader.record(topic, partition, offset)?;
    record
        .filter(|record| record.offset == offset)
        .ok_or_else(|| {
            let hint = if (range.from..range.to).contains(&offset) {
                "the offset is a transaction marker, or its record was aborted or compacted"
                    .to_owned()
            } else {
                format!(
                    "the log start offset is {}, and the last stable offset is {}",
                    range.from, range.to
                )
            };
            DlqError::Input(format!(
                "topic `{topic}` has no committed record at {partition}:{offset}\nhint: {hint}"
            ))
        })
}

/// A source name for a record that is not from Kafka.
///
/// Kafka allows no `~` in a topic name, so no real record has this origin. Otherwise an idempotent
/// handler would skip the next try, or the real record.
pub fn unique_name() -> TopicName {
    TopicName::new(&format!("try~{:016x}", random()))
}
