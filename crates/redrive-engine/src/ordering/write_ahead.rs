//! Delays a handler call until its ordering state is committed, so that a crash cannot let an older
//! version run after it.
//!
//! Uncommitted successes from the source repeat in order, so a healthy key rarely waits. A call
//! waits for the commit of:
//!
//! - its version as the [attempted version](crate::state::ordering::attempts), under `guard =
//! "latest"`;
//! - itself as the floor of its key's [tail](super::tail), if it follows a dead letter;
//! - the raised base of the versions after a rewind, under `version = "offset"`;
//! - the retry, replay or dead letter before it, where records are held;
//! - a dead letter of the guard before it. If Kafka deletes the uncommitted record that it was compared
//!   with, the next owner would call it;
//! - any success before it, under `guard = "contiguous"` or `"strict"` with `verify`. If that one's
//!   output is refused, it is handled again, but a later one that was applied would only be verified.
//!   With jobs, the later one could not be held while its job is open.

use std::sync::Arc;

use redrive_core::admission::{is_current, is_first_delivery, is_forced};
use redrive_core::config::policy::{First, OrderMode, OrderPolicy, Policy};
use redrive_core::record::class::Reason;
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::Decoded;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::retry::BREAKER_OPEN;
use redrive_core::state::deferred::Section;
use redrive_core::state::guard::extract::version_of;
use redrive_core::state::guard::{KeyHash, Version};

use crate::context::Context;
use crate::deferral::Deferral;
use crate::delivery::{
    DeliveryStage, Disposition, Effect, EffectStatus, LaneOffset, Settled, WaitsFor,
};
use crate::dispatch::Dispatcher;
use crate::lane::{self, LaneState};
use crate::state::ordering::KeyOrder;
use crate::state::ordering::attempts::Unapplied;
use crate::state::ordering::offsets::OffsetVersions;
use crate::state::ordering::store::KeyStore;
use crate::task::Task;
use crate::write::MAX_RECORDS;

/// A record has passed the guard. Stages its version if that must be committed before the call.
pub(super) fn on_admitted(
    store: &mut KeyStore,
    key: KeyHash,
    lane: Lane,
    envelope: &Envelope,
    order: &OrderPolicy,
) {
    if !is_redelivery(lane) && store.attempts.get(key).is_none() {
        return;
    }
    let Some(record) = unapplied(store, key, lane, envelope, order) else {
        return;
    };
    if store.offsets.is_some() {
        let is_first = is_first_delivery(lane, envelope);
        return store.attempts.stage_offset(record, is_first);
    }
    // A tombstone that was assigned its version also supersedes higher ones.
    let supersedes = match (&envelope.value, &store.source_order) {
        (None, Some(_)) => Version(i64::MAX),
        _ => record.version,
    };
    if is_redelivery(lane) {
        // The next owner may read the lanes in another order. A retry usually has its entry already.
        store.attempts.add_outstanding(record);
        store.attempts.stage_version(record);
    } else if store.attempts.has_outstanding_below(key, supersedes) {
        store.attempts.stage_version(record);
    }
}

/// A record that has passed the guard returns to its key's queue without a call.
pub(super) fn on_yielded(task: &mut Task, key: KeyHash, id: DeliveryId, order: &OrderPolicy) {
    let Some(pending) = task.stage_mut(id).and_then(DeliveryStage::waiting_mut) else {
        return;
    };
    pending.effect_status = EffectStatus::NotAdmitted;
    let lane = pending.read_from.acts_as(id.lane);
    let envelope = Arc::clone(&pending.envelope);
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    store.waiting.reordered.push((id.lane, id.offset));
    if let Some(tails) = &mut store.tails {
        tails.withdraw(key);
    }
    if let Some(record) = unapplied(store, key, lane, &envelope, order) {
        store.attempts.revert_version(record);
    }
}

/// Notes what the fate of a record means for later calls of its key.
pub(super) fn on_settled(
    keys: &mut KeyOrder,
    lanes: &[LaneState],
    settled: &Settled,
    effect_status: EffectStatus,
    policy: &Policy,
) {
    let order = &policy.order;
    let Some(store) = keys.store.as_deref_mut() else {
        return;
    };
    let at = (settled.id.lane, settled.id.offset);
    let lane = settled.read_from.acts_as(settled.id.lane);
    let must_commit_success = if order.is_strict() {
        policy.verifies() || policy.jobs.is_some()
    } else {
        policy.verifies() && store.mode.is_contiguous()
    };

    let (is_outstanding, is_predecessor) = match settled.fate {
        Disposition::Emit(_) if must_commit_success => (false, true),
        Disposition::Emit(_) | Disposition::Filtered => (false, is_redelivery(lane)),
        Disposition::Defer => (false, false),
        Disposition::DeadLetter(_) => (true, true),
        Disposition::Retry { .. }
        | Disposition::Hop { .. }
        | Disposition::Wait { .. }
        | Disposition::Store { .. } => (true, false),
        Disposition::Hold { .. } | Disposition::Drop(_) | Disposition::Answered(_) => return,
    };
    let is_rejected_by_guard = settled.life_before_guard.is_some();
    if let Some(key) = settled.key
        && is_predecessor
        && (store.mode.holds() || is_rejected_by_guard)
    {
        store.waiting.set_predecessor(key, at);
    }
    // The rest concerns attempted versions.
    if !matches!(order.mode, OrderMode::Latest(_)) {
        return;
    }
    let order_key = || {
        if is_outstanding {
            order.key_of(&settled.envelope)
        } else {
            None
        }
    };
    let Some(key) = settled
        .key
        .or_else(|| Some(store.applied.hash(order_key()?)))
    else {
        return;
    };
    if settled.effect.is_some() && effect_status != EffectStatus::NotAdmitted {
        return store.attempts.keep_staged_version(key);
    }
    let Some(record) = unapplied(store, key, lane, &settled.envelope, order) else {
        return;
    };
    match effect_status {
        EffectStatus::NotAdmitted if settled.effect.is_some() => store.attempts.lower(record),
        EffectStatus::NotAdmitted => {}
        // It counts as inherited again when it is loaded. As the floor, it could be committed before
        // the successes that precede it, and the next owner would drop those as stale.
        EffectStatus::Inherited if settled.fate == Disposition::Defer => {
            store.attempts.revert_version(record)
        }
        EffectStatus::Inherited | EffectStatus::MayBeApplied if !settled.is_filtered => {
            store.attempts.keep_staged_version(key);
            store.attempts.raise(record);
        }
        EffectStatus::NoEffect | EffectStatus::Inherited | EffectStatus::MayBeApplied => {
            store.attempts.revert_version(record)
        }
    }
    if !is_outstanding {
        return;
    }
    if store.offsets.is_some() {
        store.attempts.add_outstanding(record);
        if needs_renewal(settled) {
            store.attempts.renew(record);
        }
        return;
    }
    // An import or a delayed resend was unknown when earlier calls of its key started. A
    // cancelled retry was known, so a bulk request does not search the window for each record.
    let is_unexpected = effect_status == EffectStatus::NotAdmitted
        && lane == Lane::Replay
        && !store
            .attempts
            .get(key)
            .is_some_and(|attempts| attempts.covers(record.version));
    store.attempts.add_outstanding(record);
    if is_unexpected && (keys.active_keys.contains_key(&key) || store.staged.contains_key(&key)) {
        raise_to_admitted(store, lanes, key, order);
    }
}

/// Whether the attempts entry of an outstanding record must be renewed, under `version = "offset"`.
///
/// A record would be stale without its entry. The deadline bounds only the retries that follow a
/// call, and does not run before the first one. The entry can be much older than that call if the
/// record is a replay, or is read again after a restart.
fn needs_renewal(settled: &Settled) -> bool {
    let is_bounded = matches!(&settled.fate, Disposition::Retry { verdict, .. }
        if verdict.reason != Reason::Named(BREAKER_OPEN))
        || matches!(
            settled.fate,
            Disposition::Wait {
                waits_for: WaitsFor::Poll,
                ..
            }
        );
    let is_from_tier = matches!(settled.id.lane, Lane::Tier(_));
    !is_bounded || !is_from_tier || settled.read_from.is_stored()
}

/// An operator has cancelled a deferred source record. It is outstanding from now on, as a retry is:
/// later records of its key can be called before its copy becomes a dead letter. If an earlier owner
/// may have called it, its version counts as attempted.
pub(crate) fn on_cancelled(
    keys: &mut KeyOrder,
    lanes: &[LaneState],
    envelope: &Envelope,
    cx: &Context<'_>,
) {
    let order = &cx.policy.order;
    // A row without some of its columns must not supersede the records that may have them.
    let is_partial = cx.policy.partial_rows && Completeness::of(envelope) == Completeness::Partial;
    let may_be_applied = is_inherited(lanes, envelope, cx) && !is_partial;
    let key = keys.key_of(envelope, order);
    if let Some((key, store)) = key.zip(keys.store.as_deref_mut())
        && let Some(record) = unapplied(store, key, Lane::Source, envelope, order)
    {
        if may_be_applied {
            store.attempts.raise(record);
        }
        store.attempts.add_outstanding(record);
    }
}

/// Whether an earlier owner may have called a deferred source record without committing anything.
pub(super) fn is_inherited(lanes: &[LaneState], envelope: &Envelope, cx: &Context<'_>) -> bool {
    Some(input::offset(envelope)) < possible_duplicates_end(lanes, Lane::Held, cx)
}

/// A settled record has become a dead letter because the broker refused it. If it had `effect`, the
/// handler has applied it, and later records of its key were called without waiting.
pub(super) fn on_refused(
    store: &mut KeyStore,
    lanes: &[LaneState],
    key: KeyHash,
    lane: Lane,
    envelope: &Envelope,
    effect: Option<Effect>,
    order: &OrderPolicy,
) {
    // A refused retry releases its key. The key's records are committed in order.
    if let Some(last) = store.staged.get(&key)
        && store.mode.holds()
        && effect.is_none()
    {
        store.waiting.set_predecessor(key, last.at);
    }
    let Some(record) = unapplied(store, key, lane, envelope, order) else {
        return;
    };
    store.attempts.add_outstanding(record);
    if effect.is_some() {
        store.attempts.raise(record);
        raise_to_admitted(store, lanes, key, order);
    }
}

/// Raises the attempted version of a key to its uncommitted successes and its call in progress.
fn raise_to_admitted(store: &mut KeyStore, lanes: &[LaneState], key: KeyHash, order: &OrderPolicy) {
    let lanes = lane::enumerate(lanes);
    for (lane, entry) in
        lanes.flat_map(|(lane, state)| state.window.iter().map(move |entry| (lane, entry)))
    {
        let (entry_key, from, envelope, is_admitted) = match &entry.stage {
            DeliveryStage::Queued(pending)
            | DeliveryStage::Running(pending)
            | DeliveryStage::Backoff(pending) => (
                pending.key,
                pending.read_from,
                &pending.envelope,
                pending.effect_status != EffectStatus::NotAdmitted,
            ),
            DeliveryStage::Settled(settled) => (
                settled.key,
                settled.read_from,
                &settled.envelope,
                settled.effect.is_some(),
            ),
            DeliveryStage::Moving => continue,
        };
        if entry_key == Some(key)
            && is_admitted
            && let Some(record) = unapplied(store, key, from.acts_as(lane), envelope, order)
        {
            store.attempts.raise(record);
        }
    }
}

/// Dispatches the active record of a key, unless it must wait for a commit.
pub(super) fn dispatch(
    task: &mut Task,
    key: KeyHash,
    id: DeliveryId,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    if let Some(store) = task.order.store.as_deref_mut() {
        store.waiting.reordered.retain(|(lane, offset)| {
            let lane = task.lanes.get_mut(lane.index());
            lane.is_some_and(|lane| lane.window.entry(*offset).is_some())
        });
    }
    let must_wait = task.is_running()
        && task.order.store.as_deref().is_some_and(|store| {
            let can_await =
                |at: &LaneOffset| store.waiting.reordered.is_empty() || task.is_committable(*at);
            store.attempts.awaits_commit(key)
                || store
                    .tails
                    .as_ref()
                    .is_some_and(|tails| tails.awaits_commit(key))
                || store
                    .offsets
                    .as_ref()
                    .is_some_and(OffsetVersions::awaits_commit)
                || store.waiting.predecessor(key).is_some_and(can_await)
        });
    match task.order.store.as_deref_mut() {
        Some(store) if must_wait => {
            store.waiting.push(key, id);
            cx.commit_queue.request_if_changed(task.partition);
        }
        Some(_) | None => dispatcher.dispatch(task, id, cx),
    }
}

/// Dispatches the waiting records whose commit has happened, and asks for another for the rest.
pub(crate) fn resume(task: &mut Task, dispatcher: &mut Dispatcher, cx: &mut Context<'_>) {
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    for (key, id) in store.waiting.take_all() {
        dispatch(task, key, id, dispatcher, cx);
    }
}

/// The source records that a replay must follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayWait {
    /// It waits in its lane until they are read again.
    Unread,
    /// It joins the back of its key's line, which follows the deferred records and the holes that an
    /// earlier owner has left. Other keys' replays do not wait for it.
    Deferred,
}

/// Whether a replay joins the back of its key's deferred records, even without an earlier owner.
pub(super) fn follows_deferred(task: &Task, envelope: &Envelope, policy: &Policy) -> bool {
    let order = &policy.order;
    let (Some(store), Some(key)) = (&task.order.store, order.key_of(envelope)) else {
        return false;
    };
    let hash = store.applied.hash(key);
    // An expedited retry has had its turn.
    let life = &envelope.life;
    let is_new_replay = life.replay.is_some() && life.executions == 0 && !is_forced(envelope);
    let must_follow = match &order.mode {
        OrderMode::None => false,
        // Only the head is older than they are.
        OrderMode::Strict => !store.stops.is_replayed_by(hash, envelope),
        // An earlier record would be a dead letter if the replay started the sequence.
        OrderMode::Contiguous(rules) => {
            matches!(rules.first, First::Any) && store.newest_version(hash).is_none()
        }
        // Its success would store no version, so the earlier records would be handled after it.
        OrderMode::Key => is_new_replay,
        OrderMode::Latest(_) => store.offsets.is_some() && is_new_replay,
    };
    must_follow
        && !task.order.is_blocker(envelope, order)
        && (order.is_strict() && task.deferral.has_key(key)
            || may_pass_source_record(task, key, envelope, policy))
}

/// Whether a replay may be ahead of an earlier source record of its key, or of a replay that waits for
/// one. A deferred record can be cancelled, and so be replayed, before the earlier ones are finished.
fn may_pass_source_record(task: &Task, key: &[u8], envelope: &Envelope, policy: &Policy) -> bool {
    let is_unread = |source: &LaneState| source.has_unread_hole(position_of(envelope));
    // The back would put it behind a later source record too.
    let follows_replay = task.deferral.has_key_in(key, Section::Back)
        && !task.deferral.has_key_in(key, Section::Source);
    has_earlier_deferred(&task.deferral, key, envelope)
        || follows_replay
        || policy.defers_overflow() && task.lane(Lane::Source).is_some_and(is_unread)
}

/// Whether a source record of this key is deferred before the position of a replay.
fn has_earlier_deferred(deferral: &Deferral, key: &[u8], envelope: &Envelope) -> bool {
    let earlier = deferral.last_deferred_before(key, position_of(envelope));
    earlier.map(Section::of) == Some(Section::Source)
}

/// A replay without a position in this source has arrived after all of its records.
fn position_of(envelope: &Envelope) -> Offset {
    let position = Some(input::offset(envelope)).filter(|offset| offset.0 >= 0);
    position.unwrap_or_else(|| Section::Back.start())
}

/// Whether a replay must wait for the source records that the previous owner may have called. That
/// owner committed no attempted version for a record it did not know to be outstanding, such as an
/// imported, edited or resent one.
pub(crate) fn replay_wait(
    task: &Task,
    envelope: &Envelope,
    decoded: Option<&Decoded>,
    cx: &Context<'_>,
) -> Option<ReplayWait> {
    let order = &cx.policy.order;
    let key = order.key_of(envelope);
    if follows_deferred(task, envelope, cx.policy) {
        // It waits only for a hole, and would be stale behind these later records.
        let precedes = |key| {
            task.deferral.has_key_in(key, Section::Source)
                && !has_earlier_deferred(&task.deferral, key, envelope)
        };
        if !order.is_strict() && key.is_some_and(precedes) {
            return Some(ReplayWait::Unread);
        }
        return Some(ReplayWait::Deferred);
    }
    let (OrderMode::Latest(rules), Some(store), Some(source)) =
        (&order.mode, &task.order.store, task.lane(Lane::Source))
    else {
        return None;
    };
    if is_forced(envelope) || store.offsets.is_some() {
        return None;
    }
    // Its version may be known only because an earlier replay waits there.
    if key.is_some_and(|key| task.deferral.has_key_in(key, Section::Back)) {
        return Some(ReplayWait::Deferred);
    }
    let is_read =
        possible_duplicates_end(&task.lanes, Lane::Source, cx).is_none() || source.has_caught_up(0);
    let inherited = key.and_then(|key| task.deferral.last_deferred_before(key, source.initial_end));
    // A paused source may wait for an expedited retry that is behind this replay.
    let is_paused = store.is_at_limit || task.source_limit.wait.is_some();
    let wait = if !is_read && !is_paused {
        ReplayWait::Unread
    } else if inherited.map(Section::of) == Some(Section::Source) {
        ReplayWait::Deferred
    } else {
        return None;
    };
    let precision = cx.policy.version_precision;
    let version = precision.reread(envelope.version, || {
        version_of(precision, rules.version.fields(), envelope, decoded)
    });
    let is_known = |(key, version): (KeyHash, Version)| {
        let version = precision.align(version, store.newest_version(key));
        store.newest_version(key) >= Some(version)
            || store
                .attempts
                .get(key)
                .is_some_and(|attempts| attempts.covers(version))
    };
    let record = task.order.key_of(envelope, order).zip(version);
    (!record.is_some_and(is_known)).then_some(wait)
}

/// The source offset below which an earlier owner may have called the records of a lane without
/// storing their versions.
pub(super) fn possible_duplicates_end(
    lanes: &[LaneState],
    lane: Lane,
    cx: &Context<'_>,
) -> Option<Offset> {
    let source = lanes.get(Lane::Source.index())?;
    let flow = &cx.policy.flow;
    let most_uncommitted =
        MAX_RECORDS + flow.batch + 2 * cx.policy.largest_window() + cx.policy.out_of_order.queued;
    let may_repeat = match lane {
        Lane::Source => !source.has_committed_past_inherited(most_uncommitted),
        Lane::Held | Lane::Tier(_) => true,
        Lane::Control | Lane::Replay => false,
    };
    (source.had_owner && may_repeat).then_some(source.initial_end)
}

pub(super) const fn is_redelivery(lane: Lane) -> bool {
    matches!(lane, Lane::Tier(_) | Lane::Replay)
}

fn unapplied<'a>(
    store: &KeyStore,
    key: KeyHash,
    lane: Lane,
    envelope: &'a Envelope,
    order: &'a OrderPolicy,
) -> Option<Unapplied<'a>> {
    if !matches!(order.mode, OrderMode::Latest(_)) {
        return None;
    }
    let version = envelope.version?;
    let is_unapplied = match store.offsets {
        Some(_) => is_current(store.attempts.get(key), lane, envelope),
        None => store.applied.get(key).map(|entry| entry.version) < Some(version),
    };
    is_unapplied.then_some(Unapplied {
        key,
        version,
        envelope,
        order,
    })
}
