//! The keys of a task that dead letters have stopped, under `guard = "strict"`.
//!
//! A key stops when its dead letter is settled, and continues only when the end of the case is
//! committed. So no record is called because of a replay or a request that a crash could undo.

use std::collections::BTreeMap;

use bytes::Bytes;
use redrive_core::operator::case::CaseId;
use redrive_core::record::envelope::Envelope;
use redrive_core::state::Stop;
use redrive_core::state::guard::KeyHash;

use crate::delivery::{LaneOffset, Settled, replayed_case};

#[derive(Debug, Default)]
pub(crate) struct Stops {
    /// As the state topic has them, with the bytes of each order key.
    committed: BTreeMap<KeyHash, (Bytes, Stop)>,
    keys_by_case: BTreeMap<CaseId, KeyHash>,
    /// The dead letters that are settled. Their cases have no numbers yet.
    uncommitted: BTreeMap<KeyHash, LaneOffset>,
}

/// The entries that one transaction writes. `None` releases a key.
pub(crate) type StopChanges = BTreeMap<KeyHash, Option<(Bytes, Stop)>>;

impl Stops {
    pub(crate) fn contains(&self, key: KeyHash) -> bool {
        self.committed.contains_key(&key) || self.uncommitted.contains_key(&key)
    }

    pub(crate) fn get(&self, key: KeyHash) -> Option<&(Bytes, Stop)> {
        self.committed.get(&key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (KeyHash, &Bytes, &Stop)> {
        let entries = self.committed.iter();
        entries.map(|(key, (name, stop))| (*key, name, stop))
    }

    /// The key that this case stops.
    pub(crate) fn key_of(&self, case: &CaseId) -> Option<KeyHash> {
        self.keys_by_case.get(case).copied()
    }

    /// Whether a record is the replay of the dead letter that stops the key.
    pub(crate) fn is_replayed_by(&self, key: KeyHash, envelope: &Envelope) -> bool {
        !self.uncommitted.contains_key(&key)
            && replayed_case(envelope).is_some_and(|case| self.key_of(&case) == Some(key))
    }

    /// The key that a settled record stops, if it is such a dead letter.
    pub(crate) fn stopped_by(&self, settled: &Settled) -> Option<KeyHash> {
        let at = (settled.id.lane, settled.id.offset);
        settled
            .key
            .filter(|key| self.uncommitted.get(key) == Some(&at))
    }

    pub(crate) fn on_dead_letter(&mut self, key: KeyHash, at: LaneOffset) {
        self.uncommitted.insert(key, at);
    }

    /// Stores what the state topic now has for a key.
    pub(crate) fn set(&mut self, key: KeyHash, entry: Option<(Bytes, Stop)>) {
        if let Some((_, before)) = self.committed.remove(&key) {
            self.keys_by_case.remove(&before.case);
        }
        if let Some((name, stop)) = entry {
            self.uncommitted.remove(&key);
            self.keys_by_case.insert(stop.case.clone(), key);
            self.committed.insert(key, (name, stop));
        }
    }
}
