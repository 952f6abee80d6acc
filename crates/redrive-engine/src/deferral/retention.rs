//! Finds the deferred records that the source's retention has deleted.
//!
//! A stopped tenant loads nothing, so the log start offset is also looked up without a record.

use std::time::Duration;

use redrive_core::config::tenant::Tenant;
use redrive_core::record::position::Offset;
use redrive_core::time::Monotonic;

use super::{Deferral, Stage};

/// Each check is one small request per task that has deferred source records.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Deferral {
    /// Starts a load without records, if a check is due.
    pub(crate) fn start_retention_check(&mut self, now: Monotonic) -> bool {
        let is_due = !self.is_loading
            && self.retention_check_at <= now
            && self.stored.iter().next().is_some();
        if is_due {
            self.is_loading = true;
            self.is_checking_retention = true;
        }
        is_due
    }

    /// The interval starts with the response, or slow checks would leave no time for other loads.
    pub(crate) fn end_retention_check(&mut self, now: Monotonic) {
        if std::mem::take(&mut self.is_checking_retention) {
            self.retention_check_at = now.plus(CHECK_INTERVAL);
        }
    }

    /// Gives up the records below the log start offset, and returns them. Those in memory are still
    /// handled, unless their tenant `is_stopped`: it would unload them, and report them one by one.
    ///
    /// After a rewind, a listed record is given up only once its offset `is_committed` again. Until
    /// then, the source lane may have it, and would list it once more.
    pub(crate) fn lose_before(
        &mut self,
        log_start: Offset,
        is_stopped: impl Fn(&Tenant) -> bool,
        is_committed: impl Fn(Offset) -> bool,
    ) -> Vec<Offset> {
        let deleted = self
            .stored
            .iter()
            .take_while(|record| record.offset < log_start);
        let lost = deleted.filter(|record| match self.picked.get(&record.offset) {
            None | Some(Stage::Requested) => true,
            Some(Stage::Loaded) => is_stopped(record.tenant),
            Some(Stage::Admitted | Stage::DeferredAgain | Stage::Lost | Stage::Withdrawn) => false,
        });
        let (lost, rewound): (Vec<_>, Vec<_>) = lost
            .map(|record| record.offset)
            .partition(|offset| is_committed(*offset));
        for offset in rewound {
            // No load can find it, so it is not picked while it waits for a later check.
            self.picked.entry(offset).or_insert(Stage::Requested);
        }
        for offset in &lost {
            self.take_loaded(*offset);
            self.picked.insert(*offset, Stage::Lost);
        }
        self.unwritten.remove(&[], &lost);
        lost
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::record::position::{Epoch, Partition};
    use redrive_core::state::deferred::{
        Chunk, ChunkId, Deferred, DeferredLoad, LoadFrom, RestoredDeferrals,
    };
    use redrive_core::time::Timestamp;

    use super::*;

    #[test]
    fn a_slow_check_leaves_a_whole_interval_for_other_loads() {
        let mut found = RestoredDeferrals::default();
        let mut chunk = Chunk::default();
        chunk.insert(Deferred {
            offset: Offset(0),
            tenant: &Tenant::from("acme"),
            key: None,
        });
        found.records.set(ChunkId::of(Offset(0)), chunk);
        let mut deferral = Deferral::restore(found, Timestamp::from_millis(0));
        assert!(deferral.start_retention_check(Monotonic::default()));

        let responded_at = Monotonic::from_start(CHECK_INTERVAL * 2);
        let check = DeferredLoad::new(Partition(0), Epoch(1), (LoadFrom::Source, Vec::new()), 0);
        deferral.end_retention_check(responded_at);
        deferral.end_load(&check);

        assert!(!deferral.start_retention_check(responded_at));
        assert!(deferral.start_retention_check(responded_at.plus(CHECK_INTERVAL)));
    }
}
