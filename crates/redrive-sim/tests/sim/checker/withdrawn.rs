//! Checks records that operators withdraw from their tiers or from the deferred records: each moves to the replay lane intact,
//! once, and as requested (R1, R7).

use std::collections::BTreeSet;

use redrive_core::operator::control::Command;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::{DEFERRED_LANE, SOURCE_LANE};
use redrive_core::state::withdrawn_key;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::log::Stored;
use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::lineage::{self, RecordOrigin};
use super::{Checker, State, broken};

/// Whether a record of the replay lane must never be handled.
pub(super) fn is_cancelled(stored: &Stored) -> bool {
    lineage::text(&stored.record.headers, "redrive-errand")
        .is_some_and(|errand| errand.starts_with("cancel"))
}

impl Checker {
    /// Checks that a transaction copies to the replay lane exactly the records that its applied
    /// requests name, and tracks them as waiting there.
    pub(super) fn withdrawals(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Result<(), Breach> {
        let mut asked = Vec::new();
        let mut deferred = BTreeSet::new();
        for (partition, command) in self.applied_commands(cluster, serial) {
            if let Command::Cancel { lane, offset } = &command
                && lane == SOURCE_LANE
            {
                deferred.insert(RecordOrigin::source(partition, offset.0));
            } else if matches!(&command, Command::Cancel { lane, .. } if lane == DEFERRED_LANE) {
                asked.push((State::Deferred, true));
            } else if let Command::Expedite { lane, offset } | Command::Cancel { lane, offset } =
                &command
                && lane != DEFERRED_LANE
            {
                let lane = self
                    .policy
                    .topic_lanes()
                    .find(|known| self.policy.name_of(*known) == *lane)
                    .expect("a tier");
                let cancels = matches!(command, Command::Cancel { .. });
                asked.push((
                    State::Waiting(TopicPartition::lane(lane, partition), offset.0),
                    cancels,
                ));
            }
        }
        for (place, offset, copy) in cluster.written(serial, Topic::Replay) {
            let root = copy.origin.expect("a copy has an origin");
            let state = self.histories[&root].state;
            if deferred.remove(&root) {
                self.check_cancelled_while_deferred(cluster, root, (place, offset), copy)?;
                continue;
            }
            let named = match state {
                State::Waiting(place, _) if place.topic == Topic::State => State::Deferred,
                state => state,
            };
            let request = asked
                .iter()
                .position(|asked| *asked == (named, is_cancelled(copy)));
            let (Some(request), State::Waiting(tier, at)) = (request, state) else {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("{root:?} is withdrawn and {state:?}, asked: {asked:?}"),
                );
            };
            asked.remove(request);
            self.kept(cluster, root, place, copy)?;
            self.withdrawn.insert((tier, at));
            let history = self.histories.get_mut(&root).expect("it waited");
            history.state = State::Waiting(place, offset);
            history.due = 0;
        }
        deferred.retain(|root| {
            !Exemption::CancelledAndCompacted
                .covers(cluster.log(root.place).is_compacted(root.offset))
        });
        if !asked.is_empty() || !deferred.is_empty() {
            return broken(
                Invariant::ONE_FATE_PER_RECORD,
                format!("{asked:?} {deferred:?} are reported as withdrawn but have no copies"),
            );
        }
        for (place, _, note) in cluster.written(serial, Topic::State) {
            let Some((tier, at)) = self.noted_place(place, &note.record) else {
                continue;
            };
            if note.record.value.is_none() && !self.is_committed(tier, at) {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("the note of {tier:?} {at} ends before it is passed"),
                );
            }
        }
        Ok(())
    }

    /// A deferred source record leaves the list in the transaction that copies it.
    fn check_cancelled_while_deferred(
        &mut self,
        cluster: &Cluster,
        root: RecordOrigin,
        (place, offset): (TopicPartition, i64),
        copy: &Stored,
    ) -> Result<(), Breach> {
        let state = self.histories[&root].state;
        let is_listed = self.deferrals.listed.contains(&root);
        if state != State::Deferred || is_listed || !is_cancelled(copy) {
            let detail = format!("{root:?} is cancelled and {state:?}, still listed: {is_listed}");
            return broken(Invariant::ONE_FATE_PER_RECORD, detail);
        }
        self.kept(cluster, root, place, copy)?;
        self.reached
            .insert(Situation::Swarm("deferred and cancelled"));
        let history = self.histories.get_mut(&root).expect("it was deferred");
        history.state = State::Waiting(place, offset);
        history.due = 0;
        Ok(())
    }

    /// The withdrawn record that a state entry refers to.
    pub(super) fn noted_place(
        &self,
        state: TopicPartition,
        note: &Record,
    ) -> Option<(TopicPartition, i64)> {
        self.withdrawn.iter().copied().find(|(place, offset)| {
            let Topic::Tier(tier) = place.topic else {
                return false;
            };
            let key = || withdrawn_key(&self.policy.name_of(Lane::Tier(tier)), Offset(*offset));
            place.partition == state.partition && note.key == Some(key())
        })
    }
}
