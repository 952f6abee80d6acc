//! Runs the rounds in which a pipeline with one `source` follows its growth.
//!
//! The tasks run while the planner surveys them. If a round is due, they are closed and surveyed again,
//! and only that second plan is carried out.

use std::thread;
use std::time::Duration;

use super::logs::KafkaLogs;
use super::progress::Progress;
use super::tasks::{Closure, Tasks};
use super::{RepartitionError, RepartitionOutcome, RepartitionReport, RepartitionRequest, Until};
use redrive_core::state::repartition::{
    Partitioner, Plan, Planner, PlannerOptions, Refusal, Step, Survey,
};
use redrive_core::text::count::counted;
use redrive_core::time::{Monotonic, format_duration};
use redrive_kafka::admin;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::client::error::{AdminError, OpsError};
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_telemetry::event::acl_hint;
use redrive_topology::model::{Pipeline, Topology};

/// The default `metadata.max.age.ms` of the Java client, and the refresh interval of librdkafka.
const METADATA_AGE: Duration = Duration::from_secs(300);

/// The pause after a survey or a round: its least length, and its multiple of their duration. While the
/// tasks have limits, all keys wait for the next round. Afterwards, a round interrupts the healthy keys.
const PAUSE_WITH_LIMITS: (Duration, u32) = (Duration::from_secs(1), 1);
const PAUSE_WITHOUT_LIMITS: (Duration, u32) = (Duration::from_secs(2), 5);
/// The pause that leaves a round to another run, which has fenced this one. It grows with each
/// failed round.
const PAUSE_WHEN_FENCED: Duration = Duration::from_secs(3);
/// A run fails once this many rounds in a row could not be written.
const MOST_FAILED_ROUNDS: u32 = 5;
/// How soon a pause ends after a cancellation.
const CANCEL_INTERVAL: Duration = Duration::from_millis(100);

struct Rounds<'a> {
    request: &'a RepartitionRequest,
    tasks: Tasks<'a>,
    reader: RangeReader,
    planner: Planner,
    progress: Progress<'a>,
    report: RepartitionReport,
    /// The partition count that redrive's own topics are known to have.
    own_partitions: Option<u32>,
    failed_rounds: u32,
    /// Since when the current survey and round have worked. The wait for the tasks does not count, because
    /// the assignment of new partitions alone can take 30 s.
    busy_since: Monotonic,
}

/// Why a run ends before it is done.
enum Interruption {
    Refused(String),
    Cancelled,
    Failed(RepartitionError),
}

impl<E: Into<RepartitionError>> From<E> for Interruption {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

pub(super) fn run(
    topology: &Topology,
    pipeline: &Pipeline,
    request: &RepartitionRequest,
    on_wait: &mut dyn FnMut(&[String]),
) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
    let mut rounds = Rounds {
        request,
        tasks: Tasks::open(topology, pipeline, request)?,
        reader: RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?,
        planner: Planner::new(PlannerOptions {
            partitioner: request.partitioner,
            accept_misplaced: request.accept_misplaced,
            settle: request.settle,
            metadata_age: METADATA_AGE,
        }),
        progress: Progress::new(on_wait),
        report: RepartitionReport::default(),
        own_partitions: None,
        failed_rounds: 0,
        busy_since: Monotonic::default(),
    };
    let outcome = match rounds.run() {
        Ok(outcome) => outcome,
        Err(Interruption::Refused(reason)) => {
            rounds.report.refusals.push(reason);
            RepartitionOutcome::Refused
        }
        Err(Interruption::Cancelled) => RepartitionOutcome::Cancelled,
        Err(Interruption::Failed(error)) => return Err(error),
    };
    Ok((outcome, rounds.report))
}

impl Rounds<'_> {
    /// A worker and the command may both run. Neither starts over when the other fences it, or both could
    /// wait for the producers for ever.
    fn run(&mut self) -> Result<RepartitionOutcome, Interruption> {
        loop {
            match self.run_until_fenced() {
                Err(Interruption::Failed(error))
                    if may_be_fenced(&error) && self.failed_rounds < MOST_FAILED_ROUNDS =>
                {
                    self.failed_rounds += 1;
                    self.pause(PAUSE_WHEN_FENCED * self.failed_rounds)?;
                    self.tasks =
                        Tasks::open(self.tasks.topology(), self.tasks.pipeline(), self.request)?;
                }
                result => return result,
            }
        }
    }

    fn run_until_fenced(&mut self) -> Result<RepartitionOutcome, Interruption> {
        loop {
            self.busy_since = self.now();
            self.tasks.refresh()?;
            let survey = self.survey();
            if self.request.dry_run {
                return self.preview(&survey?);
            }
            let mut plan = match survey {
                // An interrupted run has closed them, and their retries can continue.
                Err(Interruption::Refused(_)) if self.tasks.is_any_closed() => self.round()?,
                survey => survey?,
            };
            if plan.step == Step::Round {
                self.tasks.read_cases(plan.homes.layout())?;
                plan = self.round()?;
            }
            let is_placed = !plan.has_limits();
            if plan.step == Step::Done || is_placed && self.request.until == Until::Placed {
                self.grow_topics()?;
                return Ok(RepartitionOutcome::Done);
            }
            if !self.tasks.has_workers() {
                let reason = "the backlog is too long for one round\nhint: start the workers, which continue";
                let is_custom = plan.homes.layout().partitioner == Partitioner::Custom;
                return match self.request.until {
                    // The workers wait for the producers, and then lift the limits.
                    Until::Placed if is_custom => Ok(RepartitionOutcome::Done),
                    Until::Placed => Err(Interruption::Refused(reason.to_owned())),
                    Until::Finished => Err(Interruption::Cancelled),
                };
            }
            self.progress.show(&[self.describe_wait(&plan)]);
            let (least, multiple) = if is_placed {
                PAUSE_WITHOUT_LIMITS
            } else {
                PAUSE_WITH_LIMITS
            };
            self.pause(least.max(self.now().since(self.busy_since) * multiple))?;
        }
    }

    /// Closes the tasks, moves what may move, and lets them start again.
    fn round(&mut self) -> Result<Plan, Interruption> {
        self.grow_topics()?;
        let result = self.close_and_move();
        result.map_err(|interruption| match interruption {
            Interruption::Failed(error) => RepartitionError::Unfinished(Box::new(error)).into(),
            Interruption::Refused(_) | Interruption::Cancelled => interruption,
        })
    }

    fn close_and_move(&mut self) -> Result<Plan, Interruption> {
        let asked = self.now();
        let closure = self.tasks.close(&mut self.progress)?;
        self.busy_since = self.busy_since.plus(self.now().since(asked));
        let survey = match closure {
            Closure::Closed => self.survey(),
            Closure::Refused(reason) => Err(Interruption::Refused(reason)),
            Closure::Cancelled => Err(Interruption::Cancelled),
        };
        if matches!(survey, Err(Interruption::Refused(_))) {
            self.tasks.reopen()?;
        }
        let mut plan = survey?;
        // The source may have grown again.
        self.grow_topics()?;
        let moved = self.tasks.move_keys(&plan.homes)?;
        self.report.add_moves(&moved);
        let state = self.tasks.state();
        self.tasks
            .write_in_batches(plan.turn_entries(state).map(|put| vec![put]))?;
        let now = (self.request.clocks)().wall;
        self.tasks
            .start(plan.opening_entries(state, &self.tasks.pipeline().policy, now))?;
        self.failed_rounds = 0;
        plan.step = Step::Wait;
        Ok(plan)
    }

    fn survey(&mut self) -> Result<Plan, Interruption> {
        let now = self.now();
        let pipeline = self.tasks.pipeline();
        let state = self.tasks.state();
        if let Some((task, _)) = state.unreadable.first() {
            return Err(Interruption::Refused(format!(
                "a state entry of task {task} cannot be read\n\
                 hint: a newer redrive may have written it: run that version"
            )));
        }
        // A worker that starts later notices a late producer, unless the partitioner is custom.
        self.planner.options.settle = if self.tasks.has_workers() {
            self.request.settle
        } else {
            Duration::ZERO
        };
        let logs = KafkaLogs::open(&self.reader, pipeline, state)?;
        let survey =
            self.planner
                .survey(&pipeline.policy, state, &logs, self.tasks.started(), now)?;
        let plan = match survey {
            Survey::Plan(plan) => plan,
            Survey::Refused(refusal) => {
                return Err(Interruption::Refused(describe(refusal, pipeline)));
            }
        };
        let layout = plan.homes.layout();
        let count = layout.partitions.get();
        self.report.partitions = count;
        self.report.source_partitions = count;
        self.report.partitioner = Some(layout.partitioner.name());
        self.report.waiting_keys = plan.waiting_keys;
        let least = self.tasks.started().clamp(1, count);
        match self.request.partitions {
            Some(named) if !(least..=count).contains(&named.get()) => {
                Err(Interruption::Refused(format!(
                    "cannot repartition to {named} partitions\nhint: `--partitions` must be from {least} to {count}"
                )))
            }
            Some(_) | None => Ok(plan),
        }
    }

    fn preview(&mut self, plan: &Plan) -> Result<RepartitionOutcome, Interruption> {
        if plan.step == Step::Done {
            return Ok(RepartitionOutcome::Done);
        }
        let moved = self.tasks.count_moves(&plan.homes)?;
        self.report.add_moves(&moved);
        self.report.waits.push(self.describe_wait(plan));
        Ok(RepartitionOutcome::WouldChange)
    }

    /// Gives redrive's own topics the partition count of the last survey.
    fn grow_topics(&mut self) -> Result<(), RepartitionError> {
        if self.own_partitions >= Some(self.report.partitions) {
            return Ok(());
        }
        admin::add_partitions(self.tasks.topology())?;
        self.own_partitions = Some(self.report.partitions);
        Ok(())
    }

    fn describe_wait(&self, plan: &Plan) -> String {
        let source = &self.tasks.pipeline().source;
        let PlannerOptions {
            settle,
            metadata_age,
            ..
        } = self.planner.options;
        if !plan.has_limits() {
            format!(
                "{} with unfinished work in another task",
                counted(plan.waiting_keys, "key")
            )
        } else if plan.homes.layout().partitioner == Partitioner::Custom {
            let time = format_duration(settle.saturating_add(metadata_age));
            format!("the producers of `{source}`, for {time}: their partitioner is unknown")
        } else {
            let time = format_duration(settle);
            format!(
                "the producers of `{source}`, until none has used the old partition count for {time}"
            )
        }
    }

    fn pause(&self, length: Duration) -> Result<(), Interruption> {
        let until = self.now().plus(length);
        while self.now() < until {
            if self.request.cancel.is_cancelled() {
                return Err(Interruption::Cancelled);
            }
            thread::sleep(CANCEL_INTERVAL);
        }
        Ok(())
    }

    fn now(&self) -> Monotonic {
        (self.request.clocks)().mono
    }
}

/// A fenced producer reports one of several errors, depending on the request that notices it.
fn may_be_fenced(error: &RepartitionError) -> bool {
    let RepartitionError::Unfinished(cause) = error else {
        return false;
    };
    match cause.kafka_error() {
        Some(OpsError::Fenced { .. }) => true,
        Some(OpsError::Admin(AdminError::Refused { detail, .. })) => acl_hint(detail).is_none(),
        Some(_) | None => false,
    }
}

/// The cause and the next step.
fn describe(refusal: Refusal, pipeline: &Pipeline) -> String {
    let source = &pipeline.source;
    let name = &pipeline.name;
    match refusal {
        Refusal::Misfit { fits } => format!(
            "this partitioner would not have put the keys of `{source}` where they are\n\
             hint: pass `--partitioner {}`",
            fits.unwrap_or(Partitioner::Custom).name()
        ),
        Refusal::Versions => format!(
            "no known partitioner fits the keys of `{source}`, so every task needs the versions of all \
             keys\nhint: check that the workers have the memory for that, and run \
             `redrive topics grow {name} --partitioner custom`"
        ),
        Refusal::Stops => format!(
            "no known partitioner fits the keys of `{source}`, and the stopped keys are in the value\n\
             hint: replay or close the cases that `redrive versions ls --held` lists"
        ),
    }
}
