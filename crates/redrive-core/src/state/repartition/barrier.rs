//! The state entries that stop tasks from starting during repartitioning and let new ones start
//! afterwards.

use std::num::NonZeroU32;

use super::Partitioner;

/// The key `g/stage`. Present while repartitioning is in progress.
pub const STAGE_KEY: &[u8] = b"\0\0\0\x01g\0\0\0\x05stage";
/// The key `g/placed`. Present once the partition has received its keys.
pub const KEYS_MOVED_KEY: &[u8] = b"\0\0\0\x01g\0\0\0\x06placed";
/// The value of `g/placed`: only a format byte.
pub const KEYS_MOVED: &[u8] = &[1];

/// The progress of repartitioning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Tasks cannot start. Nothing has moved yet, so the run can be cancelled.
    Closed,
    /// Keys are being moved with this partitioner and partition count. The run must be finished.
    Moving(Partitioner, NonZeroU32),
}

impl Stage {
    /// Encodes the value of the state entry: format, stage with partitioner, and partition count.
    pub fn to_bytes(self) -> Vec<u8> {
        let (kind, partitions) = match self {
            Self::Closed => (0, 0),
            Self::Moving(by, to) => (by.code(), to.get()),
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
            ([1, by], Some(to)) => Some(Self::Moving(Partitioner::from_code(*by)?, to)),
            _ => None,
        }
    }
}

/// The repartitioning markers of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Barrier {
    /// Repartitioning is in progress.
    pub is_closed: bool,
    /// The partition has received its keys.
    pub is_placed: bool,
}
