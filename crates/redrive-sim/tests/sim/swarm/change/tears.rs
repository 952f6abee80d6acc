//! Tears commits whose result is unknown. A living worker completes them. Otherwise the next owner
//! looks for the tear, and an operator undoes the commit. The product's code decides all of that, and this
//! module reads and writes the logs for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use redrive_core::operator::case;
use redrive_core::record::Record;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, TopicName};
use redrive_core::state::Setting;
use redrive_core::state::last_commit::{
    CommitEntry, CommitHistory, CommitScope, LaneCommits, NamedRecords, Undo, UndoneEntries,
};
use redrive_core::state::write_log::WriteLog;
use redrive_core::worker::event::{Transaction, TransactionId};
use redrive_core::worker::histories::{Histories, TaskOffsets};
use redrive_core::worker::tear::{Marker, Repair};
use redrive_engine::Input;
use redrive_sim::swarm::change::Change;

use crate::cluster::group::Process;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::exemption::Exemption;
use crate::lineage::{RecordOrigin, topic_name};
use crate::model::{Finding, found};
use crate::plan::{Fault, WorkerFault};
use crate::planted_bugs::Bug;
use crate::source::outputs_of;
use crate::versions::version_of;
use crate::world::{Faults, Step, World};

/// Twice the default session timeout.
const AWAITS_ASSIGNMENT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Tears {
    transactors: BTreeMap<Process, Transactor>,
    /// The tasks whose last commit is torn, with its writer.
    pub(super) unresolved: BTreeMap<i32, Process>,
    /// The tasks that have handled records of a torn commit again.
    repeated: BTreeSet<i32>,
    /// Whether a task has started from a torn commit, unnoticed.
    pub(super) was_missed: bool,
    /// The records that had a result or a retry in a torn commit.
    affected: BTreeSet<RecordOrigin>,
    /// The key and version of each record that was called or verified.
    called: BTreeMap<RecordOrigin, (Option<Bytes>, Option<i64>)>,
}

#[derive(Default)]
struct Transactor {
    histories: Histories,
    /// The offsets of the open transaction.
    tasks: Vec<TaskOffsets>,
    torn: Option<Torn>,
}

struct Torn {
    at: Duration,
    /// The task, partition and offset of each write.
    records: Vec<(Partition, TopicPartition, i64)>,
    stored: Vec<(usize, Offset)>,
}

impl Tears {
    pub(crate) fn on_call(&mut self, envelope: &Envelope) {
        let version = envelope.version.map(|version| version.0);
        let call = (envelope.key.clone(), version);
        self.called.insert(RecordOrigin::of(envelope), call);
    }
}

impl World {
    pub(crate) fn tears_commits(&self) -> bool {
        matches!(self.plan.change(), Some(Change::Tears { .. }))
    }

    fn transactor(&mut self, slot: usize) -> &mut Transactor {
        let process = self.slots[slot].process();
        self.changes.tears.transactors.entry(process).or_default()
    }

    /// Adds the commit entries to a transaction, and works out its offset metadata.
    pub(crate) fn add_history(&mut self, slot: usize, transaction: &mut Transaction) {
        self.transactor(slot).histories.add_entries(transaction);
        let places = transaction
            .writes
            .iter()
            .map(|write| self.to_send(slot, write).0);
        let placed: Vec<_> = places
            .map(|place| Some(Partition(place.partition)))
            .collect();
        let targets = transaction.writes.iter().map(|write| write.target);
        let names: BTreeMap<_, _> = targets
            .map(|target| (target, name(target.into())))
            .collect();
        let transactor = self.transactor(slot);
        let topic_of = |target| names.get(&target);
        // The runtime's own word gives every lane's metadata a format.
        let complete = |metadata: &str| if metadata.is_empty() { "1" } else { metadata }.to_owned();
        transactor.tasks = transactor
            .histories
            .offsets(transaction, &placed, topic_of, complete);
    }

    pub(crate) fn offsets_with_history(
        &mut self,
        slot: usize,
    ) -> Vec<(TopicPartition, i64, String)> {
        listed(&self.transactor(slot).tasks)
    }

    pub(crate) fn on_commit_confirmed(&mut self, slot: usize) {
        let transactor = self.transactor(slot);
        let tasks = std::mem::take(&mut transactor.tasks);
        transactor.histories.on_committed(tasks);
    }

    /// Lets an outdated coordinator commit some partitions of the worker's transaction, now and then.
    /// The others stay open until the producer is fenced or times out.
    pub(crate) fn tear(&mut self, slot: usize) -> bool {
        let Some(&Change::Tears { percent }) = self.plan.change() else {
            return false;
        };
        let (id, epoch) = self.producer(slot, self.job(slot).turn);
        let transactions = &self.cluster.transactions;
        let open = transactions
            .open(id)
            .filter(|_| transactions.is_current(id, epoch));
        let Some(serial) = open else { return false };
        let writes = transactions.of(serial).writes.clone();
        if self.faults == Faults::Over || writes.is_empty() || !self.random.chance(percent) {
            return false;
        }
        let mut places: BTreeSet<_> = writes.iter().map(|(place, _)| *place).collect();
        let all = places.len();
        places.retain(|_| self.random.chance(50));
        let has_offsets = places.is_empty() || places.len() < all && self.random.chance(50);
        self.log_line(format_args!(
            "{serial:?} commits only {places:?}, offsets: {has_offsets}"
        ));
        self.cluster.commit_part(serial, &places, has_offsets);

        let job = self.job(slot);
        let tasks: Vec<_> = job
            .transaction
            .tasks
            .iter()
            .map(|task| task.partition.0)
            .collect();
        let records = job.transaction.writes.iter().zip(&writes);
        let torn = Torn {
            at: self.now,
            records: records
                .map(|(write, (place, offset))| (write.partition, *place, *offset))
                .collect(),
            stored: job.stored.clone(),
        };
        self.transactor(slot).torn = Some(torn);
        let results = writes.iter().filter(|(place, _)| {
            matches!(
                place.topic,
                Topic::Output | Topic::DeadLetter | Topic::Tier(_)
            )
        });
        let origins =
            results.filter_map(|(place, offset)| self.cluster.log(*place).at(*offset)?.origin);
        self.changes.tears.affected.extend(origins);
        let process = self.slots[slot].process();
        let tasks = tasks.into_iter().map(|task| (task, process));
        self.changes.tears.unresolved.extend(tasks);

        let delay = self.random.millis(0, 5_000);
        let strike = match self.random.below(10) {
            0..=3 => WorkerFault::Crash(delay),
            4 => WorkerFault::SelfLoss(delay),
            5 => WorkerFault::Pause(delay * 6),
            _ => return true,
        };
        self.after(Duration::ZERO, Step::Fault(Fault::Now { slot, strike }));
        true
    }

    /// Completes the worker's transaction if it is torn. Returns false while that has to wait.
    pub(crate) fn repair(&mut self, slot: usize, transaction: TransactionId) -> bool {
        let tasks = self.transactor(slot).tasks.clone();
        let marks = |world: &Self| -> Vec<_> {
            let mark = |task: &TaskOffsets| (task.partition, world.mark(task.partition.0));
            tasks.iter().map(mark).collect()
        };
        if let Some(mut torn) = self.transactor(slot).torn.take() {
            let assigned = self.slots[slot]
                .epochs
                .keys()
                .copied()
                .map(Partition)
                .collect();
            let markers = torn
                .records
                .iter()
                .map(|(_, place, offset)| Some(self.marker(*place, *offset)));
            let plan = Repair::plan(
                &tasks,
                &marks(self),
                &assigned,
                &markers.collect::<Vec<_>>(),
            );
            if let Some(plan) = plan {
                if plan.awaits_assignment && self.now < torn.at + AWAITS_ASSIGNMENT {
                    self.transactor(slot).torn = Some(torn);
                    return false;
                }
                if self.bug != Some(Bug::TearNotRepaired) {
                    self.complete(&mut torn, &tasks, &plan);
                }
                let process = self.slots[slot].process();
                let unresolved = &mut self.changes.tears.unresolved;
                unresolved
                    .retain(|task, of| *of != process || !plan.tasks.contains(&Partition(*task)));
                let offsets = torn.stored;
                self.feed(
                    slot,
                    Input::Stored {
                        transaction,
                        offsets,
                    },
                );
            }
        }
        let marks = marks(self);
        self.transactor(slot)
            .tasks
            .retain(|task| task.is_committed(&marks));
        self.on_commit_confirmed(slot);
        true
    }

    fn complete(&mut self, torn: &mut Torn, tasks: &[TaskOffsets], plan: &Repair) {
        for (index, (task, place, offset)) in torn.records.iter().enumerate() {
            if plan.tasks.contains(task) && self.marker(*place, *offset) == Marker::Aborted {
                let record = self.cluster.log(*place).at(*offset).unwrap().record.clone();
                let copy = Offset(self.cluster.log(*place).end());
                self.cluster
                    .commit_at_once(vec![(*place, record)], Vec::new());
                let stored = torn.stored.iter_mut().filter(|(of, _)| *of == index);
                stored.for_each(|(_, offset)| *offset = copy);
            }
        }
        if plan.offsets == Marker::Aborted {
            let mut offsets = listed(tasks);
            offsets.retain(|(place, ..)| plan.tasks.contains(&Partition(place.partition)));
            self.cluster.commit_at_once(Vec::new(), offsets);
        }
        if !plan.tasks.is_empty() {
            self.reached.insert(Situation::Swarm(match plan.offsets {
                Marker::Committed => "torn records completed",
                Marker::Aborted => "torn offsets completed",
            }));
        }
    }

    fn marker(&self, place: TopicPartition, offset: i64) -> Marker {
        if self
            .cluster
            .counts(self.cluster.log(place).at(offset).unwrap().by)
        {
            Marker::Committed
        } else {
            Marker::Aborted
        }
    }

    /// Whether a task may be restored. If its last commit is torn, an operator undoes that sooner or later.
    pub(crate) fn passes_check(
        &mut self,
        slot: usize,
        (task, epoch): (i32, Epoch),
        reads_state: bool,
    ) -> bool {
        let transactor = self.transactor(slot);
        if transactor.torn.is_some() && transactor.tasks.iter().any(|of| of.partition.0 == task) {
            return false;
        }
        let committed = self.lane_commits(task);
        let metadata = committed.get(&Lane::Source).map_or("", |(_, text)| text);
        let Ok(aborted) = self.aborted_commit(task, metadata) else {
            return false;
        };
        let ahead = self.entry_ahead(task).filter(|_| reads_state);
        let torn = aborted.or(ahead);
        if let Some(scope) = torn.filter(|_| self.bug != Some(Bug::TearNotChecked)) {
            if !self.changes.tears.unresolved.contains_key(&task) {
                self.judge(found("torn", format!("task {task} blocks without a tear")));
            }
            if self.random.chance(10) {
                self.undo(task, scope, &committed);
            }
            return false;
        }
        if self.changes.tears.unresolved.remove(&task).is_some() {
            self.changes.tears.repeated.insert(task);
            self.changes.tears.was_missed = true;
        }
        let log = WriteLog::read(metadata).unwrap_or(WriteLog::EMPTY);
        let lanes = LaneCommits::new();
        let mut history = CommitHistory { log, lanes };
        for (lane, (offset, metadata)) in &committed {
            history.set_committed(*lane, *offset, metadata);
        }
        self.transactor(slot)
            .histories
            .restore(Partition(task), epoch, history);
        true
    }

    /// Looks for the last records that a commit names. Fails while one is not stable.
    fn aborted_commit(&self, task: i32, metadata: &str) -> Result<Option<CommitScope>, ()> {
        let Some(records) = NamedRecords::read(metadata) else {
            return Ok(None);
        };
        let scope = &records.scope;
        let others = [
            Topic::Output,
            Topic::StaleOutput,
            Topic::DeadLetter,
            Topic::State,
        ];
        for topic in self.cluster.lanes().map(Topic::from).chain(others) {
            let last_records = match topic {
                Topic::State => records.in_state(&name(topic), Partition(task)),
                Topic::Output | Topic::StaleOutput => records.in_output(&name(topic)),
                _ => records.in_own_topic(&name(topic)),
            };
            for (Partition(partition), last) in last_records {
                let log = self.cluster.log(TopicPartition { topic, partition });
                let named: Vec<_> = log
                    .data(0, log.end())
                    .filter(|(_, stored)| last.matches(&stored.record))
                    .collect();
                if named.iter().any(|(offset, _)| *offset >= log.last_stable()) {
                    return Err(());
                }
                if !named.is_empty()
                    && named
                        .iter()
                        .all(|(_, stored)| !self.cluster.counts(stored.by))
                {
                    return Ok(Some(scope.clone()));
                }
            }
        }
        Ok(None)
    }

    fn entry_ahead(&self, task: i32) -> Option<CommitScope> {
        let mut state = self.committed_records(Topic::State, task).into_iter();
        let entry = state.rfind(|record| record.key.as_deref() == Some(Setting::Commit.key()))?;
        let entry = CommitEntry::from_value(entry.value.as_deref()?)?;
        entry.is_ahead_of(&self.mark(task)?).then_some(entry.scope)
    }

    /// What `redrive repair` does.
    fn undo(&mut self, task: i32, scope: CommitScope, committed: &LaneCommits) {
        let place = |topic| TopicPartition {
            topic,
            partition: task,
        };
        let tiers = self
            .cluster
            .lanes()
            .filter(|lane| matches!(lane, Lane::Tier(_)));
        let tiers: Vec<Lane> = tiers.collect();
        let mut own = tiers
            .iter()
            .map(|tier| Topic::from(*tier))
            .chain([Topic::State, Topic::Cases]);
        if own.any(|topic| {
            let log = self.cluster.log(place(topic));
            log.last_stable() < log.end()
        }) {
            return;
        }
        let now = self.wall(0);
        let case_of = |record: &Record| {
            Some(case::Step::read(record.key.as_ref()?, record.value.as_ref())?.id)
        };
        let entries = |topic| {
            let mut entries = UndoneEntries::new(&scope);
            if self.bug != Some(Bug::TornStateKept) {
                self.committed_records(topic, task)
                    .into_iter()
                    .for_each(|record| entries.add(record));
            }
            entries
        };
        let cases = entries(Topic::Cases).into_case_writes(case_of, now);
        let mut undo = Undo::new(scope.clone(), entries(Topic::State), now);
        for tier in tiers {
            for copy in self.committed_records(tier.into(), task) {
                undo.withdraw(&self.plan.policy.name_of(tier), &copy, now);
            }
        }
        let offsets = undo.offsets(committed).into_iter();
        let offsets = offsets
            .map(|(lane, (offset, text))| (place(lane.into()), offset.0, text))
            .collect();
        let state = undo
            .state
            .into_iter()
            .map(|record| (place(Topic::State), record));
        let cases = cases
            .into_iter()
            .map(|record| (place(Topic::Cases), record));
        self.log_line(format_args!("an operator undoes {scope} of task {task}"));
        self.cluster
            .commit_at_once(state.chain(cases).collect(), offsets);
        self.changes.tears.unresolved.remove(&task);
        self.changes.tears.repeated.insert(task);
        self.reached.insert(Situation::Swarm("torn commit undone"));
    }

    fn lane_commits(&self, task: i32) -> LaneCommits {
        let of_lane = |lane| {
            let committed = self.cluster.committed(TopicPartition::lane(lane, task))?;
            Some((lane, (Offset(committed.offset), committed.metadata.clone())))
        };
        self.cluster.lanes().filter_map(of_lane).collect()
    }

    /// No result of a torn commit is lost, and none is doubled unless its task was restored meanwhile.
    pub(super) fn check_tears(&self) -> Result<(), Finding> {
        let tears = &self.changes.tears;
        let mut results = BTreeMap::new();
        for topic in [Topic::Output, Topic::DeadLetter] {
            for partition in 0..self.plan.partitions {
                let log = self.cluster.log(TopicPartition { topic, partition });
                let committed = log
                    .data(0, log.end())
                    .filter(|(_, stored)| self.cluster.counts(stored.by));
                for root in committed.filter_map(|(_, stored)| stored.origin) {
                    *results.entry((root, topic)).or_insert(0) += 1;
                }
            }
        }
        for root in &tears.affected {
            let count = |topic| results.get(&(*root, topic)).copied().unwrap_or(0);
            let outputs = count(Topic::Output);
            let dead = count(Topic::DeadLetter);
            let expected = outputs_of(&self.plan, *root);
            let has_dead_twin = || {
                let mut dead = results
                    .keys()
                    .filter(|(_, topic)| *topic == Topic::DeadLetter);
                dead.any(|(other, _)| self.are_duplicates(*root, *other))
            };
            let is_dropped = self.plan.policy.order.is_guarded()
                && (self.is_superseded(*root) || has_dead_twin());
            // Behind a stopped key, a record can wait anywhere.
            let is_lost =
                !self.changes.needs_operator && outputs < expected && dead == 0 && !is_dropped;
            let is_doubled = outputs > expected || dead > 1 || outputs > 0 && dead > 0;
            let was_repeated = tears.repeated.contains(&root.place.partition);
            if is_lost && !self.is_held(*root)
                || is_doubled && !Exemption::TornAndRepeated.covers(was_repeated)
            {
                let detail = format!(
                    "{root:?} has {outputs} of {expected} outputs, and {dead} dead letters"
                );
                return found("torn", detail);
            }
        }
        Ok(())
    }

    /// Whether a record of the same key with at least its version was called or verified.
    fn is_superseded(&self, root: RecordOrigin) -> bool {
        let called = &self.changes.tears.called;
        // A record can reach a tier without a call, as after a gap or an unanswered verification.
        let in_source = || {
            let record = &self.cluster.log(root.place).at(root.offset)?.record;
            Some((record.key.clone(), Some(version_of(record)?)))
        };
        let Some((key, version)) = called.get(&root).cloned().or_else(in_source) else {
            return false;
        };
        let mut others = called.iter().filter(|(other, _)| **other != root);
        others.any(|(_, (of, other))| *of == key && *other >= version)
    }

    /// Whether two source records have the same key, version and value.
    fn are_duplicates(&self, one: RecordOrigin, other: RecordOrigin) -> bool {
        let content = |root: RecordOrigin| {
            let record = &self.cluster.log(root.place).at(root.offset)?.record;
            Some((&record.key, version_of(record)?, &record.value))
        };
        content(one).is_some() && content(one) == content(other)
    }

    /// Whether a record still waits in the state topic, behind a stopped key or a gap.
    fn is_held(&self, root: RecordOrigin) -> bool {
        let partition = root.place.partition;
        let log = self.cluster.log(TopicPartition {
            topic: Topic::State,
            partition,
        });
        let committed = log
            .data(0, log.end())
            .filter(|(_, stored)| self.cluster.counts(stored.by));
        let entries: BTreeMap<_, _> = committed
            .map(|(_, stored)| (&stored.record.key, stored.origin))
            .collect();
        entries.values().any(|origin| *origin == Some(root))
    }
}

fn name(topic: Topic) -> TopicName {
    TopicName::new(&topic_name(topic))
}

fn listed(tasks: &[TaskOffsets]) -> Vec<(TopicPartition, i64, String)> {
    let mut offsets = Vec::new();
    for task in tasks {
        for lane in &task.lanes {
            let place = TopicPartition::lane(lane.lane, task.partition.0);
            offsets.push((
                place,
                lane.offset.0,
                format!("{}{}", lane.metadata, lane.history),
            ));
        }
    }
    offsets
}
