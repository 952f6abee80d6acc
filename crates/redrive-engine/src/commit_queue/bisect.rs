//! Finds the record that the broker refuses, among those that were aborted with it.
//!
//! A broker validates whole batches, so an error often names many records of which one is at fault.
//! These suspects are tried again in smaller and smaller batches, each a prefix of what is left in
//! its lanes, until one alone is refused. Regular transactions alternate with those of the
//! bisection. `commit::refused` decides what happens to the record.

use std::collections::BTreeSet;

use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::worker::event::Part;

use crate::lane::{LaneState, LaneTopicState};
use crate::task::Task;
use crate::tasks::Tasks;

#[derive(Debug, Default)]
pub(crate) struct Bisection {
    /// Settled records, in the order in which they are tried.
    suspects: BTreeSet<DeliveryId>,
    /// The culprit is among this many suspects at the start, as far as is known.
    span: usize,
    /// Whether the next transaction belongs to the bisection.
    goes_next: bool,
}

impl Bisection {
    pub(crate) fn is_empty(&self) -> bool {
        self.suspects.is_empty()
    }

    /// Whether any suspect can be tried now.
    pub(crate) fn can_proceed(&self, tasks: &Tasks) -> bool {
        self.suspects.iter().any(|id| can_try(tasks, id))
    }

    /// The suspects to try next: half of the span.
    pub(crate) fn next_batch(&self, tasks: &Tasks) -> BTreeSet<DeliveryId> {
        let candidates = self.suspects.iter().filter(|id| can_try(tasks, id));
        candidates.take((self.span / 2).max(1)).copied().collect()
    }

    /// The first suspect of a blocked part of a task, which its probe tries.
    pub(crate) fn first_of(&self, partition: Partition, part: Part) -> Option<DeliveryId> {
        self.suspects
            .iter()
            .copied()
            .find(|id| id.partition == partition && id.lane.part() == part)
    }

    /// Only the bisection takes the first suspect of a lane and the records behind it.
    pub(crate) fn first_suspect(&self, task: &Task, lane: Lane) -> Option<Offset> {
        let last = task.delivery_id(lane, Offset(i64::MAX));
        self.suspects_through(last).next().map(|id| id.offset)
    }

    /// The suspects in the lane of `last`, up to and including it.
    pub(crate) fn suspects_through(&self, last: DeliveryId) -> impl Iterator<Item = DeliveryId> {
        let first = DeliveryId {
            offset: Offset(i64::MIN),
            ..last
        };
        self.suspects.range(first..=last).copied()
    }

    pub(crate) fn ready_before_suspects(
        &self,
        task: &Task,
        lane: Lane,
        state: &LaneState,
    ) -> usize {
        match self.first_suspect(task, lane) {
            None => state.window.ready(),
            Some(first) => state
                .window
                .ready_records()
                .take_while(|settled| settled.id.offset < first)
                .count(),
        }
    }

    /// How many records of each lane of a task a regular transaction can take.
    pub(crate) fn committable<'a>(
        &'a self,
        task: &'a Task,
    ) -> impl Iterator<Item = (&'a LaneState, usize)> {
        task.committable(move |lane, state| self.ready_before_suspects(task, lane, state))
    }

    pub(crate) const fn goes_next(&self) -> bool {
        self.goes_next
    }

    pub(crate) const fn advance(&mut self) {
        self.goes_next = true;
    }

    pub(crate) const fn yield_turn(&mut self) {
        self.goes_next = false;
    }

    /// Clears the suspects of a lane that are committed.
    pub(crate) fn on_committed(&mut self, partition: Partition, lane: Lane, state: &LaneState) {
        self.suspects.retain(|id| {
            id.partition != partition || id.lane != lane || !state.is_committed(id.offset)
        });
    }

    /// The culprit is among the remaining suspects.
    pub(crate) fn on_batch_committed(&mut self, tried: &BTreeSet<DeliveryId>) {
        self.span = match self.span.saturating_sub(tried.len()) {
            // It was not in the span. The other suspects may be at fault for another batch.
            0 => self.suspects.len(),
            span => span,
        };
    }

    /// The error names some records. The other tried ones are cleared.
    pub(crate) fn on_batch_refused(
        &mut self,
        tried: &BTreeSet<DeliveryId>,
        named: &BTreeSet<DeliveryId>,
    ) {
        if self.suspects.is_empty() || !tried.is_empty() {
            self.span = named.len();
        }
        self.suspects.retain(|id| !tried.contains(id));
        self.suspects.extend(named);
    }

    /// Clears all other suspects, except those that a task is blocked on.
    pub(crate) fn on_found(&mut self, culprits: &BTreeSet<DeliveryId>, tasks: &Tasks) {
        self.suspects.retain(|id| {
            tasks
                .get(id.partition)
                .is_some_and(|task| is_blocked(task, id))
        });
        self.suspects.extend(culprits);
        self.span = 1;
        // The records before the culprits go first.
        self.yield_turn();
    }

    /// A suspect that has left its window would be tried forever, in empty transactions.
    pub(crate) fn remove_record(&mut self, id: DeliveryId) {
        self.suspects.remove(&id);
    }

    pub(crate) fn remove_task(&mut self, partition: Partition) {
        self.suspects.retain(|id| id.partition != partition);
    }
}

/// Maps the writes of a transaction to the records that made them.
#[derive(Debug, Default)]
pub(crate) struct WriteIndex(Vec<(DeliveryId, usize)>);

impl WriteIndex {
    /// The writes after those of the previous record and before index `end` belong to `id`.
    pub(crate) fn add(&mut self, id: DeliveryId, end: usize) {
        self.0.push((id, end));
    }

    pub(crate) fn record_of(&self, write: usize) -> Option<DeliveryId> {
        let index = self.0.partition_point(|(_, end)| *end <= write);
        self.0.get(index).map(|(id, _)| *id)
    }
}

/// Whether a suspect can be written now: it is not blocked, and everything that must be committed
/// with it is settled.
fn can_try(tasks: &Tasks, id: &DeliveryId) -> bool {
    tasks.get(id.partition).is_none_or(|task| {
        !is_blocked(task, id)
            && (!task.order.can_reevaluate() || task.is_committable((id.lane, id.offset)))
    })
}

/// No transaction takes a record whose target is unwritable, or whose own topic is missing.
fn is_blocked(task: &Task, id: &DeliveryId) -> bool {
    task.backoff(id.lane.part()).is_some()
        || task
            .lane(id.lane)
            .is_some_and(|lane| lane.presence != LaneTopicState::Present)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::config::options::CommitOrder;
    use redrive_core::record::position::Epoch;

    fn id(offset: i64) -> DeliveryId {
        DeliveryId {
            partition: Partition(0),
            epoch: Epoch(1),
            lane: Lane::Source,
            offset: Offset(offset),
        }
    }

    #[test]
    fn one_culprit_among_sixteen_is_isolated_in_four_transactions() {
        for culprit in (0..16).map(id) {
            let mut bisection = Bisection::default();
            let tasks = Tasks::default();
            bisection.on_batch_refused(&BTreeSet::new(), &(0..16).map(id).collect());
            for _ in 0..4 {
                let batch = bisection.next_batch(&tasks);
                if batch.contains(&culprit) {
                    bisection.on_batch_refused(&batch, &batch);
                } else {
                    let next = batch.last().unwrap().offset.next();
                    let lane = LaneState::new(next, None, CommitOrder::Key);
                    bisection.on_committed(Partition(0), Lane::Source, &lane);
                    bisection.on_batch_committed(&batch);
                }
            }
            assert_eq!(bisection.next_batch(&tasks), BTreeSet::from([culprit]));
        }
    }

    #[test]
    fn a_write_belongs_to_the_record_that_made_it() {
        let mut index = WriteIndex::default();
        for (offset, end) in [(0, 2), (1, 2), (2, 3)] {
            index.add(id(offset), end);
        }
        let records = [0, 1, 2, 3].map(|write| index.record_of(write));
        assert_eq!(records, [Some(id(0)), Some(id(0)), Some(id(2)), None]);
    }
}
