//! Raises the offset bases of all tasks together, for `version = "offset"`.
//!
//! A task knows only its own versions, and a healthy key has no state that could carry its version to
//! another task. The entries must be written while no task has an owner.

use std::num::NonZeroU32;

use super::{Put, StateSnapshot};
use crate::record::position::{Offset, Partition};
use crate::state::{OFFSET_BASE_KEY, OffsetBase};
use crate::time::Timestamp;

/// Returns the entries that put all later versions above those of every task, so that keys can move.
///
/// Without any stored base there are none: the tasks then take theirs from the clock.
pub fn bases_above_all_tasks(
    snapshot: &StateSnapshot,
    partitions: NonZeroU32,
    now: Timestamp,
) -> Vec<Put> {
    if snapshot.bases.is_empty() {
        return Vec::new();
    }
    let uses_clock = snapshot.bases.values().any(|base| base.is_from_clock());
    let of_new_task = OffsetBase::covering_least(snapshot.bases.values().copied());
    raise(snapshot, partitions, now, uses_clock, of_new_task)
}

/// Returns the entries that put all later versions above any that another cluster or lost state may
/// have issued. `snapshot` has what is left of the state, and may be outdated or empty.
///
/// The base is `now` in microseconds, or higher if the snapshot requires that. Versions that the
/// snapshot does not show are below it if:
///
/// - the base that they had was not from the clock, which holds for up to 999 raises, or
/// - the time since it was last raised exceeds the error of the clocks, plus one second for each
///   million of the highest source offset. Raises that follow each other sooner add up.
///
/// A task keeps the range of versions that its stored state covers. With an empty snapshot it covers
/// no earlier retry or dead letter. Version 0.3.0 cannot read the entries.
pub fn bases_above_lost_state(
    snapshot: &StateSnapshot,
    partitions: NonZeroU32,
    now: Timestamp,
) -> Vec<Put> {
    raise(snapshot, partitions, now, true, None)
}

fn raise(
    snapshot: &StateSnapshot,
    partitions: NonZeroU32,
    now: Timestamp,
    uses_clock: bool,
    of_new_task: Option<OffsetBase>,
) -> Vec<Put> {
    let bases = &snapshot.bases;
    // Every lane counts, because the source may have had another name.
    let positions = snapshot.positions.iter();
    let reached =
        positions.filter_map(|((_, on), position)| Some(bases.get(on)?.reach(position, now)));
    let highest = reached
        .chain(bases.values().map(|base| base.version(Offset(0))))
        .max();
    let put = |partition| {
        let stored = bases.get(&partition).copied().or(of_new_task);
        let raised = OffsetBase::raised(stored, highest, uses_clock.then_some(now));
        Put::new(partition, OFFSET_BASE_KEY.into(), Some(raised.to_bytes()))
    };
    let tasks = (0..partitions.get().cast_signed()).map(Partition);
    tasks.map(put).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::EARLIER_BASES_KEY;
    use crate::state::guard::Version;

    const TWO: NonZeroU32 = NonZeroU32::new(2).unwrap();
    const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

    /// Applies the entries, and returns the version of offset 0 in each task.
    fn apply(snapshot: &mut StateSnapshot, puts: Vec<Put>) -> Vec<i64> {
        for put in puts {
            snapshot.take(put.partition, &put.key, put.value.as_deref(), Vec::new);
        }
        Vec::from_iter(
            snapshot
                .bases
                .values()
                .map(|base| base.version(Offset(0)).0),
        )
    }

    #[test]
    fn every_task_continues_above_the_highest_base_of_any() {
        let mut snapshot = StateSnapshot::default();
        assert_eq!(bases_above_all_tasks(&snapshot, TWO, NOW), []);
        let rewound = OffsetBase::raised(None, Some(Version(193)), None);
        snapshot.bases.insert(Partition(0), rewound);
        let puts = bases_above_all_tasks(&snapshot, TWO, NOW);
        assert_eq!(apply(&mut snapshot, puts), [2_000_000_000_000; 2]);
    }

    #[test]
    fn earlier_bases_are_not_taken_for_the_base() {
        let mut snapshot = StateSnapshot::default();
        let value = [&[1], [0_i64, 50, 0].map(i64::to_be_bytes).as_flattened()].concat();
        snapshot.take(Partition(0), EARLIER_BASES_KEY, Some(&value), Vec::new);
        assert!(snapshot.bases.is_empty() && snapshot.unreadable.is_empty());
    }

    #[test]
    fn lost_versions_are_below_the_clock_and_known_ones_need_no_clock() {
        let mut snapshot = StateSnapshot::default();
        let puts = bases_above_lost_state(&snapshot, TWO, NOW);
        assert_eq!(apply(&mut snapshot, puts), [1_800_000_000_001_000; 2]);
        let puts = bases_above_lost_state(&snapshot, TWO, Timestamp::from_millis(0));
        assert_eq!(apply(&mut snapshot, puts), [1_800_000_000_002_000; 2]);
        let puts = bases_above_all_tasks(&snapshot, TWO, NOW);
        assert_eq!(apply(&mut snapshot, puts), [1_800_000_000_003_000; 2]);
    }
}
