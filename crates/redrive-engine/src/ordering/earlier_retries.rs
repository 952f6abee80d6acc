//! Orders the retries of a key that has several, because they are from before the order was turned on.
//!
//! Each comes from its tier when it is due. If an older one is unfinished, it is held in front of the
//! key's other held records. A key with too many retries to list only counts the rest. All of them are
//! then held until the last one has come.

use redrive_core::config::policy::{OrderPolicy, Policy};
use redrive_core::record::class::Class;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::{input, job};
use redrive_core::record::position::Lane;
use redrive_core::state::guard::KeyHash;
use redrive_core::state::{Blocker, Blockers, retry_position};

use super::offsets;
use super::write_ahead::is_redelivery;
use crate::delivery::ActiveDelivery;
use crate::state::ordering::KeyOrder;
use crate::state::ordering::held::orphans::OrphanCheck;
use crate::state::ordering::store::{KeyStore, was_called};

/// Bounds the entry of a key, which is written whenever one of its retries ends.
const MAX_LISTED: usize = 32;

/// Makes a waiting record that a scan has found in `lane` known to the order. `None` if it has no key.
pub(crate) fn adopt(
    keys: &mut KeyOrder,
    lane: Lane,
    mut envelope: Envelope,
    unconfirmed: &mut OrphanCheck,
    policy: &Policy,
) -> Option<()> {
    let order = &policy.order;
    let key = keys.key_of(&envelope, order)?;
    let store = keys.store.as_deref_mut()?;
    offsets::adopt_retry(store, key, &mut envelope, order);
    if order.parks() && (lane == Lane::Held || blocks_key(&envelope, policy)) {
        add_blocker(store, key, &envelope, unconfirmed, order);
    }
    Some(())
}

/// Whether the later records of its key wait for a record in a tier.
fn blocks_key(envelope: &Envelope, policy: &Policy) -> bool {
    let is_delayed = envelope.life.replay.is_some()
        || envelope
            .foreign
            .iter()
            .any(|header| Some(&header.name) == policy.due.as_ref());
    let awaits_job_slot = policy.jobs.is_some() && !is_delayed;
    policy.order.is_strict() || was_called(envelope) || awaits_job_slot
}

fn add_blocker(
    store: &mut KeyStore,
    key: KeyHash,
    envelope: &Envelope,
    unconfirmed: &mut OrphanCheck,
    order: &OrderPolicy,
) {
    let origin = input::position(envelope);
    unconfirmed.confirm(&origin, key);
    let state = store.held.get(key);
    if state.is_some_and(|state| state.blockers.waits(&origin)) {
        return;
    }
    // It has not had its turn, so the later records of its key must not wait for it.
    if envelope.life.replay.is_some() && !was_called(envelope) {
        return;
    }
    let is_countable = store.may_count(envelope);
    let name = order.key_of(envelope);
    store.held.correct_blockers(key, name, |blockers| {
        if blockers.waiting.len() < MAX_LISTED {
            blockers.waiting.push(Blocker {
                origin: origin.clone(),
                version: envelope.version,
            });
        } else {
            blockers.unlisted = blockers.unlisted.saturating_add(is_countable.into());
        }
    });
}

/// Whether a record of this lane is one of those that its key only counts.
pub(super) fn is_unlisted(store: &KeyStore, lane: Lane, pending: &ActiveDelivery) -> bool {
    let envelope = &pending.envelope;
    let counts =
        |blockers: &Blockers| blockers.unlisted > 0 && !blockers.waits(&input::position(envelope));
    is_redelivery(pending.read_from.acts_as(lane))
        && store.may_count(envelope)
        && pending
            .key
            .and_then(|key| store.held.get(key))
            .is_some_and(|state| counts(&state.blockers))
}

/// The position at which a retry is held, if an older record of its key is unfinished.
pub(super) fn hold_position(
    store: &KeyStore,
    key: KeyHash,
    lane: Lane,
    pending: &ActiveDelivery,
    policy: &Policy,
) -> Option<i64> {
    let envelope = &pending.envelope;
    // With offsets, a held record counts as the newest of its key. That guard drops the older retries.
    if !is_redelivery(lane) || !policy.order.parks() || policy.order.uses_offsets() {
        return None;
    }
    let state = store.held.get(key)?;
    let origin = input::position(envelope);
    let is_awaited = state.blockers.waits(&origin) || is_unlisted(store, lane, pending);
    if !is_awaited || may_have_job(envelope, policy) || store.stops.is_replayed_by(key, envelope) {
        return None;
    }
    let position = retry_position(origin.offset);
    let is_older = |other: &Blocker| other.origin != origin && other.origin.offset <= origin.offset;
    let must_wait = state.blockers.unlisted > 0
        || state.blockers.waiting.iter().any(is_older)
        || state.has_unreleased_before(position + 1)
        || store.stops.contains(key);
    // Records of different topics can have the same offset.
    let mut positions = (position..).take_while(|_| must_wait);
    positions.find(|position| !state.records.contains_key(position))
}

/// Such a record keeps its slot, for which an older one of its key might wait.
fn may_have_job(envelope: &Envelope, policy: &Policy) -> bool {
    let last = envelope.life.last_failure.as_ref();
    job::is_open(envelope)
        || policy.jobs.is_some() && last.is_some_and(|last| last.class == Class::Unknown)
}
