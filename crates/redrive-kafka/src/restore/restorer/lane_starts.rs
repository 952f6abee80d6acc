//! Determines where a task's lanes resume: from the group's offsets, else the state topic, else
//! `start`.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::client::offsets::{self, Place};
use crate::client::raw::DescribedTopic;
use crate::consumer::reader::LaneId;
use crate::restore::committed::{LastPosition, PositionOrigin};
use crate::restore::comparison::Comparison;
use crate::restore::entries::NotRead;
use crate::restore::restorer::stored_task::StoredTask;
use crate::restore::restorer::{BackgroundResult, Loss, RestoreLoop};
use crate::restore::start::LogRange;
use redrive_core::record::position::{Lane, Offset, Partition, TopicId, TopicName};
use redrive_core::state::finished::FinishedOffsets;
use redrive_core::state::tier_counts::{TierCount, TierPosition};
use redrive_core::state::{PositionAccuracy, is_rewound};
use redrive_core::worker::event::{LaneStart, Restored};
use redrive_telemetry::event::resume::ResumeWarning;

/// Finds the starts of one task's lanes, and collects what must be reported about them.
pub(super) struct LaneStarts<'a> {
    restorer: &'a RestoreLoop,
    comparison: &'a Comparison<'a>,
    stored: &'a StoredTask<'a>,
    pub(super) warnings: Vec<ResumeWarning>,
    /// Offsets that retention deleted before they were read, and how many were unfinished.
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

    /// Adds the lanes to `task`. Returns the reason if a lane cannot start.
    pub(super) fn resolve(
        &mut self,
        task: &mut Restored,
    ) -> Result<Option<BackgroundResult>, NotRead> {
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
            let Some(last) = self.last_position(lane, topic.id(), log) else {
                let start = self.first_start(id, log, task)?;
                task.lanes.push(LaneStart::Fresh(start));
                continue;
            };
            if topic.id().is_some() && last.id.is_some() && topic.id() != last.id {
                self.recreated.push((id, last.offset));
                task.lanes.push(LaneStart::Fresh(log.start));
                continue;
            }
            let finished = self.finished(id, &last)?;
            // After a truncation, new records at finished offsets would be skipped.
            let next = finished.end().unwrap_or(last.offset);
            if next > log.end {
                let end = log.end;
                return Ok(Some(BackgroundResult::BehindEnd { id, next, end }));
            }
            self.resume(id, &last, finished, log, task);
        }
        self.restorer.start_tier_counts(partition, task)?;
        self.restorer.include_hidden_retries(partition, task)?;
        if !self.losses.is_empty() || !self.recreated.is_empty() {
            let counts = self.losses.iter().map(|(_, count)| *count);
            task.deleted = Some(counts.fold(0, u64::saturating_add));
        }
        Ok(None)
    }

    /// The committed offset of a lane, or else its position in the state topic.
    fn last_position(
        &mut self,
        lane: Lane,
        id: Option<TopicId>,
        log: LogRange,
    ) -> Option<LastPosition> {
        let pipeline = &self.restorer.pipeline;
        let topic = pipeline.topic_of(lane);
        let checkpoint = self.stored.positions.get(&pipeline.policy.name_of(lane));
        let checkpoint = checkpoint.filter(|checkpoint| checkpoint.topic == *topic);
        let Some(committed) = self.stored.committed.stood.get(&lane) else {
            return checkpoint.map(LastPosition::from);
        };
        let is_set_by_tool = lane != Lane::Source && self.stored.committed.is_foreign(lane);
        if let Some(checkpoint) = checkpoint
            && is_set_by_tool
            && checkpoint.id == id
            && is_rewound(checkpoint, committed.offset, log.end)
        {
            self.warnings
                .push(ResumeWarning::RewindIgnored(topic.clone()));
            return Some(checkpoint.into());
        }
        Some(committed.clone())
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
        if let Some(loss) = loss(id, start, log) {
            self.losses.push((loss, loss.to.since(loss.from)));
        }
        Ok(start.max(log.start))
    }

    /// Adds a lane that continues from its last position.
    fn resume(
        &mut self,
        id: LaneId,
        last: &LastPosition,
        finished: FinishedOffsets,
        log: LogRange,
        task: &mut Restored,
    ) {
        let lane = id.lane;
        let committed = &self.stored.committed;
        let lost = loss(id, last.offset, log);
        let from = last.offset.max(log.start);
        if lane == Lane::Source
            && committed.mark.is_none()
            && !self.stored.has_never_run()
            && matches!(last.known, PositionOrigin::Noted(_))
        {
            self.warnings.push(ResumeWarning::FromCheckpoint(from));
        }
        let is_current = lost.is_none()
            && !committed.differs_from(self.restorer.topology.hashes)
            && self.stored.old_source().is_none();
        task.lanes.push(match last.known {
            PositionOrigin::Committed(_) if is_current => LaneStart::Committed(from),
            // Commit immediately, or the next owner would find the same loss or change again.
            PositionOrigin::Committed(_) => LaneStart::Fresh(from),
            PositionOrigin::Noted(PositionAccuracy::Exact) => LaneStart::Fresh(from),
            PositionOrigin::Noted(PositionAccuracy::AtLeast) => {
                LaneStart::Stale { from, to: log.end }
            }
        });
        if matches!(lane, Lane::Tier(_)) {
            let name = self.restorer.pipeline.policy.name_of(lane);
            let position = TierPosition::new(name.as_bytes(), from, finished.count());
            if let Some(count) = committed.tier_counts.at(position) {
                task.tier_counts.insert(lane, count);
            }
        }
        if let Some(loss) = lost {
            let deleted = loss.to.since(loss.from);
            let unfinished = deleted.saturating_sub(finished.count_in(loss.from..loss.to));
            self.losses.push((loss, unfinished));
        }
        task.finished.lanes.insert(lane, finished);
    }

    /// The offsets above a lane's position whose records are committed already.
    fn finished(&self, id: LaneId, last: &LastPosition) -> Result<FinishedOffsets, NotRead> {
        let LaneId { partition, lane } = id;
        let pipeline = &self.restorer.pipeline;
        let name = pipeline.policy.name_of(lane);
        let entries = &self.stored.finished;
        let found = match &last.known {
            PositionOrigin::Committed(metadata) => entries.at_commit(&name, last.offset, metadata),
            PositionOrigin::Noted(accuracy) => entries.at_position(&name, last.offset, *accuracy),
        };
        found.map_err(|bad| {
            let topic = pipeline.topic_of(lane);
            let group = &pipeline.group;
            NotRead::Unusable(format!(
                "`{topic}/{partition}`: {bad}; restore the state topic, or reset the offset of group \
                 `{group}` to {} to accept that later records are handled again",
                last.offset
            ))
        })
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

    fn high_watermark(&self, topic: &TopicName, partition: Partition) -> Result<Offset, NotRead> {
        let client = self.uncommitted().map_err(NotRead::Never)?;
        Ok(offsets::log(&client.0, topic, partition, self.timeout.get())?.end)
    }
}

/// Returns the gap between a lane's position and its log start offset.
fn loss(id: LaneId, from: Offset, log: LogRange) -> Option<Loss> {
    (from < log.start).then_some(Loss {
        id,
        from,
        to: log.start,
    })
}
