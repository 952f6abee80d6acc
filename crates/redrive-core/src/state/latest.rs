//! Rebuilds what `guard = "latest"` knows about a task's keys besides their applied versions.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::attempts::read_late;
use super::{Applied, Attempts, BadStateEntry, GuardKey, StoredAttempts, read_value};
use crate::config::policy::{Latest, TombstoneVersion};
use crate::record::position::Offset;
use crate::state::guard::{
    KeyHash, KeyHasher, PositionTable, SourcePosition, VersionTable, fingerprint,
};
use crate::state::put_or_remove;

/// The restored state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LatestState {
    /// The keys with versions above the applied one.
    pub attempts: BTreeMap<KeyHash, Attempts>,
    /// The order keys whose attempts entry is redundant and was not deleted yet.
    pub redundant: BTreeMap<KeyHash, Bytes>,
    /// Present with `tombstone-without-version = "next"`.
    pub source_order: Option<SourceOrder>,
}

/// What decides whether a tombstone without a version follows the newest version of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceOrder {
    /// The origin of each key's applied version.
    pub applied: PositionTable,
    /// The keys whose last source record was stale, each with its offset.
    pub late: BTreeMap<KeyHash, Offset>,
}

impl LatestState {
    pub(super) fn new(hasher: KeyHasher, rules: &Latest) -> Self {
        Self {
            source_order: (rules.tombstone == TombstoneVersion::Next).then(|| SourceOrder {
                applied: PositionTable::new(hasher),
                late: BTreeMap::new(),
            }),
            ..Self::default()
        }
    }

    pub(super) fn take(
        &mut self,
        key: GuardKey<'_>,
        value: Option<&[u8]>,
        versions: &VersionTable,
    ) -> Result<(), BadStateEntry> {
        let (GuardKey::Attempts(name) | GuardKey::Late(name)) = key;
        let hash = versions.hash(name);
        let bad = BadStateEntry::of_version(name);
        match (key, &mut self.source_order) {
            (GuardKey::Late(_), None) => {}
            (GuardKey::Late(_), Some(order)) => {
                put_or_remove(&mut order.late, hash, read_value(value, read_late, bad)?);
            }
            (GuardKey::Attempts(_), _) => {
                self.redundant.remove(&hash);
                let stored = read_value(value, StoredAttempts::read, bad)?;
                put_or_remove(
                    &mut self.attempts,
                    hash,
                    stored.map(|stored| stored.attempts),
                );
                self.prune(hash, name, versions);
            }
        }
        Ok(())
    }

    /// `versions` already has the entry. A released worker may have written it, and left the key's
    /// other entries as they were.
    pub(super) fn take_applied(
        &mut self,
        (hash, name): (KeyHash, &[u8]),
        applied: Option<Applied<'_>>,
        versions: &VersionTable,
    ) {
        self.prune(hash, name, versions);
        if applied.is_none() && self.attempts.remove(&hash).is_some() {
            self.redundant.insert(hash, Bytes::copy_from_slice(name));
        }
        match (&mut self.source_order, applied) {
            (Some(order), Some(applied)) => {
                let at = (applied.topic, applied.partition, applied.offset);
                let position = SourcePosition::new(at, applied.fingerprint == fingerprint(None));
                order.applied.set(hash, position);
                if order.late.get(&hash).is_some_and(|at| *at < applied.offset) {
                    order.late.remove(&hash);
                }
            }
            (Some(order), None) => order.applied.remove(hash),
            (None, _) => {}
        }
    }

    fn prune(&mut self, hash: KeyHash, name: &[u8], versions: &VersionTable) {
        if let Some(attempts) = self.attempts.get_mut(&hash)
            && let Some(applied) = versions.get(hash)
        {
            attempts.remove_through(applied.version);
            if attempts.highest().is_none() {
                self.attempts.remove(&hash);
                self.redundant.insert(hash, Bytes::copy_from_slice(name));
            }
        }
    }
}
