//! Continues a pipeline after its source has gained partitions, by moving the state of its keys.
//!
//! 1. Wait until the producers use the new count, and the old tasks have finished the records and the
//!    retries of the keys that leave them. Without workers, each such wait is a refusal.
//! 2. Add partitions to redrive's own topics, and close all tasks.
//! 3. Check again. If anything is in the way, reopen the tasks.
//! 4. Move each key atomically, and reopen all tasks in the last transaction.
//!
//! If old records lie behind those of keys that have moved, steps 2 to 4 run in several
//! [rounds](redrive_core::state::repartition::Backlog).
//!
//! With `sources`, the same steps add tasks, but only while no worker runs. [`source_topics`] continues
//! a source topic that has grown.

use std::num::{NonZeroU32, TryFromIntError};
use std::thread;
use std::time::Duration;

use serde::Serialize;

use self::progress::Progress;
use self::survey::{Survey, Surveyor};
use self::tasks::{Closure, Tasks};
use crate::client::Clocks;
use redrive_core::record::position::TopicName;
use redrive_core::state::repartition::{Layout, NextStep, Partitioner};
use redrive_kafka::admin;
use redrive_kafka::admin::plan::{PlanVerdict, TopicAction, TopicPlan};
use redrive_kafka::client::error::{AdminError, OpsError};
use redrive_kafka::operator::control_client::Actor;
use redrive_topology::model::{Pipeline, Topology};

mod backlog;
mod progress;
pub mod source_topics;
mod survey;
mod tasks;
mod tenants;

/// How often a wait is checked. Each check reads the unfinished records.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the operator asks for.
#[derive(Clone)]
pub struct RepartitionRequest {
    /// The partitioner of the source topic's producers.
    pub partitioner: Partitioner,
    /// The target partition count. The default is that of the source.
    pub partitions: Option<NonZeroU32>,
    /// Continue even if keys or unread source records are not where the partitioner puts them.
    pub accept_misplaced: bool,
    /// The producers have switched once no record has arrived by the old count for this long.
    pub settle: Duration,
    /// Write nothing, and do not wait.
    pub dry_run: bool,
    /// Appears in the audit records of the requests to the workers.
    pub actor: Actor,
    pub clocks: Clocks,
}

/// The keys that move, or the reasons why none may.
#[derive(Debug, Default, Serialize)]
pub struct RepartitionReport {
    /// The target partition count.
    pub partitions: u32,
    pub source_partitions: u32,
    /// All keys that have state.
    pub keys: usize,
    /// The keys whose state is rewritten. A key counts in each round that moves it.
    pub moved: usize,
    /// The held records that move.
    pub held: usize,
    /// The keys whose state is merged from several tasks.
    pub merged: usize,
    /// The keys that are copied to all tasks because they have no record key.
    pub copied: usize,
    pub refusals: Vec<String>,
    /// What a run would wait for now. Only a dry run ends with any.
    pub waits: Vec<String>,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum RepartitionOutcome {
    /// Some keys have not moved. The report has the reasons.
    Refused,
    /// A dry run found changes to make.
    WouldChange,
    /// The state has the target partition count, which is below that of the source.
    SourceHasMorePartitions,
    /// redrive's own topics and the state match the source.
    Done,
}

/// Why repartitioning failed.
#[derive(Debug, thiserror::Error)]
pub enum RepartitionError {
    /// The topic plan is refused, or the source is missing. Nothing was written.
    #[error("topics do not match the topology\nhint: `redrive topics plan` shows which")]
    TopicsDiffer,
    /// The source has more partitions than Kafka can number.
    #[error(transparent)]
    PartitionCount(#[from] TryFromIntError),
    /// Kafka could not be read or written.
    #[error(transparent)]
    Kafka(#[from] OpsError),
    /// The tasks may be closed. The same request continues the run.
    #[error("repartitioning did not finish; run the same command again")]
    Unfinished(#[source] Box<Self>),
}

impl RepartitionError {
    /// The Kafka error that caused the failure, if any.
    pub fn kafka_error(&self) -> Option<&OpsError> {
        match self {
            Self::Kafka(error) => Some(error),
            Self::Unfinished(cause) => cause.kafka_error(),
            Self::TopicsDiffer | Self::PartitionCount(_) => None,
        }
    }
}

impl From<AdminError> for RepartitionError {
    fn from(error: AdminError) -> Self {
        Self::Kafka(error.into())
    }
}

impl RepartitionReport {
    fn add_moves(&mut self, round: &Self) {
        self.moved += round.moved;
        self.held += round.held;
        self.merged += round.merged;
        self.copied += round.copied;
    }
}

/// Repartitions the state of a pipeline that has per-key state or `sources`, or finishes an
/// interrupted run. `on_wait` gets each new list of what the run waits for.
pub fn run(
    topology: &Topology,
    pipeline: &Pipeline,
    request: &RepartitionRequest,
    on_wait: &mut dyn FnMut(&[String]),
) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
    let mut topology = topology.clone();
    topology.pipelines = vec![pipeline.clone()];
    let plan = admin::plan(&topology)?.released();
    if plan.verdict() == PlanVerdict::Refused {
        return Err(RepartitionError::TopicsDiffer);
    }
    let source = partition_count(&plan, &pipeline.source).ok_or(RepartitionError::TopicsDiffer)?;
    let tasks = Tasks::open(&topology, pipeline, request)?;
    let unfinished = tasks.state().unfinished();
    let partitions = unfinished.map(|(_, to)| to).or(request.partitions);
    let layout = Layout {
        partitioner: request.partitioner,
        partitions: partitions.unwrap_or(source),
        source,
    };
    let mut repartitioning = Repartitioning {
        request,
        surveyor: Surveyor::open(&topology.kafka, pipeline, request, &plan, layout)?,
        tasks,
        plan: Some(plan),
        progress: Progress::new(on_wait),
        moved: RepartitionReport::default(),
    };
    let (outcome, mut report) = repartitioning.run()?;
    report.add_moves(&repartitioning.moved);
    Ok((outcome, report))
}

struct Repartitioning<'a> {
    request: &'a RepartitionRequest,
    surveyor: Surveyor<'a>,
    tasks: Tasks<'a>,
    /// The changes of the topics, until they are applied.
    plan: Option<TopicPlan>,
    progress: Progress<'a>,
    /// The moves of the earlier rounds.
    moved: RepartitionReport,
}

impl Repartitioning<'_> {
    fn run(&mut self) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
        loop {
            self.tasks.refresh()?;
            let mut survey = self.surveyor.survey(&self.tasks)?;
            let is_done = survey.is_done && self.plan.as_ref().is_none_or(needs_nothing);
            let mut has_finished = is_done;
            // Tasks that an interrupted run has closed must be reopened even after a refusal, since lanes
            // may have to be drained.
            let must_close = survey.may_move() && !is_done || self.tasks.is_any_closed();
            if must_close && !self.request.dry_run {
                survey = self
                    .round()
                    .map_err(|error| RepartitionError::Unfinished(Box::new(error)))?;
                has_finished = survey.may_move() && survey.step == NextStep::Finish;
            }
            let has_moved = must_close && survey.may_move();
            let report = survey.report;
            let outcome = if !report.refusals.is_empty() {
                RepartitionOutcome::Refused
            } else if has_finished && report.partitions < report.source_partitions {
                RepartitionOutcome::SourceHasMorePartitions
            } else if has_finished {
                RepartitionOutcome::Done
            } else if self.request.dry_run {
                RepartitionOutcome::WouldChange
            } else {
                if has_moved {
                    self.moved.add_moves(&report);
                }
                self.progress.show(&report.waits);
                thread::sleep(POLL_INTERVAL);
                continue;
            };
            return Ok((outcome, report));
        }
    }

    /// Closes the tasks, moves what may move, and reopens them. Returns what it has found in between.
    fn round(&mut self) -> Result<Survey, RepartitionError> {
        let has_copier = self.tasks.pipeline().policy.sources.is_some();
        if !has_copier {
            self.apply_plan()?;
        }
        let closure = self.tasks.close(&mut self.progress)?;
        let mut survey = self.surveyor.survey(&self.tasks)?;
        if let Closure::Refused(reason) = closure {
            survey.report.refusals = vec![reason];
        }
        if !survey.may_move() {
            self.tasks.reopen()?;
            return Ok(survey);
        }
        if has_copier {
            // The copier places records by the input topic's partition count, so it must not run
            // between that change and the move.
            self.tasks.begin_move(survey.layout)?;
            self.apply_plan()?;
        }
        self.tasks.move_keys(&survey)?;
        Ok(survey)
    }

    fn apply_plan(&mut self) -> Result<(), RepartitionError> {
        if let Some(plan) = self.plan.take() {
            admin::apply(self.tasks.topology(), &plan)?;
        }
        Ok(())
    }
}

/// A limit that is too low does not concern the keys.
fn needs_nothing(plan: &TopicPlan) -> bool {
    let mut changes = plan.steps().iter().map(|step| &step.change);
    changes.all(|change| matches!(change, TopicAction::Keep { .. } | TopicAction::Drain { .. }))
}

/// The partition count of the tasks' source after the plan.
fn partition_count(plan: &TopicPlan, source: &TopicName) -> Option<NonZeroU32> {
    let step = plan
        .steps()
        .iter()
        .find(|step| step.topic == source.as_str())?;
    let TopicAction::Grow { to, .. } = step.change else {
        return plan.kept(source);
    };
    NonZeroU32::new(to.try_into().ok()?)
}
