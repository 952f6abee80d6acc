//! The topics of one task and its group's offsets, and the background reads of them.

use std::collections::BTreeMap;
use std::ops::Range;

use redrive_core::config::policy::Policy;
use redrive_core::operator::case::{CaseIndex, OpenKeys, case_of};
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, TopicName};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::deferred::{DeferredLoad, LoadFrom};
use redrive_core::state::expiry::{self, ExpiryScan, ExpiryScanResult};
use redrive_core::state::is_held_key;
use redrive_core::time::Timestamp;
use redrive_core::worker::copier::StoredOffset;
use redrive_core::worker::event::{Target, Transaction};

/// A committed record of an output topic.
#[derive(Clone, Debug)]
pub(crate) struct OutputRecord {
    pub(crate) topic: TopicName,
    pub(crate) record: Record,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Source,
    Control,
    Written(Target),
}

#[derive(Debug, Default)]
pub(super) struct Topics {
    logs: BTreeMap<Topic, Vec<Record>>,
    pub(super) committed: BTreeMap<Lane, StoredOffset>,
    /// The content of the cases topic.
    pub(super) cases: CaseIndex,
    /// The records of all output topics.
    pub(super) outputs: Vec<OutputRecord>,
}

impl From<Target> for Topic {
    fn from(target: Target) -> Self {
        Self::Written(target)
    }
}

impl From<Lane> for Topic {
    fn from(lane: Lane) -> Self {
        match lane {
            Lane::Source => Self::Source,
            Lane::Control => Self::Control,
            Lane::Held => Target::State.into(),
            Lane::Replay => Target::Replay.into(),
            Lane::Tier(tier) => Target::Tier(tier).into(),
        }
    }
}

impl Topics {
    pub(super) fn records(&self, topic: impl Into<Topic>) -> &[Record] {
        self.logs.get(&topic.into()).map_or(&[], Vec::as_slice)
    }

    pub(super) fn records_from(&self, topic: impl Into<Topic>, from: Offset) -> &[Record] {
        let records = self.records(topic);
        records
            .split_at(records.partition_point(|record| record.offset < from))
            .1
    }

    pub(super) fn records_in(&self, lane: Lane, offsets: &Range<Offset>) -> &[Record] {
        let records = self.records_from(lane, offsets.start);
        records
            .split_at(records.partition_point(|record| record.offset < offsets.end))
            .0
    }

    pub(super) fn record_at(&self, lane: Lane, offset: Offset) -> Option<Record> {
        self.records_in(lane, &(offset..offset.next()))
            .first()
            .cloned()
    }

    pub(super) fn end(&self, topic: impl Into<Topic>) -> Offset {
        let last = self.records(topic).last();
        last.map_or(Offset(0), |last| last.offset.next())
    }

    pub(super) fn mark(&self) -> Option<CommitMark> {
        self.committed.get(&Lane::Source)?.metadata.parse().ok()
    }

    /// The first record of a topic keeps its offset.
    pub(super) fn append(&mut self, topic: impl Into<Topic>, mut record: Record) {
        let log = self.logs.entry(topic.into()).or_default();
        if let Some(last) = log.last() {
            record.offset = last.offset.next();
        }
        log.push(record);
    }

    /// Returns the index and the offset of each write that stores a held or deferred record.
    pub(super) fn commit(
        &mut self,
        transaction: Transaction,
        policy: &Policy,
        now: Timestamp,
    ) -> Vec<(usize, Offset)> {
        let mut stored = Vec::new();
        for (index, write) in transaction.writes.into_iter().enumerate() {
            let record = Record {
                offset: self.end(write.target),
                timestamp: write.timestamp.unwrap_or(now),
                key: write.key,
                value: write.value,
                headers: write.headers.to_vec(),
                unnamed_headers: 0,
                decoded: None,
            };
            let key = record.key.as_deref().unwrap_or_default();
            let output = match write.target {
                Target::Output | Target::Named(_) => policy.outputs.topic_of(write.target),
                Target::StaleOutput => policy.order.stale_output(),
                Target::Cases => {
                    self.cases
                        .take_entry(write.partition, key, record.value.as_ref());
                    None
                }
                Target::State if is_held_key(key) && record.value.is_some() => {
                    stored.push((index, record.offset));
                    None
                }
                Target::State
                | Target::Tier(_)
                | Target::Replay
                | Target::DeadLetter
                | Target::Audit => None,
            };
            self.outputs.extend(output.map(|topic| OutputRecord {
                topic: topic.clone(),
                record: record.clone(),
            }));
            self.append(write.target, record);
        }
        for task in transaction.tasks {
            for &(lane, next) in &task.offsets {
                let metadata = task.metadata(lane);
                self.committed.insert(lane, StoredOffset { next, metadata });
                if matches!(lane, Lane::Tier(_)) {
                    self.trim(lane, next);
                }
            }
        }
        stored
    }

    /// Deletes the records before `end`, once they are half of the topic. The last one stays, since
    /// it gives the next offset.
    fn trim(&mut self, lane: Lane, end: Offset) {
        let log = self.logs.entry(lane.into()).or_default();
        let finished = log.partition_point(|record| record.offset < end);
        if finished > log.len() / 2 {
            log.drain(..finished.min(log.len() - 1));
        }
    }

    pub(super) fn load_deferred(&self, load: &mut DeferredLoad) {
        let lane = match load.from {
            LoadFrom::Source => Lane::Source,
            LoadFrom::State => Lane::Held,
        };
        if load.offsets.is_empty() {
            load.log_start = Some(Offset(0));
        }
        let mut bytes = 0;
        for offset in std::mem::take(&mut load.offsets) {
            if bytes > load.max_bytes {
                load.offsets.push(offset);
            } else if let Some(record) = self.record_at(lane, offset) {
                bytes += DeferredLoad::weight(&record);
                load.add(record);
            } else {
                load.compacted.push(offset);
            }
        }
    }

    pub(super) fn scan_expiry(&self, scan: &ExpiryScan, policy: &Policy) -> ExpiryScanResult {
        let arrival = |&(lane, from): &(Lane, Offset)| {
            Some(expiry::arrival(
                policy,
                lane,
                self.records_from(lane, from).first()?,
            ))
        };
        let mut backlog = Vec::from_iter(scan.lanes.iter().filter_map(arrival));
        let mut open = OpenKeys::default();
        if !policy.dead_letters.open_cases_expire {
            open = OpenKeys::new(&self.cases);
            for letter in self.records(Target::DeadLetter) {
                // The topic would only name a dead letter that no worker has written.
                let case = case_of(&policy.source, scan.partition, letter);
                open.take(policy, &self.cases, &case, letter);
            }
        }
        backlog.extend(open.unknown_since);
        let mut filter = scan.filter(&backlog, usize::MAX).keeping(open.keys);
        for entry in self.records_from(Target::State, scan.from) {
            filter.take(entry.offset, entry.key.as_deref(), entry.value.as_deref());
        }
        filter.end()
    }
}
