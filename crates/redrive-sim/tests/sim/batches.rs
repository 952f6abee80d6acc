//! Seeds whose handler takes batches. Every record of a batch passes the checks of a single call.

use std::collections::BTreeSet;

use redrive_core::config::policy::OrderMode;
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::worker::batch::{Batch, BatchResult, OutcomeScope};
use redrive_core::worker::invariant::Invariant;
use redrive_engine::Input;

use super::checker::broken;
use super::coverage::Situation;
use super::lineage::RecordOrigin;
use super::planted_bugs::Bug;
use super::source::HandlerHealth;
use super::world::{Step, WorkerStep, World};

pub(crate) use redrive_sim::batches::{FIRST_SEED, limits};

/// What the seeds must reach with more than one record in a call.
pub(crate) const EXPECTED: [&str; 10] = [
    "no guard",
    "park",
    "latest",
    "contiguous",
    "full",
    "several tasks",
    "mixed outcomes",
    "split",
    "failed as a whole",
    "cancelled",
];

impl World {
    pub(crate) fn handle_batch(&mut self, slot: usize, Batch { id, deliveries }: Batch) {
        let answers: Vec<_> = deliveries
            .iter()
            .map(|delivery| self.handler_response(delivery))
            .collect();
        let takes = answers.iter().map(|(_, takes)| *takes).max().unwrap();
        let mut outcomes: Vec<_> = answers.into_iter().map(|(outcome, _)| outcome).collect();
        // A connection does not fail because of one record. That would stop its batches until their
        // deadline, since such a failure uses no attempt.
        for outcome in &mut outcomes {
            if let (HandlerHealth::Well, Outcome::Failed(failure)) = (self.mood.0, outcome)
                && failure.cause == Cause::NotSent
            {
                failure.cause = Cause::status(500);
            }
        }
        // Some handlers report on each record. Others fail at the first bad one.
        let is_atomic = self.plan.seed.is_multiple_of(2) && !self.plan.is_calm();
        let of_call = outcomes.iter().find(|outcome| match cause(outcome) {
            Some(Cause::NotSent | Cause::TimedOut) => true,
            Some(_) => is_atomic,
            None => false,
        });
        let scope = match of_call.cloned() {
            Some(failure) => {
                outcomes.fill(failure);
                OutcomeScope::Call
            }
            None => OutcomeScope::Record,
        };

        let rejection = outcomes
            .iter()
            .find(|outcome| cause(outcome) == Some(&Cause::status(422)));
        if let Some(rejection) = rejection
            .cloned()
            .filter(|_| self.bug == Some(Bug::BatchRejectedWhole))
        {
            outcomes.fill(rejection);
        }
        let ids: BTreeSet<_> = deliveries
            .iter()
            .map(|delivery| delivery.envelope.event_id())
            .collect();
        let max_records = limits(self.plan.seed).max_records;
        if ids.len() != deliveries.len() || ids.len() > max_records {
            let detail = format!("a batch of {} records has {ids:?}", deliveries.len());
            self.check(broken(Invariant::ONE_CALL_PER_KEY, detail));
        }
        let mut survives = true;
        for (delivery, outcome) in deliveries.iter().zip(&outcomes) {
            survives &= self.begin_execution(slot, delivery, outcome);
        }
        if !survives {
            self.end_process(slot);
            return self.after(takes, Step::Start(slot));
        }
        let outcomes = deliveries
            .iter()
            .map(|delivery| delivery.id)
            .zip(outcomes)
            .collect();
        let mut result = BatchResult {
            id,
            excluded: Vec::new(),
            outcomes,
            scope,
        };
        // A worker cancels a batch when it loses one of its tasks. The engine does not rely on that.
        let first = deliveries[0].id.partition;
        let has_several = deliveries
            .iter()
            .any(|delivery| delivery.id.partition != first);
        if has_several && id.0.is_multiple_of(7) && !self.plan.is_calm() {
            cancel(&mut result);
            for delivery in &deliveries {
                self.checker
                    .note_doubt(RecordOrigin::of(&delivery.envelope));
            }
        }
        self.note_batch(&result, max_records);
        self.worker_after(slot, takes, WorkerStep::BatchEnds(result));
    }

    pub(crate) fn batch_ends(&mut self, slot: usize, result: BatchResult) {
        let process = self.slots[slot].process();
        for (id, outcome) in &result.outcomes {
            if is_split(&result) || result.scope == OutcomeScope::Cancelled {
                self.checker.on_uncounted_call(process, *id);
            } else {
                self.checker.on_handler_response(process, *id, outcome);
                if result.scope == OutcomeScope::Call && result.outcomes.len() > 1 {
                    self.checker.on_shared_failure(process, *id);
                }
            }
            self.checker.handler_ends(process, *id);
        }
        if let Some(machine) = &mut self.slots[slot].machine {
            machine.ended_batches.push_back(result);
            self.feed(slot, Input::Tick);
        }
    }

    fn note_batch(&mut self, result: &BatchResult, max_records: usize) {
        let records = &result.outcomes;
        let order = &self.plan.policy.order;
        let tasks: BTreeSet<_> = records.iter().map(|(id, _)| id.partition).collect();
        let failed = records
            .iter()
            .filter(|(_, outcome)| cause(outcome).is_some())
            .count();
        let reached = [
            !order.keeps_state(),
            order.parks(),
            matches!(order.mode, OrderMode::Latest(_)),
            order.mode.is_contiguous(),
            records.len() == max_records,
            tasks.len() > 1,
            0 < failed && failed < records.len(),
            is_split(result),
            result.scope == OutcomeScope::Call && !is_split(result),
            result.scope == OutcomeScope::Cancelled,
        ];
        for (name, is_reached) in EXPECTED.into_iter().zip(reached) {
            if is_reached && records.len() > 1 {
                self.reached.insert(Situation::Batch(name));
            }
        }
    }
}

fn cancel(result: &mut BatchResult) {
    result.scope = OutcomeScope::Cancelled;
    for (_, outcome) in &mut result.outcomes {
        *outcome = Outcome::Failed(Failure::new(Cause::Cut, ""));
    }
}

/// Whether the engine must send the records again without counting this call.
fn is_split(result: &BatchResult) -> bool {
    let cause = cause(&result.outcomes[0].1);
    result.scope == OutcomeScope::Call
        && result.outcomes.len() > 1
        && matches!(
            cause,
            Some(Cause::Status {
                status: 422 | 500,
                ..
            })
        )
}

const fn cause(outcome: &Outcome) -> Option<&Cause> {
    match outcome {
        Outcome::Done(_) => None,
        Outcome::Failed(failure) => Some(&failure.cause),
    }
}
