//! The state entry that makes a tier skip a record that an operator removed.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{PartReader, StateEntry, key_of};
use crate::record::position::{Offset, Origin};
use crate::state::{put_or_remove, value_of};

const WITHDRAWN: &[u8] = b"x";

/// The format version. The value is the origin as text.
const FORMAT: u8 = 1;

/// Encodes the entry key from the lane name and the record's offset.
pub fn withdrawn_key(lane: &str, offset: Offset) -> Bytes {
    key_of(&[WITHDRAWN, lane.as_bytes(), &offset.0.to_be_bytes()])
}

/// Encodes the entry value. It has the origin, because a recreated tier has a different record at
/// that offset.
pub fn withdrawn_value(origin: &Origin) -> Bytes {
    value_of(FORMAT, origin.to_string())
}

/// The removed records, by lane name and offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Withdrawn(pub BTreeMap<(String, Offset), Origin>);

impl Withdrawn {
    /// Applies one record of the state topic, ignoring other kinds.
    pub fn take(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Ok(StateEntry::Withdrawn(lane, offset)) = StateEntry::read(key, None) {
            self.set(lane, offset, value);
        }
    }

    /// Applies the value of a [`StateEntry::Withdrawn`].
    pub fn set(&mut self, lane: &str, offset: Offset, value: Option<&[u8]>) {
        let lane_offset = (lane.to_owned(), offset);
        let origin = value
            .and_then(|value| Origin::read(str::from_utf8(value.strip_prefix(&[FORMAT])?).ok()?));
        put_or_remove(&mut self.0, lane_offset, origin);
    }
}

pub(super) fn entry_of(key: &[u8]) -> Option<StateEntry<'_>> {
    let mut rest = PartReader::of_kind(key, WITHDRAWN)?;
    let lane = str::from_utf8(rest.part()?).ok()?;
    Some(StateEntry::Withdrawn(
        lane,
        Offset(i64::from_be_bytes(rest.part()?.try_into().ok()?)),
    ))
}
