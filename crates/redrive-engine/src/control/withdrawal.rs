//! Withdraws a retry from its tier, so that it is handled at once (expedite) or never (cancel).
//!
//! A tier is read in offset order, so the record cannot get its fate where it is. The transaction
//! of the request copies it to the replay lane, and writes a state entry that makes its tier skip
//! it. The tier does so as soon as the record is its first, due or not. A retry or replay that is stored
//! among the deferred records is cancelled in the same way, but its entry is deleted.
//!
//! The runtime may answer a lookup with the following records too, by sending them before the
//! requested one. A bulk request names records in offset order, so few of them need a lookup.

use redrive_core::operator::control::Withdrawal;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::{self, name};
use redrive_core::record::position::{Lane, Offset, Origin};
use redrive_core::record::replay::ReplayKind;
use redrive_core::record::{Header, Record};
use redrive_core::state::deferred::{DEFERRED_LANE, body_key, read_body};
use redrive_core::state::{Withdrawn, withdrawn_key};

use crate::context::Context;
use crate::deferral::Deferral;
use crate::delivery::LaneOffset;
use crate::lane::{self, LaneState, LaneTopicState};
use crate::output::Output;
use crate::state::control::Control;
use crate::task::Task;
use crate::write::KeyValue;

pub(crate) fn restore(control: &mut Control, Withdrawn(entries): Withdrawn, cx: &Context<'_>) {
    let withdrawals = &mut control.withdrawals;
    for ((tier, offset), origin) in entries {
        match tier_named(&tier, cx) {
            Some(lane) => withdrawals.restore((lane, offset), origin),
            None => withdrawals.mark_unread_tier(),
        }
    }
}

/// A result of a lookup: the record, or `None` if the tier has none at that offset.
pub(crate) fn on_lookup(
    task: &mut Task,
    at: LaneOffset,
    record: Option<Record>,
    cx: &mut Context<'_>,
) {
    if !task.control.withdrawals.on_lookup(at, record) {
        return;
    }
    if let Some(lane) = task.lane_mut(Lane::Control) {
        lane.release_first();
    }
    cx.outbox.mark_dirty(task.partition);
}

/// Adds tombstones for the withdrawals that a transaction passes, if it takes `counts` records of
/// the lanes.
pub(crate) fn add_tombstones(
    control: &Control,
    lanes: &[LaneState],
    counts: &[usize],
    cx: &Context<'_>,
    entries: &mut Vec<KeyValue>,
) {
    for ((lane, state), count) in lane::enumerate(lanes).zip(counts) {
        let end = state.offset_after(*count);
        for offset in control.withdrawals.committed_before(lane, end) {
            entries.push((withdrawn_key(&cx.policy.name_of(lane), offset), None));
        }
    }
}

/// Whether the record that a request names is still being read. Starts the lookup if necessary.
pub(super) fn awaits_lookup(
    task: &mut Task,
    tier: &str,
    offset: Offset,
    cx: &mut Context<'_>,
) -> bool {
    let at = if tier == DEFERRED_LANE {
        // A lookup in the held lane reads the state topic.
        task.deferral
            .find_waiting(offset)
            .map(|(_, body)| (Lane::Held, body))
    } else {
        let at = tier_named(tier, cx).map(|lane| (lane, offset));
        at.filter(|at| check_waiting(task, *at).is_ok())
    };
    let Some((lane, offset)) = at else {
        return false;
    };
    let withdrawals = &mut task.control.withdrawals;
    let at = (lane, offset);
    if withdrawals.has_result(at) {
        return false;
    }
    if withdrawals.start_lookup(at) {
        cx.outbox.push(Output::ReadRecord(DeliveryId {
            partition: task.partition,
            epoch: task.epoch,
            lane,
            offset,
        }));
    }
    true
}

/// Withdraws a record, for the request at offset `request`.
pub(super) fn withdraw(
    task: &mut Task,
    request: Offset,
    tier: &str,
    offset: Offset,
    kind: &ReplayKind,
    cx: &Context<'_>,
) -> Result<Withdrawal, String> {
    if tier == DEFERRED_LANE {
        return withdraw_stored(task, offset, kind);
    }
    let lane = tier_named(tier, cx).ok_or_else(|| format!("there is no tier `{tier}`"))?;
    let found = task.control.withdrawals.take_result((lane, offset));
    check_waiting(task, (lane, offset))?;
    let Some(record) = found else {
        return Err(format!("`{tier}` has no record at `{offset}`"));
    };
    let waiting = headers::read_held(&record)
        .map_err(|bad| format!("its {bad}: it is a dead letter when it is due"))?;
    let withdrawals = &mut task.control.withdrawals;
    withdrawals.add((lane, offset), waiting.origin.clone(), request);
    // The check would miss the copy, which is written after the end offsets that it knows.
    task.order.cancel_orphan_check();
    let mut copy = Record {
        headers: headers::with_replay_kind(record.headers, kind),
        ..record
    };
    // An earlier owner may have executed it, which only its offset in the tier shows.
    if task.dispatch.maybe_executed_count() > 0
        && task
            .lane(lane)
            .is_some_and(|state| offset < state.initial_end)
    {
        mark_in_doubt(&mut copy);
    }
    Ok(Withdrawal {
        note: withdrawn_key(tier, offset),
        origin: waiting.origin,
        copy,
    })
}

/// The origin of the stored retry or replay with this number. It is due already, and moving it would
/// only lose its place in the line of its key.
pub(super) fn expedite_stored(task: &mut Task, number: Offset) -> Result<Origin, String> {
    find_stored(&task.deferral, &mut task.control, number).map(|(_, origin)| origin)
}

fn withdraw_stored(
    task: &mut Task,
    number: Offset,
    kind: &ReplayKind,
) -> Result<Withdrawal, String> {
    let (record, origin) = find_stored(&task.deferral, &mut task.control, number)?;
    present(task, Lane::Replay).ok_or("the replay topic is missing")?;
    let position = record.offset;
    task.deferral.withdraw(position);
    let mut copy = Record {
        headers: headers::with_replay_kind(record.headers, kind),
        ..record
    };
    if task.is_stored_in_doubt(position) {
        mark_in_doubt(&mut copy);
    }
    let note = body_key(position);
    Ok(Withdrawal { note, origin, copy })
}

/// Takes the result of the lookup of a stored record. Its offset is its position.
fn find_stored(
    deferral: &Deferral,
    control: &mut Control,
    number: Offset,
) -> Result<(Record, Origin), String> {
    let (position, at) = deferral
        .find_waiting(number)
        .ok_or("too late: it is being handled, or was handled or cancelled")?;
    let found = control.withdrawals.take_result((Lane::Held, at));
    let record = found
        .and_then(read_body)
        .filter(|record| record.offset == position)
        .ok_or_else(|| format!("the state topic does not have it at `{at}`"))?;
    let waiting = headers::read_held(&record)
        .map_err(|bad| format!("its {bad}: it is a dead letter when its tenant can take calls"))?;
    Ok((record, waiting.origin))
}

fn mark_in_doubt(copy: &mut Record) {
    copy.headers.retain(|header| header.name != name::IN_DOUBT);
    copy.headers.push(Header {
        name: name::IN_DOUBT,
        value: Some("true".into()),
    });
}

pub(super) fn present(task: &Task, lane: Lane) -> Option<&LaneState> {
    task.lane(lane)
        .filter(|state| state.presence == LaneTopicState::Present)
}

fn tier_named(name: &str, cx: &Context<'_>) -> Option<Lane> {
    cx.policy
        .topic_lanes()
        .find(|lane| matches!(lane, Lane::Tier(_)) && cx.lane_names.get(*lane) == name)
}

/// Checks that a record still waits in its tier and can be copied.
fn check_waiting(task: &Task, (lane, offset): LaneOffset) -> Result<(), String> {
    let tier = present(task, lane).ok_or("the topic of its tier is missing")?;
    present(task, Lane::Replay).ok_or("the replay topic is missing")?;
    if offset < tier.first_unadmitted() || tier.is_committed(offset) {
        return Err(
            "too late: it was handled, expedited or cancelled, or has moved to another tier"
                .to_owned(),
        );
    }
    if task.control.withdrawals.contains((lane, offset)) {
        return Err("too late: it was expedited or cancelled before".to_owned());
    }
    Ok(())
}
