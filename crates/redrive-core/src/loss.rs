//! That a task has lost records: it stands in the task's mark from the commit that passes them until a person has seen it.

use std::fmt;
use std::time::Duration;

use crate::time::Timestamp;

/// A loss that nobody acknowledges is shown for so long.
const SHOWN_FOR: Duration = Duration::from_secs(86_400);

/// What a task has lost since that was last acknowledged. Text form: `17@1700000000000`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    /// In offsets. What a topic held that was made anew is not among them: nobody knows.
    pub records: u64,
    /// When it last lost any. Rises with every loss, so that an acknowledgement covers only what was seen.
    pub at: Timestamp,
}

impl Lost {
    /// So many records, on top of what was lost `before`.
    pub fn after(before: Option<Self>, records: u64, now: Timestamp) -> Self {
        before
            .filter(|before| before.is_shown(now))
            .map_or(Self { records, at: now }, |before| Self {
                records: before.records.saturating_add(records),
                at: now.max(before.at.plus(Duration::from_millis(1))),
            })
    }

    /// Whether it is young enough to be shown.
    pub fn is_shown(self, now: Timestamp) -> bool {
        now.since(self.at) < SHOWN_FOR
    }

    pub(crate) fn read(text: &str) -> Option<Self> {
        let (records, at) = text.split_once('@')?;
        Some(Self {
            records: records.parse().ok()?,
            at: Timestamp::from_millis(at.parse().ok()?),
        })
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.records, self.at)
    }
}
