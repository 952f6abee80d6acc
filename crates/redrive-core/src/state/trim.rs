//! Decides up to which offset the records of a lane may be deleted.

use crate::record::position::{Lane, Offset};
use crate::state::commit_mark::{CommitMark, ResumeState};
use crate::state::last_commit::repeats_from;
use crate::state::repartition::Growth;

/// The first offset of a lane that its task may still read. `None` if the group's offsets do not prove
/// that any record is finished.
///
/// `committed` and `metadata` are the lane's. `source_metadata` must not be fetched before them.
pub fn first_needed(
    lane: Lane,
    committed: Offset,
    metadata: &str,
    source_metadata: &str,
) -> Option<Offset> {
    let mark = settled_mark(source_metadata)?;
    let deferred = if lane == Lane::Source {
        mark.deferred
    } else {
        None
    };
    let earlier = [
        repeats_from(source_metadata, metadata),
        deferred.map(|deferred| deferred.first),
    ];
    Some(earlier.into_iter().flatten().fold(committed, Offset::min))
}

/// The mark of a task whose offsets are current, and whose keys and cases are not being moved.
pub fn settled_mark(source_metadata: &str) -> Option<CommitMark> {
    let mark = source_metadata.parse::<CommitMark>().ok()?;
    (mark.resume != ResumeState::Stale && mark.growth == Growth::Settled).then_some(mark)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: &str = "2 seq=7 by=00000000000000ab of=6";

    fn needed(lane: Lane, metadata: &str, words: &str) -> Option<i64> {
        let source = format!("{MARK} {words}");
        first_needed(lane, Offset(50), metadata, &source).map(|offset| offset.0)
    }

    #[test]
    fn the_records_of_the_last_commit_stay_for_a_repair() {
        let took = "took=17:900:11:1200:1350";
        assert_eq!(needed(Lane::Replay, "1 before=900:40:1", took), Some(40));
        assert_eq!(needed(Lane::Replay, "1 before=800:40:1", took), Some(50));
    }

    #[test]
    fn deferred_records_stay_in_the_input_topic() {
        assert_eq!(needed(Lane::Source, "", "deferred=3@12"), Some(12));
        assert_eq!(needed(Lane::Replay, "", "deferred=3@12"), Some(50));
    }

    #[test]
    fn nothing_is_deleted_by_offsets_that_may_change() {
        for word in ["stale", "growing", "unplaced"] {
            assert_eq!(needed(Lane::Replay, "", word), None, "{word}");
        }
        assert_eq!(
            first_needed(Lane::Replay, Offset(50), "", "reset by a tool"),
            None
        );
    }
}
