//! Limits the log lines about operators' changes, of which a bulk request makes one per record.

use std::time::Duration;

use redrive_core::time::Monotonic;

/// More than an operator changes one at a time in [`INTERVAL`].
const MAX_LINES: u32 = 10;
const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    since: Monotonic,
    changes: u32,
}

impl ChangeLog {
    /// Counts a change, and returns by how many this interval exceeds the limit.
    pub(crate) fn count(&mut self, now: Monotonic) -> u32 {
        if now.since(self.since) >= INTERVAL {
            self.since = now;
            self.changes = 0;
        }
        self.changes = self.changes.saturating_add(1);
        self.changes.saturating_sub(MAX_LINES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_request_is_limited_and_a_later_change_is_logged() {
        let mut log = ChangeLog::default();
        let now = Monotonic::default();
        assert_eq!((0..1_000).filter(|_| log.count(now) == 0).count(), 10);
        assert_eq!(log.count(now.plus(INTERVAL)), 0);
    }
}
