//! Asks [`admission::admit`] about a record that gets its key, and carries out the decision.
//!
//! The guard compares with the newest version that is committed, or is settled and will be
//! committed first. Nothing counts as applied before its commit. So a record that failed, was
//! aborted or was lost with its task is never taken for its own duplicate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::admission::{self, BlockedBy, Candidate, Decision, Hold, contiguous};
use redrive_core::config::policy::{First, OrderKey, OrderMode, Policy};
use redrive_core::record::class::Reason;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset, TierIndex};
use redrive_core::record::source_key;
use redrive_core::record::unsettled::Unsettled;
use redrive_core::redact::{masks_versions, shown_version};
use redrive_core::state::guard::{KeyHash, Version, fingerprint};
use redrive_core::worker::event::{Dropped, Part};

use super::{backlog, earlier_retries, strict, tail, write_ahead};
use crate::context::Context;
use crate::deferral::Deferral;
use crate::delivery::{
    ActiveDelivery, DeliveryStage, Disposition, EffectStatus, LaneOffset, Settled,
};
use crate::dispatch::{Completion, Dispatcher};
use crate::failure;
use crate::state::ordering::KeyOrder;
use crate::state::ordering::held::gaps::HeldAt;
use crate::state::ordering::held::{HeldStage, KeyState};
use crate::state::ordering::store::KeyStore;
use crate::task::Task;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evaluation {
    Dispatch,
    /// The record was settled or is held again.
    PassKeyOn,
}

/// The versions of a key up to `to` count as applied once the response to a request is committed.
pub(crate) struct Skip {
    pub(crate) key: Bytes,
    pub(crate) record_key: Option<Bytes>,
    pub(crate) to: Version,
}

/// What happens to a record that the guard does not admit.
enum Stopped {
    /// It gets this fate. The text is the detail of a dead letter.
    Settle(Disposition, String),
    /// It was released, and is held again at this position.
    HoldAgain(i64),
}

/// Evaluates a queued record that owns its key, and settles it if the handler must not see it.
pub(super) fn evaluate(
    task: &mut Task,
    key: KeyHash,
    id: DeliveryId,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Evaluation {
    if !cx.policy.order.keeps_state() || !task.is_running() {
        return Evaluation::Dispatch;
    }
    let possible_duplicates_end = write_ahead::possible_duplicates_end(&task.lanes, id.lane, cx);
    let lane = task.lanes.get_mut(id.lane.index());
    let entry = lane.and_then(|lane| lane.window.entry(id.offset));
    let (Some(store), Some(entry)) = (task.order.store.as_deref_mut(), entry) else {
        return Evaluation::Dispatch;
    };
    let mut pending = match std::mem::replace(&mut entry.stage, DeliveryStage::Moving) {
        // An unsettled record keeps its key, and gets no call. The next topology may exclude it, so its
        // version must not supersede others.
        DeliveryStage::Queued(pending) if Unsettled::of(&pending.envelope).is_none() => pending,
        other @ (DeliveryStage::Queued(_)
        | DeliveryStage::Running(_)
        | DeliveryStage::Backoff(_)
        | DeliveryStage::Settled(_)
        | DeliveryStage::Moving) => {
            entry.stage = other;
            return Evaluation::Dispatch;
        }
    };
    let (newest, follows) = match cx.policy.order.mode {
        // Without versions, a record gets its dependency when it is settled.
        OrderMode::None | OrderMode::Key | OrderMode::Strict => (None, None),
        OrderMode::Latest(_) | OrderMode::Contiguous(_) => store.newest(key, (id.lane, id.offset)),
    };
    pending.follows = follows;
    let is_contiguous = store.mode.is_contiguous();
    let lane = pending.read_from.acts_as(id.lane);
    let candidate = Candidate {
        task: id.partition,
        case_floor: task.control.case_floor(),
        lane,
        read_as: pending.read_from.read_as(lane),
        is_filtered: pending.is_filtered,
    };
    let position = pending.read_from.held_position();
    let mut known = store.view(key, newest, &pending.envelope, position);
    if earlier_retries::hold_position(store, key, lane, &pending, cx.policy).is_some() {
        known.retry = Some(BlockedBy::Another);
    }
    let stopped = match admission::admit(cx.policy, &mut pending.envelope, candidate, &known) {
        Decision::Admit | Decision::Force if backlog::includes(store, key, &pending) => {
            let given_up = backlog::take_fate(store, key, &mut pending);
            given_up.map(|(fate, detail)| Stopped::Settle(fate, detail))
        }
        Decision::Admit => {
            pending.in_sequence = is_contiguous;
            pending.effect_status =
                if Some(input::offset(&pending.envelope)) < possible_duplicates_end {
                    EffectStatus::Inherited
                } else {
                    EffectStatus::NoEffect
                };
            write_ahead::on_admitted(store, key, lane, &pending.envelope, &cx.policy.order);
            None
        }
        Decision::Force => {
            pending.in_sequence = false;
            None
        }
        Decision::Hold(Hold::Turn) => Some(park(store, key, lane, &pending, cx)),
        Decision::Hold(Hold::Gap) => await_versions(store, &task.deferral, key, &pending, cx),
        Decision::Hold(Hold::Tier) => overflow(cx).map(settle_as),
        Decision::Drop(why) => Some(settle_as(Disposition::Drop(why))),
        Decision::Reject(reason, detail) => Some(reject(reason, detail)),
    };
    match stopped {
        None => {}
        Some(Stopped::HoldAgain(position)) => {
            hold_again(task, id, (key, position), &pending.envelope, cx);
            return Evaluation::PassKeyOn;
        }
        Some(Stopped::Settle(fate, detail)) => {
            pending.life_before_guard = Some(Box::new(pending.envelope.life.clone()));
            if is_contiguous
                && matches!(fate, Disposition::Hop { .. })
                && pending.envelope.gap_due.is_none()
            {
                // Its gap timeout keeps running in the tier.
                let due = gap_due(store, &pending, cx);
                Arc::make_mut(&mut pending.envelope).gap_due = Some(due);
            }
            if let Disposition::DeadLetter(verdict) = &fate {
                failure::record(&mut pending.envelope, id.lane, verdict, detail, cx);
            }
            super::settle(task, Completion { id, pending, fate }, dispatcher, cx);
            return Evaluation::PassKeyOn;
        }
    }
    let decided = if cx.policy.order.is_strict() {
        strict::take_fate(&mut pending.envelope, id.lane, cx)
    } else {
        None
    };
    if let Some(fate) = decided.or_else(|| pending.is_filtered.then_some(Disposition::Filtered)) {
        super::settle(task, Completion { id, pending, fate }, dispatcher, cx);
        return Evaluation::PassKeyOn;
    }
    tail::on_admitted(store, key, id, &pending, cx.policy);
    entry.stage = DeliveryStage::Queued(pending);
    Evaluation::Dispatch
}

/// Whether the version that a record waits for may be among the deferred records, or not be copied
/// because of them.
fn may_defer_missing_version(deferral: &Deferral, envelope: &Envelope, policy: &Policy) -> bool {
    policy.order.key_of(envelope).is_some_and(|key| {
        deferral.has_key(key) || deferral.may_stop_topic(&envelope.origin.topic, policy)
    })
}

/// Whether a record that has passed a contiguous guard is no longer the next version of its key.
pub(super) fn is_out_of_sequence(
    keys: &KeyOrder,
    key: KeyHash,
    id: DeliveryId,
    pending: &ActiveDelivery,
    policy: &Policy,
) -> bool {
    let (OrderMode::Contiguous(rules), Some(store), Some(version)) =
        (&policy.order.mode, &keys.store, pending.envelope.version)
    else {
        return false;
    };
    let (newest, _) = store.newest(key, (id.lane, id.offset));
    pending.in_sequence && !contiguous::is_next(rules.first, newest, version)
}

/// Checks an operator's request to count the versions of a key as applied up to `to`. Returns the
/// text of the response.
pub(crate) fn check_skip(
    task: &Task,
    key: &[u8],
    to: Version,
    policy: &Policy,
) -> Result<String, String> {
    let partition = task.partition;
    let pipeline = &policy.name;
    if !policy.order.mode.is_contiguous() {
        return Err(format!(
            "pipeline `{pipeline}` counts no versions: its guard is not `contiguous`"
        ));
    }
    if policy.sources.is_some() && source_key::split(key).is_none() {
        return Err(format!(
            "pipeline `{pipeline}` has `sources`: name the topic of the key with --source-topic"
        ));
    }
    if policy.is_empty_key(key) {
        return Err("an empty key has no versions".to_owned());
    }
    let shown = |version| shown_version(version, masks_versions(policy));
    let last = shown(to);
    let next = to
        .next()
        .map(shown)
        .ok_or_else(|| format!("behind version `{last}` there is none"))?;
    let Some(store) = task.order.store.as_deref() else {
        return Err(format!("task `{partition}` does not know its keys"));
    };
    let is_placed_by_it = policy.order.key == OrderKey::Record && policy.sources.is_none();
    if is_placed_by_it
        && store
            .placed
            .is_some_and(|placed| !store.turns.has_key(placed, partition, key))
    {
        return Err("its key is in another task: repeat the request".to_owned());
    }
    let key = store.applied.hash(key);
    let (newest, follows) = store.newest(key, (Lane::Control, Offset(i64::MAX)));
    if follows.is_some_and(|at| would_block_requests(task, at)) {
        return Err(format!(
            "task `{partition}` is blocked with a record of this key: repeat the request once it resumes"
        ));
    }
    let newest = newest.map(|newest| newest.version);
    if let Some(newest) = newest.filter(|newest| *newest > to).map(shown) {
        return Err(format!(
            "version `{newest}` counts as applied: `{last}` is before that"
        ));
    }
    let held = store
        .held
        .get(key)
        .map_or(0, |state| state.records.range(..=to.0).count());
    let dropped = if held > 0 {
        format!("; `{held}` that are held end without effect")
    } else {
        String::new()
    };
    Ok(match newest.and_then(Version::next) {
        Some(first) if first <= to => {
            let first = shown(first);
            format!("versions `{first}` to `{last}` are skipped, the next is `{next}`{dropped}")
        }
        Some(_) | None => format!("the next version is `{next}`{dropped}"),
    })
}

/// Returns the skip that starts the sequence of a key with a deferred record that is being cancelled.
/// An earlier owner may have called it as the first version, so no lower one may follow.
pub(crate) fn skip_for_cancel(
    task: &Task,
    envelope: &Envelope,
    cx: &Context<'_>,
) -> Result<Option<Skip>, &'static str> {
    let order = &cx.policy.order;
    let (OrderMode::Contiguous(rules), Some(store), Some(key), Some(to)) = (
        &order.mode,
        task.order.store.as_deref(),
        order.key_of(envelope),
        envelope.version.and_then(Version::before),
    ) else {
        return Ok(None);
    };
    let (newest, follows) =
        store.newest(store.applied.hash(key), (Lane::Control, Offset(i64::MAX)));
    // That owner would have started with an earlier record of the key, and so will this one.
    let is_first = || {
        let before = |offset: &Offset| task.deferral.last_deferred_before(key, *offset);
        !std::iter::successors(before(&input::offset(envelope)), before).any(|earlier| {
            task.deferral.is_admitted(earlier) || task.deferral.is_waiting_in_source(earlier)
        })
    };
    let may_have_started = matches!(rules.first, First::Any)
        && newest.is_none()
        && write_ahead::is_inherited(&task.lanes, envelope, cx)
        && is_first();
    if !may_have_started {
        return Ok(None);
    }
    let Some(source) = task.lane(Lane::Source) else {
        return Ok(None);
    };
    // That earlier record can also be unfinished in the source. The skip would make it a dead letter.
    let offset = input::offset(envelope);
    let is_deferred = |settled: &Settled| {
        settled.fate == Disposition::Defer && order.key_of(&settled.envelope) == Some(key)
    };
    if task.order.is_owned(envelope, order) || source.window.ready_before(offset).any(is_deferred) {
        return Ok(None);
    }
    if source.has_unread_hole(offset) {
        return Err(
            "an earlier record of its key may be unread: ask again when the task has passed it",
        );
    }
    if follows.is_some_and(|at| would_block_requests(task, at)) {
        return Err(
            "the task is blocked with a record of its key: repeat the request once it resumes",
        );
    }
    Ok(Some(Skip {
        key: Bytes::copy_from_slice(key),
        record_key: envelope.key.clone(),
        to,
    }))
}

/// Whether a request that follows this record would wait for it, and all later requests with it.
pub(super) fn would_block_requests(task: &Task, at: LaneOffset) -> bool {
    task.backoff(Part::Records).is_some() || !task.is_committable(at)
}

/// Takes a released record out of the window, and holds it as before.
pub(super) fn hold_again(
    task: &mut Task,
    id: DeliveryId,
    (key, position): HeldAt,
    envelope: &Envelope,
    cx: &mut Context<'_>,
) {
    if let Some(store) = task.order.store.as_deref_mut() {
        store.held.cancel_release(key, position);
        if let Some(timeout) = cx.policy.order.gap_timeout()
            && store.held.gaps.is_expired((key, position))
        {
            // A record that could fill the gap is waiting again.
            let due = store.clock.elapsed(cx.now.mono).saturating_add(timeout);
            store.held.gaps.open((key, position), due);
        }
    }
    cx.commit_queue.remove_record(id);
    // Its state entry does not say that it may have been executed since, so the commit mark does.
    if cx.policy.verifies() && envelope.life.in_doubt {
        task.dispatch.mark_held_in_doubt(input::offset(envelope));
    }
    let lane = task.lane_mut(id.lane);
    if let Some(entry) = lane.and_then(|lane| lane.window.remove(id.offset)) {
        cx.memory.release(entry.bytes);
        cx.commit_queue.invalidate();
    }
    cx.outbox.mark_dirty(id.partition);
}

/// Places a record that waits for the unfinished records of its key.
fn park(
    store: &KeyStore,
    key: KeyHash,
    lane: Lane,
    pending: &ActiveDelivery,
    cx: &Context<'_>,
) -> Stopped {
    if let Some(position) = pending.read_from.held_position() {
        return Stopped::HoldAgain(position);
    }
    if let Some(position) = earlier_retries::hold_position(store, key, lane, pending, cx.policy) {
        let due = Duration::ZERO;
        return settle_as(Disposition::Hold { position, due });
    }
    let hold = strict::hold(store, key);
    if cx.policy.order.is_strict() {
        return settle_as(hold);
    }
    let has_room = store.is_moving(&pending.envelope, &cx.policy.order)
        || store.has_room(key, cx.policy.order.held.per_key);
    // In a tier, a replay would be passed by the later replays of its key. Its lane cannot pause
    // either, because the retry that the key waits for may be expedited or cancelled through it.
    let may_overflow = !has_room && pending.envelope.life.replay.is_none();
    settle_as(match lane {
        Lane::Replay | Lane::Tier(_) if may_overflow => overflow(cx).unwrap_or(hold),
        // Without room the source is paused, but records already read from it are held. If this one
        // stayed in the window, so would all behind it, and the record that its key waits for might
        // depend on one of those.
        Lane::Source | Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => hold,
    })
}

/// Places a version whose predecessors are missing. `None` if the record has no version.
fn await_versions(
    store: &KeyStore,
    deferral: &Deferral,
    key: KeyHash,
    pending: &ActiveDelivery,
    cx: &Context<'_>,
) -> Option<Stopped> {
    let version = pending.envelope.version?;
    let Some(position) = pending.read_from.held_position() else {
        return Some(hold_version(store, key, version, pending, cx));
    };
    let newest = store.newest_version(key);
    let state = store.held.get(key);
    let state = state.as_deref();
    let has_timed_out = store.held.gaps.is_expired((key, position))
        && !state.is_some_and(|state| state.gap_may_close(newest, version))
        && !store.may_lack_versions(&pending.envelope, &cx.policy.order)
        && !may_defer_missing_version(deferral, &pending.envelope, cx.policy);
    Some(if has_timed_out {
        reject(Reason::VersionGap, describe_gap(newest, state, version))
    } else {
        Stopped::HoldAgain(position)
    })
}

/// Holds an early version, unless it is held already or there is no room.
fn hold_version(
    store: &KeyStore,
    key: KeyHash,
    version: Version,
    pending: &ActiveDelivery,
    cx: &Context<'_>,
) -> Stopped {
    let state = store.held.get(key);
    let state = state.as_deref();
    let same_version = state.and_then(|state| state.records.get(&version.0));
    if let Some(record) = same_version
        && !matches!(record.stage, HeldStage::Released(_))
    {
        if record.tag == fingerprint(pending.envelope.value.as_deref()) {
            return settle_as(Disposition::Drop(Dropped::Duplicate));
        }
        let detail = format!("version `{version}` is held with another value");
        return reject(Reason::VersionConflict, detail);
    }
    // Distant versions must not take all the room from those that are next, or each round through
    // the tier would free only a few.
    let per_key = cx.policy.order.held.per_key;
    let is_near = store.newest_version(key).is_some_and(|newest| {
        usize::try_from(version.0.abs_diff(newest.0)).is_ok_and(|ahead| ahead <= per_key)
    });
    // Only the gap of a held record can time out, so other tasks never take the room for the first.
    let has_room = store.is_moving(&pending.envelope, &cx.policy.order)
        || store.held.count() == 0
        || store.has_room(key, if is_near { usize::MAX } else { per_key });
    // A released record keeps its position until its fate is committed. It may be evaluated again,
    // and then it is held there again.
    if (!has_room || same_version.is_some())
        && let Some(fate) = overflow(cx)
    {
        return settle_as(fate);
    }
    settle_as(Disposition::Hold {
        position: version.0,
        due: gap_due(store, pending, cx),
    })
}

/// Sends a record that cannot be held to the first tier. `None` if there are no tiers.
fn overflow(cx: &Context<'_>) -> Option<Disposition> {
    let tier = TierIndex(0);
    let due = cx.now.wall.plus(cx.policy.schedule.delay(tier)?);
    Some(Disposition::Hop { tier, due })
}

const fn settle_as(fate: Disposition) -> Stopped {
    Stopped::Settle(fate, String::new())
}

const fn reject(reason: Reason, detail: String) -> Stopped {
    Stopped::Settle(Disposition::DeadLetter(failure::permanent(reason)), detail)
}

/// When the gap before a record times out at the earliest, on the gap clock.
fn gap_due(store: &KeyStore, pending: &ActiveDelivery, cx: &Context<'_>) -> Duration {
    let timeout = cx.policy.order.gap_timeout().unwrap_or_default();
    let latest = store.clock.elapsed(cx.now.mono).saturating_add(timeout);
    pending
        .envelope
        .gap_due
        .map_or(latest, |due| due.min(latest))
}

fn describe_gap(newest: Option<Version>, state: Option<&KeyState>, version: Version) -> String {
    let missing = match (newest.and_then(Version::next), version.before()) {
        (Some(next), Some(last)) if next < last => format!("versions `{next}` to `{last}`"),
        (Some(next), _) => format!("version `{next}`"),
        (None, _) => "the first version".to_owned(),
    };
    let detail = format!("{missing} of its key did not come in time");
    if let Some(dead) = state.and_then(|state| state.blockers.dead.as_ref())
        && let Some(found) = dead.version
        && found < version
    {
        return format!(
            "{detail}: version `{found}` is the dead letter `{}#1`",
            dead.origin
        );
    }
    detail
}
