//! Implements `version = "offset"`.
//!
//! The source delivers the records of a key in order, so no applied version is stored. A key has only
//! its [attempts](crate::state::ordering::attempts), from a failure until that record or a later one succeeds. A retry
//! or replay is handled only while they show it as *pending*. The [source index](super::source_index)
//! decides on replays that they never covered, such as resent records.

use std::sync::Arc;

use redrive_core::admission::is_forced;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::completeness::Completeness;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::deferred::Section;
use redrive_core::state::guard::{KeyHash, Version};
use redrive_core::state::source_scan::{SourcePlace, SourceRank, is_scannable};
use redrive_core::state::{Attempts, OffsetBase};

use super::source_index;
use crate::context::Context;
use crate::state::ordering::KeyOrder;
use crate::state::ordering::attempts::Unapplied;
use crate::state::ordering::store::KeyStore;
use crate::task::Task;

/// What is known about a replay before it passes the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayOrder {
    /// The guard decides.
    Guarded,
    /// The source is being scanned, or the original is not committed.
    Undecided,
    /// Its key is parked, or has deferred records.
    Unfinished,
    /// A record that is the last of its key must be [registered](register).
    Ranked(SourceRank),
}

/// Gives a source record its version.
pub(crate) fn on_source_record(keys: &KeyOrder, envelope: &mut Envelope) {
    if let Some(offsets) = keys.store.as_ref().and_then(|store| store.offsets.as_ref()) {
        envelope.version = Some(offsets.version(input::offset(envelope)));
    }
}

/// Gives a retry from before the guard the version that a scan has [adopted](adopt_retry). Removes a
/// version that the state does not cover, because the record would count as stale.
pub(crate) fn on_decoded(
    keys: &KeyOrder,
    lane: Lane,
    envelope: &mut Arc<Envelope>,
    cx: &Context<'_>,
) {
    let order = &cx.policy.order;
    let is_uncovered = match lane {
        Lane::Control | Lane::Held => false,
        // Nothing is stored for a record whose key is missing or cannot be decoded.
        _ if order.key_of(envelope).is_none() => order.uses_offsets(),
        Lane::Source => false,
        Lane::Tier(_) | Lane::Replay => state_of(keys, envelope, cx).is_some_and(|(base, of)| {
            if envelope.life.replay.is_some() {
                // It was checked on the replay lane, and can be older than the state.
                return !base.has_assigned(envelope);
            }
            if !base.covers_retry(envelope, of) {
                let version = base.version_of_retry(input::offset(envelope), of);
                Arc::make_mut(envelope).version = Some(version);
            }
            !base.covers_retry(envelope, of)
        }),
    };
    if is_uncovered {
        Arc::make_mut(envelope).version = None;
    }
}

/// Checks a replayed, edited or resent record, and sets its version.
pub(crate) fn order_replay(
    task: &mut Task,
    envelope: &mut Envelope,
    kind: &ReplayKind,
    place: Option<SourcePlace>,
    cx: &mut Context<'_>,
) -> ReplayOrder {
    let order = &cx.policy.order;
    let Some(((base, attempts), key)) =
        state_of(&task.order, envelope, cx).zip(task.order.key_of(envelope, order))
    else {
        return ReplayOrder::Guarded;
    };
    let failure = envelope.life.first_failure.as_ref();
    let failed_at = failure.map_or(envelope.origin_timestamp, |first| first.at);
    let age = cx.now.wall.since(failed_at);
    let offsets = task
        .order
        .store
        .as_ref()
        .and_then(|store| store.offsets.as_ref());
    let may_have_expired =
        offsets.is_some_and(|offsets| offsets.forgotten.may_include(envelope, attempts, failed_at));
    if base.covers_dead_letter(envelope, attempts, (age, kind), order) && !may_have_expired {
        return ReplayOrder::Guarded;
    }
    let stored_version = envelope.version.take();
    if is_forced(envelope) {
        return ReplayOrder::Guarded;
    }
    let (offset, grown_at) = match place {
        None => (input::offset(envelope), base.grown_at),
        // The command has checked that the key has not moved.
        Some(SourcePlace::At(offset)) => (offset, Offset(0)),
        Some(SourcePlace::Superseded) if !cx.policy.partial_rows => {
            envelope.version = stored_version;
            return ReplayOrder::Ranked(SourceRank::Superseded);
        }
        Some(SourcePlace::Superseded | SourcePlace::Unknown) => {
            return ReplayOrder::Ranked(SourceRank::Unknown);
        }
    };
    let version = base.version(offset);
    let is_outstanding = attempts.is_some_and(|of| of.outstanding().any(|other| other >= version));
    let is_scannable = is_scannable(
        &input::position(envelope),
        cx.policy,
        task.partition,
        grown_at,
    );
    let rank = match task.lane(Lane::Source) {
        Some(source) if is_scannable && source.is_committed(offset) => {
            source_index::rank(task, envelope, offset, cx)
        }
        Some(source) if is_scannable && offset < source.first_unadmitted() => None,
        Some(_) | None => Some(SourceRank::Unknown),
    };
    let is_parked = task
        .order
        .store
        .as_ref()
        .is_some_and(|store| store.held.get(key).is_some())
        || order
            .key_of(envelope)
            .is_some_and(|key| task.deferral.has_key_in(key, Section::Source));
    match rank {
        None => ReplayOrder::Undecided,
        Some(SourceRank::Last) if is_parked => ReplayOrder::Unfinished,
        // It is pending already, such as a dead letter whose case was closed.
        Some(SourceRank::Last) if is_outstanding => {
            envelope.version = Some(version);
            ReplayOrder::Guarded
        }
        Some(SourceRank::Last)
            if source_index::may_miss_tombstone(&task.order, offset, cx.policy) =>
        {
            ReplayOrder::Ranked(SourceRank::Unknown)
        }
        Some(rank) => {
            envelope.version = (rank != SourceRank::Unknown).then_some(version);
            ReplayOrder::Ranked(rank)
        }
    }
}

/// Gives a waiting record from before the guard its version, and makes it pending.
pub(crate) fn adopt_retry(
    store: &mut KeyStore,
    key: KeyHash,
    envelope: &mut Envelope,
    order: &OrderPolicy,
) {
    let Some(base) = store.offsets.as_ref().map(|offsets| offsets.base) else {
        return;
    };
    let attempts = store.attempts.get(key);
    if envelope.life.replay.is_some() || base.covers_retry(envelope, attempts) {
        return;
    }
    let version = base.version_of_retry(input::offset(envelope), attempts);
    envelope.version = Some(version);
    store.attempts.add_outstanding(Unapplied {
        key,
        version,
        envelope,
        order,
    });
}

/// Makes a replay pending, so that the next record of its key supersedes it.
pub(crate) fn register(keys: &mut KeyOrder, envelope: &Envelope, cx: &Context<'_>) {
    let order = &cx.policy.order;
    let record: Option<(KeyHash, Version)> = keys.key_of(envelope, order).zip(envelope.version);
    if let Some(((key, version), store)) = record.zip(keys.store.as_deref_mut()) {
        let record = Unapplied {
            key,
            version,
            envelope,
            order,
        };
        let is_partial =
            cx.policy.partial_rows && Completeness::of(envelope) == Completeness::Partial;
        let failed = store
            .attempts
            .get(key)
            .and_then(|attempts| attempts.failure_before(None, version, true));
        if is_partial && failed.is_some() {
            // As the floor, it would make that failed record stale before the guard can reject it.
            store.attempts.add_outstanding(record);
        } else {
            store.attempts.raise(record);
        }
    }
}

fn state_of<'a>(
    keys: &'a KeyOrder,
    envelope: &Envelope,
    cx: &Context<'_>,
) -> Option<(OffsetBase, Option<&'a Attempts>)> {
    let store = keys.store.as_deref()?;
    let base = store.offsets.as_ref()?.base;
    let key = keys.key_of(envelope, &cx.policy.order);
    Some((base, key.and_then(|key| store.attempts.get(key))))
}
