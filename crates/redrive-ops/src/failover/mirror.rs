//! The positions and the state that a mirror has of one pipeline.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;

use super::FailoverRequest;
use crate::client::PipelineClient;
use redrive_core::config::options::DefaultId;
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::headers::report::RETURN;
use redrive_core::record::position::{Lane, Offset, OffsetRange, Partition, TopicId, TopicName};
use redrive_core::state::commit_mark::{CommitMark, LaneMark};
use redrive_core::state::failover::CLOCK_SKEW;
use redrive_core::state::provenance::{IdMatches, Provenance};
use redrive_core::state::write_log::{Cut, WriteLog};
use redrive_core::state::{LanePosition, StateEntry, position_key};
use redrive_core::time::Timestamp;
use redrive_kafka::admin::failover::{FailoverClient, TopicOffsets};
use redrive_kafka::admin::plan::TopicPlan;
use redrive_kafka::operator::control_client::OpsError;

pub(super) const SINCE_HINT: &str = "hint: pass --since, such as `1h`, with a time before which all records were finished and mirrored";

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
    topic_names: BTreeSet<String>,
    /// What `--since` states, or else what the commits prove.
    cuts: BTreeMap<Partition, Cut>,
    /// The live entries of each task, by key.
    state: BTreeMap<Partition, BTreeMap<Bytes, Record>>,
    /// The held and deferred entries that were live at the cut, but are no longer. Their records
    /// can be much older than that, and still have results that the mirror lacks.
    released: BTreeMap<Partition, Vec<Record>>,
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
            cuts: BTreeMap::new(),
            state: BTreeMap::new(),
            released: BTreeMap::new(),
        };
        for step in topics.steps() {
            if let Some(lane) = step.lane(&pipeline.source) {
                let topic = TopicName::new(&step.topic);
                let log = log_of(client, &topic)?;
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
            let log = log_of(client, &topic.name)?;
            mirror.logs.insert(topic.name.clone(), log);
        }
        for name in &mirror.topic_names {
            if is_heartbeat(name) && !request.ignore_heartbeats || mirror.is_copied(name) {
                let topic = TopicName::new(name);
                let log = log_of(client, &topic)?;
                mirror.logs.insert(topic, log);
            }
        }
        let outputs = pipeline.output.iter().chain(pipeline.outputs.values());
        for topic in outputs.chain(pipeline.policy.order.stale_output()) {
            mirror.outputs.insert(topic.clone(), log_of(client, topic)?);
        }
        if let Some(written) = request.since {
            let due = Some(written);
            let cut = |log: &OffsetRange| (log.partition, Cut { written, due });
            mirror.cuts = mirror.source().iter().map(cut).collect();
        }
        mirror.read_state()?;
        Ok(mirror)
    }

    /// Returns the tasks of which compaction has removed a record that was held after the cut.
    fn read_state(&mut self) -> Result<BTreeSet<Partition>, OpsError> {
        let mut compacted = BTreeSet::new();
        let mut state: BTreeMap<Partition, BTreeMap<Bytes, Record>> = BTreeMap::new();
        let mut released: BTreeMap<Partition, Vec<Record>> = BTreeMap::new();
        self.each(&self.client.pipeline.state.name, None, |task, record| {
            let since = self.cut(task).map(|cut| cut.written);
            let entries = state.entry(task).or_default();
            if since.is_some_and(|since| record.timestamp >= since)
                && is_lone_release(entries, &record)
            {
                compacted.insert(task);
            }
            let old = apply(entries, record, since);
            released.entry(task).or_default().extend(old);
        })?;
        self.state = state;
        self.released = released;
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

    /// Whether every task with source records has a cut.
    pub(super) fn has_all_cuts(&self) -> bool {
        self.source()
            .iter()
            .all(|log| log.from == log.to || self.cut(log.partition).is_some())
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
        WriteLog::read(&lane.offsets.get(&task)?.1).filter(|it| it.has_history_of(&of_source))
    }

    /// Tells the records whose timestamps show how far the mirror has copied a topic that others
    /// write to. They may use any timestamp, and may already be running on this cluster.
    pub(super) fn shows_progress(&self) -> impl Fn(&Record) -> bool {
        let logs = self
            .source()
            .iter()
            .filter_map(|it| self.write_log(it.partition));
        let until = logs.map(|it| it.at().minus(CLOCK_SKEW)).max();
        move |record| {
            until.is_none_or(|until| record.timestamp <= until)
                && record
                    .headers
                    .iter()
                    .any(|it| it.name == name::EVENT_ID || it.name == RETURN)
        }
    }

    /// Whether retention has deleted retries of a task that the mirrored offsets have not passed.
    pub(super) fn has_expired_retries(&self, task: Partition) -> bool {
        let is_tier =
            |it: &&MirroredLane| !["source", "control", "replay"].contains(&it.name.as_str());
        self.lanes.iter().filter(is_tier).any(|lane| {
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

    /// The range of each task's source partition.
    pub(super) fn source(&self) -> &[OffsetRange] {
        self.log(&self.client.pipeline.source)
    }

    /// Whether the topic is one of the pipeline's `sources`.
    pub(super) fn is_copied(&self, topic: &str) -> bool {
        self.client
            .pipeline
            .policy
            .sources
            .as_ref()
            .is_some_and(|it| it.matches(topic))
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
        mut take: impl FnMut(Partition, Record),
    ) -> Result<(), OpsError> {
        let mut ranges = self.log(topic).to_vec();
        if let Some(since) = since {
            ranges = self.client.logs.since(ranges, |_| since)?;
        }
        self.client.logs.read(&ranges, |partition, record| {
            take(partition, record);
            ControlFlow::Continue(())
        })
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
        let of_task = |task: Partition| {
            let mut offsets = IdMatches::default();
            let mut checkpoints = IdMatches::default();
            for lane in &self.lanes {
                let (kind, committed) = if lane.name == "source" {
                    (Lane::Source, self.mark(task).and_then(|mark| mark.topic))
                } else {
                    let mark = lane.offsets.get(&task).and_then(|it| it.1.parse().ok());
                    (Lane::Replay, mark.map(|LaneMark(id)| id))
                };
                offsets.add(kind, committed, lane.id);
                let noted = self.checkpoint(task, &lane.name);
                let noted = noted.filter(|noted| noted.topic == lane.topic);
                checkpoints.add(kind, noted.and_then(|noted| noted.id), lane.id);
            }
            Provenance::of(offsets, checkpoints)
        };
        let tasks = self.source().iter().map(|log| of_task(log.partition));
        tasks.max().unwrap_or(Provenance::Unknown)
    }

    /// The reasons why no plan can be made.
    pub(super) fn refusals(&self, request: &FailoverRequest) -> Vec<String> {
        let pipeline = &self.client.pipeline;
        let mut refusals = Vec::new();
        let tasks = || self.source().iter().map(|log| log.partition);
        let noted = || tasks().filter_map(|task| self.checkpoint(task, "source"));

        let mut suffixes = vec![format!(".{}", pipeline.state.name)];
        suffixes.extend(
            self.source()
                .iter()
                .all(|log| log.to == Offset(0))
                .then(|| format!(".{}", pipeline.source)),
        );
        let has_prefix = |name: &String| suffixes.iter().any(|it| name.ends_with(it));
        let has_state = noted().next().is_some();
        let renamed = self.topic_names.iter().find(|it| has_prefix(it)).cloned();
        let old_source = noted()
            .map(|it| it.topic.to_string())
            .find(|it| it != pipeline.source.as_str());
        refusals.extend(renamed.filter(|_| !has_state).or(old_source).map(|name| format!(
            "the mirror renames topics, as `{name}` shows\n\
             hint: mirror them under their own names; in MirrorMaker 2, use `IdentityReplicationPolicy`"
        )));
        if pipeline.policy.default_id == DefaultId::Origin && !request.keep_origin_ids {
            refusals.push(
                "the default ids are offsets, so new records would take ids that the old cluster has used\n\
                 hint: set `identity.default-id = \"content\"` for this cluster, and pass --since; if the mirror keeps \
                 offsets, pass --offsets-preserved --keep-origin-ids, and set it only after the catch-up"
                    .to_owned(),
            );
        }
        if pipeline.policy.sources.is_some() && self.source().is_empty() {
            refusals.push(format!(
                "the input topic `{}` is missing\nhint: run `redrive topics apply`",
                pipeline.source
            ));
        }
        if !has_state && request.since.is_none() {
            refusals.push(format!(
                "the mirror has no state of the pipeline\n{SINCE_HINT}"
            ));
        }
        let mut all = self.state.values().flat_map(BTreeMap::values);
        let is_unreadable = |it: &&Record| entry_of(it).is_none() && !is_foreign(it);
        refusals.extend(all.find(is_unreadable).map(|_| format!(
            "`{}` has entries that cannot be read\nhint: a newer redrive may have written them: run that version",
            pipeline.state.name
        )));
        refusals
    }

    /// A topic whose end or group offsets have moved since the mirror was read.
    pub(super) fn changed_topic(
        &self,
        group: &FailoverClient<'_>,
    ) -> Result<Option<&TopicName>, OpsError> {
        let ends = |log: &[OffsetRange]| Vec::from_iter(log.iter().map(|range| range.to));
        for (topic, log) in &self.logs {
            if ends(&log_of(self.client, topic)?) != ends(log) {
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

/// Whether MirrorMaker 2 writes to this topic, which it does even if it has no record to copy.
pub(super) fn is_heartbeat(topic: &str) -> bool {
    topic == "heartbeats" || topic.ends_with(".checkpoints.internal")
}

/// The range of each partition. Empty if the topic is missing.
fn log_of(client: &PipelineClient, topic: &TopicName) -> Result<Vec<OffsetRange>, OpsError> {
    match client.logs.partitions(topic)? {
        Some(_) => client.logs.bounds(topic),
        None => Ok(Vec::new()),
    }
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

/// Applies a record of the state topic. Returns the held or deferred entry that it replaces, if that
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
            StateEntry::Held { .. } | StateEntry::Deferred(_)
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

fn entry_of(record: &Record) -> Option<StateEntry<'_>> {
    StateEntry::read(record.key.as_deref(), record.value.as_deref()).ok()
}

/// Whether redrive did not write the key. Workers ignore such a record.
fn is_foreign(record: &Record) -> bool {
    StateEntry::read(record.key.as_deref(), None).is_err()
}

#[cfg(test)]
mod tests {
    use redrive_core::state::deferred::marker_entry;

    use super::*;
    use crate::dlq::dead_letter::record;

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
            assert!(write(written, marker_entry(true)).is_none());
            write(deleted, marker_entry(false)).is_some()
        };
        assert!(is_kept(10, 60));
        assert!(!is_kept(10, 40) && !is_kept(55, 60));
    }

    #[test]
    fn only_the_topics_of_mirrormaker_count_as_heartbeats() {
        assert!(is_heartbeat("heartbeats") && is_heartbeat("main.checkpoints.internal"));
        assert!(!is_heartbeat("devices.heartbeats"));
    }
}
