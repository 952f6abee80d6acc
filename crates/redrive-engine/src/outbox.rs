//! Collects what components leave for later: outputs for the runtime, timers, and dirty tasks.

use std::collections::{BTreeSet, VecDeque};

use redrive_core::record::envelope::DeliveryId;
use redrive_core::worker::event::{Report, StopReason};

use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::invariant::{Breach, Invariant};

use crate::delivery::TaskId;
use crate::output::Output;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    outputs: VecDeque<Output>,
    timers: BTreeSet<(Monotonic, Timer)>,
    /// Tasks that have changed and may be able to make progress.
    /// In descending order. It changes several times for each record, and is mostly short.
    dirty: Vec<Partition>,
    stopped: bool,
}

/// Timers that are due at the same instant fire in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The wait of the first buffered record of a lane may have ended.
    LaneDue(TaskId, Lane),
    /// The backoff of an in-place retry has ended.
    Execution(DeliveryId),
    /// A deadline of a revocation has passed.
    Revoke(TaskId),
    /// The offsets of idle lanes are committed again, so that they do not expire.
    Recommit(TaskId),
    /// The lane positions in the state topic may be out of date.
    Checkpoint(TaskId),
    /// A version gap may have timed out.
    Gap(TaskId),
    /// The gap clock is saved.
    SaveClock(TaskId),
    OrphanCheck(TaskId),
    ExpiryScan(TaskId),
    /// The slots of jobs may have expired.
    JobSlots(TaskId),
}

impl Timer {
    pub(crate) const fn task(&self) -> TaskId {
        match *self {
            Self::Execution(DeliveryId {
                partition, epoch, ..
            }) => TaskId { partition, epoch },
            Self::LaneDue(task, _)
            | Self::Revoke(task)
            | Self::Recommit(task)
            | Self::Checkpoint(task)
            | Self::Gap(task)
            | Self::SaveClock(task)
            | Self::OrphanCheck(task)
            | Self::JobSlots(task)
            | Self::ExpiryScan(task) => task,
        }
    }
}

impl Outbox {
    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn report(&mut self, report: Report) {
        self.push(Output::Report(report));
    }

    /// Reports a violated invariant.
    pub(crate) fn breach(&mut self, id: Invariant, detail: String) {
        self.report(Report::InvariantViolated(Breach { id, detail }));
    }

    /// Stops the worker. It ignores all later inputs.
    pub(crate) fn stop(&mut self, reason: StopReason) {
        self.stopped = true;
        self.push(Output::Stop(reason));
    }

    pub(crate) const fn is_stopped(&self) -> bool {
        self.stopped
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn set_timer(&mut self, at: Monotonic, timer: Timer) {
        self.timers.insert((at, timer));
    }

    pub(crate) fn next_timer_at(&self) -> Option<Monotonic> {
        self.timers.first().map(|(at, _)| *at)
    }

    pub(crate) fn pop_due_timer(&mut self, now: Monotonic) -> Option<Timer> {
        if self.next_timer_at()? > now {
            return None;
        }
        self.timers.pop_first().map(|(_, timer)| timer)
    }

    pub(crate) fn mark_dirty(&mut self, partition: Partition) {
        if let Err(index) = self.dirty.binary_search_by(|other| partition.cmp(other)) {
            self.dirty.insert(index, partition);
        }
    }

    pub(crate) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    pub(crate) fn pop_dirty(&mut self) -> Option<Partition> {
        self.dirty.pop()
    }

    /// Cancels the timers of a task. Its queued outputs stay.
    pub(crate) fn remove_task(&mut self, task: TaskId) {
        self.dirty.retain(|dirty| *dirty != task.partition);
        self.timers.retain(|(_, timer)| timer.task() != task);
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::record::position::Epoch;

    use super::*;

    fn task(partition: i32, epoch: u64) -> TaskId {
        TaskId {
            partition: Partition(partition),
            epoch: Epoch(epoch),
        }
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(std::time::Duration::from_secs(seconds))
    }

    #[test]
    fn timers_fire_in_order_and_never_early() {
        let mut outbox = Outbox::default();
        let [first, second] = [1, 0].map(|partition| Timer::Gap(task(partition, 1)));
        outbox.set_timer(at(2), second);
        outbox.set_timer(at(1), first);
        assert_eq!(outbox.pop_due_timer(at(0)), None);
        assert_eq!(outbox.pop_due_timer(at(2)), Some(first));
        assert_eq!(outbox.pop_due_timer(at(2)), Some(second));
        assert_eq!(outbox.next_timer_at(), None);
    }

    #[test]
    fn removing_a_task_cancels_only_its_own_timers() {
        let mut outbox = Outbox::default();
        outbox.set_timer(at(1), Timer::Gap(task(0, 1)));
        outbox.set_timer(at(2), Timer::Gap(task(1, 2)));
        outbox.mark_dirty(Partition(0));
        outbox.remove_task(task(0, 1));
        assert_eq!(outbox.next_timer_at(), Some(at(2)));
        assert!(!outbox.has_dirty());
    }
}
