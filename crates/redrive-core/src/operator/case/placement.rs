//! Where a case is once it has followed its key to another task.
//!
//! A dead letter never leaves its partition. The cases partition of the same number always says which task
//! has its case, so a reader needs one lookup.

use bytes::{BufMut, Bytes, BytesMut};

use super::CaseId;
use crate::record::position::{Offset, Partition};
use crate::state::compact::CompactMap;
use crate::state::{PartReader, key_of};
use crate::time::Timestamp;

/// The detail of the receipt of a replay that was sent to a task before its key left that.
pub const MOVED_NOTE: &str = "its key is in another task; repeat the command";

/// The entry kind.
const PLACEMENT: &[u8] = b"m";
const FORMAT: u8 = 1;

/// The entry of the cases topic that records a move. It precedes the copied steps in the new task, and
/// is also written to the old task and beside the dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CasePlacement {
    pub id: CaseId,
    /// The partition of its dead letter.
    pub letter: Partition,
    /// The task that has the case.
    pub task: Partition,
    /// When it has moved.
    pub at: Timestamp,
}

/// The tasks of the cases that have moved, by their ids and the partitions of their dead letters.
#[derive(Debug, Default)]
pub struct CasePlacements(CompactMap<(CaseId, Partition), (Offset, Partition)>);

impl CasePlacement {
    /// Encodes the record key.
    pub fn key(&self) -> Bytes {
        key_of(&[PLACEMENT, self.id.to_string().as_bytes()])
    }

    /// Encodes the record value: format, both partitions and the time.
    pub fn to_bytes(&self) -> Bytes {
        let mut value = BytesMut::new();
        value.put_u8(FORMAT);
        value.put_i32(self.letter.0);
        value.put_i32(self.task.0);
        value.put_i64(self.at.as_millis());
        value.freeze()
    }

    /// Returns `None` for any other record of the cases topic.
    pub fn read(key: &[u8], value: Option<&[u8]>) -> Option<Self> {
        let id = PartReader::of_kind(key, PLACEMENT)?.last_part()?;
        let mut rest = PartReader::of_format(value?, FORMAT)?;
        Some(Self {
            id: str::from_utf8(id).ok()?.parse().ok()?,
            letter: Partition(i32::from_be_bytes(rest.array()?)),
            task: Partition(i32::from_be_bytes(rest.array()?)),
            at: Timestamp::from_millis(rest.i64()?),
        })
    }
}

impl CasePlacements {
    /// Takes the entry at `offset` of the cases partition `on`. Entries may come in any order.
    pub fn take(&mut self, on: Partition, offset: Offset, placement: CasePlacement) {
        let case = (placement.id, placement.letter);
        if on == placement.letter && self.0.get(&case).is_none_or(|(known, _)| known < offset) {
            self.0.insert(&case, &(offset, placement.task));
        }
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The task of the case whose dead letter is in the partition `letter`. `None` if it has never moved.
    pub fn task_of(&self, id: &CaseId, letter: Partition) -> Option<Partition> {
        if self.is_empty() {
            return None;
        }
        Some(self.0.get(&(id.clone(), letter))?.1)
    }

    /// Whether a case with this id has moved.
    pub fn contains(&self, id: &CaseId) -> bool {
        let mut onwards = self.0.iter_from(&(id.clone(), Partition(0)));
        onwards.next().is_some_and(|((next, _), _)| next == *id)
    }
}
