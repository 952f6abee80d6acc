//! Data loss of a task. It stays in the commit mark from the commit that skips the records until an
//! operator acknowledges it.

use std::fmt;
use std::time::Duration;

use crate::time::Timestamp;

/// How long an unacknowledged loss is reported.
const SHOWN_FOR: Duration = Duration::from_secs(86_400);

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
    /// Adds `records` to the earlier loss, if that is still reported.
    pub fn after(before: Option<Self>, records: u64, now: Timestamp) -> Self {
        before
            .filter(|before| before.is_shown(now))
            .map_or(Self { records, at: now }, |before| Self {
                records: before.records.saturating_add(records),
                at: now.max(before.at.plus(Duration::from_millis(1))),
            })
    }

    /// Returns whether the loss is recent enough to report.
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
