//! Checks that the counts in a task's offset metadata are the unfinished records of its tiers (R10).

use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::tier_counts::{TierCount, TierCounts, TierPosition};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::lineage;
use super::{Checker, CommitAuthor, broken};

impl Checker {
    /// Checks a transaction whose offsets and withdrawals are taken.
    pub(super) fn check_tier_counts(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        by: &CommitAuthor<'_>,
    ) -> Result<(), Breach> {
        let offsets = &cluster.transactions.of(serial).offsets;
        for (source, _, metadata) in offsets
            .iter()
            .filter(|(place, ..)| place.topic == Topic::Source)
        {
            let counts = TierCounts::read(metadata);
            let lanes = by.policy.topic_lanes();
            let tiers = lanes
                .filter(|lane| matches!(lane, Lane::Tier(_)))
                .map(|lane| {
                    let place = TopicPartition::lane(lane, source.partition);
                    let committed = self.committed.get(&place).copied().unwrap_or(0);
                    let name = self.policy.name_of(lane);
                    let finished = self.finished.count(place);
                    let position = TierPosition::new(name.as_bytes(), Offset(committed), finished);
                    (place, position)
                });
            let tiers = Vec::from_iter(tiers);
            for &(place, position) in &tiers {
                let found = counts.at(position);
                let expected = self.unfinished_in(cluster, place, found);
                let has_own_hash = tiers.iter().filter(|tier| tier.1 == position).count() == 1;
                if found != has_own_hash.then_some(expected) {
                    let detail = format!("{place:?} has {expected:?}, and is counted as {found:?}");
                    return broken(Invariant::EVERY_RECORD_ACCOUNTED_FOR, detail);
                }
                let situations = [
                    (expected.polls > 0, "polls counted"),
                    (expected.counted_from.is_some(), "count restarted"),
                ];
                let reached = situations.into_iter().filter(|(holds, _)| *holds);
                self.reached
                    .extend(reached.map(|(_, name)| Situation::Swarm(name)));
            }
        }
        Ok(())
    }

    fn unfinished_in(
        &self,
        cluster: &Cluster,
        place: TopicPartition,
        found: Option<TierCount>,
    ) -> TierCount {
        let committed = self.committed.get(&place).copied().unwrap_or(0);
        let counted_from = found.and_then(|count| count.counted_from);
        let mut count = TierCount {
            counted_from: counted_from.filter(|from| from.0 > committed),
            ..TierCount::default()
        };
        let from = count.counted_from.map_or(committed, |from| from.0);
        let log = cluster.log(place);
        for (offset, stored) in log.data(from, log.end()) {
            let header = |name| lineage::text(&stored.record.headers, name);
            if cluster.counts(stored.by)
                && header("redrive-operation-id").is_some()
                && !self.is_committed(place, offset)
                && !self.withdrawn.contains(&(place, offset))
            {
                match header("redrive-job") {
                    Some(_) => count.polls += 1,
                    None => count.retries += 1,
                }
            }
        }
        count
    }
}
