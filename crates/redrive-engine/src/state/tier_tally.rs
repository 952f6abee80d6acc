//! The [counts](redrive_core::state::tier_counts) of the unfinished records in a task's tiers.

use std::collections::BTreeMap;

use redrive_core::record::Header;
use redrive_core::record::headers::{job, name};
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::tier_counts::TierCount;

use crate::delivery::LaneOffset;

/// The count of each tier that has one.
pub(crate) type Counts = BTreeMap<Lane, TierCount>;

#[derive(Debug, Default)]
pub(crate) struct TierTally {
    /// As of the last commit.
    counts: Counts,
    /// The admitted records that are no retries.
    others: BTreeMap<LaneOffset, TierRecord>,
}

/// How a record of a tier is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TierRecord {
    Retry,
    Poll,
    /// Another client has written it, so it is not counted.
    Foreign,
}

impl TierRecord {
    pub(crate) fn with(headers: &[Header]) -> Self {
        if !headers
            .iter()
            .any(|header| header.name == name::OPERATION_ID)
        {
            Self::Foreign
        } else if headers.iter().any(|header| header.name == job::JOB) {
            Self::Poll
        } else {
            Self::Retry
        }
    }

    /// The part of a count that includes it.
    pub(crate) const fn part_of(self, count: &mut TierCount) -> Option<&mut u64> {
        match self {
            Self::Retry => Some(&mut count.retries),
            Self::Poll => Some(&mut count.polls),
            Self::Foreign => None,
        }
    }
}

impl TierTally {
    pub(crate) fn restore(counts: Counts) -> Self {
        Self {
            counts,
            others: BTreeMap::new(),
        }
    }

    pub(crate) const fn counts(&self) -> &Counts {
        &self.counts
    }

    pub(crate) fn on_admitted(&mut self, at: LaneOffset, headers: &[Header]) {
        let kind = TierRecord::with(headers);
        if kind != TierRecord::Retry {
            self.others.insert(at, kind);
        }
    }

    pub(crate) fn kind_of(&self, admitted: LaneOffset) -> TierRecord {
        let other = self.others.get(&admitted).copied();
        other.unwrap_or(TierRecord::Retry)
    }

    /// An unknown number of a tier's records was deleted. The next owner starts a new count.
    pub(crate) fn forget(&mut self, lane: Lane) {
        self.counts.remove(&lane);
    }

    /// A count that was forgotten during the transaction stays so.
    pub(crate) fn on_committed(&mut self, counts: &Counts, offsets: &[LaneOffset]) {
        self.counts.retain(|lane, count| {
            let committed = counts.get(lane);
            *count = committed.copied().unwrap_or_default();
            committed.is_some()
        });
        for &(lane, offset) in offsets {
            let passed = (lane, Offset(i64::MIN))..(lane, offset);
            self.others.extract_if(passed, |_, _| true).for_each(drop);
        }
    }
}
