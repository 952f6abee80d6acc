//! The released counts of handler calls.

use std::collections::BTreeMap;

use super::position::Lane;
use crate::record::position::Origin;
use crate::worker::calls::{self as internal, FailureKind, Failures};

/// How calls ended during one period. Records that become dead letters without a call count as
/// failures too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    pub succeeded: u64,
    pub failed: BTreeMap<FailureKind, Failures>,
    /// Batches that failed as a whole, and were sent again in halves.
    pub splits: u64,
    /// The committed records that the filter has excluded, by lane.
    pub filtered: BTreeMap<Lane, u64>,
}

impl CallCounts {
    /// Counts a failure that no record has caused.
    pub fn add_failure(&mut self, kind: FailureKind, detail: &str) {
        self.add(|counts| counts.add_failure(kind, detail));
    }

    /// Counts a failure of the record at `origin`.
    pub fn add_record_failure(&mut self, kind: FailureKind, detail: &str, origin: &Origin) {
        self.add(|counts| counts.add_record_failure(kind, detail, origin));
    }

    fn add(&mut self, add: impl FnOnce(&mut internal::CallCounts)) {
        let mut counts = internal::CallCounts {
            failed: std::mem::take(&mut self.failed),
            ..Default::default()
        };
        add(&mut counts);
        self.failed = counts.failed;
    }
}
