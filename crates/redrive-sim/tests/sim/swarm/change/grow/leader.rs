//! The worker that leads a growth. It follows the rounds in `redrive-ops`, and uses the same planner.

use std::time::Duration;

use bytes::Bytes;
use redrive_core::operator::case::{CaseBatch, CaseId, CaseMoves};
use redrive_core::operator::control::{self, Command};
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::repartition::{
    Growth, Homes, Partitioner, Plan, Planner, PlannerOptions, Put, Refusal, STAGE_KEY, Stage,
    StateSnapshot, Step, Survey, reopening_entry,
};
use redrive_core::time::Monotonic;

use super::logs::ClusterLogs;
use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::model::found;
use crate::replays::case_id;
use crate::world::World;

#[derive(Default)]
pub(super) struct Leader {
    /// `None` while no worker leads.
    planner: Option<Planner>,
    is_closing: bool,
    /// The partitioner that an operator has named.
    confirmed: Option<Partitioner>,
    deaths: u64,
    pub(super) rounds: u64,
    /// When it last closed or opened the tasks.
    pub(super) active_at: Duration,
}

/// The writes of one transaction.
type Writes = Vec<(TopicPartition, Record)>;

impl World {
    /// Takes the leader's next step. Returns whether no task needs a round.
    pub(super) fn lead(&mut self) -> bool {
        let growth = self.plan.growth().expect("a growth");
        // The leader reads stable offsets.
        let is_pending = (0..self.plan.partitions).any(|task| {
            let source = TopicPartition::lane(Lane::Source, task);
            self.cluster.has_pending_offsets(source)
        });
        if self.now < growth.led_from || is_pending {
            return false;
        }
        let mut reader = self.changes.state.take();
        let state = reader.catch_up(self);
        let has_grown = self.lead_from(state);
        *self.changes.state.get_mut() = reader;
        has_grown
    }

    fn lead_from(&mut self, state: &StateSnapshot) -> bool {
        let growth = self.plan.growth().expect("a growth");
        if self.changes.growing.leader.planner.is_none() && !self.needs_leader(state) {
            return true;
        }
        let leader = &mut self.changes.growing.leader;
        leader.planner.get_or_insert(Planner::new(PlannerOptions {
            partitioner: leader.confirmed,
            accept_misplaced: false,
            settle: growth.settle,
            metadata_age: growth.metadata_age(),
        }));
        let is_closing = leader.is_closing;
        if self.leader_dies(3) || is_closing && !self.close_tasks(state) {
            return false;
        }
        match self.survey(state) {
            Survey::Plan(plan) if is_closing => self.run_round(state, &plan),
            Survey::Plan(plan) => match plan.step {
                Step::Round => {
                    self.changes.growing.leader.is_closing = true;
                    self.close_tasks(state);
                }
                Step::Wait => {}
                Step::Done => self.changes.growing.leader.planner = None,
            },
            Survey::Refused(refusal) => self.take_refusal(state, refusal),
        }
        false
    }

    /// What the owner of the first task sees in its restore, the partition count and the commit marks.
    fn needs_leader(&self, state: &StateSnapshot) -> bool {
        state.stages.contains_key(&Partition(0))
            || (0..self.plan.partitions).any(|task| {
                let growth = self.mark(task).map(|mark| mark.growth);
                !state.placed.contains(&Partition(task))
                    || growth.unwrap_or_default() != Growth::Settled
            })
    }

    /// The next leader knows nothing of this one.
    fn leader_dies(&mut self, percent: u64) -> bool {
        let most = self.plan.growth().expect("a growth").leader_deaths;
        let leader = &mut self.changes.growing.leader;
        let dies = leader.deaths < most && self.random.chance(percent);
        if dies {
            leader.deaths += 1;
            leader.planner = None;
            leader.is_closing = false;
            self.log_line(format_args!("the leader dies"));
        }
        dies
    }

    fn survey(&mut self, state: &StateSnapshot) -> Survey {
        let from = self.plan.growth().expect("a growth").from;
        let has_started =
            |task: &i32| state.placed.contains(&Partition(*task)) || self.mark(*task).is_some();
        let last = (from..self.plan.partitions).rfind(has_started);
        let started = last.map_or(from, |task| task + 1) as u32;
        let logs = ClusterLogs::of(self);
        let planner = self.changes.growing.leader.planner.as_mut();
        let now = Monotonic::from_start(self.now);
        let Ok(survey) =
            planner
                .expect("a leader")
                .survey(&self.plan.policy, state, &logs, started, now);
        self.log_line(format_args!("the leader finds {survey:?}"));
        survey
    }

    /// Asks the running tasks to close. Returns whether none can commit any more.
    fn close_tasks(&mut self, state: &StateSnapshot) -> bool {
        self.changes.growing.leader.active_at = self.now;
        let tasks = 0..self.plan.partitions;
        let is_stable = tasks.clone().all(|task| self.state_is_stable(task));
        let running = Vec::from_iter(tasks.filter(|task| self.may_run(state, Partition(*task))));
        for &task in &running {
            // A second request would close the task again after the round.
            if self.state_is_stable(task)
                && !self.unread_requests(task).contains(&Command::CloseTask)
            {
                self.ask(task, Command::CloseTask);
            }
        }
        running.is_empty() && is_stable && !self.cluster.transactions.any_open()
    }

    pub(super) fn unread_requests(&self, task: i32) -> Vec<Command> {
        let place = TopicPartition::lane(Lane::Control, task);
        let from = self.cluster.committed(place).map_or(0, |at| at.offset);
        let records = self
            .cluster
            .read(place, from, usize::MAX, Isolation::Committed);
        let commands = records
            .iter()
            .filter_map(|record| control::read(record).1.ok());
        commands.collect()
    }

    /// Moves each key in a transaction of its own, so that the leader can die between any two.
    fn run_round(&mut self, state: &StateSnapshot, plan: &Plan) {
        let policy = self.plan.policy.clone();
        let layout = plan.homes.layout();
        let moving = Bytes::from(Stage::Moving(layout.partitioner, layout.partitions).to_bytes());
        let stages = layout.all().map(|partition| Put {
            partition,
            key: STAGE_KEY.into(),
            value: Some(moving.clone()),
            headers: Vec::new(),
        });
        let mut transactions = vec![self.state_writes(stages)];
        let mut stops = Vec::new();
        // A stop has its record key, which is the order key.
        for of_key in state.plan_moves(&policy.order, &plan.homes, None, &|_| None) {
            if of_key.is_in_conflict {
                let key = Bytes::copy_from_slice(of_key.key);
                self.judge(found(
                    "growth",
                    format!("the state of {key:?} cannot be merged"),
                ));
            }
            let moves_stop = !of_key.cases.is_empty() && !of_key.puts.is_empty();
            self.reached
                .extend(moves_stop.then_some(Situation::Swarm("stop moved")));
            stops.extend(of_key.cases);
            transactions.push(self.state_writes(of_key.puts));
        }
        transactions.extend(self.case_moves(&plan.homes, stops));
        transactions.extend(plan.turn_entries(state).map(|put| self.state_writes([put])));
        transactions.push(self.state_writes(plan.opening_entries(state, &policy, self.wall(0))));
        transactions.retain(|writes| !writes.is_empty());

        if self.leader_dies(30) {
            transactions.truncate(self.random.index(transactions.len()));
            self.reached.insert(Situation::Swarm("round interrupted"));
        } else {
            let leader = &mut self.changes.growing.leader;
            leader.is_closing = false;
            leader.rounds += 1;
            let situations = [
                (plan.has_limits(), "grown in rounds"),
                (!plan.has_limits(), "grown under load"),
                (plan.waiting_keys > 0, "key awaited"),
                (
                    layout.partitioner == Partitioner::Custom,
                    "custom partitioner",
                ),
            ];
            let reached = situations.into_iter().filter(|(holds, _)| *holds);
            self.reached
                .extend(reached.map(|(_, name)| Situation::Swarm(name)));
        }
        self.log_line(format_args!(
            "the leader commits {} times",
            transactions.len()
        ));
        for writes in transactions {
            self.cluster.commit_as_operator(writes, Vec::new());
        }
    }

    /// `stops` has the cases that stop keys, each with the next task of its key.
    fn case_moves(&self, homes: &Homes, stops: Vec<(CaseId, Partition)>) -> Vec<Writes> {
        let mut moves = CaseMoves::new(homes.layout());
        for (partition, letter) in self.dead_letters() {
            let key = letter.record.key.as_deref();
            moves.take_letter(
                &self.plan.policy,
                Partition(partition),
                case_id(&letter),
                key,
            );
        }
        let entries = self.case_entries();
        for (on, key, entry) in &entries {
            moves.take_entry(*on, entry.offset, key, entry.value.as_ref());
        }
        stops
            .into_iter()
            .for_each(|(id, task)| moves.follow(id, task));
        let mut batch = CaseBatch::from_iter(moves.moves(homes));
        for (on, key, entry) in &entries {
            batch.take_entry(*on, key, entry.value.as_ref());
        }
        let of_cases = batch.into_puts(self.wall(0));
        of_cases
            .map(|puts| self.writes_to(Topic::Cases, puts))
            .collect()
    }

    /// Only a guard with the records' own versions may wait for an operator, who soon names the partitioner.
    fn take_refusal(&mut self, state: &StateSnapshot, refusal: Refusal) {
        let is_custom = self.plan.partitioner() == Some(Partitioner::Custom);
        if refusal != Refusal::Versions || !is_custom {
            self.judge(found("growth", format!("it is refused with {refusal:?}")));
        }
        let leader = &mut self.changes.growing.leader;
        leader.planner = None;
        let was_closing = std::mem::take(&mut leader.is_closing);
        if self.random.chance(20) {
            leader.confirmed = Some(Partitioner::Custom);
            self.reached
                .insert(Situation::Swarm("partitioner confirmed"));
        }
        if was_closing && state.unfinished().is_none() {
            let puts = state
                .stages
                .keys()
                .map(|task| reopening_entry(state, *task));
            let writes = self.state_writes(puts);
            self.cluster.commit_as_operator(writes, Vec::new());
        }
    }

    fn state_writes(&self, puts: impl IntoIterator<Item = Put>) -> Writes {
        self.writes_to(Topic::State, puts)
    }

    fn writes_to(&self, topic: Topic, puts: impl IntoIterator<Item = Put>) -> Writes {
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
            let partition = put.partition.0;
            (TopicPartition { topic, partition }, record)
        };
        puts.into_iter().map(write).collect()
    }
}
