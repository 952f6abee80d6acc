//! Chooses which evicted records are read from the state topic together, and validates the result.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::gaps::HeldAt;
use super::{HeldBytes, HeldRecord, HeldRecords, HeldStage};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;

/// The most records of one key in a reload, so that one request fetches a window of them.
const AHEAD: usize = 256;

/// The records to reload, by their offset in the state topic.
#[derive(Debug, Default)]
pub(super) struct ReloadQueue {
    /// Records that are due for release.
    pub(super) wanted: BTreeMap<Offset, HeldAt>,
    requested: BTreeMap<Offset, HeldAt>,
}

impl HeldRecords {
    /// Whether no record is about to be released.
    pub(crate) fn is_idle(&self) -> bool {
        self.ready.is_empty() && self.reload.wanted.is_empty() && self.reload.requested.is_empty()
    }

    /// Returns the offsets to read now, in ascending order: the wanted records, then their
    /// successors, key by key in turn. That is up to `bytes`, and at least one record. Returns
    /// nothing while a reload is in progress.
    pub(crate) fn start_reload(&mut self, bytes: usize) -> Vec<Offset> {
        let Self {
            keys,
            cache,
            reload: ReloadQueue { wanted, requested },
            ..
        } = self;
        if !requested.is_empty() {
            return Vec::new();
        }
        let mut left = bytes.max(1);
        let mut turns = VecDeque::new();
        while left > 0 {
            let first = wanted.pop_first().map(|(_, at)| (at, AHEAD));
            let Some(((key, from), ahead)) = first.or_else(|| turns.pop_front()) else {
                break;
            };
            let state = keys.get(key);
            let next = state
                .as_deref()
                .and_then(|state| state.records.range(from..).next());
            let Some((position, record)) = next else {
                continue;
            };
            if let HeldRecord {
                stage: HeldStage::Held,
                body: HeldBytes::At { offset, weight },
                ..
            } = **record
                && !cache.has(offset)
            {
                requested.insert(offset, (key, *position));
                left = left.saturating_sub(weight);
            }
            if ahead > 1
                && let Some(after) = position.checked_add(1)
            {
                turns.push_back(((key, after), ahead - 1));
            }
        }
        requested.keys().copied().collect()
    }

    /// Caches the records that were read.
    ///
    /// # Errors
    /// An offset that does not hold the record that was written there.
    pub(crate) fn finish_reload(
        &mut self,
        mut found: BTreeMap<Offset, (HeldAt, Tenant, Envelope)>,
    ) -> Result<(), Offset> {
        let mut reloaded = BTreeMap::new();
        for (offset, at) in &self.reload.requested {
            let (_, tenant, envelope) = found
                .remove(offset)
                .filter(|(of, ..)| of == at)
                .ok_or(*offset)?;
            self.keys.change(at.0, |state| {
                if let Some(record) = state.records.get_mut(&at.1) {
                    record.tenant = tenant;
                }
            });
            reloaded.insert(*offset, Arc::new(envelope));
        }
        for (offset, (key, _)) in std::mem::take(&mut self.reload.requested) {
            self.reload.wanted.remove(&offset);
            self.wake(key);
        }
        self.cache.insert_reloaded(reloaded);
        Ok(())
    }
}
