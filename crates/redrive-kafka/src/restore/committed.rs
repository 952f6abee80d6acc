//! What the group's offsets say about a task.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::KafkaResult;

use crate::client::offsets;
use crate::client::raw::DescribedTopic;
use crate::transaction::stored_topology::Hashes;
use redrive_core::record::position::{Lane, Offset, Partition, TopicId, TopicName};
use redrive_core::state::commit_mark::{CommitMark, LaneMark};
use redrive_core::state::deferred::BackloggedTopics;
use redrive_core::state::last_commit::{CommitHistory, LaneCommits};
use redrive_core::state::provenance::IdMatches;
use redrive_core::state::resume::{GroupOffset, OffsetWriter};
use redrive_core::state::tier_counts::TierCounts;
use redrive_core::state::write_log::WriteLog;
use redrive_topology::model::Pipeline;

/// The committed offsets of all lanes of a task.
#[derive(Default)]
pub(super) struct Committed {
    pub(super) mark: Option<CommitMark>,
    pub(super) write_log: Option<WriteLog>,
    pub(super) backlogged: BackloggedTopics,
    pub(super) tier_counts: TierCounts,
    pub(super) hashes: BTreeMap<Lane, Hashes>,
    pub(super) stood: BTreeMap<Lane, CommittedLane>,
}

/// The group's offset of a lane.
pub(super) struct CommittedLane {
    pub(super) offset: Offset,
    pub(super) metadata: String,
    /// The id of the topic that the offset refers to.
    pub(super) id: Option<TopicId>,
}

impl Committed {
    /// With `read_committed`, this fails while a transaction holds one of the offsets.
    pub(super) fn fetch(
        client: &BaseConsumer<impl ConsumerContext>,
        pipeline: &Pipeline,
        partition: Partition,
        timeout: Duration,
    ) -> KafkaResult<Self> {
        let mut tasks = Self::fetch_all(client, pipeline, &[partition], timeout)?;
        Ok(tasks.remove(&partition).unwrap_or_default())
    }

    /// Like [`Self::fetch`], for each of `tasks`.
    pub(super) fn fetch_all(
        client: &BaseConsumer<impl ConsumerContext>,
        pipeline: &Pipeline,
        tasks: &[Partition],
        timeout: Duration,
    ) -> KafkaResult<BTreeMap<Partition, Self>> {
        let place = |lane, task| (pipeline.topic_of(lane).clone(), task);
        let lanes = || pipeline.policy.topic_lanes();
        let places = tasks
            .iter()
            .flat_map(|&task| lanes().map(move |lane| place(lane, task)));
        let stored = offsets::committed(client, &Vec::from_iter(places), timeout)?;
        let of_task = |&task: &Partition| {
            let mut committed = Self::default();
            for lane in lanes() {
                if let Some(stored) = stored.get(&place(lane, task)) {
                    committed.add(lane, stored.next, &stored.metadata);
                }
            }
            (task, committed)
        };
        Ok(tasks.iter().map(of_task).collect())
    }

    pub(super) fn has_offset(&self, lane: Lane) -> bool {
        self.stood.contains_key(&lane)
    }

    /// The metadata of the source offset, or an empty text.
    pub(super) fn source_metadata(&self) -> &str {
        let source = self.stood.get(&Lane::Source);
        source.map_or("", |source| &source.metadata)
    }

    pub(super) fn group_offset(&self, lane: Lane) -> Option<GroupOffset<'_>> {
        let CommittedLane {
            offset, metadata, ..
        } = self.stood.get(&lane)?;
        let is_own = match lane {
            Lane::Source => self.mark.is_some(),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => metadata.starts_with("1 "),
        };
        let writer = if is_own {
            OffsetWriter::own(lane, self.mark)
        } else {
            OffsetWriter::Tool
        };
        Some(GroupOffset {
            offset: *offset,
            metadata,
            writer,
        })
    }

    pub(super) fn history(&self, log: WriteLog) -> CommitHistory {
        let lanes = LaneCommits::new();
        let mut history = CommitHistory { log, lanes };
        for (lane, position) in &self.stood {
            history.set_committed(*lane, position.offset, &position.metadata);
        }
        history
    }

    /// Whether an offset was committed under other topic names or ids.
    pub(super) fn differs_from(&self, now: Hashes) -> bool {
        self.hashes.values().any(|hashes| hashes.differ_from(now))
    }

    /// Whether a tool, or a version before 0.3.0, has committed the offset of this lane.
    pub(super) fn is_foreign(&self, lane: Lane) -> bool {
        self.has_offset(lane) && !self.hashes.contains_key(&lane)
    }

    pub(super) fn had_offset_guard(&self) -> Option<bool> {
        self.hashes.get(&Lane::Source)?.has_offset_guard
    }

    pub(super) fn id_matches(&self, topics: &BTreeMap<Lane, DescribedTopic>) -> IdMatches {
        let mut matches = IdMatches::default();
        for (lane, position) in &self.stood {
            matches.add(
                *lane,
                position.id,
                topics.get(lane).and_then(|topic| topic.id()),
            );
        }
        matches
    }

    fn add(&mut self, lane: Lane, offset: Offset, metadata: &str) {
        let hashes = Hashes::read(metadata);
        self.hashes.extend(hashes.map(|hashes| (lane, hashes)));
        // Foreign metadata, such as from an offset reset tool, counts as no mark.
        let id = match lane {
            Lane::Source => {
                self.write_log = WriteLog::read(metadata);
                self.backlogged = BackloggedTopics::read(metadata);
                self.tier_counts = TierCounts::read(metadata);
                self.mark = metadata.parse().ok();
                self.mark.and_then(|mark| mark.topic)
            }
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => {
                metadata.parse().ok().map(|LaneMark(id)| id)
            }
        };
        let committed = CommittedLane {
            offset,
            metadata: metadata.to_owned(),
            id,
        };
        self.stood.insert(lane, committed);
    }
}

/// The tasks that have a source offset, each with its commit mark.
pub(crate) fn marks(
    client: &BaseConsumer<impl ConsumerContext>,
    source: &TopicName,
    partitions: usize,
    timeout: Duration,
) -> KafkaResult<BTreeMap<Partition, Option<CommitMark>>> {
    let all = offsets::committed_in(client, source, offsets::partitions(partitions), timeout)?;
    let marks = all
        .into_iter()
        .map(|(task, (_, metadata))| (task, metadata.parse().ok()));
    Ok(marks.collect())
}
