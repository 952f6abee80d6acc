//! Turns a settled record into the writes of its transaction.

use bytes::Bytes;

use crate::deferral::digest;
use crate::delivery::{CopyForm, Disposition, Settled};
use redrive_core::config::policy::Policy;
use redrive_core::operator::control::{Answer, Reply, Trace, Withdrawal};
use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::headers::{self, Packed, Packer, Payload};
use redrive_core::record::position::{Partition, TierIndex};
use redrive_core::state::deferred::{Deferred, body_entry, body_position};
use redrive_core::state::repartition::{CLOSED_BY_TASK, STAGE_KEY};
use redrive_core::state::{Held, PAUSE_KEY, Pause, held_key, withdrawn_value};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::{Dropped, Target, Write};

/// The most records in a transaction. Larger ones gain nothing and make an abort expensive.
pub(crate) const MAX_RECORDS: usize = 10_000;

/// The key and the value of an entry of the state topic. `None` deletes the entry.
pub(crate) type KeyValue = (Bytes, Option<Bytes>);

/// Writes keep the order in which their records were settled, across lanes and tasks.
pub(crate) fn in_settled_order(taken: Vec<&Settled>) -> Vec<&Settled> {
    // Copying the sort keys lets the sort compare them without touching the records.
    let mut numbered: Vec<_> = taken
        .into_iter()
        .map(|settled| (settled.settle_seq, settled))
        .collect();
    numbered.sort_by_key(|(order, _)| *order);
    numbered.into_iter().map(|(_, settled)| settled).collect()
}

/// Adds the writes of a fate. A dead letter gets the case number `case`. The writes are rebuilt for
/// every try, so that copies carry the time of writing.
pub(crate) fn write_fate(
    settled: &Settled,
    case: u32,
    policy: &Policy,
    now: Timestamp,
    packer: &mut Packer,
    writes: &mut Vec<Write>,
) {
    let envelope = &*settled.envelope;
    let partition = settled.id.partition;
    match &settled.fate {
        Disposition::Emit(outputs) => writes.extend(outputs.iter().filter_map(|output| {
            Some(Write {
                // The target was checked when the handler returned.
                target: policy.outputs.target_of(&output.to)?,
                partition,
                timestamp: None,
                key: output.key.clone(),
                value: output.value.clone(),
                headers: match policy.consumer {
                    // A return has its token instead of the ids.
                    Some(_) => output.headers.clone().into(),
                    None => packer.of_output(&output.headers, envelope),
                },
            })
        })),
        Disposition::Retry { tier, due, .. }
        | Disposition::Hop { tier, due }
        | Disposition::Wait { tier, due, .. } => {
            let due = earliest_due_in_tier(policy, *tier, now).max(*due);
            writes.push(copy(
                settled,
                Target::Tier(*tier),
                now,
                packer.of_waiting(envelope, due),
            ));
        }
        Disposition::Hold { position, due } => {
            let order_key = policy.order.key_of(envelope).unwrap_or_default();
            let mut headers = packer.of_held(envelope);
            if settled.form != CopyForm::Whole {
                headers = headers::stripped(&headers);
            }
            if !policy.topics_take_turns() {
                headers = settled.tenant.added_to(headers);
            }
            writes.push(Write {
                target: Target::State,
                partition,
                timestamp: Some(now),
                key: Some(held_key(order_key, *position)),
                value: Some(Held::of(envelope, *due).to_bytes()),
                headers,
            });
        }
        Disposition::DeadLetter(verdict) => {
            let headers =
                packer.of_dead_letter(envelope, verdict, case, payload_location(verdict, settled));
            writes.push(copy(settled, Target::DeadLetter, now, headers));
        }
        Disposition::Drop(Dropped::Stale) if policy.order.stale_output().is_some() => {
            writes.push(Write {
                timestamp: None,
                ..copy(settled, Target::StaleOutput, now, packer.of_stale(envelope))
            });
        }
        Disposition::Store { due, .. } => writes.extend(body(settled, *due, policy, now, packer)),
        Disposition::Defer => writes.extend(body(settled, now, policy, now, packer)),
        Disposition::Filtered | Disposition::Drop(_) => {}
        Disposition::Answered(reply) => write_reply(reply, settled, policy, now, writes),
    }
}

/// Adds the writes of a request: its response if a client waits for one, its audit record, and its
/// change.
fn write_reply(
    reply: &Reply,
    settled: &Settled,
    policy: &Policy,
    now: Timestamp,
    writes: &mut Vec<Write>,
) {
    let partition = settled.id.partition;
    let entry = |target, key, value| entry(target, partition, key, Some(value), now);
    if let Some(id) = &reply.head.id {
        writes.push(entry(
            Target::Cases,
            Some(Answer::key(id)),
            reply.answer.to_bytes(),
        ));
    }
    writes.push(entry(
        Target::Audit,
        None,
        reply.audit(policy.stored_name()),
    ));
    if let Trace::Withdrawn(Withdrawal { note, origin, copy }) = &reply.trace {
        // A deferred record leaves its list instead.
        if body_position(note).is_none() {
            let value = withdrawn_value(origin);
            writes.push(entry(Target::State, Some(note.clone()), value));
        }
        let (value, headers) = match settled.form {
            CopyForm::Whole | CopyForm::WithoutFailureDetails => {
                (copy.value.clone(), copy.headers.clone())
            }
            CopyForm::Reference => (
                None,
                headers::with_payload_ref(copy.headers.clone(), origin),
            ),
        };
        writes.push(Write {
            target: Target::Replay,
            partition,
            timestamp: Some(now),
            key: copy.key.clone(),
            value,
            headers: headers.into(),
        });
    }
    if reply.closes_task {
        let value = Some(CLOSED_BY_TASK.into());
        writes.push(state_entry(partition, STAGE_KEY.into(), value, now));
    }
    if let Trace::Pause(pause) = &reply.trace {
        let key = Bytes::from_static(PAUSE_KEY);
        let value = pause.as_ref().map(Pause::to_bytes);
        writes.push(state_entry(partition, key, value, now));
    }
}

/// One of redrive's own records, without headers.
pub(crate) fn entry(
    target: Target,
    partition: Partition,
    key: Option<Bytes>,
    value: Option<Bytes>,
    now: Timestamp,
) -> Write {
    Write {
        target,
        partition,
        timestamp: Some(now),
        key,
        value,
        headers: Packed::default(),
    }
}

/// An entry of the state topic, or its tombstone if there is no value.
pub(crate) fn state_entry(
    partition: Partition,
    key: Bytes,
    value: Option<Bytes>,
    now: Timestamp,
) -> Write {
    entry(Target::State, partition, Some(key), value, now)
}

/// About how many bytes a settled record writes.
pub(crate) fn estimated_bytes(settled: &Settled) -> usize {
    let payload: usize = match &settled.fate {
        Disposition::Emit(outputs) => outputs
            .iter()
            .map(|output| size(output.key.as_ref()) + size(output.value.as_ref()))
            .sum(),
        Disposition::Retry { .. }
        | Disposition::Hop { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. }
        | Disposition::Store { .. }
        | Disposition::DeadLetter(_)
        | Disposition::Drop(Dropped::Stale) => {
            size(settled.envelope.key.as_ref()) + size(value_of(settled))
        }
        Disposition::Defer
        | Disposition::Drop(Dropped::Duplicate | Dropped::Withdrawn | Dropped::Overtaken) => {
            return 0;
        }
        Disposition::Filtered => 0,
        Disposition::Answered(reply) => reply.weight(),
    };
    payload + HEADER_BYTES
}

/// The bytes of key and value in the largest record that a settled record writes to a target.
pub(crate) fn largest_payload(settled: &Settled, target: Target, policy: &Policy) -> usize {
    match &settled.fate {
        Disposition::Emit(outputs) => {
            let to_target = outputs
                .iter()
                .filter(|output| policy.outputs.target_of(&output.to) == Some(target));
            to_target
                .map(|output| size(output.key.as_ref()) + size(output.value.as_ref()))
                .max()
                .unwrap_or_default()
        }
        Disposition::Retry { .. }
        | Disposition::Hop { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. }
        | Disposition::Store { .. }
        | Disposition::DeadLetter(_)
        | Disposition::Drop(Dropped::Stale) => {
            size(settled.envelope.key.as_ref()) + size(value_of(settled))
        }
        Disposition::Filtered
        | Disposition::Defer
        | Disposition::Drop(_)
        | Disposition::Answered(_) => 0,
    }
}

fn size(bytes: Option<&Bytes>) -> usize {
    bytes.map_or(0, Bytes::len)
}

/// An estimate for the headers of one record.
const HEADER_BYTES: usize = 512;

/// The state entry of a deferred record, unless it needs none.
fn body(
    settled: &Settled,
    due: Timestamp,
    policy: &Policy,
    now: Timestamp,
    packer: &mut Packer,
) -> Option<Write> {
    if !settled.writes_body() {
        return None;
    }
    let envelope = &*settled.envelope;
    let record = Deferred {
        offset: settled.fate.deferred_at(settled.read_from, envelope)?,
        tenant: &settled.tenant,
        key: digest(envelope, &policy.order),
    };
    let (key, value) = body_entry(record, envelope, settled.body_due());
    Some(Write {
        key: Some(key),
        value,
        ..copy(
            settled,
            Target::State,
            now,
            packer.of_waiting(envelope, due),
        )
    })
}

fn copy(settled: &Settled, target: Target, now: Timestamp, mut headers: Packed) -> Write {
    match settled.form {
        CopyForm::Whole => {}
        CopyForm::WithoutFailureDetails | CopyForm::Reference => {
            headers = headers::stripped(&headers)
        }
    }
    let key = settled.envelope.key.clone();
    let value = value_of(settled).cloned();
    Write {
        target,
        partition: settled.id.partition,
        timestamp: Some(now),
        key,
        value,
        headers,
    }
}

/// The value that a copy or a dead letter carries.
fn value_of(settled: &Settled) -> Option<&Bytes> {
    match settled.form {
        CopyForm::Whole | CopyForm::WithoutFailureDetails => settled.envelope.value.as_ref(),
        CopyForm::Reference => None,
    }
}

fn earliest_due_in_tier(policy: &Policy, tier: TierIndex, now: Timestamp) -> Timestamp {
    now.plus(policy.schedule.delay(tier).unwrap_or_default())
}

pub(crate) fn payload_location(verdict: &Verdict, settled: &Settled) -> Payload {
    if settled.form == CopyForm::Reference
        || settled.envelope.life.is_by_reference
        || verdict.reason == Reason::BadHeaderName
    {
        Payload::AtOrigin
    } else {
        Payload::Carried
    }
}
