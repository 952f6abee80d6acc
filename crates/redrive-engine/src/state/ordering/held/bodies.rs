//! The in-memory cache of held records.
//!
//! The most recently held records are evicted first, because they are released last. Records that
//! were read ahead are evicted after those.

use std::collections::BTreeMap;
use std::sync::Arc;

use redrive_core::envelope::Envelope;
use redrive_core::position::Offset;

/// Held records by their offset in the state topic.
#[derive(Debug, Default)]
pub(crate) struct Bodies {
    kept: BTreeMap<Offset, Arc<Envelope>>,
    /// What is left of earlier reloads.
    ahead: BTreeMap<Offset, Arc<Envelope>>,
    /// The last reload. It stays until the next one, so that a reload is never wasted, however
    /// small the budget is.
    reloaded: BTreeMap<Offset, Arc<Envelope>>,
    bytes: usize,
}

impl Bodies {
    /// Caches a record whose hold is committed.
    pub(super) fn keep(&mut self, offset: Offset, envelope: Arc<Envelope>) {
        self.bytes = self.bytes.saturating_add(envelope.weight());
        self.kept.insert(offset, envelope);
    }

    pub(super) fn reloaded(&mut self, reloaded: BTreeMap<Offset, Arc<Envelope>>) {
        self.bytes = reloaded
            .values()
            .map(|envelope| envelope.weight())
            .fold(self.bytes, usize::saturating_add);
        self.ahead
            .extend(std::mem::replace(&mut self.reloaded, reloaded));
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has(&self, offset: Offset) -> bool {
        [&self.kept, &self.ahead, &self.reloaded]
            .into_iter()
            .any(|bodies| bodies.contains_key(&offset))
    }

    pub(super) fn take(&mut self, offset: Offset) -> Option<Arc<Envelope>> {
        let all = [&mut self.kept, &mut self.ahead, &mut self.reloaded];
        let envelope = all.into_iter().find_map(|bodies| bodies.remove(&offset))?;
        self.bytes = self.bytes.saturating_sub(envelope.weight());
        Some(envelope)
    }

    /// Evicts records until the cache takes at most `most` bytes.
    pub(crate) fn trim(&mut self, most: usize) {
        while self.bytes > most
            && let Some((_, envelope)) = self.kept.pop_last().or_else(|| self.ahead.pop_last())
        {
            self.bytes = self.bytes.saturating_sub(envelope.weight());
        }
    }
}
