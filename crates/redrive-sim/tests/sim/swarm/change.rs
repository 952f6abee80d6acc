//! Runs a plan in which the source grows, the order is turned off or on, commits tear or offsets are reset,
//! under load.
//!
//! The checker's models know one order setting, one task for each key and whole transactions, so they
//! cannot follow such a run. It is judged at the handler, across tasks, and by the outputs. A task may stop
//! reading its source only because that has grown.

mod grow;
mod order;
mod reset;
mod rows;
mod tears;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::state::guard::fingerprint;
use redrive_core::state::repartition::PlacementCheck;
use redrive_core::worker::event::Restored;
use redrive_core::worker::read::TaskRestore;
use redrive_engine::{Input, SourceWait};
use redrive_sim::swarm::change::{Change, Growth};

use self::grow::Command;
use self::reset::Resets;
use self::rows::Rows;
use self::tears::Tears;
use crate::cluster::TopicPartition;
use crate::coverage::Situation;
use crate::exemption::Exemption;
use crate::lineage::RecordOrigin;
use crate::model::Finding;
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::run::{Failure, Passed, advance, run_world, wrong};
use crate::slot::Slot;
use crate::world::{Faults, LagUnit, Step, WorkerStep, World};

/// How often a worker reads the partition count.
const WATCH_EVERY: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Changes {
    command: Command,
    pub(crate) rows: Rows,
    pub(crate) tears: Tears,
    resets: Resets,
    /// The result of the last check for the end of the run.
    has_ended: bool,
    /// Whether it has ended with a stopped key.
    needs_operator: bool,
    /// Whether each writer has had offsets as versions, which its offset metadata would say.
    offset_guards: BTreeMap<u64, bool>,
    /// The first wait or loss that the change does not explain.
    surprise: Option<String>,
}

pub(crate) fn run(plan: Plan, bug: Option<Bug>, lines: Option<usize>) -> Result<Passed, Failure> {
    run_world(&mut World::new(plan, bug, lines), |world| {
        world.schedule(Duration::ZERO, Step::CheckChange);
        if let Some(at) = world.growth().map(|growth| growth.at) {
            let delay = world.random.time(Duration::ZERO, WATCH_EVERY);
            world.schedule(at + delay, Step::SeeGrowth);
        }
        let patience = world.plan.faults_end + world.plan.settle_timeout() * 4;
        advance(world, patience, |world| world.changes.has_ended)?;
        if let Some(detail) = world.changes.surprise.take() {
            return Err(wrong(Finding {
                check: "plan",
                detail,
            }));
        }
        if world.changes.command.has_refused {
            world.reached.insert(Situation::Swarm("growth refused"));
            return Ok(());
        }
        world.check_tears().map_err(wrong)?;
        if world.resets_under_load() {
            world.check_skips().map_err(wrong)?;
        }
        let rows = world.changes.rows.check(world);
        if rows.is_err() && Exemption::TornAndMissed.covers(world.changes.tears.was_missed) {
            return Ok(());
        }
        rows.map_err(wrong)
    })
}

impl World {
    fn growth(&self) -> Option<&Growth> {
        match self.plan.change()? {
            Change::Growth(growth) => Some(growth),
            Change::Order { .. } | Change::Tears { .. } | Change::Reset => None,
        }
    }

    fn source_partitions(&self) -> NonZeroU32 {
        let before = self.growth().filter(|growth| self.now < growth.at);
        count(before.map_or(self.plan.partitions, |growth| growth.from))
    }

    /// Writes a record by the partition count that its producer knows.
    pub(crate) fn write_during_change(&mut self, place: TopicPartition, mut record: Record) {
        let mut known = self.plan.partitions;
        if let Some(growth) = self.growth().cloned() {
            let producer = if growth.shares_keys {
                self.random.next()
            } else {
                fingerprint(record.key.as_deref())
            };
            if self.now < growth.switches[producer as usize % growth.switches.len()] {
                known = growth.from;
            }
        }
        let partitioner = self.plan.partitioner().expect("keys are placed");
        // Such a key has no partition, and so no order.
        record
            .key
            .take_if(|key| partitioner.place(key, count(known)).is_none());
        let placed = record.key.as_deref();
        let placed = placed.and_then(|key| partitioner.place(key, count(known)));
        let partition = placed.map_or(place.partition % known, |placed| placed.0);
        if self
            .plan
            .partition_of(record.key.as_deref())
            .is_some_and(|placed| placed != partition)
        {
            self.changes.command.stranded_at = self.now;
        }
        let timestamp = Slot::new(0).wall(self.now);
        record.timestamp = timestamp;
        let place = TopicPartition::lane(Lane::Source, partition);
        let offset = self.cluster.append_plain(place, record);
        let root = RecordOrigin { place, offset };
        self.checker.root_written(root, &self.plan, self.now);
        let mut machines = self.slots.iter().flat_map(|slot| &slot.machine);
        let is_ordered = self.has_order_for_good()
            && machines.all(|machine| machine.policy().order.keeps_state());
        self.changes.rows.on_written(root, is_ordered);
        let has_versions = !self.plan.policy.order.versions().is_empty();
        if self.growth().is_some_and(|growth| growth.shares_keys) && !has_versions {
            self.changes.rows.on_shared_key(root, timestamp);
        }
    }

    /// Whether a task is closed, or is new and lacks its keys.
    pub(crate) fn awaits_keys(&self, partition: i32) -> bool {
        self.growth().is_some_and(|growth| {
            let state = self.state_snapshot();
            let task = Partition(partition);
            state.stages.contains_key(&task)
                || partition >= growth.from && !state.placed.contains(&task)
        })
    }

    /// Adds what the restorer finds out about a change.
    pub(crate) fn restore_change(&mut self, slot: usize, partition: i32, found: &mut Restored) {
        self.restore_order(slot, partition, found);
        if self.resets_under_load() {
            self.check_restore_after_reset(partition, found);
        }
        if let Some(growth) = self.growth()
            && self.bug != Some(Bug::MovedKeysRead)
        {
            let placed = self.state_snapshot().placement_of(Partition(partition));
            let source = self.source_partitions();
            found.placement = Some(PlacementCheck::new(growth.from as u32, source, placed));
        }
    }

    pub(crate) fn count_partitions(&mut self, slot: usize, asked_by: Option<TaskRestore>) {
        let count = self.source_partitions();
        let input = Box::new(Input::SourcePartitions { count, asked_by });
        let wait = self.latency();
        self.worker_after(slot, wait, WorkerStep::Deliver(input));
    }

    pub(crate) fn see_growth(&mut self) {
        (0..self.slots.len()).for_each(|slot| self.count_partitions(slot, None));
    }

    pub(crate) fn source_waits(&mut self, task: Partition, wait: Option<SourceWait>) {
        if wait.is_some() && self.growth().is_none_or(|growth| self.now < growth.at) {
            let detail = format!("task {task} reports {wait:?}, but the source has not grown");
            self.changes.surprise.get_or_insert(detail);
        }
        self.reached.extend(wait.map(|wait| {
            Situation::Swarm(match wait {
                SourceWait::Grown => "stopped at a moved key",
                SourceWait::Misplaced(_) => "stopped by a late producer",
            })
        }));
    }

    /// Takes the next step of `topics grow`, and looks whether anything is left to do.
    pub(crate) fn check_change(&mut self) {
        let is_running = self
            .growth()
            .is_none_or(|growth| self.now >= growth.command_at);
        let has_grown = is_running && (self.growth().is_none() || self.continue_growth());
        let is_at_rest = || {
            self.faults == Faults::Over
                && self.lag(LagUnit::Records) == 0
                && !self.cluster.transactions.any_open()
                && self.changes.tears.unresolved.is_empty()
                && self.state_snapshot().task_with_deferrals().is_none()
                && !self.has_releasable_records()
        };
        let has_ended = has_grown && is_at_rest();
        // Only an operator releases a stopped key, whose records can be deferred or pause their partition.
        let is_late = self.now > self.plan.faults_end + Duration::from_secs(3_600);
        let needs_operator = self.faults == Faults::Over
            && self.plan.policy.order.is_strict()
            && (is_late || self.state_snapshot().task_with_deferrals().is_some())
            && (0..self.plan.partitions).any(|task| !self.keys_of(task).stops.is_empty());
        self.changes.needs_operator = needs_operator;
        self.changes.has_ended = !self.is_reset_pending()
            && (self.changes.command.has_refused || needs_operator || has_ended);
        // Each check reads all logs, and a long schedule can take days.
        let pause = self.now.saturating_sub(self.plan.faults_end) / 20;
        self.after(pause.max(Duration::from_secs(1)), Step::CheckChange);
    }
}

fn count(partitions: i32) -> NonZeroU32 {
    NonZeroU32::new(partitions as u32).unwrap()
}
