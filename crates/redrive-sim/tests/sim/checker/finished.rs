//! Tracks which offsets are committed, from the group's offsets, their metadata and the state
//! topic. Checks that finished offsets stay finished (R1), that the records of a key commit in order
//! (R9), and that the commit mark tells the next owner of the state entries (R1).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::log::Stored;
use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::lineage::RecordOrigin;
use super::super::model::Pass;
use super::super::offset_set::OffsetSet;
use super::super::stored_offsets;
use super::super::versions::order_key;
use super::copies::Consumed;
use super::jobs::is_open_job;
use super::{Checker, Ownership, State, broken};

/// The offsets of each lane that a transaction commits for the first time, in ascending order.
pub(super) type NewlyCommitted = Vec<(TopicPartition, Vec<i64>)>;

/// The finished offsets of all lanes, according to the decided transactions.
#[derive(Debug, Default)]
pub(super) struct Finished {
    /// Those above the committed offset.
    offsets: BTreeMap<TopicPartition, OffsetSet>,
    metadata: BTreeMap<TopicPartition, String>,
    pub(super) entries: BTreeMap<TopicPartition, OffsetSet>,
    /// The latest value of every position entry, by partition and name.
    positions: BTreeMap<(i32, String), Bytes>,
    /// When each offset was committed out of order.
    since: BTreeMap<(TopicPartition, i64), Duration>,
}

impl Finished {
    /// The group has lost the offset of a lane, and these offsets are finished above its checkpoint.
    pub(super) fn expire(&mut self, place: TopicPartition, offsets: OffsetSet) {
        self.metadata.remove(&place);
        self.offsets.insert(place, offsets);
    }

    pub(super) fn forget_from(&mut self, place: TopicPartition, from: i64) {
        self.since
            .retain(|(of, offset), _| *of != place || *offset < from);
    }

    pub(super) fn end(&self, place: TopicPartition) -> Option<i64> {
        self.offsets.get(&place)?.end()
    }

    pub(super) fn count(&self, place: TopicPartition) -> u64 {
        let ranges = self
            .offsets
            .get(&place)
            .into_iter()
            .flat_map(OffsetSet::ranges);
        ranges.map(|range| (range.end - range.start) as u64).sum()
    }

    /// The metadata of a task's source offset.
    pub(super) fn mark(&self, partition: i32) -> &str {
        let topic = Topic::Source;
        let mark = self.metadata.get(&TopicPartition { topic, partition });
        mark.map_or("", String::as_str)
    }

    /// Whether the commit mark has a format other than 1, and whether some position has.
    fn announced_and_stored_entries(&self, partition: i32) -> (bool, bool) {
        let mut positions = self.positions.iter();
        (
            !self.mark(partition).starts_with("1 "),
            positions.any(|((of, _), value)| *of == partition && value.first() != Some(&1)),
        )
    }
}

impl Checker {
    /// Whether an offset is below the committed one, or finished.
    pub(super) fn is_committed(&self, place: TopicPartition, offset: i64) -> bool {
        let finished = || self.finished.offsets.get(&place);
        offset < self.committed.get(&place).copied().unwrap_or(0)
            || finished().is_some_and(|finished| finished.contains(offset))
    }

    /// Applies the offsets and the entries of a committed transaction.
    pub(super) fn advance(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        now: Duration,
    ) -> Result<NewlyCommitted, Breach> {
        self.take_entries(cluster, serial)?;
        self.take_job_slots(cluster, serial);
        let offsets = &cluster.transactions.of(serial).offsets;
        let mut newly = Vec::new();
        for (place, new, metadata) in offsets {
            let place = *place;
            let new = *new;
            let end = cluster.log(place).end();
            let old = self.committed.insert(place, new).unwrap_or(0);
            self.finished.metadata.insert(place, metadata.clone());
            let after = self.read_finished(place)?;
            let before = self.finished.offsets.remove(&place).unwrap_or_default();
            let is_within = after
                .ranges()
                .all(|range| new < range.start && range.end <= end);
            let forgets = !before.starting_at(new).without(&after).is_empty();
            if new < old || new > end || !is_within || forgets {
                let detail = format!(
                    "{place:?} is committed at {new} with {after:?} after {old} with {before:?}, its end is {end}"
                );
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
            let covered: OffsetSet = std::iter::once(old..new).chain(after.ranges()).collect();
            newly.push((place, covered.without(&before).iter().collect()));
            for offset in after.without(&before).iter() {
                self.finished.since.insert((place, offset), now);
            }
            self.note_stored_form(place, metadata);
            self.finished.offsets.insert(place, after);
        }
        let sources = offsets.iter().filter(|(at, ..)| at.topic == Topic::Source);
        for (source, ..) in sources {
            self.check_stored_forms(cluster, source.partition)?;
        }
        Ok(newly)
    }

    /// R9: no record is committed before an earlier record of its key in its lane. A withdrawn
    /// record has its place in the replay lane instead.
    pub(super) fn check_key_order(
        &self,
        cluster: &Cluster,
        consumed: &[Consumed],
    ) -> Result<(), Breach> {
        for &Consumed {
            source,
            place,
            offset,
            ..
        } in consumed
        {
            // Held records have no committed offset.
            let Some(committed) = self.committed.get(&place) else {
                continue;
            };
            let key_of = |stored: &Stored| order_key(&self.policy.order, &stored.record);
            let log = cluster.log(place);
            let is_poll = |stored: &Stored| is_open_job(stored) && !self.policy.order.keeps_state();
            let earlier = log.data(*committed, offset).find(|(at, stored)| {
                cluster.counts(stored.by)
                    && !self.is_committed(place, *at)
                    && !self.withdrawn.contains(&(place, *at))
                    && key_of(stored)
                        .is_some_and(|key| log.at(offset).and_then(key_of) == Some(key))
                    && !Exemption::UnorderedPoll
                        .covers(is_poll(stored) || log.at(offset).is_some_and(is_poll))
            });
            let Some((earlier, stored)) = earlier else {
                continue;
            };
            // A stale record becomes a dead letter if the broker rejects its copy.
            let history = &self.histories[&source];
            let is_stale = history.state == State::Dropped
                || history.state == State::Dead && self.has_rejected_stale_copy(source);
            let origin = cluster.log(source.place);
            let is_superseded = matches!(history.pass, Pass::Resent(_) | Pass::Replayed)
                && self.policy.order.uses_offsets()
                && origin
                    .data(source.offset + 1, origin.end())
                    .any(|(_, later)| cluster.counts(later.by) && key_of(later) == key_of(stored));
            if !Exemption::StaleWithoutWaiting.covers(is_stale && is_superseded)
                && !Exemption::SecondReport.covers(is_stale && self.policy.consumer.is_some())
                && !Exemption::RejectedOutput.covers(self.may_be_reevaluated(
                    cluster,
                    place,
                    key_of(stored),
                ))
            {
                let detail = format!("{place:?} {offset} is committed before {earlier} of its key");
                return broken(Invariant::ONE_CALL_PER_KEY, detail);
            }
        }
        Ok(())
    }

    /// Whether the broker has rejected an output of this key under a guard. The records whose fate
    /// depended on that output are evaluated again, after the record that has the key by then.
    pub(super) fn may_be_reevaluated(
        &self,
        cluster: &Cluster,
        place: TopicPartition,
        key: Option<Vec<u8>>,
    ) -> bool {
        let has_key = |root: &RecordOrigin| {
            let stored = cluster.log(root.place).at(root.offset);
            stored.is_some_and(|stored| order_key(&self.policy.order, &stored.record) == key)
        };
        (self.policy.order.is_guarded() || self.policy.order.is_strict())
            && self
                .rejected_outputs
                .iter()
                .any(|root| root.place.partition == place.partition && has_key(root))
    }

    /// R1: an owner does not handle a record that was finished when it restored the task.
    pub(super) fn check_not_finished(
        &self,
        holding: Ownership,
        place: TopicPartition,
        offset: i64,
    ) -> Result<(), Breach> {
        match self.finished.since.get(&(place, offset)) {
            Some(since) if *since < self.restored[&holding] => broken(
                Invariant::ONE_FATE_PER_RECORD,
                format!("{place:?} {offset} is handled, and was finished at {since:?}"),
            ),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that no task keeps an entry of finished offsets, or a mark that announces one.
    pub(crate) fn check_no_entries_remain(&self, cluster: &Cluster) -> Result<(), Breach> {
        let has_entries =
            |at: &i32| self.finished.announced_and_stored_entries(*at) != (false, false);
        match (0..cluster.partitions()).find(has_entries) {
            None => Ok(()),
            Some(partition) => {
                let mark = self.finished.mark(partition);
                let entries = &self.finished.entries;
                let detail = format!("task {partition} is at rest with `{mark}` and {entries:?}");
                broken(Invariant::ONE_FATE_PER_RECORD, detail)
            }
        }
    }

    fn take_entries(&mut self, cluster: &Cluster, serial: TxnNumber) -> Result<(), Breach> {
        for (state, _, stored) in cluster.written(serial, Topic::State) {
            let key = stored.record.key.as_deref();
            let value = &stored.record.value;
            let Some(name) = key.and_then(stored_offsets::position_name) else {
                continue;
            };
            let position = (state.partition, name.to_owned());
            match value {
                Some(value) => self.finished.positions.insert(position, value.clone()),
                None => self.finished.positions.remove(&position),
            };
            let Some(name) = key.and_then(stored_offsets::entry_lane) else {
                continue;
            };
            let mut lanes = self.policy.topic_lanes();
            let Some(lane) = lanes.find(|lane| self.policy.name_of(*lane) == name) else {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("`{name}` is not a lane"),
                );
            };
            let place = TopicPartition::lane(lane, state.partition);
            let entries = &mut self.finished.entries;
            let change = match value.as_deref().map(stored_offsets::in_entry) {
                Some(offsets) => entries.insert(place, offsets).map(|_| "entry replaced"),
                None => entries.remove(&place).map(|_| "entry deleted"),
            };
            self.reached.extend(change.map(Situation::OutOfOrder));
        }
        Ok(())
    }

    fn read_finished(&self, place: TopicPartition) -> Result<OffsetSet, Breach> {
        let offset = self.committed[&place];
        let metadata = &self.finished.metadata[&place];
        let entry = self.finished.entries.get(&place);
        stored_offsets::at_commit(offset, metadata, entry).ok_or_else(|| Breach {
            id: Invariant::ONE_FATE_PER_RECORD,
            detail: format!("{place:?} at {offset}: `{metadata}` does not match {entry:?}"),
        })
    }

    /// Checks all lanes of a task, because an entry may change without the offset of its lane.
    fn check_stored_forms(&self, cluster: &Cluster, partition: i32) -> Result<(), Breach> {
        let places = cluster
            .lanes()
            .map(|at| TopicPartition::lane(at, partition));
        let mut has_finished = false;
        for place in places.filter(|place| self.finished.metadata.contains_key(place)) {
            let known = &self.finished.offsets[&place];
            let found = self.read_finished(place)?;
            if *known != found {
                let detail = format!("the entry of {place:?} turns {known:?} into {found:?}");
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
            has_finished |= !known.is_empty();
        }
        // The next owner reads the entries only if the mark announces them.
        let (mark, position) = self.finished.announced_and_stored_entries(partition);
        let position = position
            || self.deferrals.has_entries(partition)
            || self.job_slots.iter().any(|(task, _)| *task == partition);
        if mark != position || has_finished && !mark {
            let mark = self.finished.mark(partition);
            let entries = &self.finished.entries;
            let detail =
                format!("the mark `{mark}` of task {partition} does not match {entries:?}");
            return broken(Invariant::ONE_FATE_PER_RECORD, detail);
        }
        Ok(())
    }

    fn note_stored_form(&mut self, place: TopicPartition, metadata: &str) {
        let form = match stored_offsets::in_metadata(metadata) {
            (0, _) => return,
            (_, listed) if listed.is_empty() => "all in the entry",
            (count, listed) if listed.len() < count => "additions to the entry",
            _ => "all in the metadata",
        };
        let lane = match place.topic {
            Topic::Source => "finished in the source",
            Topic::Tier(_) => "finished in a tier",
            Topic::Replay => "finished replay",
            _ => "finished request",
        };
        let words = metadata.split(' ').filter_map(|word| match word {
            "paused" => Some("finished while paused"),
            "withdraws" => Some("finished with withdrawals"),
            _ if word.starts_with("suspect=") => Some("finished in crash isolation"),
            _ if word.starts_with("doubt=") => Some("finished with verify"),
            _ => None,
        });
        let reached = words.chain([form, lane]);
        self.reached.extend(reached.map(Situation::OutOfOrder));
    }
}
