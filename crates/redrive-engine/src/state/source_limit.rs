//! What keeps a task from reading its source after a change of the deployment.

use std::collections::BTreeMap;

use redrive_core::operator::control::Trace;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::guard::KeyHash;
use redrive_core::state::repartition::PlacementCheck;

use crate::delivery::{Disposition, Settled};
use crate::lane::LaneState;
use crate::output::SourceWait;

#[derive(Debug, Default)]
pub(crate) struct SourceLimit {
    pub(crate) placement: Option<PlacementCheck>,
    pub(crate) unordered: Option<UnorderedRetries>,
    /// The last wait that was reported.
    pub(crate) wait: Option<SourceWait>,
}

/// The retries that were waiting when the task started. Each is known to the order state once it has
/// been read.
#[derive(Debug, Default)]
pub(crate) struct UnorderedRetries {
    /// Those that operators have moved to the replay topic, and that are not committed there.
    pub(crate) withdrawn: usize,
    /// The highest source offset that was read of each key.
    pub(crate) newest: BTreeMap<KeyHash, Offset>,
}

impl SourceLimit {
    /// Whether a missing version may be among the records that cannot be read.
    pub(crate) fn hides_records(&self) -> bool {
        let placement = self.placement.as_ref();
        self.wait.is_some() || placement.is_some_and(PlacementCheck::is_growing)
    }

    pub(crate) fn on_committed(&mut self, committed: &[Box<Settled>], lanes: &[LaneState]) {
        let (Some(retries), Some(replays)) = (&mut self.unordered, lanes.get(Lane::Replay.index()))
        else {
            return;
        };
        for settled in committed {
            if let Disposition::Answered(reply) = &settled.fate {
                retries.withdrawn += usize::from(matches!(reply.trace, Trace::Withdrawn(_)));
            } else if settled.id.lane == Lane::Replay && settled.id.offset >= replays.initial_end {
                retries.withdrawn = retries.withdrawn.saturating_sub(1);
            }
        }
    }
}
