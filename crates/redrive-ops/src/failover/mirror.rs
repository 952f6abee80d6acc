//! The positions and the state that a mirror has of one pipeline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::FailoverRequest;
use super::history::StateHistory;
use super::liveness::is_mirrormakers;
use crate::client::PipelineClient;
use crate::ranges;
use redrive_core::config::policy::Policy;
use redrive_core::operator::case::{CasePlacement, CasePlacements, case_of};
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::headers::renewed;
use redrive_core::record::headers::report::RETURN;
use redrive_core::record::position::{Lane, Offset, OffsetRange, Partition, TopicId, TopicName};
use redrive_core::state::commit_mark::{CommitMark, LaneMark};
use redrive_core::state::failover::CLOCK_SKEW;
use redrive_core::state::provenance::{IdMatches, Provenance};
use redrive_core::state::write_log::{Cut, WriteLog};
use redrive_core::state::{LanePosition, Setting, StateEntry, position_key};
use redrive_core::time::{Timestamp, format_duration};
use redrive_kafka::admin::failover::{FailoverClient, TopicOffsets};
use redrive_kafka::admin::plan::TopicPlan;
use redrive_kafka::client::error::OpsError;
use redrive_topology::model::Pipeline;

const EARLIEST: Timestamp = Timestamp::from_millis(0);

/// The offsets that are read at first to find the last record of a partition.
const TAIL_OFFSETS: u64 = 64;

/// The topic of a lane, which may be a tier that the topology no longer has.
pub(super) struct MirroredLane {
    pub(super) name: String,
    pub(super) topic: TopicName,
    id: Option<TopicId>,
    /// The group's offsets, as the mirror has translated them.
    pub(super) offsets: TopicOffsets,
}

pub(super) struct Mirror<'a> {
    pub(super) client: &'a PipelineClient,
    pub(super) lanes: Vec<MirroredLane>,
    /// The ranges of the source, of redrive's own topics and of the mirror's. A missing topic has none.
    logs: BTreeMap<TopicName, Vec<OffsetRange>>,
    /// The ranges of the outputs, which others may write to meanwhile.
    pub(super) outputs: BTreeMap<TopicName, Vec<OffsetRange>>,
    pub(super) topic_names: BTreeSet<String>,
    /// What the mirror has put before the names of the topics.
    prefix: String,
    /// `--since`, or an earlier time if the mirror lacks the records that were waiting then.
    pub(super) since: Option<Timestamp>,
    /// What `--since` states, or else what the commits prove.
    cuts: BTreeMap<Partition, Cut>,
    /// The live entries of each task, by key.
    state: BTreeMap<Partition, BTreeMap<Bytes, Record>>,
    /// The held, deferred and stop entries that were live at the cut, but are no longer. Their records
    /// can be much older than that, and still have results that the mirror lacks.
    released: BTreeMap<Partition, Vec<Record>>,
    pub(super) history: BTreeMap<Partition, StateHistory>,
}

impl MirroredLane {
    fn is_tier(&self) -> bool {
        !["source", "control", "replay"].contains(&self.name.as_str())
    }
}

impl<'a> Mirror<'a> {
    pub(super) fn read(
        client: &'a PipelineClient,
        group: &FailoverClient<'_>,
        topics: &TopicPlan,
        request: &FailoverRequest,
    ) -> Result<Self, OpsError> {
        let pipeline = &client.pipeline;
        let mut mirror = Self {
            client,
            lanes: Vec::new(),
            logs: BTreeMap::new(),
            outputs: BTreeMap::new(),
            topic_names: group.topic_names()?,
            prefix: String::new(),
            since: None,
            cuts: BTreeMap::new(),
            state: BTreeMap::new(),
            released: BTreeMap::new(),
            history: BTreeMap::new(),
        };
        for step in topics.steps() {
            if let Some(lane) = step.lane(&pipeline.source) {
                let topic = TopicName::new(&step.topic);
                let log = ranges::existing(&client.logs, &topic)?;
                mirror.lanes.push(MirroredLane {
                    name: lane.to_owned(),
                    id: group.topic_id(&topic)?,
                    offsets: offsets_of(group, &log)?,
                    topic: topic.clone(),
                });
                mirror.logs.insert(topic, log);
            }
        }
        for topic in [&pipeline.state, &pipeline.cases, &pipeline.dead_letter] {
            let log = ranges::existing(&client.logs, &topic.name)?;
            mirror.logs.insert(topic.name.clone(), log);
        }
        mirror.assume_finished_before(request.since);
        mirror.read_state()?;
        if mirror.lacks_waiting_records() {
            let wait = longest_wait(&pipeline.policy);
            let widened =
                |since: Timestamp| wait.map_or(EARLIEST, |wait| since.minus(wait).max(EARLIEST));
            mirror.assume_finished_before(request.since.map(widened));
        }
        mirror.prefix = mirror.find_prefix();
        for name in &mirror.topic_names {
            if is_mirrormakers(name, &mirror.topic_names) && !request.ignore_heartbeats
                || mirror.is_copied(name)
            {
                let topic = TopicName::new(name);
                let log = ranges::existing(&client.logs, &topic)?;
                mirror.logs.insert(topic, log);
            }
        }
        for topic in outputs_of(pipeline) {
            let prefixed = format!("{}{topic}", mirror.prefix);
            let mirrored = mirror.topic_names.get(&prefixed);
            let topic = mirrored.map_or_else(|| topic.clone(), |name| TopicName::new(name));
            let log = ranges::existing(&client.logs, &topic)?;
            mirror.outputs.insert(topic, log);
        }
        Ok(mirror)
    }

    fn assume_finished_before(&mut self, since: Option<Timestamp>) {
        self.since = since;
        if let Some(written) = since {
            let cut = Cut {
                written,
                due: since,
            };
            self.cuts = self
                .source()
                .iter()
                .map(|log| (log.partition, cut))
                .collect();
        }
    }

    /// Whether the state or a tier was not mirrored at all.
    fn lacks_waiting_records(&self) -> bool {
        let is_missing = |lane: &MirroredLane| {
            let has_read = |log: &OffsetRange| {
                let position = self.checkpoint(log.partition, &lane.name);
                position.is_some_and(|checkpoint| checkpoint.offset > Offset(0))
            };
            self.log(&lane.topic).iter().all(|log| log.to == Offset(0))
                && self.source().iter().any(has_read)
        };
        !self.has_state()
            || self
                .lanes
                .iter()
                .filter(|lane| lane.is_tier())
                .any(is_missing)
    }

    /// The warning that more is repeated than `--since` says.
    pub(super) fn widening(&self) -> Option<String> {
        if self.since.is_none() || !self.lacks_waiting_records() {
            return None;
        }
        let from = match longest_wait(&self.client.pipeline.policy) {
            Some(wait) => format!(
                "`retry.deadline` ({}) before --since, which must precede any pause or outage",
                format_duration(wait)
            ),
            None => {
                "the beginning of the source, because a record can wait for any time".to_owned()
            }
        };
        Some(format!(
            "the waiting records were not mirrored, so the repeats start at {from}"
        ))
    }

    /// The warning that the group has no offsets here.
    pub(super) fn without_offsets(&self) -> Option<String> {
        let mut tasks = self.source().iter().map(|log| log.partition);
        tasks.all(|task| self.committed(task).is_none()).then(|| format!(
            "no offsets of group `{}` were mirrored, so more records are handled again\n\
             hint: in MirrorMaker 2, check `groups`, `sync.group.offsets.enabled` and `refresh.groups.interval.seconds`",
            self.client.pipeline.group
        ))
    }

    fn find_prefix(&self) -> String {
        let pipeline = &self.client.pipeline;
        let prefixes = self
            .old_sources()
            .filter_map(|old| pipeline.source.as_str().strip_suffix(old.as_str()));
        // After a drill, some checkpoints have the names of this cluster.
        let longest = prefixes.max_by_key(|prefix| prefix.len());
        longest
            .unwrap_or_else(|| pipeline.topic_prefix())
            .to_owned()
    }

    pub(super) const fn has_prefix(&self) -> bool {
        !self.prefix.is_empty()
    }

    /// The name that a mirrored topic had on the old cluster.
    pub(super) fn old_name(&self, topic: &TopicName) -> TopicName {
        let name = topic.as_str();
        TopicName::new(name.strip_prefix(&self.prefix).unwrap_or(name))
    }

    /// The source that each task's checkpoint names.
    pub(super) fn old_sources(&self) -> impl Iterator<Item = TopicName> {
        let logs = self.source().iter();
        logs.filter_map(|log| Some(self.checkpoint(log.partition, "source")?.topic))
    }

    pub(super) fn has_state(&self) -> bool {
        self.old_sources().next().is_some()
    }

    pub(super) fn has_unreadable_state(&self) -> bool {
        let mut all = self.state.values().flat_map(BTreeMap::values);
        all.any(|record| entry_of(record).is_none() && !is_foreign(record))
    }

    /// Returns the tasks of which compaction has removed a record that was held after the cut.
    fn read_state(&mut self) -> Result<BTreeSet<Partition>, OpsError> {
        let mut compacted = BTreeSet::new();
        let mut state: BTreeMap<Partition, BTreeMap<Bytes, Record>> = BTreeMap::new();
        let mut released: BTreeMap<Partition, Vec<Record>> = BTreeMap::new();
        let mut history: BTreeMap<Partition, StateHistory> = BTreeMap::new();
        self.each(&self.client.pipeline.state.name, None, |task, record| {
            let since = self.cut(task).map(|cut| cut.written);
            let entries = state.entry(task).or_default();
            if since.is_some_and(|since| record.timestamp >= since)
                && is_lone_release(entries, &record)
            {
                compacted.insert(task);
            }
            history
                .entry(task)
                .or_default()
                .add(entries, &record, since);
            let old = apply(entries, record, since);
            released.entry(task).or_default().extend(old);
        })?;
        self.state = state;
        self.released = released;
        self.history = history;
        Ok(compacted)
    }

    pub(super) fn set_cuts(&mut self, cuts: BTreeMap<Partition, Cut>) -> Result<(), OpsError> {
        self.cuts = cuts;
        if !self.cuts.is_empty() {
            let compacted = self.read_state()?;
            self.cuts.retain(|task, _| !compacted.contains(task));
        }
        Ok(())
    }

    pub(super) fn cut(&self, task: Partition) -> Option<Cut> {
        self.cuts.get(&task).copied()
    }

    /// The newest log of a task, which covers the offsets of all lanes that have one.
    pub(super) fn write_log(&self, task: Partition) -> Option<WriteLog> {
        let logs = self
            .lanes
            .iter()
            .filter_map(|lane| self.write_log_of(lane, task));
        logs.max_by_key(WriteLog::at)
    }

    /// The log beside a lane's offset, if it has the history of the source's.
    pub(super) fn write_log_of(&self, lane: &MirroredLane, task: Partition) -> Option<WriteLog> {
        let of_source = WriteLog::read(&self.committed(task)?.1)?;
        WriteLog::read(&lane.offsets.get(&task)?.1).filter(|log| log.has_history_of(&of_source))
    }

    /// Tells the records whose timestamps show how far the mirror has copied a topic that others
    /// write to. They may use any timestamp, and may already be running on this cluster.
    pub(super) fn shows_progress(&self) -> impl Fn(&Record) -> bool {
        let logs = self
            .source()
            .iter()
            .filter_map(|log| self.write_log(log.partition));
        let until = logs.map(|log| log.at().minus(CLOCK_SKEW)).max();
        move |record| {
            until.is_none_or(|until| record.timestamp <= until)
                && record
                    .headers
                    .iter()
                    .any(|header| header.name == name::EVENT_ID || header.name == RETURN)
        }
    }

    /// Whether retention has deleted retries of a task that the mirrored offsets have not passed.
    pub(super) fn has_expired_retries(&self, task: Partition) -> bool {
        self.lanes.iter().filter(|lane| lane.is_tier()).any(|lane| {
            let next = lane.offsets.get(&task).map_or(Offset(0), |(next, _)| *next);
            self.log(&lane.topic)
                .iter()
                .any(|log| log.partition == task && next < log.from)
        })
    }

    pub(super) fn log(&self, topic: &TopicName) -> &[OffsetRange] {
        let log = self.logs.get(topic).or_else(|| self.outputs.get(topic));
        log.map_or(&[], Vec::as_slice)
    }

    /// The ranges of the topics that the mirror writes to, without the outputs.
    pub(super) fn watched_logs(&self) -> impl Iterator<Item = (&TopicName, &Vec<OffsetRange>)> {
        self.logs.iter()
    }

    /// The range of each task's source partition.
    pub(super) fn source(&self) -> &[OffsetRange] {
        self.log(&self.client.pipeline.source)
    }

    /// Whether the topic is the mirror of one of the pipeline's `sources`.
    pub(super) fn is_copied(&self, topic: &str) -> bool {
        let pipeline = &self.client.pipeline;
        let old = topic.strip_prefix(&self.prefix);
        let is_own =
            |name: &str| self.has_prefix() && name.starts_with(&format!("{}.", pipeline.group));
        let found = pipeline.policy.sources.as_ref().zip(old);
        found.is_some_and(|(sources, old)| sources.matches(old) && !is_own(old))
    }

    /// The ranges of the topics that `sources` matches.
    pub(super) fn copied_logs(&self) -> impl Iterator<Item = (&TopicName, &Vec<OffsetRange>)> {
        self.logs
            .iter()
            .filter(|(topic, _)| self.is_copied(topic.as_str()))
    }

    /// Passes the records of a topic of the pipeline to `take`, from the first one of `since` or later.
    pub(super) fn each(
        &self,
        topic: &TopicName,
        since: Option<Timestamp>,
        take: impl FnMut(Partition, Record),
    ) -> Result<(), OpsError> {
        let ranges = ranges::since(&self.client.logs, self.log(topic).to_vec(), since)?;
        self.client.logs.read_all(&ranges, take)
    }

    /// Passes each dead letter to `take`, with the task that has its case.
    pub(super) fn each_letter(
        &self,
        mut take: impl FnMut(Partition, Record),
    ) -> Result<(), OpsError> {
        let pipeline = &self.client.pipeline;
        let mut placements = CasePlacements::default();
        self.each(&pipeline.cases.name, None, |on, entry| {
            let key = entry.key.as_deref().unwrap_or_default();
            if let Some(placement) = CasePlacement::read(key, entry.value.as_deref()) {
                placements.take(on, entry.offset, placement);
            }
        })?;
        let topic = &pipeline.dead_letter.name;
        self.each(topic, None, |on, letter| {
            let moved = placements.task_of(&case_of(topic, on, &letter), on);
            take(moved.unwrap_or(on), renewed::original(letter));
        })
    }

    /// The last record in each range that has any. Transaction markers and aborted records can follow it.
    pub(super) fn last_records(
        &self,
        mut ranges: Vec<OffsetRange>,
    ) -> Result<BTreeMap<Partition, Record>, OpsError> {
        let mut last = BTreeMap::new();
        let mut length = TAIL_OFFSETS;
        ranges.retain(|range| range.from < range.to);
        while !ranges.is_empty() {
            let tail = |range: &OffsetRange| ranges::tail(range, length);
            let tails = Vec::from_iter(ranges.iter().map(tail));
            self.client.logs.read_all(&tails, |partition, record| {
                last.insert(partition, record);
            })?;
            ranges.retain(|range| {
                !last.contains_key(&range.partition) && tail(range).from > range.from
            });
            length = length.saturating_mul(TAIL_OFFSETS);
        }
        Ok(last)
    }

    /// The live state entries of a task, without those that cannot be read.
    pub(super) fn entries(
        &self,
        task: Partition,
    ) -> impl Iterator<Item = (StateEntry<'_>, &Record)> {
        let records = self.state.get(&task).into_iter().flat_map(BTreeMap::values);
        records.filter_map(|record| Some((entry_of(record)?, record)))
    }

    pub(super) fn released(
        &self,
        task: Partition,
    ) -> impl Iterator<Item = (StateEntry<'_>, &Record)> {
        let records = self.released.get(&task).into_iter().flatten();
        records.filter_map(|record| Some((entry_of(record)?, record)))
    }

    pub(super) fn checkpoint(&self, task: Partition, lane: &str) -> Option<LanePosition> {
        let record = self.state.get(&task)?.get(&position_key(lane))?;
        let StateEntry::Position { position, .. } = entry_of(record)? else {
            return None;
        };
        position
    }

    /// The group's offset in a task's source partition, and its metadata.
    pub(super) fn committed(&self, task: Partition) -> Option<&(Offset, String)> {
        let source = self.lanes.iter().find(|lane| lane.name == "source")?;
        source.offsets.get(&task)
    }

    pub(super) fn mark(&self, task: Partition) -> Option<CommitMark> {
        self.committed(task)?.1.parse().ok()
    }

    /// The pipeline is from another cluster if any of its tasks is.
    pub(super) fn provenance(&self) -> Provenance {
        let of_task = |task| {
            let (offsets, checkpoints) = self.id_matches(task);
            if self.has_failed_over(task) {
                Provenance::after_failover(offsets, checkpoints)
            } else {
                Provenance::of(offsets, checkpoints)
            }
        };
        let tasks = self.source().iter().map(|log| of_task(log.partition));
        tasks.max().unwrap_or(Provenance::Unknown)
    }

    /// Whether some position was stored on this cluster.
    pub(super) fn has_local_positions(&self) -> bool {
        self.source().iter().any(|log| {
            let (offsets, checkpoints) = self.id_matches(log.partition);
            offsets.has_match() || checkpoints.has_match()
        })
    }

    /// Those of the group's offsets, and those of the checkpoints.
    fn id_matches(&self, task: Partition) -> (IdMatches, IdMatches) {
        let mut offsets = IdMatches::default();
        let mut checkpoints = IdMatches::default();
        for lane in &self.lanes {
            let (kind, committed) = if lane.name == "source" {
                (Lane::Source, self.mark(task).and_then(|mark| mark.topic))
            } else {
                let mark = lane
                    .offsets
                    .get(&task)
                    .and_then(|(_, metadata)| metadata.parse().ok());
                (Lane::Replay, mark.map(|LaneMark(id)| id))
            };
            offsets.add(kind, committed, lane.id);
            let noted = self.checkpoint(task, &lane.name);
            let noted =
                noted.filter(|noted| self.client.pipeline.may_mirror(&lane.topic, &noted.topic));
            checkpoints.add(kind, noted.and_then(|noted| noted.id), lane.id);
        }
        (offsets, checkpoints)
    }

    fn has_failed_over(&self, task: Partition) -> bool {
        let entries = self.state.get(&task);
        entries.is_some_and(|entries| entries.contains_key(Setting::CaseFloor.key()))
    }

    /// A topic whose end or group offsets have moved since the mirror was read. Producers may write to
    /// a source, unless its records would take old ids, or it is one that the copier will not read.
    pub(super) fn changed_topic(
        &self,
        group: &FailoverClient<'_>,
        request: &FailoverRequest,
    ) -> Result<Option<&TopicName>, OpsError> {
        let pipeline = &self.client.pipeline;
        let is_source = |topic: &TopicName| match pipeline.policy.sources {
            Some(_) => self.is_copied(topic.as_str()) && !self.has_prefix(),
            None => *topic == pipeline.source,
        };
        let ends = |log: &[OffsetRange]| Vec::from_iter(log.iter().map(|range| range.to));
        let watched = self.watched_logs();
        for (topic, log) in
            watched.filter(|(topic, _)| request.keep_origin_ids || !is_source(topic))
        {
            if ends(&ranges::existing(&self.client.logs, topic)?) != ends(log) {
                return Ok(Some(topic));
            }
        }
        for lane in &self.lanes {
            if offsets_of(group, self.log(&lane.topic))? != lane.offsets {
                return Ok(Some(&lane.topic));
            }
        }
        Ok(None)
    }
}

/// How long a record can wait after it was first read. `Retry-After` can lengthen any schedule.
fn longest_wait(policy: &Policy) -> Option<Duration> {
    let is_unbounded = policy.order.holds() || policy.due.is_some() || policy.tenants.is_some();
    (!is_unbounded).then_some(policy.deadline)
}

/// The topics that the pipeline writes its results to.
pub(super) fn outputs_of(pipeline: &Pipeline) -> BTreeSet<&TopicName> {
    let outputs = pipeline.policy.outputs.topics();
    outputs
        .chain(pipeline.policy.order.stale_output())
        .collect()
}

pub(super) fn offsets_of(
    group: &FailoverClient<'_>,
    log: &[OffsetRange],
) -> Result<TopicOffsets, OpsError> {
    match log.first() {
        Some(range) => group.offsets(&range.topic, log.len()),
        None => Ok(TopicOffsets::new()),
    }
}

/// Applies a record of the state topic. Returns the held, deferred or stop entry that it replaces, if that
/// was live at `since`.
fn apply(
    entries: &mut BTreeMap<Bytes, Record>,
    record: Record,
    since: Option<Timestamp>,
) -> Option<Record> {
    let key = record.key.clone()?;
    let replaced_at = record.timestamp;
    let old = match record.value {
        Some(_) => entries.insert(key, record),
        None => entries.remove(&key),
    }?;
    let was_live = since.is_some_and(|since| old.timestamp < since && since <= replaced_at);
    let is_released = was_live
        && matches!(
            entry_of(&old)?,
            StateEntry::Held { .. } | StateEntry::Stop { .. } | StateEntry::Deferred(_)
        );
    is_released.then_some(old)
}

/// Whether the record deletes a held record that `entries` lacks.
fn is_lone_release(entries: &BTreeMap<Bytes, Record>, record: &Record) -> bool {
    matches!(entry_of(record), Some(StateEntry::Held { held: None, .. }))
        && record
            .key
            .as_ref()
            .is_some_and(|key| !entries.contains_key(key))
}

pub(super) fn entry_of(record: &Record) -> Option<StateEntry<'_>> {
    StateEntry::read(record.key.as_deref(), record.value.as_deref()).ok()
}

/// Whether redrive did not write the key. Workers ignore such a record.
fn is_foreign(record: &Record) -> bool {
    StateEntry::read(record.key.as_deref(), None).is_err()
}

#[cfg(test)]
mod tests {
    use redrive_core::state::deferred::body_key;

    use super::*;
    use crate::record::record;

    #[test]
    fn a_deferred_entry_is_kept_only_if_it_was_live_at_since() {
        let is_kept = |written, deleted| {
            let mut entries = BTreeMap::new();
            let since = Some(Timestamp::from_millis(50));
            let mut write = |millis, (key, value)| {
                let at = Timestamp::from_millis(millis);
                apply(
                    &mut entries,
                    record(at, Some(key), value, Vec::new()),
                    since,
                )
            };
            let key = body_key(Offset(7));
            assert!(write(written, (key.clone(), Some("body".into()))).is_none());
            write(deleted, (key, None)).is_some()
        };
        assert!(is_kept(10, 60));
        assert!(!is_kept(10, 40) && !is_kept(55, 60));
    }
}
