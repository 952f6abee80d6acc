//! Logs and counts engine reports: record fates, blocked tasks and invariant violations.

use std::sync::PoisonError;

use tracing::{debug, info, warn};

use crate::Telemetry;
use crate::blocked::{BlockedBy, RecurringWarning};
use crate::event::Partitions;
use crate::notice::{Notice, Subject, raise};
use redrive_core::operator::control::{Reply, RequestId, Trace};
use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::position::{Lane, OffsetRange, Origin, Partition};
use redrive_core::retry::{BREAKER_OPEN, TENANT_LIMIT};
use redrive_core::state::recovery::CrashEvidence;
use redrive_core::time::Monotonic;
use redrive_core::worker::breaker::{BreakerState, Trip};
use redrive_core::worker::event::{Part, Report, Target};
use redrive_core::worker::fate::{Fate, FateCounts};

/// The maximum number of records listed in one log line.
const MAX_LISTED_RECORDS: usize = 20;

/// The name of the notice of a task that looks for the record that crashes the process.
const CRASH_LIMIT: &str = "crash-limit";

/// The engine emitted a report.
pub fn reported(t: &Telemetry, report: &Report, now: Monotonic) {
    match report {
        Report::Blocked {
            part,
            partitions,
            target,
            detail,
        } => {
            t.blocked_at(now).block(*part, (*target).into(), partitions);
            log_blocked(t, *part, partitions, *target, detail);
        }
        Report::Unblocked {
            part,
            partitions,
            target,
        } => {
            t.blocked_at(now)
                .unblock(*part, (*target).into(), partitions);
            log_unblocked(t, *part, partitions, *target);
        }
        Report::Stale { partition, ranges } => positions_stale(t, *partition, ranges, now),
        Report::RepeatsAccepted { partition } => {
            t.blocked_at(now)
                .unblock(Part::Records, BlockedBy::PositionsStale, &[*partition]);
            info!(pipeline = t.pipeline, worker = t.worker, %partition, "repeats accepted: task resumed");
        }
        Report::RetriesMissing { partition, origins } => log_missing(t, *partition, origins),
        Report::HeldLost { partition, count } => held_lost(t, *partition, *count),
        Report::HeldLimitReached { partition } => held_limit_reached(t, *partition, now),
        Report::HeldLimitCleared { partition } => {
            t.blocked_at(now)
                .unblock(Part::Records, BlockedBy::Held, &[*partition]);
        }
        Report::KeysExpired { partition, keys } => {
            let count = u64::try_from(*keys).unwrap_or(u64::MAX);
            t.metrics
                .families()
                .forgotten
                .with_label_values(&[&t.pipeline])
                .inc_by(count);
            debug!(pipeline = t.pipeline, worker = t.worker, %partition, count, "keys forgotten");
        }
        Report::Breaker(state) => log_breaker(t, *state),
        Report::OutageStarted => log_outage_start(t),
        Report::OutageEnded => log_outage_end(t),
        Report::Pause {
            partition,
            pause: Some(pause),
        } => warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            %partition,
            by = pause.by,
            ticket = pause.ticket,
            hint = format!("redrive resume {}", t.pipeline),
            "the task is paused by an operator"
        ),
        Report::Pause {
            partition,
            pause: None,
        } => {
            info!(pipeline = t.pipeline, worker = t.worker, %partition, "the task is resumed");
        }
        Report::CrashIsolationStarted {
            partition,
            starts,
            evidence,
        } => log_crash_isolation(t, *partition, *starts, *evidence),
        Report::CrashIsolationEnded { partition } => {
            t.notices.end_of_task(*partition, Some(CRASH_LIMIT));
            info!(pipeline = t.pipeline, worker = t.worker, %partition, "crash isolation finished: task resumed");
        }
        Report::Answered { partition, reply } => log_reply(t, *partition, reply, now),
        Report::Replayed(result, count) => t
            .metrics
            .families()
            .replays
            .with_label_values(&[t.pipeline.as_str(), t.wording.shown(result.as_str())])
            .inc_by(*count),
        Report::InvariantViolated(breach) => {
            let id = breach.id.to_string();
            t.metrics
                .families()
                .breaches
                .with_label_values(&[&t.pipeline, &id])
                .inc();
            let notice = Notice::new(Subject::Other, "invariant", "invariant violated")
                .detail(&breach.detail)
                .hint("this is a bug; report it with the worker's log")
                .one_off();
            raise!(t.notices, notice; pipeline = t.pipeline, worker = t.worker, id,);
        }
    }
}

fn log_blocked(t: &Telemetry, part: Part, partitions: &[Partition], target: Target, detail: &str) {
    let what = match part {
        Part::Records => {
            "tasks stopped: a topic cannot be written; nothing is skipped, and they \
             resume when it is writable"
        }
        Part::Requests => {
            "operator requests blocked: a topic cannot be written; record processing continues, \
             and no request is skipped"
        }
    };
    raise!(
        t.notices, Notice::blocked(target.into(), what).detail(detail);
        pipeline = t.pipeline,
        worker = t.worker,
        partitions = %Partitions(partitions),
        target = target_label(t, target),
    );
}

fn log_unblocked(t: &Telemetry, part: Part, partitions: &[Partition], target: Target) {
    let what = match part {
        Part::Records => "tasks resumed",
        Part::Requests => "operator requests resumed",
    };
    info!(
        pipeline = t.pipeline,
        worker = t.worker,
        partitions = %Partitions(partitions),
        target = target_label(t, target),
        "{what}"
    );
}

fn positions_stale(t: &Telemetry, partition: Partition, ranges: &[OffsetRange], now: Monotonic) {
    t.blocked_at(now)
        .block(Part::Records, BlockedBy::PositionsStale, &[partition]);
    let notice = Notice::blocked(
        BlockedBy::PositionsStale,
        "positions-stale: the group's committed offsets are missing after an unclean \
         shutdown, so these records may be processed again; the task waits until an \
         operator accepts that",
    )
    .hint(t.resume_command(ranges));
    raise!(t.notices, notice; pipeline = t.pipeline, worker = t.worker, %partition,);
}

fn log_missing(t: &Telemetry, partition: Partition, origins: &[Origin]) {
    let first: Vec<String> = origins
        .iter()
        .take(MAX_LISTED_RECORDS)
        .map(ToString::to_string)
        .collect();
    let notice = Notice::new(
        Subject::Other,
        "retries-missing",
        "records that were blocking their keys are missing from the retry topics",
    )
    .continued(": those keys continue without them, or stop with a dead letter under `strict`")
    .hint(
        "unless they were processed under a different ordering configuration, \
         they are lost: send them to the source again. With `sources`, these are \
         positions in the input topic, which `redrive trace` accepts",
    )
    .one_off();
    raise!(
        t.notices, notice;
        pipeline = t.pipeline,
        worker = t.worker,
        %partition,
        count = origins.len(),
        origins = first.join(" "),
    );
}

fn held_lost(t: &Telemetry, partition: Partition, count: usize) {
    t.count_lost(
        Lane::Held,
        partition,
        u64::try_from(count).unwrap_or(u64::MAX),
    );
    let notice = Notice::loss("held records are lost: the task continues without them").hint(
        "the state topic was truncated or recreated, and versions may be lost \
         too; send the records to the source again",
    );
    raise!(t.notices, notice; pipeline = t.pipeline, worker = t.worker, %partition, count,);
}

fn held_limit_reached(t: &Telemetry, partition: Partition, now: Monotonic) {
    t.blocked_at(now)
        .block(Part::Records, BlockedBy::Held, &[partition]);
    if t.blocked_clock()
        .should_warn(partition, RecurringWarning::Full, now)
    {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            %partition,
            hint = "redrive versions ls --held",
            "too many blocked keys or held records; pausing the source partition"
        );
    }
}

/// A transaction has committed these fates.
pub fn committed(t: &Telemetry, counts: &FateCounts, now: Monotonic) {
    for (key, count) in counts {
        count_fate(t, key, *count, now);
    }
}

/// Returns the label of a target topic, such as `output`, `retry.5s` or `dlq`.
fn target_label(t: &Telemetry, target: Target) -> &str {
    match target {
        Target::Output | Target::Named(_) => "output",
        Target::Tier(tier) => t.label_of(Lane::Tier(tier)),
        Target::StaleOutput => "stale-output",
        Target::Replay => "replay",
        Target::DeadLetter => "dlq",
        Target::State => "state",
        Target::Cases => "cases",
        Target::Audit => "audit",
    }
}

fn log_outage_start(t: &Telemetry) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        hint = "check the handler and its dependencies",
        "calls keep failing: records keep their attempts until calls succeed or their deadline ends"
    );
}

fn log_outage_end(t: &Telemetry) {
    info!(
        pipeline = t.pipeline,
        worker = t.worker,
        "the retry schedule applies again"
    );
}

fn log_breaker(t: &Telemetry, state: BreakerState) {
    let BreakerState::Open(trip) = state else {
        t.notices.end(Subject::Breaker, "");
        return info!(
            pipeline = t.pipeline,
            worker = t.worker,
            "the circuit breaker is {}",
            state.as_str()
        );
    };
    let hint = match trip {
        Trip::Failing => {
            "check the handler and its dependencies; the first successful probe closes the circuit breaker".to_owned()
        }
        Trip::Flood => {
            format!(
                "fix the cause shown in the dead letters, then run `redrive resume {}`",
                t.pipeline
            )
        }
        Trip::NoToken => "check the file of `handler.http.token`, or the token server of `handler.http.oauth2`".to_owned(),
    };
    let message = "the circuit breaker is open: records wait, and only probe calls are sent";
    let notice = Notice::new(Subject::Breaker, "", message).hint(hint);
    raise!(t.notices, notice; pipeline = t.pipeline, worker = t.worker, reason = state.as_str(),);
}

fn log_crash_isolation(
    t: &Telemetry,
    partition: Partition,
    starts: u32,
    evidence: Option<CrashEvidence>,
) {
    let (offset, what) = match evidence {
        None => (
            None,
            "processing its records one at a time to find the one that crashes the process",
        ),
        Some(CrashEvidence::CrashedOnce(offset)) => (
            Some(offset.0),
            "the process crashed while processing only this source record; trying it once more",
        ),
        Some(CrashEvidence::CrashedTwice(offset)) => (
            Some(offset.0),
            "the process crashed twice while processing only this source record; dead-lettering \
             it with reason `lethal`",
        ),
    };
    let notice = Notice::new(
        Subject::Work,
        CRASH_LIMIT,
        "the task has reached `crash-limit`",
    )
    .continued(&format!(": {what}"))
    .of_task(partition);
    raise!(t.notices, notice; pipeline = t.pipeline, worker = t.worker, %partition, starts, offset,);
}

fn log_reply(t: &Telemetry, partition: Partition, reply: &Reply, now: Monotonic) {
    let Reply {
        head,
        origin,
        answer,
        trace,
        ..
    } = reply;
    // The arguments and the result can name a key, a version or a tenant, or quote a note.
    let command = head.command.as_deref().unwrap_or_default();
    let command = command.split(' ').next().unwrap_or_default();
    // A bulk request has one of these for each record, and the audit topic has them all.
    if matches!(trace, Trace::Case(_) | Trace::Withdrawn(_)) {
        let pipeline = &t.pipeline;
        let excess = t
            .changes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .count(now);
        if excess == 1 {
            info!(
                pipeline,
                worker = t.worker,
                "more requests are being answered; see the audit log"
            );
        }
        if excess > 0 {
            return debug!(pipeline, place = %origin, command, "a request was answered");
        }
    }
    info!(
        pipeline = t.pipeline,
        worker = t.worker,
        %partition,
        request = head.id.as_ref().map_or("", RequestId::as_str),
        by = head.by.as_deref().unwrap_or_default(),
        ticket = head.ticket.as_deref().unwrap_or_default(),
        command,
        place = %origin,
        result = answer.decision.status().as_str(),
        "a request was answered"
    );
}

fn count_fate(t: &Telemetry, key: &(Partition, Lane, Fate), count: u64, now: Monotonic) {
    let (_, lane, fate) = key;
    let Some(lane) = t.lane(*lane) else {
        return;
    };
    if let Some(guard) = &t.guard {
        guard.count(fate, count);
    }
    match fate {
        Fate::Filtered => lane.filtered.inc_by(count),
        Fate::Emit => {
            lane.emitted.inc_by(count);
            lane.succeeded.inc_by(count);
        }
        Fate::Retry(verdict) => {
            lane.retried.inc_by(count);
            if was_attempted(&verdict.reason) {
                lane.failed(verdict.class).inc_by(count);
            }
        }
        Fate::Returned => lane.emitted.inc_by(count),
        Fate::Hop => lane.hopped.inc_by(count),
        Fate::InProgress => lane.rare("in-progress").inc_by(count),
        Fate::Hold => lane.held.inc_by(count),
        Fate::Defer => lane.rare("defer").inc_by(count),
        Fate::Answered => lane.obeyed.inc_by(count),
        Fate::Drop(why) => lane.dropped(*why).inc_by(count),
        Fate::DeadLetter(verdict) => {
            lane.dead.inc_by(count);
            if was_attempted(&verdict.reason) {
                lane.failed(verdict.class).inc_by(count);
            }
            dead_letters(t, key, count, verdict, now);
        }
    }
}

fn dead_letters(
    t: &Telemetry,
    &(partition, lane, _): &(Partition, Lane, Fate),
    count: u64,
    verdict: &Verdict,
    now: Monotonic,
) {
    let reason = t.metrics.reason_label(&verdict.reason);
    let labels = [t.pipeline.as_str(), verdict.class.as_str(), reason.as_str()];
    t.metrics
        .families()
        .dead_letters
        .with_label_values(&labels)
        .inc_by(count);
    if verdict.reason == Reason::VersionGap
        && t.blocked_clock()
            .should_warn(partition, RecurringWarning::Gap, now)
    {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            %partition,
            hint = "the `version-gap` dead letters name the missing versions: send them, or run \
                    `redrive versions skip KEY --to N`",
            "a gap has timed out: later versions of its key are dead letters until it is filled \
             or skipped"
        );
    }
    debug!(
        pipeline = t.pipeline,
        worker = t.worker,
        %partition,
        lane = t.label_of(lane),
        class = verdict.class.as_str(),
        reason = %verdict.reason,
        count,
        "dead letters written"
    );
}

/// Returns whether a fate with this reason counts as a completed attempt.
fn was_attempted(reason: &Reason) -> bool {
    match reason {
        Reason::NoOperationId
        | Reason::Expired
        | Reason::Cancelled
        | Reason::Lethal
        | Reason::Pending
        | Reason::NoKey
        | Reason::NoVersion
        | Reason::VersionBeforeFirst
        | Reason::VersionConflict
        | Reason::VersionGap
        | Reason::PredecessorDead
        | Reason::DecodeFailed
        | Reason::UnknownSchema
        | Reason::BadControlHeader
        | Reason::BadHeaderName => false,
        Reason::Exhausted
        | Reason::Deadline
        | Reason::TooLarge
        | Reason::Refused
        | Reason::Connect
        | Reason::Cut
        | Reason::Timeout
        | Reason::Http(_) => true,
        Reason::Named(name) => ![BREAKER_OPEN, TENANT_LIMIT].contains(name),
        _ => false,
    }
}
