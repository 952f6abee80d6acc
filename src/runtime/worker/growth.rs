//! Leads a growth of the source. The owner of the first task runs on a thread what `topics grow` runs.
//!
//! The restorer reports whether a growth is needed. This module decides when a run starts, and what an
//! operator is told about its end.

use std::error::Error;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;
use std::{io, iter, thread};

use crossbeam_channel::Receiver;

use crate::runtime::clock::Clock;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::mailbox::WorkerMessage;
use crate::runtime::worker::reporter::Reporter;
use redrive_core::time::Monotonic;
use redrive_kafka::admin;
use redrive_kafka::client::error::AdminError;
use redrive_kafka::operator::control_client::Actor;
use redrive_ops::repartition::{
    self, CancelFlag, RepartitionOutcome, RepartitionReport, RepartitionRequest, Until,
};
use redrive_telemetry::event;
use redrive_telemetry::event::acl_hint;
use redrive_topology::model::{Pipeline, Topology};

/// The producers count as switched after this long without a record by the old partition count. A later
/// one costs only further rounds.
const SETTLE: Duration = Duration::from_secs(30);
/// The pause after a run. It doubles while a growth stays needed, because each run reads the state topic.
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Errors that may be transient block the task once this many runs in a row have failed.
const MOST_FAILURES: u32 = 3;
/// How long a shutdown waits for a cancelled run. The next leader continues it in any case.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct GrowthLeader {
    /// Has only the worker's pipeline.
    topology: Arc<Topology>,
    clock: Clock,
    messages: Sender<WorkerMessage>,
    run: Option<Run>,
    backoff: Backoff,
    is_shutting_down: bool,
}

/// A message from the thread of a run.
#[derive(Debug)]
pub(crate) enum GrowthEvent {
    Waits(String),
    Ended(Result<Option<Box<RepartitionReport>>, Obstacle>),
}

/// Why a run has not finished. Each text is one line with the cause and the next step.
#[derive(Debug)]
pub(crate) enum Obstacle {
    NeedsOperator(String),
    MayBeTransient(String),
}

#[derive(Debug)]
struct Run {
    cancel: CancelFlag,
    /// Carries no messages. It disconnects when the thread exits.
    ended: Receiver<()>,
}

#[derive(Debug, Default)]
struct Backoff {
    not_before: Monotonic,
    pause: Duration,
    /// The runs in a row that have failed.
    failures: u32,
}

impl GrowthLeader {
    pub(super) fn new(
        topology: Arc<Topology>,
        clock: Clock,
        messages: Sender<WorkerMessage>,
    ) -> Self {
        Self {
            topology,
            clock,
            messages,
            run: None,
            backoff: Backoff::default(),
            is_shutting_down: false,
        }
    }

    /// Starts a run, unless one is in progress or has just ended.
    pub(super) fn on_needed(&mut self, reporter: &Reporter) -> io::Result<()> {
        let is_due = self.clock.mono() >= self.backoff.not_before;
        if is_due && self.run.is_none() && !self.is_shutting_down {
            event::growth::started(reporter.telemetry());
            self.run = Some(self.spawn()?);
        }
        Ok(())
    }

    pub(super) fn on_not_needed(&mut self, reporter: &mut Reporter) {
        self.backoff = Backoff::default();
        reporter.set_growth_problem(None);
    }

    pub(super) fn on_event(&mut self, message: GrowthEvent, reporter: &mut Reporter) {
        let result = match message {
            GrowthEvent::Waits(wait) => {
                event::growth::waits(reporter.telemetry(), &wait);
                // A run waits for tasks to close before it can know whether it gets further than the last.
                if !wait.ends_with(repartition::TO_CLOSE) {
                    self.backoff.failures = 0;
                    reporter.set_growth_problem(None);
                }
                return;
            }
            GrowthEvent::Ended(result) => result,
        };
        let run = self.run.take();
        if run.is_none_or(|run| run.cancel.is_cancelled()) {
            return;
        }
        self.backoff.wait_from(self.clock.mono());
        match result {
            Ok(report) => {
                self.backoff.failures = 0;
                reporter.set_growth_problem(None);
                if let Some(report) = report {
                    let telemetry = reporter.telemetry();
                    event::growth::finished(telemetry, report.partitioner, report.moved);
                }
            }
            Err(obstacle) => match self.backoff.escalate(obstacle) {
                Obstacle::NeedsOperator(problem) => reporter.set_growth_problem(Some(problem)),
                Obstacle::MayBeTransient(detail) => {
                    event::growth::failed(reporter.telemetry(), &detail);
                }
            },
        }
    }

    /// The worker loses the first task. Its next owner continues.
    pub(super) fn resign(&mut self, reporter: &mut Reporter) {
        self.cancel();
        self.on_not_needed(reporter);
    }

    pub(super) fn on_shutdown(&mut self) {
        self.is_shutting_down = true;
        self.cancel();
    }

    fn cancel(&self) {
        if let Some(run) = &self.run {
            run.cancel.cancel();
        }
    }

    fn spawn(&self) -> io::Result<Run> {
        let cancel = CancelFlag::default();
        let request = RepartitionRequest {
            partitioner: None,
            partitions: None,
            accept_misplaced: false,
            settle: SETTLE,
            dry_run: false,
            actor: Actor {
                by: "redrive".to_owned(),
                ticket: None,
            },
            clocks: self.clock.shared(),
            until: Until::Finished,
            cancel: cancel.clone(),
        };
        let topology = Arc::clone(&self.topology);
        let messages = self.messages.clone();
        let (ends, ended) = crossbeam_channel::bounded(0);
        let work = move || {
            let _abort = AbortOnPanic;
            // Fails only if the worker has stopped.
            let send = |message| drop(messages.send(WorkerMessage::Growth(message)));
            let mut on_wait = |waits: &[String]| send(GrowthEvent::Waits(waits.join("; ")));
            for pipeline in &topology.pipelines {
                let result = lead(&topology, pipeline, &request, &mut on_wait);
                send(GrowthEvent::Ended(result));
            }
            drop(ends);
        };
        thread::Builder::new().name("growth".into()).spawn(work)?;
        Ok(Run { cancel, ended })
    }
}

impl Drop for GrowthLeader {
    fn drop(&mut self) {
        self.cancel();
        if let Some(run) = &self.run {
            let _ = run.ended.recv_timeout(JOIN_TIMEOUT);
        }
    }
}

impl Backoff {
    fn wait_from(&mut self, now: Monotonic) {
        self.pause = (self.pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        self.not_before = now.plus(self.pause);
    }

    /// Counts a failed run.
    fn escalate(&mut self, obstacle: Obstacle) -> Obstacle {
        self.failures = self.failures.saturating_add(1);
        match obstacle {
            Obstacle::MayBeTransient(text) if self.failures >= MOST_FAILURES => {
                Obstacle::NeedsOperator(text)
            }
            Obstacle::MayBeTransient(_) | Obstacle::NeedsOperator(_) => obstacle,
        }
    }
}

/// Returns the report of a run that is done.
fn lead(
    topology: &Topology,
    pipeline: &Pipeline,
    request: &RepartitionRequest,
    on_wait: &mut dyn FnMut(&[String]),
) -> Result<Option<Box<RepartitionReport>>, Obstacle> {
    let name = &pipeline.name;
    // A run adds them too, but only after it has read the whole state.
    admin::add_partitions(topology).map_err(|error| {
        if let AdminError::Refused { .. } = error {
            Obstacle::NeedsOperator(format!(
                "cannot add partitions: {}; grant the workers Alter on redrive's topics (`redrive acls` \
                 lists the required ACLs), or run with the provisioner's ACLs too: redrive topics grow {name}",
                cause(&error)
            ))
        } else {
            obstacle(&error, name)
        }
    })?;
    let (outcome, report) = repartition::run(topology, pipeline, request, on_wait)
        .map_err(|error| obstacle(&error, name))?;
    match outcome {
        RepartitionOutcome::Done => Ok(Some(Box::new(report))),
        RepartitionOutcome::Cancelled | RepartitionOutcome::WouldChange => Ok(None),
        RepartitionOutcome::Refused => {
            let refusals = report
                .refusals
                .iter()
                .map(|refusal| repartition::without_keys(refusal));
            Err(Obstacle::NeedsOperator(one_line(
                &Vec::from_iter(refusals).join("; "),
            )))
        }
    }
}

fn obstacle(error: &dyn Error, pipeline: &str) -> Obstacle {
    let cause = cause(error);
    let command = format!("redrive topics grow {pipeline}");
    match acl_hint(&cause) {
        Some(hint) => Obstacle::NeedsOperator(format!(
            "{cause}; grant the ACL ({hint}), or run with it: {command}"
        )),
        None => Obstacle::MayBeTransient(format!(
            "{cause}; the worker tries again; to see the whole error: {command}"
        )),
    }
}

/// The innermost error, without the hint that a command would print.
fn cause(error: &dyn Error) -> String {
    let sources = iter::successors(error.source(), |&source| source.source());
    let text = sources
        .last()
        .map_or_else(|| error.to_string(), ToString::to_string);
    text.lines().next().unwrap_or_default().to_owned()
}

/// `status` takes a command at the end, after a colon, for the next step.
fn one_line(refusal: &str) -> String {
    let text = refusal.replace("\nhint:", ";");
    let ending = text.strip_suffix('`');
    match ending.and_then(|text| text.rsplit_once(" `redrive ")) {
        Some((before, arguments)) => format!("{before}: redrive {arguments}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_kafka::client::error::OpsError;
    use redrive_ops::repartition::RepartitionError;

    fn failed_write(detail: &str) -> Obstacle {
        let error = OpsError::Transaction {
            id: "shop.orders.grow".to_owned(),
            detail: detail.to_owned(),
        };
        let error = RepartitionError::Unfinished(Box::new(error.into()));
        obstacle(&error, "orders")
    }

    #[test]
    fn the_pause_between_runs_doubles_up_to_a_limit() {
        let mut backoff = Backoff::default();
        let pauses = [(); 5].map(|()| {
            backoff.wait_from(Monotonic::default());
            backoff.not_before.since(Monotonic::default()).as_secs()
        });
        assert_eq!(pauses, [4, 8, 16, 30, 30]);
    }

    #[test]
    fn a_missing_acl_needs_an_operator_at_once_and_names_the_command() {
        let obstacle = failed_write("Transactional Id authorization failed");
        let Obstacle::NeedsOperator(text) = Backoff::default().escalate(obstacle) else {
            panic!("it counts as transient");
        };
        assert!(text.starts_with("transactional id `shop.orders.grow`"));
        assert!(text.ends_with(": redrive topics grow orders"), "{text}");
    }

    #[test]
    fn another_error_needs_an_operator_only_if_it_repeats() {
        let mut backoff = Backoff::default();
        let needs_operator = [(); 3].map(|()| {
            let obstacle = backoff.escalate(failed_write("timed out"));
            matches!(obstacle, Obstacle::NeedsOperator(_))
        });
        assert_eq!(needs_operator, [false, false, true]);
    }

    #[test]
    fn a_refusal_ends_with_its_command() {
        assert_eq!(
            one_line("none fits\nhint: run `redrive topics grow orders --partitioner custom`"),
            "none fits; run: redrive topics grow orders --partitioner custom"
        );
    }
}
