//! Chooses the task of a source record.

use std::num::NonZeroU32;

use crate::config::sources::Placement;
use crate::record::position::{Origin, Partition};
use crate::record::source_key;
use crate::state::repartition::Partitioner;

/// The input partition of a source record. State is stored by it, so the result must never change.
/// So an empty key is hashed like any other, although its records have no order.
pub fn place(
    placement: Placement,
    origin: &Origin,
    key: Option<&[u8]>,
    partitions: NonZeroU32,
) -> Partition {
    let hash = |bytes: &[u8]| {
        Partitioner::Java
            .place(bytes, partitions)
            .map_or(0, |partition| partition.0)
    };
    let topic = origin.topic.as_str();
    if let (Placement::Failure, Some(key)) = (placement, key) {
        return Partition(hash(key));
    }
    if let (Placement::Key, Some(key)) = (placement, key) {
        return Partition(hash(&source_key::join(topic, key)));
    }
    // The partitions of one topic go to different tasks.
    let sum = i64::from(hash(topic.as_bytes())) + i64::from(origin.partition.0);
    Partition(i32::try_from(sum % i64::from(partitions.get())).unwrap_or(0))
}
