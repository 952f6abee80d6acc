//! The topics and the group's offsets.

use std::collections::BTreeMap;

use redrive_core::config::policy::Policy;
use redrive_core::record::Record;
use redrive_core::record::position::{CommitMark, Lane, Offset, Partition};
use redrive_core::state::Keys;
use redrive_core::state::deferred::{
    DeferredLoad, DeferredSummary, LoadFrom, SourceId, StoredDeferrals,
};
use redrive_core::state::expiry::{ExpiryScan, ExpiryScanResult};
use redrive_core::state::finished::{FinishedEntries, RestoredFinished};
use redrive_core::state::guard::KeyHasher;
use redrive_core::time::Timestamp;
use redrive_core::worker::event::{LaneStart, Restored, Target, Transaction};

#[derive(Default)]
pub(super) struct Kafka {
    /// The state topic stands in for the held lane, which has no topic.
    logs: BTreeMap<(Partition, Lane), Vec<Record>>,
    offsets: BTreeMap<(Partition, Lane), (Offset, String)>,
    source_starts: BTreeMap<Partition, Offset>,
    /// Whether the source has lost its tombstones.
    pub(super) is_compacted: bool,
    /// The keys written to the topic of cases.
    pub(super) cases: Vec<String>,
}

impl Kafka {
    pub(super) fn log(&self, partition: Partition, lane: Lane) -> &[Record] {
        self.logs.get(&(partition, lane)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn end(&self, partition: Partition, lane: Lane) -> Offset {
        Offset(self.log(partition, lane).len() as i64)
    }

    pub(super) fn append(&mut self, partition: Partition, lane: Lane, record: Record) -> Offset {
        let offset = self.end(partition, lane);
        self.logs
            .entry((partition, lane))
            .or_default()
            .push(Record { offset, ..record });
        offset
    }

    pub(super) fn committed(&self, partition: Partition, lane: Lane) -> (Offset, &str) {
        let found = self.offsets.get(&(partition, lane));
        found.map_or((Offset(0), ""), |(offset, metadata)| (*offset, metadata))
    }

    pub(super) fn mark(&self, partition: Partition) -> Option<CommitMark> {
        self.committed(partition, Lane::Source).1.parse().ok()
    }

    pub(super) fn deferred(&self, partition: Partition) -> Option<DeferredSummary> {
        DeferredSummary::read(self.committed(partition, Lane::Source).1)
    }

    pub(super) fn clear_metadata(&mut self, partition: Partition) {
        let (_, metadata) = self.offsets.get_mut(&(partition, Lane::Source)).unwrap();
        metadata.clear();
    }

    pub(super) fn apply_retention(&mut self, partition: Partition) {
        self.source_starts
            .insert(partition, self.committed(partition, Lane::Source).0);
    }

    /// Returns the offsets of the writes to the state topic.
    pub(super) fn commit(
        &mut self,
        transaction: &Transaction,
        now: Timestamp,
    ) -> Vec<(usize, Offset)> {
        let mut stored = Vec::new();
        for (index, write) in transaction.writes.iter().enumerate() {
            let lane = match write.target {
                Target::Tier(tier) => Lane::Tier(tier),
                Target::State => Lane::Held,
                Target::Replay => Lane::Replay,
                Target::Cases => {
                    let key = write.key.as_deref().unwrap_or_default();
                    self.cases.push(String::from_utf8_lossy(key).into());
                    continue;
                }
                _ => continue,
            };
            let record = Record {
                offset: Offset(0),
                timestamp: write.timestamp.unwrap_or(now),
                key: write.key.clone(),
                value: write.value.clone(),
                headers: write.headers.to_vec(),
                unnamed_headers: 0,
                decoded: None,
            };
            let offset = self.append(write.partition, lane, record);
            stored.extend(
                (!write.headers.is_empty() && lane == Lane::Held).then_some((index, offset)),
            );
        }
        for task in &transaction.tasks {
            for (lane, offset) in &task.offsets {
                self.offsets
                    .insert((task.partition, *lane), (*offset, task.metadata(*lane)));
            }
        }
        stored
    }

    pub(super) fn restore(&self, partition: Partition, policy: &Policy) -> Restored {
        let mut keys = Box::new(Keys::for_order(KeyHasher::new(7), &policy.order));
        let (mut entries, mut deferrals) = (FinishedEntries::default(), StoredDeferrals::default());
        let is_read = !self.committed(partition, Lane::Source).1.starts_with("1 ");
        for record in self.log(partition, Lane::Held) {
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            keys.take(record.offset, key, value, || record.headers.clone())
                .unwrap();
            entries.take(key, value);
            if is_read {
                deferrals.take(record.offset, key, value);
            }
        }
        assert!(deferrals.is_readable() && keys.unreadable().is_none() && keys.misfits() == 0);
        let deferrals = deferrals.restore(
            SourceId::new(&policy.source, None),
            self.deferred(partition),
        );
        let finished = |lane| {
            let (offset, metadata) = self.committed(partition, lane);
            (
                lane,
                entries
                    .at_commit(&policy.name_of(lane), offset, metadata)
                    .unwrap(),
            )
        };
        let start = |lane| LaneStart::Committed(self.committed(partition, lane).0);
        Restored {
            mark: self.mark(partition),
            lanes: policy.topic_lanes().map(start).collect(),
            ends: policy
                .topic_lanes()
                .map(|lane| self.end(partition, lane))
                .collect(),
            keys: policy.order.keeps_state().then_some(keys),
            finished: RestoredFinished {
                lanes: policy.topic_lanes().map(finished).collect(),
                entries: entries.lanes(),
                deferrals: Box::new(deferrals),
            },
            ..Restored::default()
        }
    }

    pub(super) fn scan(&self, scan: &ExpiryScan) -> ExpiryScanResult {
        let first = |(lane, from): &(Lane, Offset)| {
            Some(
                self.log(scan.partition, *lane)
                    .get(from.0 as usize)?
                    .timestamp,
            )
        };
        let backlog: Vec<_> = scan.lanes.iter().filter_map(first).collect();
        let mut filter = scan.filter(&backlog, usize::MAX);
        for entry in self.log(scan.partition, Lane::Held) {
            filter.take(entry.offset, entry.key.as_deref(), entry.value.as_deref());
        }
        filter.end()
    }

    /// Reads at most `most` records of a load.
    pub(super) fn load(&self, load: &mut DeferredLoad, most: usize) {
        let (lane, start) = match load.from {
            LoadFrom::Source => (
                Lane::Source,
                self.source_starts.get(&load.partition).copied(),
            ),
            LoadFrom::State => (Lane::Held, None),
        };
        let log = self.log(load.partition, lane);
        if load.offsets.is_empty() {
            load.log_start = start;
        }
        let most = most.min(1 + load.max_bytes / DeferredLoad::weight(&log[0]));
        let rest = load.offsets.split_off(most.min(load.offsets.len()));
        for offset in std::mem::replace(&mut load.offsets, rest) {
            let record = &log[offset.0 as usize];
            if Some(offset) < start {
                load.log_start = start;
            } else if lane == Lane::Source && self.is_compacted && record.value.is_none() {
                load.compacted.push(offset);
            } else {
                load.add(record.clone());
            }
        }
    }
}
