//! Tracks the engine's fetch requests and chooses the next lane to read.

use std::collections::{BTreeMap, VecDeque};

use redrive_core::record::position::{Epoch, Lane, Partition};
use redrive_kafka::consumer::reader::LaneId;

/// A request for up to `most` records of a lane.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchRequest {
    pub(crate) epoch: Epoch,
    pub(crate) most: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LaneFetchState {
    /// The lane may have records.
    Queued,
    /// The last fetch was empty, but the position may have advanced, such as past a transaction
    /// marker.
    JustPolled,
    Quiet,
}

/// Pending fetch requests. Lanes are read one at a time, so that the worker takes no more from the
/// client than it can process.
#[derive(Debug, Default)]
pub(crate) struct FetchRequests {
    open: BTreeMap<LaneId, (FetchRequest, LaneFetchState)>,
    /// One queue for the source and one for the tiers. They alternate, so that due retries do not
    /// wait for the backlog of all partitions.
    queues: [LaneQueue; 2],
    tiers_next: bool,
    /// Where the next round-robin check of quiet lanes starts.
    next_quiet: usize,
}

impl FetchRequests {
    pub(crate) fn add(&mut self, id: LaneId, request: FetchRequest) {
        self.open.insert(id, (request, LaneFetchState::Quiet));
    }

    pub(crate) fn get(&self, id: LaneId) -> Option<FetchRequest> {
        self.open.get(&id).map(|(request, _)| *request)
    }

    pub(crate) fn remove(&mut self, id: LaneId) {
        self.open.remove(&id);
    }

    /// Queues a lane that may have records.
    pub(crate) fn enqueue(&mut self, id: LaneId) {
        if let Some((_, state)) = self.open.get_mut(&id)
            && std::mem::replace(state, LaneFetchState::Queued) != LaneFetchState::Queued
        {
            let [source, tiers] = &mut self.queues;
            if id.lane == Lane::Source {
                source.push(id)
            } else {
                tiers.push(id)
            }
        }
    }

    pub(crate) fn has_queued(&self) -> bool {
        self.queues.iter().any(|queue| !queue.waiting.is_empty())
    }

    pub(crate) fn dequeue(&mut self) -> Option<LaneId> {
        let [source, tiers] = &mut self.queues;
        let (first, second) = if self.tiers_next {
            (tiers, source)
        } else {
            (source, tiers)
        };
        self.tiers_next = !self.tiers_next;
        first
            .next()
            .or_else(|| second.next())
            .inspect(|id| self.mark_polled(*id))
    }

    /// Marks a lane that is not queued as just read.
    pub(crate) fn mark_polled(&mut self, id: LaneId) {
        self.open
            .entry(id)
            .and_modify(|(_, state)| *state = LaneFetchState::JustPolled);
    }

    /// Returns lanes that are not queued: those read since the last call, and up to `quiet` others
    /// in round-robin order.
    pub(crate) fn idle(&mut self, quiet: usize) -> Vec<LaneId> {
        let from = if quiet.max(self.next_quiet) >= self.open.len() {
            0
        } else {
            self.next_quiet
        };
        self.next_quiet = from.saturating_add(quiet);
        let chosen = self
            .open
            .iter_mut()
            .enumerate()
            .filter_map(|(index, (id, (_, state)))| match state {
                LaneFetchState::Queued => None,
                LaneFetchState::Quiet => (from..self.next_quiet).contains(&index).then_some(*id),
                LaneFetchState::JustPolled => {
                    *state = LaneFetchState::Quiet;
                    Some(*id)
                }
            });
        chosen.collect()
    }

    pub(crate) fn stop_task(&mut self, partition: Partition) {
        self.open.retain(|id, _| id.partition != partition);
        self.queues
            .iter_mut()
            .for_each(|queue| queue.waiting.retain(|id| id.partition != partition));
    }
}

/// The most consecutive reads of one lane. They give a transaction many records from few
/// partitions, which matters because the client sends one request per partition.
const MAX_CONSECUTIVE_READS: usize = 16;

#[derive(Debug, Default)]
struct LaneQueue {
    waiting: VecDeque<LaneId>,
    last: Option<LaneId>,
    consecutive_reads: usize,
}

impl LaneQueue {
    fn push(&mut self, id: LaneId) {
        if self.last == Some(id) && self.consecutive_reads < MAX_CONSECUTIVE_READS {
            self.waiting.push_front(id);
        } else {
            self.waiting.push_back(id);
        }
    }

    fn next(&mut self) -> Option<LaneId> {
        let id = self.waiting.pop_front()?;
        self.consecutive_reads = if self.last.replace(id) == Some(id) {
            self.consecutive_reads.saturating_add(1)
        } else {
            1
        };
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::position::TierIndex;

    const fn lane(partition: i32) -> LaneId {
        LaneId {
            partition: Partition(partition),
            lane: Lane::Source,
        }
    }

    fn of_five_lanes() -> FetchRequests {
        let mut requests = FetchRequests::default();
        (0..5).for_each(|partition| {
            requests.add(
                lane(partition),
                FetchRequest {
                    epoch: Epoch(1),
                    most: 1,
                },
            )
        });
        requests
    }

    #[test]
    fn requested_lanes_are_read_once_in_wake_order() {
        let mut requests = of_five_lanes();
        [3, 1, 3, 7, 2, 0]
            .into_iter()
            .for_each(|partition| requests.enqueue(lane(partition)));
        requests.stop_task(Partition(2));
        assert_eq!(requests.idle(9), [lane(4)], "queued lanes are not idle");
        assert_eq!(
            Vec::from_iter(std::iter::from_fn(|| requests.dequeue())),
            [3, 1, 0].map(lane)
        );
    }

    #[test]
    fn lanes_with_a_backlog_are_read_several_times_in_a_row_and_a_tier_in_between() {
        let mut requests = of_five_lanes();
        let tier = LaneId {
            lane: Lane::Tier(TierIndex(0)),
            ..lane(0)
        };
        requests.add(
            tier,
            FetchRequest {
                epoch: Epoch(1),
                most: 1,
            },
        );
        [lane(0), lane(1), tier]
            .into_iter()
            .for_each(|id| requests.enqueue(id));
        for wanted in [0, 1, 0]
            .into_iter()
            .flat_map(|partition| [lane(partition), tier].repeat(MAX_CONSECUTIVE_READS))
        {
            assert_eq!(requests.dequeue(), Some(wanted));
            requests.enqueue(wanted);
        }
    }

    #[test]
    fn idle_returns_just_polled_lanes_and_rotates_through_quiet_ones() {
        let mut requests = of_five_lanes();
        requests.enqueue(lane(4));
        requests.dequeue();
        assert_eq!(requests.idle(2), [0, 1, 4].map(lane));
        assert_eq!(requests.idle(2), [2, 3].map(lane));
        assert_eq!(requests.idle(2), [lane(4)]);
        assert_eq!(requests.idle(2), [0, 1].map(lane));
        assert_eq!(requests.idle(usize::MAX).len(), 5);
    }
}
