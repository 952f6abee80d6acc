//! Adds tasks to a pipeline with `sources`, while no worker runs.

use std::num::NonZeroU32;

use super::progress::Progress;
use super::survey::Surveyor;
use super::tasks::{Closure, Tasks};
use super::{RepartitionError, RepartitionOutcome, RepartitionReport, RepartitionRequest};
use redrive_core::record::position::TopicName;
use redrive_core::state::repartition::{Homes, Layout, Partitioner, opening_entries};
use redrive_kafka::admin;
use redrive_kafka::admin::plan::{PlanVerdict, TopicAction, TopicPlan};
use redrive_topology::model::{Pipeline, Topology};

struct NewTasks<'a> {
    request: &'a RepartitionRequest,
    surveyor: Surveyor<'a>,
    tasks: Tasks<'a>,
    plan: TopicPlan,
    homes: Homes,
}

pub(super) fn run(
    topology: &Topology,
    pipeline: &Pipeline,
    request: &RepartitionRequest,
    on_wait: &mut dyn FnMut(&[String]),
) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
    let plan = admin::plan(topology)?.released();
    if plan.verdict() == PlanVerdict::Refused {
        return Err(RepartitionError::TopicsDiffer);
    }
    let count = partition_count(&plan, &pipeline.source).ok_or(RepartitionError::TopicsDiffer)?;
    let mut new = NewTasks {
        request,
        surveyor: Surveyor::open(&topology.kafka, pipeline, &plan)?,
        tasks: Tasks::open(topology, pipeline, request)?,
        plan,
        homes: Homes::new(Layout::new(Partitioner::Java, count)),
    };
    let report = new.surveyor.survey(&new.tasks, &new.homes)?;
    let outcome = if !report.refusals.is_empty() {
        RepartitionOutcome::Refused
    } else if report.moved == 0 && new.are_placed() {
        RepartitionOutcome::Done
    } else {
        RepartitionOutcome::WouldChange
    };
    // Tasks that an interrupted run has closed must be reopened even after a refusal, since lanes may
    // have to be drained.
    let must_close = outcome == RepartitionOutcome::WouldChange || new.tasks.is_any_closed();
    if request.dry_run || !must_close {
        return Ok((outcome, report));
    }
    new.add(&mut Progress::new(on_wait))
        .map_err(|error| RepartitionError::Unfinished(Box::new(error)))
}

impl NewTasks<'_> {
    /// Whether an earlier run has added them.
    fn are_placed(&self) -> bool {
        let state = self.tasks.state();
        let is_placed = |task| {
            state
                .placement_of(task)
                .is_some_and(|placed| placed.has_cases)
        };
        needs_nothing(&self.plan)
            && !self.tasks.is_any_closed()
            && self.homes.layout().all().all(is_placed)
    }

    /// Closes the tasks, checks again, moves the keys, and lets all tasks start.
    fn add(
        &mut self,
        progress: &mut Progress<'_>,
    ) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
        let closure = self.tasks.close(progress)?;
        let mut report = self.surveyor.survey(&self.tasks, &self.homes)?;
        match closure {
            Closure::Closed => {}
            Closure::Refused(reason) => report.refusals = vec![reason],
            Closure::Cancelled => return Ok((RepartitionOutcome::Cancelled, report)),
        }
        if !report.refusals.is_empty() {
            self.tasks.reopen()?;
            return Ok((RepartitionOutcome::Refused, report));
        }
        // The copier places records by the input topic's partition count, so it must not run between
        // that change and the move.
        let layout = self.homes.layout();
        self.tasks.begin_move(layout)?;
        admin::apply(self.tasks.topology(), &self.plan)?;
        self.tasks.move_keys(&self.homes)?;
        let policy = &self.tasks.pipeline().policy;
        let now = (self.request.clocks)().wall;
        self.tasks
            .start(opening_entries(self.tasks.state(), policy, layout, now))?;
        Ok((RepartitionOutcome::Done, report))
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
