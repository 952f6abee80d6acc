//! Determines where a task's lanes resume: from the group's offsets and the state topic, or else from
//! `start`.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use crate::client::config::Isolation;
use crate::client::error::OpsError;
use crate::client::offsets::{self, Place};
use crate::client::raw::DescribedTopic;
use crate::consumer::reader::LaneId;
use crate::reader::range_reader::RangeReader;
use crate::restore::comparison::Comparison;
use crate::restore::entries::NotRead;
use crate::restore::restorer::stored_task::StoredTask;
use crate::restore::restorer::{Loss, PastEnd, RestoreLoop};
use crate::restore::start::LogRange;
use redrive_core::record::position::{Lane, Offset, OffsetRange, Partition, TopicId, TopicName};
use redrive_core::state::finished::FinishedOffsets;
use redrive_core::state::resume::{Resume, StoredLane};
use redrive_core::state::tier_counts::{TierCount, TierPosition};
use redrive_core::state::{LanePosition, PositionAccuracy, past_end};
use redrive_core::worker::copier::StoredOffset;
use redrive_core::worker::event::{LaneStart, Restored};
use redrive_telemetry::event::resume::ResumeWarning;
use redrive_telemetry::event::task::LossCause;

/// Finds the starts of one task's lanes, and collects what must be reported about them.
pub(super) struct LaneStarts<'a> {
    restorer: &'a RestoreLoop,
    comparison: &'a Comparison<'a>,
    stored: &'a StoredTask<'a>,
    pub(super) warnings: Vec<ResumeWarning>,
    /// Offsets that were deleted or skipped before they were read, and how many were unfinished.
    pub(super) losses: Vec<(Loss, u64)>,
    /// Lanes whose topics were recreated, with the last position in the old topic.
    pub(super) recreated: Vec<(LaneId, Offset)>,
}

impl<'a> LaneStarts<'a> {
    pub(super) const fn new(
        restorer: &'a RestoreLoop,
        comparison: &'a Comparison<'a>,
        stored: &'a StoredTask<'a>,
    ) -> Self {
        Self {
            restorer,
            comparison,
            stored,
            warnings: Vec::new(),
            losses: Vec::new(),
            recreated: Vec::new(),
        }
    }

    /// Adds the lanes to `task`. Returns those that keep it from starting.
    pub(super) fn resolve(&mut self, task: &mut Restored) -> Result<Vec<PastEnd>, NotRead> {
        let mut past_end = Vec::new();
        let mut newly_cut = Vec::new();
        let stored = self.stored;
        let partition = stored.partition;
        let logs = self.restorer.lane_logs(partition, &stored.topics)?;
        for (&lane, topic) in &stored.topics {
            let Some(&log) = logs.get(&lane) else {
                task.lanes.push(LaneStart::Absent);
                task.ends.push(Offset(0));
                continue;
            };
            task.ends.push(log.end);
            let id = LaneId { partition, lane };
            if let Some(left) = self.position_in_earlier_topic(lane, topic.id()) {
                self.recreated.push((id, left));
                task.lanes.push(LaneStart::Fresh(log.start));
                continue;
            }
            let checkpoint = self.checkpoint(lane);
            let checkpoint = checkpoint.filter(|noted| is_same_topic(noted.id, topic.id()));
            let name = self.restorer.pipeline.policy.name_of(lane);
            let is_cut = checkpoint.is_some_and(|checkpoint| {
                let mut lanes = stored.committed.stood.values();
                lanes.any(|other| past_end::is_cut(&other.metadata, &name, checkpoint))
            });
            let stored_lane = StoredLane {
                lane,
                name: &name,
                committed: stored.committed.group_offset(lane),
                checkpoint,
                is_cut,
                entries: &stored.finished,
                log: log.start..log.end,
            };
            let Some(resume) = self.resume(partition, &stored_lane)? else {
                let start = self.first_start(id, log, task)?;
                task.lanes.push(LaneStart::Fresh(start));
                continue;
            };
            match self.past_end(id, &resume, &stored_lane)? {
                Some(found) => {
                    if !is_cut && stored_lane.is_past(found.end) {
                        newly_cut.extend(checkpoint.map(|checkpoint| (name.clone(), checkpoint)));
                    }
                    past_end.push(found);
                }
                None => self.add(id, resume, checkpoint, log, task)?,
            }
        }
        let cut_note = self.cut_note(&past_end, &newly_cut);
        if let Some(first) = past_end.first_mut() {
            first.notes.extend(cut_note);
            return Ok(past_end);
        }
        self.restorer.start_tier_counts(partition, task)?;
        self.restorer.include_hidden_retries(partition, task)?;
        if !self.losses.is_empty() || !self.recreated.is_empty() {
            let counts = self.losses.iter().map(|(_, count)| *count);
            task.deleted = Some(counts.fold(0, u64::saturating_add));
        }
        Ok(past_end)
    }

    /// The offset of a lane that needs no correction, with a note for each of the truncated lanes.
    fn cut_note(
        &self,
        blocked: &[PastEnd],
        cut: &[(String, &LanePosition)],
    ) -> Option<(Lane, StoredOffset)> {
        if cut.is_empty() {
            return None;
        }
        let lanes = self.stored.committed.stood.iter();
        let (lane, committed) = lanes
            .filter(|(lane, _)| blocked.iter().all(|found| found.id.lane != **lane))
            // The source's metadata has the least room.
            .min_by_key(|(lane, _)| **lane == Lane::Source)?;
        let mut metadata = committed.metadata.clone();
        for (name, checkpoint) in cut {
            metadata = past_end::with_cut(&metadata, name, checkpoint);
        }
        let next = committed.offset;
        Some((*lane, StoredOffset { next, metadata }))
    }

    /// The checkpoint of a lane, unless the topology has named another topic since.
    fn checkpoint(&self, lane: Lane) -> Option<&'a LanePosition> {
        let pipeline = &self.restorer.pipeline;
        let checkpoint = self.stored.positions.get(&pipeline.policy.name_of(lane));
        checkpoint.filter(|checkpoint| checkpoint.topic == *pipeline.topic_of(lane))
    }

    /// The last position of a lane whose topic has been recreated since, and now has this id.
    fn position_in_earlier_topic(&self, lane: Lane, id: Option<TopicId>) -> Option<Offset> {
        let committed = self.stored.committed.stood.get(&lane);
        let (offset, stored_id) = committed
            .map(|committed| (committed.offset, committed.id))
            .or_else(|| self.checkpoint(lane).map(|noted| (noted.offset, noted.id)))?;
        (!is_same_topic(stored_id, id)).then_some(offset)
    }

    /// Returns `None` if the lane has no position.
    fn resume(
        &self,
        partition: Partition,
        stored: &StoredLane<'_>,
    ) -> Result<Option<Resume>, NotRead> {
        let pipeline = &self.restorer.pipeline;
        stored.resume().map_err(|bad| {
            let topic = pipeline.topic_of(stored.lane);
            let group = &pipeline.group;
            let offset = stored
                .committed
                .map(|committed| committed.offset)
                .or_else(|| stored.checkpoint.map(|noted| noted.offset))
                .unwrap_or(stored.log.start);
            NotRead::Unusable(format!(
                "`{topic}/{partition}`: {bad}; restore the state topic, or reset the offset of group \
                 `{group}` to {offset} to accept that later records are handled again"
            ))
        })
    }

    /// Checks whether a lane's position is past the end of its log, or has been.
    fn past_end(
        &self,
        id: LaneId,
        resume: &Resume,
        stored: &StoredLane<'_>,
    ) -> Result<Option<PastEnd>, NotRead> {
        let committed = self.stored.committed.stood.get(&id.lane);
        let noted = committed.and_then(|committed| past_end::noted_end(&committed.metadata));
        let next = resume.end();
        let end = match noted {
            Some(end) => end,
            None if next <= stored.log.end => return Ok(None),
            None => {
                let topic = self.restorer.pipeline.topic_of(id.lane);
                let end = self.restorer.high_watermark(topic, id.partition)?;
                if next <= end {
                    return Err(NotRead::Yet(format!(
                        "a transaction that writes `{topic}/{}` is open",
                        id.partition
                    )));
                }
                end
            }
        };
        let note = match (committed, noted) {
            (Some(committed), None) => Some(StoredOffset {
                next: committed.offset,
                metadata: past_end::with_note(&committed.metadata, end),
            }),
            (None, _) | (_, Some(_)) => None,
        };
        Ok(Some(PastEnd {
            id,
            next,
            end,
            correction: stored.correction(end),
            notes: Vec::from_iter(note.map(|note| (id.lane, note))),
        }))
    }

    /// Where a lane without a position starts.
    fn first_start(
        &mut self,
        id: LaneId,
        log: LogRange,
        task: &Restored,
    ) -> Result<Offset, NotRead> {
        let start = match id.lane {
            Lane::Source => self
                .restorer
                .resolver(&*self.restorer.stable()?, task.initial_partitions)
                .resolve(id.partition, log)
                .map_err(NotRead::Never)?,
            Lane::Tier(_) => {
                let topic = self.restorer.pipeline.topic_of(id.lane);
                self.warnings
                    .extend(self.comparison.check_new_tier(topic, log)?);
                log.start
            }
            Lane::Control | Lane::Held | Lane::Replay => log.start,
        };
        if let Some(loss) = deletion(id, start, log) {
            self.losses.push((loss, loss.to.since(loss.from)));
        }
        Ok(start.max(log.start))
    }

    /// Adds a lane that has a position.
    fn add(
        &mut self,
        id: LaneId,
        resume: Resume,
        checkpoint: Option<&LanePosition>,
        log: LogRange,
        task: &mut Restored,
    ) -> Result<(), NotRead> {
        let lane = id.lane;
        let pipeline = &self.restorer.pipeline;
        let committed = &self.stored.committed;
        let is_changed = committed.differs_from(self.restorer.topology.hashes)
            || self.stored.old_source().is_some();
        let start = match resume.start(&(log.start..log.end)) {
            // Commit immediately, or the next owner would find the same change again.
            LaneStart::Committed(from) if is_changed => LaneStart::Fresh(from),
            start @ (LaneStart::Committed(_)
            | LaneStart::Fresh(_)
            | LaneStart::Stale { .. }
            | LaneStart::Absent) => start,
        };
        let from = start.offset();
        task.lanes.push(start);
        self.warnings.extend(self.warning(lane, checkpoint, from));
        if matches!(lane, Lane::Tier(_)) {
            let name = pipeline.policy.name_of(lane);
            let finished = resume.finished.count_in(from..log.end);
            let position = TierPosition::new(name.as_bytes(), from, finished);
            if let Some(count) = committed.tier_counts.at(position) {
                task.tier_counts.insert(lane, count);
            }
        }
        let skipped = resume
            .skipped(log.start, |offsets, finished| {
                self.restorer.first_record(id, offsets, finished)
            })
            .map_err(|error| NotRead::Yet(error.to_string()))?;
        let cause = match checkpoint.map(|noted| noted.standing) {
            Some(PositionAccuracy::Exact) => LossCause::Skipped,
            Some(PositionAccuracy::AtLeast) | None => LossCause::MaybeSkipped,
        };
        let skipped = skipped.map(|offsets| Loss {
            id,
            from: offsets.start,
            to: offsets.end,
            cause,
        });
        for loss in skipped.into_iter().chain(deletion(id, resume.offset, log)) {
            self.losses
                .push((loss, resume.unfinished_in(loss.from..loss.to)));
        }
        task.finished.lanes.insert(lane, resume.finished);
        Ok(())
    }

    /// Explains a start at `from` that an operator may not expect.
    fn warning(
        &self,
        lane: Lane,
        checkpoint: Option<&LanePosition>,
        from: Offset,
    ) -> Option<ResumeWarning> {
        let Some(committed) = self.stored.committed.stood.get(&lane) else {
            let is_unexpected = lane == Lane::Source && !self.stored.has_never_run();
            return is_unexpected.then_some(ResumeWarning::FromCheckpoint(from));
        };
        let last = checkpoint?.offset;
        let topic = self.restorer.pipeline.topic_of(lane);
        if committed.offset >= last {
            None
        } else if from < last {
            Some(ResumeWarning::Rewound(topic.clone(), from..last))
        } else {
            (lane != Lane::Source).then(|| ResumeWarning::RewindIgnored(topic.clone()))
        }
    }
}

impl RestoreLoop {
    /// The log of each lane whose topic exists. It takes two round trips for any number of lanes.
    fn lane_logs(
        &self,
        partition: Partition,
        topics: &BTreeMap<Lane, DescribedTopic>,
    ) -> Result<BTreeMap<Lane, LogRange>, NotRead> {
        let (lanes, places): (Vec<Lane>, Vec<Place>) = topics
            .iter()
            .filter(|(_, topic)| **topic != DescribedTopic::Missing)
            .map(|(lane, _)| (*lane, (self.pipeline.topic_of(*lane).clone(), partition)))
            .unzip();
        let client = self.stable()?;
        let found = offsets::logs(&client.0, &places, self.timeout.get())?;
        let mut logs = BTreeMap::new();
        for (lane, place) in lanes.into_iter().zip(&places) {
            let Some(&Range { start, end }) = found.get(place) else {
                let (topic, _) = place;
                let detail = format!("`{topic}/{partition}` returned no offsets");
                return Err(NotRead::Yet(detail));
            };
            logs.insert(lane, LogRange { start, end });
        }
        Ok(logs)
    }

    /// Starts a count for each tier that has none.
    fn start_tier_counts(&self, partition: Partition, task: &mut Restored) -> Result<(), NotRead> {
        let has_run = task.mark.is_some() || task.is_mark_missing;
        let lanes = self.pipeline.policy.topic_lanes().zip(&task.lanes);
        for ((lane, start), stable_end) in lanes.zip(&task.ends) {
            let (LaneStart::Committed(from)
            | LaneStart::Fresh(from)
            | LaneStart::Stale { from, .. }) = *start
            else {
                continue;
            };
            if !matches!(lane, Lane::Tier(_)) || task.tier_counts.contains_key(&lane) {
                continue;
            }
            // An earlier owner's records may be behind a transaction that is still open.
            let end = if has_run {
                self.high_watermark(self.pipeline.topic_of(lane), partition)?
            } else {
                *stable_end
            };
            task.tier_counts
                .insert(lane, TierCount::from_end(from, end));
        }
        Ok(())
    }

    /// Makes a scan of the waiting retries reach the high watermarks. Otherwise:
    ///
    /// 1. the last owner commits a retry, and an open transaction or its own late marker hides it;
    /// 2. the scan ends before that retry, so its key gets no blocker;
    /// 3. a later record of the key is handled, and the retry overwrites it.
    fn include_hidden_retries(
        &self,
        partition: Partition,
        task: &mut Restored,
    ) -> Result<(), NotRead> {
        let has_run = task.mark.is_some() || task.is_mark_missing;
        if !has_run || !task.has_unordered_retries {
            return Ok(());
        }
        let lanes = self.pipeline.policy.topic_lanes().zip(&task.lanes);
        for ((lane, start), end) in lanes.zip(&mut task.ends) {
            if !matches!(start, LaneStart::Absent) && matches!(lane, Lane::Tier(_) | Lane::Replay) {
                *end = self.high_watermark(self.pipeline.topic_of(lane), partition)?;
            }
        }
        Ok(())
    }

    /// The first record of a lane within `offsets` that is not finished.
    fn first_record(
        &self,
        id: LaneId,
        offsets: Range<Offset>,
        finished: &FinishedOffsets,
    ) -> Result<Option<Offset>, OpsError> {
        let range = OffsetRange {
            topic: self.pipeline.topic_of(id.lane).clone(),
            partition: id.partition,
            from: offsets.start,
            to: offsets.end,
        };
        let mut first = None;
        let reader = RangeReader::open(&self.kafka, &self.pipeline, Isolation::Committed)?;
        reader.read(&[range], |_, record| {
            if finished.contains(record.offset) {
                return ControlFlow::Continue(());
            }
            first = Some(record.offset);
            ControlFlow::Break(())
        })?;
        Ok(first)
    }

    fn high_watermark(&self, topic: &TopicName, partition: Partition) -> Result<Offset, NotRead> {
        let client = self.uncommitted().map_err(NotRead::Never)?;
        Ok(offsets::log(&client.0, topic, partition, self.timeout.get())?.end)
    }
}

/// Returns the gap between a lane's position and its log start offset.
fn deletion(id: LaneId, from: Offset, log: LogRange) -> Option<Loss> {
    (from < log.start).then_some(Loss {
        id,
        from,
        to: log.start,
        cause: LossCause::Deleted,
    })
}

/// An unknown id counts as the same.
fn is_same_topic(stored: Option<TopicId>, current: Option<TopicId>) -> bool {
    stored.zip(current).is_none_or(|(old, new)| old == new)
}
