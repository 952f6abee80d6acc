//! The entry of the cases topic that keeps new case numbers above those of another cluster.
//!
//! A mirror gives the offsets in old case ids to other records, and may lack some of those cases.
//! The floor is the time of the failover in seconds, so it needs no knowledge of them. That entry
//! expires, so the state topic has a copy.

use bytes::Bytes;

use crate::state::{Setting, value_of};
use crate::time::Timestamp;

const KEY: &[u8] = b"\0\0\0\x01f";
const FORMAT: u8 = 1;

/// No case has a higher number unless it follows a floor.
pub(crate) const LEAST_FLOOR: u32 = 1_000_000_000;

/// The number that all later cases of a task exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CaseFloor(pub u32);

impl CaseFloor {
    pub fn at(now: Timestamp) -> Self {
        let seconds = u32::try_from(now.as_millis() / 1_000).unwrap_or(0);
        Self(seconds.max(LEAST_FLOOR))
    }

    /// Whether the failover was before this time.
    pub fn precedes(self, time: Timestamp) -> bool {
        self < Self::at(time)
    }

    /// The key and the value of the entry.
    pub fn entry(self) -> (Bytes, Bytes) {
        (
            Bytes::from_static(KEY),
            value_of(FORMAT, self.0.to_be_bytes()),
        )
    }

    /// The key and the value of the copy in the state topic.
    pub fn state_entry(self) -> (Bytes, Option<Bytes>) {
        let key = Bytes::from_static(Setting::CaseFloor.key());
        (key, Some(self.entry().1))
    }

    /// Returns `None` for any other record of the cases topic.
    pub fn read(key: Option<&[u8]>, value: Option<&[u8]>) -> Option<Self> {
        if key != Some(KEY) {
            return None;
        }
        Self::from_value(value?)
    }

    /// Decodes the value of either entry.
    pub fn from_value(value: &[u8]) -> Option<Self> {
        let number = value.strip_prefix(&[FORMAT])?;
        Some(Self(u32::from_be_bytes(number.try_into().ok()?)))
    }
}
