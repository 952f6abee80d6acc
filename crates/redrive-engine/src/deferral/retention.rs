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
            self.retention_check_at = now.plus(CHECK_INTERVAL);
            self.is_loading = true;
        }
        is_due
    }

    /// Gives up the records below the log start offset, and returns them. Those in memory are still
    /// handled, unless their tenant `is_stopped`: it would unload them, and report them one by one.
    pub(crate) fn lose_before(
        &mut self,
        log_start: Offset,
        is_stopped: impl Fn(&Tenant) -> bool,
    ) -> Vec<Offset> {
        let deleted = self.stored.iter().take_while(|it| it.offset < log_start);
        let lost = deleted.filter(|record| match self.picked.get(&record.offset) {
            None | Some(Stage::Requested) => true,
            Some(Stage::Loaded) => is_stopped(record.tenant),
            Some(Stage::Admitted | Stage::DeferredAgain | Stage::Lost | Stage::Withdrawn) => false,
        });
        let lost: Vec<_> = lost.map(|record| record.offset).collect();
        for offset in &lost {
            self.take_loaded(*offset);
            self.picked.insert(*offset, Stage::Lost);
        }
        self.unwritten.remove(&[], &lost);
        lost
    }
}
