//! What stands between the consumers and the core, and between the core and the handler: the codec, and what waits for its
//! schemas.
//!
//! A record whose schema is not there is withheld from the core with all behind it in its lane, and that lane is read no
//! further. To the core the lane is quiet: no attempt is counted, no offset moves, no gap ends, and no fate is given.

use std::collections::BTreeMap;

use redrive_codec::{Awaited, Codec, Epilogue};
use redrive_core::event::Delivery;
use redrive_core::outcome::Failure;
use redrive_core::position::Partition;
use redrive_core::record::Record;
use redrive_kafka::consumer::reader::LaneId;

/// The codec of a worker, and what waits for it.
#[derive(Debug)]
pub(crate) struct Decoder {
    codec: Codec,
    withheld: BTreeMap<LaneId, (Vec<Record>, Awaited)>,
    /// Of calls. They rarely wait: held records come from the state of a task, not by a lane.
    calls: BTreeMap<Partition, Awaited>,
}

impl Decoder {
    pub(crate) fn new(mut codec: Codec) -> Self {
        // The registry may have answered before anybody watched.
        codec.refresh();
        Self {
            codec,
            withheld: BTreeMap::new(),
            calls: BTreeMap::new(),
        }
    }

    /// Those of the records just read that the core may have: the first ones.
    pub(crate) fn admit(&mut self, id: LaneId, records: Vec<Record>) -> Vec<Record> {
        self.let_through(id, (records, Awaited::default()), usize::MAX)
    }

    /// The same of what a lane has withheld, if anything; no more than `most`.
    pub(crate) fn release(&mut self, id: LaneId, most: usize) -> Option<Vec<Record>> {
        self.withheld
            .remove(&id)
            .map(|withheld| self.let_through(id, withheld, most))
    }

    /// Whether a lane has come less far than its consumer.
    pub(crate) fn withholds(&self, id: LaneId) -> bool {
        self.withheld.contains_key(&id)
    }

    /// The registry has answered: the lanes that may go on.
    pub(crate) fn answered(&mut self) -> impl Iterator<Item = LaneId> {
        self.codec.refresh();
        self.withheld.keys().copied()
    }

    /// Makes a delivery what its handler is to get; see [`Codec::prepare`].
    pub(crate) fn prepare(
        &mut self,
        delivery: &mut Delivery,
    ) -> Result<Option<Box<Epilogue>>, Failure> {
        let mut awaited = Awaited::default();
        let prepared = self.codec.prepare(delivery, &mut awaited);
        if !awaited.is_empty() {
            self.calls
                .entry(delivery.id.partition)
                .or_default()
                .join(awaited);
        }
        prepared
    }

    /// The tasks that the registry holds up, each with its words.
    pub(crate) fn hindered(&mut self) -> BTreeMap<Partition, String> {
        self.calls.retain(|_, awaited| awaited.keep_open());
        let lanes = self
            .withheld
            .iter()
            .map(|(id, (_, awaited))| (id.partition, awaited));
        let all = lanes.chain(
            self.calls
                .iter()
                .map(|(partition, awaited)| (*partition, awaited)),
        );
        all.filter_map(|(partition, awaited)| Some((partition, awaited.hindrance()?)))
            .collect()
    }

    /// A task has gone.
    pub(crate) fn give_up(&mut self, partition: Partition) {
        self.withheld.retain(|id, _| id.partition != partition);
        self.calls.remove(&partition);
    }

    fn let_through(
        &mut self,
        id: LaneId,
        (mut records, mut awaited): (Vec<Record>, Awaited),
        most: usize,
    ) -> Vec<Record> {
        let wanted = most.min(records.len());
        let ready = self
            .codec
            .decode(id.lane, records.split_at_mut(wanted).0, &mut awaited);
        if ready == records.len() {
            return records;
        }
        let first = records.drain(..ready).collect();
        self.withheld.insert(id, (records, awaited));
        first
    }
}
