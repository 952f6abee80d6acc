//! An outage of all workers during which the group's offsets expire.
//!
//! The checker allows no repeats. So a task loses its offsets only if its checkpoints cover every
//! committed record, which the next owner cannot know unless they are exact.
//! The property tests in `order` cover real repeats.

use std::time::Duration;

use redrive_core::operator::control::Command;
use redrive_core::record::position::{Lane, OffsetRange, Partition};

use super::cluster::TopicPartition;
use super::control_requests::asked;
use super::world::{Step, World};

/// How the workers stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    Graceful,
    Killed,
}

impl World {
    pub(crate) fn begin_outage(&mut self, shutdown: Shutdown) {
        if std::mem::replace(&mut self.in_outage, true) {
            return;
        }
        for slot in 0..self.slots.len() {
            match shutdown {
                Shutdown::Graceful => self.drain(slot, Duration::ZERO),
                Shutdown::Killed => self.end_process(slot),
            }
        }
        self.after(Duration::ZERO, Step::EndOutage);
    }

    /// Expires the offsets and starts the workers, once all workers and transactions have ended.
    pub(crate) fn end_outage(&mut self) {
        let is_running = self.slots.iter().any(|slot| slot.machine.is_some());
        if is_running || self.cluster.transactions.any_open() {
            return self.after(Duration::from_millis(200), Step::EndOutage);
        }
        for partition in 0..self.plan.partitions {
            if self.checker.expire_offsets(&self.cluster, partition) {
                self.log_line(format_args!("the offsets of task {partition} expire"));
                self.cluster.expire_offsets(partition);
            }
        }
        self.in_outage = false;
        for slot in 0..self.slots.len() {
            self.after(Duration::ZERO, Step::Start(slot));
        }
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
