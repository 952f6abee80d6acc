//! Drives the real [`Copier`] in each process that takes itself for the owner of task 0.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::sources::TopicList;
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::headers::Packer;
use redrive_core::record::headers::input::Copied;
use redrive_core::record::position::{Lane, Offset, Origin, Partition, TopicName};
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::consumer::FailureCopy;
use redrive_core::worker::copier::{
    Copier, CopierSettings, DISCOVERY_INTERVAL, Form, InputProgress, LEAD_RECORDS, LIST_BYTES,
    LIST_PARTITION, Listed, PartitionFacts, Refusals, StoredOffset, complete_list_mark,
};

use redrive_sim::swarm::burst;

use super::Sources;
use super::topics::{SourceRecord, Start, Topics};
use crate::cluster::TopicPartition;
use crate::cluster::transactions::{TxnEnd, TxnNumber};
use crate::coverage::Situation;
use crate::lineage::{RecordOrigin, STAMP};
use crate::model::{Finding, found};
use crate::planted_bugs::Bug;
use crate::random::Random;
use crate::swarm::consumer::set_header;
use crate::world::World;

/// The processes that share the copier's transactional id.
#[derive(Default)]
pub(super) struct Copiers {
    by_slot: BTreeMap<usize, Process>,
    /// A process with an older epoch is fenced.
    epoch: u32,
    open: Option<Transaction>,
    refusals: Refusals,
}

impl Copiers {
    pub(super) const fn has_transaction(&self) -> bool {
        self.open.is_some()
    }
}

struct Process {
    life: u32,
    epoch: u32,
    copier: Copier,
    list: TopicList,
    /// Its first transaction takes this.
    start: Option<Start>,
    discover_at: Duration,
    /// The topic and the next offset of each fetch. A fetch stays with the topic's id.
    fetches: BTreeMap<(TopicName, Partition), (usize, i64)>,
    /// The index of each adopted topic.
    adopted: BTreeMap<TopicName, usize>,
    copied: BTreeMap<TopicName, u64>,
    progress: Vec<InputProgress>,
    /// The input offsets that it has seen the tasks finish.
    finished: u64,
}

struct Transaction {
    serial: TxnNumber,
    begun: Duration,
    start: Option<Start>,
    origins: Vec<Origin>,
    /// The index of the topic of each origin.
    topics: Vec<usize>,
    refused: Vec<Origin>,
    offsets: Vec<(Origin, String)>,
}

impl Sources {
    pub(super) fn run_copiers(&mut self, world: &mut World) -> Result<(), Finding> {
        let timeout = world.plan.policy.flow.transaction_timeout;
        if self
            .copiers
            .open
            .as_ref()
            .is_some_and(|open| world.now > open.begun + timeout)
        {
            self.fence(world)?;
        }
        for slot in 0..world.slots.len() {
            let worker = &world.slots[slot];
            if worker.paused_until > world.now {
                continue;
            }
            let process = self.copiers.by_slot.remove(&slot);
            // A task that is opened after its loss leaves a reader with an old epoch.
            let reader = worker.readers.get(&(0, Lane::Source));
            let is_owner =
                reader.is_some_and(|reader| worker.epochs.get(&0) == Some(&reader.epoch));
            if worker.machine.is_none() || !is_owner {
                continue;
            }
            let life = worker.life;
            let epoch = self.copiers.epoch;
            let is_updated = !world.has_copier_faults() || self.random.chance(10);
            let list = self.topics.lists.of(slot, is_updated).clone();
            let is_same = |process: &Process| {
                (process.life, process.epoch) == (life, epoch) && process.list == list
            };
            let mut process = match process.filter(is_same) {
                Some(process) => process,
                None => self.start(world, life, list)?,
            };
            if self.take_turn(&mut process, world)? {
                self.copiers.by_slot.insert(slot, process);
            }
        }
        Ok(())
    }

    fn fence(&mut self, world: &mut World) -> Result<(), Finding> {
        self.copiers.epoch += 1;
        if self.copiers.has_transaction() {
            world.note_sources("copier fenced");
        }
        self.end(world, TxnEnd::Aborted)
    }

    fn start(&mut self, world: &mut World, life: u32, list: TopicList) -> Result<Process, Finding> {
        self.fence(world)?;
        let policy = &world.plan.policy;
        let progress = progress(world);
        let mut sources = policy.sources.clone().expect("the plan has sources");
        Arc::make_mut(&mut sources).list = list.clone();
        let settings = CopierSettings {
            sources,
            input: policy.source.clone(),
            partitions: (world.plan.partitions as u32).try_into().unwrap(),
            lead_records: match world.bug {
                Some(Bug::LeadUnbounded) => u64::MAX,
                Some(Bug::LeadBelowReadAhead)
                    if world.plan.burst() == Some(burst::Burst::HotKey) =>
                {
                    8
                }
                Some(_) | None => lead_records(world),
            },
            recommit: policy.flow.recommit,
            list_bytes: LIST_BYTES,
        };
        let mark = self
            .topics
            .offsets
            .get(&(policy.source.clone(), LIST_PARTITION));
        let mark = mark.map(|stored| match world.bug {
            Some(Bug::ListChangeMissed) => complete_list_mark(&list, |_| true),
            Some(_) | None => stored.metadata.clone(),
        });
        let now = world.now;
        Ok(Process {
            life,
            epoch: self.copiers.epoch,
            copier: Copier::new(settings, mark, &progress, Monotonic::from_start(now)),
            start: Some(self.topics.start_with(&list)),
            list,
            discover_at: now,
            fetches: BTreeMap::new(),
            adopted: BTreeMap::new(),
            copied: BTreeMap::new(),
            progress,
            finished: 0,
        })
    }

    /// Ends the open transaction, or begins the next. Returns whether the copier lives on.
    fn take_turn(&mut self, process: &mut Process, world: &mut World) -> Result<bool, Finding> {
        let Some(open) = &self.copiers.open else {
            process.discover(&self.topics, &mut self.copiers.refusals, world)?;
            process.poll_progress(world);
            process.read_ends(&self.topics, world);
            let is_current = self.begin(process, world);
            return process.check_lead(world).map(|()| is_current);
        };
        if !open.refused.is_empty() {
            self.copiers.refusals.on_refused(&open.refused);
            return self.end(world, TxnEnd::Aborted).map(|()| false);
        }
        match (world.has_copier_faults(), self.random.below(30)) {
            (true, 0) => Ok(false),
            (true, 1) => self.end(world, TxnEnd::Aborted).map(|()| false),
            // The response is lost.
            (true, 2) => self.end(world, TxnEnd::Committed).map(|()| false),
            _ => self.end(world, TxnEnd::Committed).map(|()| true),
        }
    }

    /// Returns `false` without a transaction if one of its topics has grown since the last discovery.
    fn begin(&mut self, process: &mut Process, world: &mut World) -> bool {
        let now = Monotonic::from_start(world.now);
        let mut writes = Vec::new();
        let mut origins = Vec::new();
        let mut refused = Vec::new();
        let mut fetched = process
            .fetch(&self.topics, world.now, &mut self.random)
            .into_iter();
        while let Some((origin, source)) = process.next_record(&mut fetched, &self.topics, now) {
            let key = source.record.key.as_deref();
            let failure = world.consumer.normalise(&source.record, &world.plan.policy);
            let task = match &failure {
                Some(failure) => process.copier.admit_failure(&origin, failure, 100, now),
                None => process.copier.admit(&origin, key, 100, now),
            };
            let Some(task) = task else {
                continue;
            };
            *process.copied.entry(origin.topic.clone()).or_default() += 1;
            let form = self.copiers.refusals.form(&origin);
            if source.is_too_large && matches!(form, None | Some(Form::Alone)) {
                refused.push(origin);
                continue;
            }
            let place = TopicPartition::lane(Lane::Source, task.0);
            let copy = match failure {
                Some(failure) => {
                    let earlier = writes.iter().filter(|(target, _)| *target == place).count();
                    let offset = world.cluster.log(place).end() + earlier as i64;
                    let root = RecordOrigin { place, offset };
                    copy_of_failure(failure, (&origin, root), form, world.wall(0))
                }
                None => copy_of(source, &origin, form, world.wall(0)),
            };
            writes.push((place, copy));
            origins.push(origin);
        }
        let offsets = process.copier.take_offsets(now);
        if offsets
            .iter()
            .any(|(next, _)| process.has_grown(&next.topic, &self.topics))
        {
            return false;
        }
        if !offsets.is_empty() || !writes.is_empty() {
            self.copiers.open = Some(Transaction {
                serial: world.cluster.begin_foreign(writes),
                begun: world.now,
                start: process.start.take(),
                topics: origins
                    .iter()
                    .map(|origin| process.adopted[&origin.topic])
                    .collect(),
                origins,
                refused,
                offsets,
            });
        }
        true
    }

    fn end(&mut self, world: &mut World, ending: TxnEnd) -> Result<(), Finding> {
        let Some(open) = self.copiers.open.take() else {
            return Ok(());
        };
        world.cluster.end_foreign(open.serial, ending);
        let writes = world.cluster.transactions.of(open.serial).writes.clone();
        world.log_line(format_args!("copier: {ending:?} {:?}", open.offsets));
        if ending == TxnEnd::Committed || world.bug == Some(Bug::CopyOffsetsOutside) {
            self.topics.commit(open.offsets);
            if open
                .start
                .is_some_and(|start| self.topics.commit_start(start))
            {
                world.note_sources("skipped by start");
            }
        }
        if ending != TxnEnd::Committed {
            return Ok(());
        }
        self.copiers.refusals.on_committed(&open.origins);
        let origins = open.origins.into_iter().zip(open.topics);
        for ((place, offset), (origin, topic)) in writes.into_iter().zip(origins) {
            let root = RecordOrigin { place, offset };
            world.log_line(format_args!("{origin} is at {root}"));
            let copy = &world.cluster.log(place).at(offset).expect("a copy").record;
            let order = &world.plan.policy.order;
            if let Some(report) = self
                .topics
                .check_copy((copy, topic), place.partition, order)?
            {
                world.consumer.on_copied(root, report);
            }
            world.checker.root_written(root, &world.plan, world.now);
            world.checker.note_if_uncopied(root, copy);
        }
        Ok(())
    }
}

impl Process {
    fn discover(
        &mut self,
        topics: &Topics,
        refusals: &mut Refusals,
        world: &World,
    ) -> Result<(), Finding> {
        if world.now < self.discover_at {
            return Ok(());
        }
        self.discover_at = world.now + DISCOVERY_INTERVAL;
        let now = Monotonic::from_start(world.now);
        let matching = topics.on(&self.list);
        let listed = matching.iter().map(|(_, topic)| {
            let id = Some(topic.id);
            let partitions = topic.logs.len();
            (topic.name.clone(), Listed { id, partitions })
        });
        let listed = listed.collect();
        refusals.on_discovered(&listed);
        let due = self.copier.discover(listed, now);
        for (index, topic) in matching
            .into_iter()
            .filter(|(_, topic)| due.contains(&topic.name))
        {
            let facts = (0..).map(Partition).zip(&topic.logs).map(|(number, log)| {
                let stored = topics.offsets.get(&(topic.name.clone(), number)).cloned();
                PartitionFacts {
                    stored,
                    log: Some(Offset(log.start)..Offset(log.end)),
                    start: topics.lists.starts_at_end.then_some(Offset(log.end)),
                }
            });
            match self.copier.plan(&topic.name, &facts.collect::<Vec<_>>()) {
                Ok(plan) => self.copier.adopt(plan, now),
                Err(trouble) => return found("copied once", format!("{}: {trouble}", topic.name)),
            }
            self.adopted.insert(topic.name.clone(), index);
        }
        Ok(())
    }

    fn has_grown(&self, name: &TopicName, topics: &Topics) -> bool {
        self.adopted.get(name).is_some_and(|index| {
            let topic = &topics.all[*index];
            let listed = Listed {
                id: Some(topic.id),
                partitions: topic.logs.len(),
            };
            !topic.is_deleted && !self.copier.is_unchanged(name, listed)
        })
    }

    fn read_ends(&mut self, topics: &Topics, world: &World) {
        let now = Monotonic::from_start(world.now);
        for name in self.copier.needs_ends(now) {
            let logs = topics.all[self.adopted[&name]].logs.iter();
            let ends = logs.map(|log| match world.bug {
                Some(Bug::GrowthBarrierMissing) => Offset(log.start),
                Some(_) | None => Offset(log.end),
            });
            self.copier.on_ends(&name, &Vec::from_iter(ends), now);
        }
    }

    /// The next record to admit: a fetched one, and then a merged one.
    fn next_record<'a>(
        &mut self,
        fetched: &mut impl Iterator<Item = (Origin, Option<&'a SourceRecord>)>,
        topics: &'a Topics,
        now: Monotonic,
    ) -> Option<(Origin, &'a SourceRecord)> {
        for (origin, source) in fetched {
            match source {
                None => self.copier.passed(&origin, now),
                Some(source) if self.copier.is_merging(&origin.topic) => {
                    let record = Record {
                        offset: origin.offset,
                        ..source.record.clone()
                    };
                    self.copier.queue(&origin.topic, origin.partition, record);
                }
                Some(source) => return Some((origin, source)),
            }
        }
        let (origin, _) = self.copier.next_merged(now)?;
        let log = &topics.all[self.adopted[&origin.topic]].logs[origin.partition.0 as usize];
        let source = &log.records[&origin.offset.0];
        Some((origin, source))
    }

    fn poll_progress(&mut self, world: &World) {
        let now = Monotonic::from_start(world.now);
        if self.copier.needs_progress(now) {
            let before = std::mem::replace(&mut self.progress, progress(world));
            let both = self.progress.iter().zip(before);
            self.finished += both.map(|(new, old)| new.done.since(old.done)).sum::<u64>();
            self.copier.on_progress(&self.progress, now);
        }
    }

    /// Reads some partitions, in any order. An entry without a record is the position of a fetch.
    fn fetch<'a>(
        &mut self,
        topics: &'a Topics,
        now: Duration,
        random: &mut Random,
    ) -> Vec<(Origin, Option<&'a SourceRecord>)> {
        let changes = self.copier.fetch_changes();
        self.fetches
            .retain(|place, _| !changes.close.contains(place));
        for origin in changes.open {
            let from = (self.adopted[&origin.topic], origin.offset.0);
            self.fetches.insert((origin.topic, origin.partition), from);
        }
        let mut fetches: Vec<_> = self.fetches.iter_mut().collect();
        let first = random.index(fetches.len());
        fetches.rotate_left(first);
        let mut fetched = Vec::new();
        for ((name, partition), (topic, next)) in fetches {
            let topic = &topics.all[*topic];
            let log = &topic.logs[partition.0 as usize];
            if topic.is_deleted || log.slow_until > now || *next >= log.end {
                continue;
            }
            let at = |offset| Origin {
                topic: name.clone(),
                partition: *partition,
                offset: Offset(offset),
            };
            let mut records = log.records.range(*next..);
            let taken = records.by_ref().take(*random.pick(&[0, 3, 500]));
            fetched.extend(taken.map(|(offset, record)| (at(*offset), Some(record))));
            *next = records.next().map_or(log.end, |(offset, _)| *offset);
            fetched.push((at(*next), None));
        }
        fetched
    }

    fn check_lead(&self, world: &mut World) -> Result<(), Finding> {
        if self.copier.held().next().is_some() {
            world.reached.insert(Situation::Swarm("copier held"));
        }
        if self.progress.iter().any(|task| !task.backlogged.is_empty()) {
            world.reached.insert(Situation::Swarm("topic backlogged"));
        }
        // The copier does not wait for the transaction marker that ends a partition.
        let most = self.finished + lead_records(world) + self.progress.len() as u64;
        match self.copied.iter().find(|(_, count)| **count > most) {
            Some(copied) => found("copy lead", format!("{copied:?} after {}", self.finished)),
            None => Ok(()),
        }
    }
}

/// Lowered for a swarm seed, so that short runs reach it.
fn lead_records(world: &World) -> u64 {
    if world.script.is_some() {
        LEAD_RECORDS
    } else if world.plan.is_calm() {
        // Like the real one, it exceeds what the tasks queue behind their keys.
        let calls = world.plan.out_of_order.as_ref().expect("a swarm seed");
        (calls.limits.queued as u64 * 6).clamp(burst::LEAD_RECORDS, LEAD_RECORDS)
    } else {
        40
    }
}

fn progress(world: &World) -> Vec<InputProgress> {
    let of_task = |partition| {
        let place = TopicPartition::lane(Lane::Source, partition);
        let task = world
            .cluster
            .committed(place)
            .map(|committed| StoredOffset {
                next: Offset(committed.offset),
                metadata: committed.metadata.clone(),
            });
        let log = world.cluster.log(place);
        InputProgress::new(&(Offset(log.start())..Offset(log.end())), task.as_ref())
    };
    (0..world.plan.partitions).map(of_task).collect()
}

fn copy_of_failure(
    mut failure: FailureCopy,
    (origin, root): (&Origin, RecordOrigin),
    form: Option<Form>,
    now: Timestamp,
) -> Record {
    if form.is_some_and(|form| form != Form::Alone) {
        failure.not_copied.get_or_insert(Reason::TooLarge);
        failure.record.value = None;
    }
    set_header(&mut failure.record, STAMP, root.to_string());
    Record {
        timestamp: now,
        ..failure.into_record(origin.clone())
    }
}

fn copy_of(source: &SourceRecord, origin: &Origin, form: Option<Form>, now: Timestamp) -> Record {
    let record = &source.record;
    let not_copied = form
        .filter(|form| *form != Form::Alone)
        .map(|_| Reason::TooLarge)
        .or((record.unnamed_headers > 0).then_some(Reason::BadHeaderName));
    let copied = Copied {
        origin: origin.clone(),
        timestamp: record.timestamp,
        not_copied,
    };
    let headers = copied.headers(&record.headers, &mut Packer::default());
    Record {
        timestamp: now,
        value: record.value.clone().filter(|_| copied.not_copied.is_none()),
        headers: headers.to_vec(),
        unnamed_headers: 0,
        ..record.clone()
    }
}
