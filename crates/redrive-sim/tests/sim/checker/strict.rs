//! Checks R9 under `guard = "strict"`: a record is first called only after the earlier records of its
//! key are finished, and a key is stopped for exactly as long as the case of its dead letter lasts.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::failure::outcome::Outcome;
use redrive_core::operator::case::CaseId;
use redrive_core::record::position::Lane;
use redrive_core::state::StateEntry;
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::lineage::{self, RecordOrigin};
use super::super::versions::order_key;
use super::cases::has_step;
use super::versions::TaskKey;
use super::withdrawn::is_cancelled;
use super::{Checker, Ownership, State, broken};

#[derive(Debug, Default)]
pub(super) struct StrictOrder {
    /// The case that stops each key, and its record, by the dead letters and the cases.
    stops: BTreeMap<TaskKey, (CaseId, RecordOrigin)>,
    /// The same by the state topic.
    stored: BTreeMap<TaskKey, CaseId>,
    called: BTreeSet<RecordOrigin>,
    /// The successes that each owner has had, committed or not.
    succeeded: BTreeSet<(Ownership, RecordOrigin)>,
    /// The records that have ever been handled, filtered, closed or cancelled.
    finished: BTreeSet<RecordOrigin>,
}

impl Checker {
    /// Whether the dead letter of this record stops its key.
    pub(super) fn stops_key(&self, key: &TaskKey, root: RecordOrigin) -> bool {
        self.strict
            .stops
            .get(key)
            .is_some_and(|(_, of)| *of == root)
    }

    /// Checks an execution that will have this outcome.
    pub(crate) fn check_strict_call(
        &mut self,
        cluster: &Cluster,
        caller: Ownership,
        delivery: &Delivery,
        outcome: &Outcome,
    ) -> Result<(), Breach> {
        let order = &self.policy.order;
        let root = RecordOrigin::of(&delivery.envelope);
        if !order.is_strict() || root.place != TopicPartition::lane(Lane::Source, caller.1) {
            return Ok(());
        }
        if matches!(outcome, Outcome::Done(_)) {
            self.strict.succeeded.insert((caller, root));
        }
        if !self.strict.called.insert(root) {
            return Ok(());
        }
        let key = order.key_of(&delivery.envelope);
        let log = cluster.log(root.place);
        let first = RecordOrigin { offset: 0, ..root };
        for (earlier, history) in self.histories.range(first..root) {
            let is_deleted = earlier.offset < log.start() || log.is_compacted(earlier.offset);
            let is_finished = match history.state {
                State::Emitted | State::Dropped => true,
                State::Unread | State::Deferred => is_deleted,
                // The operator's request is committed, and its case will open as closed.
                State::Waiting(place, offset) => {
                    cluster.log(place).at(offset).is_some_and(is_cancelled)
                }
                State::Dead => false,
            };
            let is_of_key = || {
                let stored = log.at(earlier.offset);
                stored.is_some_and(|stored| order_key(order, &stored.record).as_deref() == key)
            };
            if !is_finished
                && !history.is_filtered
                && !self.strict.finished.contains(earlier)
                && !self.strict.succeeded.contains(&(caller, *earlier))
                && is_of_key()
            {
                let state = history.state;
                let detail = format!("{root:?} is first called while {earlier:?} is {state:?}");
                return broken(Invariant::ONE_CALL_PER_KEY, detail);
            }
        }
        Ok(())
    }

    /// Checks a transaction whose fates and cases are taken.
    pub(super) fn check_stops(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Result<(), Breach> {
        if !self.policy.order.is_strict() {
            return Ok(());
        }
        let policy = self.policy.clone();
        let key_of = |root: RecordOrigin| {
            let stored = cluster.log(root.place).at(root.offset)?;
            Some((
                root.place.partition,
                order_key(&policy.order, &stored.record)?,
            ))
        };
        for root in self.holds.consumed.clone() {
            let state = self.histories[&root].state;
            let stop = key_of(root).and_then(|key| self.strict.stops.get(&key));
            if let Some((case, of)) = stop.filter(|_| state == State::Emitted)
                && *of != root
            {
                let detail = format!("{root:?} is handled while `{case}` stops its key");
                return broken(Invariant::ONE_CALL_PER_KEY, detail);
            }
            self.strict
                .finished
                .extend((state == State::Emitted).then_some(root));
        }
        for (place, _, letter) in cluster.written(serial, Topic::DeadLetter) {
            let root = letter.origin.expect("it is judged");
            let text = |name| lineage::text(&letter.record.headers, name);
            let case: CaseId = text("redrive-case")
                .and_then(|id| id.parse().ok())
                .expect("a case");
            let key = order_key(&policy.order, &letter.record).map(|key| (place.partition, key));
            let stops = !matches!(
                text("redrive-reason"),
                Some("cancelled" | "predecessor-dead")
            );
            let (Some(key), true) = (key, stops) else {
                self.strict.finished.insert(root);
                continue;
            };
            self.reached.insert(Situation::Swarm("key stopped"));
            if let Some((other, of)) = self.strict.stops.insert(key, (case.clone(), root))
                && of != root
            {
                let detail = format!("`{case}` opens while `{other}` stops its key");
                return broken(Invariant::ONE_CALL_PER_KEY, detail);
            }
        }
        for (key, (case, root)) in std::mem::take(&mut self.strict.stops) {
            let is_finished = self
                .case(&case)
                .is_some_and(|case| case.state.is_finished());
            // The end of a case with the same id in another task releases nothing here.
            if is_finished
                && (!self.cases.is_shared(&case) || has_step(cluster, serial, key.0, &case))
            {
                self.strict.finished.insert(root);
            } else {
                self.strict.stops.insert(key, (case, root));
            }
        }
        for (place, _, stored) in cluster.written(serial, Topic::State) {
            let entry =
                StateEntry::read(stored.record.key.as_deref(), stored.record.value.as_deref());
            if let Ok(StateEntry::Stop { key, stop }) = entry {
                let key = (place.partition, key.to_vec());
                match stop {
                    Some(stop) => self.strict.stored.insert(key, stop.case),
                    None => self.strict.stored.remove(&key),
                };
            }
        }
        let StrictOrder { stops, stored, .. } = &self.strict;
        if !stops.iter().map(|(key, (case, _))| (key, case)).eq(stored) {
            let detail = format!("the stopped keys are {stops:?}, and are stored as {stored:?}");
            return broken(Invariant::ONE_CALL_PER_KEY, detail);
        }
        Ok(())
    }
}
