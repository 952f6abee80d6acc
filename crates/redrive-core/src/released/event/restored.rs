//! The released state of an assigned task.

use crate::record::position::{InitialPartitionCount, Offset, TopicId};
use crate::released::optional;
use crate::released::position::CommitMark;
use crate::state::{Keys, Pause, Withdrawn};
use crate::worker::event::{self as internal, LaneStart};

/// A task's offsets and state, as read from Kafka on assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The mark at the source partition's committed offset.
    pub mark: Option<CommitMark>,
    /// The source's partition count at first start. Every commit carries it forward.
    pub founding: InitialPartitionCount,
    /// The start of each lane, in the order of [`crate::released::policy::Policy::lanes`].
    pub lanes: Vec<LaneStart>,
    /// The topic id of each lane, in the same order, if the broker reported one.
    pub topics: Vec<Option<TopicId>>,
    /// The per-key state, if the pipeline has a guard or parks records.
    pub keys: Option<Box<Keys>>,
    /// The `read_committed` end offset of each lane, in the same order.
    pub ends: Vec<Offset>,
    /// The pause recorded in the state topic.
    pub pause: Option<Pause>,
    /// The tier records to skip, as recorded in the state topic.
    pub withdrawn: Withdrawn,
    /// Whether the task has run before but the group no longer has its commit mark.
    pub mark_is_gone: bool,
    /// The number of offsets deleted unread before the lanes' start offsets. `Some(0)` means that
    /// the number is unknown.
    pub deleted: Option<u64>,
}

twin! {
    struct Restored = internal::Restored {
        mark: optional, founding as initial_partitions, lanes, topics, keys, ends, pause, withdrawn,
        mark_is_gone as is_mark_missing, deleted,
    } without {
        finished, job_slots, case_floor, returns, placement, has_unordered_retries,
        inherited_tenant_pauses, tier_counts, stored_loss
    }
}
