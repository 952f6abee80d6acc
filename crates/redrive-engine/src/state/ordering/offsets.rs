//! The state of a task whose versions are source offsets.

use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::guard::{KeyHash, Version};
use redrive_core::state::{Attempts, EarlierBases, Forgotten, OffsetBase};

use super::store::KeyStore;

#[derive(Debug)]
pub(crate) struct OffsetVersions {
    pub(crate) base: OffsetBase,
    /// Saved together with that base.
    pub(crate) earlier: Option<EarlierBases>,
    /// Whether the state topic has that base.
    pub(crate) is_saved: bool,
    /// Includes the tombstones of the open transaction.
    pub(crate) forgotten: Forgotten,
}

impl OffsetVersions {
    /// The version of a record that is read from the source, or was deferred there.
    pub(crate) fn version(&self, offset: Offset) -> Version {
        let earlier = self
            .earlier
            .as_ref()
            .and_then(|earlier| earlier.version(offset));
        earlier.unwrap_or_else(|| self.base.version(offset))
    }

    /// Whether the base was raised, and is not committed yet. After another rewind, the next owner
    /// would choose the same one, and call versions below those that this owner has called.
    pub(crate) fn awaits_commit(&self) -> bool {
        !self.is_saved && self.base.version(Offset(0)) > Version(0)
    }
}

/// Whether a record comes in source order, so that no later record of its key is committed.
pub(crate) const fn is_first_delivery(lane: Lane, envelope: &Envelope) -> bool {
    matches!(lane, Lane::Source | Lane::Held) && envelope.life.replay.is_none()
}

/// Whether no later record of the key is known to have reached the handler.
pub(crate) fn is_current(store: &KeyStore, key: KeyHash, lane: Lane, envelope: &Envelope) -> bool {
    let attempts = store.attempts.get(key);
    match envelope.version {
        Some(version) if !is_first_delivery(lane, envelope) => {
            attempts.is_some_and(|of| of.is_pending(version))
        }
        // A retry without a version is older than the guard, and than any floor.
        version => version >= attempts.and_then(Attempts::floor_version),
    }
}
