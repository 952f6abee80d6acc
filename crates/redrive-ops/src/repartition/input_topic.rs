//! Adds tasks to a pipeline with `sources`, while no worker runs.

use std::thread;

use super::progress::Progress;
use super::survey::{Survey, Surveyor};
use super::tasks::{Closure, Tasks};
use super::{
    POLL_INTERVAL, RepartitionError, RepartitionOutcome, RepartitionReport, RepartitionRequest,
    needs_nothing, partition_count,
};
use redrive_core::state::repartition::{Layout, NextStep, Partitioner};
use redrive_kafka::admin;
use redrive_kafka::admin::plan::{PlanVerdict, TopicPlan};
use redrive_topology::model::{Pipeline, Topology};

pub(super) fn run(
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
        partitioner: Partitioner::Java,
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
