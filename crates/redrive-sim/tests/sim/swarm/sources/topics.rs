//! The source topics and the offsets of the copier's group, and the checks of each committed copy.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::config::sources::{Placement, TopicList, TopicPattern};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, Origin, Partition, TopicId, TopicName};
use redrive_core::state::repartition::Partitioner;
use redrive_core::time::Timestamp;
use redrive_core::worker::copier::{CopyMark, StoredOffset};
use redrive_sim::swarm::sources::PREFIX;

use super::list::Lists;
use crate::exemption::Exemption;
use crate::lineage;
use crate::model::{Finding, found};
use crate::random::Random;
use crate::versions::order_key;

/// The number of topic names.
pub(super) const NAMES: u64 = 4;
const MOST_PARTITIONS: usize = 8;

#[derive(Clone)]
pub(super) struct Topics {
    /// Includes the deleted ones.
    pub(super) all: Vec<Topic>,
    pub(super) offsets: BTreeMap<(TopicName, Partition), StoredOffset>,
    /// The input partition of each order key.
    pub(super) tasks: BTreeMap<Vec<u8>, i32>,
    pub(super) lists: Lists,
    placement: Placement,
    /// Percent of the records that go to the oldest topic, so that it reaches its lead.
    hot: u64,
    /// The origins of the cases that operators have changed. The checker takes such a case's id for
    /// the name of one record, so a recreated topic has transaction markers at these offsets.
    reserved: BTreeSet<Origin>,
    written: usize,
    /// The serial number of the last copied record of each key in each partition.
    newest: BTreeMap<(TopicName, Bytes), BTreeMap<usize, usize>>,
}

#[derive(Clone)]
pub(super) struct Topic {
    pub(super) number: i32,
    pub(super) name: TopicName,
    pub(super) id: TopicId,
    pub(super) is_deleted: bool,
    pub(super) logs: Vec<Log>,
    /// How many partitions have had offsets in the copier's group.
    known: usize,
    /// The serial number of the last record before a growth that preceded the first offsets.
    grew_unseen_after: usize,
    last_timestamp: Option<Timestamp>,
}

impl Topic {
    /// Whether its timestamps show the order of its records, as they must if keys move between old
    /// partitions.
    const fn has_true_timestamps(&self) -> bool {
        self.number % 2 == 0
    }

    /// The timestamp of a record that is written at `now`, and to which its producer has given `own`.
    pub(super) fn stamp(&mut self, own: Timestamp, now: Timestamp) -> Timestamp {
        if !self.has_true_timestamps() {
            return own;
        }
        let next = self
            .last_timestamp
            .map(|last| last.plus(Duration::from_millis(1)));
        *self
            .last_timestamp
            .insert(next.map_or(now, |next| next.max(now)))
    }
}

#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) start: i64,
    /// The other offsets hold transaction markers or aborted records.
    pub(super) records: BTreeMap<i64, SourceRecord>,
    pub(super) end: i64,
    /// Fetches return nothing before this time.
    pub(super) slow_until: Duration,
    uncopied: VecDeque<i64>,
}

#[derive(Clone)]
pub(super) struct SourceRecord {
    pub(super) record: Record,
    pub(super) is_too_large: bool,
    /// The index of the consumer's report, if it is a failure.
    report: Option<usize>,
    /// The key that chose its partition.
    key: Option<Bytes>,
    serial: usize,
}

/// The list of a new copier, and the topics that it must begin at their ends.
pub(super) struct Start {
    list: TopicList,
    skipped: Vec<(usize, Vec<i64>)>,
}

impl Topics {
    pub(super) fn new(placement: Placement, random: &mut Random) -> Self {
        let mut topics = Self {
            all: Vec::new(),
            offsets: BTreeMap::new(),
            tasks: BTreeMap::new(),
            placement,
            hot: *random.pick(&[0, 80]),
            reserved: BTreeSet::new(),
            written: 0,
            lists: Lists::new(random),
            newest: BTreeMap::new(),
        };
        (0..random.below(NAMES)).for_each(|number| topics.create(number as i32, random));
        topics
    }

    pub(super) fn all_listed(count: i32, placement: Placement, random: &mut Random) -> Self {
        let mut topics = Self::new(placement, random);
        (topics.all.len() as i32..count).for_each(|number| topics.create(number, random));
        topics.lists.starts_at_end = false;
        topics.lists.current = TopicList {
            include: vec![TopicPattern::new(&format!("{PREFIX}*"))],
            exclude: Vec::new(),
        };
        topics
    }

    pub(super) fn live(&self) -> impl Iterator<Item = (usize, &Topic)> {
        self.all
            .iter()
            .enumerate()
            .filter(|(_, topic)| !topic.is_deleted)
    }

    pub(super) fn on(&self, list: &TopicList) -> Vec<(usize, &Topic)> {
        let is_on = |(_, topic): &(usize, &Topic)| list.contains(topic.name.as_str());
        self.live().filter(is_on).collect()
    }

    pub(super) fn is_copied(&self) -> bool {
        let listed = self.on(&self.lists.current);
        let mut logs = listed.iter().flat_map(|(_, topic)| &topic.logs);
        logs.all(|log| log.uncopied.is_empty())
    }

    pub(super) fn first_uncopied(&self) -> Vec<Timestamp> {
        let listed = self.on(&self.lists.current);
        let logs = listed.iter().flat_map(|(_, topic)| &topic.logs);
        let first = logs.filter_map(|log| log.records.get(log.uncopied.front()?));
        first.map(|first| first.record.timestamp).collect()
    }

    /// The number of records with this origin, also in deleted topics.
    fn count_at(&self, origin: &Origin) -> usize {
        let named = self.all.iter().filter(|topic| topic.name == origin.topic);
        let logs = named.filter_map(|topic| topic.logs.get(origin.partition.0 as usize));
        logs.filter(|log| log.records.contains_key(&origin.offset.0))
            .count()
    }

    pub(super) fn reserve(&mut self, origin: &Origin) -> bool {
        self.reserved.insert(origin.clone());
        self.count_at(origin) <= 1
    }

    /// What a copier that starts now with this list must make of `start`.
    pub(super) fn start_with(&self, list: &TopicList) -> Start {
        let mut older = self.on(list);
        older.retain(|(_, topic)| {
            self.lists.skips(&topic.name)
                && self.offsets.keys().all(|(name, _)| *name != topic.name)
        });
        let ends = |topic: &Topic| topic.logs.iter().map(|log| log.end).collect();
        Start {
            list: list.clone(),
            skipped: older
                .iter()
                .map(|(index, topic)| (*index, ends(topic)))
                .collect(),
        }
    }

    /// The first transaction of a copier is committed. Returns whether it skips a record.
    pub(super) fn commit_start(&mut self, start: Start) -> bool {
        self.lists.committed = Some(start.list);
        let mut skips = false;
        for (index, ends) in start.skipped {
            for (log, end) in self.all[index].logs.iter_mut().zip(ends) {
                skips |= log.uncopied.front().is_some_and(|offset| *offset < end);
                log.uncopied.retain(|offset| *offset >= end);
            }
        }
        skips
    }

    /// The offsets of a new topic are often those of the input topic too. A recreated one starts at 0.
    fn create(&mut self, number: i32, random: &mut Random) {
        let is_new = self.all.iter().all(|topic| topic.number != number);
        let count = match self.placement {
            // Another count would move keys to other tasks.
            Placement::SourcePartition => 1 + number as u64 % 3,
            Placement::Key | Placement::Failure => random.between(1, 3),
        };
        let log = |_| {
            let start = *random.pick(&[0, 3, 20, 5_000]) * i64::from(is_new);
            Log {
                start,
                end: start,
                ..Log::default()
            }
        };
        self.all.push(Topic {
            number,
            name: TopicName::new(&format!("{PREFIX}{number}")),
            id: TopicId((self.all.len() as u128 + 1).to_be_bytes()),
            is_deleted: false,
            logs: (0..count).map(log).collect(),
            known: 0,
            grew_unseen_after: 0,
            last_timestamp: None,
        });
    }

    /// Changes one topic, and says how.
    pub(super) fn change(&mut self, now: Duration, random: &mut Random) -> &'static str {
        let number = random.below(NAMES) as i32;
        let Some(topic) = self.all.iter_mut().rfind(|topic| topic.number == number) else {
            self.create(number, random);
            return "source created";
        };
        if topic.is_deleted {
            self.create(number, random);
            return "source recreated";
        }
        let count = topic.logs.len();
        let by_key = self.placement == Placement::Key;
        let may_grow = count * 2 <= MOST_PARTITIONS && (by_key || topic.known == count);
        match random.below(6) {
            0 => {
                topic.is_deleted = true;
                // The broker deletes the topic's offsets, but a later commit may bring them back.
                if random.chance(50) {
                    self.offsets.retain(|(name, _), _| *name != topic.name);
                }
                "source deleted"
            }
            1 | 2 if may_grow => {
                let added = if by_key && topic.has_true_timestamps() && random.chance(60) {
                    1
                } else {
                    count
                };
                if topic.known == 0 {
                    topic.grew_unseen_after = self.written;
                }
                topic.logs.resize(count + added, Log::default());
                "source grown"
            }
            _ => {
                topic.logs[random.index(count)].slow_until = now + random.millis(1_000, 20_000);
                "source slow"
            }
        }
    }

    /// The topic of the next record.
    pub(super) fn pick(&mut self, random: &mut Random) -> usize {
        if self.live().next().is_none() {
            self.create(0, random);
        }
        let mut live = self.on(&self.lists.current);
        if live.is_empty() || random.chance(30) {
            live = self.live().collect();
        }
        live.retain(|(_, topic)| topic.number < NAMES as i32);
        match random.chance(self.hot) {
            true => live[0].0,
            false => random.pick(&live).0,
        }
    }

    /// Returns whether a deleted topic has a record with the same origin.
    pub(super) fn append(
        &mut self,
        topic: usize,
        (key, record, report): (Option<Bytes>, Record, Option<usize>),
        is_too_large: bool,
        random: &mut Random,
    ) -> bool {
        let Topic { name, logs, .. } = &mut self.all[topic];
        let count = (logs.len() as u32).try_into().unwrap();
        let placed = key
            .as_ref()
            .and_then(|key| Partitioner::Java.place(key, count));
        let partition = placed.unwrap_or_else(|| Partition(random.index(logs.len()) as i32));
        let log = &mut logs[partition.0 as usize];
        let at = |offset| Origin {
            topic: name.clone(),
            partition,
            offset: Offset(offset),
        };
        while self.reserved.contains(&at(log.end)) {
            log.end += 1;
        }
        let origin = at(log.end);
        self.written += 1;
        let record = SourceRecord {
            record,
            is_too_large,
            report,
            key,
            serial: self.written,
        };
        log.records.insert(log.end, record);
        log.uncopied.push_back(log.end);
        log.end += *random.pick(&[1, 1, 1, 2, 4]);
        self.count_at(&origin) > 1
    }

    pub(super) fn commit(&mut self, offsets: Vec<(Origin, String)>) {
        for (origin, metadata) in offsets {
            let id = CopyMark::read(&metadata).and_then(|mark| mark.topic);
            if let Some(topic) = self.all.iter_mut().find(|topic| Some(topic.id) == id) {
                topic.known = topic.known.max(origin.partition.0 as usize + 1);
            }
            let next = origin.offset;
            let stored = StoredOffset { next, metadata };
            self.offsets
                .insert((origin.topic, origin.partition), stored);
        }
    }

    /// Checks a committed copy. Its headers say which record of the fetched topic it is.
    /// Returns the report of a failure, whose bytes are checked when it returns.
    pub(super) fn check_copy(
        &mut self,
        (copy, topic): (&Record, usize),
        task: i32,
        order: &OrderPolicy,
    ) -> Result<Option<usize>, Finding> {
        let (name, partition, offset, timestamp) =
            lineage::origin_in(&copy.headers).expect("a copy has an origin");
        let origin = format!("{name}/{partition}/{offset}");
        let has_it = |topic: &&mut Topic| {
            let log = topic.logs.get(partition as usize);
            topic.name.as_str() == name && log.is_some_and(|log| log.records.contains_key(&offset))
        };
        let Some(topic) = self.all.get_mut(topic).filter(has_it) else {
            return found("copy", format!("{origin} is no source record"));
        };
        let log = &mut topic.logs[partition as usize];
        let next = log.uncopied.pop_front();
        if next != Some(offset) {
            return found("copied once", format!("{origin} is copied, not {next:?}"));
        }

        let source = &topic.logs[partition as usize].records[&offset];
        if source.report.is_some() {
            return Ok(source.report);
        }
        let record = &source.record;
        let serial = source.serial;
        let is_whole = !source.is_too_large && record.unnamed_headers == 0;
        let own = copy.headers.len() - lineage::foreign(&copy.headers).count();
        let is_faithful = copy.key == record.key
            && copy.value == record.value.clone().filter(|_| is_whole)
            && timestamp == record.timestamp.as_millis()
            && lineage::foreign(&copy.headers).eq(lineage::foreign(&record.headers))
            && lineage::is_uncopied(copy) != is_whole
            && own == 4 + usize::from(!is_whole);
        if !is_faithful {
            return found("copy", format!("{copy:?} is the copy of {record:?}"));
        }

        if let Some(key) = &source.key {
            let newest = self
                .newest
                .entry((topic.name.clone(), key.clone()))
                .or_default();
            for (&other, &newer) in newest.iter().filter(|(_, newer)| **newer > serial) {
                // The newer record may be in a later topic with this name.
                let log = topic.logs.get(other);
                let is_in_topic = log
                    .is_some_and(|log| log.records.values().any(|record| record.serial == newer));
                if !is_in_topic
                    || !Exemption::GrowthBeforeFirstCopy.covers(serial <= topic.grew_unseen_after)
                {
                    return found("copy order", format!("{origin} follows a newer {key:?}"));
                }
            }
            newest.insert(partition as usize, serial);
        }
        let earlier = order_key(order, copy).and_then(|key| self.tasks.insert(key, task));
        match earlier.filter(|earlier| *earlier != task) {
            Some(other) => found("copy order", format!("{origin} is not in task {other}")),
            None => Ok(None),
        }
    }
}
