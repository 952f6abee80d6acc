//! Derives the state in which a task resumes from the group's offsets and the state topic.

use std::collections::BTreeMap;

use crate::client::raw::DescribedTopic;
use crate::restore::committed::Committed;
use crate::restore::entries::{GrowthWait, NotRead, Positions, RestoredState};
use crate::restore::restorer::RestoreLoop;
use crate::restore::restorer::growth::{self, Pauses};
use redrive_core::record::position::{InitialPartitionCount, Lane, Partition};
use redrive_core::state::commit_mark::{CommitMark, Parking, ResumeState};
use redrive_core::state::deferred::SourceId;
use redrive_core::state::finished::{FinishedEntries, RestoredFinished};
use redrive_core::state::last_commit::CommitHistory;
use redrive_core::state::repartition::Barrier;
use redrive_core::state::write_log::WriteLog;
use redrive_core::state::{Keys, LanePosition, has_unordered_retries};
use redrive_core::worker::event::Restored;
use redrive_telemetry::event::resume::ResumeWarning;
use redrive_topology::model::Start;

/// What Kafka stores about the positions of one task.
pub(super) struct StoredTask<'a> {
    restorer: &'a RestoreLoop,
    pub(super) partition: Partition,
    pub(super) committed: Committed,
    pub(super) topics: BTreeMap<Lane, DescribedTopic>,
    pub(super) positions: Positions,
    pub(super) finished: FinishedEntries,
}

impl<'a> StoredTask<'a> {
    /// Also returns the restored task, which still lacks the starts of its lanes.
    pub(super) fn open(
        restorer: &'a RestoreLoop,
        partition: Partition,
        committed: Committed,
        topics: BTreeMap<Lane, DescribedTopic>,
        state: RestoredState,
    ) -> Result<(Self, Restored), NotRead> {
        let RestoredState {
            positions,
            mut keys,
            gate,
            placed,
            pause,
            withdrawn,
            job_slots,
            finished,
            deferrals,
            settings: _,
            case_floor,
            loss: stored_loss,
            returns,
            last_commit: _,
        } = state;
        let stored = Self {
            restorer,
            partition,
            committed,
            topics,
            positions,
            finished,
        };
        let policy = &restorer.pipeline.policy;
        let mark = stored.mark();
        if let Some(keys) = &mut keys {
            stored.complete_keys(keys, &gate)?;
        }
        let initial_partitions = stored.initial_partitions()?;
        stored.check_placed(initial_partitions, &gate)?;
        stored.check_topics()?;
        let had_offset_guard = stored.committed.had_offset_guard();
        let has_unordered_retries =
            has_unordered_retries(&policy.order, mark, keys.as_deref(), had_offset_guard);
        let source = stored.topics.get(&Lane::Source);
        let placement = growth::placement_check(restorer, source, initial_partitions, placed)?;
        let inherited = if stored.has_never_run() && !initial_partitions.includes(partition) {
            growth::inherited_pauses(restorer, partition)?
        } else {
            Pauses::default()
        };
        let source = SourceId::new(&policy.source, source.and_then(|topic| topic.id()));
        let mut deferrals = deferrals.restore(source, mark.and_then(|mark| mark.deferred));
        deferrals
            .backlogged
            .clone_from(&stored.committed.backlogged);
        let task = Restored {
            mark,
            placement,
            has_unordered_retries,
            inherited_tenant_pauses: inherited.tenants,
            initial_partitions,
            topics: stored.topics.values().map(|topic| topic.id()).collect(),
            keys,
            pause: pause.or(inherited.task),
            withdrawn,
            job_slots,
            is_mark_missing: mark.is_none() && !stored.positions.is_empty(),
            case_floor,
            stored_loss,
            returns,
            finished: RestoredFinished {
                deferrals: Box::new(deferrals),
                lanes: BTreeMap::new(),
                entries: stored.finished.lanes(),
            },
            ..Restored::default()
        };
        Ok((stored, task))
    }

    pub(super) fn take_history(&mut self) -> CommitHistory {
        let write_log = match self.committed.write_log.take() {
            Some(log) => log,
            None if self.has_position() => WriteLog::PARTIAL,
            None => WriteLog::EMPTY,
        };
        self.committed.history(write_log)
    }

    /// The warnings that concern no single lane.
    pub(super) fn warnings(&self, task: &Restored) -> Vec<ResumeWarning> {
        let mut warnings = Vec::new();
        if let Some(old) = self.old_source() {
            warnings.push(ResumeWarning::SourceChanged(old.topic.clone(), old.offset));
        }
        let lost = task.finished.deferrals.lost;
        if lost > 0 {
            warnings.push(ResumeWarning::DeferredLost(lost));
        }
        warnings
    }

    /// The last position in the source, if the topology now names another topic.
    pub(super) fn old_source(&self) -> Option<&LanePosition> {
        let policy = &self.restorer.pipeline.policy;
        let position = self.positions.get(&policy.name_of(Lane::Source));
        position.filter(|position| position.topic != policy.source)
    }

    /// A growth writes a lone source position for a partition that has never run.
    pub(super) fn has_never_run(&self) -> bool {
        self.committed.mark.is_none() && self.positions.len() <= 1
    }

    fn has_position(&self) -> bool {
        self.committed.has_offset(Lane::Source) || !self.positions.is_empty()
    }

    fn mark(&self) -> Option<CommitMark> {
        let mut mark = self.committed.mark?;
        // After a return to an earlier source, its mark has an outdated count of held records.
        if self.old_source().is_some() && matches!(mark.resume, ResumeState::Holding(_)) {
            mark.resume = ResumeState::Holding(0);
        }
        Some(mark)
    }

    /// Adds to the state of the keys what only other topics show.
    fn complete_keys(&self, keys: &mut Keys, barrier: &Barrier) -> Result<(), NotRead> {
        let order = &self.restorer.pipeline.policy.order;
        let is_new_order = self.committed.mark.and_then(|mark| mark.parking) != Parking::of(order);
        if order.holds() && (is_new_order || !keys.blockers.is_empty()) {
            keys.has_unread_tier = self.restorer.has_unread_tier(&self.positions)?;
        }
        // A task commits its base with its first positions. If it has only those, or takes over from
        // another task or group, the handler may have versions that the state does not show.
        let has_history = self.committed.mark.is_some()
            || self.has_position()
            || barrier.is_placed
            || matches!(self.restorer.pipeline.start, Start::Group(_));
        if let Some(offsets) = &mut keys.offsets
            && (has_history || self.restorer.has_had_failures(self.partition)?)
        {
            offsets.has_history = true;
        }
        Ok(())
    }

    fn initial_partitions(&self) -> Result<InitialPartitionCount, NotRead> {
        let keeps_state = self.restorer.pipeline.policy.order.keeps_state();
        match (self.committed.mark, self.positions.values().next()) {
            (Some(mark), _) => Ok(mark.initial_partitions),
            // `start` applies to all partitions of a new source, unless keys must move first.
            (None, Some(position)) if self.old_source().is_none() || keeps_state => {
                Ok(position.founding)
            }
            (None, _) => {
                match growth::initial_partitions_in_state(self.restorer, self.partition)? {
                    Some(initial) => Ok(initial),
                    None => self.restorer.initial_partitions().map_err(NotRead::Never),
                }
            }
        }
    }

    /// Fails for a new partition until its keys have been moved to it.
    fn check_placed(
        &self,
        initial: InitialPartitionCount,
        barrier: &Barrier,
    ) -> Result<(), NotRead> {
        let partition = self.partition;
        // If a tool set the group's offsets, there is no initial partition count. The partitions
        // that have offsets count as the initial ones.
        let is_given =
            initial == InitialPartitionCount::default() && self.committed.has_offset(Lane::Source);
        let is_new = self.committed.mark.is_none()
            && self.positions.is_empty()
            && !initial.includes(partition)
            && !is_given;
        if is_new && self.restorer.pipeline.policy.order.keeps_state() && !barrier.is_placed {
            return Err(NotRead::Growing(GrowthWait::New));
        }
        Ok(())
    }

    fn check_topics(&self) -> Result<(), NotRead> {
        let pipeline = &self.restorer.pipeline;
        for (lane, topic) in &self.topics {
            if *topic == DescribedTopic::Missing && pipeline.policy.requires(*lane) {
                let topic = pipeline.topic_of(*lane);
                return Err(NotRead::Yet(format!("there is no topic `{topic}`")));
            }
        }
        Ok(())
    }
}
