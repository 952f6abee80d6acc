//! Decides what to do about a commit whose result is unknown.
//!
//! Kafka ends a transaction with one marker in each of its partitions, and one for the group's
//! offsets. They can differ, and the transaction is then *torn*:
//!
//! 1. The coordinator decides to commit, and is killed before it has replicated that.
//! 2. It restarts within its session, is the coordinator again, and writes some commit markers.
//! 3. Its successor knows no decision, and aborts. Each partition keeps the first marker that it gets.

use std::collections::BTreeSet;

use super::histories::TaskOffsets;
use crate::record::position::Partition;
use crate::state::commit_mark::CommitMark;

/// How one partition, or the group's offsets, ended a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    Committed,
    Aborted,
}

/// What the markers of a transaction require.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No partition is known to differ from the offsets.
    Whole,
    /// Another transaction must commit the aborted records, and the offsets if those were aborted.
    Complete,
    /// The offsets were aborted, and some records committed. The rest cannot be completed, because it is
    /// unknown what a partition did. Writing the whole transaction again duplicates, but loses nothing.
    Repeat,
}

/// What a worker does about its torn transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// What the group did with the offsets.
    pub offsets: Marker,
    /// The tasks whose aborted records, and offsets, it commits again.
    pub tasks: BTreeSet<Partition>,
    /// Whether another task could be repaired if it were assigned to this worker again.
    pub awaits_assignment: bool,
}

/// `partitions` has the marker of each partition with records, or `None` if it cannot be read.
pub fn verdict(offsets: Marker, partitions: &[Option<Marker>]) -> Verdict {
    let is_torn = partitions.iter().flatten().any(|marker| *marker != offsets);
    if !is_torn {
        Verdict::Whole
    } else if offsets == Marker::Aborted && partitions.contains(&None) {
        Verdict::Repeat
    } else {
        Verdict::Complete
    }
}

/// Whether the partitions differ among themselves.
pub fn are_mixed(partitions: &[Option<Marker>]) -> bool {
    partitions.contains(&Some(Marker::Committed)) && partitions.contains(&Some(Marker::Aborted))
}

impl Repair {
    /// Returns `None` if the transaction of `tasks` is whole. `marks` must have been read after
    /// `assigned`, so that no other owner can have changed the mark of an assigned task since.
    pub fn plan(
        tasks: &[TaskOffsets],
        marks: &[(Partition, Option<CommitMark>)],
        assigned: &BTreeSet<Partition>,
        partitions: &[Option<Marker>],
    ) -> Option<Self> {
        let those = |has_mark: fn(&TaskOffsets, &[_]) -> bool| -> BTreeSet<Partition> {
            let tasks = tasks.iter().filter(|task| has_mark(task, marks));
            tasks.map(|task| task.partition).collect()
        };
        let committed = those(TaskOffsets::is_committed);
        let unchanged = those(TaskOffsets::is_unchanged);
        let offsets = if committed.is_empty() {
            Marker::Aborted
        } else {
            Marker::Committed
        };
        let mut repair = Self {
            offsets,
            tasks: BTreeSet::new(),
            awaits_assignment: false,
        };
        if committed.is_empty() && unchanged.is_empty() {
            // Other owners have replaced all marks, so it is unknown what the offsets did.
            return are_mixed(partitions).then_some(repair);
        }
        match (verdict(offsets, partitions), offsets) {
            (Verdict::Whole, _) => return None,
            (Verdict::Repeat, _) => {}
            // The next owner of such a task finds the tear, and waits for the missing records.
            (Verdict::Complete, Marker::Committed) => repair.tasks = committed,
            // It may not find this one, and may be handling the records again.
            (Verdict::Complete, Marker::Aborted) => {
                repair.tasks = &unchanged & assigned;
                repair.awaits_assignment = !unchanged.is_subset(assigned);
            }
        }
        Some(repair)
    }
}

#[cfg(test)]
mod tests {
    use super::Marker::{Aborted, Committed};
    use super::*;

    #[test]
    fn a_transaction_is_completed_if_a_partition_differs_from_the_offsets() {
        let mixed = [Some(Committed), Some(Aborted)];
        for offsets in [Committed, Aborted] {
            assert_eq!(verdict(offsets, &mixed), Verdict::Complete);
            assert_eq!(verdict(offsets, &[Some(offsets), None]), Verdict::Whole);
            assert_eq!(verdict(offsets, &[]), Verdict::Whole);
        }
        assert_eq!(verdict(Committed, &[Some(Aborted)]), Verdict::Complete);
        assert_eq!(verdict(Aborted, &[Some(Committed)]), Verdict::Complete);
    }

    #[test]
    fn aborted_offsets_are_never_committed_over_a_partition_that_cannot_be_read() {
        assert_eq!(verdict(Aborted, &[Some(Committed), None]), Verdict::Repeat);
        assert_eq!(
            verdict(Committed, &[Some(Aborted), None]),
            Verdict::Complete
        );
    }
}
