//! The state entries and the commit mark with which a task continues on a mirror.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::TaskPlan;
use crate::config::policy::{OrderPolicy, Policy};
use crate::record::position::InitialPartitionCount;
use crate::state::commit_mark::CommitMark;
use crate::state::finished::{FinishedField, finished_entry};
use crate::state::recovery::RecoveryInfo;
use crate::state::returns::ReturnEntry;
use crate::state::{GuardKey, Setting, StateEntry, applied_key};
use crate::time::Timestamp;

impl TaskPlan {
    /// The changes of the state, without the positions. `None` deletes an entry. `mirrored` has the
    /// key and the value of each live entry, and the mirror has all writes before `complete_until`.
    pub fn entries<'a>(
        &self,
        order: &OrderPolicy,
        mirrored: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
        complete_until: Option<Timestamp>,
    ) -> BTreeMap<Bytes, Option<Bytes>> {
        let obsolete =
            mirrored.filter(|(key, value)| self.is_obsolete(order, (key, value), complete_until));
        let mut entries = BTreeMap::from_iter(obsolete.map(|(key, _)| (key.clone(), None)));
        for (key, value) in &self.applied {
            entries.insert(applied_key(key), value.clone());
        }
        for (key, value) in &self.attempts {
            entries.insert(GuardKey::Attempts(key).to_bytes(), Some(value.clone()));
        }
        entries.extend([finished_entry("source", &self.finished)]);
        entries
    }

    /// The mark of a task that is not paused and has lost nothing.
    pub fn mark(&self, policy: &Policy, initial_partitions: InitialPartitionCount) -> CommitMark {
        let in_doubt_count = if policy.verifies() {
            self.repeats.len()
        } else {
            0
        };
        CommitMark {
            initial_partitions,
            recovery: RecoveryInfo {
                in_doubt_count,
                ..RecoveryInfo::default()
            },
            // The state topic has the case floor.
            has_entries: true,
            ..CommitMark::default()
        }
    }

    /// The metadata of the source's offset. It only counts the finished offsets, which the state lists.
    pub fn metadata(&self, mark: CommitMark) -> String {
        let finished = FinishedField {
            count: self.finished.count(),
            ..FinishedField::default()
        };
        match finished.count {
            0 => mark.to_string(),
            _ => format!("{mark} {finished}"),
        }
    }

    /// Whether an entry has offsets of the old cluster, or would suppress a repeat.
    fn is_obsolete(
        &self,
        order: &OrderPolicy,
        (key, value): (&[u8], &[u8]),
        complete_until: Option<Timestamp>,
    ) -> bool {
        let Ok(entry) = StateEntry::read(Some(key), Some(value)) else {
            return false;
        };
        match entry {
            StateEntry::Return(_) => {
                let stored = ReturnEntry::read(value).zip(complete_until);
                !stored.is_some_and(|(entry, until)| entry.survives_failover(until))
            }
            StateEntry::Attempts(key) => order.uses_offsets() || self.repeated_keys.contains(key),
            StateEntry::Position { .. }
            | StateEntry::Held { .. }
            | StateEntry::Blockers { .. }
            | StateEntry::Stop { .. }
            | StateEntry::Tail { .. }
            | StateEntry::Late(_)
            | StateEntry::Finished(_)
            | StateEntry::JobSlot(_)
            | StateEntry::Withdrawn(..)
            | StateEntry::Setting(Setting::Loss | Setting::Commit)
            | StateEntry::Deferred(_) => true,
            StateEntry::Applied { .. }
            | StateEntry::Clock(_)
            | StateEntry::Pause(_)
            | StateEntry::OffsetBase
            | StateEntry::Forgotten(_)
            | StateEntry::VersionPrecision
            | StateEntry::PausedTenants
            | StateEntry::Stage
            | StateEntry::Placed
            | StateEntry::Turn(..)
            | StateEntry::Setting(_)
            | StateEntry::Unknown => false,
        }
    }
}
