//! Tracks the situations that the seeds reach, so that a test can detect gaps in coverage.

use std::collections::BTreeSet;

use redrive_core::config::options::CommitOrder;
use redrive_core::operator::control::{Reply, RequestStatus};
use redrive_core::record::class::Reason;
use redrive_core::record::replay::ReplayResult;
use redrive_core::state::finished::{FinishedOffsets, RestoredFinished};
use redrive_core::worker::event::{
    AbortCause, Dropped, LaneStart, Part, Report, Restored, Suspects, TransactionResult,
};
use redrive_core::worker::fate::Fate;
use redrive_core::worker::invariant::Breach;

use super::plan::{LostResponse, MicroStep, WorkerFault};
use super::world::World;

/// A situation that a normal test run must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Situation {
    Struck(MicroStep, &'static str),
    Ended(&'static str),
    ReadBackCommitted,
    ReadBackAborted,
    Twin,
    Blocked,
    Unblocked,
    Unanswered,
    Answering,
    Answered,
    Retried,
    Hopped,
    Held,
    Recalled,
    Full,
    Breaker(&'static str),
    Found(&'static str),
    Paused,
    Dead(&'static str),
    Dropped(Dropped),
    GivenBackWhileRunning,
    Replayed(ReplayResult),
    Obeyed(&'static str),
    Declined(&'static str),
    /// A variant or a form of an input.
    Input(&'static str),
    /// A control command.
    Command(&'static str),
    /// A state that only swarm seeds have.
    Swarm(&'static str),
    /// A call with several records.
    Batch(&'static str),
    /// A state that only out-of-order commits have.
    OutOfOrder(&'static str),
}

/// The operator commands for cases and waiting records.
const COMMANDS: [&str; 6] = ["claim", "release", "close", "reopen", "expedite", "cancel"];

/// The situations reached so far.
pub(crate) type Reached = BTreeSet<Situation>;

/// The name of a worker fault.
pub(crate) const fn word(strike: WorkerFault) -> &'static str {
    match strike {
        WorkerFault::Crash(_) => "crash",
        WorkerFault::Pause(_) => "pause",
        WorkerFault::Delay(_) => "delay",
        WorkerFault::Expel(_) => "expel",
        WorkerFault::SelfLoss(_) => "self-loss",
        WorkerFault::Twin => "twin",
        WorkerFault::Verdict(LostResponse::RequestLost) => "request-lost",
        WorkerFault::Verdict(LostResponse::ReplyLost) => "reply-lost",
        WorkerFault::Verdict(LostResponse::RequestLate(_)) => "request-late",
        WorkerFault::Verdict(LostResponse::Repeated(_)) => "repeated",
        WorkerFault::Passing => "passing",
    }
}

/// The situations that a report indicates.
fn of_report(report: &Report) -> Vec<Situation> {
    match report {
        Report::Blocked {
            part: Part::Records,
            ..
        } => vec![Situation::Blocked],
        Report::Unblocked {
            part: Part::Records,
            ..
        } => vec![Situation::Unblocked],
        Report::Blocked {
            part: Part::Requests,
            ..
        } => vec![Situation::Unanswered],
        Report::Unblocked {
            part: Part::Requests,
            ..
        } => vec![Situation::Answering],
        Report::Answered { reply, .. } => of_reply(reply)
            .into_iter()
            .chain([Situation::Answered])
            .collect(),
        Report::Replayed(result, _) => vec![Situation::Replayed(*result)],
        Report::Breaker(state) => vec![Situation::Breaker(state.as_str())],
        Report::Pause { .. } => vec![Situation::Paused],
        Report::HeldLimitReached { .. } => vec![Situation::Full],
        Report::KeysExpired { .. } => vec![Situation::Swarm("forgotten")],
        Report::CrashIsolationStarted { .. }
        | Report::CrashIsolationEnded { .. }
        | Report::OutageStarted
        | Report::OutageEnded
        | Report::HeldLimitCleared { .. }
        | Report::RetriesMissing { .. }
        | Report::HeldLost { .. }
        | Report::Stale { .. }
        | Report::RepeatsAccepted { .. }
        | Report::InvariantViolated(_) => Vec::new(),
    }
}

pub(crate) fn of_fate(fate: &Fate) -> Option<Situation> {
    match fate {
        Fate::Filtered => Some(Situation::Input("filtered")),
        Fate::Emit | Fate::Returned | Fate::InProgress | Fate::Defer | Fate::Answered => None,
        Fate::Retry(_) => Some(Situation::Retried),
        Fate::Hop => Some(Situation::Hopped),
        Fate::Hold => Some(Situation::Held),
        Fate::Drop(why) => Some(Situation::Dropped(*why)),
        Fate::DeadLetter(verdict) => Some(Situation::Dead(match verdict.reason {
            Reason::Exhausted => "exhausted",
            Reason::Expired => "expired",
            Reason::Lethal => "lethal",
            Reason::Deadline => "deadline",
            Reason::NoOperationId => "no-operation-id",
            Reason::NoKey => "no-key",
            Reason::NoVersion => "no-version",
            Reason::VersionConflict => "version-conflict",
            Reason::VersionGap => "version-gap",
            Reason::VersionBeforeFirst => "version-before-first",
            Reason::PredecessorDead => "predecessor-dead",
            Reason::DecodeFailed => "decode-failed",
            Reason::UnknownSchema => "unknown-schema",
            Reason::BadControlHeader => "bad-control-header",
            Reason::BadHeaderName => "bad-header-name",
            Reason::TooLarge => "too-large",
            Reason::Refused => "refused",
            Reason::Cancelled => "cancelled",
            Reason::Pending | Reason::Connect | Reason::Cut | Reason::Timeout => "unknown",
            Reason::Http(_) | Reason::Named(_) => "permanent",
            _ => unreachable!("a new reason needs a situation"),
        })),
    }
}

fn of_reply(reply: &Reply) -> Option<Situation> {
    let command = reply.head.command.as_deref()?;
    let word = COMMANDS
        .into_iter()
        .find(|word| command.starts_with(word))?;
    Some(match reply.answer.decision.status() {
        RequestStatus::Obeyed => Situation::Obeyed(word),
        RequestStatus::Refused => Situation::Declined(word),
    })
}

/// The situation for a transaction's result.
pub(crate) const fn of_result(result: &TransactionResult) -> Situation {
    Situation::Ended(match result {
        TransactionResult::Committed => "committed",
        TransactionResult::Aborted(AbortCause::Refused {
            suspects: Suspects::Each(_),
            ..
        }) => "refused",
        TransactionResult::Aborted(AbortCause::Refused { .. }) => "batch refused",
        TransactionResult::Aborted(_) => "aborted",
        TransactionResult::Fenced { .. } => "fenced",
        TransactionResult::Unknown => "unknown",
    })
}

/// The situations that the plain seeds must reach.
pub(crate) fn expected() -> Reached {
    let strikes = ["crash", "pause", "expel", "self-loss", "twin", "delay"];
    let mut expected: Reached = MicroStep::TRANSACT
        .into_iter()
        .flat_map(|micro| strikes.map(|strike| Situation::Struck(micro, strike)))
        .collect();
    let outside = [
        MicroStep::Abort,
        MicroStep::Renew,
        MicroStep::ReadBack,
        MicroStep::Restore,
        MicroStep::Action,
        MicroStep::Event,
    ];
    expected.extend(outside.map(|micro| Situation::Struck(micro, "crash")));
    expected.extend(
        [
            "committed",
            "aborted",
            "fenced",
            "unknown",
            "refused",
            "batch refused",
        ]
        .map(Situation::Ended),
    );
    let reasons = [
        "exhausted",
        "deadline",
        "no-operation-id",
        "bad-control-header",
        "bad-header-name",
        "no-key",
        "no-version",
        "version-conflict",
        "version-gap",
        "too-large",
        "refused",
        "unknown",
        "permanent",
    ];
    expected.extend(reasons.map(Situation::Dead));
    expected.extend([
        Situation::ReadBackCommitted,
        Situation::ReadBackAborted,
        Situation::Twin,
        Situation::Blocked,
        Situation::Unblocked,
        Situation::Unanswered,
        Situation::Answering,
        Situation::Answered,
        Situation::Retried,
        Situation::Hopped,
        Situation::Held,
        Situation::Recalled,
        Situation::Full,
        Situation::Dropped(Dropped::Stale),
        Situation::Dropped(Dropped::Duplicate),
        Situation::GivenBackWhileRunning,
    ]);
    expected
}

/// The situations that the seeds with a failure policy must reach.
pub(crate) fn expected_with_failure_policy() -> Reached {
    let mut expected = Reached::from([
        Situation::Paused,
        Situation::Dead("lethal"),
        Situation::Dead("expired"),
    ]);
    expected.extend(["failing", "dead-letter-flood", "closing", "closed"].map(Situation::Breaker));
    expected.extend(["applied", "not applied", "pending", "no answer"].map(Situation::Found));
    expected
}

/// The situations that the seeds with operators must reach. Their operators import nothing, and their
/// filter excludes no replay.
pub(crate) fn expected_with_operators() -> Reached {
    let results = ReplayResult::ALL
        .into_iter()
        .filter(|result| !matches!(result, ReplayResult::Imported | ReplayResult::Filtered));
    let mut expected: Reached = results.map(Situation::Replayed).collect();
    expected.extend(COMMANDS.map(Situation::Obeyed));
    expected.extend(COMMANDS.map(Situation::Declined));
    expected.extend([
        Situation::Dead("cancelled"),
        Situation::Dropped(Dropped::Withdrawn),
    ]);
    expected
}

/// The situations that the out-of-order seeds must reach: their own, and the outcomes of all others.
pub(crate) fn expected_out_of_order() -> Reached {
    let own = [
        "all in the metadata",
        "all in the entry",
        "additions to the entry",
        "entry replaced",
        "entry deleted",
        "exact checkpoint",
        "finished in the source",
        "finished in a tier",
        "finished replay",
        "finished while paused",
        "finished with verify",
        "finished with withdrawals",
        "finished in crash isolation",
        "delayed crash",
        "restored",
        "restored in partition order",
        "restored from an exact checkpoint",
        "expired with lower bounds",
        "expired with exact checkpoints",
        "restored after a loss",
        "restored with a long range of doubt",
    ];
    let mut expected = expected();
    expected.retain(|situation| !matches!(situation, Situation::Struck(..)));
    expected.extend(expected_with_failure_policy());
    expected.extend(expected_with_operators());
    expected.extend(own.map(Situation::OutOfOrder));
    expected
}

impl World {
    /// Notes the situation in which a worker restores finished offsets.
    pub(crate) fn note_restored(&mut self, slot: usize, found: &Restored) {
        let finished = &found.finished;
        let is_stale = |lane: &LaneStart| matches!(lane, LaneStart::Stale { .. });
        let is_stale = found.lanes.iter().any(is_stale);
        if found.is_mark_missing {
            self.reached.insert(Situation::OutOfOrder(if is_stale {
                "expired with lower bounds"
            } else {
                "expired with exact checkpoints"
            }));
        }
        if finished.lanes.values().all(FinishedOffsets::is_empty) {
            return;
        }
        let RestoredFinished { lanes, entries, .. } = finished;
        self.log_line(format_args!(
            "w{slot} restores RestoredFinished {{ lanes: {lanes:?}, entries: {entries:?} }}"
        ));
        let machine = self.slots[slot].machine.as_ref().expect("it is running");
        let doubt = found
            .mark
            .map(|mark| mark.recovery.in_doubt_count)
            .filter(|doubt| *doubt > 0);
        let situations = [
            (true, "restored"),
            (
                machine.process_policy.commit_order == CommitOrder::Partition,
                "restored in partition order",
            ),
            (
                found.is_mark_missing && !is_stale,
                "restored from an exact checkpoint",
            ),
            (found.deleted.is_some(), "restored after a loss"),
            (
                doubt > self.plan.policy.most_in_doubt(),
                "restored with a long range of doubt",
            ),
        ];
        let reached = situations.into_iter().filter(|(holds, _)| *holds);
        self.reached
            .extend(reached.map(|(_, name)| Situation::OutOfOrder(name)));
    }

    /// Handles a report from the engine.
    pub(crate) fn report(&mut self, report: &Report) {
        self.reached.extend(of_report(report));
        if self.reached.contains(&Situation::Breaker("failing")) {
            self.checker.note_open_breaker();
        }
        if let Report::Stale { partition, ranges } = report {
            self.accept_repeats(*partition, ranges);
        }
        if let Report::RetriesMissing { .. } | Report::HeldLost { .. } = report {
            self.fail_on_reported_loss(report);
            self.fail_on_stale_blocker(report);
        }
        if let Report::InvariantViolated(breach) = report {
            // The checker must detect a planted bug, not the engine itself.
            if self.bug.is_none() {
                let detail = format!("the engine reports: {}", breach.detail);
                let id = breach.id;
                self.breach.get_or_insert(Breach { id, detail });
            }
        }
    }
}
