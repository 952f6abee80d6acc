//! What a worker finds of a task that it takes over.

use crate::position::{CommitMark, InitialPartitionCount, Offset, TopicId};
use crate::state::{Keys, Pause, Withdrawn};

/// What Kafka knows of a task when it is taken over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The mark at the source partition's committed offset.
    pub mark: Option<CommitMark>,
    /// What the group was founded on; handed on with every commit.
    pub founding: InitialPartitionCount,
    /// Where each lane that is read goes on, in the order of [`crate::policy::Policy::lanes`].
    pub lanes: Vec<LaneStart>,
    /// The id of each lane's topic, in the same order, where the broker told one.
    pub topics: Vec<Option<TopicId>>,
    /// What is known of its keys, where the pipeline has a guard or parks.
    pub keys: Option<Box<Keys>>,
    /// Where each lane ends now for a reader of what is committed, in the order of `lanes`.
    pub ends: Vec<Offset>,
    /// Who has paused it, by the state topic.
    pub pause: Option<Pause>,
    /// What its tiers are to pass over, by the state topic.
    pub withdrawn: Withdrawn,
    /// The task has run before, and the group has no mark of it any more.
    pub mark_is_gone: bool,
    /// So many offsets were deleted unread before where its lanes go on; 0 where nobody knows how many.
    pub deleted: Option<u64>,
}

/// Where a lane goes on after a take-over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaneStart {
    /// At the group's committed offset.
    Committed(Offset),
    /// The group has none: at this offset, resolved by the shell from `start` (source), the log start (tiers) or the state
    /// topic, which says that the lane stood exactly there. Or it has one before the log start, which this is. It is
    /// committed before anything is read.
    Fresh(Offset),
    /// The group has none, and the state topic says that the lane stood at `from` or further on: what lies before `to` may
    /// have been handled already. Nothing of the task but its control lane is read until a person accepts that.
    Stale {
        /// Where it stood when it was last noted.
        from: Offset,
        /// The end of the log now.
        to: Offset,
    },
    /// Its topic is gone, and the task goes on without it. The shell takes the task over anew when the topic is back.
    Absent,
}

impl LaneStart {
    /// The offset of the next record to read.
    pub const fn offset(self) -> Offset {
        match self {
            Self::Committed(offset) | Self::Fresh(offset) | Self::Stale { from: offset, .. } => {
                offset
            }
            Self::Absent => Offset(0),
        }
    }
}
