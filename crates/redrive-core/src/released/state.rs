//! The released methods of stored state that have a commit mark.

use super::event::Restored;
use crate::event;
use crate::position::TopicName;
use crate::state::{OffsetBase, OffsetState};

impl OffsetState {
    /// Returns the base of a task that starts as `found` says.
    pub fn resume(&self, found: &Restored, source: &TopicName) -> OffsetBase {
        event::Restored::from(found.clone()).offset_base(self, source)
    }
}
