//! Builds per-key state from the state topic. The last record for each entry wins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::key_format::{self, KeyTopics};
use super::later_records::LaterRecords;
use super::record_ref::RecordRef;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::redact::{Redacted, Redactor};
use redrive_core::state::guard::Version;
use redrive_core::state::{
    Applied, BadStateEntry, Blockers, Held, StateEntry, Stop, StoredAttempts, TaskClock,
};
use redrive_core::time::Timestamp;
use redrive_kafka::operator::state_log::StateRecord;

/// The state of some keys, as far as it is collected.
#[derive(Debug)]
pub struct StateCollector {
    pub(super) wanted: BTreeSet<Vec<u8>>,
    /// With offsets as versions, a key has no other state than its unresolved ones.
    pub(super) uses_offsets: bool,
    /// How many held records of a key are listed. At least 1.
    pub(super) max_held: usize,
    pub(super) topics: KeyTopics,
    pub(super) input_topic: Option<TopicName>,
    /// By order key and task.
    pub(super) keys: BTreeMap<(Vec<u8>, Partition), CollectedKey>,
    /// Each task's last recorded processing time.
    pub(super) clocks: BTreeMap<Partition, Duration>,
    /// The decoded form of keys that have a schema.
    pub(super) decoded: BTreeMap<Vec<u8>, String>,
}

/// The state of one key in one task.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CollectedKey {
    pub(super) applied: Option<AppliedVersion>,
    /// The newest version that may have taken effect. The applied version may have passed it.
    pub(super) attempted: Option<Version>,
    /// With offsets, the versions that wait in a tier or are dead letters, and are not stale.
    pub(super) unresolved: Vec<Version>,
    /// The first ones, by position in the key's queue.
    pub(super) held: BTreeMap<i64, HeldRecordInfo>,
    pub(super) later: LaterRecords,
    /// That of its last held record.
    pub(super) tenant: Tenant,
    pub(super) blockers: Blockers,
    pub(super) stop: Option<Stop>,
    /// Entries that cannot be read, by their keys.
    pub(super) unreadable: BTreeMap<Vec<u8>, String>,
    pub(super) input_topic: Option<TopicName>,
}

/// A key's applied version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AppliedVersion {
    pub(super) version: Version,
    pub(super) first: Option<Version>,
    pub(super) at: Timestamp,
    pub(super) origin: Origin,
}

/// One held record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HeldRecordInfo {
    /// When its entry was written.
    pub(super) since: Timestamp,
    /// The earliest time at which its gap times out, on the task's clock.
    pub(super) due: Duration,
    /// The source record.
    pub(super) origin: Origin,
    pub(super) fate: Option<HeldFate>,
}

impl CollectedKey {
    fn is_empty(&self) -> bool {
        self.applied.is_none()
            && self.attempted.is_none()
            && self.unresolved.is_empty()
            && self.held.is_empty()
            && self.blockers.is_empty()
            && self.stop.is_none()
            && self.unreadable.is_empty()
    }

    /// Drops the state that an unreadable entry has replaced.
    fn forget(&mut self, bad: &BadStateEntry) {
        match bad {
            BadStateEntry::Applied { .. } => self.applied = None,
            BadStateEntry::Held { place, .. } => self.release(*place),
            BadStateEntry::Blockers { .. } => self.blockers = Blockers::default(),
            BadStateEntry::Key | BadStateEntry::Position { .. } | BadStateEntry::Clock { .. } => {}
        }
    }

    pub(super) fn record_at(&self, stored: &Origin) -> RecordRef {
        RecordRef::of(stored, self.input_topic.as_ref())
    }

    pub(super) fn held_count(&self) -> usize {
        self.held.len() + self.later.len()
    }

    fn hold(&mut self, position: i64, record: HeldRecordInfo, max_held: usize) {
        self.later.remove(position);
        self.held.insert(position, record);
        if self.held.len() > max_held
            && let Some((position, record)) = self.held.pop_last()
        {
            self.later.insert(position, record);
        }
    }

    fn release(&mut self, position: i64) {
        self.later.remove(position);
        if self.held.remove(&position).is_some() {
            self.held.extend(self.later.pop_first());
        }
    }
}

impl StateCollector {
    pub fn new(wanted: BTreeSet<Vec<u8>>) -> Self {
        Self {
            wanted,
            uses_offsets: false,
            max_held: usize::MAX,
            topics: KeyTopics::default(),
            input_topic: None,
            keys: BTreeMap::new(),
            clocks: BTreeMap::new(),
            decoded: BTreeMap::new(),
        }
    }

    /// The source topic of a stored key.
    pub(super) fn topic(&self, key: &[u8]) -> Option<String> {
        self.topics.split(key).0.map(str::to_owned)
    }

    /// A stored key in base64, without its topic.
    pub(super) fn base64(&self, key: &[u8], redactor: &Redactor) -> Redacted {
        key_format::base64(self.topics.split(key).1, redactor)
    }

    /// Formats a stored key for display, without its topic.
    pub(super) fn shown(&self, key: &[u8], redactor: &Redactor) -> Redacted {
        key_format::shown(
            self.decoded
                .get(key)
                .map_or(self.topics.split(key).1, String::as_bytes),
            redactor,
        )
    }

    /// Applies one state topic record.
    pub fn take(&mut self, logged: &StateRecord<'_>) {
        let entry_key = logged.key.unwrap_or_default();
        let partition = logged.partition;
        let entry = StateEntry::read(logged.key, logged.value);
        if let Ok(StateEntry::Clock(clock)) = entry {
            self.clocks.insert(
                partition,
                clock.map_or(Duration::ZERO, |TaskClock(clock)| clock),
            );
            return;
        }
        let is_wanted = |key: &&[u8]| self.wanted.contains(*key) && self.topics.includes(key);
        let Some(key) = key_of(&entry).filter(is_wanted) else {
            return;
        };
        let at = (key.to_vec(), partition);
        let of_key = self.keys.entry(at.clone()).or_default();
        of_key.input_topic.clone_from(&self.input_topic);
        of_key.unreadable.remove(entry_key);
        match entry {
            Ok(StateEntry::Applied { applied, .. }) => {
                of_key.applied = applied.as_ref().map(applied_version)
            }
            Ok(StateEntry::Held {
                position: place,
                held: Some(held),
                ..
            }) => match held_at(&held, logged) {
                Ok(held) => {
                    of_key.hold(place, held, self.max_held);
                    of_key.tenant = Tenant::in_headers(&(logged.headers)());
                }
                Err(problem) => {
                    of_key.release(place);
                    of_key.unreadable.insert(entry_key.to_vec(), problem);
                }
            },
            Ok(StateEntry::Held {
                position: place,
                held: None,
                ..
            }) => of_key.release(place),
            Ok(StateEntry::Blockers { blockers, .. }) => {
                of_key.blockers = blockers.unwrap_or_default();
            }
            Ok(StateEntry::Stop { stop, .. }) => of_key.stop = stop,
            Ok(StateEntry::Attempts(_)) => {
                of_key.attempted = attempted_version(key, logged.value).unwrap_or_else(|problem| {
                    of_key.unreadable.insert(entry_key.to_vec(), problem);
                    None
                });
                let stored = if self.uses_offsets {
                    logged.value.and_then(StoredAttempts::read)
                } else {
                    None
                };
                of_key.unresolved = stored
                    .iter()
                    .flat_map(|entry| entry.attempts.outstanding())
                    .collect();
            }
            // `key_of` has no key for the other kinds.
            Ok(_) => {}
            Err(bad) => {
                of_key.forget(&bad);
                of_key
                    .unreadable
                    .insert(entry_key.to_vec(), bad.to_string());
            }
        }
        if of_key.is_empty() {
            self.keys.remove(&at);
        }
    }
}

/// The order key of an entry, even if its value is unreadable.
pub fn key_of<'a>(entry: &'a Result<StateEntry<'a>, BadStateEntry>) -> Option<&'a [u8]> {
    match entry {
        Ok(
            StateEntry::Applied { key, .. }
            | StateEntry::Held { key, .. }
            | StateEntry::Blockers { key, .. }
            | StateEntry::Stop { key, .. }
            | StateEntry::Attempts(key),
        ) => Some(key),
        Err(
            BadStateEntry::Applied { key, .. }
            | BadStateEntry::Held { key, .. }
            | BadStateEntry::Blockers { key, .. },
        ) => Some(key),
        Ok(
            StateEntry::Position { .. }
            | StateEntry::Clock(_)
            | StateEntry::Pause(_)
            | StateEntry::Late(_)
            | StateEntry::OffsetBase
            | StateEntry::Forgotten(_)
            | StateEntry::Tail { .. }
            | StateEntry::Finished(_)
            | StateEntry::VersionPrecision
            | StateEntry::JobSlot(_)
            | StateEntry::Withdrawn(..)
            | StateEntry::Return(_)
            | StateEntry::Deferred(_)
            | StateEntry::PausedTenants
            | StateEntry::Stage
            | StateEntry::Placed
            | StateEntry::Turn(..)
            | StateEntry::Setting(_)
            | StateEntry::Unknown,
        )
        | Err(BadStateEntry::Key | BadStateEntry::Position { .. } | BadStateEntry::Clock { .. }) => {
            None
        }
    }
}

/// Reads the newest version that may have taken effect from the value of an attempts entry.
pub fn attempted_version(key: &[u8], value: Option<&[u8]>) -> Result<Option<Version>, String> {
    match value.map(StoredAttempts::read) {
        None => Ok(None),
        Some(Some(stored)) => Ok(stored.attempts.floor_version()),
        Some(None) => Err(format!(
            "the attempted version of the key `{}` cannot be read",
            key.escape_ascii()
        )),
    }
}

fn applied_version(applied: &Applied<'_>) -> AppliedVersion {
    let Applied {
        version, first, at, ..
    } = *applied;
    AppliedVersion {
        version,
        first,
        at,
        origin: applied.origin(),
    }
}

fn held_at(held: &Held<'_>, logged: &StateRecord<'_>) -> Result<HeldRecordInfo, String> {
    let envelope = held
        .envelope((logged.headers)())
        .map_err(|bad| bad.to_string())?;
    Ok(HeldRecordInfo {
        since: logged.at,
        due: held.due,
        fate: HeldFate::of(&envelope).cloned(),
        origin: envelope.origin,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::fixture::Log;

    #[test]
    fn held_records_beyond_the_listed_ones_are_counted_and_move_up() {
        let log = [3, -2, 5, -1, 4, 6, 5]
            .into_iter()
            .fold(Log::default(), |log, place| log.held(0, "k", place, 1))
            .released(0, "k", 4)
            .released(0, "k", -2)
            .released(0, "k", -1);
        let mut state = StateCollector::new(BTreeSet::from([b"k".to_vec()]));
        state.max_held = 2;
        log.read(|logged| state.take(logged));
        let key = state.keys.values().next().unwrap();
        assert_eq!(
            (Vec::from_iter(key.held.keys()), key.held_count()),
            (vec![&3, &5], 3)
        );
        let offsets = key.held.values().map(|record| record.origin.offset.0);
        assert_eq!(Vec::from_iter(offsets), [3, 5]);
    }
}
