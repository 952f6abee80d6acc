//! Checks R9 at the handler under `key` and `strict`: no record is called while an earlier one of its key
//! waits for a retry or a poll. Also checks that only keys with a failure have state.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::Record;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::state::StateEntry;
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::group::Process;
use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::held_records::{STORED, held_in};
use super::super::lineage::RecordOrigin;
use super::super::model::Fate;
use super::super::versions::order_key;
use super::calls::{CallKey, HandlerResponse, key_of};
use super::versions::TaskKey;
use super::withdrawn::is_cancelled;
use super::{Checker, Ownership, State, broken};

#[derive(Debug, Default)]
pub(super) struct BlockedKeys {
    /// The last request of a task's owner for each record that has not ended since.
    requests: BTreeMap<RecordOrigin, CallKey>,
    /// These records by their keys. Some have ended since.
    by_key: BTreeMap<TaskKey, BTreeSet<RecordOrigin>>,
    /// The keys that have had a retry, a delay, a job, a dead letter or a replay.
    troubled: BTreeSet<TaskKey>,
    /// The keys that have had an entry in the state topic.
    with_state: BTreeSet<TaskKey>,
}

impl BlockedKeys {
    pub(super) fn note_ending(&mut self, root: RecordOrigin) {
        self.requests.remove(&root);
    }
}

impl Checker {
    /// The task and the order key of a record, by its original.
    pub(super) fn task_key(&self, cluster: &Cluster, root: RecordOrigin) -> Option<TaskKey> {
        let original = cluster.log(root.place).at(root.offset)?;
        let key = order_key(&self.policy.order, &original.record)?;
        Some((root.place.partition, key))
    }

    /// A verification or a poll continues the calls of a record.
    pub(super) fn note_request(&mut self, process: Process, id: DeliveryId, root: RecordOrigin) {
        if self.is_owner((process, id.partition.0, id.epoch))
            && let Some(call) = self.blocked_keys.requests.get_mut(&root)
        {
            *call = key_of(process, id);
        }
    }

    pub(crate) fn check_key_not_blocked(
        &mut self,
        cluster: &Cluster,
        caller: Ownership,
        delivery: &Delivery,
    ) -> Result<(), Breach> {
        if !self.policy.order.stops_overtaken_replays()
            || Exemption::ZombieCall.covers(!self.is_owner(caller))
        {
            return Ok(());
        }
        let root = RecordOrigin::of(&delivery.envelope);
        let Some(key) = self.task_key(cluster, root) else {
            self.reached
                .insert(Situation::Swarm("handled without a key"));
            return Ok(());
        };
        let BlockedKeys {
            requests, by_key, ..
        } = &mut self.blocked_keys;
        requests.insert(root, key_of(caller.0, delivery.id));
        let open = by_key.entry(key.clone()).or_default();
        open.retain(|other| requests.contains_key(other));
        open.insert(root);
        for &other in &self.blocked_keys.by_key[&key] {
            if other != root && self.waits(cluster, other, root, caller) {
                let state = self.histories[&other].state;
                let detail = format!("{root:?} is called while {other:?} waits, and is {state:?}");
                return broken(Invariant::ONE_CALL_PER_KEY, detail);
            }
        }
        Ok(())
    }

    /// Whether a record that has been called must end before `caller` calls `next`.
    fn waits(
        &self,
        cluster: &Cluster,
        root: RecordOrigin,
        next: RecordOrigin,
        caller: Ownership,
    ) -> bool {
        let call = &self.blocked_keys.requests[&root];
        let (process, partition, _, _, epoch) = *call;
        let is_own = (process, partition, epoch) == caller;
        if is_own && self.calls[call].answer == Some(HandlerResponse::Done) {
            return false;
        }
        let history = &self.histories[&root];
        let log = cluster.log(root.place);
        match history.state {
            State::Waiting(place, at) if cluster.log(place).at(at).is_some_and(is_cancelled) => {
                false
            }
            // The broker has refused the output of `next` after this record was called. That has stopped
            // the key, so this record is held until the replay of `next` has ended.
            State::Waiting(place, _)
                if place.topic == Topic::State
                    && self.policy.order.is_strict()
                    && self.refusals.contains_key(&next)
                    && root < next =>
            {
                false
            }
            State::Waiting(..) if history.attempt > 0 || history.deadline_at.is_some() => true,
            State::Deferred if root.offset < log.start() || log.is_compacted(root.offset) => false,
            // The failure is not committed, so only its caller knows of it.
            _ => is_own && root < next,
        }
    }

    /// Notes the keys that a transaction stores state for, and those that it gives a reason to.
    pub(super) fn note_key_state(&mut self, cluster: &Cluster, serial: TxnNumber) {
        if !self.policy.order.stops_overtaken_replays() {
            return;
        }
        for (place, offset) in &cluster.transactions.of(serial).writes {
            let stored = cluster.log(*place).at(*offset).expect("it was written");
            let record = &stored.record;
            let is_trouble = match place.topic {
                Topic::Tier(_) | Topic::DeadLetter | Topic::Replay => true,
                Topic::State => held_in(record).is_some_and(|(key, ..)| key == STORED),
                _ => false,
            };
            if is_trouble && let Some(root) = stored.origin {
                self.note_trouble(cluster, root);
                let key = order_key(&self.policy.order, record);
                let key = key.map(|key| (place.partition, key));
                self.blocked_keys.troubled.extend(key);
            } else if place.topic == Topic::State && record.value.is_some() {
                let key = key_in(record).map(|key| (place.partition, key));
                self.blocked_keys.with_state.extend(key);
            }
        }
    }

    /// Checks that nothing was stored for a key whose records have all succeeded at once. State can be
    /// committed before the fate that causes it, so this waits until every record has ended.
    pub(crate) fn check_healthy_keys(&self, cluster: &Cluster) -> Result<(), Breach> {
        let BlockedKeys {
            with_state,
            troubled,
            ..
        } = &self.blocked_keys;
        let endings = self.journal.endings.iter();
        let deleted = endings.filter(|ending| matches!(ending.fate, Fate::Lost | Fate::Compacted));
        let failed: BTreeSet<_> = deleted
            .map(|ending| &ending.root)
            .chain(&self.journal.failed)
            .chain(self.refusals.keys())
            .filter_map(|root| self.task_key(cluster, *root))
            .collect();
        match with_state
            .difference(troubled)
            .find(|key| !failed.contains(key))
        {
            Some(key) => broken(
                Invariant::ONE_FATE_PER_RECORD,
                format!("{key:?} is healthy, and has had state"),
            ),
            None => Ok(()),
        }
    }

    /// A record is not handled at once, or an operator sends it again.
    pub(super) fn note_trouble(&mut self, cluster: &Cluster, root: RecordOrigin) {
        let key = self.task_key(cluster, root);
        self.blocked_keys.troubled.extend(key);
    }

    /// The keys that have state from an earlier phase of the run.
    pub(super) fn inherit_troubled_keys(&mut self, cluster: &Cluster, serial: TxnNumber) {
        for (place, _, stored) in cluster.written(serial, Topic::State) {
            let key = key_in(&stored.record).map(|key| (place.partition, key));
            self.blocked_keys.troubled.extend(key);
        }
    }
}

/// The order key that an entry belongs to.
fn key_in(entry: &Record) -> Option<Vec<u8>> {
    match StateEntry::read(entry.key.as_deref(), entry.value.as_deref()).ok()? {
        StateEntry::Applied { key, .. }
        | StateEntry::Held { key, .. }
        | StateEntry::Blockers { key, .. }
        | StateEntry::Stop { key, .. }
        | StateEntry::Tail { key, .. }
        | StateEntry::Attempts(key)
        | StateEntry::Late(key) => Some(key.to_vec()),
        _ => None,
    }
}
