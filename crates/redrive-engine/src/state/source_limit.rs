//! What keeps a task from reading its source after the source has grown.

use redrive_core::state::repartition::PlacementCheck;

use crate::output::SourceWait;

#[derive(Debug, Default)]
pub(crate) struct SourceLimit {
    pub(crate) placement: Option<PlacementCheck>,
    /// The last wait that was reported.
    pub(crate) wait: Option<SourceWait>,
}

impl SourceLimit {
    /// Whether a missing version may be among the records that cannot be read.
    pub(crate) fn hides_records(&self) -> bool {
        let placement = self.placement.as_ref();
        self.wait.is_some() || placement.is_some_and(PlacementCheck::is_growing)
    }
}
