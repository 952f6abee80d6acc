//! The entries of the state topic by which a growth keeps tasks from starting, and lets new ones start.

use std::num::NonZeroU32;

use super::Partitioner;

/// The key `g/stage`: there while a growth is under way.
pub const STAGE_KEY: &[u8] = b"\0\0\0\x01g\0\0\0\x05stage";
/// The key `g/placed`: there once a growth has given the partition its keys.
pub const PLACED_KEY: &[u8] = b"\0\0\0\x01g\0\0\0\x06placed";
/// Its value: only the number of its format.
pub const PLACED: &[u8] = &[1];

/// How far a growth has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// No task starts. Nothing has moved, so it can be called off.
    Closed,
    /// Keys are moving to their places among so many partitions: it can only be finished.
    Moving(Partitioner, NonZeroU32),
}

impl Stage {
    /// The value of its entry: format, stage with partitioner, partitions.
    pub fn to_bytes(self) -> Vec<u8> {
        let (kind, partitions) = match self {
            Self::Closed => (0, 0),
            Self::Moving(Partitioner::Java, to) => (1, to.get()),
            Self::Moving(Partitioner::Librdkafka, to) => (2, to.get()),
        };
        [1, kind]
            .into_iter()
            .chain(partitions.to_be_bytes())
            .collect()
    }

    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let (head, to) = value.split_last_chunk()?;
        match (head, NonZeroU32::new(u32::from_be_bytes(*to))) {
            ([1, 0], None) => Some(Self::Closed),
            ([1, 1], Some(to)) => Some(Self::Moving(Partitioner::Java, to)),
            ([1, 2], Some(to)) => Some(Self::Moving(Partitioner::Librdkafka, to)),
            _ => None,
        }
    }
}

/// What growths have left in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Barrier {
    /// One is under way.
    pub is_closed: bool,
    /// One has given the partition its keys.
    pub is_placed: bool,
}

impl Barrier {
    /// Takes in a record of the state topic.
    pub fn take(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        match key {
            Some(STAGE_KEY) => self.is_closed = value.is_some(),
            Some(PLACED_KEY) => self.is_placed = value.is_some(),
            _ => {}
        }
    }
}
