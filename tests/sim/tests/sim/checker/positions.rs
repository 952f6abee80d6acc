//! Checks the lane positions in the state topic against the logs: R1 must hold for a worker that
//! resumes from them.

use redrive_core::invariant::{Breach, InvariantId};
use redrive_core::state::{LanePosition, Standing, StateEntry};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::{Checker, broken};

impl Checker {
    /// Tracks the positions that a committed transaction writes, then checks all positions. No
    /// record lies between an exact position and the committed offset. Any other position is not
    /// ahead of the committed offset.
    pub(super) fn notes(&mut self, cluster: &Cluster, serial: TxnNumber) -> Result<(), Breach> {
        for (place, offset, stored) in cluster.written(serial, Topic::State) {
            let record = &stored.record;
            let read = StateEntry::read(record.key.as_deref(), record.value.as_deref());
            let of_keys = |entry: &StateEntry<'_>| {
                matches!(
                    entry,
                    StateEntry::Applied { .. }
                        | StateEntry::Pause(_)
                        | StateEntry::Held { .. }
                        | StateEntry::Blockers { .. }
                        | StateEntry::Clock(Some(_))
                )
            };
            if read.as_ref().is_ok_and(of_keys) || self.noted_place(place, record).is_some() {
                continue;
            }
            let Ok(StateEntry::Position {
                lane,
                position: Some(position),
            }) = read
            else {
                return broken(InvariantId::R1, format!("{place:?} {offset} is {read:?}"));
            };
            let lane = self
                .policy
                .lanes()
                .find(|known| self.policy.word(*known) == lane);
            let Some(lane) = lane else {
                return broken(
                    InvariantId::R1,
                    format!("{place:?} {offset} belongs to no lane"),
                );
            };
            self.noted
                .insert(TopicPartition::lane(lane, place.partition), position);
        }
        self.noted
            .iter()
            .try_for_each(|(place, position)| self.note(cluster, *place, position))
    }

    fn note(
        &self,
        cluster: &Cluster,
        place: TopicPartition,
        position: &LanePosition,
    ) -> Result<(), Breach> {
        let committed = self.committed.get(&place).copied().unwrap_or(0);
        let noted = position.offset.0;
        let missed = match position.standing {
            Standing::AtLeast => None,
            Standing::Exact => {
                let mut passed = cluster.log(place).data(noted, committed);
                passed
                    .find(|(_, stored)| cluster.counts(stored.by))
                    .map(|(offset, _)| offset)
            }
        };
        if noted > committed || missed.is_some() {
            let detail = format!(
                "{place:?} has the stored position {position:?}, its offset is {committed}, between: {missed:?}"
            );
            return broken(InvariantId::R1, detail);
        }
        Ok(())
    }
}
