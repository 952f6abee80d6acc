//! An outage of all workers during which the group's offsets expire or are reset.
//!
//! A task loses its offsets only if its checkpoints cover every committed record, which the next
//! owner cannot know unless they are exact. Swarm seeds also repeat source records that have ended.

use std::time::Duration;

use redrive_core::operator::control::Command;
use redrive_core::record::position::{Lane, OffsetRange, Partition};

use super::cluster::TopicPartition;
use super::control_requests::asked;
use super::coverage::Situation;
use super::lineage::RecordOrigin;
use super::swarm::actions::{Action, TRIES};
use super::world::{Step, World};

pub(crate) use redrive_sim::plan::Shutdown;

/// What happens to the group's offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OffsetChange {
    Expiry,
    /// Another client commits source offsets that are lower by at most this much.
    Rewind(i64),
}

impl World {
    pub(crate) fn begin_outage(&mut self, shutdown: Shutdown, change: OffsetChange) {
        if std::mem::replace(&mut self.in_outage, true) {
            return;
        }
        for slot in 0..self.slots.len() {
            match shutdown {
                Shutdown::Graceful => self.drain(slot, Duration::ZERO),
                Shutdown::Killed => self.end_process(slot),
            }
        }
        self.after(Duration::ZERO, Step::EndOutage(change));
    }

    /// Expires the offsets and starts the workers, once all workers and transactions have ended.
    pub(crate) fn end_outage(&mut self, change: OffsetChange) {
        let is_running = self.slots.iter().any(|slot| slot.machine.is_some());
        if is_running || self.cluster.transactions.any_open() {
            return self.after(Duration::from_millis(200), Step::EndOutage(change));
        }
        self.checker.acted_at = self.now;
        for partition in 0..self.plan.partitions {
            let repeated = match change {
                OffsetChange::Expiry => self.expire_offsets(partition),
                OffsetChange::Rewind(by) => self.rewind(partition, by),
            };
            if let Some(first) = repeated.into_iter().flatten().min() {
                self.reached.insert(Situation::Swarm("rewound"));
                self.dependency.forget_from(first);
            }
        }
        self.in_outage = false;
        if self.plan.swarm.is_some() {
            // The new offsets have no metadata until a worker commits.
            self.actions_left += 1;
            self.after(
                Duration::from_secs(3),
                Step::Act(Action::CheckReports(TRIES)),
            );
        }
        for slot in 0..self.slots.len() {
            self.after(Duration::ZERO, Step::Start(slot));
        }
    }

    fn expire_offsets(&mut self, partition: i32) -> Option<Vec<RecordOrigin>> {
        let repeated = self.checker.expire_offsets(&self.cluster, partition)?;
        self.log_line(format_args!("the offsets of task {partition} expire"));
        self.cluster.expire_offsets(partition);
        Some(repeated)
    }

    fn rewind(&mut self, partition: i32, by: i64) -> Option<Vec<RecordOrigin>> {
        let (to, repeated) = self.checker.rewind(&self.cluster, partition, by)?;
        self.log_line(format_args!("task {partition} is reset to {to}"));
        self.cluster.commit_as_another_client(partition, to);
        Some(repeated)
    }

    /// An operator accepts the repeats that a task has reported.
    pub(crate) fn accept_repeats(&mut self, partition: Partition, ranges: &[OffsetRange]) {
        let id = format!("accept-{:x}", self.random.next());
        let request = asked(&id, Command::AcceptRepeats(ranges.to_vec()), self.now);
        let place = TopicPartition::lane(Lane::Control, partition.0);
        let wait = self.random.millis(0, 2_000);
        self.after(wait, Step::Request(place, Box::new(request)));
    }
}
