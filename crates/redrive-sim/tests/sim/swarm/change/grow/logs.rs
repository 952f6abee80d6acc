//! The simulated topics as the planner of a growth reads them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::repartition::{Growth, Logs, Progress, SourcePartition, SourceRecord};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Restored;

use crate::cluster::{Topic, TopicPartition};
use crate::lineage::RecordOrigin;
use crate::world::World;

/// A copy of the topics at one instant.
#[derive(Default)]
pub(super) struct ClusterLogs {
    partitions: Vec<SourcePartition>,
    pub(super) records: Vec<Vec<(Record, Progress)>>,
    retries: Vec<(Partition, Bytes)>,
}

impl ClusterLogs {
    pub(super) fn of(world: &World) -> Self {
        let mut logs = Self::default();
        let lanes = Vec::from_iter(world.cluster.lanes());
        for task in 0..world.plan.partitions {
            let mut found = Restored {
                mark: world.mark(task),
                ..Restored::default()
            };
            world.restore_positions(task, &lanes, true, &mut found);
            for (lane, start) in lanes.iter().zip(&found.lanes) {
                let is_committed = |record: &Record| {
                    record.offset < start.offset()
                        || found.finished.lanes[lane].contains(record.offset)
                };
                match lane {
                    Lane::Source => logs.add_source(world, task, &found, is_committed),
                    Lane::Tier(tier) => {
                        let records = world.committed_records(Topic::Tier(*tier), task);
                        let waiting = records.into_iter().filter(|record| !is_committed(record));
                        let keys = waiting.filter_map(|record| record.key);
                        logs.retries.extend(keys.map(|key| (Partition(task), key)));
                    }
                    // No record is expedited or cancelled in such a run.
                    Lane::Replay | Lane::Control | Lane::Held => {}
                }
            }
        }
        logs
    }

    pub(super) fn finished(&self) -> BTreeSet<RecordOrigin> {
        let mut roots = BTreeSet::new();
        for (task, records) in (0..).zip(&self.records) {
            let finished = records
                .iter()
                .filter(|(_, progress)| *progress == Progress::Finished);
            roots.extend(finished.map(|(record, _)| RecordOrigin::source(task, record.offset.0)));
        }
        roots
    }

    fn add_source(
        &mut self,
        world: &World,
        task: i32,
        found: &Restored,
        is_committed: impl Fn(&Record) -> bool,
    ) {
        let deferred = &found.finished.deferrals.records;
        let with_progress = |record: Record| {
            let progress = if deferred.get(record.offset).is_some() {
                Progress::Deferred
            } else if is_committed(&record) {
                Progress::Finished
            } else {
                Progress::Unread
            };
            (record, progress)
        };
        let records = world.committed_records(Topic::Source, task);
        self.records
            .push(records.into_iter().map(with_progress).collect());
        let log = world.cluster.log(TopicPartition::lane(Lane::Source, task));
        let next = found.lanes[Lane::Source.index()].offset();
        let offsets = deferred.iter().map(|record| record.offset);
        self.partitions.push(SourcePartition {
            start: Offset(log.start()),
            first: offsets.fold(next, Offset::min),
            next,
            limit: Offset(log.end()),
            end: Offset(log.end()),
            is_unplaced: found
                .mark
                .is_some_and(|mark| mark.growth == Growth::Unplaced),
        });
    }
}

impl Logs for ClusterLogs {
    type Error = Infallible;

    fn source(&self) -> &[SourcePartition] {
        &self.partitions
    }

    fn read_source(
        &self,
        ranges: &[Range<Offset>],
        each: &mut dyn FnMut(SourceRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), Infallible> {
        for (on, (records, range)) in (0..).zip(self.records.iter().zip(ranges)) {
            for (record, progress) in records {
                let read = SourceRecord {
                    on: Partition(on),
                    offset: record.offset,
                    key: record.key.as_deref(),
                    at: record.timestamp,
                    progress: *progress,
                };
                if range.contains(&record.offset) && each(read).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn offsets_since(&self, time: Timestamp) -> Result<Vec<Offset>, Infallible> {
        let partitions = self.records.iter().zip(&self.partitions);
        let offsets = partitions.map(|(records, partition)| {
            let first = records.iter().find(|(record, _)| record.timestamp >= time);
            first.map_or(partition.end, |(record, _)| record.offset)
        });
        Ok(offsets.collect())
    }

    fn read_retries(&self, each: &mut dyn FnMut(Partition, &[u8])) -> Result<(), Infallible> {
        self.retries.iter().for_each(|(on, key)| each(*on, key));
        Ok(())
    }
}
