//! Keeps the commits of each task, and finds from their write logs what is finished on a mirror. The
//! product's code decides that. Unlike the command, this matches copies by their origins.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, Partition, TopicName};
use redrive_core::state::StateEntry;
use redrive_core::state::deferred::{SourceId, StoredDeferrals, body_position};
use redrive_core::state::write_log::{
    CommitSummary, Cut, Destination, LastWrite, MirrorProgress, WriteLog,
};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::{Target, Transaction};
use redrive_core::worker::last_writes::last_writes;

use crate::cluster::{Topic, TopicPartition};
use crate::lineage::{self, RecordOrigin, origin_of, topic_name};
use crate::planted_bugs::Bug;
use crate::random::Random;
use crate::world::World;

/// The records of each partition that a mirror has, with their old offsets.
pub(super) type Logs = BTreeMap<TopicPartition, Vec<Record>>;

/// What a transaction commits for one task.
#[derive(Clone, Debug)]
pub(crate) struct LoggedCommit {
    task: Partition,
    offsets: Vec<(Lane, Offset)>,
    summary: CommitSummary,
    writes: Vec<LastWrite>,
}

/// What the mirror shows of the commits.
#[derive(Default)]
pub(super) struct Cuts {
    pub(super) by_task: BTreeMap<i32, Cut>,
    /// By their old positions.
    pub(super) finished: BTreeSet<RecordOrigin>,
}

impl World {
    pub(crate) fn logged_commits(&self, slot: usize, sent: &Transaction) -> Vec<LoggedCommit> {
        if self.plan.swarm.is_none() {
            return Vec::new();
        }
        let targets = BTreeSet::from_iter(sent.writes.iter().map(|write| write.target));
        let name = |target: Target| (target, TopicName::new(&topic_name(target.into())));
        let names = BTreeMap::from_iter(targets.into_iter().map(name));
        let placed = sent.writes.iter().map(|write| self.to_send(slot, write).0);
        let placed = Vec::from_iter(placed.map(|place| Some(Partition(place.partition))));
        let mut writes = last_writes(&sent.writes, &placed, |target| names.get(&target));
        let tasks = sent.tasks.iter().filter_map(|task| {
            Some(LoggedCommit {
                task: task.partition,
                offsets: task.offsets.clone(),
                summary: task.summary?,
                writes: writes.remove(&task.partition).unwrap_or_default(),
            })
        });
        tasks.collect()
    }
}

impl Cuts {
    /// The mirror's offsets lag too.
    pub(super) fn find(old: &World, logs: &Logs, random: &mut Random) -> Self {
        let tasks = 0..old.plan.partitions;
        let mut offsets = BTreeMap::new();
        let mut write_logs = BTreeMap::new();
        for task in tasks.clone().map(Partition) {
            let commits = Vec::from_iter(old.commits.iter().filter(|commit| commit.task == task));
            let most = *random.pick(&[0, 3, 10]);
            let mirrored = commits.len().saturating_sub(random.index(most + 1));
            for commit in &commits[..mirrored] {
                let log = write_logs.entry(task).or_insert(WriteLog::EMPTY);
                log.add(commit.summary, &commit.writes);
                let place = |lane| TopicPartition::lane(lane, task.0);
                offsets.extend(commit.offsets.iter().map(|(lane, at)| (place(*lane), *at)));
            }
        }
        let mut progress = MirrorProgress::new(write_logs);
        for (place, records) in logs {
            if place.topic != Topic::Source {
                records
                    .iter()
                    .for_each(|record| progress.add(destination(place), record));
            } else if let Some(first) = records.first() {
                progress.add_first_source_record(Partition(place.partition), first);
            }
        }
        let is_output =
            |place: &&TopicPartition| matches!(place.topic, Topic::Output | Topic::StaleOutput);
        let outputs = Vec::from_iter(logs.keys().filter(is_output).map(destination));
        let mut cuts = Self::default();
        for task in tasks {
            let of_task = logs.keys().filter(|place| place.partition == task);
            let own = of_task.filter(|place| place.topic != Topic::Source && !is_output(place));
            let own = Vec::from_iter(own.map(destination));
            if let Some(cut) = progress.cut(Partition(task), &own, &outputs) {
                cuts.by_task.insert(task, cut);
                cuts.add_finished(old, logs, &offsets, task);
            }
        }
        cuts
    }

    fn add_finished(
        &mut self,
        old: &World,
        logs: &Logs,
        offsets: &BTreeMap<TopicPartition, Offset>,
        task: i32,
    ) {
        let cut = self.by_task[&task];
        let is_read =
            |place, record: &Record| offsets.get(place).is_some_and(|next| record.offset < *next);
        let mut waiting = BTreeSet::new();
        for (place, records) in logs.iter().filter(|(place, _)| place.partition == task) {
            let has_result = |record: &&Record| {
                let due =
                    lineage::number(&record.headers, "redrive-due").map(Timestamp::from_millis);
                is_read(place, record)
                    && cut.covers_retry(due.unwrap_or(record.timestamp), record.timestamp)
            };
            match place.topic {
                Topic::Tier(_) => {
                    let copies = records.iter().filter(|record| !has_result(record));
                    waiting.extend(copies.filter_map(origin_of));
                }
                Topic::Replay => {
                    let is_withdrawn = |record: &&Record| {
                        lineage::text(&record.headers, "redrive-replay-id").is_none()
                    };
                    waiting.extend(records.iter().filter(is_withdrawn).filter_map(origin_of));
                }
                Topic::State => {
                    let at_cut = records
                        .iter()
                        .take_while(|record| record.timestamp < cut.written);
                    waiting.extend(stored(old, task, &records[..at_cut.count()]));
                    waiting.extend(stored(old, task, records));
                }
                _ => {}
            }
        }
        let source = TopicPartition::lane(Lane::Source, task);
        let time = cut.source_time();
        let is_before = |record: &&Record| {
            let is_early = time.as_millis() > 0 && record.timestamp < time;
            is_read(&source, record) && (is_early || old.bug == Some(Bug::UnprovenSkipped))
        };
        let before = logs[&source].iter().take_while(is_before);
        let before = before.map(|record| RecordOrigin::source(task, record.offset.0));
        self.finished
            .extend(before.filter(|root| !waiting.contains(root)));
    }
}

fn destination(place: &TopicPartition) -> Destination {
    let name = TopicName::new(&topic_name(place.topic));
    Destination::new(&name, Partition(place.partition))
}

/// The records that are held or deferred after these state entries.
fn stored(old: &World, task: i32, entries: &[Record]) -> Vec<RecordOrigin> {
    let mut deferrals = StoredDeferrals::default();
    let mut copies = BTreeMap::new();
    for entry in entries {
        let key = entry.key.as_deref().expect("a key");
        deferrals.take(entry.offset, Some(key), entry.value.as_deref());
        let is_held = matches!(
            StateEntry::read(Some(key), None),
            Ok(StateEntry::Held { .. })
        );
        if is_held || body_position(key).is_some() {
            copies.insert(key, entry.value.as_ref().and_then(|_| origin_of(entry)));
        }
    }
    let source = SourceId::new(&old.plan.policy.source, None);
    let deferred = deferrals.restore(source, None).records;
    let deferred = deferred
        .iter()
        .map(|record| RecordOrigin::source(task, record.offset.0));
    deferred.chain(copies.into_values().flatten()).collect()
}
