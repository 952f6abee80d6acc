//! Checks records that retention deletes before they are read: only they end without a fate, and the
//! commit mark counts each of them once (R10).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use redrive_core::record::position::Lane;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::loss::{self, Lost};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::lineage::RecordOrigin;
use super::super::model::Fate;
use super::finished::NewlyCommitted;
use super::{Checker, CommitAuthor, State, broken};

#[derive(Debug, Default)]
pub(super) struct Loss {
    /// The committed offsets that were deleted before their owner fetched them.
    offsets: BTreeMap<TopicPartition, BTreeSet<i64>>,
    /// Those of them that a worker need not count.
    uncertain: BTreeSet<RecordOrigin>,
    /// The tasks whose count was acknowledged.
    acknowledged: BTreeSet<i32>,
    /// The tasks whose offsets were reset or have expired.
    rewound: BTreeSet<i32>,
    /// The tasks whose count is only in the commit mark, because the state topic was unwritable.
    unstored: BTreeSet<i32>,
    /// The tasks whose offsets were reset or expired in that state.
    erased: BTreeSet<i32>,
}

impl Loss {
    pub(super) fn offsets(&self, place: TopicPartition) -> impl Iterator<Item = i64> {
        self.offsets.get(&place).into_iter().flatten().copied()
    }

    pub(super) fn contains(&self, place: TopicPartition, offset: i64) -> bool {
        let lost = self.offsets.get(&place);
        lost.is_some_and(|lost| lost.contains(&offset))
    }

    pub(super) fn add(&mut self, root: RecordOrigin, is_uncertain: bool) {
        self.offsets
            .entry(root.place)
            .or_default()
            .insert(root.offset);
        self.uncertain.extend(is_uncertain.then_some(root));
    }

    pub(super) fn acknowledge(&mut self, partition: i32) {
        self.acknowledged.insert(partition);
    }

    pub(super) fn rewind(&mut self, partition: i32) {
        self.rewound.insert(partition);
        self.erased.extend(self.unstored.take(&partition));
    }

    /// A worker cannot know which of the deleted offsets were transaction markers.
    pub(super) fn count(
        &self,
        cluster: &Cluster,
        place: TopicPartition,
    ) -> Option<RangeInclusive<usize>> {
        let lost = self.offsets.get(&place).into_iter().flatten();
        let records = lost.clone().filter(|&&offset| {
            let stored = cluster.log(place).at(offset);
            stored.is_some_and(|stored| cluster.counts(stored.by))
                && !self.uncertain.contains(&RecordOrigin { place, offset })
        });
        let is_rewound = self.rewound.contains(&place.partition);
        let most = if Exemption::LossCountedAgain.covers(is_rewound) {
            u32::MAX as usize
        } else {
            lost.clone().count()
        };
        let least = if Exemption::LossNotStored.covers(self.erased.contains(&place.partition)) {
            0
        } else {
            records.count()
        };
        (!Exemption::AcknowledgedLoss.covers(self.acknowledged.contains(&place.partition)))
            .then_some(least..=most)
    }
}

/// The copy of a task's loss in the state topic.
fn stored_loss(cluster: &Cluster, partition: i32) -> Option<Lost> {
    let topic = Topic::State;
    let log = cluster.log(TopicPartition { topic, partition });
    let (key, _) = loss::state_entry(None);
    let entries = log.data(log.start(), log.end()).map(|(_, stored)| stored);
    let copies = entries
        .filter(|stored| stored.record.key.as_ref() == Some(&key) && cluster.counts(stored.by));
    loss::from_value(copies.last()?.record.value.as_ref()?)
}

impl Checker {
    /// Tracks the lost offsets that a transaction commits, and checks the counts in its marks.
    pub(super) fn take_losses(
        &mut self,
        cluster: &Cluster,
        newly: &NewlyCommitted,
        by: &CommitAuthor<'_>,
    ) -> Result<(), Breach> {
        for (place, offsets) in newly {
            let place = *place;
            let log = cluster.log(place);
            if place.topic != Topic::Source || log.start() == 0 {
                continue;
            }
            let holding = by.holding(place.partition);
            for offset in offsets.iter().copied().filter(|at| *at < log.start()) {
                if self.seen.contains_key(&(holding, Lane::Source, offset)) {
                    continue;
                }
                let root = RecordOrigin { place, offset };
                self.loss.add(root, false);
                if self
                    .histories
                    .get(&root)
                    .is_some_and(|history| history.state == State::Unread)
                {
                    self.end_unhandled(root, Fate::Lost);
                    let is_above = offset > self.committed[&place];
                    self.reached
                        .extend(is_above.then_some(Situation::OutOfOrder("loss above a hole")));
                }
            }
            let mark: CommitMark = self.finished.mark(place.partition).parse().expect("a mark");
            let counted = mark.lost.map_or(0, |lost| lost.records as usize);
            if mark.lost.is_some() && mark.lost != stored_loss(cluster, place.partition) {
                self.loss.unstored.insert(place.partition);
            } else {
                self.loss.unstored.remove(&place.partition);
            }
            if let Some(lost) = self.loss.count(cluster, place)
                && counted != *lost.start()
                && !Exemption::LostOffsetOrRecord.covers(lost.contains(&counted))
            {
                let detail = format!("{place:?} counts {counted} lost offsets, not {lost:?}");
                return broken(Invariant::EVERY_RECORD_ACCOUNTED_FOR, detail);
            }
        }
        Ok(())
    }
}
