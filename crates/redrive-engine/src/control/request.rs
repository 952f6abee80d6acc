//! Applies or refuses operator requests.
//!
//! A request is decided once, when it is read. It keeps its response until that is committed
//! together with its changes. An unreadable request is refused like any other, so nothing blocks
//! the control lane.

use bytes::Bytes;
use redrive_core::operator::control::{Answer, Applied, Command, Head, Refusal, Reply, Trace};
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, Origin};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::deferred::{DEFERRED_LANE, SOURCE_LANE};
use redrive_core::state::guard::Version;
use redrive_core::state::{GivenUp, Pause};

use super::{deferred_source, loss, lost_offsets, pause, withdrawal};
use crate::context::Context;
use crate::dispatch::Dispatcher;
use crate::lane::{self, LaneState};
use crate::ordering::{self, Skip, backlog, gap};
use crate::output::Output;
use crate::state::control::Closing;
use crate::state::control::cases::{SeenCase, StagedCases};
use crate::task::Task;

pub(crate) struct ControlResponse {
    pub(crate) reply: Box<Reply>,
    pub(crate) key_change: Option<KeyChange>,
}

/// What a request changes about one key. It is committed in order with the records of that key.
pub(crate) enum KeyChange {
    Skip(Skip),
    GiveUp { key: Bytes, backlog: GivenUp },
}

/// Decides the request in `record`. Returns `None` while it waits for a lookup or a commit.
pub(crate) fn handle(
    task: &mut Task,
    record: &Record,
    origin: Origin,
    staged: Option<&StagedCases>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Option<ControlResponse> {
    let (mut head, command) = redrive_core::operator::control::read(record);
    if command
        .as_ref()
        .is_ok_and(|command| must_wait(task, command, staged, cx))
    {
        return None;
    }
    let mut trace = Trace::Audit;
    let mut key_change = None;
    let closes_task = command == Ok(Command::CloseTask);
    let result = command.and_then(|command| {
        head.command = Some(command.describe(cx.policy));
        let applied = apply(task, origin.offset, &head, &command, dispatcher, cx);
        let (applied, change, of_key) = applied.map_err(|why| Refusal::Declined { why })?;
        trace = change;
        key_change = of_key;
        Ok(applied)
    });
    let answer = Answer::new(result, cx.now.wall, cx.writer);
    let given_up = match &key_change {
        Some(KeyChange::GiveUp { backlog, .. }) => Some(backlog.clone()),
        Some(KeyChange::Skip(_)) | None => None,
    };
    Some(ControlResponse {
        reply: Box::new(Reply {
            head,
            origin,
            answer,
            trace,
            closes_task,
            given_up,
        }),
        key_change,
    })
}

/// The changes of the requests in a transaction that takes `counts` records of the lanes.
pub(super) fn traces<'a>(
    lanes: &'a [LaneState],
    counts: &'a [usize],
) -> impl Iterator<Item = &'a Trace> {
    lane::taken(lanes, Lane::Control, counts).filter_map(|settled| settled.fate.trace())
}

/// Whether something must be read, or must end, before a command can be decided.
fn must_wait(
    task: &mut Task,
    command: &Command,
    staged: Option<&StagedCases>,
    cx: &mut Context<'_>,
) -> bool {
    match command {
        Command::Case { id, .. } => !task.control.knows_case(id, staged),
        Command::Cancel { lane, offset } if lane == SOURCE_LANE => {
            deferred_source::awaits_lookup(task, *offset, cx)
        }
        Command::Expedite { lane, offset } | Command::Cancel { lane, offset } => {
            withdrawal::awaits_lookup(task, lane, *offset, cx)
        }
        Command::DeadLetterBacklog { head, .. } => must_wait(task, head, staged, cx),
        Command::CloseTask => {
            task.control.closing = Some(Closing::Requested);
            gap::update_clock(task, cx);
            task.dispatch.in_flight() > 0
        }
        Command::Pause
        | Command::CopyUntil(_)
        | Command::Resume
        | Command::PauseTenant(_)
        | Command::ResumeTenant(_)
        | Command::AcknowledgeLoss(_)
        | Command::AcceptRepeats(_)
        | Command::SkipVersions { .. } => false,
    }
}

/// Applies the request at offset `request`. Returns its effect and the change to commit, or why it
/// is refused.
fn apply(
    task: &mut Task,
    request: Offset,
    head: &Head,
    command: &Command,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Result<(Applied, Trace, Option<KeyChange>), String> {
    let partition = task.partition;
    let (message, trace) = match command {
        Command::Case {
            id,
            seen,
            opened,
            change,
        } => {
            let seen = SeenCase {
                id,
                version: *seen,
                opened: *opened,
            };
            let step = task.control.change_case(
                request,
                head,
                seen,
                change,
                cx.policy.deadline,
                cx.now.wall,
            )?;
            let message = format!("case `{id}` is {}", step.case.in_words(cx.now.wall));
            (message, Trace::Case(step))
        }
        Command::Expedite { lane, offset } if lane == DEFERRED_LANE => {
            let origin = withdrawal::expedite_stored(task, *offset)?;
            let message = format!("`{origin}` is due already, and waits only for its tenant");
            (message, Trace::Audit)
        }
        Command::Expedite { lane, offset } if lane == SOURCE_LANE => {
            deferred_source::check_waiting(task, *offset)?;
            let message = "it is due already, and waits only for its tenant or its key";
            (message.to_owned(), Trace::Audit)
        }
        Command::Expedite { lane, offset } => {
            let withdrawal =
                withdrawal::withdraw(task, request, lane, *offset, &ReplayKind::Expedite, cx)?;
            let message = format!("`{}` is due now", withdrawal.origin);
            (message, Trace::Withdrawn(withdrawal))
        }
        Command::Cancel { lane, offset } => return cancel(task, request, head, lane, *offset, cx),
        Command::Pause => {
            let pause = Some(pause_of(head));
            pause::set(task, pause.clone(), cx);
            (format!("task `{partition}` is paused"), Trace::Pause(pause))
        }
        Command::Resume => {
            pause::set(task, None, cx);
            dispatcher.reset_breaker(cx.now.mono);
            (format!("task `{partition}` is resumed"), Trace::Pause(None))
        }
        Command::PauseTenant(tenant) => (
            pause::pause_tenant(task, tenant, pause_of(head), dispatcher, cx)?,
            Trace::Audit,
        ),
        Command::ResumeTenant(tenant) => {
            let applied = pause::resume_tenant(task, tenant, dispatcher, cx)?;
            return Ok((applied, Trace::Audit, None));
        }
        Command::AcknowledgeLoss(seen) => (
            loss::acknowledge(task.control.lost, *seen)?,
            Trace::Acknowledged(*seen),
        ),
        Command::AcceptRepeats(ranges) => {
            lost_offsets::accept_repeats(task, ranges, cx).map_err(|why| why.to_string())?;
            (format!("task `{partition}` goes on"), Trace::Audit)
        }
        Command::CloseTask => {
            task.control.closing = Some(Closing::Answered);
            (format!("task `{partition}` is closed"), Trace::Audit)
        }
        Command::CopyUntil(limit) => {
            cx.outbox.push(Output::CopyUntil(limit.clone()));
            let message = format!("the copier continues with `{}`", limit.topic);
            (message, Trace::Audit)
        }
        Command::SkipVersions { key, to } => {
            return skip_versions(task, key, *to, cx);
        }
        Command::DeadLetterBacklog { key, head: first } => {
            backlog::check(task, key, cx.policy)?;
            let (applied, trace, _) = apply(task, request, head, first, dispatcher, cx)?;
            return Ok(give_up(task, key, applied, trace));
        }
    };
    Ok((Applied::Done(message), trace, None))
}

fn skip_versions(
    task: &Task,
    key: &Bytes,
    to: Version,
    cx: &Context<'_>,
) -> Result<(Applied, Trace, Option<KeyChange>), String> {
    let message = ordering::check_skip(task, key, to, cx.policy)?;
    let skip = KeyChange::Skip(Skip {
        key: key.clone(),
        // The request counts as a record of that key wherever the order key is read from.
        record_key: Some(key.clone()),
        to,
    });
    Ok((Applied::Done(message), Trace::Audit, Some(skip)))
}

/// Adds the backlog of an order key to the effect of a close or a cancel.
fn give_up(
    task: &Task,
    key: &Bytes,
    applied: Applied,
    trace: Trace,
) -> (Applied, Trace, Option<KeyChange>) {
    let behind = match &trace {
        Trace::Case(step) => Some(step.id.origin.clone()),
        Trace::Withdrawn(withdrawal) => Some(withdrawal.origin.clone()),
        Trace::Audit | Trace::Pause(_) | Trace::Acknowledged(_) => None,
    };
    let backlog = behind.and_then(|behind| backlog::mark(task, key, behind));
    let (Applied::Done(message), Some(backlog)) = (&applied, backlog) else {
        return (applied, trace, None);
    };
    let message =
        format!("{message}; the records behind it become dead letters `predecessor-dead`");
    let key = key.clone();
    let change = KeyChange::GiveUp { key, backlog };
    (Applied::Done(message), trace, Some(change))
}

/// Cancels the waiting record at `offset` of `lane`, for the request at offset `request`.
fn cancel(
    task: &mut Task,
    request: Offset,
    head: &Head,
    lane: &str,
    offset: Offset,
    cx: &mut Context<'_>,
) -> Result<(Applied, Trace, Option<KeyChange>), String> {
    let by = head.by.as_deref().unwrap_or_default();
    let ticket = head
        .ticket
        .as_ref()
        .map(|ticket| format!(" for `{ticket}`"))
        .unwrap_or_default();
    let kind = ReplayKind::Cancel(format!("cancelled by `{by}`{ticket}"));
    let withdrawal = if lane == SOURCE_LANE {
        deferred_source::cancel(task, offset, &kind, cx)?
    } else {
        let withdrawal = withdrawal::withdraw(task, request, lane, offset, &kind, cx)?;
        Some((withdrawal, None))
    };
    let Some((withdrawal, skip)) = withdrawal else {
        let message = "compaction has replaced it, so it ends without a dead letter";
        return Ok((Applied::Done(message.to_owned()), Trace::Audit, None));
    };
    let origin = &withdrawal.origin;
    let message = if cx.policy.jobs.is_some() {
        format!(
            "`{origin}` ends as a dead letter `cancelled`; if its job is open, that may still finish"
        )
    } else {
        format!("`{origin}` is not handled, and ends as a dead letter `cancelled`")
    };
    Ok((
        Applied::Done(message),
        Trace::Withdrawn(withdrawal),
        skip.map(KeyChange::Skip),
    ))
}

fn pause_of(head: &Head) -> Pause {
    Pause {
        by: head.by.clone(),
        at: head.at,
        ticket: head.ticket.clone(),
    }
}
