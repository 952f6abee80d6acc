//! Determines where a task's lanes resume: from the group's offsets, else the state topic, else
//! `start`.

use std::collections::BTreeMap;

use rdkafka::Offset as ClientOffset;

use crate::admin::plan::HOLD_HINT;
use crate::client::error::ClientError;
use crate::client::offsets::{self, Place};
use crate::client::raw::DescribedTopic;
use crate::consumer::reader::LaneId;
use crate::fail_point;
use crate::restore::committed::{Committed, LastPosition, PositionOrigin};
use crate::restore::comparison::{Comparison, Owner};
use crate::restore::entries::{NotRead, RestoredState};
use crate::restore::last_commit::{LastCommit, Tear};
use crate::restore::restorer::growth::Pauses;
use crate::restore::restorer::{AttemptOutcome, BackgroundResult, Loss, RestoreLoop, not_yet};
use crate::restore::start::LogRange;
use redrive_core::record::position::{
    Epoch, InitialPartitionCount, Lane, Offset, Partition, TopicId, TopicName,
};
use redrive_core::state::commit_mark::ResumeState;
use redrive_core::state::deferred::SourceId;
use redrive_core::state::finished::{FinishedEntries, FinishedOffsets, RestoredFinished};
use redrive_core::state::tier_counts::{TierCount, TierPosition};
use redrive_core::state::write_log::WriteLog;
use redrive_core::state::{PositionAccuracy, has_unordered_retries, is_rewound, note_history};
use redrive_core::worker::event::{LaneStart, Restored};
use redrive_core::worker::read::RestoredTask;
use redrive_telemetry::event::ResumeWarning;
use redrive_topology::model::Start;

impl RestoreLoop {
    pub(super) fn task(
        &self,
        partition: Partition,
        epoch: Epoch,
    ) -> Result<AttemptOutcome, ClientError> {
        match self.restored(partition, epoch) {
            Ok(tried) => Ok(tried),
            Err(NotRead::Yet(detail)) => {
                tracing::debug!(%partition, detail, "request incomplete, retrying");
                Ok(AttemptOutcome::NotYet(detail))
            }
            Err(NotRead::Unusable(detail)) => {
                Ok(AttemptOutcome::Stuck(BackgroundResult::Unusable {
                    partition,
                    detail,
                }))
            }
            Err(NotRead::Never(ClientError::Call { source, .. })) => Ok(not_yet(&source)),
            Err(NotRead::Never(error)) => Err(error),
        }
    }

    fn restored(&self, partition: Partition, epoch: Epoch) -> Result<AttemptOutcome, NotRead> {
        let state_topic = self.pipeline.state.name.as_str();
        if let Some(detail) = self
            .states
            .borrow()
            .progress_message(state_topic, (partition, epoch))
        {
            return Err(NotRead::Yet(detail));
        }
        if self.epochs.is_committing(partition) {
            let detail = "the result of its last transaction is not known yet";
            return Err(NotRead::Yet(detail.to_owned()));
        }
        fail_point!(BeforeCommitted);
        let client = self.stable()?;
        let timeout = self.timeout.get();
        let mut committed = Committed::fetch(&client.0, &self.pipeline, partition, timeout)?;
        fail_point!(AfterCommitted);
        let mut mark = committed.mark;
        if mark.is_some_and(|mark| mark.resume == ResumeState::Stale) {
            // Offsets committed while the task waited for an operator are valid only for the
            // control lane.
            committed.stood.retain(|lane, _| *lane == Lane::Control);
        }
        let lanes: Vec<Lane> = self.pipeline.policy.topic_lanes().collect();
        let (topics, short) = self.topics_for(partition, &lanes)?;
        if let Some(detail) = short {
            if self.pipeline.policy.order.keeps_state() {
                return Err(NotRead::Unusable(format!(
                    "the source has grown, and {detail}; {HOLD_HINT}"
                )));
            }
            return Ok(AttemptOutcome::Stuck(BackgroundResult::TooFewPartitions {
                partition,
                detail,
            }));
        }
        // This comes first, so that the state is read after any repair by the previous owner.
        let unchecked = match self.last_commit(partition, epoch, committed.source_metadata())? {
            LastCommit::Whole(unchecked) => unchecked,
            LastCommit::Torn(tear) => {
                return Ok(AttemptOutcome::Stuck(BackgroundResult::Torn(tear)));
            }
            LastCommit::Open(topic, at) => {
                return Err(NotRead::Yet(format!(
                    "a transaction that writes `{topic}/{at}` is open"
                )));
            }
        };
        let has_changed = committed.differs_from(self.topology.hashes);
        let state = if self.pipeline.policy.order.keeps_state()
            // `topics grow` may have closed the task, to stop the copier.
            || self.pipeline.policy.sources.is_some()
            || has_changed
            || committed.id_matches(&topics).has_difference()
            || mark.is_none_or(|mark| {
                mark.has_entries
                    || mark.lost.is_some()
                    || mark.paused
                    || mark.has_withdrawals
                    || matches!(mark.resume, ResumeState::Holding(_))
            })
            || lanes.iter().any(|lane| !committed.has_offset(*lane) || committed.is_foreign(*lane))
        {
            let clients = (&self.kafka, &self.pipeline);
            self.states.borrow_mut().ask(
                clients,
                self.hasher,
                (partition, epoch),
                self.timeout.get(),
            )?
        } else {
            RestoredState::default()
        };
        let comparison = Comparison {
            kafka: &self.kafka,
            pipeline: &self.pipeline,
            topology: &self.topology,
            client: &client.0,
            timeout,
        };
        comparison.check_cluster(&self.session, &topics, &committed, &state)?;
        if let Some(tear) = Tear::of_state(partition, mark.as_ref(), state.last_commit.as_ref()) {
            return Ok(AttemptOutcome::Stuck(BackgroundResult::Torn(tear)));
        }
        comparison.check(partition, &committed, &state, Owner::Stopped)?;
        if committed.stood.is_empty() && state.positions.is_empty() && !self.has_start.get() {
            comparison.check_start()?;
            self.has_start.set(true);
        }
        let RestoredState {
            positions: notes,
            mut keys,
            gate,
            placed,
            pause,
            withdrawn,
            job_slots,
            finished: entries,
            deferrals,
            settings: _,
            case_floor,
            loss: stored_loss,
            returns,
            last_commit: _,
        } = state;
        let policy = &self.pipeline.policy;
        let old_source = notes
            .get(&policy.name_of(Lane::Source))
            .filter(|note| note.topic != policy.source);
        let mut warnings = Vec::from_iter(
            old_source.map(|old| ResumeWarning::SourceChanged(old.topic.clone(), old.offset)),
        );
        // After a return to an earlier source, its mark has an outdated count of held records.
        if let Some(mark) = mark.as_mut().filter(|_| old_source.is_some())
            && matches!(mark.resume, ResumeState::Holding(_))
        {
            mark.resume = ResumeState::Holding(0);
        }
        if let Some(keys) = keys.as_mut().filter(|keys| !keys.blockers.is_empty()) {
            keys.has_unread_tier = self.has_unread_tier(&notes)?;
        }
        // A task commits its base with its first positions. If it has only those, or takes over from
        // another task or group, the handler may have versions that the state does not show.
        let has_history = mark.is_some()
            || committed.has_offset(Lane::Source)
            || !notes.is_empty()
            || gate.is_placed
            || matches!(self.pipeline.start, Start::Group(_));
        if let Some(offsets) = keys.as_mut().and_then(|it| it.offsets.as_mut())
            && (has_history || self.has_had_failures(partition)?)
        {
            note_history(offsets);
        }
        let initial_partitions = match (mark, notes.values().next()) {
            (Some(mark), _) => mark.initial_partitions,
            // `start` applies to all partitions of a new source, unless keys must move first.
            (None, Some(note)) if old_source.is_none() || policy.order.keeps_state() => {
                note.founding
            }
            (None, _) => self.initial_partitions().map_err(NotRead::Never)?,
        };
        // If a tool set the group's offsets, there is no initial partition count. The partitions
        // that have offsets count as the initial ones.
        let is_given = initial_partitions == InitialPartitionCount::default()
            && committed.has_offset(Lane::Source);
        let is_new = mark.is_none()
            && notes.is_empty()
            && !initial_partitions.includes(partition)
            && !is_given;
        if is_new && policy.order.keeps_state() && !gate.is_placed {
            return Err(NotRead::Unusable(format!(
                "partition `{partition}` is new, and other tasks have its keys; {HOLD_HINT}"
            )));
        }
        if let Some((lane, _)) = topics
            .iter()
            .find(|(lane, topic)| **topic == DescribedTopic::Missing && policy.requires(**lane))
        {
            let topic = self.pipeline.topic_of(*lane);
            return Err(NotRead::Yet(format!("there is no topic `{topic}`")));
        }
        let ids: Vec<Option<TopicId>> = topics.values().map(|topic| topic.id()).collect();
        let write_log = match committed.write_log.take() {
            Some(log) => log,
            None if committed.has_offset(Lane::Source) || !notes.is_empty() => WriteLog::PARTIAL,
            None => WriteLog::EMPTY,
        };
        let history = committed.history(write_log);
        let is_mark_missing = mark.is_none() && !notes.is_empty();
        let had_offset_guard = committed.had_offset_guard();
        let has_unordered_retries =
            has_unordered_retries(&policy.order, mark, keys.as_deref(), had_offset_guard);
        let source = topics.get(&Lane::Source);
        let placement = self.placement_check(source, initial_partitions, placed)?;
        // `topics grow` writes a lone source position for a partition that has never run.
        let has_never_run = mark.is_none() && notes.len() <= 1;
        let inherited = if has_never_run && !initial_partitions.includes(partition) {
            self.inherited_pauses(partition)?
        } else {
            Pauses::default()
        };
        let mut task = Restored {
            mark,
            placement,
            has_unordered_retries,
            inherited_tenant_pauses: inherited.tenants,
            initial_partitions,
            topics: ids.clone(),
            keys,
            pause: pause.or(inherited.task),
            withdrawn,
            job_slots,
            is_mark_missing,
            case_floor,
            stored_loss,
            returns,
            ..Restored::default()
        };
        let mut losses = Vec::new();
        let mut recreated = Vec::new();
        let source = SourceId::new(&policy.source, ids.first().copied().flatten());
        let mut deferrals = deferrals.restore(source, mark.and_then(|mark| mark.deferred));
        deferrals.backlogged.clone_from(&committed.backlogged);
        warnings
            .extend((deferrals.lost > 0).then_some(ResumeWarning::DeferredLost(deferrals.lost)));
        task.finished = RestoredFinished {
            deferrals: Box::new(deferrals),
            lanes: BTreeMap::new(),
            entries: entries.lanes(),
        };
        let logs = self.lane_logs(partition, &topics)?;
        for (lane, id) in lanes.into_iter().zip(ids) {
            let Some(&log) = logs.get(&lane) else {
                task.lanes.push(LaneStart::Absent);
                task.ends.push(Offset(0));
                continue;
            };
            let topic = self.pipeline.topic_of(lane);
            task.ends.push(log.end);
            let at = LaneId { partition, lane };
            let note = notes
                .get(&self.pipeline.policy.name_of(lane))
                .filter(|note| note.topic == *topic);
            let is_set_by_tool = lane != Lane::Source && committed.is_foreign(lane);
            let rewound = note.filter(|note| {
                let stood = committed.stood.get(&lane).filter(|_| is_set_by_tool);
                note.id == id && stood.is_some_and(|it| is_rewound(note, it.offset, log.end))
            });
            warnings.extend(rewound.map(|_| ResumeWarning::RewindIgnored(topic.clone())));
            let stood = committed.stood.remove(&lane).filter(|_| rewound.is_none());
            let Some(stood) = stood.or_else(|| note.map(LastPosition::from)) else {
                let start = match lane {
                    Lane::Source => self
                        .resolver(&*self.stable()?, initial_partitions)
                        .resolve(partition, log)
                        .map_err(NotRead::Never)?,
                    Lane::Tier(_) => {
                        warnings.extend(comparison.check_new_tier(topic, log)?);
                        log.start
                    }
                    Lane::Control | Lane::Held | Lane::Replay => log.start,
                };
                losses.extend(loss(at, start, log));
                task.lanes.push(LaneStart::Fresh(start.max(log.start)));
                continue;
            };
            if id.is_some() && stood.id.is_some() && id != stood.id {
                recreated.push((at, stood.offset));
                task.lanes.push(LaneStart::Fresh(log.start));
                continue;
            }
            let done = self.finished(at, &stood, &entries)?;
            // After a truncation, new records at finished offsets would be skipped.
            let next = done.end().unwrap_or(stood.offset);
            if next > log.end {
                return Ok(AttemptOutcome::Stuck(BackgroundResult::BehindEnd {
                    id: at,
                    next,
                    end: log.end,
                }));
            }
            let lost = loss(at, stood.offset, log);
            let from = stood.offset.max(log.start);
            if lane == Lane::Source
                && mark.is_none()
                && !has_never_run
                && matches!(stood.known, PositionOrigin::Noted(_))
            {
                warnings.push(ResumeWarning::FromCheckpoint(from));
            }
            let is_current = lost.is_none() && !has_changed && old_source.is_none();
            task.lanes.push(match stood.known {
                PositionOrigin::Committed(_) if is_current => LaneStart::Committed(from),
                // Commit immediately, or the next owner would find the same loss or change again.
                PositionOrigin::Committed(_) => LaneStart::Fresh(from),
                PositionOrigin::Noted(PositionAccuracy::Exact) => LaneStart::Fresh(from),
                PositionOrigin::Noted(PositionAccuracy::AtLeast) => {
                    LaneStart::Stale { from, to: log.end }
                }
            });
            if matches!(lane, Lane::Tier(_)) {
                let name = policy.name_of(lane);
                let position = TierPosition::new(name.as_bytes(), from, done.count());
                let count = committed.tier_counts.at(position);
                task.tier_counts.extend(count.map(|count| (lane, count)));
            }
            losses.extend(lost);
            task.finished.lanes.insert(lane, done);
        }
        self.start_tier_counts(partition, &mut task)?;
        let losses: Vec<_> = losses
            .into_iter()
            .map(|loss| {
                let done = task.finished.lanes.get(&loss.id.lane);
                let done = done.map_or(0, |done| done.count_in(loss.from..loss.to));
                (loss, loss.to.since(loss.from).saturating_sub(done))
            })
            .collect();
        let counts = losses
            .iter()
            .map(|(_, count)| *count)
            .chain(recreated.iter().map(|_| 0));
        task.deleted = counts.reduce(u64::saturating_add);
        self.watched.borrow_mut().begin(topics);
        for warning in warnings {
            warning.tell(&self.pipeline.name, partition);
        }
        Ok(AttemptOutcome::Answered(BackgroundResult::Task {
            task: RestoredTask {
                partition,
                epoch,
                found: Box::new(task),
            },
            losses,
            recreated,
            history,
            unchecked,
        }))
    }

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
        let timeout = self.timeout.get();
        let starts = offsets::in_logs(&client.0, &places, ClientOffset::Beginning, timeout)?;
        let ends = offsets::in_logs(&client.0, &places, ClientOffset::End, timeout)?;
        let mut logs = BTreeMap::new();
        for (lane, place) in lanes.into_iter().zip(&places) {
            let (Some(&start), Some(&end)) = (starts.get(place), ends.get(place)) else {
                let (topic, _) = place;
                let detail = format!("`{topic}/{partition}` returned no offsets");
                return Err(NotRead::Yet(detail));
            };
            logs.insert(lane, LogRange { start, end });
        }
        Ok(logs)
    }

    /// Checks a commit once, although a restore takes several attempts.
    fn last_commit(
        &self,
        partition: Partition,
        epoch: Epoch,
        metadata: &str,
    ) -> Result<LastCommit, NotRead> {
        let mut checked = self.checked.borrow_mut();
        if let Some((known, unchecked)) = checked.get(&(partition, epoch))
            && known == metadata
        {
            return Ok(LastCommit::Whole(unchecked.clone()));
        }
        if checked.remove(&(partition, epoch)).is_some() {
            // A repair has changed the offsets, and with them the state that has been read so far.
            let topic = self.pipeline.state.name.as_str();
            self.states.borrow_mut().forget(partition, topic);
        }
        let found = self.last_commits.borrow_mut().check(partition, metadata);
        let found = found.map_err(|error| NotRead::Yet(error.to_string()))?;
        if let LastCommit::Whole(unchecked) = &found {
            checked.insert((partition, epoch), (metadata.to_owned(), unchecked.clone()));
        }
        Ok(found)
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

    fn high_watermark(&self, topic: &TopicName, partition: Partition) -> Result<Offset, NotRead> {
        let client = self.uncommitted().map_err(NotRead::Never)?;
        Ok(LogRange::fetch(&client.0, topic, partition, self.timeout.get())?.end)
    }

    /// The offsets above a lane's position whose records are committed already.
    fn finished(
        &self,
        LaneId { partition, lane }: LaneId,
        stood: &LastPosition,
        entries: &FinishedEntries,
    ) -> Result<FinishedOffsets, NotRead> {
        let name = self.pipeline.policy.name_of(lane);
        let found = match &stood.known {
            PositionOrigin::Committed(metadata) => entries.at_commit(&name, stood.offset, metadata),
            PositionOrigin::Noted(standing) => entries.at_position(&name, stood.offset, *standing),
        };
        found.map_err(|bad| {
            let topic = self.pipeline.topic_of(lane);
            let group = &self.pipeline.group;
            NotRead::Unusable(format!(
                "`{topic}/{partition}`: {bad}; restore the state topic, or reset the offset of group \
                 `{group}` to {} to accept that later records are handled again",
                stood.offset
            ))
        })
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
