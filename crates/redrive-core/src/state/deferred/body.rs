//! The state entry that stores a deferred record in full.
//!
//! Its value has the format, the tenant, the key digest, and the record's key and value as a held
//! record has them, but with the due time counted from the Unix epoch. Its headers are those of a tier
//! record.

use bytes::{BufMut, Bytes, BytesMut};

use super::entry::{NEW_FORMAT, position_under};
use super::{Deferred, KeyDigest};
use crate::config::tenant::Tenant;
use crate::record::Record;
use crate::record::envelope::Envelope;
use crate::record::position::Offset;
use crate::state::{Held, PartReader, held_key, put_part};
use crate::time::Timestamp;

/// Takes the place of the order key. The runtime reports the offset of every write with such a key.
const NAME: &[u8] = b"\0redrive: deferred body";

pub(super) const UNIX_EPOCH: Timestamp = Timestamp::from_millis(0);

/// What a task keeps in memory about a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Body {
    /// Its offset in the state topic.
    pub at: Offset,
    /// When its record became due. For a source record, that is its timestamp.
    pub due: Timestamp,
}

pub fn body_key(position: Offset) -> Bytes {
    held_key(NAME, position.0)
}

/// The inverse of [`body_key`].
pub fn body_position(key: &[u8]) -> Option<Offset> {
    position_under(NAME, key).map(Offset)
}

/// The key and the value of a record's entry.
pub fn body_entry(
    record: Deferred<'_>,
    envelope: &Envelope,
    due: Timestamp,
) -> (Bytes, Option<Bytes>) {
    let mut value = BytesMut::from(&[NEW_FORMAT][..]);
    put_part(&mut value, record.tenant.as_str().as_bytes());
    value.put_slice(&record.key.map_or([0; 6], |key| key.0));
    let due = due.since(UNIX_EPOCH);
    let held = Held {
        due,
        ..Held::of(envelope, due)
    };
    value.put_slice(&held.to_bytes());
    (body_key(record.offset), Some(value.freeze()))
}

/// The record that an entry stores, with its position as its offset. `None` for any other entry.
pub fn read_body(entry: Record) -> Option<Record> {
    let offset = body_position(entry.key.as_deref()?)?;
    let whole = entry.value.as_ref()?;
    let (.., held) = parse(whole)?;
    let [key, value] =
        [held.record_key, held.value].map(|part| part.map(|bytes| whole.slice_ref(bytes)));
    Some(Record {
        offset,
        key,
        value,
        ..entry
    })
}

/// The record key and the due time in the value of an entry. `None` for a record without a key.
pub(crate) fn stored_record(value: &[u8]) -> Option<(Bytes, Timestamp)> {
    let (.., held) = parse(value)?;
    let key = Bytes::copy_from_slice(held.record_key?);
    Some((key, UNIX_EPOCH.plus(held.due)))
}

pub(super) fn parse(value: &[u8]) -> Option<(Tenant, Option<KeyDigest>, Held<'_>)> {
    let mut rest = PartReader::of_format(value, NEW_FORMAT)?;
    let tenant = Tenant::new(rest.part()?);
    let key = rest.array()?;
    let key = (key != [0; 6]).then_some(KeyDigest(key));
    Some((tenant, key, Held::read(rest.0)?))
}
