//! Closes and reopens the tasks of a pipeline, and writes their state in between.
//!
//! No task starts while its state partition has a stage. Without workers, this module writes that.
//! Otherwise each task writes it in its last transaction, since a paused task would still commit.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::thread;
use std::time::Duration;

use bytes::Bytes;

use super::cases::CaseMover;
use super::progress::Progress;
use super::{
    POLL_INTERVAL, RepartitionError, RepartitionReport, RepartitionRequest, TO_CLOSE, logs,
};
use crate::lag::task_list::named;
use crate::repair;
use redrive_core::config::sources::Placement;
use redrive_core::operator::case::CaseId;
use redrive_core::operator::control::{self, Command, Decision};
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::state::repartition::{
    Homes, KEYS_MOVED_KEY, KeySlice, Layout, Put, STAGE_KEY, Stage, StateSnapshot, reopening_entry,
    return_copies,
};
use redrive_core::time::format_duration;
use redrive_kafka::admin::repartition::RepartitionWriter;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::control_client::{ControlClient, RequestState};
use redrive_kafka::operator::group_info::{GroupInfo, retry_request};
use redrive_kafka::operator::producer::OpsProducer;
use redrive_kafka::operator::state_log::StateLog;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Pipeline, Topology};

/// Record and byte counts at which a transaction commits after the current key. They keep it well
/// within the transaction timeout.
const TRANSACTION_LIMITS: (usize, usize) = (5_000, 4 << 20);

/// The bytes of state entries that are in memory at a time. A larger state is read several times.
const SLICE_BYTES: u64 = 32 << 20;
/// The memory of an entry besides its key and value.
const ENTRY_BYTES: u64 = 150;

/// How long the closed tasks wait for the others. It allows for the assignment of new partitions (30 s),
/// the session of a killed worker, and a handler call.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Tasks<'a> {
    /// Has only this pipeline.
    topology: &'a Topology,
    pipeline: &'a Pipeline,
    request: &'a RepartitionRequest,
    group: GroupInfo<'a>,
    logs: RangeReader,
    /// Has no entries of keys.
    state: StateSnapshot,
    /// About how much memory those would take.
    state_bytes: u64,
    /// How far `state` has read each partition.
    read_to: BTreeMap<Partition, Offset>,
    /// The tasks that have started, or may start before their keys have moved.
    started: u32,
    has_workers: bool,
    /// How many placements were read. Each round writes some.
    placements: usize,
    /// Fences other runs. It exists once [`Self::close`] is called, before which nothing is written.
    writer: Option<RepartitionWriter>,
    /// What the last round has read of the cases.
    cases: Option<CaseMover>,
}

#[must_use]
pub(super) enum Closure {
    Closed,
    Refused(String),
    Cancelled,
}

impl<'a> Tasks<'a> {
    pub(super) fn open(
        topology: &'a Topology,
        pipeline: &'a Pipeline,
        request: &'a RepartitionRequest,
    ) -> Result<Self, RepartitionError> {
        let mut tasks = Self {
            topology,
            pipeline,
            request,
            group: GroupInfo::open(&topology.kafka, pipeline)?,
            logs: RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?,
            state: StateSnapshot::of_keys(KeySlice::NONE),
            state_bytes: 0,
            read_to: BTreeMap::new(),
            started: 0,
            has_workers: false,
            placements: 0,
            writer: None,
            cases: None,
        };
        tasks.refresh()?;
        Ok(tasks)
    }

    pub(super) const fn topology(&self) -> &'a Topology {
        self.topology
    }

    pub(super) const fn pipeline(&self) -> &'a Pipeline {
        self.pipeline
    }

    pub(super) const fn state(&self) -> &StateSnapshot {
        &self.state
    }

    pub(super) const fn started(&self) -> u32 {
        self.started
    }

    pub(super) const fn has_workers(&self) -> bool {
        self.has_workers
    }

    pub(super) fn is_any_closed(&self) -> bool {
        !self.state.stages.is_empty()
    }

    /// Reads what has changed since the last call.
    pub(super) fn refresh(&mut self) -> Result<(), RepartitionError> {
        // A member that leaves between the two reads may have written to the state.
        self.has_workers = self.group.has_members()?;
        let from = self.read_to.clone();
        let log = StateLog::open(&self.topology.kafka, self.pipeline)?;
        log.read_from(
            |task| from.get(&task).copied(),
            |record| {
                let key = record.key.unwrap_or_default();
                self.state
                    .take(record.partition, key, record.value, record.headers);
                let bytes = record
                    .value
                    .map(|value| key.len().saturating_add(value.len()));
                self.state_bytes +=
                    bytes.map_or(0, |bytes| ENTRY_BYTES + u64::try_from(bytes).unwrap_or(0));
                self.placements += usize::from(key == KEYS_MOVED_KEY);
                self.read_to.insert(record.partition, record.offset.next());
            },
        )?;
        let source = &self.pipeline.source;
        let count = self.logs.partitions(source)?.unwrap_or(0);
        let offsets = self
            .logs
            .committed(source, (0..).take(count).map(Partition))?;
        let noted = self.state.positions.keys().map(|(_, task)| task);
        let last = noted.chain(&self.state.placed).chain(offsets.keys()).max();
        let marks = offsets.values().filter_map(|(_, mark)| *mark);
        let initial = marks.map(|mark| mark.initial_partitions.0).max();
        let begun = last.map(|task| task.0.unsigned_abs() + 1);
        self.started = begun.max(initial).unwrap_or(0);
        Ok(())
    }

    /// Returns once no task commits, and [`Self::state`] is final.
    pub(super) fn close(
        &mut self,
        progress: &mut Progress<'_>,
    ) -> Result<Closure, RepartitionError> {
        self.writer = Some(RepartitionWriter::open(
            &self.topology.kafka,
            self.pipeline,
        )?);
        let mut asked = BTreeSet::new();
        let mut refused = BTreeMap::new();
        let mut placements = None;
        let left_over = self.with_unread_request()?;
        let deadline = (self.request.clocks)().mono.plus(CLOSE_TIMEOUT);
        loop {
            if self.request.cancel.is_cancelled() {
                return Ok(Closure::Cancelled);
            }
            self.refresh()?;
            if *placements.get_or_insert(self.placements) != self.placements {
                // Another run has ended a round, so the tasks that were asked are open again.
                let id = format!("{}.grow", self.pipeline.group);
                return Err(OpsError::Fenced { id }.into());
            }
            if self.state.unfinished().is_some() {
                break;
            }
            let open = self.running()?;
            if !self.has_workers {
                if let Some(refusal) = self.torn_task()? {
                    return Ok(Closure::Refused(refusal));
                }
                self.write(open.iter().map(|task| stage(*task, Stage::Closed)))?;
                if !self.group.has_members()? {
                    break;
                }
                continue;
            }
            // A task may have started before an earlier run wrote its stage.
            let unconfirmed = open
                .iter()
                .filter(|task| self.state.stages.contains_key(task));
            self.write(unconfirmed.map(|task| reopening_entry(&self.state, *task)))?;
            let open = Vec::from_iter(open.into_iter().filter(|task| !refused.contains_key(task)));
            if open.is_empty() {
                break;
            }
            // A task that has not read an earlier request may be blocked, so the others keep running.
            let mut awaited =
                Vec::from_iter(open.iter().copied().filter(|task| left_over.contains(task)));
            if awaited.is_empty() {
                // A second request would close the task again after the move.
                asked.extend(self.with_unread_request()?);
                let unasked = open.iter().copied().filter(|task| asked.insert(*task));
                refused.extend(self.ask(unasked.map(|task| (task, Command::CloseTask)).collect())?);
                awaited = open;
            }
            let awaited = named(&Vec::from_iter(awaited.iter().map(|task| task.0)));
            if (self.request.clocks)().mono >= deadline {
                return Ok(Closure::Refused(format!(
                    "{awaited} did not close within {}\n\
                     hint: a blocked task, one without an owner, or a call that hangs keeps the keys from \
                     moving; see `redrive status {}`",
                    format_duration(CLOSE_TIMEOUT),
                    self.pipeline.name
                )));
            }
            progress.show(&[format!("{awaited}{TO_CLOSE}")]);
            thread::sleep(POLL_INTERVAL / 4);
        }
        if let Some(refusal) = refused.into_values().next() {
            return Ok(Closure::Refused(refusal));
        }
        let kafka = &self.topology.kafka;
        if self.pipeline.policy.sources.is_some() {
            // A frozen process is no longer a member, but its copier could still commit.
            let id = format!("{}.copier", self.pipeline.group);
            OpsProducer::transactional(kafka, self.pipeline, id)?;
        }
        retry_request(|| StateLog::open(kafka, self.pipeline)?.check_settled(kafka))?;
        self.refresh()?;
        Ok(Closure::Closed)
    }

    /// A repair would handle records again in a task whose keys have moved.
    fn torn_task(&self) -> Result<Option<String>, RepartitionError> {
        let kafka = &self.topology.kafka;
        let tears = repair::find(kafka, self.pipeline, &self.logs, &mut Vec::new())?;
        Ok(tears.first().map(|(tear, _)| {
            format!(
                "the last transaction of task {} is torn; run `redrive repair {}` first",
                tear.partition, self.pipeline.name
            )
        }))
    }

    /// Lets the closed tasks start as they were, unless their keys have begun to move.
    pub(super) fn reopen(&self) -> Result<(), RepartitionError> {
        if self.state.unfinished().is_some() {
            return Ok(());
        }
        let closed = self.state.stages.keys();
        self.write(closed.map(|task| reopening_entry(&self.state, *task)))?;
        self.await_own_writes()
    }

    /// From here on, the run must be finished.
    pub(super) fn begin_move(&self, layout: Layout) -> Result<(), RepartitionError> {
        let moving = Stage::Moving(layout.partitioner, layout.partitions);
        self.write(self.state.stages.keys().map(|task| stage(*task, moving)))
    }

    /// Counts what [`Self::move_keys`] would move.
    pub(super) fn count_moves(&self, homes: &Homes) -> Result<RepartitionReport, RepartitionError> {
        let mut report = RepartitionReport::default();
        self.each_slice(|state| {
            let order = &self.pipeline.policy.order;
            for of_key in state.plan_moves(order, homes, self.placement(), &|_| None) {
                report.count(&of_key);
            }
            Ok(())
        })?;
        Ok(report)
    }

    /// Reads the cases while the tasks still run, so that a round has little left to read.
    pub(super) fn read_cases(&mut self, layout: Layout) -> Result<(), RepartitionError> {
        let cases = CaseMover::read(self.cases.take(), &self.logs, self.pipeline, layout)?;
        self.cases = Some(cases);
        Ok(())
    }

    /// Moves the state and the cases of the keys. The tasks stay closed until [`Self::start`].
    pub(super) fn move_keys(
        &mut self,
        homes: &Homes,
    ) -> Result<RepartitionReport, RepartitionError> {
        let layout = homes.layout();
        let moving = Stage::Moving(layout.partitioner, layout.partitions);
        self.write(layout.all().map(|task| stage(task, moving)))?;
        let mut cases = CaseMover::read(self.cases.take(), &self.logs, self.pipeline, layout)?;
        let mut stops = Vec::new();
        let mut report = RepartitionReport::default();
        self.each_slice(|state| {
            let order = &self.pipeline.policy.order;
            let case_home = |case: &CaseId| cases.home_of(case, homes);
            let moves = state.plan_moves(order, homes, self.placement(), &case_home);
            self.write_in_batches(moves.map(|of_key| {
                report.count(&of_key);
                stops.extend(of_key.cases);
                of_key.puts
            }))
        })?;
        for (case, task) in stops {
            cases.follow(case, task);
        }
        cases.write(self, &self.logs, homes, (self.request.clocks)().wall)?;
        self.cases = Some(cases);
        self.write_in_batches(return_copies(&self.state, layout.partitions).map(|put| vec![put]))?;
        Ok(report)
    }

    /// Writes the entries that let all tasks start.
    pub(super) fn start(&self, opening: Vec<Put>) -> Result<(), RepartitionError> {
        self.write(opening)?;
        self.await_own_writes()
    }

    /// The entries of each element are written in one transaction.
    pub(super) fn write_in_batches(
        &self,
        groups: impl Iterator<Item = Vec<Put>>,
    ) -> Result<(), RepartitionError> {
        self.write_batches_to(&self.pipeline.state.name, groups)
    }

    pub(super) fn write_batches_to(
        &self,
        topic: &TopicName,
        groups: impl Iterator<Item = Vec<Put>>,
    ) -> Result<(), RepartitionError> {
        let mut puts = Vec::new();
        let mut bytes = 0;
        for group in groups {
            let values = group.iter().flat_map(|put| &put.value);
            bytes += values.map(Bytes::len).sum::<usize>();
            puts.extend(group);
            if puts.len() >= TRANSACTION_LIMITS.0 || bytes >= TRANSACTION_LIMITS.1 {
                self.write_to(topic, puts.drain(..))?;
                bytes = 0;
            }
        }
        self.write_to(topic, puts)
    }

    /// Reads the state again for each part of the keys.
    pub(super) fn each_slice(
        &self,
        mut each: impl FnMut(&StateSnapshot) -> Result<(), RepartitionError>,
    ) -> Result<(), RepartitionError> {
        let log = StateLog::open(&self.topology.kafka, self.pipeline)?;
        for slice in KeySlice::all(NonZeroU64::MIN.saturating_add(self.state_bytes / SLICE_BYTES)) {
            let mut state = StateSnapshot::of_keys(slice);
            log.read(|record| {
                let key = record.key.unwrap_or_default();
                state.take(record.partition, key, record.value, record.headers);
            })?;
            each(&state)?;
        }
        Ok(())
    }

    fn placement(&self) -> Option<Placement> {
        Some(self.pipeline.policy.sources.as_ref()?.placement)
    }

    /// Sends requests. Returns the tasks that refuse theirs, each with the reason.
    pub(super) fn ask(
        &self,
        commands: Vec<(Partition, Command)>,
    ) -> Result<BTreeMap<Partition, String>, RepartitionError> {
        if commands.is_empty() {
            return Ok(BTreeMap::new());
        }
        let now = (self.request.clocks)().wall;
        let client = ControlClient::open(self.topology, self.pipeline)?;
        let tasks = Vec::from_iter(commands.iter().map(|(task, _)| *task));
        let responses = client.ask(&self.request.actor, now, commands, |_| {})?;
        let refusal = |(task, (_, state)): (Partition, (_, RequestState))| match state {
            RequestState::Answered(answer) if answer.decision == Decision::Refused => {
                let reason = format!(
                    "task {task} runs in a worker that cannot take part: {}\n\
                     hint: upgrade all workers, or stop them",
                    answer.message
                );
                Some((task, reason))
            }
            RequestState::Answered(_)
            | RequestState::Unreadable(_)
            | RequestState::Queued(_)
            | RequestState::NotSent => None,
        };
        let responses = tasks.into_iter().zip(responses);
        Ok(responses.filter_map(refusal).collect())
    }

    /// The tasks that may commit. A pipeline that has never run has as many as its state topic.
    fn running(&self) -> Result<Vec<Partition>, RepartitionError> {
        let existing = self
            .logs
            .partitions(&self.pipeline.state.name)?
            .unwrap_or(0);
        let started = usize::try_from(self.started)?;
        let may_start_all = started == 0 || self.pipeline.policy.sources.is_some();
        let count = if may_start_all { existing } else { started };
        let tasks = (0..).take(count.min(existing)).map(Partition);
        Ok(Vec::from_iter(
            tasks.filter(|task| !self.state.has_closed_itself(*task)),
        ))
    }

    fn with_unread_request(&self) -> Result<BTreeSet<Partition>, RepartitionError> {
        let mut tasks = BTreeSet::new();
        let topic = &self.pipeline.control.name;
        logs::each_waiting(&self.logs, "control", topic, |task, record| {
            if control::read(&record).1 == Ok(Command::CloseTask) {
                tasks.insert(task);
            }
        })?;
        Ok(tasks)
    }

    /// A commit returns before its markers are written, and until then the tasks would look closed.
    fn await_own_writes(&self) -> Result<(), RepartitionError> {
        let closed = Vec::from_iter(self.state.stages.keys().copied());
        self.logs.settled(&self.pipeline.state.name, &closed)?;
        Ok(())
    }

    fn write(&self, puts: impl IntoIterator<Item = Put>) -> Result<(), RepartitionError> {
        self.write_to(&self.pipeline.state.name, puts)
    }

    fn write_to(
        &self,
        topic: &TopicName,
        puts: impl IntoIterator<Item = Put>,
    ) -> Result<(), RepartitionError> {
        let mut puts = puts.into_iter().peekable();
        match &self.writer {
            Some(writer) if puts.peek().is_some() => Ok(writer.write(topic, puts)?),
            Some(_) | None => Ok(()),
        }
    }
}

fn stage(partition: Partition, stage: Stage) -> Put {
    Put {
        partition,
        key: Bytes::from_static(STAGE_KEY),
        value: Some(stage.to_bytes().into()),
        headers: Vec::new(),
    }
}
