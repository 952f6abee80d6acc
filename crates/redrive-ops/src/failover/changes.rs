//! Plans all tasks, and turns the plans into the records and offsets of the transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use bytes::Bytes;

use super::copier::Copier;
use super::decisions::{Decisions, StandIns};
use super::ids::{IdCheck, StoredIds};
use super::imports::{Cause, Import};
use super::mirror::Mirror;
use super::results::{Results, replay_of};
use super::source::{self, Decided, SourcePartition, SourceRecord, Waiting};
use super::strict::{self, Repeats, StoppingLetters, Stops};
use super::{FailoverCounts, FailoverReport, FailoverRequest, TaskReport, copies, cuts};
use crate::dlq::dead_letter::{DeadLetter, origin_headers};
use crate::error::DlqError;
use crate::record::{parsed, record};
use redrive_core::config::policy::Policy;
use redrive_core::operator::case::{CaseFloor, CaseId};
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::position::{
    InitialPartitionCount, Offset, OffsetRange, Partition, TopicId, TopicName,
};
use redrive_core::state::commit_mark::{CommitMark, LaneMark};
use redrive_core::state::failover::{CLOCK_SKEW, MirroredTask, Proof, TaskPlan};
use redrive_core::state::repartition::{StateSnapshot, bases_above_lost_state};
use redrive_core::state::write_log::WriteLog;
use redrive_core::state::{
    LanePosition, PositionAccuracy, StateEntry, base_on_mirror, position_key, stop_key,
};
use redrive_core::text::count::{agreeing, counted};
use redrive_core::time::Timestamp;
use redrive_kafka::admin::failover::{FailoverClient, TopicOffsets};
use redrive_kafka::admin::plan::TopicPlan;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::producer::OutgoingRecord;

/// The last write of each state entry of a task. `None` deletes it.
type Entries = BTreeMap<Bytes, Option<Bytes>>;

/// Copies of records, each with its task.
type Copies = Vec<(Partition, Record)>;

/// The records and the group offsets of the transaction.
type Writes<'a> = (Vec<OutgoingRecord<'a>>, BTreeMap<TopicName, TopicOffsets>);

pub(super) struct Changes {
    plans: BTreeMap<Partition, TaskPlan>,
    /// The copies that become dead letters.
    imports: Vec<Import>,
    /// Those that are held instead, by task.
    held: BTreeMap<Partition, Vec<Record>>,
    stops: Stops,

    floor: CaseFloor,
    now: Timestamp,
}

/// What the tiers and the dead letters of stopped keys show.
struct Stored {
    waiting: Waiting,
    /// The source timestamp of the oldest waiting record of each task.
    oldest_waiting: BTreeMap<Partition, Timestamp>,
    ids: StoredIds,
    stopping: StoppingLetters,
}

impl Stored {
    fn read(mirror: &Mirror<'_>) -> Result<Self, DlqError> {
        let policy = &mirror.client.pipeline.policy;
        let mut waiting = Waiting::new();
        let mut oldest_waiting = BTreeMap::new();
        let mut note_waiting = |task, copy: &Record| {
            if let Some(written) = copies::origin_timestamp(copy)
                && !copies::is_replay(copy)
            {
                let content = copies::content(policy, copy, written);
                waiting.insert(content, copies::origin_offset(copy));
                let oldest = oldest_waiting.entry(task).or_insert(written);
                *oldest = written.min(*oldest);
            }
        };
        let mut ids = StoredIds::default();
        copies::each(mirror, |task, copy| {
            ids.add_copy(policy, &copy);
            note_waiting(task, &copy);
        })?;
        let stopping = StoppingLetters::read(mirror)?;
        for (task, letter) in stopping.letters() {
            note_waiting(task, letter);
        }
        Ok(Self {
            waiting,
            oldest_waiting,
            ids,
            stopping,
        })
    }
}

/// Which repeats keep their idempotency keys.
struct RepeatKeys {
    /// Those whose key does not depend on the offset.
    keeps_portable: bool,
    /// The others too.
    keeps_origins: bool,
}

impl RepeatKeys {
    fn of(mirror: &Mirror<'_>, request: &FailoverRequest, ids: &IdCheck) -> Self {
        let has_sources = mirror.client.pipeline.policy.sources.is_some();
        Self {
            keeps_portable: ids.difference.is_none(),
            // An id with an offset also has the name of the topic.
            keeps_origins: request.offsets_preserved && (has_sources || !mirror.has_prefix()),
        }
    }

    const fn keeps(&self, is_portable: bool) -> bool {
        self.keeps_portable && (is_portable || self.keeps_origins)
    }

    /// Whether these records keep their keys, and so would future ones.
    fn keeps_all<'a>(
        &self,
        policy: &Policy,
        mut records: impl Iterator<Item = &'a SourceRecord>,
    ) -> bool {
        let identity = &policy.identity;
        let has_own_ids = identity.event_id.is_some() || identity.operation_id.is_some();
        self.keeps(has_own_ids || policy.default_id.is_content())
            && records.all(|source_record| self.keeps(source_record.has_portable_key))
    }
}

impl Changes {
    pub(super) fn plan(
        mirror: &Mirror<'_>,
        (group, topics): (&FailoverClient<'_>, &TopicPlan),
        request: &FailoverRequest,
        decisions: &Decisions,
        mut copier: Option<&mut Copier<'_>>,
        report: &mut FailoverReport,
    ) -> Result<Self, DlqError> {
        let since = mirror.since;
        let now = mirror.client.now();
        let policy = &mirror.client.pipeline.policy;
        let Stored {
            waiting,
            oldest_waiting,
            mut ids,
            mut stopping,
        } = Stored::read(mirror)?;
        let mut tasks = source::read(mirror, &oldest_waiting)?;
        let times = tasks
            .values()
            .flat_map(|task| &task.records)
            .map(|source_record| source_record.record.timestamp);
        let from = since.map(|since| times.fold(since, Timestamp::min).minus(CLOCK_SKEW));
        let mut results = Results::read(mirror, from, &mut ids, &mut report.counts)?;
        stopping.keep_unresolved(&results, decisions, policy);
        let letters = stopping.letters();
        let stopped = letters.filter_map(|(_, letter)| copies::content_of(policy, letter));
        let stopped = BTreeSet::from_iter(stopped);
        let missing = copier.as_deref_mut().map(Copier::take_missing);
        let mut missing = missing.unwrap_or_default();
        let mut decided = BTreeMap::new();
        for (partition, task) in &mut tasks {
            task.records
                .extend(missing.remove(partition).into_iter().flatten());
            decided.insert(
                *partition,
                task.prove((&results, decisions), &waiting, &stopped),
            );
        }
        let records = || tasks.values().flat_map(|task| &task.records);
        let ids = ids.check(mirror, (group, topics), records());
        let keys = RepeatKeys::of(mirror, request, &ids);
        report_ids(request, &ids, report);
        report.counts.keeps_keys = keys.keeps_all(policy, records());

        let floor = CaseFloor::at(now);
        let mut changes = Self {
            plans: BTreeMap::new(),
            imports: leave_out(mirror, &decided, copier)?,
            held: BTreeMap::new(),
            stops: Stops::default(),

            floor: results
                .floor
                .map_or(floor, |old| floor.max(CaseFloor(old.0.saturating_add(1)))),
            now,
        };
        let mut in_source = BTreeSet::new();
        let mut repeats = Repeats::default();
        for (partition, task) in tasks {
            let plan = plan_task(mirror, &task, report);
            for source_record in &task.records {
                let is_repeat = plan.repeats.contains(&source_record.record.offset);
                if is_repeat && policy.order.is_strict() {
                    repeats.add(partition, source_record, &waiting);
                }
                let counts = &mut report.counts;
                counts.new_keys_at_most +=
                    usize::from(is_repeat && !keys.keeps(source_record.has_portable_key));
                counts.assumed_finished_at_least += usize::from(
                    since.is_some() && !is_repeat && source_record.record.proof == Proof::Finished,
                );
                let copies = source_record
                    .contents
                    .iter()
                    .filter(|content| waiting.contains_key(content));
                if copies.filter(|content| in_source.insert(**content)).count() > 0 {
                    counts.waiting_restarted +=
                        usize::from(is_repeat && source_record.record.proof == Proof::Missing);
                }
            }
            changes.plans.insert(partition, plan);
        }

        changes.stops = stopping.into_stops(mirror, (&repeats, &in_source), &mut results, now);

        report
            .warnings
            .extend(changes.stops.released.iter().map(released_warning));
        let orphans = find_orphans(mirror, &in_source, &results)?;
        let mut stand_ins = stand_ins(&decided, &changes.plans);
        let orphans = undecided(policy, orphans, decisions, &mut stand_ins);
        let lost = results.lost_letters.into_values().collect();
        let lost = undecided(policy, lost, decisions, &mut stand_ins);
        changes.imports.extend(stand_ins.into_imports());
        report.counts.decided_dead_lettered = changes.imports.len();
        changes.add_orphans(policy, (orphans, lost), &repeats, &mut report.counts);
        report.warnings.extend(decisions.warnings());
        report.warnings.extend(changes.undone_decisions(mirror));
        count_requests(mirror, &mut report.counts);
        Ok(changes)
    }

    /// Holds each orphan if its key allows that, and otherwise makes it a dead letter. `lost` has the
    /// dead letters of the replays without a result, which are needed if those have left no copy.
    fn add_orphans(
        &mut self,
        policy: &Policy,
        (orphans, mut lost): (Copies, Copies),
        repeats: &Repeats,
        counts: &mut FailoverCounts,
    ) {
        let case_of = |copy: &Record| parsed::<CaseId>(copy, &name::CASE);
        let copied = BTreeSet::from_iter(orphans.iter().filter_map(|(_, copy)| case_of(copy)));
        lost.retain(|(_, letter)| case_of(letter).is_none_or(|case| !copied.contains(&case)));
        for (task, copy) in orphans {
            if strict::can_hold(task, &copy, repeats, policy) {
                counts.waiting_restarted += 1;
                self.held.entry(task).or_default().push(copy);
            } else {
                lost.push((task, copy));
            }
        }
        counts.waiting_dead_lettered = lost.len();
        let cause = Cause::Waiting;
        let imports = lost.into_iter();
        self.imports
            .extend(imports.map(|(task, copy)| Import { task, copy, cause }));
    }

    /// The warnings about the requests that operators must repeat.
    fn undone_decisions(&self, mirror: &Mirror<'_>) -> impl Iterator<Item = String> {
        let skips: usize = self.plans.values().map(|plan| plan.skips_undone).sum();
        let entries = self.plans.keys().flat_map(|task| mirror.entries(*task));
        let backlogs = entries.filter(|(entry, _)| {
            matches!(entry, StateEntry::Blockers { blockers: Some(blockers), .. }
                if blockers.given_up.as_ref().is_some_and(|backlog| backlog.last_deferred.is_some()))
        });
        let backlogs = backlogs.count();
        let skips = (skips > 0).then(|| format!(
            "the repeats of {} start before skipped versions, and then wait for those\n\
             hint: after the catch-up, find the keys with `redrive versions ls --held`, and skip the versions again",
            counted(skips, "key")
        ));
        let backlogs = (backlogs > 0).then(|| format!(
            "the deferred records in the given-up backlog of {} cannot be told from other records, and are handled\n\
             hint: pause the pipeline before you start the workers if the handler must not get them",
            counted(backlogs, "key")
        ));
        skips.into_iter().chain(backlogs)
    }

    /// All topics must exist by now.
    pub(super) fn into_writes<'a>(
        self,
        mirror: &Mirror<'a>,
        group: &FailoverClient<'_>,
    ) -> Result<Writes<'a>, OpsError> {
        let pipeline = &mirror.client.pipeline;
        let now = self.now;
        let count = u32::try_from(self.plans.len()).unwrap_or(u32::MAX);
        let founding = InitialPartitionCount(count);
        let mut state: BTreeMap<Partition, Entries> = BTreeMap::new();
        for (task, plan) in &self.plans {
            state.insert(*task, entries_of(mirror, *task, plan));
        }
        for ((task, key), stop) in &self.stops.keys {
            let entries = state.entry(*task).or_default();
            entries.insert(stop_key(key), Some(stop.to_bytes()));
        }

        let mut offsets: BTreeMap<TopicName, TopicOffsets> = BTreeMap::new();
        for lane in &mirror.lanes {
            let id = group.topic_id(&lane.topic)?;
            for (task, plan) in &self.plans {
                let end = end_of(mirror, &lane.topic, *task);
                let (offset, metadata) = if lane.name == "source" {
                    let metadata = source_metadata(mirror, (*task, founding), plan, id);
                    (plan.resume.unwrap_or(end), metadata)
                } else {
                    (
                        end,
                        id.map(|id| LaneMark(id).to_string()).unwrap_or_default(),
                    )
                };
                let position = LanePosition {
                    offset,
                    standing: PositionAccuracy::Exact,
                    at: now,
                    founding,
                    topic: lane.topic.clone(),
                    id,
                };
                let entries = state.entry(*task).or_default();
                entries.insert(position_key(&lane.name), Some(position.to_bytes()));
                let of_topic = offsets.entry(lane.topic.clone()).or_default();
                of_topic.insert(*task, (offset, metadata));
            }
        }
        if let Some(count) = NonZeroU32::new(count)
            && pipeline.policy.order.uses_offsets()
        {
            for put in bases_above_lost_state(&bases_of(mirror), count, now) {
                let end = end_of(mirror, &pipeline.source, put.partition);
                let value = put.value.and_then(|value| base_on_mirror(&value, end));
                state
                    .entry(put.partition)
                    .or_default()
                    .insert(put.key, value);
            }
        }

        let mut records = Vec::new();
        for (task, entries) in state {
            let (key, value) = self.floor.entry();
            records.push((
                &pipeline.cases.name,
                task,
                record(now, Some(key), Some(value), Vec::new()),
            ));
            let write = |(key, value)| {
                (
                    &pipeline.state.name,
                    task,
                    record(now, Some(key), value, Vec::new()),
                )
            };
            records.extend(
                entries
                    .into_iter()
                    .chain([self.floor.state_entry()])
                    .map(write),
            );
        }
        for (task, copies) in self.held {
            let entries = strict::hold(copies, &pipeline.policy, now).into_iter();
            records.extend(entries.map(|entry| (&pipeline.state.name, task, entry)));
        }
        let steps = self.stops.steps.into_iter();
        records.extend(steps.map(|(task, step)| (&pipeline.cases.name, task, step)));
        let import = |import: Import| (&pipeline.replay.name, import.task, import.into_record(now));
        records.extend(self.imports.into_iter().map(import));
        let logs = cuts::next_logs(mirror, &records, now)?;
        for (task, (_, metadata)) in offsets.values_mut().flatten() {
            if let Some(word) = logs.get(task).and_then(WriteLog::to_word) {
                *metadata = format!("{metadata} {word}");
            }
        }
        Ok((records, offsets))
    }
}

/// Keeps the decided records out of an input topic. Returns the imports of the records before edits.
fn leave_out(
    mirror: &Mirror<'_>,
    decided: &BTreeMap<Partition, Decided<'_>>,
    copier: Option<&mut Copier<'_>>,
) -> Result<Vec<Import>, OpsError> {
    let mut places = BTreeSet::new();
    let mut before_edit = BTreeSet::new();
    for (task, decided) in decided {
        places.extend(decided.by_offset.keys().map(|offset| (*task, *offset)));
        before_edit.extend(decided.before_edit.iter().map(|offset| (*task, *offset)));
    }
    places.extend(&before_edit);
    let range = |log: &OffsetRange| {
        let offsets = &decided.get(&log.partition)?.before_edit;
        Some(OffsetRange {
            from: *offsets.first()?,
            to: offsets.last()?.next().min(log.to),
            ..log.clone()
        })
    };
    let policy = &mirror.client.pipeline.policy;
    let mut imports = Vec::new();
    let mut take = |task: Partition, record: Record| {
        if before_edit.contains(&(task, record.offset)) {
            let letter = DeadLetter::of_source(policy, task, record);
            let origin = origin_headers(&letter.id.origin, letter.case.born);
            let mut copy = letter.record;
            if copies::origin_offset(&copy).is_none() {
                copy.headers.extend(origin);
            }
            let cause = Cause::BeforeEdit;
            imports.push(Import { task, copy, cause });
        }
    };
    let ranges = Vec::from_iter(mirror.source().iter().filter_map(range));
    mirror.client.logs.read_all(&ranges, &mut take)?;
    if let Some(copier) = copier {
        for (task, copy) in copier.leave_out(&places) {
            take(task, copy);
        }
    }
    Ok(imports)
}

/// The dead letters of the decided source records that would have been repeated.
fn stand_ins<'a>(
    decided: &BTreeMap<Partition, Decided<'a>>,
    plans: &BTreeMap<Partition, TaskPlan>,
) -> StandIns<'a> {
    let mut stand_ins = StandIns::default();
    for (task, decided) in decided {
        let displaced = plans.get(task).into_iter().flat_map(|plan| &plan.displaced);
        let displaced = displaced.filter_map(|offset| decided.by_offset.get(offset));
        for decision in displaced.chain(&decided.without_result).copied() {
            stand_ins.add(decision);
        }
    }
    stand_ins
}

/// Returns the copies of the records without a decision. The others may lack its value or its reason, so
/// their stand-ins replace them.
fn undecided<'a>(
    policy: &Policy,
    mut copies: Copies,
    decisions: &'a Decisions,
    stand_ins: &mut StandIns<'a>,
) -> Copies {
    copies.retain(|(_, copy)| match decisions.of_copy(policy, copy) {
        Some(decision) => {
            stand_ins.add(decision);
            false
        }
        None => true,
    });
    copies
}

/// Reports how the ids of the source records compare with the stored ones.
fn report_ids(request: &FailoverRequest, ids: &IdCheck, report: &mut FailoverReport) {
    if request.offsets_preserved && ids.moved > 0 {
        report.refusals.push(format!(
            "{} than on the old cluster\nhint: remove --offsets-preserved",
            agreeing(
                ids.moved,
                "record has another offset",
                "records have other offsets"
            )
        ));
    }
    let why = ids.difference.iter();
    report
        .warnings
        .extend(why.map(|why| format!("all repeats count as new keys: {why}")));
    report.counts.ids_confirmed = ids.confirmed;
}

fn released_warning(case: &CaseId) -> String {
    format!(
        "case `{case}` no longer stops its key, because the source lacks its record and earlier ones repeat\n\
         hint: replay it after the catch-up, and before the producers write that key again"
    )
}

/// The waiting copies that no source record will replace, by task and in the order of their origins.
fn find_orphans(
    mirror: &Mirror<'_>,
    in_source: &BTreeSet<u128>,
    results: &Results,
) -> Result<Copies, DlqError> {
    let policy = &mirror.client.pipeline.policy;
    // A record has a copy in every tier that it has passed.
    let mut orphans = BTreeMap::new();
    copies::each(mirror, |task, copy| {
        let content = copies::content_of(policy, &copy);
        let id = if !copies::is_replay(&copy) {
            content.filter(|content| !in_source.contains(content))
        } else if copies::is_lost_replay(&copy, results) {
            replay_of(&copy)
        } else {
            None
        };
        if let Some(id) = id
            && !results.has_ended(policy, &copy)
        {
            let origin = (
                copies::origin_timestamp(&copy),
                copies::origin_offset(&copy),
            );
            orphans.insert((task, origin, id), copy);
        }
    })?;
    let orphans = orphans.into_iter();
    Ok(orphans.map(|((task, ..), copy)| (task, copy)).collect())
}

fn plan_task(mirror: &Mirror<'_>, task: &SourcePartition, report: &mut FailoverReport) -> TaskPlan {
    let partition = task.log.partition;
    let counts = &mut report.counts;
    let mut applied = BTreeMap::new();
    let mut attempts = BTreeMap::new();
    for (entry, record) in mirror.entries(partition) {
        if let StateEntry::Attempts(key) = entry {
            attempts.extend(record.value.as_deref().map(|value| (key, value)));
        }
        counts.paused_tasks += usize::from(matches!(entry, StateEntry::Pause(_)));
        counts.tasks_with_paused_tenants += usize::from(entry == StateEntry::PausedTenants);
        if let StateEntry::Applied {
            key,
            applied: Some(version),
        } = entry
        {
            applied.insert(key, version);
        }
    }
    let stored = BTreeSet::from_iter(applied.keys().copied());
    let history = mirror.history.get(&partition).into_iter();
    let skips = history.flat_map(|history| &history.skips);
    let mirrored = MirroredTask {
        log: task.log.clone(),
        records: task
            .records
            .iter()
            .map(|source_record| source_record.record.clone())
            .collect(),
        applied,
        attempts,
        skips: skips.map(|(key, skips)| (key.as_ref(), skips)).collect(),
        checkpointed_at: mirror
            .checkpoint(partition, "source")
            .map(|checkpoint| checkpoint.at),
        since: mirror.since,
    };
    let mut plan = mirrored.plan(&mirror.client.pipeline.policy.order, mirror.client.now());
    // The offsets of the records that an input topic still lacks are only estimates.
    let end = task.log.to;
    let finished = plan.finished.ranges().iter();
    plan.finished = finished
        .map(|range| range.start..range.end.min(end))
        .collect();
    plan.resume = plan.resume.filter(|offset| *offset < end);
    counts.versions += stored
        .iter()
        .filter(|key| !plan.applied.contains_key(**key))
        .count();
    counts.versions += plan.applied.values().flatten().count();
    counts.versions_lowered += plan.lowered;
    counts.repeats_at_most += plan.repeats.len();
    counts.deferred_at_most += task.deferred.count;
    let records = task
        .records
        .iter()
        .map(|source_record| &source_record.record);
    let repeats = records.filter(|record| plan.repeats.contains(&record.offset));
    report.tasks.push(TaskReport {
        partition: partition.0,
        resume_at: plan.resume.unwrap_or(task.log.to).0,
        end: task.log.to.0,
        complete_until: mirror.cut(partition).map(|cut| cut.written.to_rfc3339()),
        oldest_repeat: repeats
            .map(|record| record.timestamp)
            .min()
            .map(Timestamp::to_rfc3339),
        repeats_at_most: plan.repeats.len(),
    });
    plan
}

fn count_requests(mirror: &Mirror<'_>, counts: &mut FailoverCounts) {
    for lane in mirror.lanes.iter().filter(|lane| lane.name == "control") {
        for log in mirror.log(&lane.topic) {
            let next = lane.offsets.get(&log.partition).map(|(next, _)| *next);
            counts.requests_dropped_at_most += log.to.since(next.unwrap_or(log.from));
        }
    }
}

fn entries_of(mirror: &Mirror<'_>, task: Partition, plan: &TaskPlan) -> Entries {
    let mirrored = mirror.entries(task);
    let mirrored =
        mirrored.filter_map(|(_, record)| record.key.as_ref().zip(record.value.as_ref()));
    let complete_until = mirror.cut(task).map(|cut| cut.written);
    plan.entries(
        &mirror.client.pipeline.policy.order,
        mirrored,
        complete_until,
    )
}

fn source_metadata(
    mirror: &Mirror<'_>,
    (task, initial_partitions): (Partition, InitialPartitionCount),
    plan: &TaskPlan,
    topic: Option<TopicId>,
) -> String {
    let mut entries = mirror.entries(task);
    plan.metadata(CommitMark {
        topic,
        paused: entries.any(|(entry, _)| matches!(entry, StateEntry::Pause(_))),
        lost: mirror.mark(task).and_then(|mark| mark.lost),
        ..plan.mark(&mirror.client.pipeline.policy, initial_partitions)
    })
}

/// The entries that show how far the versions of `version = "offset"` have come.
fn bases_of(mirror: &Mirror<'_>) -> StateSnapshot {
    let mut snapshot = StateSnapshot::default();
    for task in mirror.source().iter().map(|log| log.partition) {
        for (entry, record) in mirror.entries(task) {
            if matches!(entry, StateEntry::OffsetBase | StateEntry::Position { .. }) {
                let key = record.key.as_deref().unwrap_or_default();
                snapshot.take(task, key, record.value.as_deref(), Vec::new);
            }
        }
    }
    snapshot
}

/// The end of a partition when the mirror was read. A partition that was created since is empty.
fn end_of(mirror: &Mirror<'_>, topic: &TopicName, task: Partition) -> Offset {
    let log = mirror.log(topic).iter().find(|log| log.partition == task);
    log.map_or(Offset(0), |log| log.to)
}
