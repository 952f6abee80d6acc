//! The transaction coordinator: producer epochs, open transactions, markers, offsets inside transactions.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::Record;

use super::group::{Membership, Refused};
use super::{Cluster, Committed, TopicPartition};

/// A cluster-wide transaction number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TxnNumber(usize);

/// A transactional id: a worker and one of its producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransactionalId {
    pub(crate) slot: usize,
    pub(crate) turn: usize,
}

/// The epoch of a transactional id. Older epochs are fenced.
pub(crate) type ProducerEpoch = u32;

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TxnEnd {
    Open,
    Committed,
    Aborted,
}

/// Why the broker rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The transactional id has a newer epoch.
    Fenced,
    /// The id's previous transaction is still writing its markers. The client retries.
    Concurrent,
    /// The group does not know this member or this generation.
    Group(Refused),
}

#[derive(Clone, Debug)]
pub(crate) struct Txn {
    pub(crate) id: Option<TransactionalId>,
    pub(crate) ending: TxnEnd,
    pub(crate) writes: Vec<(TopicPartition, i64)>,
    pub(crate) offsets: Vec<(TopicPartition, i64, String)>,
    order: u64,
    unmarked: BTreeSet<TopicPartition>,
    offsets_pending: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct ProducerState {
    epoch: ProducerEpoch,
    /// The open transaction, or the ended one that still writes markers.
    current: Option<TxnNumber>,
}

/// All transactions and ids.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    all: Vec<Txn>,
    ids: BTreeMap<TransactionalId, ProducerState>,
    sent: u64,
}

impl Transactions {
    pub(crate) fn of(&self, serial: TxnNumber) -> &Txn {
        &self.all[serial.0]
    }

    fn new_txn(&mut self, id: Option<TransactionalId>) -> TxnNumber {
        self.all.push(Txn {
            id,
            ending: TxnEnd::Open,
            writes: Vec::new(),
            offsets: Vec::new(),
            order: 0,
            unmarked: BTreeSet::new(),
            offsets_pending: false,
        });
        TxnNumber(self.all.len() - 1)
    }

    /// The open transaction of an id.
    pub(crate) fn open(&self, id: TransactionalId) -> Option<TxnNumber> {
        let serial = self.ids.get(&id)?.current?;
        (self.of(serial).ending == TxnEnd::Open).then_some(serial)
    }

    /// How many transactions the producers of one worker have open.
    pub(crate) fn open_of(&self, slot: usize) -> usize {
        self.ids
            .keys()
            .filter(|id| id.slot == slot && self.open(**id).is_some())
            .count()
    }

    pub(crate) fn any_open(&self) -> bool {
        self.ids.values().any(|id| id.current.is_some())
    }

    /// Whether the id's last transaction has written all its markers.
    pub(crate) fn is_settled(&self, id: TransactionalId) -> bool {
        self.ids.get(&id).is_none_or(|id| id.current.is_none())
    }

    /// Whether an epoch is still the newest of its id.
    pub(crate) fn is_current(&self, id: TransactionalId, epoch: ProducerEpoch) -> bool {
        self.ids.get(&id).is_some_and(|known| known.epoch == epoch)
    }
}

impl Cluster {
    /// First half of `init_transactions`: fences every older producer of the id and aborts what it left open. The
    /// second half waits until [`Transactions::is_settled`]. Returns the new epoch and the aborted transaction.
    pub(crate) fn fence(&mut self, id: TransactionalId) -> (ProducerEpoch, Option<TxnNumber>) {
        let open = self.transactions.open(id);
        if let Some(serial) = open {
            self.decide(serial, TxnEnd::Aborted);
        }
        let known = self.transactions.ids.entry(id).or_default();
        known.epoch += 1;
        (known.epoch, open)
    }

    /// The open transaction of this producer, begun here if there is none.
    fn join_transaction(
        &mut self,
        id: TransactionalId,
        epoch: ProducerEpoch,
    ) -> Result<TxnNumber, Refusal> {
        let known = self.transactions.ids.get(&id).copied().unwrap_or_default();
        if known.epoch != epoch {
            return Err(Refusal::Fenced);
        }
        match known.current {
            Some(serial) if self.ending(serial) == TxnEnd::Open => Ok(serial),
            Some(_) => Err(Refusal::Concurrent),
            None => {
                let serial = self.transactions.new_txn(Some(id));
                self.transactions.ids.entry(id).or_default().current = Some(serial);
                Ok(serial)
            }
        }
    }

    /// Appends a record in the producer's transaction; the first append or offset begins it at the broker.
    pub(crate) fn append(
        &mut self,
        (id, epoch): (TransactionalId, ProducerEpoch),
        place: TopicPartition,
        record: Record,
    ) -> Result<TxnNumber, Refusal> {
        let serial = self.join_transaction(id, epoch)?;
        self.append_to(serial, place, record);
        Ok(serial)
    }

    fn append_to(&mut self, serial: TxnNumber, place: TopicPartition, record: Record) {
        let offset = self.log_mut(place).append(record, Some(serial));
        let txn = &mut self.transactions.all[serial.0];
        txn.writes.push((place, offset));
        txn.unmarked.insert(place);
        self.readable += 1;
    }

    /// Adds offsets to the producer's transaction. Like the broker, this checks the member and the
    /// generation but not partition ownership, and accepts offsets without group metadata
    /// unchecked.
    pub(crate) fn send_offsets(
        &mut self,
        (id, epoch): (TransactionalId, ProducerEpoch),
        membership: Option<Membership>,
        offsets: Vec<(TopicPartition, i64, String)>,
    ) -> Result<TxnNumber, Refusal> {
        let serial = self.join_transaction(id, epoch)?;
        if let Some(membership) = membership {
            self.group.check(membership).map_err(Refusal::Group)?;
        }
        self.transactions.sent += 1;
        let order = self.transactions.sent;
        for (place, _, _) in &offsets {
            *self.pending.entry(*place).or_insert(0) += 1;
        }
        let txn = &mut self.transactions.all[serial.0];
        txn.offsets = offsets;
        txn.order = order;
        txn.offsets_pending = true;
        Ok(serial)
    }

    /// Ends the producer's transaction. Returns `None` if the broker knows of none.
    pub(crate) fn end(
        &mut self,
        (id, epoch): (TransactionalId, ProducerEpoch),
        ending: TxnEnd,
    ) -> Result<Option<TxnNumber>, Refusal> {
        if !self.transactions.is_current(id, epoch) {
            return Err(Refusal::Fenced);
        }
        let open = self.transactions.open(id);
        if let Some(serial) = open {
            self.decide(serial, ending);
        }
        Ok(open)
    }

    /// Aborts a transaction that has timed out, and fences its producer.
    pub(crate) fn time_out(&mut self, serial: TxnNumber) -> bool {
        let txn = self.transactions.of(serial);
        let Some(id) = txn.id.filter(|_| txn.ending == TxnEnd::Open) else {
            return false;
        };
        self.decide(serial, TxnEnd::Aborted);
        self.transactions.ids.entry(id).or_default().epoch += 1;
        true
    }

    fn decide(&mut self, serial: TxnNumber, ending: TxnEnd) {
        self.transactions.all[serial.0].ending = ending;
        self.settle(serial);
    }

    /// The partitions that still need a transaction's marker, and whether its offsets are pending.
    pub(crate) fn unmarked(&self, serial: TxnNumber) -> (Vec<TopicPartition>, bool) {
        let txn = self.transactions.of(serial);
        (txn.unmarked.iter().copied().collect(), txn.offsets_pending)
    }

    /// Writes the marker of an ended transaction into one log.
    pub(crate) fn write_marker(&mut self, serial: TxnNumber, place: TopicPartition) {
        if self.transactions.all[serial.0].unmarked.remove(&place) {
            self.log_mut(place).mark(serial);
            self.readable += 1;
        }
        self.settle(serial);
    }

    /// Applies or drops the offsets of an ended transaction.
    pub(crate) fn settle_offsets(&mut self, serial: TxnNumber) {
        let txn = &mut self.transactions.all[serial.0];
        if std::mem::take(&mut txn.offsets_pending) {
            let ending = txn.ending;
            let order = txn.order;
            let offsets = txn.offsets.clone();
            for (place, offset, metadata) in offsets {
                if let Some(count) = self.pending.get_mut(&place) {
                    *count -= 1;
                    if *count == 0 {
                        self.pending.remove(&place);
                    }
                }
                let is_newer = self
                    .committed
                    .get(&place)
                    .is_none_or(|known| known.order < order);
                if ending == TxnEnd::Committed && is_newer {
                    self.committed.insert(
                        place,
                        Committed {
                            offset,
                            metadata,
                            order,
                        },
                    );
                }
            }
        }
        self.settle(serial);
    }

    fn settle(&mut self, serial: TxnNumber) {
        let txn = self.transactions.of(serial);
        let done = txn.unmarked.is_empty() && !txn.offsets_pending;
        if let Some(id) = txn.id.filter(|_| done) {
            let known = self.transactions.ids.entry(id).or_default();
            if known.current == Some(serial) {
                known.current = None;
            }
        }
    }

    /// Makes the records of an aborted transaction visible, which no real broker does.
    pub(crate) fn reveal(&mut self, serial: TxnNumber) {
        for (place, offset) in self.transactions.of(serial).writes.clone() {
            if let Some(record) = self
                .log(place)
                .at(offset)
                .map(|stored| stored.record.clone())
            {
                self.append_plain(place, record);
            }
        }
    }

    /// Begins a transaction of an external producer on the source topic.
    pub(crate) fn begin_foreign(&mut self, writes: Vec<(TopicPartition, Record)>) -> TxnNumber {
        let serial = self.transactions.new_txn(None);
        for (place, record) in writes {
            self.append_to(serial, place, record);
        }
        serial
    }

    /// Commits the transaction of a command that runs while the group is empty.
    pub(crate) fn commit_as_operator(
        &mut self,
        writes: Vec<(TopicPartition, Record)>,
        offsets: Vec<(TopicPartition, i64, String)>,
    ) -> TxnNumber {
        let serial = self.begin_foreign(writes);
        let txn = &mut self.transactions.all[serial.0];
        txn.offsets = offsets;
        txn.offsets_pending = true;
        self.end_foreign(serial, TxnEnd::Committed);
        self.settle_offsets(serial);
        serial
    }

    /// Commits a transaction whose offsets replace those that the group has.
    pub(crate) fn commit_at_once(
        &mut self,
        writes: Vec<(TopicPartition, Record)>,
        offsets: Vec<(TopicPartition, i64, String)>,
    ) {
        for (place, ..) in &offsets {
            self.committed.remove(place);
        }
        self.commit_as_operator(writes, offsets);
    }

    /// Writes commit markers for a part of an open transaction. The rest stays open.
    pub(crate) fn commit_part(
        &mut self,
        serial: TxnNumber,
        places: &BTreeSet<TopicPartition>,
        has_offsets: bool,
    ) {
        let part = self.transactions.new_txn(None);
        let whole = self.transactions.of(serial).clone();
        let rest = &mut self.transactions.all[serial.0];
        rest.unmarked.retain(|place| !places.contains(place));
        rest.offsets_pending &= !has_offsets;
        self.transactions.all[part.0] = Txn {
            id: None,
            unmarked: places.clone(),
            offsets_pending: has_offsets,
            ..whole
        };
        for place in places {
            self.log_mut(*place).reassign(serial, part);
        }
        self.end_foreign(part, TxnEnd::Committed);
        self.settle_offsets(part);
    }

    pub(crate) fn end_foreign(&mut self, serial: TxnNumber, ending: TxnEnd) {
        self.decide(serial, ending);
        for place in self.unmarked(serial).0 {
            self.write_marker(serial, place);
        }
    }
}
