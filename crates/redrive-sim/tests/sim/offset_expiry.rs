//! An outage of all workers during which the group's offsets expire or are reset.
//!
//! A task loses its offsets only if its checkpoints cover every committed record, which the next
//! owner cannot know unless they are exact. Swarm seeds also repeat source records that have ended.
//! A reset leaves out the edits that the checker cannot follow. `swarm/change/reset.rs` makes those.

use std::time::Duration;

use redrive_core::operator::control::Command;
use redrive_core::record::position::{Lane, OffsetRange, Partition};
use redrive_core::state::commit_mark::ResumeState;
use redrive_core::state::{LanePosition, StateEntry};
use redrive_sim::swarm::reset::{Edit, Reset};

use super::cluster::log::Isolation;
use super::cluster::{Topic, TopicPartition};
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
    Reset(Reset),
    /// The offsets that are past the end are set back.
    Correction,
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
        match change {
            OffsetChange::Expiry => self.change_tasks(Self::expire_offsets),
            OffsetChange::Reset(reset) if self.resets_under_load() => self.reset_under_load(reset),
            OffsetChange::Reset(reset) => {
                self.change_tasks(|world, partition| world.reset(partition, reset));
            }
            OffsetChange::Correction => self.correct_offsets(),
        }
        self.in_outage = false;
        for slot in 0..self.slots.len() {
            self.after(Duration::ZERO, Step::Start(slot));
        }
    }

    /// `change` returns the source records that a task repeats.
    fn change_tasks(&mut self, change: impl Fn(&mut Self, i32) -> Option<Vec<RecordOrigin>>) {
        for partition in 0..self.plan.partitions {
            if let Some(first) = change(self, partition).into_iter().flatten().min() {
                self.reached.insert(Situation::Swarm("rewound"));
                self.dependency.forget_from(first);
            }
        }
        if self.plan.swarm.is_some() {
            // The new offsets have no metadata until a worker commits.
            self.actions_left += 1;
            self.after(
                Duration::from_secs(3),
                Step::Act(Action::CheckReports(TRIES)),
            );
        }
    }

    fn expire_offsets(&mut self, partition: i32) -> Option<Vec<RecordOrigin>> {
        let repeated = self.checker.expire_offsets(&self.cluster, partition)?;
        self.log_line(format_args!("the offsets of task {partition} expire"));
        self.cluster.expire_offsets(partition);
        Some(repeated)
    }

    fn reset(&mut self, partition: i32, reset: Reset) -> Option<Vec<RecordOrigin>> {
        let source = TopicPartition::lane(Lane::Source, partition);
        let mark = self.mark(partition);
        if self.cluster.committed(source).is_none()
            || mark.is_some_and(|mark| mark.resume == ResumeState::Stale)
        {
            return None;
        }
        for lane in self.cluster.lanes().filter(|lane| *lane != Lane::Source) {
            if let Some(edit @ (Edit::Back(_) | Edit::Delete)) = reset.edit(lane, partition) {
                self.edit_at_exact_checkpoint(lane, partition, edit);
            }
        }
        let edit = match reset.edit(Lane::Source, partition)? {
            Edit::Back(by) => {
                let checkpoint = self.checkpoint_of(Lane::Source, partition);
                let before = checkpoint.map(|checkpoint| checkpoint.offset.0);
                if let Some((to, repeated)) =
                    self.checker.rewind(&self.cluster, partition, by, before)
                {
                    self.edit_offset(source, Some(to));
                    return Some(repeated);
                }
                Edit::Back(0)
            }
            edit => edit,
        };
        self.edit_at_exact_checkpoint(Lane::Source, partition, edit);
        None
    }

    /// Changes an offset so that no record is repeated. The checker follows a skip as a deletion, so
    /// retention deletes the skipped records.
    fn edit_at_exact_checkpoint(&mut self, lane: Lane, partition: i32, edit: Edit) -> Option<()> {
        let place = TopicPartition::lane(lane, partition);
        let next = self.cluster.committed(place)?.offset;
        let checkpoint = self.checkpoint_of(lane, partition)?;
        let to = match edit {
            Edit::Back(by) => Some((next - by).max(0)),
            Edit::Forward(by) => {
                let end = self.cluster.log(place).last_stable();
                Some((next + by).min(end).max(next))
            }
            Edit::PastEnd(_) => return None,
            Edit::Delete => None,
        };
        if !self.checker.lose_offset(&self.cluster, place, &checkpoint) {
            return None;
        }
        if let Some(to) = to.filter(|to| *to > next) {
            self.deleted_at = Some(self.now);
            self.cluster.delete_before(place, to);
        }
        self.edit_offset(place, to);
        Some(())
    }

    /// A tool sets or deletes an offset.
    pub(crate) fn edit_offset(&mut self, place: TopicPartition, offset: Option<i64>) {
        self.log_line(format_args!("{place:?} is reset to {offset:?}"));
        self.cluster.edit_offset(place, offset);
    }

    pub(crate) fn checkpoint_of(&self, lane: Lane, partition: i32) -> Option<LanePosition> {
        let topic = Topic::State;
        let place = TopicPartition { topic, partition };
        let state = self
            .cluster
            .read(place, 0, usize::MAX, Isolation::Committed);
        let name = self.plan.policy.name_of(lane);
        let mut entries = state.iter().rev();
        entries.find_map(|record| {
            match StateEntry::read(record.key.as_deref(), record.value.as_deref()) {
                Ok(StateEntry::Position { lane, position }) if lane == name => Some(position),
                _ => None,
            }
        })?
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
