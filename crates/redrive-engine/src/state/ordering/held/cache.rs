//! The in-memory cache of held records.
//!
//! The most recently held records are evicted first, because they are released last. Records that
//! were prefetched are evicted after those.

use std::collections::BTreeMap;
use std::sync::Arc;

use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;

/// Held records by their offset in the state topic.
#[derive(Debug, Default)]
pub(crate) struct HeldRecordCache {
    recently_held: BTreeMap<Offset, Arc<Envelope>>,
    /// What is left of earlier reloads.
    prefetched: BTreeMap<Offset, Arc<Envelope>>,
    /// The last reload. It stays until the next one, so that a reload is never wasted, however
    /// small the budget is.
    reloaded: BTreeMap<Offset, Arc<Envelope>>,
    bytes: usize,
}

impl HeldRecordCache {
    /// Caches a record whose hold is committed.
    pub(super) fn keep(&mut self, offset: Offset, envelope: Arc<Envelope>) {
        self.bytes = self.bytes.saturating_add(envelope.weight());
        self.recently_held.insert(offset, envelope);
    }

    pub(super) fn insert_reloaded(&mut self, reloaded: BTreeMap<Offset, Arc<Envelope>>) {
        self.bytes = reloaded
            .values()
            .map(|envelope| envelope.weight())
            .fold(self.bytes, usize::saturating_add);
        self.prefetched
            .extend(std::mem::replace(&mut self.reloaded, reloaded));
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has(&self, offset: Offset) -> bool {
        [&self.recently_held, &self.prefetched, &self.reloaded]
            .into_iter()
            .any(|records| records.contains_key(&offset))
    }

    pub(super) fn take(&mut self, offset: Offset) -> Option<Arc<Envelope>> {
        let all = [
            &mut self.recently_held,
            &mut self.prefetched,
            &mut self.reloaded,
        ];
        let envelope = all
            .into_iter()
            .find_map(|records| records.remove(&offset))?;
        self.bytes = self.bytes.saturating_sub(envelope.weight());
        Some(envelope)
    }

    /// Evicts records down to `max_bytes`. The last reload is never evicted, even above that limit.
    pub(crate) fn trim(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes
            && let Some((_, envelope)) = self
                .recently_held
                .pop_last()
                .or_else(|| self.prefetched.pop_last())
        {
            self.bytes = self.bytes.saturating_sub(envelope.weight());
        }
    }
}
