//! Checks R5 where it matters: in the handler's data.
//!
//! Every call that may have taken effect is applied to three models. One overwrites the row of
//! the key. One ignores a record that it has applied before. One writes only higher versions.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::policy::OrderKey;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::position::Lane;
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::{Cluster, Topic};
use super::super::exemption::Exemption;
use super::super::held_records::count;
use super::super::lineage::RecordOrigin;
use super::super::model::Fate;
use super::super::plan::Plan;
use super::super::versions::{order_key, version_of, without_base};
use super::versions::TaskKey;
use super::withdrawn::is_cancelled;
use super::{Checker, Ownership, State, broken};

#[derive(Debug, Default)]
pub(super) struct HandlerData {
    /// The rightful owner of each task. The runtime stops the calls of others, not the engine.
    owners: BTreeMap<i32, Ownership>,
    rows: BTreeMap<TaskKey, Row>,
}

/// Without a guard, the source offset stands for the version.
#[derive(Debug, Default)]
struct Row {
    /// The version that the overwriting handler has.
    overwritten: i64,
    /// The versions that took effect, each with its last record. A producer's duplicates have the
    /// same id, so the deduplicating handler has the version that was added last.
    applied: BTreeMap<i64, RecordOrigin>,
    /// Those that took effect, and whose records Kafka has deleted before their fates were committed.
    deleted: BTreeSet<i64>,
    /// The owner that has last applied each version.
    callers: BTreeMap<i64, Ownership>,
    /// The versions that succeeded without a retry. They repeat if that was not committed.
    first_successes: BTreeSet<i64>,
    /// With offsets as versions, the version and the record in the handler that writes only higher ones.
    highest: Option<(i64, RecordOrigin)>,
}

impl Row {
    fn note_deleted(&mut self, is_deleted: impl Fn(&RecordOrigin) -> bool) {
        let deleted = self.applied.extract_if(.., |_, root| is_deleted(root));
        self.deleted.extend(deleted.map(|(version, _)| version));
    }

    fn apply(&mut self, version: i64, root: RecordOrigin, caller: Ownership) {
        self.overwritten = version;
        self.callers.insert(version, caller);
        self.deleted.remove(&version);
        self.applied.insert(version, root);
    }

    /// That handler must never ignore a record that is newer than the one it has.
    fn write_if_higher(&mut self, version: i64, root: RecordOrigin) -> Result<(), Breach> {
        match self.highest {
            Some((highest, of)) if version <= highest && root > of => {
                let detail = format!(
                    "a handler with version {highest} of {of:?} ignores version {version} of {root:?}"
                );
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
            Some((highest, _)) if version <= highest => {}
            Some(_) | None => self.highest = Some((version, root)),
        }
        Ok(())
    }
}

impl HandlerData {
    pub(super) fn forget(&mut self, partition: i32) {
        self.rows
            .retain(|(of, _), _| !Exemption::RewindWithoutGuard.covers(*of == partition));
    }

    pub(super) fn note_compacted(&mut self, root: RecordOrigin) {
        for row in self.rows.values_mut() {
            row.note_deleted(|of| *of == root);
        }
    }
}

impl Checker {
    pub(crate) fn is_owner(&self, holding: Ownership) -> bool {
        self.handler_data.owners.get(&holding.1) == Some(&holding)
    }

    pub(crate) fn owner_restored(&mut self, owner: Ownership) {
        self.handler_data.owners.insert(owner.1, owner);
    }

    /// The handler keeps its highest versions from the first phase. Every record from now on is
    /// either newer or a repeat, and needs a higher version.
    pub(crate) fn inherit_handler_data(&mut self, earlier: &Self, plan: &Plan) {
        let is_by_record = plan.policy.order.key == OrderKey::Record;
        for ((partition, key), row) in &earlier.handler_data.rows {
            let moved = plan.partition_of(Some(&key[..]).filter(|_| is_by_record));
            let partition = moved.unwrap_or(*partition);
            let before_all = RecordOrigin::source(partition, -1);
            let row = Row {
                highest: row.highest.map(|(version, _)| (version, before_all)),
                ..Row::default()
            };
            self.handler_data.rows.insert((partition, key.clone()), row);
        }
    }

    /// Applies an execution that will have this outcome to the models.
    pub(crate) fn apply_to_handler_data(
        &mut self,
        cluster: &Cluster,
        caller: Ownership,
        delivery: &Delivery,
        outcome: &Outcome,
    ) -> Result<(), Breach> {
        let order = &self.policy.order;
        let envelope = &delivery.envelope;
        let Some(key) = order
            .key_of(envelope)
            .filter(|_| order.is_guarded() || order.holds())
        else {
            return Ok(());
        };
        if self.is_exempt_from_order(caller, delivery) {
            return Ok(());
        }
        let root = RecordOrigin::of(envelope);
        let version = envelope.version.map_or(root.offset, |version| version.0);
        let may_be_taken_back =
            order.is_strict() && self.may_be_reevaluated(cluster, root.place, Some(key.to_vec()));
        let rows = &mut self.handler_data.rows;
        let row = rows.entry((caller.1, key.to_vec())).or_default();
        let start = cluster.log(root.place).start();
        row.note_deleted(|of| {
            let is_gone = of.offset < start || cluster.log(of.place).is_compacted(of.offset);
            let is_unread =
                is_gone && matches!(self.histories[of].state, State::Unread | State::Deferred);
            is_unread || self.loss.contains(of.place, of.offset)
        });
        let is_first_delivery = matches!(delivery.id.lane, Lane::Source | Lane::Held);
        let takes_effect = match outcome {
            Outcome::Done(_) => true,
            Outcome::Failed(failure) => !failure.had_no_effect(),
        };

        // Expired offsets lose the finished ones, so even a record whose retry succeeded can repeat.
        if is_first_delivery && row.applied.get(&version) == Some(&root) {
            row.first_successes.insert(version);
        }
        let is_repeat = row.first_successes.contains(&version);
        let is_new = takes_effect && !is_repeat && !row.applied.contains_key(&version);
        // Under `strict`, an owner repeats its own calls after a rejected output. It has loaded those
        // records, so the newer ones follow even if Kafka has deleted them.
        let is_taken_back = may_be_taken_back && is_repeat && row.callers[&version] == caller;
        for newer in row.deleted.iter().filter(|newer| **newer > version) {
            let floor = self.versions.floor(&(caller.1, key.to_vec()));
            let is_known =
                row.callers[newer] == caller || floor >= Some(without_base(order, *newer));
            if !Exemption::NewerVersionDeleted.covers(!is_known)
                && !Exemption::RejectedOutput.covers(is_taken_back && row.callers[newer] == caller)
            {
                let detail = format!(
                    "{root:?} has version {version}, and its owner knows of the deleted {newer}"
                );
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
        }
        let row = &self.handler_data.rows[&(caller.1, key.to_vec())];
        if let Some((&newest, newer)) = row.applied.last_key_value()
            && version < newest
        {
            let follows = self.is_handled_again(cluster, *newer);
            // A contiguous guard handles the newer version again in any case.
            let repeats_in_order = is_repeat && (follows || count(order).is_some());
            // An earlier owner may have dropped it as stale, after a record that is lost by now. If that
            // one began a sequence, any later record can have been below its start.
            let is_lost_of_key = |offset: i64| {
                let stored = cluster.log(root.place).at(offset);
                self.loss.contains(root.place, offset)
                    && stored.is_some_and(|lost| {
                        order_key(order, &lost.record).as_deref() == Some(key)
                            && version_of(&lost.record)
                                .map_or(lost.record.value.is_none(), |its| its >= version)
                    })
            };
            let may_have_been_stale = || {
                Exemption::StaleForDeletedRecord.covers(
                    order.is_guarded()
                        && follows
                        && (root < *newer || count(order).is_some())
                        && row.callers[&newest] != caller
                        && (0..root.offset).any(is_lost_of_key),
                )
            };
            if !Exemption::RepeatInOrder.covers(is_first_delivery || repeats_in_order)
                && !may_have_been_stale()
            {
                let detail = format!("{root:?} retries version {version} after {newest}");
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
            if is_new && !may_have_been_stale() {
                let detail = format!(
                    "{root:?} takes a deduplicating handler from version {newest} to {version}"
                );
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
        }
        if takes_effect {
            let rows = &mut self.handler_data.rows;
            let row = rows.entry((caller.1, key.to_vec())).or_default();
            if order.uses_offsets() && envelope.version.is_some() {
                row.write_if_higher(version, root)?;
            }
            row.apply(version, root, caller);
            if is_first_delivery {
                row.first_successes.insert(version);
            }
        }
        Ok(())
    }

    fn is_exempt_from_order(&self, caller: Ownership, delivery: &Delivery) -> bool {
        let envelope = &delivery.envelope;
        // `park` alone orders by arrival, and a replay or a scheduled record arrives late.
        let mut names = envelope.foreign.iter().map(|header| Some(&header.name));
        let is_late =
            envelope.life.replay.is_some() || names.any(|name| name == self.policy.due.as_ref());
        Exemption::ZombieCall.covers(!self.is_owner(caller))
            || Exemption::JoinsKeyLate.covers(is_late && !self.policy.order.is_guarded())
    }

    /// Whether the handler will get a record again that it has applied.
    pub(super) fn is_handled_again(&self, cluster: &Cluster, newer: RecordOrigin) -> bool {
        match self.histories[&newer].state {
            State::Unread | State::Deferred => true,
            // A record whose call was not committed may be cancelled, or be given up. Its
            // replay is its repeat.
            State::Waiting(place, offset) => {
                place.topic == Topic::State
                    || cluster.log(place).at(offset).is_some_and(is_cancelled)
            }
            State::Dead => {
                let last = self
                    .journal
                    .endings
                    .iter()
                    .rfind(|ending| ending.root == newer);
                last.is_some_and(
                    |ending| matches!(&ending.fate, Fate::Dead(why) if why == "cancelled" || why == "predecessor-dead"),
                )
            }
            State::Emitted | State::Dropped => false,
        }
    }

    /// Once every record has its fate, no row is older than a record that succeeded.
    pub(crate) fn check_handler_data(&self) -> Result<(), Breach> {
        for (key, row) in &self.handler_data.rows {
            let has_succeeded = |root: &RecordOrigin| {
                let history = &self.histories[root];
                history.state == State::Emitted
                    && (self.policy.order.is_guarded()
                        || !Exemption::JoinsKeyLate.covers(history.is_replayed()))
            };
            let mut newer = row.applied.range(row.overwritten + 1..);
            if let Some(newer) = newer.find(|(_, root)| has_succeeded(root)) {
                let detail = format!(
                    "an overwriting handler ends with version {} of {key:?}, not {newer:?}",
                    row.overwritten
                );
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
        }
        Ok(())
    }
}
