//! Tracks the source order by which [`admit`](redrive_core::admission::admit) gives a tombstone the next
//! version.

use redrive_core::admission::is_in_source_order;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::headers::input;
use redrive_core::state::Attempts;
use redrive_core::state::guard::SourcePosition;
use redrive_core::worker::event::Dropped;

use crate::delivery::{Arrival, Disposition, Settled};
use crate::state::ordering::store::KeyStore;

/// Tracks a settled record. Returns what must be committed with it.
pub(super) fn on_settled(
    store: &mut KeyStore,
    settled: &Settled,
    policy: &OrderPolicy,
) -> Option<Arrival> {
    store.source_order.as_ref()?;
    let envelope = &settled.envelope;
    let version = settled.envelope.version?;
    let key = settled
        .key
        .or_else(|| Some(store.applied.hash(policy.key_of(envelope)?)))?;
    let is_late = if settled.is_filtered {
        // A connector's delete event, which precedes its tombstone, is often filtered out.
        let floor = store.attempts.get(key).and_then(Attempts::floor_version);
        Some(version) < floor.max(store.newest_version(key))
    } else {
        settled.fate == Disposition::Drop(Dropped::Stale)
    };
    let order = store.source_order.as_mut()?;
    if settled.effect.is_some() {
        order.applied.set(key, SourcePosition::of(envelope));
    }
    let is_deferred = matches!(
        settled.fate,
        Disposition::Hold { .. }
            | Disposition::Hop { .. }
            | Disposition::Defer
            | Disposition::Store { .. }
    );
    if is_deferred || !is_in_source_order(settled.read_from.acts_as(settled.id.lane), envelope) {
        None
    } else if is_late {
        order.late.insert(key, input::offset(envelope));
        Some(Arrival::Late)
    } else if settled.key.is_some() {
        order.late.remove(&key).map(|_| Arrival::InOrder)
    } else {
        None
    }
}
