//! Reads the deferred source records that an operator cancels.
//!
//! A lookup is a load, so that the codec finds the record's ids, order key and version. It picks no
//! record, and so waits for no tenant and no key. It reads ahead, because a bulk request names records
//! in offset order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;
use redrive_core::state::deferred::{DeferredLoad, LoadFrom, Section};
use redrive_core::time::Monotonic;

use super::Deferral;

/// The records that a lookup reads of the requested record's tenant, and of any tenant.
const OF_TENANT: usize = 2_048;
const OF_ANY_TENANT: usize = 256;

/// A load can wait for the schema registry for any time, and a pause must not wait behind it.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Lookups {
    /// The requested record, while the pending load is a lookup.
    pending: Option<Offset>,
    /// Since when requests wait for the pending load.
    waiting_since: Option<Monotonic>,
    /// The unused results of the last lookup in each topic.
    found: BTreeMap<Offset, Found>,
}

/// The result of a lookup.
#[derive(Debug)]
pub(crate) enum Found {
    Record(Arc<Envelope>),
    /// A later record of its key has replaced it.
    Compacted,
    Missing,
    /// It waits for a schema.
    Undecoded,
}

impl Deferral {
    /// Whether this source record is deferred, and neither admitted nor withdrawn.
    pub(crate) fn is_waiting_in_source(&self, offset: Offset) -> bool {
        Section::of(offset) == Section::Source
            && self.stored.get(offset).is_some()
            && self.is_waiting(offset)
    }

    /// Whether a request should wait for the result for this record.
    pub(crate) fn awaits_lookup(&mut self, offset: Offset, now: Monotonic) -> bool {
        let lookups = &mut self.lookups;
        !lookups.found.contains_key(&offset)
            && now.since(*lookups.waiting_since.get_or_insert(now)) < TIMEOUT
    }

    /// Returns the load that starts with this record, unless another load is pending.
    pub(crate) fn start_lookup(&mut self, offset: Offset) -> Option<(LoadFrom, Vec<Offset>)> {
        let stored = &self.stored;
        let bodies = self.stored.bodies();
        if self.is_loading {
            return None;
        }
        let tenant = stored.get(offset)?.tenant;
        let of_tenant =
            std::iter::successors(Some(offset), |offset| stored.next_of(tenant, offset.next()));
        let of_any_tenant = stored.iter_from(offset).map(|record| record.offset);
        let ahead = of_tenant
            .take(OF_TENANT)
            .chain(of_any_tenant.take(OF_ANY_TENANT));
        // A tombstone is read from the state topic.
        let has_body = bodies.contains_key(&offset);
        let is_in_topic = |offset: &Offset| bodies.contains_key(offset) == has_body;
        let in_topic = |offset: Offset| self.body(offset).unwrap_or(offset);
        let offsets: BTreeSet<_> = ahead
            .filter(|offset| is_in_topic(offset) && self.is_waiting_in_source(*offset))
            .map(in_topic)
            .filter(|candidate| *candidate >= in_topic(offset))
            .collect();
        self.lookups.found.retain(|offset, _| !is_in_topic(offset));
        self.is_loading = true;
        self.lookups.pending = Some(offset);
        let from = if has_body {
            LoadFrom::State
        } else {
            LoadFrom::Source
        };
        Some((from, offsets.into_iter().collect()))
    }

    pub(crate) const fn is_looking_up(&self) -> bool {
        self.lookups.pending.is_some()
    }

    pub(crate) fn add_found(&mut self, offset: Offset, found: Found) {
        self.lookups.found.insert(offset, found);
    }

    /// Returns `false` if this load was no lookup.
    pub(super) fn end_lookup(&mut self, load: &DeferredLoad) -> bool {
        let Lookups { pending, found, .. } = &mut self.lookups;
        let Some(requested) = pending.take() else {
            return false;
        };
        if load.from == LoadFrom::Source {
            found.extend(
                load.compacted
                    .iter()
                    .map(|offset| (*offset, Found::Compacted)),
            );
        }
        found.entry(requested).or_insert(Found::Missing);
        true
    }

    /// Returns whether a request has waited for the load that has ended.
    pub(crate) const fn end_wait(&mut self) -> bool {
        self.lookups.waiting_since.take().is_some()
    }

    pub(crate) fn take_found(&mut self, offset: Offset) -> Option<Found> {
        self.lookups.found.remove(&offset)
    }

    pub(crate) fn clear_found(&mut self) {
        self.lookups.found.clear();
    }

    /// Removes a record that a lookup has found to be compacted.
    pub(crate) fn remove_compacted(&mut self, offset: Offset) {
        self.withdraw(offset);
        self.unwritten.remove(&[offset], &[]);
    }
}
