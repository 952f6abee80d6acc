//! An in-memory Kafka cluster: logs, transactions, and one consumer group with its offsets.
//!
//! It responds immediately and has no clock. `World` decides when requests arrive, markers are
//! written and sessions expire.

pub(crate) mod group;
pub(crate) mod log;
pub(crate) mod transactions;

use std::collections::BTreeMap;

use redrive_core::record::Record;
use redrive_core::record::position::{Lane, TierIndex};

use self::group::Group;
use self::log::{Isolation, Log, Stored};
use self::transactions::{Transactions, TxnEnd, TxnNumber};

pub(crate) use redrive_sim::topic::Topic;

/// One partition of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TopicPartition {
    pub(crate) topic: Topic,
    pub(crate) partition: i32,
}

impl TopicPartition {
    pub(crate) fn lane(lane: Lane, partition: i32) -> Self {
        Self {
            topic: lane.into(),
            partition,
        }
    }
}

/// The offset that the group has committed for a lane of a task.
#[derive(Clone, Debug)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    pub(crate) metadata: String,
    /// The position in the offsets topic. Of two transactions, the one that sent its offsets later
    /// wins, regardless of which ended last.
    order: u64,
}

/// The metadata of another client's offsets. Unlike the real runtime, the simulated one can commit an
/// empty text too.
const FROM_TOOL: &str = "tool";

impl Committed {
    pub(crate) fn is_from_tool(&self) -> bool {
        self.metadata.starts_with(FROM_TOOL)
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    partitions: i32,
    lanes: usize,
    logs: Vec<Log>,
    pub(crate) transactions: Transactions,
    pub(crate) group: Group,
    committed: BTreeMap<TopicPartition, Committed>,
    /// For each partition, the number of transactions with pending offsets.
    pending: BTreeMap<TopicPartition, usize>,
    /// Incremented whenever more records may have become visible.
    readable: u64,
}

impl Cluster {
    pub(crate) fn new(partitions: i32, tiers: usize) -> Self {
        let lanes = Lane::Tier(TierIndex::at(tiers)).index();
        let topics = lanes + 6;
        Self {
            partitions,
            lanes,
            logs: (0..topics * partitions as usize)
                .map(|_| Log::default())
                .collect(),
            transactions: Transactions::default(),
            group: Group::new(partitions),
            committed: BTreeMap::new(),
            pending: BTreeMap::new(),
            readable: 0,
        }
    }

    pub(crate) fn partitions(&self) -> i32 {
        self.partitions
    }

    pub(crate) fn lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        (0..self.lanes)
            .map(Lane::at)
            .filter(|lane| *lane != Lane::Held)
    }

    fn slot(&self, place: TopicPartition) -> usize {
        let topic = match place.topic {
            Topic::Source => Lane::Source.index(),
            Topic::Control => Lane::Control.index(),
            Topic::Replay => Lane::Replay.index(),
            Topic::Tier(tier) => Lane::Tier(tier).index(),
            Topic::Output => self.lanes,
            Topic::DeadLetter => self.lanes + 1,
            Topic::State => self.lanes + 2,
            Topic::Cases => self.lanes + 3,
            Topic::Audit => self.lanes + 4,
            Topic::StaleOutput => self.lanes + 5,
        };
        topic * self.partitions as usize + place.partition as usize
    }

    pub(crate) fn log(&self, place: TopicPartition) -> &Log {
        &self.logs[self.slot(place)]
    }

    fn log_mut(&mut self, place: TopicPartition) -> &mut Log {
        let slot = self.slot(place);
        &mut self.logs[slot]
    }

    /// Appends outside of any transaction.
    pub(crate) fn append_plain(&mut self, place: TopicPartition, record: Record) -> i64 {
        self.readable += 1;
        self.log_mut(place).append(record, None)
    }

    pub(crate) fn read(
        &self,
        place: TopicPartition,
        from: i64,
        most: usize,
        isolation: Isolation,
    ) -> Vec<Record> {
        self.log(place)
            .read(from, most, isolation, |serial| self.ending(serial))
    }

    /// The records that a transaction writes to a topic, in order.
    pub(crate) fn written(
        &self,
        serial: TxnNumber,
        topic: Topic,
    ) -> impl Iterator<Item = (TopicPartition, i64, &Stored)> {
        let writes = self.transactions.of(serial).writes.iter().copied();
        let there = writes.filter(move |(place, _)| place.topic == topic);
        there.filter_map(|(place, offset)| Some((place, offset, self.log(place).at(offset)?)))
    }

    pub(crate) fn ending(&self, serial: TxnNumber) -> TxnEnd {
        self.transactions.of(serial).ending
    }

    /// Whether a stored record is non-transactional or committed.
    pub(crate) fn counts(&self, by: Option<TxnNumber>) -> bool {
        by.is_none_or(|serial| self.ending(serial) == TxnEnd::Committed)
    }

    pub(crate) fn committed(&self, place: TopicPartition) -> Option<&Committed> {
        self.committed.get(&place)
    }

    /// Commits a source offset for the group as another application would.
    pub(crate) fn commit_as_another_client(&mut self, partition: i32, offset: i64) {
        self.edit_offset(TopicPartition::lane(Lane::Source, partition), Some(offset));
    }

    /// Sets or deletes an offset of the group as a tool would.
    pub(crate) fn edit_offset(&mut self, place: TopicPartition, offset: Option<i64>) {
        match offset {
            Some(offset) => self.set_offset(place, offset, FROM_TOOL.to_owned()),
            None => drop(self.committed.remove(&place)),
        }
    }

    /// Commits an offset outside of any transaction.
    pub(crate) fn set_offset(&mut self, place: TopicPartition, offset: i64, metadata: String) {
        let committed = Committed {
            offset,
            metadata,
            order: 0,
        };
        self.committed.insert(place, committed);
    }

    /// Deletes the group's offsets for all lanes of a task.
    pub(crate) fn expire_offsets(&mut self, partition: i32) {
        self.committed
            .retain(|place, _| place.partition != partition);
    }

    pub(crate) fn pad(&mut self, place: TopicPartition, end: i64) {
        self.log_mut(place).pad(end);
    }

    pub(crate) fn compact(&mut self, place: TopicPartition, offset: i64) {
        self.log_mut(place).compact(offset);
    }

    pub(crate) fn delete_before(&mut self, place: TopicPartition, offset: i64) {
        self.log_mut(place).delete_before(offset);
    }

    /// Whether a stable offset fetch for this partition has to wait.
    pub(crate) fn has_pending_offsets(&self, place: TopicPartition) -> bool {
        self.pending.contains_key(&place)
    }

    pub(crate) fn readable_version(&self) -> u64 {
        self.readable
    }
}
