//! Blocks the part of a task whose target topic is unwritable, and probes it with a backoff.
//!
//! Records and requests are blocked separately. So operators still get responses without the dead
//! letter topic, and records still flow without the audit topic.

use std::collections::BTreeSet;

use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::{Part, Report, Target};

use super::Purpose;
use crate::outbox::Outbox;
use crate::state::commit::backoff::{Backoffs, WriteBackoff};
use crate::task::Task;
use crate::tasks::Tasks;

/// Which records of a task a transaction may take. Offsets that could expire are always included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    Only(Part),
    Nothing,
}

impl Scope {
    pub(super) fn of(task: &Task, purpose: Purpose) -> Self {
        match (
            purpose,
            task.backoff(Part::Records),
            task.backoff(Part::Requests),
        ) {
            (Purpose::Probe(_, part, _), ..) => Self::Only(part),
            // A bisection takes only suspects, and none of a blocked part.
            (Purpose::Bisect, ..) | (Purpose::Regular, None, None) => Self::All,
            (Purpose::Regular, None, Some(_)) => Self::Only(Part::Records),
            (Purpose::Regular, Some(_), None) => Self::Only(Part::Requests),
            (Purpose::Regular, Some(_), Some(_)) => Self::Nothing,
        }
    }

    pub(super) fn includes(self, part: Part) -> bool {
        self == Self::All || self == Self::Only(part)
    }
}

/// The tasks that have an unwritable target.
#[derive(Debug, Default)]
pub(super) struct UnwritableTasks(BTreeSet<Partition>);

impl UnwritableTasks {
    pub(super) fn backoffs(
        &self,
        tasks: &Tasks,
    ) -> impl Iterator<Item = (Partition, Part, WriteBackoff)> {
        let blocked = self.0.iter().filter_map(|partition| tasks.get(*partition));
        blocked.flat_map(|task| {
            Part::ALL
                .into_iter()
                .filter_map(move |part| Some((task.partition, part, task.backoff(part)?)))
        })
    }

    pub(super) fn block(&mut self, task: &mut Task, part: Part, target: Target, now: Monotonic) {
        let current = task.backoff(part);
        task.commit.backoffs.block(part, target, current, now);
        self.0.insert(task.partition);
    }

    /// A transaction with this scope was committed. Returns the targets that were blocked until
    /// now.
    pub(super) fn unblock(
        &mut self,
        partition: Partition,
        backoffs: &mut Backoffs,
        scope: Scope,
        outbox: &mut Outbox,
    ) -> Vec<Target> {
        let mut targets = Vec::new();
        for part in Part::ALL {
            if scope.includes(part)
                && let Some(target) = backoffs.unblock(part)
            {
                targets.push(target);
                outbox.report(Report::Unblocked {
                    part,
                    partitions: vec![partition],
                    target,
                });
            }
        }
        if backoffs.is_empty() {
            self.remove(partition);
        }
        targets
    }

    pub(super) fn remove(&mut self, partition: Partition) {
        self.0.remove(&partition);
    }

    #[cfg(test)]
    pub(super) const fn partitions(&self) -> &BTreeSet<Partition> {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::config::options::CommitOrder;
    use redrive_core::record::position::Epoch;

    fn blocked_on(target: Target) -> (UnwritableTasks, Task) {
        let mut blocked = UnwritableTasks::default();
        let mut task = Task::new(Partition(0), Epoch(1), 1, CommitOrder::Key);
        blocked.block(&mut task, Part::Records, target, Monotonic::default());
        (blocked, task)
    }

    #[test]
    fn only_the_state_topic_blocks_requests_along_with_records() {
        assert!(
            blocked_on(Target::DeadLetter)
                .1
                .backoff(Part::Requests)
                .is_none()
        );
        assert!(
            blocked_on(Target::State)
                .1
                .backoff(Part::Requests)
                .is_some()
        );
    }

    #[test]
    fn a_commit_unblocks_only_the_part_that_it_included() {
        let (mut blocked, mut task) = blocked_on(Target::Output);
        let backoffs = &mut task.commit.backoffs;
        let mut unblock =
            |scope| blocked.unblock(task.partition, backoffs, scope, &mut Outbox::default());
        assert_eq!(unblock(Scope::Only(Part::Requests)), []);
        assert_eq!(unblock(Scope::Only(Part::Records)), [Target::Output]);
        assert!(blocked.partitions().is_empty());
    }
}
