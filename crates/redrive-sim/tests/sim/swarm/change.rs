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
mod state;
mod tears;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use redrive_core::record::Record;
use redrive_core::record::position::Lane;
use redrive_core::worker::event::Restored;

use self::grow::Growing;
use self::reset::Resets;
use self::rows::Rows;
use self::state::StateReader;
use self::tears::Tears;
use crate::cluster::TopicPartition;
use crate::exemption::Exemption;
use crate::lineage::RecordOrigin;
use crate::model::Finding;
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::run::{Failure, Passed, advance, run_world, wrong};
use crate::slot::Slot;
use crate::world::{Faults, LagUnit, Step, World};

#[derive(Default)]
pub(crate) struct Changes {
    growing: Growing,
    pub(crate) rows: Rows,
    pub(crate) tears: Tears,
    resets: Resets,
    state: RefCell<StateReader>,
    /// The result of the last check for the end of the run.
    has_ended: bool,
    /// Whether it has ended with a stopped key.
    needs_operator: bool,
    /// Whether each writer has had offsets as versions, which its offset metadata would say.
    offset_guards: BTreeMap<u64, bool>,
    /// The first loss that the change does not explain.
    surprise: Option<String>,
}

pub(crate) fn run(plan: Plan, bug: Option<Bug>, lines: Option<usize>) -> Result<Passed, Failure> {
    if plan.growth().is_some() {
        return grow::run(plan, bug, lines);
    }
    run_world(&mut World::new(plan, bug, lines), |world| {
        world.schedule(Duration::ZERO, Step::CheckChange);
        let patience = world.plan.faults_end + world.plan.settle_timeout() * 4;
        advance(world, patience, |world| world.changes.has_ended)?;
        if let Some(detail) = world.changes.surprise.take() {
            return Err(wrong(Finding {
                check: "plan",
                detail,
            }));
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
    /// Writes a record by the partition count that its producer knows.
    pub(crate) fn write_during_change(&mut self, place: TopicPartition, mut record: Record) {
        let known = self.count_known_for(&record);
        let place_of = |key: &[u8]| self.plan.place(key, count(known));
        // Such a key has no partition, and so no order.
        record.key.take_if(|key| place_of(key).is_none());
        let placed = record.key.as_deref().and_then(place_of);
        let partition = placed.unwrap_or(place.partition % known);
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
        if self.plan.growth().is_some_and(|growth| growth.shares_keys) && !has_versions {
            self.changes.rows.on_shared_key(root, timestamp);
        }
    }

    /// Adds what the restorer finds out about a change.
    pub(crate) fn restore_change(&mut self, slot: usize, partition: i32, found: &mut Restored) {
        self.restore_order(slot, partition, found);
        if self.resets_under_load() {
            self.check_restore_after_reset(partition, found);
        }
        self.restore_placement(partition, found);
    }

    fn has_nothing_left(&self) -> bool {
        self.lag(LagUnit::Records) == 0
            && !self.cluster.transactions.any_open()
            && self.changes.tears.unresolved.is_empty()
            && self.state_snapshot().task_with_deferrals().is_none()
            && !self.has_releasable_records()
    }

    /// Looks whether anything is left to do.
    pub(crate) fn check_change(&mut self) {
        if self.plan.growth().is_some() {
            return self.continue_growth();
        }
        let has_ended = self.faults == Faults::Over && self.has_nothing_left();
        // Only an operator releases a stopped key, whose records can be deferred or pause their partition.
        let is_late = self.now > self.plan.faults_end + Duration::from_secs(3_600);
        let needs_operator = self.faults == Faults::Over
            && self.plan.policy.order.is_strict()
            && (is_late || self.state_snapshot().task_with_deferrals().is_some())
            && (0..self.plan.partitions).any(|task| !self.keys_of(task).stops.is_empty());
        self.changes.needs_operator = needs_operator;
        self.changes.has_ended = !self.is_reset_pending() && (needs_operator || has_ended);
        self.schedule_next_check(self.plan.faults_end);
    }

    /// Each check reads all logs, and a long schedule can take days, so the checks become rarer. But a paused
    /// partition can need the operator for hundreds of stops in a row.
    fn schedule_next_check(&mut self, last_change: Duration) {
        let pause = self.now.saturating_sub(last_change) / 20;
        let pause = pause.clamp(Duration::from_secs(1), Duration::from_secs(600));
        self.after(pause, Step::CheckChange);
    }
}

fn count(partitions: i32) -> NonZeroU32 {
    NonZeroU32::new(partitions as u32).unwrap()
}
