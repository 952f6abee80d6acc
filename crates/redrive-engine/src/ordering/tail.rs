//! Stops a replay that a later record of its key has overtaken, under `order = "key"` and `"strict"`.
//!
//! A source record gets its [`Place`] when it is first copied, and joins the
//! [tail](redrive_core::state::tail) of its key when it becomes a dead letter. A later call is committed
//! as the floor of that tail before it is made. Otherwise:
//!
//! 1. record 1 is a dead letter;
//! 2. record 2 takes effect, and the process dies before the commit;
//! 3. the next owner replays record 1;
//! 4. the handler recognises the repeat of record 2, and ignores it.
//!
//! A replay without a place gets one if the [source index](super::source_index) shows that nothing
//! follows it. Under `strict`, that is the only way to get one.

use std::sync::Arc;

use redrive_core::config::policy::{OrderKey, OrderMode, Policy};
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::{input, place};
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::guard::KeyHash;
use redrive_core::state::repartition::{Placed, Reads};
use redrive_core::state::source_scan::{SourcePlace, finds_overtaking};
use redrive_core::state::tail::{self, Place, Standing};

use super::source_index;
use crate::context::Context;
use crate::delivery::{ActiveDelivery, Disposition, EffectStatus, Settled};
use crate::state::ordering::store::KeyStore;
use crate::state::ordering::tails::Tails;
use crate::task::Task;

/// What a search of the source says about a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Search {
    /// None is needed, or the replay is overtaken.
    Ended,
    /// The source is being scanned, or the original is not committed.
    Undecided,
    /// The record at this offset may be [registered](register).
    Clear(Offset),
}

/// Searches the source for the records that follow a replay, unless the state covers it. `on_mirror` is
/// where the replay command has found its record after a failover.
pub(crate) fn search(
    task: &mut Task,
    envelope: &Envelope,
    on_mirror: Option<SourcePlace>,
    cx: &mut Context<'_>,
) -> Search {
    let key = task.order.key_of(envelope, &cx.policy.order);
    let Some((store, key)) = task.order.store.as_deref().zip(key) else {
        return Search::Ended;
    };
    let standing = store.view(key, None, envelope, None).standing(envelope);
    let offset = match on_mirror {
        _ if standing != Standing::Untracked => return Search::Ended,
        None => input::offset(envelope),
        Some(SourcePlace::At(offset)) => offset,
        Some(SourcePlace::Superseded | SourcePlace::Unknown) => return Search::Ended,
    };
    let position = input::position(envelope);
    let has_moved = |placed| may_have_moved(placed, task.partition, offset, envelope, cx.policy);
    if !finds_overtaking(&position, cx.policy, task.partition)
        || store.placed.is_some_and(has_moved)
    {
        return Search::Ended;
    }
    let last = place::sent_through(envelope).map_or(offset, |through| through.max(offset));
    // An earlier record of its job may have been sent on the promise of this one. A later record that
    // had no effect must not break that promise, or the handler would keep the earlier one.
    let is_resend = envelope
        .life
        .replay
        .as_ref()
        .is_some_and(|replay| replay.case.is_none());
    let is_covered = |tails: &Tails| {
        let place = Place {
            epoch: tails.epoch,
            offset,
        };
        tail::standing(Some(place), Some(place.epoch), tails.get(key), Some(last))
            == Standing::Clear
    };
    if is_resend && store.tails.as_ref().is_some_and(is_covered) {
        return Search::Clear(offset);
    }
    let is_last = match task.lane(Lane::Source) {
        Some(source) if source.is_committed(last) => {
            source_index::ends_at(task, envelope, offset, last, cx)
        }
        Some(source) if last < source.first_unadmitted() => None,
        Some(_) | None => Some(false),
    };
    match is_last {
        None => Search::Undecided,
        Some(true) if !source_index::may_miss_tombstone(&task.order, last, cx.policy) => {
            Search::Clear(offset)
        }
        Some(_) => Search::Ended,
    }
}

/// Whether later records of the key may be in another partition, because the source has grown.
pub(crate) fn may_have_moved(
    placed: Placed,
    task: Partition,
    offset: Offset,
    envelope: &Envelope,
    policy: &Policy,
) -> bool {
    if matches!(placed.reads, Reads::PlacedFrom(from) if from <= offset) {
        return false;
    }
    let place = |key| placed.partitioner.place(key, placed.partitions);
    let is_here = |key| place(key) == Some(task);
    policy.sources.is_some()
        || policy.order.key == OrderKey::Record && !envelope.key.as_deref().is_some_and(is_here)
}

/// Gives a replay that is [clear](Search::Clear) its place, so that the next call of its key overtakes it.
pub(crate) fn register(task: &mut Task, envelope: &mut Envelope, offset: Offset, cx: &Context<'_>) {
    let order = &cx.policy.order;
    let key = task.order.key_of(envelope, order);
    let Some(((tails, key), name)) = task.order.tails_mut().zip(key).zip(order.key_of(envelope))
    else {
        return;
    };
    tails.add(key, name, offset, cx.now.wall);
    if let Some(through) = place::sent_through(envelope) {
        tails.add(key, name, through, cx.now.wall);
        tails.raise(key, through);
    }
    let epoch = tails.epoch;
    Place { epoch, offset }.set(envelope);
}

/// A record has passed the guard, and will be called.
pub(super) fn on_admitted(
    store: &mut KeyStore,
    key: KeyHash,
    id: DeliveryId,
    pending: &ActiveDelivery,
    policy: &Policy,
) {
    if let Some(tails) = store
        .tails
        .as_mut()
        .filter(|tails| tails.get(key).is_some())
    {
        tails.announce(key, turn_of(tails, key, id, pending, policy));
    }
}

/// Notes the fate of a record in the tail of its key, before the fate changes the key's blockers.
pub(super) fn on_settled(
    store: &mut KeyStore,
    id: DeliveryId,
    pending: &mut ActiveDelivery,
    fate: &Disposition,
    cx: &Context<'_>,
) {
    let (Some(key), Some(tails)) = (pending.key, &store.tails) else {
        return;
    };
    if fate.is_success() && tails.get(key).is_none() {
        return;
    }
    let epoch = tails.epoch;
    let offset = turn_of(tails, key, id, pending, cx.policy);
    let is_replay = pending.envelope.life.replay.is_some();
    if !is_replay && cx.policy.order.mode == OrderMode::Key {
        update_place(store, id.lane, pending, fate, Place { epoch, offset });
    }
    let Some(tails) = &mut store.tails else {
        return;
    };
    if !is_replay && matches!(fate, Disposition::DeadLetter(_)) {
        add_dead_letter(tails, key, &mut pending.envelope, cx);
    }
    match (fate, pending.effect_status) {
        // After a crash it is read again, and must still be covered.
        (Disposition::Emit(_), _) if is_replay => {
            tails.raise(key, offset);
            tails.remove_before(key, offset);
        }
        (Disposition::Emit(_), _) => {
            tails.raise(key, offset);
            tails.remove_before(key, offset.next());
        }
        (_, EffectStatus::NotAdmitted) => {}
        (Disposition::Defer, EffectStatus::Inherited) | (_, EffectStatus::NoEffect) => {
            tails.withdraw(key);
        }
        _ if pending.is_filtered || *fate == Disposition::Filtered => tails.withdraw(key),
        // The replay of a stop passes the earlier records of its job, so it does not follow them.
        (_, EffectStatus::MayBeApplied) if is_replay && cx.policy.order.is_strict() => {
            tails.raise(key, offset);
            tails.remove_before(key, offset);
        }
        (_, EffectStatus::Inherited | EffectStatus::MayBeApplied) => tails.raise(key, offset),
    }
}

/// A record has a place from its first copy on, for as long as its key waits for it.
fn update_place(
    store: &KeyStore,
    lane: Lane,
    pending: &mut ActiveDelivery,
    fate: &Disposition,
    place: Place,
) {
    let keeps_turn = match fate {
        Disposition::Retry { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. }
        | Disposition::DeadLetter(_) => true,
        Disposition::Store { blocks_key, .. } => *blocks_key,
        Disposition::Emit(_)
        | Disposition::Filtered
        | Disposition::Hop { .. }
        | Disposition::Defer
        | Disposition::Drop(_)
        | Disposition::Answered(_) => false,
    };
    let has_waited = |key| is_blocker(store, key, &pending.envelope);
    if pending.read_from.is_source_record(lane) {
        if keeps_turn {
            place.set(Arc::make_mut(&mut pending.envelope));
        }
    } else if pending.read_from.held_position().is_none() && !pending.key.is_some_and(has_waited) {
        Place::remove(&mut pending.envelope);
    }
}

/// The settled record has become a dead letter, because the broker has refused what its fate `before`
/// wrote. `is_followed` says whether another record of its key was admitted since.
pub(super) fn on_refused(
    store: &mut KeyStore,
    settled: &mut Settled,
    before: &Disposition,
    is_followed: bool,
    cx: &Context<'_>,
) {
    let (Some(key), Some(tails)) = (settled.key, &mut store.tails) else {
        return;
    };
    if settled.envelope.life.replay.is_some() {
        return;
    }
    let offset = offset_of(tails, settled.id.partition, &settled.envelope, cx.policy);
    if before.is_success() && is_followed {
        Place::remove(&mut settled.envelope);
    } else if before.is_success() && settled.read_from.is_source_record(settled.id.lane) {
        let epoch = tails.epoch;
        Place { epoch, offset }.set(Arc::make_mut(&mut settled.envelope));
    }
    add_dead_letter(tails, key, &mut settled.envelope, cx);
    if before.is_success() {
        tails.raise(key, offset);
    }
}

/// A dead letter that cannot be tracked loses its place, so that its replay is searched for.
fn add_dead_letter(
    tails: &mut Tails,
    key: KeyHash,
    envelope: &mut Arc<Envelope>,
    cx: &Context<'_>,
) {
    match Place::of(envelope).zip(cx.policy.order.key_of(envelope)) {
        Some((place, name)) if place.epoch == tails.epoch && tails.has_room(key) => {
            tails.add(key, name, place.offset, cx.now.wall);
        }
        Some(_) | None => Place::remove(envelope),
    }
}

/// The fate of a record is committed.
pub(super) fn on_committed(tails: &mut Tails, settled: &Settled) {
    if settled.envelope.life.replay.is_some()
        && matches!(settled.fate, Disposition::Emit(_))
        && let Some((key, place)) = settled.key.zip(Place::of(&settled.envelope))
        && place.epoch == tails.epoch
    {
        tails.remove_before(key, place.offset.next());
    }
}

/// Like [`offset_of`], but a delayed record joins its key when it is due. It then follows the dead letters
/// of that key, even if its offset is lower.
fn turn_of(
    tails: &Tails,
    key: KeyHash,
    id: DeliveryId,
    pending: &ActiveDelivery,
    policy: &Policy,
) -> Offset {
    let envelope = &pending.envelope;
    let offset = offset_of(tails, id.partition, envelope, policy);
    let joins_late = policy.order.mode == OrderMode::Key
        && envelope.life.replay.is_none()
        && !pending.read_from.is_source_record(id.lane)
        && Place::of(envelope).is_none();
    match tails.get(key) {
        Some(tail) if joins_late => offset.max(tail.last.next()),
        Some(_) | None => offset,
    }
}

/// The offset by which a record compares with a tail. One of another topic or partition may be later
/// than any.
fn offset_of(tails: &Tails, task: Partition, envelope: &Envelope, policy: &Policy) -> Offset {
    if let Some(place) = Place::of(envelope).filter(|place| place.epoch == tails.epoch) {
        return place.offset;
    }
    let position = input::position(envelope);
    if position.topic == policy.source && position.partition == task {
        position.offset
    } else {
        Offset(i64::MAX - 1)
    }
}

fn is_blocker(store: &KeyStore, key: KeyHash, envelope: &Envelope) -> bool {
    let state = store.held.get(key);
    state.is_some_and(|state| state.blockers.waits(&input::position(envelope)))
}
