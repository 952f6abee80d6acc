//! Tells whether a replay is *overtaken*: whether a later record of its key may have taken effect.
//!
//! Only the opposite is stored. A key has a [`Tail`] while no success follows its last dead letters, so
//! a healthy key has no state, and a lost entry never lets a replay through.

use bytes::{BufMut, Bytes, BytesMut};

use super::{PartReader, StateEntry, key_of, put_optional};
use crate::record::position::Offset;
use crate::time::Timestamp;

pub use crate::record::headers::place::{OrderEpoch, Place};

/// The entry kind.
const TAIL: &[u8] = b"tail";
const FORMAT: u8 = 1;

/// The last dead letters of a key, which no success has followed. It also covers the replays that a
/// search of the source has found to be the last records of their key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The entry means nothing in any other epoch.
    pub epoch: OrderEpoch,
    /// The offset of the first of them.
    pub first: Offset,
    /// The offset of the last of them.
    pub last: Offset,
    /// The newest record that may have taken effect without a committed success. It can follow `last`.
    pub floor: Option<Offset>,
    /// When the entry last changed.
    pub at: Timestamp,
}

/// Whether a replay may be sent without the operator's word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Standing {
    /// No later record of its key can have taken effect, except those that its job sends again.
    Clear,
    Overtaken,
    /// The state does not cover it. It is overtaken unless a search of the source shows otherwise.
    Untracked,
}

/// Judges a record by the `epoch` of its task and the `tail` of its key. `sent_through` is the last
/// record of the key that its job sends after it.
pub fn standing(
    place: Option<Place>,
    epoch: Option<OrderEpoch>,
    tail: Option<&Tail>,
    sent_through: Option<Offset>,
) -> Standing {
    let Some(place) = place.filter(|place| Some(place.epoch) == epoch) else {
        return Standing::Untracked;
    };
    let is_clear = tail.is_some_and(|tail| {
        tail.epoch == place.epoch
            && (tail.first..=tail.last).contains(&place.offset)
            && tail.floor <= sent_through.max(Some(place.offset))
    });
    if is_clear {
        Standing::Clear
    } else {
        Standing::Overtaken
    }
}

/// Encodes the entry key for an order key.
pub fn tail_key(order_key: &[u8]) -> Bytes {
    key_of(&[TAIL, order_key])
}

/// Returns `None` for an entry of another kind.
pub(super) fn entry_of<'a>(key: &'a [u8], value: Option<&[u8]>) -> Option<StateEntry<'a>> {
    Some(StateEntry::Tail {
        key: PartReader::of_kind(key, TAIL)?.last_part()?,
        tail: value.and_then(Tail::read),
    })
}

impl Tail {
    /// Encodes the value of the state entry.
    pub fn to_bytes(self) -> Bytes {
        let mut value = BytesMut::new();
        value.put_u8(FORMAT);
        for number in [self.epoch.0, self.first.0, self.last.0, self.at.as_millis()] {
            value.put_i64(number);
        }
        put_optional(&mut value, self.floor.map(|floor| floor.0));
        value.freeze()
    }

    /// Without a readable entry, the dead letters of a key count as overtaken.
    fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, FORMAT)?;
        let tail = Self {
            epoch: OrderEpoch(rest.i64()?),
            first: Offset(rest.i64()?),
            last: Offset(rest.i64()?),
            at: Timestamp::from_millis(rest.i64()?),
            floor: rest.optional(PartReader::i64)?.map(Offset),
        };
        rest.0.is_empty().then_some(tail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAIL: Tail = Tail {
        epoch: OrderEpoch(7),
        first: Offset(3),
        last: Offset(9),
        floor: Some(Offset(5)),
        at: Timestamp::from_millis(11),
    };

    fn judged(place: &str, sent_through: Option<i64>) -> Standing {
        let through = sent_through.map(Offset);
        standing(place.parse().ok(), Some(TAIL.epoch), Some(&TAIL), through)
    }

    #[test]
    fn a_dead_letter_is_clear_from_the_floor_on_or_if_its_job_sends_the_floor() {
        assert_eq!(judged("7/5", None), Standing::Clear);
        assert_eq!(judged("7/9", None), Standing::Clear);
        assert_eq!(judged("7/3", None), Standing::Overtaken);
        assert_eq!(judged("7/3", Some(4)), Standing::Overtaken);
        assert_eq!(judged("7/3", Some(5)), Standing::Clear);
    }

    #[test]
    fn no_job_clears_a_dead_letter_that_a_success_has_followed() {
        assert_eq!(judged("7/2", Some(9)), Standing::Overtaken);
        let place = "7/5".parse().ok();
        let without_tail = standing(place, Some(TAIL.epoch), None, Some(Offset(9)));
        assert_eq!(without_tail, Standing::Overtaken);
    }

    #[test]
    fn a_place_or_a_tail_of_another_epoch_clears_nothing() {
        assert_eq!(judged("6/5", None), Standing::Untracked);
        assert_eq!(judged("5", None), Standing::Untracked);
        let later = standing("8/5".parse().ok(), Some(OrderEpoch(8)), Some(&TAIL), None);
        assert_eq!(later, Standing::Overtaken);
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let key = b"\0\0\0\x04tail\0\0\0\x01k";
        let value = b"\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x09\
                      \0\0\0\0\0\0\0\x0b\x01\0\0\0\0\0\0\0\x05";
        assert_eq!(tail_key(b"k"), &key[..]);
        assert_eq!(TAIL.to_bytes(), &value[..]);
        let entry = StateEntry::Tail {
            key: b"k",
            tail: Some(TAIL),
        };
        assert_eq!(StateEntry::read(Some(key), Some(value)), Ok(entry));
    }
}
