//! The value of `g/placed`: how a task's keys were placed, and how far it may read its source.

use std::num::NonZeroU32;

use bytes::{BufMut, Bytes, BytesMut};

use super::{KEYS_MOVED, Partitioner};
use crate::record::position::{Offset, TopicId};
use crate::state::{PartReader, put_part};

/// The value of `g/stage` that a task writes in its last transaction before keys move.
pub const CLOSED_BY_TASK: &[u8] = &[2];
/// The value of `g/stage` while a task has [`Reads::Until`]. Earlier releases would ignore that limit,
/// but start no task that has a stage.
pub const BETWEEN_ROUNDS: &[u8] = &[3];

/// Follows [`KEYS_MOVED`], which is all that earlier releases write and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    pub partitioner: Partitioner,
    pub partitions: NonZeroU32,
    pub reads: Reads,
    /// The topic that the offset in `reads` belongs to.
    pub source: Option<TopicId>,
}

/// The source records that a task may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Those before this offset. Some keys are still in their old tasks.
    Until(Offset),
    /// From this offset on, only those that the partitioner puts into its partition.
    PlacedFrom(Offset),
    /// An operator has accepted misplaced records.
    All,
}

impl Placed {
    pub fn to_bytes(self) -> Bytes {
        let mut value = BytesMut::from(KEYS_MOVED);
        value.put_u8(match self.partitioner {
            Partitioner::Java => 1,
            Partitioner::Librdkafka => 2,
        });
        value.put_u32(self.partitions.get());
        let (kind, offset) = match self.reads {
            Reads::Until(offset) => (1, offset),
            Reads::PlacedFrom(offset) => (2, offset),
            Reads::All => (3, Offset(0)),
        };
        value.put_u8(kind);
        value.put_i64(offset.0);
        put_part(&mut value, self.source.as_ref().map_or(&[], |id| &id.0));
        value.freeze()
    }

    /// Returns `None` for the value of an earlier release.
    pub fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader(value.strip_prefix(KEYS_MOVED)?);
        let partitioner = match rest.array()? {
            [1] => Partitioner::Java,
            [2] => Partitioner::Librdkafka,
            [_] => return None,
        };
        let partitions = NonZeroU32::new(u32::from_be_bytes(rest.array()?))?;
        let [kind] = rest.array()?;
        let offset = Offset(rest.i64()?);
        let reads = match kind {
            1 => Reads::Until(offset),
            2 => Reads::PlacedFrom(offset),
            3 => Reads::All,
            _ => return None,
        };
        Some(Self {
            partitioner,
            partitions,
            reads,
            source: rest.part()?.try_into().ok().map(TopicId),
        })
    }

    /// The offset at which the task stops until more keys have moved.
    pub const fn until(self) -> Option<Offset> {
        match self.reads {
            Reads::Until(offset) => Some(offset),
            Reads::PlacedFrom(_) | Reads::All => None,
        }
    }

    /// What the entry means for a source with this id. The offsets of another topic, such as a mirror,
    /// say nothing about it.
    #[must_use]
    pub fn for_source(self, id: Option<TopicId>) -> Self {
        let is_other = self.source.zip(id).is_some_and(|(old, new)| old != new);
        let reads = match self.reads {
            Reads::Until(_) if is_other => Reads::Until(Offset(0)),
            Reads::PlacedFrom(_) if is_other => Reads::All,
            reads @ (Reads::Until(_) | Reads::PlacedFrom(_) | Reads::All) => reads,
        };
        Self { reads, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACED: Placed = Placed {
        partitioner: Partitioner::Librdkafka,
        partitions: NonZeroU32::new(3).unwrap(),
        reads: Reads::Until(Offset(7)),
        source: None,
    };

    #[test]
    fn the_stored_form_does_not_change() {
        let stored = b"\x01\x02\0\0\0\x03\x01\0\0\0\0\0\0\0\x07\0\0\0\0";
        assert_eq!(&PLACED.to_bytes()[..], stored);
        assert_eq!(Placed::read(stored), Some(PLACED));
        assert_eq!(Placed::read(KEYS_MOVED), None);
    }

    #[test]
    fn the_limit_of_another_topic_lets_nothing_be_read() {
        let source = Some(TopicId([1; 16]));
        let placed = Placed::read(&Placed { source, ..PLACED }.to_bytes()).unwrap();
        assert_eq!(placed.for_source(source).until(), Some(Offset(7)));
        let mirror = Some(TopicId([2; 16]));
        assert_eq!(placed.for_source(mirror).until(), Some(Offset(0)));
    }
}
