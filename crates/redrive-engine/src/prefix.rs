//! Finds the prefixes of a task's lanes that can be committed together.
//!
//! A transaction takes a prefix of each lane's ready records. Under a guard, a record may depend on
//! a record of its key in another lane, and must not be committed before it. Otherwise:
//!
//! 1. version 11 of a key is read from the source, is handled, and waits for its transaction;
//! 2. version 12 is read from a tier, and is handled;
//! 3. one transaction takes only the tier's record, and the next the source's: the output ends with
//!    version 11.
//!
//! So the prefixes must contain every record that one of their records depends on. After a
//! re-evaluation, that may be a later record of the same lane.

use crate::delivery::LaneOffset;
use crate::lane::{LaneState, LaneTopicState};

/// Shortens the prefixes of `counts` records, by [`Lane::index`], until they contain all their
/// dependencies.
pub(crate) fn shrink(lanes: &[LaneState], counts: &mut [usize]) {
    while let Some((lane, _, at)) = first_unmet_dependency(lanes, counts) {
        if let Some(count) = counts.get_mut(lane) {
            *count = at;
        }
    }
}

/// Lengthens the prefixes until they contain all their dependencies. `None` if one of those is not
/// settled yet.
pub(crate) fn grow(lanes: &[LaneState], mut counts: Vec<usize>) -> Option<Vec<usize>> {
    while let Some((_, (lane, offset), _)) = first_unmet_dependency(lanes, &counts) {
        let state = lanes.get(lane.index())?;
        let needed = state.window.count_through(offset)?;
        if state.presence == LaneTopicState::Absent {
            return None;
        }
        *counts.get_mut(lane.index())? = needed;
    }
    Some(counts)
}

/// Whether a ready record depends on one that is not ready.
pub(crate) fn awaits_open_record(lanes: &[LaneState]) -> bool {
    let counts: Vec<usize> = lanes.iter().map(|lane| lane.window.all_ready()).collect();
    first_unmet_dependency(lanes, &counts).is_some()
}

/// The shortest non-empty prefixes within `limits` that can be committed; all zero if there are
/// none.
pub(crate) fn smallest(lanes: &[LaneState], limits: &[usize]) -> Vec<usize> {
    let none = || vec![0; lanes.len()];
    let ready = limits.iter().enumerate().filter(|(_, limits)| **limits > 0);
    let from = |(lane, _): (usize, &usize)| {
        let mut counts = none();
        *counts.get_mut(lane)? = 1;
        grow(lanes, counts).filter(|counts| {
            counts
                .iter()
                .zip(limits)
                .all(|(count, limits)| count <= limits)
        })
    };
    ready
        .filter_map(from)
        .min_by_key(|counts| counts.iter().sum::<usize>())
        .unwrap_or_else(none)
}

/// A record in the prefixes that depends on one outside them: its lane index, the dependency, and
/// its index in the window.
fn first_unmet_dependency(
    lanes: &[LaneState],
    counts: &[usize],
) -> Option<(usize, LaneOffset, usize)> {
    let taken = |(lane, offset): LaneOffset| {
        let Some(state) = lanes.get(lane.index()) else {
            return true;
        };
        let count = counts.get(lane.index()).copied().unwrap_or_default();
        let needed = state.window.count_through(offset);
        needed.is_some_and(|needed| needed <= count)
    };
    lanes
        .iter()
        .zip(counts)
        .enumerate()
        .find_map(|(lane, (state, count))| {
            let records = state.window.iter().take(*count).enumerate();
            records
                .filter_map(|(at, entry)| Some((at, entry.stage.settled()?.follows?)))
                .find_map(|(at, dependency)| {
                    let open = !taken(dependency);
                    open.then_some((lane, dependency, at))
                })
        })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::delivery::{ActiveDelivery, CopyForm, DeliveryStage, Disposition, Settled};
    use crate::window::WindowEntry;
    use redrive_core::config::options::CommitOrder;
    use redrive_core::config::policy::IdentityPolicy;
    use redrive_core::ingest::from_source;
    use redrive_core::record::Record;
    use redrive_core::record::envelope::{DeliveryId, Envelope};
    use redrive_core::record::position::{
        Epoch, Lane, Offset, Origin, Partition, TierIndex, TopicName,
    };
    use redrive_core::time::{Monotonic, Timestamp};

    const SOURCE: Lane = Lane::Source;
    const TIER: Lane = Lane::Tier(TierIndex(0));

    fn envelope() -> Envelope {
        let origin = Origin {
            topic: TopicName::new("t"),
            partition: Partition(0),
            offset: Offset(0),
        };
        let timestamp = Timestamp::from_millis(0);
        let key = None;
        let value = None;
        let headers = Vec::new();
        let unnamed_headers = 0;
        let record = Record {
            offset: Offset(0),
            timestamp,
            key,
            value,
            headers,
            unnamed_headers,
            decoded: None,
        };
        from_source(record, None, origin, &IdentityPolicy::default()).0
    }

    /// A lane with records from offset 0, each settled with the given dependency. `None` is an
    /// unsettled record.
    fn lane(lane: Lane, records: &[Option<Option<LaneOffset>>]) -> LaneState {
        let mut state = LaneState::new(Offset(0), None, CommitOrder::Partition);
        for (offset, record) in (0..).map(Offset).zip(records) {
            let id = DeliveryId {
                partition: Partition(0),
                epoch: Epoch(1),
                lane,
                offset,
            };
            let stage = match record {
                None => {
                    DeliveryStage::Queued(ActiveDelivery::new(Arc::new(envelope()), None).into())
                }
                Some(follows) => DeliveryStage::Settled(Box::new(Settled {
                    tenant: Default::default(),
                    id,
                    envelope: Arc::new(envelope()),
                    fate: Disposition::Emit(Vec::new()),
                    form: CopyForm::Whole,
                    key: None,
                    follows: *follows,
                    due: None,
                    life_before_guard: None,
                    read_from: crate::delivery::ReadFrom::Lane,
                    in_sequence: false,
                    is_filtered: false,
                    is_unlisted: false,
                    effect: None,
                    arrival: None,
                    dead_predecessor: None,
                    settle_seq: 0,
                    write_bytes: 0,
                    at: Monotonic::default(),
                })),
            };
            state.admit(WindowEntry {
                bytes: 0,
                offset,
                timestamp: redrive_core::time::Timestamp::from_millis(0),
                stage,
            });
            state.window.on_settled(offset);
        }
        state
    }

    /// The source and one tier; the lanes between them are empty.
    fn lanes(
        source: &[Option<Option<LaneOffset>>],
        tier: &[Option<Option<LaneOffset>>],
    ) -> Vec<LaneState> {
        let empty = |name| lane(name, &[]);
        vec![
            lane(SOURCE, source),
            empty(Lane::Control),
            empty(Lane::Held),
            empty(Lane::Replay),
            lane(TIER, tier),
        ]
    }

    fn shrunk(lanes: &[LaneState]) -> Vec<usize> {
        let mut counts: Vec<usize> = lanes.iter().map(|lane| lane.window.all_ready()).collect();
        shrink(lanes, &mut counts);
        counts
    }

    const FREE: Option<Option<LaneOffset>> = Some(None);

    const fn after(lane: Lane, offset: i64) -> Option<Option<LaneOffset>> {
        Some(Some((lane, Offset(offset))))
    }

    #[test]
    fn a_record_that_depends_on_an_unsettled_one_waits_with_the_records_behind_it() {
        let lanes = lanes(&[FREE, None, FREE], &[after(SOURCE, 2), FREE]);
        assert_eq!(shrunk(&lanes), [1, 0, 0, 0, 0]);
    }

    #[test]
    fn a_committed_dependency_blocks_nothing() {
        let mut lanes = lanes(&[FREE, FREE], &[after(SOURCE, 0)]);
        lanes[0].window.forget_first();
        assert_eq!(shrunk(&lanes), [1, 0, 0, 0, 1]);
    }

    /// The source's first record depends on the tier's second, and the tier's first on the source's
    /// second.
    #[test]
    fn records_with_cyclic_dependencies_across_lanes_commit_together_or_not_at_all() {
        let lanes = lanes(&[after(TIER, 1), FREE], &[after(SOURCE, 1), FREE]);
        assert_eq!(shrunk(&lanes), [2, 0, 0, 0, 2]);
        let mut less = vec![1, 0, 0, 0, 2];
        shrink(&lanes, &mut less);
        assert_eq!(less, [0, 0, 0, 0, 0]);
        assert_eq!(grow(&lanes, vec![1, 0, 0, 0, 0]), Some(vec![2, 0, 0, 0, 2]));
        assert_eq!(smallest(&lanes, &[2, 0, 0, 0, 2]), [2, 0, 0, 0, 2]);
    }

    #[test]
    fn a_prefix_does_not_grow_over_unsettled_records_or_into_an_excluded_lane() {
        let open = lanes(&[FREE, None], &[after(SOURCE, 1)]);
        assert_eq!(grow(&open, vec![0, 0, 0, 0, 1]), None);
        let mut gone = lanes(&[FREE], &[after(SOURCE, 0)]);
        assert_eq!(smallest(&gone, &[0, 0, 0, 0, 1]), [0, 0, 0, 0, 0]);
        assert_eq!(smallest(&gone, &[1, 0, 0, 0, 1]), [1, 0, 0, 0, 0]);
        gone[0].presence = LaneTopicState::Absent;
        assert_eq!(grow(&gone, vec![0, 0, 0, 0, 1]), None);
    }

    #[test]
    fn a_record_may_depend_on_a_later_one_in_its_own_lane() {
        let lanes = lanes(&[after(SOURCE, 2), FREE, FREE], &[]);
        assert_eq!(grow(&lanes, vec![1, 0, 0, 0, 0]), Some(vec![3, 0, 0, 0, 0]));
        let mut counts = vec![2, 0, 0, 0, 0];
        shrink(&lanes, &mut counts);
        assert_eq!(counts, [0, 0, 0, 0, 0]);
    }
}
