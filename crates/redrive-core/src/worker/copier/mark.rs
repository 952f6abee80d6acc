//! The metadata of a source partition's offset in the copier's group.

use std::fmt;
use std::num::NonZeroU32;

use super::place;
use crate::config::sources::Placement;
use crate::record::position::{Origin, Partition, TopicId};
use crate::state::field;
use crate::state::repartition::Partitioner;

/// Text form: `copy1 of=3 id=<32 hex digits> by=java merge=3`. Unknown words are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyMark {
    /// The topic that the offset belongs to. An offset of another id is ignored.
    pub topic: Option<TopicId>,
    /// The topic's partition count when it was first copied. It is 1 if all its keys share a task.
    pub first_count: NonZeroU32,
    /// That of the topic's producers, once it has grown to no multiple of `first_count`.
    pub partitioner: Option<Partitioner>,
    /// The partition count before a growth, while the partitions are merged.
    pub merged_from: Option<NonZeroU32>,
}

impl CopyMark {
    /// The mark of a topic that has not grown.
    pub const fn new(topic: Option<TopicId>, first_count: NonZeroU32) -> Self {
        Self {
            topic,
            first_count,
            partitioner: None,
            merged_from: None,
        }
    }

    /// Returns `None` for metadata that another client wrote.
    pub fn read(metadata: &str) -> Option<Self> {
        let words = metadata.strip_prefix("copy1 ")?;
        let first_count = field(words, "of=")?.parse().ok()?;
        let merged_from = field(words, "merge=").and_then(|count| count.parse().ok());
        Some(Self {
            topic: field(words, "id=").and_then(|id| id.parse().ok()),
            first_count,
            partitioner: field(words, "by=").and_then(Partitioner::named),
            // Up to 0.5.0, `until` marks a growth that is not complete.
            merged_from: merged_from.or_else(|| field(words, "until=").and(Some(first_count))),
        })
    }

    /// The input partition of a record of this topic.
    pub fn place(
        &self,
        placement: Placement,
        origin: &Origin,
        key: Option<&[u8]>,
        partitions: NonZeroU32,
    ) -> Partition {
        let mut placed_as = origin.clone();
        if placement == Placement::SourcePartition {
            placed_as.partition = self.first_partition(origin.partition, key);
        }
        place(placement, &placed_as, key, partitions)
    }

    /// The partition that a record would have had before its topic grew. Placement by source partition
    /// uses it.
    pub fn first_partition(&self, partition: Partition, key: Option<&[u8]>) -> Partition {
        let known = self.partitioner.zip(key);
        let by_key = known.and_then(|(partitioner, key)| partitioner.place(key, self.first_count));
        by_key.unwrap_or(Partition(
            (partition.0.cast_unsigned() % self.first_count).cast_signed(),
        ))
    }
}

impl fmt::Display for CopyMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "copy1 of={}", self.first_count)?;
        if let Some(id) = self.topic {
            write!(f, " id={id}")?;
        }
        if let Some(partitioner) = self.partitioner {
            write!(f, " by={}", partitioner.name())?;
        }
        self.merged_from
            .map_or(Ok(()), |count| write!(f, " merge={count}"))
    }
}
