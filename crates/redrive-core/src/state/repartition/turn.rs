//! The state entries by which tasks take turns with a key whose unfinished records are in several of them.
//!
//! One task has the key and its state. The others defer its source records until a later round, so only
//! that key waits. Only a round writes these entries.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};

use super::Placed;
use crate::record::position::{Offset, Partition};
use crate::state::compact::{Pack, Reader, Unpack, Writer};
use crate::state::deferred::KeyDigest;
use crate::state::guard::fingerprint;
use crate::state::{PartReader, StateEntry, key_of, put_or_remove};

/// The entry kind.
const TURN: &[u8] = b"turn";
const FORMAT: u8 = 1;

/// A hash of a record key. It is stored, so it must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub(super) u64);

/// What a task may do with the source records of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    pub access: Access,
    /// The records before this offset are older than one that another task has finished.
    pub overtaken_before: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Another task has the key.
    Awaited,
    /// The task has the key, but its records from this offset on follow some in another task.
    Until(Offset),
    /// The task has the key.
    Kept,
}

/// The turns of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Turns(BTreeMap<KeyId, Turn>);

impl KeyId {
    pub fn of(record_key: &[u8]) -> Self {
        Self(fingerprint(Some(record_key)))
    }

    /// The digest that its deferred records have, if the record key is the order key.
    pub(super) fn digest(self) -> KeyDigest {
        KeyDigest::of_fingerprint(self.0)
    }

    pub(super) fn entry_key(self) -> Bytes {
        key_of(&[TURN, &self.0.to_be_bytes()])
    }
}

impl Pack for KeyId {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.0);
    }
}

impl Unpack for KeyId {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        from.take().map(Self)
    }
}

impl Turn {
    pub(super) const AWAITED: Self = Self {
        access: Access::Awaited,
        overtaken_before: Offset(0),
    };

    /// Whether the source record at this offset must wait for a later round.
    pub fn defers(self, offset: Offset) -> bool {
        match self.access {
            Access::Awaited => true,
            Access::Until(until) => offset >= until,
            Access::Kept => false,
        }
    }

    pub(super) fn to_bytes(self) -> Bytes {
        let (kind, until) = match self.access {
            Access::Awaited => (0, Offset(0)),
            Access::Until(until) => (1, until),
            Access::Kept => (2, Offset(0)),
        };
        let mut value = BytesMut::new();
        value.put_slice(&[FORMAT, kind]);
        value.put_i64(until.0);
        value.put_i64(self.overtaken_before.0);
        value.freeze()
    }

    fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, FORMAT)?;
        let access = match (rest.array()?, rest.i64()?) {
            ([0], _) => Access::Awaited,
            ([1], until) => Access::Until(Offset(until)),
            ([2], _) => Access::Kept,
            ([_], _) => return None,
        };
        Some(Self {
            access,
            overtaken_before: Offset(rest.i64()?),
        })
    }
}

impl Turns {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn of(&self, record_key: Option<&[u8]>) -> Option<Turn> {
        if self.is_empty() {
            return None;
        }
        self.get(KeyId::of(record_key?))
    }

    /// Whether the state and the cases of a record key are in `task`, which has these turns.
    pub fn has_key(&self, placed: Placed, task: Partition, record_key: &[u8]) -> bool {
        match self.of(Some(record_key)) {
            Some(turn) => turn.access != Access::Awaited,
            None => placed
                .known_partitioner()
                .is_none_or(|by| by.explains(record_key, task, placed.partitions)),
        }
    }

    pub fn set(&mut self, key: KeyId, turn: Option<Turn>) {
        put_or_remove(&mut self.0, key, turn);
    }

    pub(super) fn get(&self, key: KeyId) -> Option<Turn> {
        self.0.get(&key).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (KeyId, Turn)> {
        self.0.iter().map(|(key, turn)| (*key, *turn))
    }
}

/// Returns `None` for an entry of another kind. The key of an unreadable value waits for the next round.
pub(in crate::state) fn entry_of<'a>(key: &[u8], value: Option<&[u8]>) -> Option<StateEntry<'a>> {
    let id = PartReader::of_kind(key, TURN)?.last_part()?;
    let id = KeyId(u64::from_be_bytes(id.try_into().ok()?));
    let turn = value.map(|value| Turn::read(value).unwrap_or(Turn::AWAITED));
    Some(StateEntry::Turn(id, turn))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_does_not_change() {
        let turn = Turn {
            access: Access::Until(Offset(7)),
            overtaken_before: Offset(3),
        };
        let key = b"\0\0\0\x04turn\0\0\0\x08\0\0\0\0\0\0\0\x09";
        let value = b"\x01\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x03";
        assert_eq!(&KeyId(9).entry_key()[..], key);
        assert_eq!(&turn.to_bytes()[..], value);
        let entry = StateEntry::read(Some(key), Some(value));
        assert_eq!(entry, Ok(StateEntry::Turn(KeyId(9), Some(turn))));
    }
}
