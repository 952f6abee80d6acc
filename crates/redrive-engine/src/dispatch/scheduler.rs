//! Picks the record that gets the next call to a destination.

use std::collections::BTreeSet;
use std::ops::Bound;

use redrive_core::config::limits::{ByShare, Share, Shares};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::breaker::BreakerState;

use super::queue::QueuePosition;
use super::random::Random;
use super::rate::RoundRobin;
use crate::call::DestinationId;
use crate::tasks::Tasks;

/// This many healthy tenants are probed without a wait, as many as it takes failures to open the
/// breaker. If they all fail, it is an outage.
const IMMEDIATE_PROBES: usize = 20;

/// A greater value is newer.
type Age = (Option<Timestamp>, Option<Offset>);

#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// The tasks that have a queued record and may call the handler.
    waiting: ByShare<BTreeSet<Partition>>,
    last_served: ByShare<Option<Partition>>,
    shares: RoundRobin,
    /// The probes since the breaker opened.
    probes: usize,
    newest_probe: Age,
    has_probed_retry: bool,
    /// The probes with records of healthy tenants, which `probes` does not count.
    healthy_probes: usize,
    was_last_probe_healthy: bool,
    /// How many more new records are taken from the end of their queue.
    newest_first: usize,
}

impl Scheduler {
    pub(super) fn insert(&mut self, partition: Partition, share: Share) {
        self.waiting.of_mut(share).insert(partition);
    }

    pub(super) fn remove(&mut self, partition: Partition, share: Share) {
        self.waiting.of_mut(share).remove(&partition);
    }

    pub(super) fn is_empty(&self) -> bool {
        Share::ALL
            .into_iter()
            .all(|share| self.waiting.of(share).is_empty())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Partition, Share)> {
        Share::ALL.into_iter().flat_map(|share| {
            let partitions = self.waiting.of(share).iter();
            partitions.map(move |partition| (*partition, share))
        })
    }

    pub(super) const fn end_probing(&mut self) {
        self.probes = 0;
        self.has_probed_retry = false;
        self.healthy_probes = 0;
    }

    /// Whether a healthy tenant may probe now: at once at first, and later in every second probe.
    /// `probe_at` is the time of the next probe, unless that is due.
    pub(super) const fn wants_healthy_probe(&self, probe_at: Option<Monotonic>) -> bool {
        self.healthy_probes < IMMEDIATE_PROBES || probe_at.is_none() && !self.was_last_probe_healthy
    }

    /// Whether a tenant without recent calls may probe in place of a healthy one. It may take half of
    /// the immediate probes.
    pub(super) const fn wants_untried_probe(&self) -> bool {
        self.healthy_probes < IMMEDIATE_PROBES / 2
    }

    pub(super) const fn record_healthy_probe(&mut self) {
        self.healthy_probes = self.healthy_probes.saturating_add(1);
        self.was_last_probe_healthy = true;
    }

    pub(super) fn has_new_records(&self) -> bool {
        !self.waiting.new.is_empty()
    }

    /// Picks a share by weight, and the tasks within a share in turn.
    pub(super) fn next(
        &mut self,
        weights: &Shares,
        breaker: BreakerState,
    ) -> Option<(Partition, Share)> {
        let is_waiting = |share| !self.waiting.of(share).is_empty();
        let share = if breaker == BreakerState::Closed {
            self.shares.next(weights, is_waiting)?
        } else {
            // A record that has failed before may be at fault itself, and says little about the
            // dependency.
            Share::ALL.into_iter().find(|share| is_waiting(*share))?
        };
        self.next_task(share)
    }

    /// Picks the probe of a failing destination. The failures may be caused by a run of bad records,
    /// or only hit first attempts. So every second probe is the newest record, if one has
    /// arrived. The others are retries and random records.
    pub(super) fn next_probe(
        &mut self,
        destination: DestinationId,
        tasks: &Tasks,
        random: &mut Random,
    ) -> Option<QueuePosition> {
        self.probes = self.probes.wrapping_add(1);
        self.was_last_probe_healthy = false;
        let is_first_retry =
            self.probes > 1 && !self.has_probed_retry && !self.waiting.retry.is_empty();
        self.has_probed_retry |= is_first_retry;
        let shares = match if is_first_retry { 2 } else { self.probes % 8 } {
            2 => [Share::Retry, Share::Replay, Share::New],
            6 => [Share::Replay, Share::Retry, Share::New],
            0 | 4 => Share::ALL,
            _ => match self.newest(destination, tasks) {
                Some((age, at)) if self.probes == 1 || age > self.newest_probe => {
                    self.newest_probe = age;
                    return Some(at);
                }
                Some(_) | None => Share::ALL,
            },
        };
        let (partition, share) = shares.into_iter().find_map(|share| self.next_task(share))?;
        let queued = tasks
            .get(partition)?
            .dispatch
            .queued
            .of(destination, share)
            .len();
        let index = if share == Share::New {
            random.below(queued)
        } else {
            0
        };
        Some(QueuePosition {
            partition,
            destination,
            share,
            index,
        })
    }

    /// Picks the probe of a destination that still gets its new records.
    pub(super) fn next_redelivery(&mut self, weights: &Shares) -> Option<(Partition, Share)> {
        let is_waiting = |share| share != Share::New && !self.waiting.of(share).is_empty();
        let share = self.shares.next(weights, is_waiting)?;
        self.next_task(share)
    }

    /// The oldest records keep opening the breaker, so those that were read ahead go first.
    pub(super) fn prefer_newest(&mut self, destination: DestinationId, tasks: &Tasks) {
        let queues = tasks
            .iter()
            .map(|task| task.dispatch.queued.of(destination, Share::New));
        self.newest_first = queues.map(|queue| queue.len()).sum();
    }

    /// The next record of a queue.
    pub(super) fn position_in(
        &mut self,
        destination: DestinationId,
        partition: Partition,
        share: Share,
        tasks: &Tasks,
    ) -> Option<QueuePosition> {
        let mut at = QueuePosition::front(destination, partition, share);
        if at.share == Share::New && self.newest_first > 0 {
            self.newest_first -= 1;
            at.index = tasks
                .get(at.partition)?
                .dispatch
                .queued
                .of(destination, at.share)
                .len()
                .saturating_sub(1);
        }
        Some(at)
    }

    /// The new record with the latest timestamp.
    fn newest(&self, destination: DestinationId, tasks: &Tasks) -> Option<(Age, QueuePosition)> {
        let share = Share::New;
        let newest = self.waiting.new.iter().filter_map(|&partition| {
            let task = tasks.get(partition)?;
            // A record that has waited for its key is queued after later ones.
            let queued = task
                .dispatch
                .queued
                .of(destination, share)
                .iter()
                .enumerate();
            let (index, id) = queued.max_by_key(|(_, id)| id.offset)?;
            let produced = task
                .waiting(*id)
                .map(|pending| pending.envelope.origin_timestamp);
            Some((
                (produced, Some(id.offset)),
                QueuePosition {
                    partition,
                    destination,
                    share,
                    index,
                },
            ))
        });
        newest.max_by_key(|(age, _)| *age)
    }

    fn next_task(&mut self, share: Share) -> Option<(Partition, Share)> {
        let waiting = self.waiting.of(share);
        let last = self.last_served.of_mut(share);
        let after_last = (
            last.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        *last = waiting
            .range(after_last)
            .next()
            .or(waiting.first())
            .copied();
        Some(((*last)?, share))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_of_one_share_take_turns() {
        let mut scheduler = Scheduler::default();
        for partition in [4, 1, 7] {
            scheduler.insert(Partition(partition), Share::Retry);
        }
        let next = |_| {
            scheduler
                .next(&Shares::default(), BreakerState::Closed)
                .unwrap()
                .0
        };
        assert_eq!([(); 4].map(next), [1, 4, 7, 1].map(Partition));
    }

    #[test]
    fn new_records_go_first_until_the_breaker_is_closed() {
        let mut scheduler = Scheduler::default();
        scheduler.insert(Partition(0), Share::Retry);
        scheduler.insert(Partition(1), Share::New);
        for _ in 0..20 {
            let next = scheduler.next(&Shares::default(), BreakerState::Closing);
            assert_eq!(next, Some((Partition(1), Share::New)));
        }
    }
}
