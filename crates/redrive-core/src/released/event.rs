//! The released deliveries and transactions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::envelope::DeliveryId;
use super::position::{CommitMark, Lane};
use super::{each, keys, optional};
use crate::record::decoded::AsJson;
use crate::record::envelope::Envelope;
use crate::record::headers::Packed;
use crate::record::headers::input;
use crate::record::position::{Epoch, Offset, Partition, TopicId};
use crate::time::Timestamp;
use crate::worker::event::{self as internal, Part, TransactionId};

pub use builder::DeliveryBuilder;
pub use report::{Fate, FateKind, Report, StopReason};
pub use restored::Restored;
pub use result::{AbortCause, Target, TransactionResult};

mod builder;
mod report;
mod restored;
mod result;

/// The input of one handler call: a record and its retry counters.
///
/// [`Self::body`] returns the payload. [`Self::envelope`] has the key, headers and ids.
///
/// ```
/// # mod redrive { pub use redrive_core::released::event::*; }
/// use redrive::Delivery;
///
/// let retry = Delivery::builder().value("42").attempt(2).build();
/// assert_eq!(retry.body(), Some(&"42".into()));
/// assert_eq!(retry.attempt, 2);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The lane and offset that the record was read from. Matches the outcome to this call.
    pub id: DeliveryId,
    /// The record, with its identity, origin and earlier failures.
    pub envelope: Arc<Envelope>,
    /// The attempt number, from 1. It grows with each retry through a tier and restarts after a
    /// replay.
    pub attempt: u32,
    /// The number of this call within the attempt, from 1. It grows with each in-place retry.
    pub execution: u32,
    /// When the retry was due. `None` on the source lane.
    pub due: Option<Timestamp>,
    /// How long after `due` the call starts. `None` on the source lane and for in-place retries.
    pub lateness: Option<Duration>,
    /// The key and value as JSON, if the handler has `body = "json"`. `None` for a tombstone. The
    /// envelope keeps the original bytes.
    pub json: Option<Arc<AsJson>>,
}

impl Delivery {
    /// Returns the payload: the value as JSON with `body = "json"`, otherwise the original bytes.
    /// Returns `None` for a tombstone.
    pub fn body(&self) -> Option<&Bytes> {
        self.json
            .as_ref()
            .map(|json| &json.value)
            .or(self.envelope.value.as_ref())
    }
}

twin! {
    struct Delivery = internal::HandlerCall {
        id: Into::into, envelope: for_handler, attempt, execution, due, lateness, json,
    }
}

fn for_handler(envelope: Arc<Envelope>) -> Arc<Envelope> {
    input::without_position(&envelope)
}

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

twin! {
    struct Transaction = internal::Transaction {
        id, tasks: each, writes: each, records, probe: optional,
    }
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
}

twin! {
    struct TaskCommit = internal::TaskCommit {
        partition, epoch, offsets: keys, mark: Into::into, topics,
    } without { finished, backlogged, tier_counts, summary }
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

twin! {
    struct Write = internal::Write { target: Into::into, partition, timestamp, key, value, headers }
}

impl Part {
    /// Returns the part that a lane belongs to.
    pub const fn of(lane: Lane) -> Self {
        lane.internal().part()
    }
}
