//! Keeps equal keys of different source topics apart, in a pipeline with `sources`.

use std::num::NonZeroU32;

use bytes::Bytes;

use crate::config::sources::Placement;
use crate::record::position::{Origin, Partition};
use crate::state::repartition::Partitioner;

/// No topic name has this byte. It is stored in the state topic.
const SEPARATOR: u8 = b'/';

/// The order key of the engine and the state topic: `topic/key`.
pub fn join(topic: &str, key: &[u8]) -> Bytes {
    [topic.as_bytes(), &[SEPARATOR], key].concat().into()
}

/// The topic and the key of a [joined](join) key.
pub fn split(joined: &[u8]) -> Option<(&str, &[u8])> {
    let (topic, rest) = joined.split_at_checked(joined.iter().position(|it| *it == SEPARATOR)?)?;
    Some((str::from_utf8(topic).ok()?, rest.get(1..)?))
}

/// The input partition of a source record. State is stored by it, so the result must never change.
pub fn place(
    placement: Placement,
    origin: &Origin,
    key: Option<&[u8]>,
    partitions: NonZeroU32,
) -> Partition {
    let hash = |bytes: &[u8]| {
        Partitioner::Java
            .place(bytes, partitions)
            .map_or(0, |it| it.0)
    };
    let topic = origin.topic.as_str();
    if let (Placement::Failure, Some(key)) = (placement, key) {
        return Partition(hash(key));
    }
    if let (Placement::Key, Some(key)) = (placement, key) {
        return Partition(hash(&join(topic, key)));
    }
    // The partitions of one topic go to different tasks.
    let sum = i64::from(hash(topic.as_bytes())) + i64::from(origin.partition.0);
    Partition(i32::try_from(sum % i64::from(partitions.get())).unwrap_or(0))
}
