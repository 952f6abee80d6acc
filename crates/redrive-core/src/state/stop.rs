//! The state entry of a key that a dead letter has stopped under `guard = "strict"`.
//!
//! It has the key of a held record at a position that no record takes, and a format that no held
//! record has. Releases up to 0.4.0 therefore refuse the task under any `order`, instead of
//! continuing past the dead letter.

use bytes::{BufMut, Bytes, BytesMut};

use super::{PartReader, held_key, put_part};
use crate::record::case_id::CaseId;
use crate::state::compact::{Pack, Reader, Unpack, Writer};
use crate::time::Timestamp;

/// Parked records count from 0, and no sequence of versions includes this one.
pub(super) const POSITION: i64 = i64::MIN;
const FORMAT: u8 = 0x80;

/// Why a key is stopped. The entry is deleted in the transaction that finishes the case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    pub case: CaseId,
    /// When the key stopped. A failed replay changes only the case.
    pub since: Timestamp,
}

/// Encodes the entry key for an order key.
pub fn stop_key(order_key: &[u8]) -> Bytes {
    held_key(order_key, POSITION)
}

impl Stop {
    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        let mut to = BytesMut::new();
        to.put_u8(FORMAT);
        to.put_i64(self.since.as_millis());
        put_part(&mut to, self.case.to_string().as_bytes());
        to.freeze()
    }

    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, FORMAT)?;
        let since = Timestamp::from_millis(rest.i64()?);
        let case = str::from_utf8(rest.part()?).ok()?.parse().ok()?;
        rest.0.is_empty().then_some(Self { case, since })
    }
}

impl Pack for Stop {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.case).put(&self.since);
    }
}

impl Unpack for Stop {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            case: from.take()?,
            since: from.take()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Held, StateEntry, is_held_key};

    const KEY: &[u8] = b"\0\0\0\x01h\0\0\0\x01k\0\0\0\x08\x80\0\0\0\0\0\0\0";
    const VALUE: &[u8] = b"\x80\0\0\0\0\0\0\0\x03\0\0\0\x07t/0/5#2";

    #[test]
    fn a_stop_has_the_key_of_a_held_record_and_a_value_that_none_has() {
        let stop = Stop {
            case: "t/0/5#2".parse().unwrap(),
            since: Timestamp::from_millis(3),
        };
        assert_eq!([stop_key(b"k"), stop.to_bytes()], [KEY, VALUE]);
        let entry = StateEntry::Stop {
            key: b"k",
            stop: Some(stop),
        };
        assert_eq!(StateEntry::read(Some(KEY), Some(VALUE)), Ok(entry));
        assert!(is_held_key(KEY) && Held::read(VALUE).is_none());
    }
}
