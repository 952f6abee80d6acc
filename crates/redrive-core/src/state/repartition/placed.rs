//! The value of `g/placed`: how a task's keys were placed, and how far it may read its source.

use std::num::NonZeroU32;

use bytes::{BufMut, Bytes, BytesMut};

use super::{KEYS_MOVED, Partitioner};
use crate::record::position::{Offset, TopicId};
use crate::state::{PartReader, put_part};

/// The value of `g/stage` that a task writes in its last transaction before keys move.
pub const CLOSED_BY_TASK: &[u8] = &[2];
/// The value of `g/stage` while a task has [`Reads::Until`] or [turns](super::Turn). Releases up to 0.5.0
/// would ignore some of those, but start no task with a stage that they do not know.
pub(super) const BETWEEN_ROUNDS: &[u8] = &[4];
/// What 0.5.0 has stored instead.
const BETWEEN_ROUNDS_V1: &[u8] = &[3];

/// Whether this value of `g/stage` keeps a task from starting.
pub fn closes_task(stage: &[u8]) -> bool {
    stage != BETWEEN_ROUNDS && stage != BETWEEN_ROUNDS_V1
}

/// Whether a task needs a round. Its commit mark shows that to the worker that leads them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Growth {
    #[default]
    Settled,
    /// Some keys are not in their final tasks, or the task is closed.
    Moving,
    /// Its offsets have changed since the last round. It reads no source record before the next.
    Unplaced,
}

/// Follows [`KEYS_MOVED`], which is all that earlier releases write and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    pub partitioner: Partitioner,
    pub partitions: NonZeroU32,
    pub reads: Reads,
    /// The topic that the offset in `reads` belongs to.
    pub source: Option<TopicId>,
    /// Whether the cases have moved too. 0.5.0 has left them in their tasks.
    pub has_cases: bool,
}

/// The source records that a task may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Those before this offset. Producers may still use the old partition count.
    Until(Offset),
    /// From this offset on, only those that the partitioner puts into its partition.
    PlacedFrom(Offset),
    /// The copier places the records, or an operator of 0.5.0 has accepted misplaced ones.
    All,
}

impl Reads {
    /// The round that has written this has seen all records before this offset.
    pub(super) const fn seen_before(self) -> Offset {
        match self {
            Self::Until(offset) | Self::PlacedFrom(offset) => offset,
            Self::All => Offset(0),
        }
    }
}

impl Placed {
    pub fn to_bytes(self) -> Bytes {
        let mut value = BytesMut::from(KEYS_MOVED);
        value.put_u8(self.partitioner.code());
        value.put_u32(self.partitions.get());
        let (kind, offset) = match self.reads {
            Reads::Until(offset) => (1, offset),
            Reads::PlacedFrom(offset) => (2, offset),
            Reads::All => (3, Offset(0)),
        };
        value.put_u8(kind);
        value.put_i64(offset.0);
        put_part(&mut value, self.source.as_ref().map_or(&[], |id| &id.0));
        if self.has_cases {
            value.put_u8(1);
        }
        value.freeze()
    }

    /// Returns `None` for the value of an earlier release.
    pub fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader(value.strip_prefix(KEYS_MOVED)?);
        let [code] = rest.array()?;
        let partitioner = Partitioner::from_code(code)?;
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
            has_cases: rest.array() == Some([1]),
        })
    }

    /// The offset at which the task stops until more keys have moved.
    pub const fn until(self) -> Option<Offset> {
        match self.reads {
            Reads::Until(offset) => Some(offset),
            Reads::PlacedFrom(_) | Reads::All => None,
        }
    }

    /// The partitioner, unless the keys may be anywhere.
    pub fn known_partitioner(self) -> Option<Partitioner> {
        let is_known = self.partitioner != Partitioner::Custom && self.reads != Reads::All;
        is_known.then_some(self.partitioner)
    }

    /// Whether the offsets of the entry are those of another topic, such as the original of a mirror.
    pub fn is_of_other_source(self, id: Option<TopicId>) -> bool {
        self.source.zip(id).is_some_and(|(old, new)| old != new)
    }

    /// Whether a task that is set to this offset may read records whose keys the last round has moved.
    pub fn is_undone_by_reset_to(self, start: Offset) -> bool {
        match self.reads {
            Reads::Until(_) => true,
            Reads::PlacedFrom(from) => start <= from,
            Reads::All => false,
        }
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
        has_cases: false,
    };

    #[test]
    fn the_stored_form_does_not_change() {
        let stored = b"\x01\x02\0\0\0\x03\x01\0\0\0\0\0\0\0\x07\0\0\0\0";
        assert_eq!(&PLACED.to_bytes()[..], stored);
        assert_eq!(Placed::read(stored), Some(PLACED));
        assert_eq!(Placed::read(KEYS_MOVED), None);
    }

    #[test]
    fn a_placement_knows_its_topic_and_that_the_cases_have_moved() {
        let source = Some(TopicId([1; 16]));
        let written = Placed {
            source,
            has_cases: true,
            ..PLACED
        };
        let placed = Placed::read(&written.to_bytes()).unwrap();
        assert_eq!(placed, written);
        assert!(!placed.is_of_other_source(source));
        assert!(placed.is_of_other_source(Some(TopicId([2; 16]))));
    }
}
