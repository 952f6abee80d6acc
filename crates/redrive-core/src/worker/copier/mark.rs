//! The metadata of a source partition's offset in the copier's group.

use std::fmt;
use std::num::NonZeroU32;

use crate::record::position::{Offset, Partition, TopicId};
use crate::state::field;

/// Text form: `copy1 of=3 id=<32 hex digits> until=17`. Unknown words are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyMark {
    /// The topic that the offset belongs to. An offset of another id is ignored.
    pub topic: Option<TopicId>,
    /// The topic's partition count when it was first copied.
    pub first_count: NonZeroU32,
    /// After a growth, no partition passes this offset until all have reached theirs.
    pub until: Option<Offset>,
}

impl CopyMark {
    /// Returns `None` for metadata that another client wrote.
    pub fn read(metadata: &str) -> Option<Self> {
        let words = metadata.strip_prefix("copy1 ")?;
        Some(Self {
            topic: field(words, "id=").and_then(|id| id.parse().ok()),
            first_count: field(words, "of=")?.parse().ok()?,
            until: field(words, "until=").and_then(|until| until.parse().ok().map(Offset)),
        })
    }

    /// The partition that had this partition's keys before the topic grew to a multiple of
    /// `first_count`. Placement by source partition uses it.
    pub fn first_partition(partition: Partition, first_count: NonZeroU32) -> Partition {
        Partition((partition.0.cast_unsigned() % first_count).cast_signed())
    }
}

impl fmt::Display for CopyMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "copy1 of={}", self.first_count)?;
        if let Some(id) = self.topic {
            write!(f, " id={id}")?;
        }
        self.until
            .map_or(Ok(()), |until| write!(f, " until={until}"))
    }
}
