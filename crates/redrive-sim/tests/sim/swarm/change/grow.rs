//! Runs a plan in which the source grows under load, and perhaps fails over while its keys move.
//!
//! The run ends once every key is in its final task, no key is stopped and no record is left.

mod checks;
mod leader;
mod logs;
mod operator;

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_core::record::Record;
use redrive_core::record::position::Partition;
use redrive_core::state::Keys;
use redrive_core::state::guard::fingerprint;
use redrive_core::state::repartition::{PlacementCheck, StateSnapshot};
use redrive_core::worker::event::{Delivery, Restored};
use redrive_core::worker::read::TaskRestore;
use redrive_engine::{Input, SourceWait};
use redrive_sim::swarm::growth::Operator;
use redrive_sim::swarm::interruption::Interruption;

use self::leader::Leader;
use self::logs::ClusterLogs;
use super::count;
use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::lineage::RecordOrigin;
use crate::model::found;
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::run::{End, Failure, Passed, advance, run_world, wrong};
use crate::source::{failed, temper};
use crate::swarm::interruption::continue_on_mirror;
use crate::world::{Faults, Step, WorkerStep, World};

/// How often a worker reads the partition count.
const WATCH_EVERY: Duration = Duration::from_secs(3);
/// The time after the last source record by which the healthy keys have finished, if nothing is injected.
const HEALTHY_WITHIN: Duration = Duration::from_secs(180);
/// The time after the last source record at which the far retries are due.
const FAR_RETRY: Duration = Duration::from_secs(240);

#[derive(Default)]
pub(super) struct Growing {
    leader: Leader,
    /// The dead letters that have been replayed, by partition and offset.
    replayed: BTreeSet<(i32, i64)>,
    has_checked_healthy_keys: bool,
    is_on_mirror: bool,
}

pub(super) fn run(plan: Plan, bug: Option<Bug>, lines: Option<usize>) -> Result<Passed, Failure> {
    let growth = plan.growth().expect("a growth").clone();
    let mut old = World::new(plan, bug, lines);
    old.schedule(Duration::ZERO, Step::CheckChange);
    let delay = old.random.time(Duration::ZERO, WATCH_EVERY);
    old.schedule(growth.at + delay, Step::SeeGrowth);
    let Some(lost_after) = growth.failover else {
        return run_world(&mut old, finish);
    };
    let first = run_world(&mut old, |old| {
        advance(old, patience(old), |old| {
            old.changes.growing.leader.rounds > 0
        })?;
        let lost_at = old.now + lost_after;
        advance(old, Duration::MAX, |old| old.now >= lost_at)
    })?;
    let failover = Interruption::failover(old.plan.clone(), old.now);
    let mut new = World::new(failover.next_plan(old.now), bug, lines);
    new.counters = old.counters.clone();
    new.changes.growing.is_on_mirror = true;
    let passed = run_world(&mut new, |new| {
        new.reached.extend(first.reached);
        new.reached
            .insert(Situation::Swarm("failover during a growth"));
        let mirrored = continue_on_mirror(&old, new);
        let finished = ClusterLogs::of(new).finished();
        let rows = old.changes.rows.on_mirror(&old, &mirrored, finished);
        new.changes.rows = rows.map_err(wrong)?;
        new.schedule(Duration::ZERO, Step::CheckChange);
        finish(new)
    });
    passed.map_err(|failure| failure.named("on the mirror"))
}

fn finish(world: &mut World) -> Result<(), End> {
    advance(world, patience(world), |world| world.changes.has_ended)?;
    let rows = &world.changes.rows;
    rows.check(world)
        .and_then(|()| rows.check_order(world))
        .and_then(|()| world.check_fates_of_growth())
        .map_err(wrong)
}

fn patience(world: &World) -> Duration {
    world.plan.faults_end + world.plan.settle_timeout() * 4
}

impl World {
    /// Takes the next steps of the leader and of the operator, and looks whether anything is left to do.
    pub(super) fn continue_growth(&mut self) {
        let has_grown = self.lead();
        if self.awaits_healthy_keys() && self.now >= self.plan.faults_end + HEALTHY_WITHIN {
            self.changes.growing.has_checked_healthy_keys = true;
            let checked = self.check_healthy_keys_continue();
            self.judge(checked);
        }
        self.attend_to_dead_letters();
        let has_stops =
            || (0..self.plan.partitions).any(|task| !self.keys_of(task).stops.is_empty());
        self.changes.has_ended = has_grown
            && self.faults == Faults::Over
            && !self.awaits_healthy_keys()
            && self.has_nothing_left()
            && !has_stops();
        let last_change = self
            .changes
            .growing
            .leader
            .active_at
            .max(self.plan.faults_end);
        self.schedule_next_check(last_change);
    }

    fn awaits_healthy_keys(&self) -> bool {
        let operator = self.plan.growth().map(|growth| growth.operator);
        operator == Some(Operator::Absent) && !self.changes.growing.has_checked_healthy_keys
    }

    /// The partition count that the producer of a record knows.
    pub(super) fn count_known_for(&mut self, record: &Record) -> i32 {
        let Some(growth) = self.plan.growth() else {
            return self.plan.partitions;
        };
        let producer = if growth.shares_keys {
            self.random.next()
        } else {
            fingerprint(record.key.as_deref())
        };
        if self.now < growth.switches[producer as usize % growth.switches.len()] {
            growth.from
        } else {
            self.plan.partitions
        }
    }

    /// Fails some calls just before the growth, with a retry that no healthy key may wait for.
    pub(crate) fn far_retry(&mut self, delivery: &Delivery) -> Option<Outcome> {
        let left = self.plan.growth()?.at.checked_sub(self.now)?;
        let root = RecordOrigin::of(&delivery.envelope);
        let fails = self.awaits_healthy_keys()
            && left < Duration::from_secs(10)
            && temper(self.plan.seed, root, 10).is_multiple_of(4);
        fails.then(|| {
            self.reached.insert(Situation::Swarm("far retry"));
            let wait = self.plan.faults_end + FAR_RETRY - self.now;
            failed(Cause::status(500), Some(wait))
        })
    }

    /// Whether a task is closed, or is new and lacks its keys.
    pub(crate) fn awaits_keys(&self, partition: i32) -> bool {
        self.plan.growth().is_some() && !self.may_run(&self.state_snapshot(), Partition(partition))
    }

    fn may_run(&self, state: &StateSnapshot, task: Partition) -> bool {
        let is_old = self
            .plan
            .growth()
            .is_some_and(|growth| task.0 < growth.from);
        !state.stages.contains_key(&task) && (is_old || state.placed.contains(&task))
    }

    /// Follows the restorer of `redrive-kafka`.
    pub(super) fn restore_placement(&self, partition: i32, restored: &mut Restored) {
        let Some(growth) = self.plan.growth() else {
            return;
        };
        if self.bug == Some(Bug::MovedKeysRead) {
            return;
        }
        let placed = self.state_snapshot().placement_of(Partition(partition));
        let check = PlacementCheck::new(growth.from as u32, self.source_partitions(), placed);
        // The simulated topics have no ids.
        let growing = &self.changes.growing;
        let is_of_other_source = growing.is_on_mirror && growing.leader.rounds == 0;
        restored.placement = Some(if placed.is_some() && is_of_other_source {
            check.unplaced()
        } else {
            check
        });
    }

    fn source_partitions(&self) -> NonZeroU32 {
        let before = self.plan.growth().filter(|growth| self.now < growth.at);
        count(before.map_or(self.plan.partitions, |growth| growth.from))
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
        let Some(wait) = wait else { return };
        if self.plan.growth().is_none_or(|growth| self.now < growth.at) {
            let detail = format!("task {task} reports {wait:?}, but the source has not grown");
            self.judge(found("plan", detail));
        }
        self.reached.insert(Situation::Swarm(match wait {
            SourceWait::Grown => "stopped at a moved key",
            SourceWait::Misplaced(_) => "stopped by a late producer",
        }));
    }

    /// Whether a held record is left that no dead letter stops.
    pub(super) fn has_releasable_records(&self) -> bool {
        (0..self.plan.partitions).any(|partition| {
            let keys = self.keys_of(partition);
            let mut held = keys.held.keys();
            held.any(|(key, _)| !keys.stops.contains_key(&key))
        })
    }

    pub(super) fn keys_of(&self, partition: i32) -> Keys {
        self.keys_under(&self.plan.policy.order, partition)
    }

    pub(super) fn committed_records(&self, topic: Topic, partition: i32) -> Vec<Record> {
        let place = TopicPartition { topic, partition };
        self.cluster
            .read(place, 0, usize::MAX, Isolation::Committed)
    }
}
