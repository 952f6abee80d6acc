//! Decodes a fetched record, and decides whether it goes to the handler, waits, or has a fate
//! already.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::admission::{Inspection, Intake};
use redrive_core::ingest::{self, Defect, NoOperationId};
use redrive_core::operator::control::Reply;
use redrive_core::record::Record;
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::decoded::{Decoding, fields_in};
use redrive_core::record::envelope::{DeliveryId, Envelope, RetryState};
use redrive_core::record::headers::{self, BadControlHeader, TierRecord, input};
use redrive_core::record::position::{Lane, Origin};
use redrive_core::record::replay::{Replay, ReplayKind};
use redrive_core::record::unsettled::Unsettled;
use redrive_core::retry;
use redrive_core::state::deferred::Section;
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Dropped;

use super::{consumer, replay};
use crate::context::Context;
use crate::control::request::{self, ControlResponse, KeyChange};
use crate::delivery::{Disposition, ReadFrom};
use crate::dispatch::{self, Dispatcher};
use crate::failure;
use crate::ordering::{offsets, source_index};
use crate::state::control::cases::StagedCases;
use crate::state::control::withdrawal::WithdrawalState;
use crate::state::ordering::KeyOrder;
use crate::task::Task;

/// How often a record that waits for a commit or a lookup is decoded again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A hop keeps the due time unless its producer's clock was further ahead than this. A clock that was
/// hours ahead must not be waited for. But each correction can shorten the wait, again and again if the
/// task moves between two hosts.
const MAX_AWAITED_SKEW: Duration = Duration::from_secs(60);

/// The result of decoding a record.
pub(super) enum Admission {
    /// It goes to the handler.
    Deliver {
        envelope: Arc<Envelope>,
        due: Option<Timestamp>,
    },
    /// It stays at the front of its lane.
    Wait { record: Record, remaining: Duration },
    /// Its fate needs no handler call.
    Settle {
        envelope: Arc<Envelope>,
        fate: Disposition,
    },
    /// A request that skips versions of a key or gives up its backlog. Committing its response changes
    /// the state of that key.
    SkipVersions {
        envelope: Arc<Envelope>,
        reply: Box<Reply>,
    },
}

impl Admission {
    pub(super) const fn is_deferral(&self) -> bool {
        matches!(
            self,
            Self::Settle {
                fate: Disposition::Defer | Disposition::Store { .. },
                ..
            }
        )
    }

    pub(super) fn is_unsettled(&self) -> bool {
        matches!(self, Self::Deliver { envelope, .. } if Unsettled::of(envelope).is_some())
    }

    pub(super) const fn poll_again(record: Record) -> Self {
        Self::Wait {
            record,
            remaining: POLL_INTERVAL,
        }
    }

    pub(super) const fn withdrawn(envelope: Arc<Envelope>) -> Self {
        Self::Settle {
            envelope,
            fate: Disposition::Drop(Dropped::Withdrawn),
        }
    }
}

/// Takes the decoded fields out of a record.
pub(super) fn take_inspection(task: &Task, lane: Lane, record: &mut Record) -> Inspection {
    let state = task.lane(lane);
    Inspection {
        decoding: record.decoded.take(),
        is_filtered: state.is_some_and(|state| state.filtered.contains(&record.offset)),
    }
}

pub(super) fn decode(
    task: &mut Task,
    id: DeliveryId,
    mut record: Record,
    staged: Option<&StagedCases>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Admission {
    let original = dispatcher.is_flooded().then(|| record.clone());
    let bad_names = record.unnamed_headers;
    let here = Origin {
        topic: cx.policy.topic_of(id.lane).clone(),
        partition: id.partition,
        offset: id.offset,
    };
    let mut change = None;
    let admission = match id.lane {
        Lane::Source => {
            let found = take_inspection(task, Lane::Source, &mut record);
            if cx.policy.consumer.is_some() {
                let admission;
                (admission, change) =
                    consumer::decode(&mut task.order, &mut task.returns, record, found, here, cx);
                admission
            } else {
                decode_source(&mut task.order, record, found, here, cx)
            }
        }
        Lane::Control => decode_request(task, record, here, staged, dispatcher, cx),
        Lane::Replay => replay::decode(task, record, here, staged, cx),
        // The held lane has no topic, so nothing is fetched for it.
        Lane::Held | Lane::Tier(_) => decode_retry(task, id.lane, record, here, cx),
    };
    let mut admission = check(&task.order, id.lane, admission, bad_names, cx);
    if id.lane == Lane::Source
        && cx.policy.default_id.is_content()
        && let Admission::Deliver { envelope, .. }
        | Admission::Settle {
            envelope,
            fate: Disposition::Hop { .. },
        } = &admission
    {
        dispatcher.count_equal_id(envelope);
    }
    if let (Some(record), Admission::Settle { envelope, fate }) = (original, &admission)
        && dispatch::counts_as_flood(envelope, fate)
        && let Some(remaining) = dispatcher.delay_dead_letter(cx.now.mono)
    {
        return Admission::Wait { record, remaining };
    }

    // A record that waits is decoded again, so nothing may change before this point.
    if cx.policy.consumer.is_some() && id.lane == Lane::Source {
        consumer::on_admitted(&mut task.returns, id, &admission, change, dispatcher);
    }
    if cx.policy.verifies()
        && let Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. } =
            &mut admission
        && let Some(lane) = task.lanes.get_mut(id.lane.index())
    {
        let life = &mut Arc::make_mut(envelope).life;
        let inherited = lane.is_inherited(
            lane.window.len(),
            id.offset,
            task.dispatch.maybe_executed_count(),
        );
        // The last failure covers a copy that was written before the topology had `verify`.
        let unknown = life
            .last_failure
            .as_ref()
            .is_some_and(|last| last.class == Class::Unknown);
        life.in_doubt |= inherited || unknown;
        if inherited {
            lane.maybe_executed_end = id.offset.next();
        }
    }
    admission
}

/// Decodes a deferred record as the source record, retry or replay that it is. Its offset is its
/// position.
pub(super) fn decode_deferred(
    task: &mut Task,
    mut record: Record,
    is_filtered: bool,
    cx: &Context<'_>,
) -> Admission {
    let decoding = record.decoded.take();
    let bad_names = record.unnamed_headers;
    let origin = Origin {
        topic: cx.policy.source.clone(),
        partition: task.partition,
        offset: record.offset,
    };
    let found = Inspection {
        decoding,
        is_filtered,
    };
    if Section::of(record.offset) == Section::Source {
        let admission = decode_source(&mut task.order, record, found, origin, cx);
        return check(&task.order, Lane::Source, admission, bad_names, cx);
    }
    let lane = ReadFrom::Deferred(record.offset).acts_as(Lane::Held);
    let admission = match headers::read_tier_record(&record, &cx.policy.source, cx.policy.deadline)
    {
        Ok(TierRecord { envelope, due }) => {
            // Only a delayed replay is stored before it is due.
            let is_early = Section::of(record.offset) == Section::Back && due > cx.now.wall;
            let admission =
                check_before_delivery(Lane::Held, Arc::new(envelope), found, Some(due), cx);
            replay::delay(admission, is_early.then(|| due.since(cx.now.wall)), cx)
        }
        Err(bad) => bad_control_header(Lane::Held, record, origin, &bad, cx),
    };
    check(&task.order, lane, admission, 0, cx)
}

/// Checks the version and the header names of a decoded record.
fn check(
    keys: &KeyOrder,
    lane: Lane,
    mut admission: Admission,
    bad_names: usize,
    cx: &Context<'_>,
) -> Admission {
    if let Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. } = &mut admission
    {
        if lane != Lane::Control {
            join_key(envelope, cx);
        }
        offsets::on_decoded(keys, lane, envelope, cx);
    }
    let is_filtered = matches!(
        admission,
        Admission::Settle {
            fate: Disposition::Filtered,
            ..
        }
    );
    // A request gets a response and nothing else, whatever it contains.
    if bad_names > 0
        && !is_filtered
        && !admission.is_unsettled()
        && lane != Lane::Control
        && let Admission::Deliver { mut envelope, .. } | Admission::Settle { mut envelope, .. } =
            admission
    {
        let life = &mut Arc::make_mut(&mut envelope).life;
        let replay = life.replay.take();
        *life = RetryState::default();
        life.replay = replay;
        let detail = format!(
            "`{bad_names}` header names are not UTF-8; the whole record stands at its origin"
        );
        admission = dead_letter(
            lane,
            envelope,
            failure::poison(Reason::BadHeaderName),
            detail,
            cx,
        );
    }

    admission
}

fn join_key(envelope: &mut Arc<Envelope>, cx: &Context<'_>) {
    if !ingest::is_joined(envelope, cx.policy) {
        ingest::join_key(Arc::make_mut(envelope), cx.policy);
    }
}

pub(super) fn decode_source(
    keys: &mut KeyOrder,
    record: Record,
    found: Inspection,
    position: Origin,
    cx: &Context<'_>,
) -> Admission {
    let decoded = fields_in(&found.decoding);
    let (mut envelope, defect) = ingest::envelope(record, decoded, position, cx.policy);
    offsets::on_source_record(keys, &mut envelope);
    source_index::on_source_record(keys, &envelope, cx.policy);
    let poison = |mut envelope: Envelope, reason, detail| {
        if let Some(id) = cx.policy.default_id.of(&envelope) {
            envelope.identity.event_id = Some(id);
        }
        dead_letter(
            Lane::Source,
            envelope.into(),
            failure::poison(reason),
            detail,
            cx,
        )
    };
    let operation_id = match defect {
        Ok(()) => Ok(()),
        Err(Defect::NoOperationId(missing)) => Err(missing),
        Err(Defect::BadControlHeader(bad)) => {
            let detail = format!("{bad}: only redrive may write to the input topic");
            return poison(envelope, Reason::BadControlHeader, detail);
        }
        Err(Defect::NotCopied(reason)) => {
            let detail =
                "it could not be copied to the input topic; the whole record is at its origin";
            return poison(envelope, reason, detail.to_owned());
        }
    };
    first_delivery(Lane::Source, Arc::new(envelope), operation_id, found, cx)
}

/// Admits a record that has no attempts yet: a source record or a replay.
pub(super) fn first_delivery(
    lane: Lane,
    mut envelope: Arc<Envelope>,
    operation_id: Result<(), NoOperationId>,
    found: Inspection,
    cx: &Context<'_>,
) -> Admission {
    let intake =
        Intake::of_first_delivery(cx.policy, &mut envelope, operation_id, &found, cx.now.wall);
    admission_of(intake, lane, envelope, None, cx)
}

fn decode_retry(
    task: &Task,
    lane: Lane,
    mut record: Record,
    here: Origin,
    cx: &Context<'_>,
) -> Admission {
    match task.control.withdrawal(lane, &record) {
        Some(WithdrawalState::Uncommitted) => return Admission::poll_again(record),
        Some(WithdrawalState::Committed) => {
            return Admission::withdrawn(empty_envelope(record, here).into());
        }
        None => {}
    }
    let policy = cx.policy;
    let now = cx.now.wall;
    let delay = policy.delay_of(lane).unwrap_or_default();
    // The deadline may have been shortened below a delay since the record was written.
    let longest = policy.deadline.max(delay);
    let TierRecord { mut envelope, due } =
        match headers::read_tier_record(&record, &policy.source, longest) {
            Ok(waiting) => waiting,
            Err(bad) => return bad_control_header(lane, record, here, &bad, cx),
        };
    let earliest_due_in_tier = record.timestamp.plus(delay);
    // Use the producer's clock if it gives a shorter wait, because this consumer's may be behind.
    let remaining = due.since(now).min(due.since(earliest_due_in_tier));
    match retry::hop(&policy.schedule, remaining) {
        Some(tier) if !remaining.is_zero() => {
            let by_own_clock = now.plus(remaining);
            let due = if due.since(by_own_clock) > MAX_AWAITED_SKEW {
                by_own_clock
            } else {
                due
            };
            envelope.order_key = order_key_in(&record.decoded);
            Admission::Settle {
                envelope: Arc::new(envelope),
                fate: Disposition::Hop { tier, due },
            }
        }
        // Without a suitable tier it waits here, and so do the records behind it.
        None if !remaining.is_zero() => Admission::Wait { record, remaining },
        Some(_) | None => {
            let due = Some(due.max(earliest_due_in_tier));
            let found = take_inspection(task, lane, &mut record);
            check_before_delivery(lane, Arc::new(envelope), found, due, cx)
        }
    }
}

fn decode_request(
    task: &mut Task,
    record: Record,
    here: Origin,
    staged: Option<&StagedCases>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Admission {
    let Some(ControlResponse { reply, key_change }) =
        request::handle(task, &record, here.clone(), staged, dispatcher, cx)
    else {
        return Admission::poll_again(record);
    };
    let mut envelope = empty_envelope(record, here);
    let (key, record_key, version) = match key_change {
        Some(KeyChange::Skip(skip)) => (skip.key, skip.record_key, Some(skip.to)),
        Some(KeyChange::GiveUp { key, .. }) => (key.clone(), Some(key), None),
        None => {
            return Admission::Settle {
                envelope: envelope.into(),
                fate: Disposition::Answered(reply),
            };
        }
    };
    if cx.policy.sources.is_some() {
        input::set_key(&mut envelope, Some(key.clone()));
    }
    envelope.order_key = Some(key);
    envelope.key = record_key;
    envelope.version = version;
    Admission::SkipVersions {
        envelope: envelope.into(),
        reply,
    }
}

/// The envelope of a record whose content is never written anywhere.
fn empty_envelope(record: Record, here: Origin) -> Envelope {
    let empty = Record {
        key: None,
        value: None,
        headers: Vec::new(),
        ..record
    };
    headers::salvage_envelope(empty, here)
}

/// Dead-letters a record of one of redrive's own topics whose control headers are invalid.
pub(super) fn bad_control_header(
    lane: Lane,
    record: Record,
    here: Origin,
    bad: &BadControlHeader,
    cx: &Context<'_>,
) -> Admission {
    let order_key = order_key_in(&record.decoded);
    let mut envelope = headers::salvage_envelope(record, here);
    envelope.order_key = order_key;
    // Its case was not checked, so the case stays as it is. The replay still gets a receipt.
    if lane == Lane::Replay
        && let Some(replay) = &mut envelope.life.replay
    {
        *replay = Arc::new(Replay {
            case: None,
            errand: Some(ReplayKind::Replay),
            ..Replay::clone(replay)
        });
    }
    let verdict = failure::poison(Reason::BadControlHeader);
    dead_letter(lane, Arc::new(envelope), verdict, bad.to_string(), cx)
}

/// Admits a record that had its first delivery before, and was due at `due`.
pub(super) fn check_before_delivery(
    lane: Lane,
    mut envelope: Arc<Envelope>,
    found: Inspection,
    due: Option<Timestamp>,
    cx: &Context<'_>,
) -> Admission {
    let intake = Intake::of(cx.policy, &mut envelope, &found);
    admission_of(intake, lane, envelope, due, cx)
}

fn admission_of(
    intake: Intake,
    lane: Lane,
    envelope: Arc<Envelope>,
    due: Option<Timestamp>,
    cx: &Context<'_>,
) -> Admission {
    let fate = match intake {
        Intake::Ready => None,
        Intake::Delayed(due) => retry::hop(&cx.policy.schedule, due.since(cx.now.wall))
            .map(|tier| Disposition::Hop { tier, due }),
        Intake::Undecoded => Some(Disposition::Defer),
        Intake::Filtered => Some(Disposition::Filtered),
        Intake::Rejected(verdict, detail) => {
            return dead_letter(lane, envelope, verdict, detail, cx);
        }
    };
    match fate {
        Some(fate) => Admission::Settle { envelope, fate },
        None => Admission::Deliver { envelope, due },
    }
}

/// Dead-letters a record without calling the handler.
pub(super) fn dead_letter(
    lane: Lane,
    mut envelope: Arc<Envelope>,
    verdict: Verdict,
    detail: String,
    cx: &Context<'_>,
) -> Admission {
    failure::record_masked(&mut envelope, lane, &verdict, detail, cx);
    Admission::Settle {
        envelope,
        fate: Disposition::DeadLetter(verdict),
    }
}

/// The order key, if it is a field of the value and could be decoded.
pub(super) fn order_key_in(decoding: &Decoding) -> Option<Bytes> {
    fields_in(decoding)?.order_key.as_ref()?.name().cloned()
}
