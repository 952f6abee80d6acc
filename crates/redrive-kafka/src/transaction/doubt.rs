//! Checks and completes a transaction whose commit has an unknown result. See
//! [`redrive_core::worker::tear`].
//!
//! Aborted records are still in their logs, so they are copied from there. A caller keeps only the
//! delivery reports, which costs nothing while commits succeed.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::client::background::CancelFlag;
use crate::client::error::OpsError;
use crate::client::offsets::Place;
use crate::reader::range_reader::Stop;
use crate::transaction::markers::{Finding, MarkerReader, unreadable};
use crate::transaction::producer::{
    Deliveries, Producer, RecordContent, SendError, TransactionCallError,
};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
use redrive_core::worker::tear::Marker;

/// Where the records of a transaction were written.
#[derive(Debug)]
pub(crate) struct Doubt {
    /// The index and offset of each record, in order.
    records: BTreeMap<TopicName, BTreeMap<Partition, Vec<(usize, Offset)>>>,
}

/// How each partition has ended the transaction.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    known: BTreeMap<Place, Marker>,
    /// Why the other partitions cannot be checked.
    pub(crate) unchecked: Vec<String>,
}

/// A step has failed, and must be repeated with a recreated producer.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NotYet(pub(crate) String);

impl From<OpsError> for NotYet {
    fn from(error: OpsError) -> Self {
        Self(error.to_string())
    }
}

impl From<TransactionCallError> for NotYet {
    fn from(error: TransactionCallError) -> Self {
        Self(error.into_detail())
    }
}

impl Markers {
    /// One for each partition, or `None` if it cannot be checked.
    pub(crate) fn all(&self) -> Vec<Option<Marker>> {
        let known = self.known.values().copied().map(Some);
        known.chain(self.unchecked.iter().map(|_| None)).collect()
    }

    /// Such as ``committed in `a/0`, aborted in `a/1`, `b/0` ``.
    pub(crate) fn describe(&self) -> String {
        let list = |marker| {
            let places = self.places(marker);
            let names = places.map(|(topic, partition)| format!("`{topic}/{partition}`"));
            let names: Vec<_> = names.collect();
            if names.is_empty() {
                "no partition".to_owned()
            } else {
                names.join(", ")
            }
        };
        let committed = list(Marker::Committed);
        let aborted = list(Marker::Aborted);
        format!("committed in {committed}; aborted in {aborted}")
    }

    fn places(&self, wanted: Marker) -> impl Iterator<Item = &Place> {
        let known = self.known.iter();
        known.filter_map(move |(place, marker)| (*marker == wanted).then_some(place))
    }
}

impl Doubt {
    pub(crate) fn new<'a>(
        deliveries: &Deliveries,
        topic_of: impl Fn(usize) -> Option<&'a TopicName>,
    ) -> Self {
        let mut doubt = Self {
            records: BTreeMap::new(),
        };
        for (index, delivery) in deliveries.iter().enumerate() {
            if let Some((topic, (partition, offset))) = topic_of(index).zip(*delivery) {
                let partitions = doubt.records.entry(topic.clone()).or_default();
                let records = partitions.entry(partition).or_default();
                records.push((index, offset));
            }
        }
        for records in doubt.partitions_mut() {
            records.sort_by_key(|(_, offset)| *offset);
        }
        doubt
    }

    /// The index and the current offset of each record.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = (usize, Offset)> {
        let partitions = self.records.values().flat_map(BTreeMap::values);
        partitions.flatten().copied()
    }

    /// Forgets the records with other indexes.
    pub(crate) fn retain(&mut self, keeps: impl Fn(usize) -> bool) {
        for partitions in self.records.values_mut() {
            for records in partitions.values_mut() {
                records.retain(|(index, _)| keeps(*index));
            }
            partitions.retain(|_, records| !records.is_empty());
        }
    }

    /// The producer must have been recreated. Its coordinator has then written all markers, and
    /// fenced those of its predecessors.
    pub(crate) fn markers(&self, reader: &MarkerReader) -> Result<Markers, NotYet> {
        let mut markers = Markers::default();
        for (topic, partitions) in &self.records {
            let findings = match last_records(reader, topic, partitions) {
                Ok(findings) => findings,
                Err(error) => match unreadable(&error) {
                    Some(why) => {
                        markers.unchecked.push(why);
                        continue;
                    }
                    None if reader.committed().partitions(topic)?.is_none() => BTreeMap::new(),
                    None => return Err(error.into()),
                },
            };
            for partition in partitions.keys() {
                let marker = match findings.get(partition) {
                    Some(Finding::Committed) => Marker::Committed,
                    Some(Finding::Aborted) => Marker::Aborted,
                    Some(Finding::Open) => {
                        return Err(NotYet(format!(
                            "a transaction that writes `{topic}/{partition}` is open"
                        )));
                    }
                    Some(Finding::Missing) | None => {
                        let why = format!("its records in `{topic}/{partition}` cannot be found");
                        markers.unchecked.push(why);
                        continue;
                    }
                };
                markers.known.insert((topic.clone(), *partition), marker);
            }
        }
        Ok(markers)
    }

    /// Commits a copy of the aborted records, with the offsets that `add_offsets` adds. After an error,
    /// the markers must be read again, because this transaction can be torn too.
    pub(crate) fn complete(
        &mut self,
        markers: &Markers,
        (producer, reader): (&Producer, &MarkerReader),
        ending: &CancelFlag,
        add_offsets: impl FnOnce() -> Result<(), NotYet>,
    ) -> Result<(), NotYet> {
        // It connects before the transaction begins.
        let reader = reader.uncommitted()?;
        producer.begin()?;
        for (topic, partition) in markers.places(Marker::Aborted) {
            let records = self.records.get(topic).and_then(|of| of.get(partition));
            let Some((records, range)) = records.and_then(|records| {
                let range = OffsetRange {
                    topic: topic.clone(),
                    partition: *partition,
                    from: records.first()?.1,
                    to: records.last()?.1.next(),
                };
                Some((records, range))
            }) else {
                continue;
            };
            let mut wanted = records.iter().peekable();
            let mut sent = Ok(());
            reader.read_until(&[range], |_, record| {
                if let Some((index, _)) = wanted.next_if(|(_, offset)| *offset == record.offset) {
                    sent = send(producer, (topic, *partition), *index, &record);
                }
                match sent {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(Stop::All),
                }
            })?;
            sent?;
            if let Some((_, offset)) = wanted.next() {
                return Err(NotYet(format!(
                    "the aborted record `{topic}/{partition}/{offset}` cannot be read"
                )));
            }
        }
        deliver(producer)?;
        add_offsets()?;
        self.move_to(&producer.deliveries());
        Ok(producer.commit(ending)?)
    }

    fn move_to(&mut self, copies: &Deliveries) {
        for (index, offset) in self.partitions_mut().flatten() {
            if let Some(Some((_, copy))) = copies.get(*index) {
                *offset = *copy;
            }
        }
    }

    fn partitions_mut(&mut self) -> impl Iterator<Item = &mut Vec<(usize, Offset)>> {
        self.records.values_mut().flat_map(BTreeMap::values_mut)
    }
}

/// Looks for the last record in each partition whose offsets are known.
fn last_records(
    reader: &MarkerReader,
    topic: &TopicName,
    partitions: &BTreeMap<Partition, Vec<(usize, Offset)>>,
) -> Result<BTreeMap<Partition, Finding>, OpsError> {
    let mut candidates = BTreeMap::new();
    for (partition, records) in partitions {
        // A duplicate batch may be acknowledged at offset -1, and librdkafka counts on from there.
        if let Some((_, last)) = records.last()
            && records.iter().all(|(_, offset)| offset.0 >= 0)
        {
            candidates.insert(*partition, *last..last.next());
        }
    }
    let partitions: Vec<_> = candidates.keys().copied().collect();
    let stable = reader.committed().ranges_of(topic, &partitions)?;
    reader.find(&stable, &candidates, |_, _| true)
}

fn send(
    producer: &Producer,
    (topic, partition): (&TopicName, Partition),
    index: usize,
    record: &Record,
) -> Result<(), NotYet> {
    let content = RecordContent {
        timestamp: Some(record.timestamp),
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: &record.headers.clone().into(),
    };
    loop {
        match producer.send(topic.as_str(), Some(partition), index, content) {
            Ok(()) => return Ok(()),
            Err(SendError::QueueFull) => deliver(producer)?,
            Err(SendError::Failed(code)) => {
                return Err(NotYet(format!("cannot write to `{topic}`: {code}")));
            }
        }
    }
}

fn deliver(producer: &Producer) -> Result<(), NotYet> {
    let waited = producer.wait_within_transaction(producer.transaction_timeout());
    match (producer.delivery_failure(), waited) {
        (None, Ok(())) => Ok(()),
        (Some(failure), _) => Err(NotYet(format!("cannot write a record: {}", failure.code))),
        (None, Err(_)) => Err(NotYet("a record was not acknowledged".to_owned())),
    }
}
