//! Traces a copy, a dead letter or an output back to its source record, from the bytes alone.

use std::fmt;

use bytes::Bytes;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::record::{Header, Record};
use redrive_sim::swarm::sources::PREFIX;
use redrive_sim::topic::{CONTROL_TOPIC, SOURCE_TOPIC, TIER_TOPIC};

use super::cluster::{Topic, TopicPartition};

pub(crate) use redrive_sim::topic::topic_name;

/// A return has no header with its position, so the simulated copier adds this user header.
pub(crate) const STAMP: &str = redrive_sim::swarm::POSITION_HEADER;

/// The original of a copy, a dead letter or an output: a source record, or a record that an
/// external producer wrote to a tier. With `sources`, it is the record in the input topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordOrigin {
    pub(crate) place: TopicPartition,
    pub(crate) offset: i64,
}

impl fmt::Display for RecordOrigin {
    /// The text form of an origin.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{}/{}",
            topic_name(self.place.topic),
            self.place.partition,
            self.offset
        )
    }
}

impl fmt::Debug for RecordOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl RecordOrigin {
    pub(crate) fn source(partition: i32, offset: i64) -> Self {
        Self {
            place: TopicPartition::lane(Lane::Source, partition),
            offset,
        }
    }

    /// The source record of a handler call.
    pub(crate) fn of(envelope: &Envelope) -> Self {
        let position = input::position(envelope);
        Self::source(position.partition.0, position.offset.0)
    }

    /// The origin and the timestamp that users see of the record that is stored here.
    pub(crate) fn in_source(self, original: &Record) -> (String, i64) {
        let real = source_topic(&original.headers).and_then(|_| origin_text(&original.headers));
        real.unwrap_or_else(|| (self.to_string(), original.timestamp.as_millis()))
    }

    /// The record that these origin fields identify.
    pub(crate) fn new(topic: &str, partition: i64, offset: i64) -> Option<Self> {
        let topic = match topic.strip_prefix(TIER_TOPIC) {
            Some(tier) => Topic::Tier(TierIndex(tier.parse().ok()?)),
            None if topic == SOURCE_TOPIC => Topic::Source,
            None if topic == CONTROL_TOPIC => Topic::Control,
            None => return None,
        };
        Some(Self {
            place: TopicPartition {
                topic,
                partition: i32::try_from(partition).ok()?,
            },
            offset,
        })
    }
}

/// The original of an output or of a record in one of redrive's own topics.
pub(crate) fn origin_of(record: &Record) -> Option<RecordOrigin> {
    origin_of_write(&record.headers, record.value.as_ref())
}

/// Like [`origin_of`], for a record that is not written yet.
pub(crate) fn origin_of_write(headers: &[Header], value: Option<&Bytes>) -> Option<RecordOrigin> {
    if let Some(position) = text(headers, "redrive-input").filter(|position| *position != "unknown")
    {
        return parse(position);
    }
    if let (Some(topic), Some(partition), Some(offset)) = (
        text(headers, "redrive-origin-topic").filter(|topic| !topic.starts_with(PREFIX)),
        number(headers, "redrive-origin-partition"),
        number(headers, "redrive-origin-offset"),
    ) {
        return RecordOrigin::new(topic, partition, offset);
    }
    if let Some(position) = text(headers, STAMP) {
        return parse(position);
    }
    // The simulated handler writes the origin into its output's value: `out orders/1/17 0`.
    let value = std::str::from_utf8(value?).ok()?;
    // An audit record names the request: `… "asked-in":"control/1/17" …`.
    let origin = match value.split_once(r#""asked-in":""#) {
        Some((_, rest)) => rest.split('"').next(),
        None => value.strip_prefix("out ")?.split(' ').next(),
    };
    parse(origin?)
}

fn parse(origin: &str) -> Option<RecordOrigin> {
    let mut parts = origin.rsplit('/');
    let offset = parts.next()?.parse().ok()?;
    let partition = parts.next()?.parse().ok()?;
    RecordOrigin::new(parts.next()?, partition, offset)
}

/// The topic, partition, offset and timestamp in the origin headers.
pub(crate) fn origin_in(headers: &[Header]) -> Option<(&str, i64, i64, i64)> {
    Some((
        text(headers, "redrive-origin-topic")?,
        number(headers, "redrive-origin-partition")?,
        number(headers, "redrive-origin-offset")?,
        number(headers, "redrive-origin-timestamp")?,
    ))
}

/// Like [`origin_in`], with the origin in its text form.
pub(crate) fn origin_text(headers: &[Header]) -> Option<(String, i64)> {
    let (topic, partition, offset, timestamp) = origin_in(headers)?;
    Some((format!("{topic}/{partition}/{offset}"), timestamp))
}

/// The source topic of a record of a pipeline with `sources`.
pub(crate) fn source_topic(headers: &[Header]) -> Option<&str> {
    text(headers, "redrive-origin-topic").filter(|topic| topic.starts_with(PREFIX))
}

/// Whether a record of the input topic only refers to its source record.
pub(crate) fn is_uncopied(original: &Record) -> bool {
    text(&original.headers, "redrive-reason").is_some()
}

/// Whether a header is there that handlers and outputs must not get.
pub(crate) fn has_position(headers: &[Header]) -> bool {
    headers
        .iter()
        .any(|header| matches!(header.name.as_str(), "redrive-input" | "redrive-order-key"))
}

/// The value of a header that occurs exactly once.
pub(crate) fn text<'a>(headers: &'a [Header], name: &str) -> Option<&'a str> {
    let mut found = headers.iter().filter(|header| header.name.as_str() == name);
    let value = found.next()?.value.as_ref()?;
    match found.next() {
        None => std::str::from_utf8(value).ok(),
        Some(_) => None,
    }
}

/// The number in a header that occurs exactly once.
pub(crate) fn number(headers: &[Header], name: &str) -> Option<i64> {
    text(headers, name)?.parse().ok()
}

/// The user headers, in order.
pub(crate) fn foreign(headers: &[Header]) -> impl Iterator<Item = &Header> {
    headers
        .iter()
        .filter(|header| !header.name.as_str().starts_with("redrive-"))
}
