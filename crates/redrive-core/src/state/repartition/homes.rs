//! Which task has the state, the cases and the replays of a key.

use std::collections::BTreeMap;

use super::{KeyId, Layout};
use crate::record::position::Partition;

#[derive(Clone, Debug)]
pub struct Homes {
    layout: Layout,
    /// The keys that stay in a task until their work there has ended.
    kept: BTreeMap<KeyId, Partition>,
}

impl Homes {
    /// Every key is where the partitioner puts it.
    pub const fn new(layout: Layout) -> Self {
        Self {
            layout,
            kept: BTreeMap::new(),
        }
    }

    pub(super) fn with_kept(self, kept: BTreeMap<KeyId, Partition>) -> Self {
        Self { kept, ..self }
    }

    pub const fn layout(&self) -> Layout {
        self.layout
    }

    /// `None` if any task may get the next record with this key.
    pub fn of(&self, record_key: &[u8]) -> Option<Partition> {
        let kept = self.keeper(KeyId::of(record_key));
        kept.or_else(|| self.layout.place(record_key))
    }

    /// The task in which a key stays until its work there has ended.
    pub fn keeper(&self, key: KeyId) -> Option<Partition> {
        self.kept.get(&key).copied()
    }
}
