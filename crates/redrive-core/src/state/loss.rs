//! Data loss of a task. It stays in the commit mark from the commit that skips the records until an
//! operator acknowledges it. The state topic has a copy, which outlasts the group's offsets.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use crate::state::{Setting, value_of};
use crate::time::Timestamp;

/// The first byte of the value of the state entry.
const FORMAT: u8 = 1;

/// A task's data loss since the last acknowledgement. Text form: `17@1700000000000`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    /// The number of lost offsets. Excludes the contents of a recreated topic, which are unknown.
    pub records: u64,
    /// The time of the latest loss. It strictly increases, so that an acknowledgement covers only
    /// what the operator saw.
    pub at: Timestamp,
}

impl Lost {
    /// Adds `records` to the earlier loss.
    pub fn after(before: Option<Self>, records: u64, now: Timestamp) -> Self {
        before.map_or(Self { records, at: now }, |before| Self {
            records: before.records.saturating_add(records),
            at: now.max(before.at.plus(Duration::from_millis(1))),
        })
    }

    pub(crate) fn read(text: &str) -> Option<Self> {
        let (records, at) = text.split_once('@')?;
        Some(Self {
            records: records.parse().ok()?,
            at: Timestamp::from_millis(at.parse().ok()?),
        })
    }
}

/// The key and the value of the copy in the state topic.
pub fn state_entry(lost: Option<Lost>) -> (Bytes, Option<Bytes>) {
    let value = lost.map(|lost| value_of(FORMAT, lost.to_string()));
    (Bytes::from_static(Setting::Loss.key()), value)
}

/// Decodes the value of [`state_entry`].
pub fn from_value(value: &[u8]) -> Option<Lost> {
    Lost::read(str::from_utf8(value.strip_prefix(&[FORMAT])?).ok()?)
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.records, self.at)
    }
}
