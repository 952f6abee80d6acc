//! What `redrive topics grow` does while workers run. It follows the command in `redrive-ops`, and uses
//! the same planner. An operator runs it again whenever a task stops for it.

use std::time::Duration;

use redrive_core::operator::control::Command as Request;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::Keys;
use redrive_core::state::repartition::{
    Backlog, Layout, NextStep, Placed, Put, Reads, StateSnapshot, opening_entries, reopening_entry,
};
use redrive_core::worker::event::Restored;

use super::count;
use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::world::World;

#[derive(Default)]
pub(super) struct Command {
    /// When a producer last used the old count for a key that moves.
    pub(super) stranded_at: Duration,
    pub(super) has_refused: bool,
    has_asked: bool,
}

impl World {
    /// Returns whether the command has nothing to do.
    pub(super) fn continue_growth(&mut self) -> bool {
        // The command reads stable offsets.
        let mut sources = (0..self.plan.partitions)
            .map(|partition| TopicPartition::lane(Lane::Source, partition));
        if sources.any(|place| self.cluster.has_pending_offsets(place)) {
            return false;
        }
        let growth = self.growth().expect("a growth").clone();
        let state = self.state_snapshot();
        let started = if state.placed.is_empty() {
            growth.from
        } else {
            self.plan.partitions
        };
        let tasks = || (0..started).map(Partition);
        let is_closing = self.changes.command.has_asked;
        let is_closed = tasks().all(|task| state.has_closed_itself(task));
        if is_closing && (!is_closed || self.cluster.transactions.any_open()) {
            return false;
        }
        let layout = Layout {
            partitioner: self.plan.partitioner().expect("keys are placed"),
            partitions: count(self.plan.partitions),
            source: count(self.plan.partitions),
        };
        let (backlog, positions) = self.backlog(layout, started);
        let limit_of = |task| state.placement_of(task).and_then(Placed::until);
        let step = backlog.next_step(limit_of);
        let policy = self.plan.policy.clone();
        let moves = Vec::from_iter(state.plan_moves(&policy.order, layout, None, backlog.homes()));
        assert!(moves.iter().all(|task_move| !task_move.is_unexplained));
        let is_refused = backlog.returned().next().is_some()
            || moves.iter().any(|task_move| task_move.is_in_conflict);
        let may_move =
            !is_refused && step != NextStep::Wait && state.task_with_deferrals().is_none();
        self.changes.command.has_refused = is_refused;
        if !is_closing {
            let is_placed = |task| state.placed.contains(&task) && limit_of(task).is_none();
            let is_done = step == NextStep::Finish
                && layout.all().all(is_placed)
                && moves.iter().all(|task_move| task_move.puts.is_empty());
            let has_settled = self.now >= self.changes.command.stranded_at + growth.settle;
            if may_move && has_settled && !is_done {
                tasks().for_each(|task| self.ask(task.0, Request::CloseTask));
                self.changes.command.has_asked = true;
            }
            let deferring = state.task_with_deferrals();
            self.log_line(format_args!(
                "topics grow sees {step:?}, deferred in {deferring:?}"
            ));
            return is_done;
        }
        self.changes.command.has_asked = false;
        self.log_line(format_args!("topics grow: {step:?}, moves: {may_move}"));
        if !may_move {
            self.write_state(tasks().map(|task| reopening_entry(&state, task)).collect());
            return false;
        }
        let limits = backlog.limits();
        let reads = |task: Partition| match step {
            NextStep::Finish => Reads::PlacedFrom(positions[task.0 as usize]),
            NextStep::Round | NextStep::Wait => Reads::Until(limits[&task]),
        };
        self.reached.insert(Situation::Swarm(match step {
            NextStep::Finish => "grown under load",
            NextStep::Round | NextStep::Wait => "grown in rounds",
        }));
        let mut puts = Vec::from_iter(moves.into_iter().flat_map(|task_move| task_move.puts));
        puts.extend(opening_entries(
            &state,
            &policy,
            layout,
            reads,
            self.wall(0),
        ));
        self.write_state(puts);
        false
    }

    pub(super) fn state_snapshot(&self) -> StateSnapshot {
        let mut snapshot = StateSnapshot::default();
        for partition in 0..self.plan.partitions {
            for record in self.committed_records(Topic::State, partition) {
                let key = record.key.as_deref().expect("a key");
                let headers = || record.headers.clone();
                snapshot.take(Partition(partition), key, record.value.as_deref(), headers);
            }
        }
        snapshot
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

    /// Also returns the source position of each task.
    fn backlog(&self, layout: Layout, started: i32) -> (Backlog, Vec<Offset>) {
        let end = |task: Partition| {
            let place = TopicPartition::lane(Lane::Source, task.0);
            (task, Offset(self.cluster.log(place).end()))
        };
        let mut backlog = Backlog::new(layout, count(started), layout.all().map(end).collect());
        let lanes = Vec::from_iter(self.cluster.lanes());
        let mut positions = Vec::new();
        let mut finished = Vec::new();
        for task in layout.all() {
            let mut found = Restored {
                mark: self.mark(task.0),
                ..Restored::default()
            };
            self.restore_positions(task.0, &lanes, true, &mut found);
            positions.push(found.lanes[0].offset());
            for (lane, start) in lanes.iter().zip(&found.lanes) {
                let topic = TopicPartition::lane(*lane, task.0).topic;
                for record in self.committed_records(topic, task.0) {
                    let Record { offset, key, .. } = &record;
                    let is_deferred = *lane == Lane::Source
                        && found.finished.deferrals.records.get(*offset).is_some();
                    let is_finished = !is_deferred
                        && (*offset < start.offset()
                            || found.finished.lanes[lane].contains(*offset));
                    match (lane, key) {
                        (Lane::Source, _) if is_finished => finished.push((task, record)),
                        (Lane::Source, _) => {
                            backlog.add_unread(task, *offset, key.as_deref(), record.timestamp);
                        }
                        (Lane::Tier(_) | Lane::Replay, Some(key)) if !is_finished => {
                            backlog.add_waiting(task, key);
                        }
                        _ => {}
                    }
                }
            }
        }
        let since = backlog.oldest_of_moving_keys();
        for (task, record) in finished {
            if let Some(key) = record
                .key
                .filter(|_| since.is_some_and(|since| since <= record.timestamp))
            {
                backlog.add_finished(task, &key, record.timestamp);
            }
        }
        (backlog, positions)
    }

    pub(super) fn committed_records(&self, topic: Topic, partition: i32) -> Vec<Record> {
        let place = TopicPartition { topic, partition };
        self.cluster
            .read(place, 0, usize::MAX, Isolation::Committed)
    }

    fn write_state(&mut self, puts: Vec<Put>) {
        let timestamp = self.wall(0);
        let write = |put: Put| {
            let record = Record {
                offset: Offset(0),
                timestamp,
                key: Some(put.key),
                value: put.value,
                headers: put.headers,
                unnamed_headers: 0,
                decoded: None,
            };
            let topic = Topic::State;
            let partition = put.partition.0;
            (TopicPartition { topic, partition }, record)
        };
        let writes = puts.into_iter().map(write).collect();
        self.cluster.commit_as_operator(writes, Vec::new());
    }
}
