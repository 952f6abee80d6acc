//! Turns the backlog of a key into dead letters, once an operator has given it up.
//!
//! The request ends what the key waits for, and its transaction adds a [`GivenUp`] to the blockers of
//! the key. The records then take their turns as usual, and get a dead letter instead of a call. So a
//! backlog of any size needs no large transaction, keeps its order, and survives a change of the owner.

use std::sync::Arc;

use bytes::Bytes;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::headers::Payload;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::position::{Lane, Offset, Origin};
use redrive_core::record::source_key;
use redrive_core::state::deferred::Section;
use redrive_core::state::guard::KeyHash;
use redrive_core::state::{GivenUp, Keys};

use super::guard;
use crate::deferral::Deferral;
use crate::delivery::{ActiveDelivery, Disposition, ReadFrom};
use crate::failure;
use crate::state::ordering::held::given_up::covers;
use crate::state::ordering::store::KeyStore;
use crate::task::Task;

/// Checks that the backlog of an order key can be given up now. Returns why not.
pub(crate) fn check(task: &Task, key: &[u8], policy: &Policy) -> Result<(), String> {
    let store = task.order.store.as_deref();
    let (Some(store), true) = (store, policy.order.parks()) else {
        let pipeline = &policy.name;
        return Err(format!(
            "with the `order` of pipeline `{pipeline}`, no record waits behind a retry or a dead letter"
        ));
    };
    let own = policy.sources.as_ref().and_then(|_| source_key::split(key));
    if own.map_or(key, |(_, own)| own).is_empty() && policy.order.key != OrderKey::Partition {
        return Err("an earlier release has held these records under an empty key, which has no order: leave the backlog out".to_owned());
    }
    let key = store.applied.hash(key);
    let state = store.held.get(key);
    let has_retry = state.is_some_and(|state| state.blockers.has_retries());
    if !has_retry && !store.stops.contains(key) {
        return Err("too late: its key no longer waits".to_owned());
    }
    let (_, follows) = store.newest(key, (Lane::Control, Offset(i64::MAX)));
    if follows.is_some_and(|at| guard::would_block_requests(task, at)) {
        let partition = task.partition;
        return Err(format!(
            "task `{partition}` is blocked with a record of this key: repeat the request once it resumes"
        ));
    }
    Ok(())
}

/// The records of an order key that wait `behind` a record. `None` if there are none.
///
/// The request is committed after the holds of its key, but not after its deferrals. So a record whose
/// deferral is not committed counts as a later arrival.
pub(crate) fn mark(task: &Task, key: &[u8], behind: Origin) -> Option<GivenUp> {
    let store = task.order.store.as_deref()?;
    let source = task.lane(Lane::Source)?;
    let before = |offset: &Offset| last_deferred_before(&task.deferral, key, *offset);
    let mut deferred = std::iter::successors(before(&Section::Back.start()), before);
    let given_up = GivenUp {
        behind,
        last_held: store.held.last_unreleased(store.applied.hash(key)),
        last_deferred: deferred.find(|offset| source.is_committed(*offset)),
    };
    given_up.unless_finished()
}

/// The order keys whose backlog an earlier owner has not finished.
pub(crate) fn unfinished(keys: &Keys) -> Vec<Bytes> {
    let blockers = keys.blockers.iter();
    let marked = blockers.filter(|(_, blockers)| blockers.given_up.is_some());
    marked.map(|(name, _)| name.into()).collect()
}

/// Forgets the bounds whose records no longer exist, as after a reset of the offsets, a recreated
/// source or a move to another task. Other records can get their places.
pub(crate) fn restore(task: &mut Task, unfinished: &[Bytes]) {
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    for name in unfinished {
        let key = store.applied.hash(name);
        let deferred = |last: Offset| last_deferred_before(&task.deferral, name, last.next());
        store.held.trim_given_up(key, name.clone(), deferred);
    }
}

/// Whether a record whose turn has come was given up. One that the filter excludes needs no dead letter.
pub(super) fn includes(store: &KeyStore, key: KeyHash, pending: &ActiveDelivery) -> bool {
    let is_covered = |given_up: GivenUp| covers(&given_up, pending.read_from);
    pending.read_from != ReadFrom::Lane
        && store.mode.parks()
        && store.held.given_up(key).is_some_and(is_covered)
        && !pending.is_filtered
        && HeldFate::of(&pending.envelope) != Some(&HeldFate::Filtered)
}

/// The fate and its detail for a record that the backlog [`includes`].
pub(super) fn take_fate(
    store: &KeyStore,
    key: KeyHash,
    pending: &mut ActiveDelivery,
) -> Option<(Disposition, String)> {
    let given_up = store.held.given_up(key)?;
    let mut verdict = failure::permanent(Reason::PredecessorDead);
    let mut detail = format!(
        "it was not called: an operator gave up the backlog of its key behind `{}`",
        given_up.behind
    );
    if let Some(HeldFate::DeadLetter {
        verdict: Verdict { class, reason },
        payload,
        detail: own,
    }) = HeldFate::take(&mut pending.envelope)
    {
        // The state topic may lack its value, and the class says whether a replay needs a check.
        Arc::make_mut(&mut pending.envelope).life.is_by_reference = payload == Payload::AtOrigin;
        verdict.class = class;
        detail = format!("{detail}; it would have failed with `{reason}`: {own}");
    }
    Some((Disposition::DeadLetter(verdict), detail))
}

/// The last deferred source record of an order key before an offset.
fn last_deferred_before(deferral: &Deferral, key: &[u8], offset: Offset) -> Option<Offset> {
    let position = deferral.last_deferred_before(key, offset);
    position.filter(|position| Section::of(*position) == Section::Source)
}
