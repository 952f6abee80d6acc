//! Which lanes are busy, by what was taken from them lately.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::consumer::reader::LaneId;

/// What is taken is counted over this long.
pub(super) const PERIOD: Duration = Duration::from_secs(2);

/// A lane that runs dry after so many records of a period is busy: less than one fetch of small copies brings.
const BUSY_FROM: usize = 500;

/// With fewer in a period it is calm again. Far below, so that no lane goes back and forth.
const CALM_BELOW: usize = 100;

/// Each busy lane may have some megabytes fetched ahead, and so many keep a worker at work by themselves.
const MOST_BUSY: usize = 32;

/// So many bytes of a value count as one more record: a fetch is bounded by bytes.
const BYTES_PER_RECORD: usize = 1024;

/// Of the lanes of one worker.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    taken: BTreeMap<LaneId, usize>,
    starved: BTreeSet<LaneId>,
    busy: BTreeSet<LaneId>,
}

impl Traffic {
    pub(super) fn took(&mut self, id: LaneId, records: usize, bytes: usize) {
        *self.taken.entry(id).or_default() += records + bytes / BYTES_PER_RECORD;
    }

    /// Records were wanted of a lane that had none. Says whether it has become starved by that.
    pub(super) fn ran_dry(&mut self, id: LaneId) -> bool {
        let has_room = self.busy.len() + self.starved.len() < MOST_BUSY;
        has_room
            && self.taken.get(&id) >= Some(&BUSY_FROM)
            && !self.busy.contains(&id)
            && self.starved.insert(id)
    }

    /// A lane that is busy from now on.
    pub(super) fn next_starved(&mut self) -> Option<LaneId> {
        let id = self.starved.pop_first()?;
        self.busy.insert(id);
        Some(id)
    }

    /// The lanes that are calm from now on.
    pub(super) fn end_period(&mut self) -> Vec<LaneId> {
        let taken = std::mem::take(&mut self.taken);
        self.busy
            .extract_if(.., |id| taken.get(id) < Some(&CALM_BELOW))
            .collect()
    }

    /// These lanes are ended.
    pub(super) fn forget(&mut self, chosen: impl Fn(LaneId) -> bool) {
        self.taken.retain(|id, _| !chosen(*id));
        self.starved.retain(|id| !chosen(*id));
        self.busy.retain(|id| !chosen(*id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::position::{Lane, Partition, TierIndex};

    const fn lane(partition: i32) -> LaneId {
        LaneId {
            partition: Partition(partition),
            lane: Lane::Tier(TierIndex(0)),
        }
    }

    #[test]
    fn a_lane_is_busy_from_when_it_runs_dry_behind_many_records_until_a_period_has_few() {
        let mut traffic = Traffic::default();
        traffic.took(lane(0), BUSY_FROM - 1, 0);
        assert!(!traffic.ran_dry(lane(0)));
        traffic.took(lane(0), 1, 0);
        assert_eq!(traffic.next_starved(), None, "it may hold what waits");
        assert!(traffic.ran_dry(lane(0)));
        assert_eq!(traffic.next_starved(), Some(lane(0)));
        assert!(!traffic.ran_dry(lane(0)), "it is busy already");
        assert_eq!(traffic.end_period(), []);
        traffic.took(lane(0), CALM_BELOW, 0);
        assert_eq!(traffic.end_period(), []);
        assert_eq!(traffic.end_period(), [lane(0)]);
    }

    #[test]
    fn large_records_make_lanes_busy_as_far_as_there_is_room() {
        let mut traffic = Traffic::default();
        (0..100).for_each(|partition| traffic.took(lane(partition), 1, 1 << 20));
        assert_eq!(
            (0..100)
                .filter(|partition| traffic.ran_dry(lane(*partition)))
                .count(),
            MOST_BUSY
        );
        traffic.forget(|id| id == lane(0));
        assert!(traffic.ran_dry(lane(99)));
        assert_eq!(traffic.next_starved(), Some(lane(1)));
    }
}
