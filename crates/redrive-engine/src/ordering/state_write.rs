//! Writes the state of keys to the state topic, and applies it once it is committed.

use std::collections::BTreeMap;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use redrive_core::config::policy::{OrderKey, OrderMode, OrderPolicy};
use redrive_core::record::Header;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::guard::{KeyHash, fingerprint};
use redrive_core::state::{
    Applied, EARLIER_BASES_KEY, FORGOTTEN_KEY, GuardKey, OFFSET_BASE_KEY, TaskClock, applied_key,
    blockers_key, clock_key, failing_header, held_key, held_under, late_value,
};
use redrive_core::time::{Now, Timestamp};
use redrive_core::worker::event::{Part, Write};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::tail;
use crate::context::Context;
use crate::delivery::{Arrival, Disposition, Effect, Settled};
use crate::lane::{self, LaneState};
use crate::state::ordering::KeyOrder;
use crate::state::ordering::attempts::Unapplied;
use crate::state::ordering::held::HeldRecords;
use crate::state::ordering::tails::Tails;
use crate::task::Task;
use crate::tasks::Tasks;
use crate::write;
use crate::write::KeyValue;

/// What a transaction writes for the keys of a task, apart from its records and tombstones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyWrites {
    saves_clock: bool,
    saves_base: bool,
    deletes_obsolete: bool,
    /// How many blocker entries it corrects after an orphan check.
    corrections: usize,
    /// Whether it takes the changes of the attempted versions and the tails.
    saves_attempts: bool,
    /// Whether a call waits for one of those.
    is_awaited: bool,
}

impl KeyWrites {
    /// Plans the writes of a transaction that takes `counts` records of the lanes.
    pub(crate) fn plan(task: &Task, counts: &[usize]) -> Self {
        let Some(store) = task.order.store.as_deref() else {
            return Self::default();
        };
        let takes_records = counts.iter().any(|count| *count > 0);
        let is_blocked = task.commit.backoff(Part::Records).is_some();
        // The fate of a record is never committed before the changes that it has caused.
        let mut lanes = task.lanes().zip(counts);
        let saves_attempts = !is_blocked
            || lanes.any(|((lane, _), count)| *count > 0 && lane.part() == Part::Records)
            || lane::taken(&task.lanes, Lane::Control, counts).any(Settled::cancels_source_record);
        Self {
            saves_attempts,
            deletes_obsolete: saves_attempts && !store.obsolete.is_empty(),
            saves_base: task.order.has_new_base() && (saves_attempts || task.can_write_state()),
            is_awaited: saves_attempts
                && !store.waiting.is_empty()
                && (store.attempts.has_changes()
                    || task.order.has_new_base()
                    || store.tails.as_ref().is_some_and(Tails::has_awaited_changes)),
            // While a gap depends on the clock, every commit of records saves it.
            saves_clock: store.needs_clock_save
                || takes_records && store.held.gaps.first_due().is_some(),
            corrections: if is_blocked {
                0
            } else {
                store.held.outdated().len()
            },
        }
    }

    /// Whether they are worth a transaction of their own.
    pub(crate) const fn are_needed(self) -> bool {
        self.saves_clock || self.corrections > 0 || self.deletes_obsolete || self.is_awaited
    }

    pub(crate) const fn saves_clock(self) -> bool {
        self.saves_clock
    }
}

/// The newest effect on each key in a transaction. Only that one is written.
#[derive(Debug, Default)]
pub(crate) struct NewestEffects(HashMap<(Partition, KeyHash), u64, FixedState>);

impl NewestEffects {
    /// `taken` must be in the order in which it was settled.
    pub(crate) fn of(taken: &[&Settled], order: &OrderPolicy) -> Self {
        if order.uses_offsets() {
            return Self::default();
        }
        let effects = || {
            taken.iter().filter_map(|settled| {
                Some((
                    (settled.id.partition, settled.effect?.key),
                    settled.settle_seq,
                ))
            })
        };
        let mut newest = Self::default();
        newest.0.reserve(effects().count());
        newest.0.extend(effects());
        newest
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Adds the state entries of one record: its version if it is the newest, whether it was late,
    /// and the tombstone of its held entry.
    pub(crate) fn write_record(
        &self,
        settled: &Settled,
        order: &OrderPolicy,
        now: Timestamp,
        writes: &mut Vec<Write>,
    ) {
        let partition = settled.id.partition;
        let mut put = |key, value| writes.push(write::state_entry(partition, key, value, now));
        let name = || order.key_of(&settled.envelope).unwrap_or_default();
        if let Some(effect) = &settled.effect
            && self.0.get(&(partition, effect.key)) == Some(&settled.settle_seq)
        {
            let value = applied_value(settled, effect, order, now);
            put(applied_key(name()), Some(value));
        }
        if let Some(arrival) = settled.arrival {
            let key = GuardKey::Late(name()).to_bytes();
            let value =
                (arrival == Arrival::Late).then(|| late_value(input::offset(&settled.envelope)));
            put(key, value);
        }
        if let Some(position) = settled.read_from.held_position()
            && settled.fate.hold_position().is_none()
        {
            put(
                held_key(&held_under(order, &settled.envelope), position),
                None,
            );
        }
    }
}

/// The task is part of the transaction that is being built.
pub(crate) fn on_commit_planned(
    keys: &mut KeyOrder,
    lanes: &[LaneState],
    plan: KeyWrites,
    counts: &[usize],
    order: &OrderPolicy,
    now: Timestamp,
) {
    if !plan.saves_attempts {
        return;
    }
    let Some(store) = keys.store.as_mut() else {
        return;
    };
    if store.offsets.is_some() && store.attempts.len() > 0 {
        for settled in lane::all_taken(lanes, counts) {
            if let Some(record) = Unapplied::with_effect(settled, order) {
                store.attempts.take_success(record);
            } else if let Some(record) = Unapplied::overdue(settled, order, now)
                && store.attempts.get(record.key).is_some()
            {
                // The deadline does not bound the wait for a commit, and the copy would be stale
                // if its entry expired first.
                store.attempts.renew(record);
            }
        }
    }
    store.attempts.begin(counts.iter().sum());
    if let Some(tails) = &mut store.tails {
        tails.begin();
    }
}

/// Adds the blockers of each key as they are after a transaction that takes these records.
pub(crate) fn write_blockers(
    tasks: &Tasks,
    plans: impl Iterator<Item = (Partition, KeyWrites)>,
    taken: &[&Settled],
    cx: &Context<'_>,
    writes: &mut Vec<Write>,
) {
    let order = &cx.policy.order;
    if !order.holds() {
        return;
    }
    let held = |partition| Some(&tasks.get(partition)?.order.store.as_deref()?.held);
    let mut keys: BTreeMap<_, (&[u8], Vec<&Settled>)> = BTreeMap::new();
    for (partition, plan) in plans {
        let outdated = held(partition).into_iter().flat_map(HeldRecords::outdated);
        for (key, name) in outdated.take(plan.corrections) {
            keys.insert((partition, *key), (name.as_ref(), Vec::new()));
        }
    }
    for settled in taken {
        let Some(key) = settled.key else {
            continue;
        };
        let partition = settled.id.partition;
        if let Some((_, records)) = keys.get_mut(&(partition, key)) {
            records.push(settled);
        } else if held(partition).is_some_and(|held| held.is_affected(key, settled))
            && let Some(name) = order.key_of(&settled.envelope)
        {
            keys.insert((partition, key), (name, vec![settled]));
        }
    }
    for ((partition, key), (name, records)) in keys {
        let Some(held) = held(partition) else {
            continue;
        };
        let failing = failing_header_after(&records);
        let changed = held.blockers_after(key, records.into_iter());
        let unchanged = || failing.as_ref().and_then(|_| held.committed_blockers(key));
        if let Some(blockers) = changed.or_else(unchanged) {
            let value = (!blockers.is_empty()).then(|| blockers.to_bytes());
            let headers = if blockers.has_retries() {
                Vec::from_iter(failing)
            } else {
                Vec::new()
            };
            writes.push(Write {
                headers: headers.into(),
                ..write::state_entry(partition, blockers_key(name), value, cx.now.wall)
            });
        }
    }
}

/// The header for the last retry among the records of a key.
fn failing_header_after(records: &[&Settled]) -> Option<Header> {
    let mut records = records.iter();
    let retry = records.rfind(|settled| matches!(settled.fate, Disposition::Retry { .. }))?;
    failing_header(&retry.envelope.life)
}

/// The gap clock, the offset base, the attempted versions, the tails and the tombstones of expired keys.
pub(crate) fn task_entries(keys: &KeyOrder, plan: KeyWrites, now: Now) -> Vec<KeyValue> {
    let mut entries = Vec::new();
    let Some(store) = keys.store.as_deref() else {
        return entries;
    };
    if plan.deletes_obsolete {
        entries.extend(store.obsolete.iter().map(|key| (key.clone(), None)));
    }
    if plan.saves_clock {
        let clock = TaskClock(store.clock.elapsed(now.mono));
        entries.push((clock_key(), Some(clock.to_bytes())));
    }
    if let Some(offsets) = store.offsets.as_ref()
        && plan.saves_base
    {
        entries.push((OFFSET_BASE_KEY.into(), Some(offsets.base.to_bytes())));
        if let Some(earlier) = &offsets.earlier {
            entries.push((EARLIER_BASES_KEY.into(), Some(earlier.to_bytes())));
        }
    }
    entries.extend(store.attempts.entries(now.wall));
    entries.extend(store.tails.iter().flat_map(Tails::entries));
    if let Some(offsets) = store.offsets.as_ref()
        && keys.has_tombstones()
    {
        entries.push((FORGOTTEN_KEY.into(), offsets.forgotten.to_bytes()));
    }
    for name in keys.tombstones() {
        entries.extend(store.entry_keys(name).map(|key| (key, None)));
    }
    entries
}

/// Applies a committed transaction to the keys of a task. `stored` has the offsets of the held
/// entries that it wrote. Returns the breaches of R5: no record moves its key back to an older
/// version.
pub(crate) fn on_committed(
    keys: &mut KeyOrder,
    plan: KeyWrites,
    committed: &[Box<Settled>],
    stored: &BTreeMap<DeliveryId, Offset>,
    order: &OrderPolicy,
) -> Vec<Breach> {
    let mut breaches = Vec::new();
    let Some(store) = keys.store.as_deref_mut() else {
        return breaches;
    };
    store.needs_clock_save &= !plan.saves_clock;
    if plan.deletes_obsolete {
        store.obsolete.clear();
    }
    if let Some(offsets) = &mut store.offsets {
        offsets.is_saved |= plan.saves_base;
    }
    store.attempts.on_committed(|key| {
        if let Some(pass) = &mut store.expiry {
            pass.renew(key);
        }
    });
    let committed = write::in_settled_order(committed.iter().map(Box::as_ref).collect());
    for settled in &committed {
        store.drop_dependency(settled);
        let DeliveryId { lane, offset, .. } = settled.id;
        if let Some(key) = settled.key {
            store.waiting.remove_predecessor(key, (lane, offset));
        }
        if let Some(effect) = settled.effect
            && let Some(record) = Unapplied::with_effect(settled, order)
            && let Some(before) = store.apply((lane, offset), record, effect)
            && before.version > effect.newest.version
        {
            let partition = settled.id.partition;
            let before = before.version;
            let after = effect.newest.version;
            let detail = format!(
                "{lane:?} of task {partition}: {offset} takes its key from version {before} to \
                 {after}"
            );
            breaches.push(Breach {
                id: Invariant::VERSION_NEVER_DECREASES,
                detail,
            });
        }
    }
    if let Some(tails) = &mut store.tails {
        tails.on_committed();
        for settled in &committed {
            tail::on_committed(tails, settled);
        }
    }
    store.held.remove_outdated(plan.corrections);
    if !store.mode.holds() {
        return breaches;
    }
    for settled in committed {
        if let Some(check) = &mut store.held.orphan_check {
            check.mark_seen(settled);
        }
        if let Some(key) = settled.key {
            store.unstage(key, (settled.id.lane, settled.id.offset));
            let stored = stored.get(&settled.id).copied();
            store.held.on_committed(key, settled, stored, order);
        }
    }
    breaches
}

fn applied_value(settled: &Settled, effect: &Effect, order: &OrderPolicy, now: Timestamp) -> Bytes {
    let envelope = &*settled.envelope;
    let (first, fingerprint) = match order.mode {
        OrderMode::Contiguous(_) => {
            let is_applied = envelope.version == Some(effect.newest.version);
            let tag = if is_applied {
                fingerprint(envelope.value.as_deref())
            } else {
                0
            };
            (Some(effect.newest.first()), tag)
        }
        OrderMode::None | OrderMode::Key | OrderMode::Strict | OrderMode::Latest(_) => {
            (None, effect.newest.tag)
        }
    };
    // The key of a request to skip versions is not a record key of the source.
    let has_record_key = matches!(order.key, OrderKey::Value(_))
        && (settled.id.lane != Lane::Control || settled.cancels_source_record());
    // It orders later tombstones.
    let position = input::position(envelope);
    let applied = Applied {
        record_key: if has_record_key {
            envelope.key.as_deref()
        } else {
            None
        },
        version: effect.newest.version,
        first,
        skipped_from: effect.newest.skipped_from,
        fingerprint,
        at: now,
        topic: position.topic.as_str(),
        partition: position.partition,
        offset: position.offset,
    };
    applied.to_bytes()
}
