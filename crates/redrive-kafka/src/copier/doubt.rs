//! Resolves a commit of the copier with an unknown result, and completes it if Kafka has torn it.

use std::collections::BTreeMap;
use std::ops::Range;

use rdkafka::consumer::Consumer;

use super::transaction::send_offsets;
use super::{Context, Failure, TIMEOUT, lookup};
use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::offsets::{self, Place};
use crate::restore::restorer::BackgroundResult;
use crate::transaction::doubt::{Doubt, Markers, NotYet};
use crate::transaction::markers::MarkerReader;
use crate::transaction::producer::Producer;
use redrive_core::record::position::{Offset, Origin};
use redrive_core::worker::copier::StoredOffset;
use redrive_core::worker::tear::{self, Marker, Verdict};
use redrive_telemetry::event::transaction::TearResult;

/// What the copier keeps of a transaction until its result is known.
#[derive(Debug)]
pub(super) struct InDoubt {
    records: Doubt,
    /// The offsets that were copied from each source partition.
    copied: BTreeMap<Place, Range<Offset>>,
    /// The offsets of the transaction. No other one has the same metadata for a copied partition.
    offsets: Vec<(Origin, String)>,
    /// What the partitions showed before the first attempt to complete the transaction.
    tear: Option<String>,
}

impl InDoubt {
    pub(super) fn new(records: Doubt, origins: &[Origin], offsets: Vec<(Origin, String)>) -> Self {
        let mut copied = BTreeMap::new();
        for origin in origins {
            let first = origin.offset..origin.offset;
            copied.entry(place_of(origin)).or_insert(first).end = origin.offset.next();
        }
        Self {
            records,
            copied,
            offsets,
            tear: None,
        }
    }

    /// The copied partitions for which the group has this transaction's offset.
    fn committed<'a>(
        &'a self,
        stored: &'a BTreeMap<Place, StoredOffset>,
    ) -> impl Iterator<Item = Place> + 'a {
        self.offsets.iter().filter_map(|(next, metadata)| {
            let place = place_of(next);
            let is_ours =
                self.copied.contains_key(&place) && stored.get(&place)?.metadata == *metadata;
            is_ours.then_some(place)
        })
    }

    fn give_up(&mut self, context: &Context, markers: &Markers) {
        self.tear = None;
        let ranges = self.copied.iter().map(|((topic, partition), range)| {
            format!("`{topic}/{partition}/{}-{}`", range.start, range.end)
        });
        let ranges = ranges.collect::<Vec<_>>().join(", ");
        let detail = format!("the copies of {ranges}: {}", markers.describe());
        context.log.torn(TearResult::Unrepaired, &detail);
    }

    /// Whether no copier has committed any of these records, or moved past these offsets.
    fn is_uncopied(&self, stored: &BTreeMap<Place, StoredOffset>) -> bool {
        self.offsets.iter().all(|(next, _)| {
            let place = place_of(next);
            let limit = self
                .copied
                .get(&place)
                .map_or(next.offset, |copied| copied.start);
            stored.get(&place).is_none_or(|stored| stored.next <= limit)
        })
    }
}

/// `producer` must be new, so that it has ended the transaction and fenced all other copiers. After an
/// error, the doubt remains for the next producer.
pub(super) fn resolve(
    context: &mut Context,
    producer: &Producer,
    ending: &CancelFlag,
) -> Result<(), Failure> {
    let Some(mut doubt) = context.in_doubt.take() else {
        return Ok(());
    };
    let result = complete(context, &mut doubt, producer, ending);
    match (&result, &doubt.tear) {
        (Ok(()), Some(detail)) => context.log.torn(TearResult::Repaired, detail),
        (Ok(()), None) => {}
        (Err(_), _) => context.in_doubt = Some(doubt),
    }
    result
}

fn complete(
    context: &mut Context,
    doubt: &mut InDoubt,
    producer: &Producer,
    ending: &CancelFlag,
) -> Result<(), Failure> {
    let settings = &context.settings;
    let config = config::copier_consumer(&settings.kafka, &settings.pipeline, &context.sources, 0);
    let consumer = lookup::create(&config, settings)?;
    let places: Vec<_> = doubt
        .offsets
        .iter()
        .map(|(next, _)| place_of(next))
        .collect();
    let stored = offsets::committed(&consumer, &places, TIMEOUT)?;
    let logs = MarkerReader::open(&settings.kafka, &settings.pipeline, ending.clone());
    let logs = logs.map_err(NotYet::from)?;
    let markers = doubt.records.markers(&logs)?;
    for detail in &markers.unchecked {
        context.log.torn(TearResult::Unchecked, detail);
    }
    let partitions = markers.all();
    let committed = doubt.committed(&stored).count();
    let marker = if committed == doubt.copied.len() {
        Marker::Committed
    } else if committed == 0 && doubt.is_uncopied(&stored) {
        Marker::Aborted
    } else {
        // Another copier has continued. Late copies would follow newer records of their keys.
        let is_lost =
            committed > 0 && tear::verdict(Marker::Committed, &partitions) != Verdict::Whole;
        if is_lost || tear::are_mixed(&partitions) {
            doubt.give_up(context, &markers);
            let ranges = doubt.copied.values();
            let records = ranges.map(|range| range.end.since(range.start)).sum();
            (context.answer)(BackgroundResult::LostUncopied { records });
        }
        return Ok(());
    };
    match tear::verdict(marker, &partitions) {
        Verdict::Whole => return Ok(()),
        Verdict::Repeat => {
            doubt.give_up(context, &markers);
            return Ok(());
        }
        Verdict::Complete => {}
    }
    doubt.tear.get_or_insert_with(|| markers.describe());
    let add_offsets = || {
        if marker == Marker::Committed {
            return Ok(());
        }
        let group = consumer.group_metadata();
        let group = group.ok_or_else(|| NotYet("the consumer has no group".to_owned()))?;
        for chunk in doubt.offsets.chunks(offsets::CHUNK) {
            send_offsets(producer, chunk, &group)?;
        }
        Ok(())
    };
    Ok(doubt
        .records
        .complete(&markers, (producer, &logs), ending, add_offsets)?)
}

fn place_of(origin: &Origin) -> Place {
    (origin.topic.clone(), origin.partition)
}
