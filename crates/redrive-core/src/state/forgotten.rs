//! The state entry that says how far `forget-after` has deleted keys, with `version = "offset"`.
//!
//! A dead letter whose key has no entry was superseded, unless the entry has expired. The current
//! `forget-after` does not show that, because it may have been shorter. Versions up to 0.3.0 skip
//! this entry.

use bytes::Bytes;

use super::Attempts;
use super::offset_base::is_pending;
use crate::record::envelope::Envelope;
use crate::state::value_of;
use crate::time::Timestamp;

pub const FORGOTTEN_KEY: &[u8] = b"\0\0\0\x01o\0\0\0\x09forgotten";
const FORMAT: u8 = 1;

/// The entries that were written up to this time may have expired. The default is that none has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forgotten(Option<Timestamp>);

impl Forgotten {
    pub fn extend_to(&mut self, until: Timestamp) {
        self.0 = self.0.max(Some(until));
    }

    /// Whether a dead letter that is not pending may have lost its entry.
    pub fn may_include(
        self,
        envelope: &Envelope,
        attempts: Option<&Attempts>,
        failed_at: Timestamp,
    ) -> bool {
        Some(failed_at) <= self.0 && !is_pending(envelope, attempts)
    }

    /// The value of the state entry.
    pub fn to_bytes(self) -> Option<Bytes> {
        Some(value_of(FORMAT, self.0?.as_millis().to_be_bytes()))
    }

    /// A value that cannot be read includes every dead letter, so that none is wrongly stale.
    pub(super) fn read(value: Option<&[u8]>) -> Self {
        let millis = |value: &[u8]| {
            let until = value.strip_prefix(&[FORMAT])?.try_into().ok()?;
            Some(i64::from_be_bytes(until))
        };
        Self(value.map(|value| Timestamp::from_millis(millis(value).unwrap_or(i64::MAX))))
    }
}
