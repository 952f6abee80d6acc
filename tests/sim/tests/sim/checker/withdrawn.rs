//! Records that operators take out of their tiers: each moves whole to the replay lane, once, and as it was asked (R1, R7).

use redrive_core::control::Command;
use redrive_core::invariant::{Breach, InvariantId};
use redrive_core::position::{Lane, Offset};
use redrive_core::record::Record;
use redrive_core::state::withdrawn_key;

use super::super::cluster::log::Stored;
use super::super::cluster::transactions::Serial;
use super::super::cluster::{Cluster, Place, Topic};
use super::super::lineage;
use super::{Checker, State, broken};

/// Whether a record of the replay lane is never to be handled.
pub(super) fn is_cancelled(stored: &Stored) -> bool {
    lineage::text(&stored.record.headers, "redrive-errand")
        .is_some_and(|errand| errand.starts_with("cancel"))
}

impl Checker {
    /// What a transaction copies to the replay lane is what the requests name that it obeys, and waits there from now on.
    pub(super) fn withdrawals(&mut self, cluster: &Cluster, serial: Serial) -> Result<(), Breach> {
        let mut asked = Vec::new();
        for (partition, command) in self.commands_obeyed(cluster, serial) {
            if let Command::Expedite { lane, offset } | Command::Cancel { lane, offset } = &command
            {
                let lane = self
                    .policy
                    .lanes()
                    .find(|known| self.policy.word(*known) == *lane)
                    .expect("a tier");
                let cancels = matches!(command, Command::Cancel { .. });
                asked.push((
                    State::Waiting(Place::lane(lane, partition), offset.0),
                    cancels,
                ));
            }
        }
        for (place, offset, copy) in cluster.written(serial, Topic::Replay) {
            let root = copy.origin.expect("a copy leads back");
            let state = self.tales[&root].state;
            let request = asked
                .iter()
                .position(|asked| *asked == (state, is_cancelled(copy)));
            let (Some(request), State::Waiting(tier, at)) = (request, state) else {
                return broken(
                    InvariantId::R1,
                    format!("{root:?} is withdrawn and {state:?}, asked: {asked:?}"),
                );
            };
            asked.remove(request);
            self.kept(cluster, root, place, copy)?;
            self.withdrawn.insert((tier, at));
            let tale = self.tales.get_mut(&root).expect("it waited");
            (tale.state, tale.due) = (State::Waiting(place, offset), 0);
        }
        if !asked.is_empty() {
            return broken(
                InvariantId::R1,
                format!("{asked:?} are said to be withdrawn, and have no copies"),
            );
        }
        for (place, _, note) in cluster.written(serial, Topic::State) {
            let Some((tier, at)) = self.noted_place(place, &note.record) else {
                continue;
            };
            if note.record.value.is_none()
                && self.committed.get(&tier).is_none_or(|next| *next <= at)
            {
                return broken(
                    InvariantId::R1,
                    format!("the note of {tier:?} {at} ends before it is passed"),
                );
            }
        }
        Ok(())
    }

    /// The withdrawn record that a record of the state topic is the note of.
    pub(super) fn noted_place(&self, state: Place, note: &Record) -> Option<(Place, i64)> {
        self.withdrawn.iter().copied().find(|(place, offset)| {
            let Topic::Tier(tier) = place.topic else {
                return false;
            };
            let key = || withdrawn_key(&self.policy.word(Lane::Tier(tier)), Offset(*offset));
            place.partition == state.partition && note.key == Some(key())
        })
    }
}
