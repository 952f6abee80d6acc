//! Operator requests to the simulated tasks, and other writers of the control lane.

use std::time::Duration;

use redrive_core::operator::control;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::worker::event::Target;
use redrive_sim::control_requests::request;

use super::cluster::TopicPartition;
use super::coverage::Situation;
use super::slot::Slot;
use super::source;
use super::swarm::completeness;
use super::world::{Step, World};

pub(crate) use redrive_sim::control_requests::{asked, asked_by};

/// Long enough for every task to run into an unwritable topic and block.
const UNTIL_BLOCKED: Duration = Duration::from_secs(60);
/// Longer than any run.
const FOREVER: Duration = Duration::from_secs(1 << 30);

impl World {
    /// Blocks every task: only responses and audit records stay writable, and each task gets a
    /// record that it cannot finish. A request to each task follows after a while.
    pub(crate) fn block_all_tasks(&mut self) {
        self.log_line(format_args!("siege"));
        let until = self.now + FOREVER;
        let tiers = (0..self.plan.policy.schedule.delays.len())
            .map(|tier| Target::Tier(TierIndex::at(tier)));
        for target in tiers.chain([Target::Output, Target::DeadLetter]) {
            self.unwritable.insert(target, until);
        }
        for partition in 0..self.plan.partitions {
            let timestamp = Slot::new(0).wall(self.now);
            let record = source::record(&self.plan, &mut self.random, timestamp);
            let placed = self.plan.partition_of(record.key.as_deref());
            let place = TopicPartition::lane(Lane::Source, placed.unwrap_or(partition));
            self.after(Duration::ZERO, Step::SourceRecord(place, Box::new(record)));
            let asked = request(&mut self.random, 1_000 + partition as u64, timestamp);
            let place = TopicPartition::lane(Lane::Control, partition);
            self.after(UNTIL_BLOCKED, Step::Request(place, Box::new(asked)));
        }
        self.blocked_since = Some(self.now + UNTIL_BLOCKED);
    }

    /// Whether every task has responded although it is blocked.
    pub(crate) fn is_answered(&self) -> bool {
        self.blocked_since.is_some_and(|asked| asked < self.now) && self.checker.has_answered()
    }

    /// Makes all topics writable again.
    pub(crate) fn unblock_all_tasks(&mut self) {
        self.log_line(format_args!("all topics are writable again"));
        self.unwritable.clear();
    }

    pub(crate) fn write_request(&mut self, place: TopicPartition, record: Record) {
        let key = record.key.clone();
        let command = control::read(&record).1;
        let offset = self.cluster.append_plain(place, record);
        if let Ok(command) = command {
            self.reached
                .insert(Situation::Command(completeness::name_of(&command)));
            self.checker
                .command_written(place.partition, offset, command);
        }
        self.checker.request_written(place, offset, key);
        self.counts.records += 1;
    }
}
