//! Retention that deletes source records, whether or not they are committed.

use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_engine::Input;

use super::cluster::TopicPartition;
use super::world::World;

impl World {
    /// Moves the log start offset of every source partition, often past the committed offset.
    pub(crate) fn apply_retention(&mut self) {
        self.deleted_at = Some(self.now);
        for partition in 0..self.plan.partitions {
            let place = TopicPartition::lane(Lane::Source, partition);
            let committed = self.cluster.committed(place).map_or(0, |at| at.offset);
            let start = committed + self.random.below(16) as i64;
            self.cluster.delete_before(place, start);
            let start = self.cluster.log(place).start();
            self.log_line(format_args!("{place:?} starts at {start}"));
        }
    }

    /// Responds to a fetch below the log start offset. Returns false if the fetch is within the log.
    pub(crate) fn skips_deleted(
        &mut self,
        slot: usize,
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
    ) -> bool {
        let place = TopicPartition::lane(lane, partition.0);
        let start = self.cluster.log(place).start();
        let reader = self.slots[slot].readers.get_mut(&(partition.0, lane));
        let Some(reader) = reader.filter(|at| at.epoch == epoch && at.position < start) else {
            return false;
        };
        let offsets = Offset(reader.position)..Offset(start);
        reader.position = start;
        reader.answering = false;
        let event = Input::Deleted {
            partition,
            epoch,
            lane,
            offsets,
        };
        self.feed(slot, event);
        self.pump(slot);
        true
    }
}
