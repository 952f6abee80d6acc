//! The committed offsets at the start of a search, and what they leave open about a record.

use std::collections::{BTreeMap, BTreeSet};

use super::evidence::{Evidence, RecordId, SourceState};
use crate::client::PipelineClient;
use crate::error::DlqError;
use redrive_core::record::position::{Lane, Offset, OffsetRange, Origin, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_kafka::reader::progress::LaneProgress;
use redrive_topology::model::{Cleanup, Start, Tier};

pub(super) struct Snapshot {
    pub(super) source: Progress,
    pub(super) replays: Progress,
    /// Includes the tiers that were removed from the retry schedule.
    pub(super) tiers: Vec<(Tier, Progress)>,
    /// Records are also deferred for routes, and outlive the `tenants` table.
    pub(super) may_have_deferred: bool,
    /// The tasks whose offsets have expired, are past a log end, or belong to an earlier source topic.
    unusable: BTreeSet<Partition>,
    /// The tasks whose source offset a tool has set, and that have not started since.
    reset: BTreeSet<Partition>,
    /// The tasks that have lost records.
    lossy: BTreeSet<Partition>,
}

/// The committed offsets of one lane.
pub(super) struct Progress {
    committed: BTreeMap<Partition, LaneProgress>,
    retained: Vec<OffsetRange>,
}

impl Progress {
    pub(super) fn is_committed(&self, at: &Origin) -> bool {
        let of_task = self.committed.get(&at.partition);
        of_task.is_some_and(|progress| progress.is_committed(at.offset))
    }

    pub(super) fn is_deferred(&self, at: &Origin) -> bool {
        let of_task = self.committed.get(&at.partition);
        of_task.is_some_and(|progress| progress.is_deferred(at.offset))
    }

    fn of(client: &PipelineClient, lane: &str, topic: &TopicName) -> Result<Self, DlqError> {
        let partitions = client.logs.partitions(topic)?.unwrap_or(0);
        let partitions: Vec<_> = (0..).take(partitions).map(Partition).collect();
        Ok(Self {
            committed: client.logs.progress(lane, topic, &partitions)?,
            // These come second, so that no valid offset is beyond them.
            retained: client.logs.bounds(topic)?,
        })
    }

    /// The tasks whose offset is past the log end, or has been.
    fn past_end(&self) -> impl Iterator<Item = Partition> {
        self.retained.iter().filter_map(|range| {
            let progress = self.committed.get(&range.partition)?;
            (progress.was_past_end || progress.next > range.to).then_some(range.partition)
        })
    }

    /// Each retained range with the group's offset.
    fn positions(&self) -> impl Iterator<Item = (&OffsetRange, Option<Offset>)> {
        let next = |range: &OffsetRange| Some(self.committed.get(&range.partition)?.next);
        self.retained.iter().map(move |range| (range, next(range)))
    }
}

impl Snapshot {
    pub(super) fn take(client: &PipelineClient) -> Result<Self, DlqError> {
        let pipeline = &client.pipeline;
        let policy = &client.pipeline.policy;
        let logs = &client.logs;
        // A task commits offsets no later than its first state entry.
        let states = logs.bounds(&pipeline.state.name)?;
        let has_run = |task| {
            states
                .iter()
                .any(|range| range.partition == task && range.to > Offset(0))
        };
        let source = Progress::of(client, &policy.name_of(Lane::Source), &pipeline.source)?;
        let replays = Progress::of(client, &policy.name_of(Lane::Replay), &pipeline.replay.name)?;
        let mut tiers = Vec::new();
        for tier in [pipeline.tiers.clone(), logs.removed_tiers()?].concat() {
            let progress = Progress::of(client, &tier.label, &tier.topic.name)?;
            tiers.push((tier, progress));
        }
        let expired = source
            .positions()
            .filter(|(range, next)| next.is_none() && has_run(range.partition));
        let mut unusable = BTreeSet::from_iter(expired.map(|(range, _)| range.partition));
        unusable.extend(source.past_end().chain(replays.past_end()));
        unusable.extend(tiers.iter().flat_map(|(_, progress)| progress.past_end()));
        let deleted = tiers
            .iter()
            .flat_map(|(_, progress)| progress.positions())
            .filter(|(range, next)| next.is_some_and(|next| next < range.from));
        let marks = logs.committed(&pipeline.source, source.committed.keys().copied())?;
        let source_id = logs.topic_id(&pipeline.source)?;
        let mut reset = BTreeSet::new();
        for (task, (_, mark)) in &marks {
            let Some(mark) = mark else {
                reset.insert(*task);
                continue;
            };
            let ids = mark.topic.zip(source_id);
            if ids.is_some_and(|(stored, current)| stored != current) {
                unusable.insert(*task);
            }
        }
        // Without a mark, another client has overwritten the count.
        let may_have_deferred = marks
            .values()
            .any(|(_, mark)| mark.is_none_or(|mark| mark.deferred.is_some()));
        let reported = marks
            .into_iter()
            .filter(|(_, (_, mark))| mark.is_some_and(|mark| mark.lost.is_some()));
        let lossy = deleted
            .map(|(range, _)| range.partition)
            .chain(reported.map(|(partition, _)| partition));
        Ok(Self {
            unusable,
            reset,
            lossy: lossy.collect(),
            may_have_deferred,
            source,
            replays,
            tiers,
        })
    }

    /// Besides a success, what may have happened to a record that has left no outcome. `None` if the
    /// offsets do not show whether it is finished.
    pub(super) fn alternatives(
        &self,
        client: &PipelineClient,
        id: &RecordId,
        evidence: &Evidence,
        since: Option<Timestamp>,
    ) -> Option<Vec<&'static str>> {
        let pipeline = &client.pipeline;
        let policy = &client.pipeline.policy;
        let is_in = |tasks: &BTreeSet<_>| match (&policy.sources, evidence.task) {
            (None, _) => id
                .origin
                .iter()
                .any(|origin| tasks.contains(&origin.partition)),
            (Some(_), Some(task)) => tasks.contains(&task),
            (Some(_), None) => !tasks.is_empty(),
        };
        if is_in(&self.unusable) {
            return None;
        }
        let age = client.now().since(id.written);
        let outlives =
            |tier: &Tier| matches!(tier.topic.cleanup, Cleanup::Delete(kept) if age > kept);
        let may_have_copies = evidence.has_copies() || pipeline.tiers.iter().any(outlives);
        let may_precede_start = match &pipeline.start {
            _ if policy.sources.is_some() && evidence.task.is_some() => false,
            Start::Earliest => false,
            Start::At(start) => id.written < *start,
            Start::Latest | Start::Group(_) => true,
        };
        let is_internal = |topic: &TopicName| {
            let mut outputs = pipeline.policy.outputs.topics();
            !super::is_source(client, topic.as_str()) && !outputs.any(|output| output == topic)
        };
        let all = [
            (
                policy.consumer.is_some() && !evidence.has_copies(),
                "it continued or repeated an earlier failure, or it named another group",
            ),
            (
                policy.order.is_guarded() && (may_have_copies || !policy.order.uses_offsets()),
                "the guard dropped it",
            ),
            (
                evidence.source == Some(SourceState::Undecoded),
                "the filter excluded it (the schema registry is unavailable)",
            ),
            (
                evidence.source == Some(SourceState::WithoutCopy),
                "it was not handled (its copy in the input topic was not found)",
            ),
            (
                may_precede_start && !evidence.has_copies(),
                "it precedes the pipeline's `start`",
            ),
            (
                since.is_some_and(|since| id.written < since),
                "its state is older than the searched time range",
            ),
            (
                age > policy.dead_letters.cases_retention(),
                "it became a dead letter that has expired",
            ),
            (
                evidence.may_have_old_copy,
                "a dead letter or another copy from before the failover belongs to it",
            ),
            (
                is_in(&self.reset) && !evidence.has_copies(),
                "an offset reset has skipped it",
            ),
            (is_in(&self.lossy), "it is among the lost records"),
            (
                client
                    .logs
                    .hidden()
                    .iter()
                    .any(|range| is_internal(&range.topic)),
                "an open transaction hides its outcome",
            ),
        ];
        let possible = all.into_iter().filter(|(is_possible, _)| *is_possible);
        Some(possible.map(|(_, text)| text).collect())
    }
}
