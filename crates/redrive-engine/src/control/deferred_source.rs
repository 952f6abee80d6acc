//! Cancels a deferred source record.
//!
//! The transaction of the request takes it off the list, and copies it to the replay lane, where it
//! becomes a dead letter as a [withdrawn](super::withdrawal) retry does.

use std::sync::Arc;

use redrive_core::operator::control::Withdrawal;
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::envelope::RetryState;
use redrive_core::record::headers::{self, Packer};
use redrive_core::record::position::{Lane, Offset};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::deferred::{DeferredLoad, body_key};

use super::withdrawal::present;
use crate::context::Context;
use crate::deferral::Found;
use crate::ordering::{self, Skip, write_ahead};
use crate::output::Output;
use crate::task::Task;

/// The size at which a lookup ends, as for one in a tier.
const LOOKUP_BYTES: usize = 512 << 10;

/// Whether the record is still being read. Starts the lookup if necessary.
pub(super) fn awaits_lookup(task: &mut Task, offset: Offset, cx: &mut Context<'_>) -> bool {
    if check_waiting(task, offset).is_err() || !task.deferral.awaits_lookup(offset, cx.now.mono) {
        return false;
    }
    if let Some(offsets) = task.deferral.start_lookup(offset) {
        let load = DeferredLoad::new(task.partition, task.epoch, offsets, LOOKUP_BYTES);
        cx.outbox.push(Output::LoadDeferred(Box::new(load)));
    }
    true
}

pub(super) fn check_waiting(task: &Task, offset: Offset) -> Result<(), &'static str> {
    if !task.deferral.is_waiting_in_source(offset) {
        return Err("too late: it is being handled, or was handled or cancelled");
    }
    // After a rewind, the source lane would deliver it in spite of its dead letter.
    if !task
        .lane(Lane::Source)
        .is_some_and(|source| source.is_committed(offset))
    {
        return Err("the group's offset was set back: ask again when the task has passed it");
    }
    Ok(())
}

/// Returns `None` if compaction has left nothing to copy.
pub(super) fn cancel(
    task: &mut Task,
    offset: Offset,
    kind: &ReplayKind,
    cx: &Context<'_>,
) -> Result<Option<(Withdrawal, Option<Skip>)>, &'static str> {
    let found = task.deferral.take_found(offset);
    check_waiting(task, offset)?;
    present(task, Lane::Replay).ok_or("the replay topic is missing")?;
    let mut envelope = match found {
        Some(Found::Record(envelope)) => Arc::unwrap_or_clone(envelope),
        Some(Found::Compacted) => {
            task.deferral.remove_compacted(offset);
            return Ok(None);
        }
        Some(Found::Missing) => return Err("it is no longer in Kafka"),
        Some(Found::Undecoded) | None => {
            return Err("it cannot be read now: check `redrive status`, then ask again");
        }
    };
    // After a rewind, its dead letter would release the key in place of the retry.
    if cx.policy.order.is_strict() && task.order.is_blocker(&envelope, &cx.policy.order) {
        return Err("it also waits for a retry: cancel that first");
    }
    let skip = ordering::skip_for_cancel(task, &envelope, cx)?;
    task.deferral.withdraw(offset);
    write_ahead::on_cancelled(&mut task.order, &task.lanes, &envelope, cx);
    // Decoding may have found a defect, but the record has had no attempt.
    let mut life = RetryState::default();
    life.in_doubt = task.dispatch.is_held_in_doubt(offset);
    let is_by_reference = envelope.life.is_by_reference;
    let defect = std::mem::replace(&mut envelope.life, life).last_failure;
    let mut all = headers::with_replay_kind(Packer::default().of_held(&envelope).to_vec(), kind);
    if is_by_reference || defect.is_some_and(|defect| defect.reason == Reason::BadHeaderName) {
        all = headers::with_payload_ref(all, &envelope.origin);
    }
    let withdrawal = Withdrawal {
        note: body_key(offset),
        origin: envelope.origin,
        copy: Record {
            offset,
            timestamp: cx.now.wall,
            key: envelope.key,
            value: envelope.value,
            headers: all,
            unnamed_headers: 0,
            decoded: None,
        },
    };
    Ok(Some((withdrawal, skip)))
}
