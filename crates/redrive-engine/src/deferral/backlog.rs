//! How far the deferred records of one tenant are picked and loaded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redrive_core::record::position::Offset;
use redrive_core::state::deferred::Section;
use redrive_core::time::Monotonic;

use super::Loaded;

#[derive(Debug)]
pub(super) struct Backlog {
    /// Its records below this offset are picked, are in one of the next two sets, or wait for their key.
    pub(super) cursor: Offset,
    pub(super) last: Offset,
    /// Records below the cursor that may be ready to be picked.
    pub(super) to_revisit: BTreeSet<Offset>,
    /// Records below the cursor that follow a loaded one of their key, and wait for room.
    pub(super) passed_over: BTreeSet<Offset>,
    pub(super) loaded: BTreeMap<Offset, Loaded>,
    pub(super) loaded_bytes: usize,
    /// Includes all loaded records that are next for their keys, unless they are set aside.
    pub(super) heads: BTreeSet<Offset>,
    /// When one of its records was last loaded without its schema.
    pub(super) lacked_schema_at: Option<Monotonic>,
}

impl Backlog {
    pub(super) const fn new(last: Offset) -> Self {
        Self {
            cursor: Section::Front.start(),
            last,
            to_revisit: BTreeSet::new(),
            passed_over: BTreeSet::new(),
            loaded: BTreeMap::new(),
            loaded_bytes: 0,
            heads: BTreeSet::new(),
            lacked_schema_at: None,
        }
    }

    pub(super) fn has_lacked_schema(&self, within: Duration, now: Monotonic) -> bool {
        self.lacked_schema_at
            .is_some_and(|at| now.since(at) < within)
    }
}
