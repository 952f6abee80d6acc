//! The decisions of `guard = "strict"`, which parks records behind a dead letter as well as behind
//! a retry.
//!
//! Only the *head* of a key, its first unfinished record, is called, waits in a tier or becomes a
//! dead letter. Any other record is held, with its [fate](HeldFate) if that is known already.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::record::class::{Class, OVERTAKEN, RETRY_LOST, Reason, Verdict};
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::headers::{self, Payload, input};
use redrive_core::record::position::Lane;
use redrive_core::record::{Record, source_key};
use redrive_core::retry;
use redrive_core::state::guard::KeyHash;

use super::guard;
use crate::context::Context;
use crate::delivery::{ActiveDelivery, Disposition, WaitsFor};
use crate::dispatch::{Completion, Dispatcher};
use crate::state::ordering::KeyOrder;
use crate::state::ordering::store::KeyStore;
use crate::task::Task;
use crate::{failure, write};

/// The fate that a decoded record keeps until it is the head of its key. `None` if the fate does not
/// depend on that.
pub(crate) fn fate_for_head(
    lane: Lane,
    envelope: &Envelope,
    fate: &Disposition,
) -> Option<HeldFate> {
    match fate {
        // Its case is closed from the start.
        Disposition::DeadLetter(verdict) if verdict.reason == Reason::Cancelled => None,
        Disposition::DeadLetter(verdict) => {
            let last = envelope.life.last_failure.as_ref();
            Some(HeldFate::DeadLetter {
                verdict: verdict.clone(),
                payload: if envelope.life.is_by_reference {
                    Payload::AtOrigin
                } else {
                    Payload::Carried
                },
                detail: last.map(|last| last.detail.clone()).unwrap_or_default(),
            })
        }
        // It is the head already.
        Disposition::Hop { .. } if matches!(lane, Lane::Tier(_)) => None,
        Disposition::Hop { due, .. }
        | Disposition::Wait {
            due,
            waits_for: WaitsFor::Due,
            ..
        } => Some(HeldFate::Due(*due)),
        Disposition::Emit(_)
        | Disposition::Filtered
        | Disposition::Retry { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. }
        | Disposition::Defer
        | Disposition::Store { .. }
        | Disposition::Drop(_)
        | Disposition::Answered(_) => None,
    }
}

/// Like [`fate_for_head`], for a source record. A correction may change what decoding finds, unless
/// the record was not read whole.
pub(crate) fn fate_of_source_record(
    envelope: &Envelope,
    fate: &Disposition,
    policy: &Policy,
) -> Option<HeldFate> {
    // Only a record that the copier did not write has its origin in the input topic.
    let is_forged = policy.sources.is_some() && envelope.origin.topic == policy.source;
    match fate_for_head(Lane::Source, envelope, fate)? {
        HeldFate::DeadLetter {
            verdict,
            payload: Payload::Carried,
            detail,
        } if ![Reason::BadHeaderName, OVERTAKEN].contains(&verdict.reason) && !is_forged => {
            Some(HeldFate::Unreadable { verdict, detail })
        }
        fate @ (HeldFate::DeadLetter { .. }
        | HeldFate::Unreadable { .. }
        | HeldFate::Due(_)
        | HeldFate::Filtered) => Some(fate),
    }
}

/// Whether no unfinished record of its key precedes a record of this lane.
pub(super) fn is_head(
    store: &KeyStore,
    key: KeyHash,
    lane: Lane,
    pending: &ActiveDelivery,
) -> bool {
    let from = pending.read_from;
    let known = store.view(key, None, &pending.envelope, from.held_position());
    known.is_head(from.read_as(lane))
}

/// The fate of a record that joins the end of its key's line.
pub(super) fn hold(store: &KeyStore, key: KeyHash) -> Disposition {
    Disposition::Hold {
        position: store.held.get(key).map_or(0, |state| state.next_position()),
        due: Duration::ZERO,
    }
}

/// The fate that the head of a key gets instead of a call.
pub(super) fn take_fate(
    envelope: &mut Arc<Envelope>,
    lane: Lane,
    cx: &Context<'_>,
) -> Option<Disposition> {
    let (verdict, payload, detail) = match HeldFate::take(envelope)? {
        HeldFate::Filtered => return Some(Disposition::Filtered),
        HeldFate::Due(due) if due <= cx.now.wall => return None,
        HeldFate::Due(due) => {
            return Some(Disposition::Wait {
                tier: retry::hop(&cx.policy.schedule, due.since(cx.now.wall))?,
                due,
                waits_for: WaitsFor::Due,
            });
        }
        HeldFate::Unreadable { verdict, detail } => (verdict, Payload::Carried, detail),
        HeldFate::DeadLetter {
            verdict,
            payload,
            detail,
        } => (verdict, payload, detail),
    };
    // The state topic keeps the history of a record without a call, but not its last failure.
    let history = envelope.life.history.clone();
    failure::record(envelope, lane, &verdict, detail, cx);
    let life = &mut Arc::make_mut(envelope).life;
    life.history = history;
    life.is_by_reference = payload == Payload::AtOrigin;
    Some(Disposition::DeadLetter(verdict))
}

/// Holds a record that has passed the guard, because the broker has since refused the output of an
/// earlier one. It starts again without attempts, so that the outputs of its key stay in order.
pub(super) fn take_back(
    task: &mut Task,
    key: KeyHash,
    Completion {
        id,
        mut pending,
        fate,
    }: Completion,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let Some(store) = task.order.store.as_deref() else {
        return;
    };
    dispatcher.turns.tenants.end_turn(&mut pending, cx.now.mono);
    if let Some(position) = pending.read_from.held_position() {
        return guard::hold_again(task, id, (key, position), &pending.envelope, cx);
    }
    let envelope = &mut pending.envelope;
    if envelope.life.executions == 0
        && let Some(fate) = fate_for_head(id.lane, envelope, &fate)
    {
        fate.set(envelope);
    }
    let life = &mut Arc::make_mut(envelope).life;
    let before = std::mem::take(life);
    if before.replay.is_some() {
        life.first_attempt_at = before.first_attempt_at;
        life.first_failure = before.first_failure;
    }
    life.history = before.history;
    life.in_doubt = before.in_doubt;
    life.replay = before.replay;
    let fate = hold(store, key);
    super::settle(task, Completion { id, pending, fate }, dispatcher, cx);
}

/// Whether a fate depends on the earlier records of the key.
pub(super) fn needs_turn(fate: &Disposition) -> bool {
    match fate {
        Disposition::Emit(_)
        | Disposition::Retry { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. } => true,
        Disposition::Store { blocks_key, .. } => *blocks_key,
        Disposition::DeadLetter(_) => fate.opens_case(),
        Disposition::Filtered
        | Disposition::Hop { .. }
        | Disposition::Defer
        | Disposition::Drop(_)
        | Disposition::Answered(_) => false,
    }
}

/// Whether a record whose delivery has ended must be [taken back](take_back).
pub(super) fn has_lost_its_turn(keys: &KeyOrder, key: KeyHash, completion: &Completion) -> bool {
    let Completion { id, pending, fate } = completion;
    let store = keys.store.as_deref();
    needs_turn(fate) && store.is_some_and(|store| !is_head(store, key, id.lane, pending))
}

/// The state topic has refused a held record. It is held without its value, and becomes a dead letter
/// that refers to its origin when it is the head of its key.
pub(crate) fn hold_by_reference(
    task: &mut Task,
    id: DeliveryId,
    verdict: Verdict,
    detail: String,
) -> Option<()> {
    let settled = task.settled_mut(id)?;
    let at = (settled.key?, settled.fate.hold_position()?);
    let fate = HeldFate::DeadLetter {
        verdict,
        payload: Payload::AtOrigin,
        detail: headers::cut_detail(detail),
    };
    fate.set(&mut settled.envelope);
    Arc::make_mut(&mut settled.envelope).value = None;
    settled.write_bytes = write::estimated_bytes(settled);
    let envelope = Arc::clone(&settled.envelope);
    task.order.store.as_mut()?.held.replace_body(at, envelope);
    Some(())
}

/// Replaces the next retry that an orphan check has not found with a dead letter, which stops its key.
pub(super) fn dead_letter_lost_retry(
    task: &mut Task,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Option<DeliveryId> {
    let (key, name, position) = task.order.store.as_deref_mut()?.held.pop_lost_retry()?;
    let id = task.next_held_id()?;
    let record_key = match (&cx.policy.order.key, &cx.policy.sources) {
        (OrderKey::Record, None) => Some(name.clone()),
        (OrderKey::Record, Some(_)) => source_key::split(&name).map(|(_, own)| name.slice_ref(own)),
        (OrderKey::Partition | OrderKey::Value(_), _) => None,
    };
    let record = Record {
        offset: position.offset,
        timestamp: cx.now.wall,
        key: record_key,
        value: None,
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    };
    let mut envelope = headers::salvage_envelope(record, position);
    envelope.life.is_by_reference = true;
    if cx.policy.sources.is_some() {
        input::set_key(&mut envelope, Some(name));
    }
    let mut pending = Box::new(ActiveDelivery::new(Arc::new(envelope), Some(key)));
    let verdict = Verdict {
        class: Class::Unknown,
        reason: Reason::Named(RETRY_LOST),
    };
    let detail = "its copy was deleted from its tier before it was read".to_owned();
    failure::record(&mut pending.envelope, Lane::Held, &verdict, detail, cx);
    let fate = Disposition::DeadLetter(verdict);
    let completion = Completion { id, pending, fate };
    super::admit_settled(task, cx.now.wall, completion, dispatcher, cx);
    Some(id)
}
