//! Classifies lanes as busy or idle by their recent traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::consumer::reader::LaneId;

/// The measurement window.
pub(super) const PERIOD: Duration = Duration::from_secs(2);

/// A lane that runs empty after this many records in a period is busy. This is less than one fetch
/// of small records.
const BUSY_FROM: usize = 500;

/// A lane with fewer records in a period is idle again. The gap to `BUSY_FROM` prevents flapping.
const IDLE_BELOW: usize = 100;

/// Each busy lane may prefetch megabytes, and this many lanes saturate a worker.
pub(super) const MAX_BUSY_LANES: usize = 32;

/// This many value bytes count as one more record, since fetches are limited in bytes.
const BYTES_PER_RECORD: usize = 1024;

/// The traffic of one worker's lanes.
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

    /// Records an empty fetch. Returns whether the lane has just become starved.
    pub(super) fn record_empty_fetch(&mut self, id: LaneId) -> bool {
        let has_room = self.busy.len() + self.starved.len() < MAX_BUSY_LANES;
        has_room
            && self.taken.get(&id) >= Some(&BUSY_FROM)
            && !self.busy.contains(&id)
            && self.starved.insert(id)
    }

    /// Takes a starved lane and marks it busy.
    pub(super) fn next_starved(&mut self) -> Option<LaneId> {
        let id = self.starved.pop_first()?;
        self.busy.insert(id);
        Some(id)
    }

    /// Ends the period and returns the lanes that have become idle.
    pub(super) fn end_period(&mut self) -> Vec<LaneId> {
        let taken = std::mem::take(&mut self.taken);
        self.busy
            .extract_if(.., |id| taken.get(id) < Some(&IDLE_BELOW))
            .collect()
    }

    /// Removes closed lanes.
    pub(super) fn forget(&mut self, chosen: impl Fn(LaneId) -> bool) {
        self.taken.retain(|id, _| !chosen(*id));
        self.starved.retain(|id| !chosen(*id));
        self.busy.retain(|id| !chosen(*id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::position::{Lane, Partition, TierIndex};

    const fn lane(partition: i32) -> LaneId {
        LaneId {
            partition: Partition(partition),
            lane: Lane::Tier(TierIndex(0)),
        }
    }

    #[test]
    fn a_starved_lane_is_busy_until_a_quiet_period() {
        let mut traffic = Traffic::default();
        traffic.took(lane(0), BUSY_FROM - 1, 0);
        assert!(!traffic.record_empty_fetch(lane(0)));
        traffic.took(lane(0), 1, 0);
        assert_eq!(
            traffic.next_starved(),
            None,
            "the lane has not run empty yet"
        );
        assert!(traffic.record_empty_fetch(lane(0)));
        assert_eq!(traffic.next_starved(), Some(lane(0)));
        assert!(!traffic.record_empty_fetch(lane(0)), "it is busy already");
        assert_eq!(traffic.end_period(), []);
        traffic.took(lane(0), IDLE_BELOW, 0);
        assert_eq!(traffic.end_period(), []);
        assert_eq!(traffic.end_period(), [lane(0)]);
    }

    #[test]
    fn large_records_make_lanes_busy_up_to_the_limit() {
        let mut traffic = Traffic::default();
        (0..100).for_each(|partition| traffic.took(lane(partition), 1, 1 << 20));
        assert_eq!(
            (0..100)
                .filter(|partition| traffic.record_empty_fetch(lane(*partition)))
                .count(),
            MAX_BUSY_LANES
        );
        traffic.forget(|id| id == lane(0));
        assert!(traffic.record_empty_fetch(lane(99)));
        assert_eq!(traffic.next_starved(), Some(lane(1)));
    }
}
