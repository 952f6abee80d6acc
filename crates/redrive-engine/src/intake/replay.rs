//! Decodes a record of the replay lane, and checks that its case may still be replayed.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::ingest::{self, ReplayRecord};
use redrive_core::record::Record;
use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::completeness::Completeness;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers;
use redrive_core::record::position::{Lane, Origin};
use redrive_core::record::replay::ReplayKind;
use redrive_core::retry;
use redrive_core::state::deferred::Section;
use redrive_core::state::source_scan::{SourcePlace, SourceRank};
use redrive_core::worker::event::Dropped;

use super::decode::{
    Admission, bad_control_header, check_before_delivery, dead_letter, order_key_in,
    take_inspection,
};
use super::source_limit;
use crate::context::Context;
use crate::delivery::{DeliveryStage, Disposition};
use crate::failure;
use crate::ordering::offsets::{self, ReplayOrder};
use crate::ordering::strict;
use crate::ordering::tail::{self, Search};
use crate::ordering::write_ahead::{self, ReplayWait};
use crate::state::control::cases::{Reservation, StagedCases};
use crate::state::ordering::KeyOrder;
use crate::task::Task;

pub(super) fn decode(
    task: &mut Task,
    mut record: Record,
    replay_position: Origin,
    staged: Option<&StagedCases>,
    cx: &mut Context<'_>,
) -> Admission {
    let ReplayRecord {
        mut envelope,
        errand: kind,
        due,
        operator,
        named: operation_id_check,
    } = match ingest::read_replay_record(&record, cx.policy) {
        Ok(copied) => copied,
        Err(bad) => return bad_control_header(Lane::Replay, record, replay_position, &bad, cx),
    };
    // The command has chosen this task before the key moved.
    let is_new = !matches!(kind, ReplayKind::Expedite | ReplayKind::Cancel(_));
    if is_new
        && task
            .order
            .is_elsewhere(task.partition, &envelope, cx.policy)
    {
        return Admission::withdrawn(envelope.into());
    }
    let mut order = ReplayOrder::Guarded;
    let mut search = Search::Ended;
    let mut follows = None;
    if matches!(kind, ReplayKind::Replay | ReplayKind::Edit) {
        envelope.order_key = order_key_in(&record.decoded);
        ingest::join_key(&mut envelope, cx.policy);
        if cx.policy.partial_rows {
            Completeness::in_decoding(&record.decoded).set(&mut envelope);
        }
        let on_mirror = SourcePlace::of(&record);
        order = offsets::order_replay(task, &mut envelope, &kind, on_mirror, cx);
        search = tail::search(task, &envelope, on_mirror, cx);
        follows = write_ahead::replay_wait(task, &envelope, record.fields(), cx);
        let must_wait = match follows {
            Some(ReplayWait::Unread) => true,
            // It is stored without waiting for its key, so it could be committed first.
            Some(ReplayWait::Deferred) => has_unsettled_replay(task, &envelope, cx),
            None => false,
        };
        if order == ReplayOrder::Undecided || search == Search::Undecided || must_wait {
            return Admission::poll_again(record);
        }
    }
    let reservation = match kind {
        ReplayKind::Replay | ReplayKind::Edit | ReplayKind::Import => task.control.reserve_case(
            &envelope,
            replay_position.offset,
            &kind,
            operator.as_deref(),
            staged,
            cx.now.wall,
        ),
        // The control request was validated before this copy was written.
        ReplayKind::Expedite | ReplayKind::Cancel(_) => Reservation::Granted,
    };
    match reservation {
        Reservation::Granted => {}
        // The change may have dropped an earlier replay whose call a crash had left without a result.
        Reservation::GrantedAfterChange => envelope.life.in_doubt |= cx.policy.verifies(),
        Reservation::Undecided => return Admission::poll_again(record),
        Reservation::InProgress => return Admission::withdrawn(envelope.into()),
        Reservation::Denied => {
            // An earlier owner may have given it a slot before an operator changed its case.
            task.dispatch.abandon_job_slot(&envelope);
            return Admission::withdrawn(envelope.into());
        }
    }

    if let Search::Clear(offset) = search {
        tail::register(task, &mut envelope, offset, cx);
    }
    let inspection = take_inspection(task, Lane::Replay, &mut record);
    match kind {
        ReplayKind::Import => import(envelope, cx),
        ReplayKind::Cancel(mut detail) => {
            if headers::job::is_open(&envelope) {
                detail.push_str("; its job was open, and may still finish");
            }
            envelope.order_key = order_key_in(&inspection.decoding);
            let verdict = Verdict {
                class: failure::class_of_waiting(&envelope),
                reason: Reason::Cancelled,
            };
            dead_letter(Lane::Replay, envelope.into(), verdict, detail, cx)
        }
        ReplayKind::Expedite => {
            check_before_delivery(Lane::Replay, envelope.into(), inspection, None, cx)
        }
        ReplayKind::Replay | ReplayKind::Edit => {
            if let Some(fate) = source_limit::fate_of_uncovered_replay(task, &envelope, cx) {
                let envelope = envelope.into();
                return Admission::Settle { envelope, fate };
            }
            let admission = super::decode::first_delivery(
                Lane::Replay,
                envelope.into(),
                operation_id_check,
                inspection,
                cx,
            );
            let wait = due.map(|due| due.since(record.timestamp));
            let admission = apply_order(&mut task.order, admission, order, cx);
            drop_or_delay(task, admission, wait, follows, cx)
        }
    }
}

/// An imported record becomes a dead letter again, with its last failure.
fn import(mut envelope: Envelope, cx: &Context<'_>) -> Admission {
    // Its version may come from the offsets of another topic.
    if cx.policy.order.uses_offsets() {
        envelope.version = None;
    }
    if let Some(id) = cx.policy.default_id.of(&envelope) {
        envelope.identity.event_id = Some(id);
    }
    let verdict = match &envelope.life.last_failure {
        Some(last) => Verdict {
            class: last.class,
            reason: last.reason.clone(),
        },
        None => failure::poison(Reason::BadControlHeader),
    };
    Admission::Settle {
        envelope: envelope.into(),
        fate: Disposition::DeadLetter(verdict),
    }
}

/// Whether an earlier record of the replay lane has this one's key, and no fate yet.
fn has_unsettled_replay(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> bool {
    let order = &cx.policy.order;
    task.order.is_owned(envelope, order)
        && task.lane(Lane::Replay).is_some_and(|lane| {
            lane.window.iter().any(|entry| match &entry.stage {
                DeliveryStage::Queued(pending)
                | DeliveryStage::Running(pending)
                | DeliveryStage::Backoff(pending) => {
                    order.key_of(&pending.envelope) == order.key_of(envelope)
                }
                DeliveryStage::Settled(_) | DeliveryStage::Moving => false,
            })
        })
}

/// With offsets as versions, stops a replay unless it is known to be the last record of its key.
fn apply_order(
    keys: &mut KeyOrder,
    admission: Admission,
    order: ReplayOrder,
    cx: &Context<'_>,
) -> Admission {
    let envelope = match &admission {
        Admission::Settle {
            fate: Disposition::Filtered,
            ..
        }
        | Admission::Wait { .. }
        | Admission::SkipVersions { .. } => return admission,
        Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. } => {
            Arc::clone(envelope)
        }
    };
    match order {
        ReplayOrder::Guarded | ReplayOrder::Undecided => admission,
        ReplayOrder::Unfinished => Admission::withdrawn(envelope),
        ReplayOrder::Ranked(SourceRank::Last) => {
            offsets::register(keys, &envelope, cx);
            admission
        }
        ReplayOrder::Ranked(SourceRank::Superseded) => Admission::Settle {
            envelope,
            fate: Disposition::Drop(Dropped::Stale),
        },
        ReplayOrder::Ranked(SourceRank::Unknown) => {
            let detail = "the source does not show whether a later record replaces it; check the \
                          handler's data, then replay it with --force-version or close its case";
            let verdict = failure::permanent(Reason::NoVersion);
            dead_letter(Lane::Replay, envelope, verdict, detail.to_owned(), cx)
        }
    }
}

/// Drops a replay whose original is still being retried, and delays it by `wait` if that is set. One
/// that `follows` deferred records is stored behind them first.
fn drop_or_delay(
    task: &mut Task,
    admission: Admission,
    wait: Option<Duration>,
    follows: Option<ReplayWait>,
    cx: &Context<'_>,
) -> Admission {
    let (Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. }) = &admission
    else {
        return admission;
    };
    // A blocker is identified by its position, so a second record of that position would replace it.
    if task.order.is_blocker(envelope, &cx.policy.order) {
        return Admission::withdrawn(Arc::clone(envelope));
    }
    if follows.is_none() {
        return delay(admission, wait, cx);
    }
    let mut envelope = Arc::clone(envelope);
    let due = if let Admission::Settle { fate, .. } = &admission {
        if !cx.policy.order.is_strict() {
            return admission;
        }
        let Some(fate) = strict::fate_for_head(Lane::Replay, &envelope, fate) else {
            return admission;
        };
        fate.set(&mut envelope);
        None
    } else {
        wait.map(|wait| cx.now.wall.plus(wait))
    };
    super::deferred::store(&mut task.deferral, Section::Back, envelope, due, cx)
}

/// Sends a replay that would be delivered to a tier, if `wait` is set.
pub(super) fn delay(admission: Admission, wait: Option<Duration>, cx: &Context<'_>) -> Admission {
    let hop = wait.and_then(|wait| {
        Some(Disposition::Hop {
            tier: retry::hop(&cx.policy.schedule, wait)?,
            due: cx.now.wall.plus(wait),
        })
    });
    match (admission, hop) {
        (Admission::Deliver { envelope, .. }, Some(fate)) => Admission::Settle { envelope, fate },
        (admission, _) => admission,
    }
}
