//! The entries of a task in memory, by id, by content and by age.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use redrive_core::record::headers::report::HistoryId;
use redrive_core::state::returns::ReturnEntry;
use redrive_core::time::Timestamp;

/// An entry without its history takes 152 bytes in the three trees, whose nodes are partly filled.
const ENTRY_BYTES: usize = 256;

/// Fingerprint, whether it is open, identity and attempt.
type Content = (u64, bool, u64, u32, HistoryId);

#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<HistoryId, ReturnEntry>,
    by_content: BTreeSet<Content>,
    by_age: BTreeSet<(Timestamp, HistoryId)>,
    /// The newest entry that has lost its history.
    trimmed_to: Option<(Timestamp, HistoryId)>,
    history_bytes: usize,
}

impl Table {
    pub(super) fn get(&self, id: HistoryId) -> Option<&ReturnEntry> {
        self.entries.get(&id)
    }

    /// An open entry with this fingerprint, and with this identity if one is given.
    pub(super) fn open_with(
        &self,
        fingerprint: u64,
        identity: Option<u64>,
    ) -> Option<(HistoryId, &ReturnEntry)> {
        self.last_with((fingerprint, true), identity)
    }

    /// Like [`Self::open_with`]. Of the entries of one identity, it is the one with the most attempts.
    pub(super) fn closed_with(
        &self,
        fingerprint: u64,
        identity: Option<u64>,
    ) -> Option<(HistoryId, &ReturnEntry)> {
        self.last_with((fingerprint, false), identity)
    }

    /// Whether this many entries with this fingerprint are open, and no failure has brought their tokens.
    pub(super) fn has_unconfirmed(&self, fingerprint: u64, count: usize) -> bool {
        let open = self
            .by_content
            .range((fingerprint, true, 0, 0, HistoryId(0))..)
            .take_while(|(content, ..)| *content == fingerprint)
            .take(count);
        let entries = open.filter_map(|(.., id)| self.get(*id));
        entries.filter(|entry| entry.confirmed == 0).count() == count
    }

    pub(super) fn insert(&mut self, id: HistoryId, entry: ReturnEntry) {
        self.remove(id);
        self.by_content.insert(content_of(id, &entry));
        self.by_age.insert((entry.at, id));
        self.history_bytes += history_bytes(&entry);
        self.entries.insert(id, entry);
    }

    pub(super) fn pop_oldest_if(
        &mut self,
        is_due: impl FnOnce(Timestamp) -> bool,
    ) -> Option<HistoryId> {
        let (_, id) = *self.by_age.first().filter(|(at, _)| is_due(*at))?;
        self.remove(id);
        Some(id)
    }

    /// Drops the oldest histories until the table fits. The attempt counts stay, which prevent loops.
    pub(super) fn drop_histories(&mut self, limit: usize) {
        while self.bytes() > limit {
            let after = self.trimmed_to.map_or(Bound::Unbounded, Bound::Excluded);
            let Some(&(at, id)) = self.by_age.range((after, Bound::Unbounded)).next() else {
                return;
            };
            self.trimmed_to = Some((at, id));
            if let Some(entry) = self.entries.get_mut(&id) {
                self.history_bytes -= history_bytes(entry);
                entry.history = None;
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.len() * ENTRY_BYTES + self.history_bytes
    }

    fn last_with(
        &self,
        (fingerprint, is_open): (u64, bool),
        identity: Option<u64>,
    ) -> Option<(HistoryId, &ReturnEntry)> {
        let first = (fingerprint, is_open, identity.unwrap_or(0), 0, HistoryId(0));
        let last = (
            fingerprint,
            is_open,
            identity.unwrap_or(u64::MAX),
            u32::MAX,
            HistoryId(u64::MAX),
        );
        let (.., id) = *self.by_content.range(first..=last).next_back()?;
        Some((id, self.get(id)?))
    }

    fn remove(&mut self, id: HistoryId) {
        if let Some(entry) = self.entries.remove(&id) {
            self.by_content.remove(&content_of(id, &entry));
            self.by_age.remove(&(entry.at, id));
            self.history_bytes -= history_bytes(&entry);
        }
    }
}

const fn content_of(id: HistoryId, entry: &ReturnEntry) -> Content {
    (
        entry.fingerprint,
        entry.is_open,
        entry.identity,
        entry.attempt,
        id,
    )
}

fn history_bytes(entry: &ReturnEntry) -> usize {
    entry.history.as_ref().map_or(0, |history| history.len())
}
