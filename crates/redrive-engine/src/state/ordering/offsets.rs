//! The state of a task whose versions are source offsets.

use redrive_core::record::position::Offset;
use redrive_core::state::guard::Version;
use redrive_core::state::{EarlierBases, Forgotten, OffsetBase};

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
