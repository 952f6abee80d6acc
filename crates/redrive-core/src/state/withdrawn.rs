//! The entry of a record that an operator has taken out of its tier: the tier passes over it.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};

use super::{Rest, key_of};
use crate::position::{Offset, Origin};

const WITHDRAWN: &[u8] = b"x";

/// The only format so far: the origin as text.
const FORMAT: u8 = 1;

/// The key of the entry of a record of a lane, by the lane's word.
pub fn withdrawn_key(lane: &str, offset: Offset) -> Bytes {
    key_of(&[WITHDRAWN, lane.as_bytes(), &offset.0.to_be_bytes()])
}

/// Its value: which record is meant, since a tier that is made anew has another one at that offset.
pub fn withdrawn_value(origin: &Origin) -> Bytes {
    let mut value = BytesMut::new();
    value.put_u8(FORMAT);
    value.extend_from_slice(origin.to_string().as_bytes());
    value.freeze()
}

/// What the state topic says is withdrawn, by the word of its lane and its offset there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Withdrawn(pub BTreeMap<(String, Offset), Origin>);

impl Withdrawn {
    /// Takes in a record of the state topic, of any kind.
    pub fn take(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        let Some(place) = key.and_then(place_in) else {
            return;
        };
        let origin = value
            .and_then(|value| Origin::read(str::from_utf8(value.strip_prefix(&[FORMAT])?).ok()?));
        match origin {
            Some(origin) => self.0.insert(place, origin),
            None => self.0.remove(&place),
        };
    }
}

fn place_in(key: &[u8]) -> Option<(String, Offset)> {
    let mut rest = Rest(key);
    rest.part().filter(|kind| *kind == WITHDRAWN)?;
    let lane = str::from_utf8(rest.part()?).ok()?.to_owned();
    Some((
        lane,
        Offset(i64::from_be_bytes(rest.part()?.try_into().ok()?)),
    ))
}
