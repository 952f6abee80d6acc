//! What the shell tells the core, and what the core asks of the shell.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::case::CaseIndex;
use crate::decoded::AsJson;
use crate::envelope::{DeliveryId, Envelope};
use crate::expiry::{ExpiryScan, ExpiryScanResult};
use crate::headers::Packed;
use crate::isolation::IsolationGrant;
use crate::limits::{Limits, PartitionCounts};
use crate::outcome::{Outcome, VerifyResult};
use crate::position::{CommitMark, Epoch, Lane, Offset, Partition, TopicId};
use crate::record::Record;
use crate::time::Timestamp;

pub use builder::DeliveryBuilder;
pub use report::{Dropped, Fate, FateKind, Report, StopReason};
pub use restored::{LaneStart, Restored};
pub use result::{
    AbortCause, Generation, RecordDefect, Slot, Suspects, Target, TransactionId, TransactionResult,
};

mod builder;
mod report;
mod restored;
mod result;

/// What happened outside. All events of a worker arrive one after another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The group gave these source partitions to this worker.
    Assigned(Vec<Partition>),
    /// Answer to [`Action::Restore`].
    Restored {
        /// The task.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// What Kafka knows of the task.
        found: Box<Restored>,
    },
    /// The group takes these partitions back and waits for [`Action::GiveBack`] of each.
    Revoked(Vec<Partition>),
    /// The group has already given these partitions to somebody else. The shell must have made their epochs
    /// invalid for the transactor before it tells.
    Lost(Vec<Partition>),
    /// Answer to [`Action::Fetch`]: at least one record, rising offsets, at most as many as asked for.
    Fetched {
        /// The task.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The records.
        records: Vec<Record>,
    },
    /// A lane whose records are asked for gives none: everything before `next` was handed over, was deleted, or is no record
    /// that is read, such as the end of a transaction. Comes behind every [`Event::Fetched`] of the lane.
    Passed {
        /// The task.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The offset that the lane will read next.
        next: Offset,
    },
    /// Records of a task were deleted unread. Its lane has [passed](Event::Passed) them.
    Deleted {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// Where they stood.
        offsets: std::ops::Range<Offset>,
    },
    /// The topic of a lane is gone: no offset of it can be committed.
    Absent {
        /// The lane, of all tasks.
        lane: Lane,
    },
    /// It is there again.
    Present {
        /// The lane, of all tasks.
        lane: Lane,
    },
    /// Answer to [`Action::FindEnd`].
    End {
        /// The task.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// Its end, records of open transactions included.
        end: Offset,
    },
    /// Answer to [`Action::Recall`].
    Recalled {
        /// The task.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// Those of the entries that are there.
        entries: Vec<Record>,
    },
    /// Answer to [`Action::ReadCases`].
    Cases {
        /// The task.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// Its cases.
        docket: Box<CaseIndex>,
    },
    /// Answer to [`Action::Seek`].
    Sought {
        /// Where it was looked for.
        at: DeliveryId,
        /// The committed record that stands there.
        record: Option<Box<Record>>,
    },
    /// The broker has the records that the open transaction holds behind their keys. Comes before its result.
    Stored {
        /// Which transaction.
        transaction: TransactionId,
        /// Places in [`Transaction::writes`], with their offsets where the broker told them.
        offsets: Vec<(usize, Offset)>,
    },
    /// Answer to [`Action::Sweep`].
    Swept {
        /// The task.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The old keys.
        found: ExpiryScanResult,
    },
    /// Answer to [`Action::Handle`].
    Handled {
        /// Which delivery.
        delivery: DeliveryId,
        /// What the handler said.
        outcome: Outcome,
    },
    /// Answer to [`Action::Verify`].
    Verified {
        /// Which delivery.
        delivery: DeliveryId,
        /// What the handler said.
        finding: VerifyResult,
    },
    /// These limits hold from now on.
    Limits(Box<Limits>),
    /// The limits are spread over so many partitions. Comes before the first task, and when that changes.
    Spread(PartitionCounts),
    /// Who in this process may call a handler from now on.
    Floor(IsolationGrant),
    /// Answer to [`Action::Transact`].
    Transacted {
        /// Which transaction.
        transaction: TransactionId,
        /// How it ended.
        result: TransactionResult,
    },
    /// Answer to [`Action::ReadBack`].
    ReadBack {
        /// Which transaction was in doubt.
        transaction: TransactionId,
        /// The mark of each of its tasks as committed now; `None` where nothing is committed.
        marks: Vec<(Partition, Option<CommitMark>)>,
    },
    /// Nothing, but time has passed.
    Tick,
    /// The process was told to stop: finish what runs, commit, give everything back.
    Drain,
}

/// What the shell is to do next. Actions are carried out in the order in which they are polled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Fetch what Kafka knows of a task, waiting for pending transactions; runs beside the worker's loop.
    Restore {
        /// The task.
        partition: Partition,
        /// Its new epoch, valid for the transactor from now on.
        epoch: Epoch,
    },
    /// Begin to read the lanes of a task at these offsets.
    Open {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
        /// Where each lane begins.
        lanes: Vec<(Lane, Offset)>,
    },
    /// Find out where a lane of a task ends now.
    FindEnd {
        /// The lane.
        lane: Lane,
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
    },
    /// Hand over up to `most` records of a lane, once there are any. At most one is open per lane.
    Fetch {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The most records to hand over.
        most: usize,
    },
    /// Read committed entries of a task's partition of the state topic again. At most one is open per task.
    Recall {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
        /// Where they stand, rising; one at least.
        offsets: Vec<Offset>,
    },
    /// Read the cases of a task, as far as any earlier owner has written them; runs beside the worker's loop.
    ReadCases {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
    },
    /// Read one record of a tier out of its turn. At most one is open per task.
    Seek {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
        /// The tier.
        lane: Lane,
        /// Where it stands.
        offset: Offset,
    },
    /// An entry that was recalled is not there: take the task over anew, with what the state topic holds now.
    BeginAnew {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
        /// Where the entry stood.
        missing: Offset,
    },
    /// Look for keys to forget; runs beside the worker's loop. At most one is open per task.
    Sweep(Box<ExpiryScan>),
    /// Run the handler once.
    Handle(Delivery),
    /// Ask the handler whether the work of a record was done.
    Verify(Delivery),
    /// Carry out one transaction, whole. At most one is open per worker.
    Transact(Box<Transaction>),
    /// A commit was sent and no verdict came: make a new producer with the same id, **then** fetch the stable
    /// committed marks of these tasks. The next [`Action::Transact`] comes only after the answer.
    ReadBack {
        /// Which transaction is in doubt.
        transaction: TransactionId,
        /// Its tasks.
        partitions: Vec<Partition>,
    },
    /// Stop reading the lanes of a task, make its epoch invalid, and, once that is so for all partitions that the
    /// group takes back, let the group have them.
    GiveBack {
        /// The task.
        partition: Partition,
        /// Its epoch.
        epoch: Epoch,
    },
    /// A task stopped or goes on; for people: log, metrics, readiness.
    Report(Report),
    /// End the worker. Nothing follows.
    Stop(StopReason),
}

/// One execution of the handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Which delivery; comes back with the outcome.
    pub id: DeliveryId,
    /// The record.
    pub envelope: Arc<Envelope>,
    /// The number of this delivery in the record's life, from 1.
    pub attempt: u32,
    /// The number of this execution in the delivery, from 1.
    pub execution: u32,
    /// The time before which the record had to wait; `None` on the source lane.
    pub due: Option<Timestamp>,
    /// How late the handler starts after `due`; `None` from the second execution on and on the source lane.
    pub lateness: Option<Duration>,
    /// With `body = "json"`: key and value as JSON; `None` for a tombstone. The envelope has their bytes.
    pub json: Option<Arc<AsJson>>,
}

impl Delivery {
    /// The value as the topology says that its handler gets it; `None` for a tombstone.
    pub fn body(&self) -> Option<&Bytes> {
        self.json
            .as_ref()
            .map(|json| &json.value)
            .or(self.envelope.value.as_ref())
    }
}

/// One transaction, whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Its number.
    pub id: TransactionId,
    /// The tasks whose offsets it moves; all epochs must still be valid before the offsets are sent.
    pub tasks: Vec<TaskCommit>,
    /// The records it writes, in order.
    pub writes: Vec<Write>,
    /// How many consumed records get their fate by it.
    pub records: usize,
    /// What was wrong with the last try; the shell checks that first and answers quickly where it still is.
    pub probe: Option<Target>,
}

/// What a transaction commits for one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskCommit {
    /// The task.
    pub partition: Partition,
    /// The epoch for which it was formed.
    pub epoch: Epoch,
    /// The next offset of each lane; always holds the source lane.
    pub offsets: Vec<(Lane, Offset)>,
    /// The mark for the source lane's metadata.
    pub mark: CommitMark,
    /// The id of each lane's topic, in the order of [`Lane::index`]; for the metadata of the other lanes.
    pub topics: Vec<Option<TopicId>>,
}

/// One record to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Where to.
    pub target: Target,
    /// The task that writes it; retry copies and dead letters go to this partition.
    pub partition: Partition,
    /// The time it carries; `None`: the client's time of writing.
    pub timestamp: Option<Timestamp>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// All headers, in order.
    pub headers: Packed,
}

/// The parts of a task that go on without each other where a topic cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// What the source and the tiers hold.
    Records,
    /// What operators ask.
    Requests,
}

impl Part {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Records, Self::Requests];

    /// The part that a lane belongs to.
    pub const fn of(lane: Lane) -> Self {
        match lane {
            Lane::Control => Self::Requests,
            Lane::Source | Lane::Held | Lane::Replay | Lane::Tier(_) => Self::Records,
        }
    }
}
