//! Counts the deferred records by what they wait for.
//!
//! No reason is stored, because it changes while a record waits. It follows from the record's tenant,
//! unless the record or an earlier one of its key was loaded and could not be called.

use std::collections::BTreeMap;

use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::time::Monotonic;
use redrive_core::worker::waiting::{WaitCounts, WaitPlace, WaitReason};

use super::{Backlog, Deferral, SCHEMA_INTERVAL};

/// With more parked keys, their records are estimated from these. They are a random sample, because
/// keys are in the order of their hashes.
const MOST_COUNTED_KEYS: usize = 5_000;

/// `stopped_by` says why a tenant gets no call, if it gets none.
pub(crate) fn count_waiting(
    deferral: &Deferral,
    stopped_by: impl Fn(&Tenant) -> Option<WaitReason>,
    is_key_owned: impl Fn(&Envelope) -> bool,
    now: Monotonic,
    counts: &mut WaitCounts,
) {
    let mut parked: BTreeMap<&Tenant, u64> = BTreeMap::new();
    let firsts = deferral.parked.keys().map(|(_, position)| position);
    for first in firsts
        .chain(deferral.awaiting_turn.iter().copied())
        .take(MOST_COUNTED_KEYS)
        .filter_map(|position| deferral.stored.get(position))
    {
        let line = first
            .key
            .map_or(1, |key| deferral.keys.count_from(key, first.offset));
        *parked.entry(first.tenant).or_default() += line;
    }
    let [keys, counted] = [
        deferral.parked.len() + deferral.awaiting_turn.len(),
        MOST_COUNTED_KEYS,
    ]
    .map(|count| u64::try_from(count).unwrap_or(u64::MAX));
    if keys > counted {
        for records in parked.values_mut() {
            *records = records.saturating_mul(keys) / counted;
        }
    }
    let mut postponed = u64::try_from(deferral.postponed.len()).unwrap_or(u64::MAX);
    let mut add = |reason, records| counts.add(WaitPlace::Deferred, reason, records);
    for (tenant, &all) in deferral.stored.counts() {
        let parked = parked.get(tenant).map_or(0, |parked| all.min(*parked));
        add(WaitReason::Predecessor, parked);
        let rest = all - parked;
        if let Some(reason) = stopped_by(tenant) {
            add(reason, rest);
            continue;
        }
        // Only their total is known.
        let failing = postponed.min(rest);
        postponed -= failing;
        add(WaitReason::Outage, failing);
        let reason = match deferral.backlogs.get(tenant) {
            // The next load takes time too.
            Some(backlog) if backlog.has_lacked_schema(SCHEMA_INTERVAL * 3, now) => {
                WaitReason::Schema
            }
            Some(backlog) if awaits_keys(backlog, &is_key_owned) => WaitReason::Key,
            Some(_) | None => WaitReason::Capacity,
        };
        add(reason, rest - failing);
    }
}

/// Whether all its records were considered for a load, and none of the loaded ones has a free key.
fn awaits_keys(backlog: &Backlog, is_key_owned: impl Fn(&Envelope) -> bool) -> bool {
    let mut next = backlog
        .heads
        .iter()
        .filter_map(|position| backlog.loaded.get(position));
    backlog.cursor > backlog.last && next.all(|record| is_key_owned(&record.envelope))
}
