//! Tracks what waits for the next transaction: settled records, and tasks that have asked for a
//! commit.

use std::collections::BTreeSet;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;

use self::bisect::Bisection;
use crate::delivery::Settled;
use crate::lane::ReadAhead;
use crate::task::Task;
use crate::tasks::Tasks;
use crate::write;
use crate::write::MAX_RECORDS;

pub(crate) mod bisect;

/// A transaction of this size is large enough: its fixed cost no longer matters.
const ENOUGH_BYTES: usize = 8 << 20;

/// The default commit interval under a backlog. The outputs are late then anyway.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(250);

/// A record that has waited this long for its transaction shows that commits are stuck, not just slow.
const STUCK_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct CommitQueue {
    /// Settled records that the next transaction can take. Those of blocked tasks are left out.
    ready: usize,
    /// When the oldest of them was settled.
    oldest: Option<Monotonic>,
    /// `ready` and `oldest` are out of date. They are recounted once for everything that an event
    /// settles.
    needs_recount: bool,
    /// Tasks that must commit even if no offset has moved.
    required: BTreeSet<Partition>,
    /// Tasks that may have something to commit, and are left out if they do not.
    commit_if_changed: BTreeSet<Partition>,
    /// About how many bytes were settled since the last transaction began.
    settled_bytes: usize,
    /// Counts settled records, so that their writes keep that order.
    last_settle_seq: u64,
    pub(crate) consecutive_aborts: u32,
    pub(crate) bisection: Bisection,
}

/// What the handler calls of a worker would gain from an early commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// No record will finish soon, so a transaction has nothing to wait for.
    Idle,
    Busy,
    /// Records wait for the concurrency limit, so no commit can lead to more calls.
    Backlog,
}

/// How a transaction has ended for one of its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitOutcome {
    Committed,
    Aborted,
}

impl CommitQueue {
    /// Includes a task in the next transaction, even if no offset has moved.
    pub(crate) fn require(&mut self, partition: Partition) {
        self.required.insert(partition);
    }

    /// Includes a task in the next transaction if it has anything to commit by then.
    pub(crate) fn request_if_changed(&mut self, partition: Partition) {
        self.commit_if_changed.insert(partition);
    }

    pub(crate) fn cancel_requests(&mut self, partition: Partition) {
        self.required.remove(&partition);
        self.commit_if_changed.remove(&partition);
    }

    pub(crate) fn remove_task(&mut self, partition: Partition) {
        self.cancel_requests(partition);
        self.bisection.remove_task(partition);
    }

    /// A record has left its window without a commit.
    pub(crate) fn remove_record(&mut self, id: DeliveryId) {
        self.bisection.remove_record(id);
    }

    /// Gives a newly settled record its rank in the order of writes.
    pub(crate) fn register(&mut self, settled: &mut Settled) {
        self.last_settle_seq = self.last_settle_seq.saturating_add(1);
        settled.settle_seq = self.last_settle_seq;
        settled.write_bytes = write::estimated_bytes(settled);
        // The record stays in memory until the commit, however little it writes.
        let bytes = settled.write_bytes.max(settled.envelope.weight());
        self.settled_bytes = self.settled_bytes.saturating_add(bytes);
    }

    /// In a writable lane of `task`, `count` records have become ready.
    pub(crate) fn add_ready(&mut self, task: &Task, count: usize, now: Monotonic) {
        if self.bisection.is_empty() && !task.may_await_dependencies() {
            self.ready = self.ready.saturating_add(count);
            self.oldest.get_or_insert(now);
        } else {
            // They may be behind a bisected record, where only the bisection takes them, or depend
            // on an unsettled record.
            self.invalidate();
        }
    }

    /// Marks the count of ready records as out of date.
    pub(crate) const fn invalidate(&mut self) {
        self.needs_recount = true;
    }

    pub(crate) fn recount(&mut self, tasks: &Tasks) {
        self.needs_recount = false;
        self.ready = tasks.iter().map(|task| self.ready_in(task)).sum();
        let lanes = tasks
            .iter()
            .filter(|task| task.has_ready())
            .flat_map(|task| self.bisection.committable(task));
        let first = lanes
            .filter(|(_, count)| *count > 0)
            .filter_map(|(state, _)| state.window.ready_records().next());
        self.oldest = first.map(|settled| settled.at).min();
    }

    /// Whether enough records are ready to fill a transaction.
    pub(crate) const fn is_saturated(&self, policy: &Policy) -> bool {
        let batch = policy.flow.batch;
        self.ready >= if batch > 0 { batch } else { MAX_RECORDS }
    }

    /// Lets the next transaction grow beyond the windows, as long as transactions succeed and none
    /// is stuck.
    pub(crate) fn read_ahead(&self, policy: &Policy, now: Monotonic) -> ReadAhead {
        let is_small = self.ready < policy.flow.batch && self.settled_bytes < ENOUGH_BYTES;
        let is_healthy = self.consecutive_aborts == 0
            && self.bisection.is_empty()
            && self.oldest.is_none_or(|at| now.since(at) < STUCK_AFTER);
        // With `verify`, read-ahead is denied, because a lane may have only two windows of
        // uncommitted records: one is handled while the other is committed.
        if is_small && is_healthy && !policy.verifies() {
            ReadAhead::Allowed
        } else {
            ReadAhead::Denied
        }
    }

    #[cfg(test)]
    pub(crate) fn is_bisecting(&self) -> bool {
        !self.bisection.is_empty()
    }

    pub(crate) fn refresh(&mut self, tasks: &Tasks) {
        if self.needs_recount {
            self.recount(tasks);
        }
    }

    pub(crate) const fn has_ready(&self) -> bool {
        self.ready > 0
    }

    /// How many records of a task a regular transaction can take.
    pub(crate) fn ready_in(&self, task: &Task) -> usize {
        if !task.has_ready() {
            return 0;
        }
        self.bisection
            .committable(task)
            .map(|(_, count)| count)
            .sum()
    }

    /// When the oldest ready record has waited for the commit interval.
    pub(crate) fn commit_deadline(&self, policy: &Policy, workload: Workload) -> Option<Monotonic> {
        // The records of a quiet tenant or topic pass a backlog.
        let may_wait = policy.adaptive_commit_interval && !policy.has_turns();
        Some(self.oldest?.plus(match workload {
            Workload::Backlog if may_wait => BACKLOG_INTERVAL,
            Workload::Idle | Workload::Busy | Workload::Backlog => policy.flow.commit_interval,
        }))
    }

    /// Whether a task has asked for a transaction that cannot wait for the ready records' one.
    pub(crate) fn has_urgent_requests(&self, workload: Workload) -> bool {
        let shares_next = workload == Workload::Backlog && self.has_ready();
        !self.required.is_empty() || !self.commit_if_changed.is_empty() && !shares_next
    }

    pub(crate) fn is_requested(&self, partition: Partition) -> bool {
        self.required.contains(&partition) || self.commit_if_changed.contains(&partition)
    }

    /// Undoes [`Self::request_if_changed`]. Returns whether the task had such a request and is not
    /// required.
    pub(crate) fn take_optional_request(&mut self, partition: Partition) -> bool {
        self.commit_if_changed.remove(&partition) && !self.required.contains(&partition)
    }

    /// A transaction has begun with these tasks.
    pub(crate) fn on_begun(&mut self, included: impl Iterator<Item = Partition>, tasks: &Tasks) {
        for partition in included {
            self.required.remove(&partition);
        }
        self.settled_bytes = 0;
        self.recount(tasks);
    }

    /// No task had anything to commit.
    pub(crate) fn on_nothing_to_commit(&mut self, tasks: &Tasks) {
        self.required.clear();
        // Records were counted whose dependency is evaluated again, or is in a blocked lane.
        if self.has_ready() {
            self.recount(tasks);
        }
        // The remaining records may be behind a bisected record.
        self.bisection.advance();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::config::options::CommitOrder;
    use redrive_core::record::position::Epoch;

    #[test]
    fn a_required_task_is_not_optional_even_if_it_is_hinted() {
        let mut queue = CommitQueue::default();
        queue.request_if_changed(Partition(0));
        queue.request_if_changed(Partition(1));
        queue.require(Partition(1));
        assert!(
            queue.take_optional_request(Partition(0)) && !queue.take_optional_request(Partition(1))
        );
        assert!(!queue.is_requested(Partition(0)) && queue.is_requested(Partition(1)));
    }

    #[test]
    fn an_abort_or_a_stuck_commit_denies_read_ahead() {
        let mut policy = redrive_core::config::policy::fixture::policy(&[]);
        policy.flow.batch = 100;
        let mut queue = CommitQueue::default();
        let start = Monotonic::default();
        queue.add_ready(
            &Task::new(Partition(0), Epoch(1), 1, CommitOrder::Key),
            1,
            start,
        );
        assert_eq!(queue.read_ahead(&policy, start), ReadAhead::Allowed);
        let overdue = start.plus(policy.flow.commit_interval);
        assert_eq!(queue.read_ahead(&policy, overdue), ReadAhead::Allowed);
        let stuck = start.plus(STUCK_AFTER);
        assert_eq!(queue.read_ahead(&policy, stuck), ReadAhead::Denied);
        queue.consecutive_aborts = 1;
        assert_eq!(queue.read_ahead(&policy, start), ReadAhead::Denied);
    }
}
