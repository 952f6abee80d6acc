//! Counts the records that wait in tiers, while the console is open.
//!
//! An offset range also holds transaction markers, so one waiting record can have two offsets. Small
//! ranges are therefore read, each offset once.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use crate::lag::report::PipelineLag;
use redrive_core::record::headers::job::JOB;
use redrive_core::record::position::{Lane, Offset, OffsetRange, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_kafka::admin::offsets::Isolation;
use redrive_kafka::consumer::reader::LaneId;
use redrive_kafka::operator::range_reader::RangeReader;
use redrive_kafka::operator::scan::Scan;
use redrive_topology::model::{Kafka, Pipeline};

/// A pipeline with more waiting offsets is not counted. This bounds the reads of a refresh.
const MAX_OFFSETS: u64 = 2_000;

/// The time for the reads of one refresh. The next refresh continues them.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(1);

/// The waiting records of all pipelines.
#[derive(Debug, Default)]
pub(super) struct WaitingCounter {
    reader: Option<RangeReader>,
    partitions: BTreeMap<(TopicName, Partition), Counted>,
}

#[derive(Debug)]
struct Counted {
    read: Range<Offset>,
    /// The offset and the timestamp of each record in that range, except for open jobs.
    records: VecDeque<(Offset, Timestamp)>,
}

impl WaitingCounter {
    /// Sets the counts in the report of a pipeline, if all its `waiting` ranges could be read.
    pub(super) fn count(
        &mut self,
        (kafka, pipeline): (&Kafka, &Pipeline),
        waiting: &BTreeMap<LaneId, Range<Offset>>,
        scan: &Scan,
        lag: &mut PipelineLag,
    ) {
        let offsets = waiting.values().map(|range| range.end.since(range.start));
        if lag.total.is_none() || offsets.fold(0, u64::saturating_add) > MAX_OFFSETS {
            return;
        }
        let mut due_times = Vec::new();
        let mut counts = BTreeMap::new();
        for lane in pipeline.policy.topic_lanes() {
            let Some(delay) = pipeline.policy.delay_of(lane) else {
                continue;
            };
            let Some(stamps) = self.read((kafka, pipeline), lane, waiting, scan) else {
                return;
            };
            counts.insert(pipeline.label_of(lane), stamps.len());
            due_times.extend(stamps.into_iter().map(|stamp| stamp.plus(delay)));
        }
        for lane in &mut lag.lanes {
            let records = counts.get(lane.lane.as_str()).copied().unwrap_or(0);
            let records = u64::try_from(records).unwrap_or(u64::MAX);
            lane.waiting_records = Some(records.saturating_sub(lane.numbers.withdrawn));
        }
        for upcoming in lag.timeline.iter_mut().flatten() {
            let until = Timestamp::from_millis(lag.at);
            let until = until.plus(Duration::from_secs(upcoming.within_seconds));
            let records = due_times.extract_if(.., |due| *due < until).count();
            upcoming.records = u64::try_from(records).unwrap_or(u64::MAX);
        }
    }

    /// The timestamps of the waiting records of a tier.
    fn read(
        &mut self,
        (kafka, pipeline): (&Kafka, &Pipeline),
        lane: Lane,
        waiting: &BTreeMap<LaneId, Range<Offset>>,
        scan: &Scan,
    ) -> Option<Vec<Timestamp>> {
        let topic = pipeline.topic_of(lane);
        let mut own = BTreeMap::new();
        let mut unread = Vec::new();
        for (LaneId { partition, .. }, range) in waiting.iter().filter(|(id, _)| id.lane == lane) {
            let known = self.partitions.remove(&(topic.clone(), *partition));
            let mut counted = known
                .filter(|it| it.read.contains(&range.start) && it.read.end <= range.end)
                .unwrap_or(Counted {
                    read: range.start..range.start,
                    records: VecDeque::new(),
                });
            counted.read.start = range.start;
            counted.records.retain(|(offset, _)| *offset >= range.start);
            unread.extend((counted.read.end < range.end).then(|| OffsetRange {
                topic: topic.clone(),
                partition: *partition,
                from: counted.read.end,
                to: range.end,
            }));
            own.insert(*partition, counted);
        }
        if self.reader.is_none() && !unread.is_empty() {
            self.reader = RangeReader::open(kafka, pipeline, Isolation::Committed).ok();
        }
        let is_read = unread.is_empty()
            || self.reader.as_ref().is_some_and(|reader| {
                reader.set_scan(scan.clone());
                let read = reader.read(&unread, |partition, record| {
                    if let Some(counted) = own.get_mut(&partition) {
                        counted.read.end = record.offset.next();
                        if !record.headers.iter().any(|it| it.name == JOB) {
                            counted.records.push_back((record.offset, record.timestamp));
                        }
                    }
                    ControlFlow::Continue(())
                });
                read.is_ok()
            });
        for range in unread.iter().filter(|_| is_read) {
            own.entry(range.partition)
                .and_modify(|it| it.read.end = range.to);
        }
        let records = own.values().flat_map(|counted| &counted.records);
        let stamps = records.map(|(_, stamp)| *stamp).collect();
        self.partitions.retain(|(other, _), _| other != topic);
        self.partitions
            .extend(own.into_iter().map(|(at, it)| ((topic.clone(), at), it)));
        is_read.then_some(stamps)
    }
}
