//! Reads the keys of a grown topic's uncopied records.

use std::ops::{ControlFlow, Range};

use rdkafka::Message;
use rdkafka::error::{KafkaError, KafkaResult};

use super::TIMEOUT;
use crate::client::config;
use crate::client::lookup::LookupConsumer;
use crate::client::stopwatch::MonotonicTimer;
use crate::reader::cursor::{Cursor, Span};
use crate::transaction::TransactorSettings;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::worker::copier::KeyPartitions;

/// Fails unless all ranges are read within the time that other topics may wait.
pub(super) fn keys_in(
    settings: &TransactorSettings,
    topic: &TopicName,
    ranges: &[(Partition, Range<Offset>)],
) -> KafkaResult<KeyPartitions> {
    let clock = MonotonicTimer::start();
    let config = config::origin_consumer(&settings.kafka, &settings.pipeline);
    let client = LookupConsumer::new(&config, &settings.kafka)
        .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
    let mut keys = KeyPartitions::default();
    for (partition, range) in ranges {
        let span = Span::new((topic.clone(), *partition), range.clone());
        let has_time = || clock.elapsed() < TIMEOUT;
        Cursor::open(&client.0, vec![span])?.read(&client.0, TIMEOUT, has_time, |record| {
            keys.add(*partition, record.key());
            ControlFlow::Continue(())
        })?;
        if !has_time() {
            return Err(KafkaError::Canceled);
        }
    }
    Ok(keys)
}
