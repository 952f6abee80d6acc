//! Checks the lane positions in the state topic against the logs: R1 must hold for a worker that
//! resumes from them.

use std::collections::BTreeSet;

use redrive_core::state::{GuardKey, LanePosition, PositionAccuracy, Setting, StateEntry};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::lineage::RecordOrigin;
use super::super::offset_set::OffsetSet;
use super::super::stored_offsets::entry_lane;
use super::{Checker, broken};

impl Checker {
    /// Tracks the positions that a committed transaction writes, then checks those of its tasks. An
    /// exact position and its entry of finished offsets cover exactly the committed records. Any
    /// other position is not ahead of the committed offset.
    pub(super) fn notes(&mut self, cluster: &Cluster, serial: TxnNumber) -> Result<(), Breach> {
        for (place, offset, stored) in cluster.written(serial, Topic::State) {
            let record = &stored.record;
            let read = StateEntry::read(record.key.as_deref(), record.value.as_deref());
            let of_keys = |entry: &StateEntry<'_>| {
                matches!(
                    entry,
                    StateEntry::Applied { .. }
                        | StateEntry::Pause(_)
                        | StateEntry::Deferred(_)
                        | StateEntry::PausedTenants
                        | StateEntry::OffsetBase
                        | StateEntry::Setting(Setting::Loss)
                        | StateEntry::Placed
                        | StateEntry::Return(_)
                        | StateEntry::JobSlot(_)
                        | StateEntry::Forgotten(_)
                        | StateEntry::Tail { .. }
                        | StateEntry::Held { .. }
                        | StateEntry::Blockers { .. }
                        | StateEntry::Stop { .. }
                        | StateEntry::Clock(Some(_))
                )
            };
            let is_entry = record.key.as_deref().and_then(entry_lane).is_some();
            if is_entry
                || record.key.as_deref().and_then(GuardKey::read).is_some()
                || read.as_ref().is_ok_and(of_keys)
                || self.noted_place(place, record).is_some()
            {
                continue;
            }
            let Ok(StateEntry::Position {
                lane,
                position: Some(position),
            }) = read
            else {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("{place:?} {offset} is {read:?}"),
                );
            };
            let lane = self
                .policy
                .topic_lanes()
                .find(|known| self.policy.name_of(*known) == lane);
            let Some(lane) = lane else {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("{place:?} {offset} belongs to no lane"),
                );
            };
            let place = TopicPartition::lane(lane, place.partition);
            if position.standing == PositionAccuracy::Exact && self.finished.end(place).is_some() {
                self.reached
                    .insert(Situation::OutOfOrder("exact checkpoint"));
            }
            self.noted.insert(place, position);
        }
        let offsets = &cluster.transactions.of(serial).offsets;
        let tasks: BTreeSet<i32> = offsets.iter().map(|(place, ..)| place.partition).collect();
        self.noted
            .iter()
            .filter(|(place, _)| tasks.contains(&place.partition))
            .try_for_each(|(place, position)| self.note(cluster, *place, position))
    }

    /// Forgets the offsets of a task and returns the repeated records, unless resuming from its
    /// positions would repeat one that the checker cannot follow.
    pub(crate) fn expire_offsets(
        &mut self,
        cluster: &Cluster,
        partition: i32,
    ) -> Option<Vec<RecordOrigin>> {
        let places = || {
            cluster
                .lanes()
                .map(|at| TopicPartition::lane(at, partition))
        };
        let source = TopicPartition {
            topic: Topic::Source,
            partition,
        };
        // After a rewind, the state topic has the earlier position until a worker stores another.
        if !self.noted.contains_key(&source)
            && places().any(|place| self.noted.contains_key(&place))
        {
            return None;
        }
        let repeating: Vec<_> = places()
            .filter(|place| self.first_repeated(cluster, *place).is_some())
            .collect();
        let repeated = match repeating[..] {
            [] => Vec::new(),
            [only] if only == source && self.allows_repeats => {
                self.read_again(cluster, source, self.noted_offset(source))?
            }
            _ => return None,
        };
        if self.allows_repeats {
            self.loss.rewind(partition);
            self.moved.insert(partition);
        }
        places().for_each(|place| self.return_to_checkpoint(place));
        Some(repeated)
    }

    /// Forgets the offset of one lane and its metadata. Returns false, and does nothing, unless the
    /// lane's checkpoint says exactly the same.
    pub(crate) fn lose_offset(
        &mut self,
        cluster: &Cluster,
        place: TopicPartition,
        checkpoint: &LanePosition,
    ) -> bool {
        let is_exact = checkpoint.standing == PositionAccuracy::Exact
            && self.noted.get(&place) == Some(checkpoint)
            && self.first_repeated(cluster, place).is_none();
        if !is_exact {
            return false;
        }
        if place.topic == Topic::Source {
            self.loss.rewind(place.partition);
            self.moved.insert(place.partition);
        }
        self.return_to_checkpoint(place);
        self.reached.insert(Situation::Swarm("metadata erased"));
        true
    }

    fn return_to_checkpoint(&mut self, place: TopicPartition) {
        let noted = self.noted_offset(place);
        let finished = self
            .exact_entry(place)
            .map(|entry| entry.starting_at(noted));
        self.finished.expire(place, finished.unwrap_or_default());
        self.committed.insert(place, noted);
    }

    fn note(
        &self,
        cluster: &Cluster,
        place: TopicPartition,
        position: &LanePosition,
    ) -> Result<(), Breach> {
        let committed = self.committed.get(&place).copied().unwrap_or(0);
        let may_lag = place.topic == Topic::Control
            && (self.blocks_state_topic || self.finished.mark(place.partition).contains(" stale"));
        let is_exact = position.standing == PositionAccuracy::Exact;
        let skipped = self.first_skipped(place);
        let repeated = is_exact.then(|| {
            self.first_repeated(cluster, place)
                .filter(|_| !Exemption::ControlCheckpointLags.covers(may_lag))
        });
        if position.offset.0 > committed || skipped.or(repeated.flatten()).is_some() {
            let entry = self.finished.entries.get(&place);
            let detail = format!(
                "{place:?} has the stored position {position:?} with {entry:?}, its offset is {committed}; it would skip {skipped:?} and repeat {repeated:?}"
            );
            return broken(Invariant::ONE_FATE_PER_RECORD, detail);
        }
        Ok(())
    }

    /// The first committed record that a worker would repeat if it resumed from the state topic.
    fn first_repeated(&self, cluster: &Cluster, place: TopicPartition) -> Option<i64> {
        let entry = self.exact_entry(place);
        let end = self
            .finished
            .end(place)
            .or(self.committed.get(&place).copied())?;
        let mut records = cluster.log(place).data(self.noted_offset(place), end);
        let repeated = records.find(|(at, stored)| {
            cluster.counts(stored.by)
                && self.is_committed(place, *at)
                && !self.loss.contains(place, *at)
                && entry.is_none_or(|entry| !entry.contains(*at))
        });
        repeated.map(|(at, _)| at)
    }

    /// The first uncommitted offset that the entry of a lane would make a worker skip.
    fn first_skipped(&self, place: TopicPartition) -> Option<i64> {
        let mut entry = self.exact_entry(place)?.iter();
        entry.find(|at| !self.is_committed(place, *at))
    }

    /// The entry of a lane counts only with an exact position.
    fn exact_entry(&self, place: TopicPartition) -> Option<&OffsetSet> {
        let is_exact = self.noted.get(&place)?.standing == PositionAccuracy::Exact;
        self.finished.entries.get(&place).filter(|_| is_exact)
    }

    fn noted_offset(&self, place: TopicPartition) -> i64 {
        self.noted.get(&place).map_or(0, |at| at.offset.0)
    }
}
