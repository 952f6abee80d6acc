//! Tracks the versions that may have reached the handler without a committed success, under
//! `guard = "latest"`.
//!
//! The newest of them is the key's attempted version, or *floor*, and older versions are stale. A
//! failed call raises the floor too, because its response may have been lost, or an earlier owner
//! may have made the same call. The next owner must know the floor before it retries anything:
//!
//! 1. version 1 fails;
//! 2. version 2 takes effect, and the process dies before the commit;
//! 3. the next owner handles version 1 again;
//! 4. the handler recognises the repeat of version 2, and ignores it.
//!
//! So while an older version is outstanding, the floor is committed before the call. A key whose
//! records all succeed has no entry here.
//!
//! With offsets as versions, no applied version makes an entry redundant. The transaction of a
//! success therefore deletes the entry, or stores that version as the floor.

use std::collections::BTreeMap;

use bytes::Bytes;
use redrive_core::config::policy::{OrderKey, OrderPolicy};
use redrive_core::record::envelope::Envelope;
use redrive_core::state::guard::{KeyHash, SourcePosition, Version};
use redrive_core::state::{Attempts, Floor, GuardKey, StoredAttempts};
use redrive_core::time::Timestamp;

use crate::delivery::{Disposition, Effect, Settled};

/// Redundant entries that a task deletes in one transaction, besides one for each of its records.
/// Versions before 0.3.0 never delete them, so there can be any number.
const EXTRA_DELETIONS: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct AttemptedVersions {
    keys: BTreeMap<KeyHash, Tracked>,
    /// The keys whose entries the next transaction writes.
    changed: BTreeMap<KeyHash, Names>,
    /// The order keys whose entries are deleted by a transaction that is needed anyway.
    redundant: BTreeMap<KeyHash, Bytes>,
    /// The entries in the open transaction, each with its floor.
    sent: Vec<(KeyHash, Names, Option<Version>)>,
    /// With offsets, the newest success of each of those keys in the open transaction.
    successes: BTreeMap<KeyHash, Floor>,
    has_partial_rows: bool,
}

#[derive(Debug, Default)]
struct Tracked {
    attempts: Attempts,
    /// The record that owns the key. It is stored as the floor until its delivery has ended.
    staged: Option<Floor>,
    /// The next owner would restore at least this floor.
    committed: Option<Version>,
    /// With offsets: a first delivery has superseded all retries and replays.
    is_overtaken: bool,
}

#[derive(Debug)]
struct Names {
    order_key: Bytes,
    record_key: Option<Bytes>,
}

/// A record whose version is above the committed applied version of its key.
#[derive(Clone, Copy)]
pub(crate) struct Unapplied<'a> {
    pub(crate) key: KeyHash,
    pub(crate) version: Version,
    pub(crate) envelope: &'a Envelope,
    pub(crate) order: &'a OrderPolicy,
}

impl AttemptedVersions {
    pub(crate) fn new(
        attempts: BTreeMap<KeyHash, Attempts>,
        redundant: BTreeMap<KeyHash, Bytes>,
        has_partial_rows: bool,
    ) -> Self {
        let tracked = |attempts: Attempts| Tracked {
            committed: attempts.floor_version(),
            staged: None,
            is_overtaken: false,
            attempts,
        };
        Self {
            keys: attempts
                .into_iter()
                .map(|(key, of)| (key, tracked(of)))
                .collect(),
            redundant,
            has_partial_rows,
            ..Self::default()
        }
    }

    pub(crate) fn get(&self, key: KeyHash) -> Option<&Attempts> {
        Some(&self.keys.get(&key)?.attempts)
    }

    /// Whether a version below `version` could be retried or replayed by the next owner.
    pub(crate) fn has_outstanding_below(&self, key: KeyHash, version: Version) -> bool {
        let tracked = self.keys.get(&key);
        tracked.is_some_and(|of| of.attempts.has_outstanding(of.committed, version))
    }

    /// Whether the active record of a key has a floor that is not committed yet.
    pub(crate) fn awaits_commit(&self, key: KeyHash) -> bool {
        let tracked = self.keys.get(&key);
        tracked.is_some_and(|of| of.committed < of.staged.map(|floor| floor.version))
    }

    /// Stores the version of a record as the floor, ahead of its call.
    pub(crate) fn stage_version(&mut self, record: Unapplied<'_>) {
        self.update(record, |tracked| {
            tracked.staged = Some(record.floor());
            tracked.attempts.floor_version() < Some(record.version)
        });
    }

    /// With offsets, announces a record of a tracked key. After a first delivery, the next ones need
    /// no commit, because they would be repeated in order.
    pub(crate) fn stage_offset(&mut self, record: Unapplied<'_>, is_first_delivery: bool) {
        if let Some(tracked) = self.keys.get_mut(&record.key)
            && !(is_first_delivery && tracked.is_overtaken)
        {
            tracked.is_overtaken =
                is_first_delivery && tracked.attempts.highest() <= Some(record.version);
            self.stage_version(record);
        }
    }

    /// The delivery of a record has ended, and it may have taken effect. The entry is up to date.
    pub(crate) fn keep_staged_version(&mut self, key: KeyHash) {
        if let Some(tracked) = self.keys.get_mut(&key)
            && let Some(floor) = tracked.staged.take()
        {
            tracked.attempts.raise(floor);
        }
    }

    /// The delivery of a record has ended, and is known to have had no effect.
    pub(crate) fn revert_version(&mut self, record: Unapplied<'_>) {
        if self.keys.contains_key(&record.key) {
            self.update(record, |tracked| {
                tracked.committed = tracked.committed.min(tracked.attempts.floor_version());
                tracked.is_overtaken = false;
                tracked.staged.take().is_some()
            });
        }
    }

    /// A forced replay has succeeded, so the handler has its version and no higher one.
    pub(crate) fn lower(&mut self, record: Unapplied<'_>) {
        if self.get(record.key).and_then(Attempts::floor_version) > Some(record.version) {
            self.update(record, |tracked| {
                tracked.attempts.floor = Some(record.floor());
                tracked.committed = tracked.committed.min(Some(record.version));
                true
            });
        }
    }

    pub(crate) fn raise(&mut self, record: Unapplied<'_>) {
        self.update(record, |tracked| {
            tracked.is_overtaken = false;
            tracked.attempts.raise(record.floor())
        });
    }

    pub(crate) fn add_outstanding(&mut self, record: Unapplied<'_>) {
        let has_partial_rows = self.has_partial_rows;
        self.update(record, |tracked| {
            tracked.is_overtaken = false;
            if record.order.uses_offsets() {
                tracked.attempts.add_pending(record.version)
            } else if has_partial_rows {
                tracked.attempts.add_among_partial_rows(record.version)
            } else {
                tracked.attempts.add_outstanding(record.version)
            }
        });
    }

    /// Writes the entry of a key again, which postpones its expiry.
    pub(crate) fn renew(&mut self, record: Unapplied<'_>) {
        self.update(record, |_| true);
    }

    /// With offsets: the transaction that is being built takes this success.
    pub(crate) fn take_success(&mut self, record: Unapplied<'_>) {
        if self.keys.contains_key(&record.key) {
            self.renew(record);
            let newest = self
                .successes
                .entry(record.key)
                .or_insert_with(|| record.floor());
            if newest.version < record.version {
                *newest = record.floor();
            }
        }
    }

    /// With offsets: a success was committed.
    pub(super) fn on_succeeded(&mut self, record: Unapplied<'_>) {
        let Some(tracked) = self.keys.get_mut(&record.key) else {
            return;
        };
        match tracked.after(record.floor()) {
            Some(attempts) => tracked.attempts = attempts,
            // If the entry has changed since, the next transaction deletes it.
            None => drop(self.keys.remove(&record.key)),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// A version was committed as applied.
    pub(super) fn on_applied(&mut self, key: KeyHash, name: &[u8], version: Version) {
        let Some(tracked) = self.keys.get_mut(&key) else {
            return;
        };
        tracked.attempts.remove_through(version);
        tracked.staged.take_if(|floor| floor.version <= version);
        if tracked.attempts.highest().is_none() && tracked.staged.is_none() {
            self.forget(key);
            self.redundant.insert(key, Bytes::copy_from_slice(name));
        }
    }

    pub(crate) fn forget(&mut self, key: KeyHash) {
        self.keys.remove(&key);
        self.changed.remove(&key);
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn has_changed(&self, key: KeyHash) -> bool {
        self.changed.contains_key(&key)
    }

    /// Moves all changes into the transaction that is being built, which takes this many records.
    pub(crate) fn begin(&mut self, records: usize) {
        let deletions =
            std::iter::from_fn(|| self.redundant.pop_first()).take(records + EXTRA_DELETIONS);
        let deletions = deletions.map(|(key, order_key)| {
            (
                key,
                Names {
                    order_key,
                    record_key: None,
                },
            )
        });
        for (key, names) in std::mem::take(&mut self.changed)
            .into_iter()
            .chain(deletions)
        {
            let floor = self.keys.get(&key).and_then(Tracked::stored_floor);
            self.sent.push((key, names, floor));
        }
    }

    /// The keys and values of the entries that [`Self::begin`] has just taken.
    pub(crate) fn entries(&self, at: Timestamp) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
        self.sent.iter().map(move |(key, names, _)| {
            let value = self.keys.get(key).and_then(|tracked| {
                let mut attempts = match self.successes.get(key) {
                    Some(success) => tracked.after(*success)?,
                    None => tracked.attempts.clone(),
                };
                if let Some(floor) = tracked.staged {
                    attempts.raise(floor);
                }
                let record_key = names.record_key.as_deref();
                let stored = StoredAttempts {
                    attempts,
                    at,
                    record_key,
                };
                Some(stored.to_bytes())
            });
            (GuardKey::Attempts(&names.order_key).to_bytes(), value)
        })
    }

    /// Calls `written` for each key whose entry the transaction has written.
    pub(crate) fn on_committed(&mut self, mut written: impl FnMut(KeyHash)) {
        self.successes.clear();
        for (key, _, floor) in std::mem::take(&mut self.sent) {
            if let Some(tracked) = self.keys.get_mut(&key) {
                tracked.committed = floor.min(tracked.stored_floor());
                written(key);
            }
        }
    }

    pub(crate) fn on_aborted(&mut self) {
        self.successes.clear();
        for (key, names, _) in std::mem::take(&mut self.sent) {
            if self.keys.contains_key(&key) {
                self.changed.entry(key).or_insert(names);
            } else {
                self.redundant.insert(key, names.order_key);
            }
        }
    }

    /// `change` returns whether the stored entry is out of date.
    fn update(&mut self, record: Unapplied<'_>, change: impl FnOnce(&mut Tracked) -> bool) {
        let key = record.key;
        if change(self.keys.entry(key).or_default()) {
            self.redundant.remove(&key);
            self.changed.entry(key).or_insert_with(|| record.names());
        }
    }
}

impl Tracked {
    /// With offsets, what is left after a success. `None` if nothing is pending any more.
    fn after(&self, success: Floor) -> Option<Attempts> {
        let highest = self.attempts.highest().max(self.stored_floor());
        (highest > Some(success.version)).then(|| {
            let mut attempts = self.attempts.clone();
            attempts.remove_through(success.version);
            attempts.raise(success);
            attempts
        })
    }

    fn stored_floor(&self) -> Option<Version> {
        let staged = self.staged.map(|floor| floor.version);
        self.attempts.floor_version().max(staged)
    }
}

impl<'a> Unapplied<'a> {
    /// `None` if the record does not change the version of its key.
    pub(crate) fn with_effect(settled: &'a Settled, order: &'a OrderPolicy) -> Option<Self> {
        let Effect { key, newest } = settled.effect?;
        Some(Self {
            key,
            version: newest.version,
            envelope: &settled.envelope,
            order,
        })
    }

    /// `None` unless the record goes to a tier, and is past its due time already.
    pub(crate) fn overdue(
        settled: &'a Settled,
        order: &'a OrderPolicy,
        now: Timestamp,
    ) -> Option<Self> {
        let (Disposition::Retry { due, .. }
        | Disposition::Hop { due, .. }
        | Disposition::Wait { due, .. }) = &settled.fate
        else {
            return None;
        };
        if *due >= now {
            return None;
        }
        Some(Self {
            key: settled.key?,
            version: settled.envelope.version?,
            envelope: &settled.envelope,
            order,
        })
    }

    fn floor(self) -> Floor {
        Floor {
            version: self.version,
            position: SourcePosition::of(self.envelope),
        }
    }

    fn names(self) -> Names {
        let is_in_value = matches!(self.order.key, OrderKey::Value(_));
        Names {
            order_key: Bytes::copy_from_slice(self.order.key_of(self.envelope).unwrap_or_default()),
            record_key: if is_in_value {
                self.envelope.key.clone()
            } else {
                None
            },
        }
    }
}
