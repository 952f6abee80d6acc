//! The deliveries, transactions and reports that the engine exchanges with the runtime.

use bytes::Bytes;

use crate::record::headers::Packed;
use crate::record::position::{Epoch, Lane, Offset, Partition, TopicId};
use crate::state::commit_mark::{CommitMark, LaneMark};
use crate::state::deferred::BackloggedTopics;
use crate::state::finished::TaskFinished;
use crate::state::tier_counts::TierCounts;
use crate::state::write_log::CommitSummary;
use crate::time::Timestamp;

pub use crate::record::position::TransactionId;
pub use builder::DeliveryBuilder;
pub use delivery::{Delivery, first_call};
pub use report::{Dropped, Report, StopReason};
pub use result::{AbortCause, Generation, RecordDefect, Slot, Suspects, Target, TransactionResult};

pub use crate::state::restored::{LaneStart, Restored};

mod builder;
mod delivery;
mod report;
mod result;

/// The writes and offset commits of one Kafka transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The transaction's id.
    pub id: TransactionId,
    /// The tasks whose offsets are committed. All their epochs must still be valid when the offsets
    /// are sent.
    pub tasks: Vec<TaskCommit>,
    /// The records to write, in order.
    pub writes: Vec<Write>,
    /// The number of consumed records whose fate is committed.
    pub records: usize,
    /// The target that failed last time. The runtime checks it first and fails fast if it is still
    /// unwritable.
    pub probe: Option<Target>,
}

/// What a transaction commits for one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskCommit {
    /// The task's partition.
    pub partition: Partition,
    /// The epoch in which the commit was built.
    pub epoch: Epoch,
    /// The next offset of each lane. Always includes the source lane.
    pub offsets: Vec<(Lane, Offset)>,
    /// The mark for the source lane's metadata.
    pub mark: CommitMark,
    /// The topic id of each lane, in [`Lane::index`] order, for the offset metadata of the other
    /// lanes.
    pub topics: Vec<Option<TopicId>>,
    /// The finished offsets that the metadata of each lane lists.
    pub finished: TaskFinished,
    /// Follows the mark in the metadata.
    pub backlogged: BackloggedTopics,
    /// Follows the backlogged topics in the metadata.
    pub tier_counts: TierCounts,
    /// Without it, the metadata has no [write log](crate::state::write_log).
    pub summary: Option<CommitSummary>,
}

impl TaskCommit {
    /// The metadata to commit with the offset of a lane.
    pub fn metadata(&self, lane: Lane) -> String {
        let text = if lane == Lane::Source {
            format!("{}{}{}", self.mark, self.backlogged, self.tier_counts)
        } else {
            let id = self.topics.get(lane.index()).copied().flatten();
            id.map(|id| LaneMark(id).to_string()).unwrap_or_default()
        };
        match self.finished.get(&lane) {
            None => text,
            Some(field) if text.is_empty() => format!("1 {field}"),
            Some(field) => format!("{text} {field}"),
        }
    }
}

/// One record to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The destination topic.
    pub target: Target,
    /// The writing task. Retry copies and dead letters go to this partition.
    pub partition: Partition,
    /// The record timestamp. With `None`, the producer uses the current time.
    pub timestamp: Option<Timestamp>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// All headers, in order.
    pub headers: Packed,
}

/// The two parts of a task. When a topic is unwritable, one part can continue while the other is
/// blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Data records from the source and the tiers.
    Records,
    /// Control requests from operators.
    Requests,
}

impl Part {
    /// Both parts.
    pub const ALL: [Self; 2] = [Self::Records, Self::Requests];
}

impl Lane {
    /// Returns the part that the lane belongs to.
    pub const fn part(self) -> Part {
        match self {
            Self::Control => Part::Requests,
            Self::Source | Self::Held | Self::Replay | Self::Tier(_) => Part::Records,
        }
    }
}
