//! Reads the source and the other lanes for the planner.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use redrive_core::ingest;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, OffsetRange, Partition, TopicName};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::repartition::{
    Growth, Logs, Progress, SourcePartition, SourceRecord, StateSnapshot,
};
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::group_info::retry_request;
use redrive_kafka::reader::progress::LaneProgress;
use redrive_kafka::reader::range_reader::{RangeReader, Stop};
use redrive_topology::model::Pipeline;

/// The topics of a pipeline at one moment.
pub(super) struct KafkaLogs<'a> {
    reader: &'a RangeReader,
    pipeline: &'a Pipeline,
    state: &'a StateSnapshot,
    whole: Vec<OffsetRange>,
    source: Vec<SourcePartition>,
    progress: BTreeMap<Partition, LaneProgress>,
}

impl<'a> KafkaLogs<'a> {
    pub(super) fn open(
        reader: &'a RangeReader,
        pipeline: &'a Pipeline,
        state: &'a StateSnapshot,
    ) -> Result<Self, OpsError> {
        let topic = &pipeline.source;
        let limits = reader.bounds(topic)?;
        let all = Vec::from_iter(limits.iter().map(|range| range.partition));
        let progress = retry_request(|| reader.progress("source", topic, &all))?;
        let marks = retry_request(|| reader.committed(topic, all.iter().copied()))?;
        let mut whole = reader.bounds(topic)?;
        whole.truncate(limits.len());
        let partition = |(range, limit): (&OffsetRange, &OffsetRange)| {
            let task = range.partition;
            let noted = state.positions.get(&(topic.clone(), task));
            let noted = noted.map_or(range.from, |position| position.offset);
            let progress = progress.get(&task);
            let within_log = |offset: Offset| offset.clamp(range.from, range.to);
            let mark = marks.get(&task).and_then(|(_, mark)| *mark);
            SourcePartition {
                start: range.from,
                first: within_log(progress.map_or(noted, LaneProgress::first_uncommitted)),
                next: within_log(progress.map_or(noted, |progress| progress.next)),
                limit: limit.to,
                end: range.to,
                is_unplaced: mark.is_some_and(|mark| mark.growth == Growth::Unplaced),
            }
        };
        Ok(Self {
            reader,
            pipeline,
            state,
            source: whole.iter().zip(&limits).map(partition).collect(),
            whole,
            progress,
        })
    }

    fn progress_of(&self, on: Partition, offset: Offset) -> Progress {
        let partition = usize::try_from(on.0)
            .ok()
            .and_then(|on| self.source.get(on));
        match self.progress.get(&on) {
            Some(progress) if progress.is_deferred(offset) => Progress::Deferred,
            Some(progress) if progress.is_committed(offset) => Progress::Finished,
            _ if partition.is_some_and(|partition| offset < partition.first) => Progress::Finished,
            _ => Progress::Unread,
        }
    }
}

impl Logs for KafkaLogs<'_> {
    type Error = OpsError;

    fn source(&self) -> &[SourcePartition] {
        &self.source
    }

    fn read_source(
        &self,
        ranges: &[Range<Offset>],
        each: &mut dyn FnMut(SourceRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), OpsError> {
        let ranges = self
            .whole
            .iter()
            .zip(ranges)
            .map(|(whole, range)| OffsetRange {
                from: range.start.max(whole.from),
                to: range.end.min(whole.to),
                ..whole.clone()
            });
        self.reader
            .read_until(&Vec::from_iter(ranges), |on, record| {
                let flow = each(SourceRecord {
                    on,
                    offset: record.offset,
                    key: record.key.as_deref(),
                    at: record.timestamp,
                    progress: self.progress_of(on, record.offset),
                });
                flow.map_break(|()| Stop::Partition)
            })
    }

    fn offsets_since(&self, time: Timestamp) -> Result<Vec<Offset>, OpsError> {
        let later = self.reader.since(self.whole.clone(), |_| time)?;
        Ok(later.iter().map(|range| range.from).collect())
    }

    fn read_retries(&self, each: &mut dyn FnMut(Partition, &[u8])) -> Result<(), OpsError> {
        let policy = &self.pipeline.policy;
        let lanes = policy
            .topic_lanes()
            .filter(|lane| matches!(lane, Lane::Tier(_) | Lane::Replay));
        let lanes = lanes.map(|lane| (policy.name_of(lane), policy.topic_of(lane).clone()));
        let removed = self.reader.removed_tiers()?.into_iter();
        let mut lanes = BTreeMap::from_iter(lanes);
        lanes.extend(removed.map(|tier| (tier.label, tier.topic.name)));
        for (lane, topic) in &lanes {
            let has_begun = |record: &Record| {
                topic != policy.topic_of(Lane::Replay)
                    || ingest::read_replay_record(record, policy).is_ok_and(|copy| {
                        matches!(copy.errand, ReplayKind::Expedite | ReplayKind::Cancel(_))
                    })
            };
            each_waiting(self.reader, lane, topic, |task, record| {
                if let Some(key) = &record.key
                    && has_begun(&record)
                    && !self.state.is_withdrawn(task, lane, record.offset)
                {
                    each(task, key);
                }
            })?;
        }
        Ok(())
    }
}

/// Empty if the topic does not exist.
pub(super) fn partitions_of(
    logs: &RangeReader,
    topic: &TopicName,
) -> Result<Vec<Partition>, OpsError> {
    let count = logs.partitions(topic)?.unwrap_or(0);
    Ok((0..).take(count).map(Partition).collect())
}

/// Passes the uncommitted records of a lane to `each`.
pub(super) fn each_waiting(
    logs: &RangeReader,
    lane: &str,
    topic: &TopicName,
    mut each: impl FnMut(Partition, Record),
) -> Result<(), OpsError> {
    let partitions = partitions_of(logs, topic)?;
    // Whatever leaves this lane before the read is in another one by then.
    let progress = retry_request(|| logs.progress(lane, topic, &partitions))?;
    let whole = logs.settled(topic, &partitions)?;
    let unread = Vec::from_iter(whole.into_iter().map(|range| {
        OffsetRange {
            from: progress
                .get(&range.partition)
                .map_or(range.from, |progress| {
                    progress.first_uncommitted().clamp(range.from, range.to)
                }),
            ..range
        }
    }));
    logs.read_all(&unread, |on, record| {
        let progress = progress.get(&on);
        if progress.is_none_or(|progress| !progress.is_committed(record.offset)) {
            each(on, record);
        }
    })
}
