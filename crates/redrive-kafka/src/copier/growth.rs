//! Reads what the copier needs to follow a topic that has grown.

use std::ops::ControlFlow;

use rdkafka::Message;
use rdkafka::error::{KafkaError, KafkaResult};

use super::TIMEOUT;
use super::session::Session;
use crate::client::lookup::LookupConsumer;
use crate::client::stopwatch::MonotonicTimer;
use crate::client::{config, offsets};
use crate::reader::cursor::{Cursor, Span};
use crate::transaction::TransactorSettings;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::worker::copier::{PartitionFacts, PartitionerFit, Trouble};

impl Session<'_> {
    /// Reads the ends that merges wait for.
    pub(super) fn read_ends(&mut self) {
        let now = self.context.now();
        let names = self.copier.needs_ends(now).into_iter();
        let topics = Vec::from_iter(names.map(|name| {
            let count = self.copier.positions(&name).count();
            (name, count)
        }));
        if topics.is_empty() {
            return;
        }
        let places = topics
            .iter()
            .flat_map(|(name, count)| offsets::places(name, *count));
        let logs = self
            .lookup
            .logs(&self.context.settings, &Vec::from_iter(places));
        let logs = logs.unwrap_or_default();
        for (name, count) in topics {
            let ends = offsets::places(&name, count).map(|place| Some(logs.get(&place)?.end));
            match ends.collect::<Option<Vec<_>>>() {
                Some(ends) => self.copier.on_ends(&name, &ends, now),
                None => self.refuse(&name, &Trouble::Offline),
            }
        }
    }
}

/// Adds the last records of a topic to `fit`. Fails unless all are read within the time that other
/// topics may wait.
pub(super) fn inspect(
    settings: &TransactorSettings,
    topic: &TopicName,
    facts: &[PartitionFacts],
    mut fit: PartitionerFit,
) -> KafkaResult<PartitionerFit> {
    let clock = MonotonicTimer::start();
    let config = config::origin_consumer(&settings.kafka, &settings.pipeline);
    let client = LookupConsumer::new(&config, &settings.kafka)
        .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
    let mut spans = Vec::new();
    for (partition, facts) in (0..).map(Partition).zip(facts) {
        let log = facts.log.as_ref().ok_or(KafkaError::Canceled)?;
        if !log.is_empty() {
            spans.push(Span::new(
                (topic.clone(), partition),
                PartitionerFit::sample(log),
            ));
        }
    }
    let order = &settings.pipeline.policy.order.key;
    let has_time = || clock.elapsed() < TIMEOUT;
    Cursor::open(&client.0, spans)?.read(&client.0, TIMEOUT, has_time, |record| {
        fit.inspect(order, Partition(record.partition()), record.key());
        ControlFlow::Continue(())
    })?;
    has_time().then_some(fit).ok_or(KafkaError::Canceled)
}
