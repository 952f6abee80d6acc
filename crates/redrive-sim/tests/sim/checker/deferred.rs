//! Checks deferred records: each stays listed until its fate is committed (R1), no later record of
//! its key passes it (R9), and a paused tenant gets no call (R13).

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::tenant::Tenant;
use redrive_core::operator::control::Command;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::{Section, SourceId, StoredDeferrals, is_deferral_key};
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::lineage::RecordOrigin;
use super::super::model::Fate;
use super::super::swarm::tenants::tenant_in;
use super::super::versions::order_key;
use super::calls::HandlerResponse;
use super::copies::Consumed;
use super::{Checker, CommitAuthor, Ownership, State, broken};

#[derive(Debug, Default)]
pub(super) struct Deferrals {
    stored: BTreeMap<i32, StoredDeferrals>,
    /// The records that the state topic lists.
    pub(super) listed: BTreeSet<RecordOrigin>,
    /// The same, by partition.
    offsets: BTreeMap<i32, Vec<i64>>,
    /// Those of them that it has in full, which the source need not keep.
    pub(super) with_body: BTreeSet<RecordOrigin>,
    /// The offsets that each owner has read again.
    pub(super) loaded: BTreeSet<(Ownership, i64)>,
    /// The offset of the request that has paused a tenant in a task, until a resume is requested.
    pauses: BTreeMap<(i32, Tenant), i64>,
    /// A process without a `tenants` table has started, and resumes all tenants.
    pub(super) is_table_removed: bool,
}

impl Deferrals {
    pub(super) fn has_entries(&self, partition: i32) -> bool {
        self.stored
            .get(&partition)
            .is_some_and(|entries| !entries.is_empty())
    }
}

impl Checker {
    pub(crate) fn deferred_loaded(&mut self, holding: Ownership, offset: i64) {
        self.deferrals.loaded.insert((holding, offset));
    }

    pub(crate) fn deferred_in_source(&self) -> BTreeSet<RecordOrigin> {
        self.deferrals.listed.clone()
    }

    pub(crate) fn table_removed(&mut self) {
        self.deferrals.is_table_removed = true;
    }

    pub(crate) fn command_written(&mut self, partition: i32, offset: i64, command: Command) {
        let pauses = &mut self.deferrals.pauses;
        match command {
            Command::PauseTenant(tenant) => drop(pauses.insert((partition, tenant), offset)),
            Command::ResumeTenant(tenant) => drop(pauses.remove(&(partition, tenant))),
            Command::DeadLetterBacklog { key, .. } => {
                self.backlog_requested((partition, key.to_vec()))
            }
            Command::AcknowledgeLoss(_) => self.loss.acknowledge(partition),
            _ => {}
        }
    }

    pub(super) fn check_tenant_not_paused(
        &self,
        holding: Ownership,
        delivery: &Delivery,
    ) -> Result<(), Breach> {
        let tenant = tenant_in(&delivery.envelope.foreign);
        let control = TopicPartition::lane(Lane::Control, holding.1);
        let request = self.deferrals.pauses.get(&(holding.1, tenant));
        if request.is_some_and(|at| self.is_committed(control, *at))
            && !Exemption::ZombieCall.covers(!self.is_owner(holding))
            && !Exemption::TenantsTableRemoved.covers(self.deferrals.is_table_removed)
        {
            let detail = format!("{:?} is called after the pause at {request:?}", delivery.id);
            return broken(Invariant::NO_CALL_WHILE_PAUSED, detail);
        }
        Ok(())
    }

    /// Applies a transaction's entries. Returns the records that it removes from the list.
    pub(super) fn take_deferrals(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Vec<RecordOrigin> {
        let Deferrals {
            stored,
            listed,
            offsets,
            with_body,
            ..
        } = &mut self.deferrals;
        let mut changed = BTreeSet::new();
        for (place, offset, entry) in cluster.written(serial, Topic::State) {
            let key = entry.record.key.as_deref();
            let value = entry.record.value.as_deref();
            stored
                .entry(place.partition)
                .or_default()
                .take(Offset(offset), key, value);
            changed.extend(key.is_some_and(is_deferral_key).then_some(place.partition));
        }
        let mut unlisted = Vec::new();
        for partition in changed {
            let root = |offset| RecordOrigin::source(partition, offset);
            let source = SourceId::new(&self.policy.source, None);
            let found = stored[&partition].clone().restore(source, None).records;
            with_body.retain(|origin| origin.place.partition != partition);
            let bodies = found.bodies().keys();
            with_body.extend(
                bodies
                    .filter(|position| Section::of(**position) == Section::Source)
                    .map(|position| root(position.0)),
            );
            // Both lists ascend. Only their differences touch the set, which may be large.
            let after: Vec<_> = found.iter().map(|record| record.offset.0).collect();
            assert!(after.is_sorted());
            let before = std::mem::replace(offsets.entry(partition).or_default(), after);
            let mut after = offsets[&partition].iter().copied().peekable();
            for old in before {
                while let Some(new) = after.next_if(|new| *new < old) {
                    listed.insert(root(new));
                }
                if after.next_if_eq(&old).is_none() {
                    listed.remove(&root(old));
                    unlisted.push(root(old));
                }
            }
            listed.extend(after.map(root));
        }
        unlisted
    }

    /// Tracks a source record whose offset is committed while it is listed.
    pub(super) fn defer(
        &mut self,
        root: RecordOrigin,
        answer: Option<HandlerResponse>,
    ) -> Result<(), Breach> {
        let history = self.histories.get_mut(&root).expect("a source record");
        if answer == Some(HandlerResponse::Done)
            || !matches!(history.state, State::Unread | State::Deferred)
        {
            let detail = format!(
                "{root:?} is deferred, but is {:?} after {answer:?}",
                history.state
            );
            return broken(Invariant::ONE_FATE_PER_RECORD, detail);
        }
        history.state = State::Deferred;
        self.reached.insert(Situation::Swarm("deferred"));
        Ok(())
    }

    /// Of the records that have left the list, ends those that are gone, and returns the others.
    pub(super) fn undeferred(
        &mut self,
        cluster: &Cluster,
        unlisted: Vec<RecordOrigin>,
        has_writes: impl Fn(RecordOrigin) -> bool,
        by: &CommitAuthor<'_>,
    ) -> Result<Vec<Consumed>, Breach> {
        let mut consumed = Vec::new();
        for root in unlisted {
            let RecordOrigin { place, offset } = root;
            let state = self.histories.get(&root).map(|history| history.state);
            if state != Some(State::Deferred) {
                let detail = format!("{root:?} leaves the deferred records, but is {state:?}");
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
            let log = cluster.log(place);
            let holding = by.holding(place.partition);
            let call = self
                .holds
                .calls
                .get(&(holding.0, holding.1, holding.2, root));
            let answer = call.and_then(|call| self.calls.get(call)?.answer);
            let is_untouched = answer.is_none() && !has_writes(root);
            let was_loaded = self.deferrals.loaded.contains(&(holding, offset));
            // A failure that does not count, as when the dead-letter limit is hit during the call,
            // lets a record be deferred again without a write.
            let is_deferred_again = matches!(
                answer,
                Some(HandlerResponse::Failed | HandlerResponse::NotSent)
            ) && !has_writes(root);
            let needs_source = is_untouched || is_deferred_again;
            let gone = if needs_source && offset < log.start() {
                // A record that was loaded in time may also have been filtered or dropped.
                let is_uncertain = is_untouched && was_loaded || log.is_compacted(offset);
                self.loss.add(root, is_uncertain);
                self.reached.insert(Situation::Swarm("deferred and lost"));
                Fate::Lost
            } else if is_untouched && self.histories[&root].is_filtered {
                Fate::Filtered
            } else if needs_source && log.is_compacted(offset) {
                let may_be_stale = was_loaded && self.policy.order.is_guarded();
                if may_be_stale {
                    Fate::Lost
                } else {
                    Fate::Compacted
                }
            } else {
                consumed.push(Consumed {
                    source: root,
                    place,
                    offset,
                    answer,
                });
                continue;
            };
            if gone != Fate::Filtered && log.is_compacted(offset) {
                self.handler_data.note_compacted(root);
                self.note_compacted_floor(cluster, root);
            }
            self.end_unhandled(root, gone);
        }
        Ok(consumed)
    }

    pub(super) fn check_deferred_order(
        &self,
        cluster: &Cluster,
        consumed: &[Consumed],
    ) -> Result<(), Breach> {
        let key = |root: &RecordOrigin| {
            order_key(
                &self.policy.order,
                &cluster.log(root.place).at(root.offset)?.record,
            )
        };
        for Consumed { source, .. } in consumed
            .iter()
            .filter(|record| record.place.topic == Topic::Source)
        {
            let first = RecordOrigin {
                offset: 0,
                ..*source
            };
            let mut earlier = self.deferrals.listed.range(first..*source);
            if let Some(earlier) =
                earlier.find(|earlier| key(earlier).is_some() && key(earlier) == key(source))
                && !Exemption::RejectedOutput.covers(self.may_be_reevaluated(
                    cluster,
                    source.place,
                    key(source),
                ))
            {
                let detail = format!("{source:?} passes {earlier:?}, which is deferred");
                return broken(Invariant::ONE_CALL_PER_KEY, detail);
            }
        }
        Ok(())
    }
}
