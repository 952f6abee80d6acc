//! Checks records that retention deletes before they are read: only they end without a fate, and the
//! commit mark counts each of them once (R10).

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::position::{CommitMark, Lane};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::lineage::RecordOrigin;
use super::finished::NewlyCommitted;
use super::{Checker, CommitAuthor, State, broken};

/// The committed offsets that were deleted before their owner fetched them.
#[derive(Debug, Default)]
pub(super) struct Loss(BTreeMap<TopicPartition, BTreeSet<i64>>);

impl Loss {
    pub(super) fn affects(&self, partition: i32) -> bool {
        let lost = self.0.get(&TopicPartition::lane(Lane::Source, partition));
        lost.is_some_and(|lost| !lost.is_empty())
    }

    pub(super) fn contains(&self, place: TopicPartition, offset: i64) -> bool {
        let lost = self.0.get(&place);
        lost.is_some_and(|lost| lost.contains(&offset))
    }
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
            let (place, log) = (*place, cluster.log(*place));
            if place.topic != Topic::Source || log.start() == 0 {
                continue;
            }
            let holding = by.holding(place.partition);
            for offset in offsets.iter().copied().filter(|at| *at < log.start()) {
                if self.seen.contains_key(&(holding, Lane::Source, offset)) {
                    continue;
                }
                self.loss.0.entry(place).or_default().insert(offset);
                if log.at(offset).is_some_and(|lost| cluster.counts(lost.by)) {
                    self.finish(RecordOrigin { place, offset }, State::Dropped);
                    let is_above = offset > self.committed[&place];
                    self.reached
                        .extend(is_above.then_some(Situation::OutOfOrder("loss above a hole")));
                }
            }
            let lost = self.loss.0.entry(place).or_default();
            let records = lost.iter().filter_map(|offset| log.at(*offset));
            let records = records.filter(|lost| cluster.counts(lost.by)).count();
            let mark: CommitMark = self.finished.mark(place.partition).parse().expect("a mark");
            let counted = mark.lost.map_or(0, |lost| lost.records as usize);
            // A worker cannot know which of the deleted offsets were transaction markers.
            if !(records..=lost.len()).contains(&counted) {
                let detail = format!("{place:?} counts {counted} lost offsets, of {lost:?}");
                return broken(Invariant::EVERY_RECORD_ACCOUNTED_FOR, detail);
            }
        }
        Ok(())
    }
}
