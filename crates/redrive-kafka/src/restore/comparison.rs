//! Compares the topology with the one under which a task last ran, and refuses a change that would
//! lose, repeat or reorder records. docs/operations/topology-changes.md lists the cases. It also refuses
//! positions that come from another cluster.
//!
//! A starting task makes this comparison, and so does [the plan](super::deployment) before a rollout.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::client::context::CallbackContext;
use crate::client::offsets;
use crate::client::raw::{self, DescribedTopic};
use crate::restore::committed::{self, Committed};
use crate::restore::entries::{NotRead, RestoredState};
use crate::restore::other_group::OtherGroup;
use crate::restore::start::LogRange;
use crate::transaction::stored_topology::StoredTopology;
use redrive_core::record::position::{Lane, Partition, TopicName};
use redrive_core::state::Setting;
use redrive_core::state::finished::FinishedField;
use redrive_core::state::provenance::{IdMatches, Provenance};
use redrive_core::state::{LanePosition, PositionAccuracy};
use redrive_telemetry::event::resume::ResumeWarning;
use redrive_topology::model::{Kafka, Pipeline};

mod source;
mod stores;

pub(super) use source::LATEST_REFUSAL;

pub(super) struct Comparison<'a> {
    pub(super) kafka: &'a Kafka,
    pub(super) pipeline: &'a Pipeline,
    pub(super) topology: &'a StoredTopology,
    pub(super) client: &'a BaseConsumer<CallbackContext>,
    pub(super) timeout: Duration,
}

/// The process that has last run a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Stopped,
    /// It will commit its calls when it shuts down.
    Running,
}

impl Comparison<'_> {
    /// Refuses a mirror. Its topics would count as recreated, and be read again from the start. `session`
    /// reads the offsets of other tasks, and must not wait for their transactions.
    pub(super) fn check_cluster(
        &self,
        session: &BaseConsumer<impl ConsumerContext>,
        topics: &BTreeMap<Lane, DescribedTopic>,
        committed: &Committed,
        state: &RestoredState,
    ) -> Result<(), NotRead> {
        let policy = &self.pipeline.policy;
        let mut checkpoints = IdMatches::default();
        for (lane, topic) in topics {
            let noted = state.positions.get(&policy.name_of(*lane));
            let name = policy.topic_of(*lane);
            let noted = noted.filter(|noted| self.pipeline.may_mirror(name, &noted.topic));
            checkpoints.add(*lane, noted.and_then(|noted| noted.id), topic.id());
        }
        let offsets = committed.id_matches(topics);
        let provenance = match state.case_floor {
            Some(_) => Provenance::after_failover(offsets, checkpoints),
            None => Provenance::of(offsets, checkpoints),
        };
        let is_foreign = match provenance {
            Provenance::ThisCluster => false,
            Provenance::OtherCluster => true,
            Provenance::Unknown => self.has_foreign_mark(session, topics.get(&Lane::Source))?,
        };
        if !is_foreign {
            return Ok(());
        }
        Err(NotRead::Unusable(format!(
            "the stored positions are from another cluster, or all their topics were recreated; on a \
             mirror, stop it and all workers, and run `redrive failover`; to start over instead, delete \
             group `{}` and topic `{}` as in docs/operations/offsets.md#start-over; see docs/operations/failover.md",
            self.pipeline.group, self.pipeline.state.name
        )))
    }

    /// Whether any task's mark names another source. A mirror may have copied only some of them.
    fn has_foreign_mark(
        &self,
        session: &BaseConsumer<impl ConsumerContext>,
        source: Option<&DescribedTopic>,
    ) -> Result<bool, KafkaError> {
        let Some(&DescribedTopic::There {
            id: Some(id),
            partitions,
        }) = source
        else {
            return Ok(false);
        };
        let marks = committed::marks(session, &self.pipeline.source, partitions, self.timeout)?;
        let mut marked = marks.into_values().filter_map(|mark| mark?.topic);
        Ok(marked.any(|marked| marked != id))
    }

    pub(super) fn check(
        &self,
        partition: Partition,
        committed: &Committed,
        state: &RestoredState,
        owner: Owner,
    ) -> Result<(), NotRead> {
        self.check_sources(state)?;
        self.check_group(committed, state)?;
        stores::check(self, partition, committed, state)?;
        source::check(self, partition, committed, state)?;
        self.check_order(committed, state)?;
        if owner == Owner::Stopped {
            self.check_ids(partition, committed, state)?;
        }
        let mut lanes = self.pipeline.policy.topic_lanes();
        // Offsets of versions before 0.3.0 have no hashes, but a renamed lane has no offset.
        if committed.differs_from(self.topology.hashes)
            || lanes.any(|lane| !committed.has_offset(lane))
        {
            self.check_abandoned_lanes(partition, state)?;
        }
        Ok(())
    }

    /// For a pipeline without positions. A misspelled group would start it at the beginning.
    pub(super) fn check_start(&self) -> Result<(), NotRead> {
        for group in self.pipeline.start.groups() {
            let offsets = OtherGroup::open(self.kafka, self.pipeline, group)?;
            let is_source = |topic: &TopicName| self.pipeline.has_source(topic);
            if !offsets.places(is_source).is_empty() && !offsets.has_offset(is_source)? {
                return refuse(&format!(
                    "the start group `{group}` has no offsets for the source, so every record would be \
                     handled; correct its name, or set `start = \"earliest\"`"
                ));
            }
        }
        Ok(())
    }

    /// Checks a tier for which the task has no position. An owner commits one before it writes to a
    /// tier, so any records there are from another pipeline or from before a loss of all positions.
    pub(super) fn check_new_tier(
        &self,
        topic: &TopicName,
        log: LogRange,
    ) -> Result<Option<ResumeWarning>, NotRead> {
        if log.start >= log.end {
            return Ok(None);
        }
        if self.pipeline.delay_of_tier_topic(topic.as_str()).is_some() {
            return Ok(Some(ResumeWarning::TierReread(topic.clone())));
        }
        refuse(&format!(
            "tier topic `{topic}` has records, but group `{}` has no offset for it, so they could be \
             handled twice; name an empty topic in `topics.names`, or stop all workers and set that offset",
            self.pipeline.group
        ))
    }

    /// A pipeline with another name can have the old one's state through `topics.names`.
    fn check_group(&self, committed: &Committed, state: &RestoredState) -> Result<(), NotRead> {
        let Pipeline { app, group, .. } = self.pipeline;
        let Some(old) = state.settings.group().filter(|old| old != group) else {
            return Ok(());
        };
        if committed.mark.is_some() || committed.has_offset(Lane::Source) {
            return Ok(());
        }
        let line = match old.split_once('.') {
            Some((old_app, name)) if old_app == app => continuation(self.pipeline, name),
            Some((old_app, _)) => format!("keep `app = \"{old_app}\"`"),
            None => "revert the name of the app or pipeline".to_owned(),
        };
        refuse(&format!(
            "`{}` belongs to group `{old}`, and group `{group}` would handle its records again; {line}",
            self.pipeline.state.name
        ))
    }

    /// Keys would change their form or their task, also those of retries and dead letters.
    fn check_sources(&self, state: &RestoredState) -> Result<(), NotRead> {
        let policy = &self.pipeline.policy;
        let noted = state.positions.get(&policy.name_of(Lane::Source));
        let has_other_source = noted.is_some_and(|position| position.topic != policy.source);
        let change = state
            .settings
            .sources_change_to(&self.topology.settings, has_other_source);
        change.map_or(Ok(()), |change| {
            Err(NotRead::Unusable(format!(
                "{change}, but the stored state, retries and dead letters depend on it; revert the \
                 change, and use a new pipeline name as in docs/reference/sources.md#move-to-sources"
            )))
        })
    }

    fn check_order(&self, committed: &Committed, state: &RestoredState) -> Result<(), NotRead> {
        let keeps_blockers = self.pipeline.policy.order.holds()
            && !committed.mark.is_some_and(|mark| mark.has_stale_blockers());
        let has_keys = state.keys.as_ref().is_some_and(|keys| {
            !keys.versions.is_empty()
                || !keys.held.is_empty()
                || !keys.stops.is_empty()
                || keys.latest.iter().any(|latest| !latest.attempts.is_empty())
                || keeps_blockers && keys.blockers.values().any(|blockers| blockers.in_tiers())
        });
        if let Some(change) = state
            .settings
            .change_to(&self.topology.settings, Setting::Key)
            && state.deferrals.has_records()
        {
            return refuse(&format!(
                "`order.key` has changed {change}, but the order of deferred records depends on it; revert \
                 the change until `redrive lag` shows none"
            ));
        }
        let has_versions = state.keys.iter().any(|keys| !keys.versions.is_empty());
        if let Some(change) = state
            .settings
            .change_to(&self.topology.settings, Setting::Key)
            && has_keys
            && !has_versions
            && !self.pipeline.policy.order.is_guarded()
        {
            return refuse(&format!(
                "`order.key` has changed {change}, but the blocked keys depend on it; revert the change \
                 until no retry waits, and `redrive versions ls --held` lists nothing"
            ));
        }
        // With offsets, a key without state can still have retries and dead letters with versions.
        let keeps_state = self.pipeline.policy.order.keeps_state();
        let has_keys = has_keys || keeps_state && state.settings.uses_offsets();
        // Offsets store no applied versions. These come from a release that stores no settings.
        let to_offsets = has_versions && self.topology.settings.uses_offsets();
        for (setting, name) in [(Setting::Key, "key"), (Setting::Version, "version")] {
            let change = if setting == Setting::Version && to_offsets {
                Some("to the offset".to_owned())
            } else {
                state.settings.change_to(&self.topology.settings, setting)
            };
            if let Some(change) = change
                && has_keys
            {
                return refuse(&format!(
                    "`order.{name}` has changed {change}, but the stored versions and held records depend \
                     on it; revert the change, or drain the pipeline, stop all workers, delete `{}` and \
                     run `redrive topics apply`",
                    self.pipeline.state.name
                ));
            }
        }
        Ok(())
    }

    /// Whether the task has last run with other idempotency keys.
    pub(super) fn has_other_ids(&self, committed: &Committed) -> bool {
        let hashes = committed.hashes.get(&Lane::Source);
        hashes.is_some_and(|hashes| hashes.ids != self.topology.hashes.ids)
    }

    fn check_ids(
        &self,
        partition: Partition,
        committed: &Committed,
        state: &RestoredState,
    ) -> Result<(), NotRead> {
        if !self.has_other_ids(committed) {
            return Ok(());
        }
        let Some(position) = state
            .positions
            .get(&self.pipeline.policy.name_of(Lane::Source))
        else {
            return Ok(());
        };
        let calls = committed.mark.map(|mark| mark.recovery).unwrap_or_default();
        // A checkpoint is also exact while the records before finished ones are being called.
        let finished = FinishedField::read(committed.source_metadata());
        let was_interrupted = position.standing == PositionAccuracy::AtLeast
            || finished.is_ok_and(|finished| finished.count > 0)
            || calls.starts > 0
            || calls.in_doubt_count > 0;
        if was_interrupted
            && (state.deferrals.has_records() || self.unread(partition, position)? > 0)
        {
            return refuse(
                "`identity` has changed the idempotency keys, and the task's last owner may \
                 have left uncommitted calls, which the handler could not deduplicate; run the old \
                 topology until it has caught up, and shut it down gracefully",
            );
        }
        Ok(())
    }

    fn check_abandoned_lanes(
        &self,
        partition: Partition,
        state: &RestoredState,
    ) -> Result<(), NotRead> {
        let policy = &self.pipeline.policy;
        for (name, position) in &state.positions {
            let topic = &position.topic;
            let is_read = policy
                .topic_lanes()
                .any(|lane| policy.topic_of(lane) == topic);
            // A tier that was added since this process started. Its next start finds it by name.
            let is_added = policy
                .topic_lanes()
                .all(|lane| policy.name_of(lane) != *name)
                && self.pipeline.delay_of_tier_topic(topic.as_str()).is_some();
            if is_read || is_added || *name == policy.name_of(Lane::Source) {
                continue;
            }
            if self.unread(partition, position)? > 0 {
                return refuse(&format!(
                    "`{topic}` has unread records, but the topology no longer names it; keep \
                     `topics.names.\"{name}\" = \"{topic}\"` until it is drained, or delete it to discard them"
                ));
            }
        }
        Ok(())
    }

    /// Counts the uncommitted offsets of a checkpointed topic. A topic that an operator has deleted,
    /// or withdrawn access to, has none.
    pub(super) fn unread(
        &self,
        partition: Partition,
        position: &LanePosition,
    ) -> Result<u64, KafkaError> {
        let topic = &position.topic;
        let timeout = self.timeout;
        let exists = |described: &DescribedTopic| {
            *described != DescribedTopic::Missing
                && described
                    .id()
                    .zip(position.id)
                    .is_none_or(|(now, then)| now == then)
        };
        match raw::topics(self.client, &[topic], timeout) {
            Ok(topics) if topics.iter().any(exists) => {}
            Ok(_) | Err(KafkaError::MetadataFetch(RDKafkaErrorCode::TopicAuthorizationFailed)) => {
                return Ok(0);
            }
            Err(error) => return Err(error),
        }
        let stored = offsets::committed_in(self.client, topic, [partition], timeout)?;
        let next = stored
            .get(&partition)
            .map_or(&position.offset, |(next, _)| next);
        let log = offsets::log(self.client, topic, partition, timeout)?;
        Ok(log.end.since(log.start.max(*next)))
    }
}

/// The change of the file with which `pipeline` continues the one that first had the name `old`.
pub(super) fn continuation(pipeline: &Pipeline, old: &str) -> String {
    if old == pipeline.name {
        "remove `renamed-from`".to_owned()
    } else {
        format!("write `renamed-from = \"{old}\"`")
    }
}

pub(super) fn refuse<T>(reason: &str) -> Result<T, NotRead> {
    Err(NotRead::Unusable(format!(
        "{reason}; see docs/operations/topology-changes.md"
    )))
}
