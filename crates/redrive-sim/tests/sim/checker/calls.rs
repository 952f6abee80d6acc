//! Checks handler calls: R3 (never early), R4 (attempts), R6 (results kept), R7 (bytes), R9 (one
//! per key).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::options::BreakerCounts;
use redrive_core::failure::outcome::{Cause, Outcome, VerifyResult};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Epoch, Lane};
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::group::Process;
use super::super::cluster::log::Stored;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::exemption::Exemption;
use super::super::held_records::count;
use super::super::lineage::{self, RecordOrigin};
use super::super::slot::{Slot, true_millis};
use super::copies::same_bytes;
use super::{Checker, CommitAuthor, Ownership, Started, broken};

/// One delivery of one process.
pub(super) type CallKey = (Process, i32, Lane, i64, Epoch);

/// All executions of one delivery.
#[derive(Clone, Debug, Default)]
pub(super) struct Call {
    executions: u32,
    pub(super) is_running: bool,
    pub(super) answer: Option<HandlerResponse>,
    /// The response before its latest execution, which stands if that one does not count.
    earlier_answer: Option<HandlerResponse>,
    /// Its latest execution has failed together with the other records of a batch.
    has_shared_failure: bool,
    key: Option<Vec<u8>>,
    root: Option<RecordOrigin>,
    server: usize,
}

impl Call {
    /// Its record is no longer the last of its key whose handling began.
    fn forget_start(
        &self,
        started: &mut BTreeMap<(Ownership, Lane, Vec<u8>), Started>,
        holding: Ownership,
        id: DeliveryId,
    ) {
        let Some(key) = self.key.clone() else { return };
        let key = (holding, id.lane, key);
        if started.get(&key).is_some_and(|(at, ..)| *at == id.offset.0) {
            started.remove(&key);
        }
    }
}

/// The handler's latest response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandlerResponse {
    Done,
    Failed,
    /// The connection failed.
    NotSent,
    /// A failure with an earliest retry time.
    FailedUntil,
    /// Verification reported that the result is still pending, or a job is open.
    Pending,
}

pub(super) fn key_of(process: Process, id: DeliveryId) -> CallKey {
    (process, id.partition.0, id.lane, id.offset.0, id.epoch)
}

/// Whether a failed connection uses no attempt, and the worker's schedule has no tier left for the
/// record to wait in. That happens in a tier that is being drained.
fn reconnects_in_place(slot: &Slot, delivery: &Delivery) -> bool {
    slot.machine.as_ref().is_some_and(|machine| {
        let policy = machine.policy();
        policy.breaker_counts == BreakerCounts::Outages
            && delivery.attempt.max(2) > policy.schedule.most_attempts()
    })
}

impl Checker {
    pub(crate) fn handler_starts(
        &mut self,
        cluster: &Cluster,
        slot: &Slot,
        delivery: &Delivery,
        now: Duration,
    ) -> Result<(), Breach> {
        let id = delivery.id;
        let process = slot.process();
        let holding = (process, id.partition.0, id.epoch);
        self.calling.insert(holding);
        let origin = input::position(&delivery.envelope);
        let root = RecordOrigin::new(
            origin.topic.as_str(),
            origin.partition.0.into(),
            origin.offset.0,
        );
        let is_deferred = id.lane == Lane::Held
            && delivery.attempt == 1
            && self.deferrals.loaded.contains(&(holding, origin.offset.0));
        let found = match (id.lane, root) {
            (Lane::Held, Some(root)) => {
                self.holds.calls.insert(
                    (process, id.partition.0, id.epoch, root),
                    key_of(process, id),
                );
                if is_deferred {
                    cluster.log(root.place).at(root.offset).cloned()
                } else {
                    let before = i64::from(delivery.attempt) - 1;
                    let attempts = (!self.is_owner(holding)).then_some(before);
                    self.held_record(cluster, id.partition.0, root, attempts)
                }
            }
            (Lane::Held, None) => None,
            _ => {
                let place = TopicPartition::lane(id.lane, id.partition.0);
                let stored = cluster
                    .log(place)
                    .at(id.offset.0)
                    .filter(|stored| cluster.counts(stored.by));
                if let Some(stored) = stored {
                    self.check_not_finished(holding, place, id.offset.0)?;
                    self.never_early(slot, holding, id.lane, place, stored, now)?;
                }
                stored.cloned()
            }
        };
        let Some(stored) = found else {
            return broken(
                Invariant::ONE_FATE_PER_RECORD,
                format!("handled a record that does not exist: {id:?}"),
            );
        };
        let stored = &stored;
        let before = match id.lane {
            _ if is_deferred => 0,
            Lane::Source | Lane::Control => 0,
            Lane::Held | Lane::Replay | Lane::Tier(_) => {
                lineage::number(&stored.record.headers, "redrive-attempt").unwrap_or(0)
            }
        };
        let most = self.policy.schedule.most_attempts();
        if i64::from(delivery.attempt) != before + 1 || delivery.attempt > most {
            let detail = format!(
                "{id:?} is attempt {} after {before}, of {most}",
                delivery.attempt
            );
            return broken(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
        }
        let envelope = &delivery.envelope;
        same_bytes(stored, &envelope.key, &envelope.value, &envelope.foreign)?;
        self.check_identity(cluster, root, envelope)?;
        self.check_tenant_not_paused(holding, delivery)?;
        let key = self.policy.order.key_of(envelope).map(<[u8]>::to_vec);
        let source = TopicPartition::lane(Lane::Source, id.partition.0);
        let is_reevaluated =
            |checker: &Self| checker.may_be_reevaluated(cluster, source, key.clone());
        self.once(holding, slot, delivery, is_reevaluated)?;
        let call = self.calls.entry(key_of(process, id)).or_default();
        call.root = root;
        call.server = self.outages.server_of(&envelope.origin);
        self.check_single_replay(holding, stored)?;
        self.tenant_calls.start(slot, delivery)?;
        self.one_per_key(holding, delivery, is_reevaluated)
    }

    pub(super) fn never_early(
        &self,
        slot: &Slot,
        holding: Ownership,
        lane: Lane,
        place: TopicPartition,
        stored: &Stored,
        now: Duration,
    ) -> Result<(), Breach> {
        let Some(delay) = self.policy.delay_of(lane) else {
            return Ok(());
        };
        let offset = stored.record.offset.0;
        let Some((seen_at, skew)) = self.seen.get(&(holding, lane, offset)).copied() else {
            return broken(
                Invariant::ONE_FATE_PER_RECORD,
                format!("handled a record that was never fetched: {place:?} {offset}"),
            );
        };
        // All values are milliseconds of true time, converted with the reader's clock skew at the
        // time it saw the record.
        let delay = delay.as_millis() as i64;
        let written = true_millis(stored.record.timestamp.as_millis(), skew);
        let lane_due = written.min(seen_at.as_millis() as i64) + delay;
        let is_at = now.as_millis() as i64 + 1;
        if is_at < lane_due {
            let detail = format!(
                "{place:?} {offset} is handled {} ms before its lane due",
                lane_due - is_at
            );
            return broken(Invariant::NOT_HANDLED_BEFORE_DUE, detail);
        }
        let writer_skew = self.due_skews.get(&(place, offset)).copied().unwrap_or(0);
        let most = slot.largest_skew(seen_at).max(writer_skew);
        let due = lineage::number(&stored.record.headers, "redrive-due").unwrap_or(i64::MAX);
        let is_early = is_at < true_millis(due, writer_skew);
        let due = true_millis(due, most);
        if is_early && !Exemption::ClockSkew.covers(is_at >= due) {
            let detail = format!(
                "{place:?} {offset} is handled {} ms before it is due",
                due - is_at
            );
            return broken(Invariant::NOT_HANDLED_BEFORE_DUE, detail);
        }
        Ok(())
    }

    fn once(
        &mut self,
        holding: Ownership,
        slot: &Slot,
        delivery: &Delivery,
        is_reevaluated: impl Fn(&Self) -> bool,
    ) -> Result<(), Breach> {
        let id = delivery.id;
        let process = slot.process();
        let formed = self.formed.get(&(holding, id.lane)).copied().unwrap_or(0);
        let first = self
            .calls
            .get(&key_of(process, id))
            .is_none_or(|call| call.executions == 0);
        if id.offset.0 < formed && first && Exemption::RejectedOutput.covers(is_reevaluated(self)) {
            self.formed.insert((holding, id.lane), id.offset.0);
        } else if id.offset.0 < formed {
            let detail = format!("{id:?} is handled again after its transaction was built");
            return broken(Invariant::ABORT_KEEPS_RESULTS, detail);
        }
        let may_be_undone = count(&self.policy.order).is_some() && is_reevaluated(self);
        let call = self.calls.entry(key_of(process, id)).or_default();
        call.key = self
            .policy
            .order
            .key_of(&delivery.envelope)
            .map(<[u8]>::to_vec);
        // A failure during a flood does not count, and neither must that of a whole batch.
        let is_flooded = self.policy.limits.flood.is_some()
            && matches!(
                call.answer,
                Some(HandlerResponse::Failed | HandlerResponse::NotSent)
            );
        if (std::mem::take(&mut call.has_shared_failure) || is_flooded)
            && delivery.execution == call.executions
        {
            Exemption::UncountedExecution.count();
            call.executions -= 1;
            call.forget_start(&mut self.last_started, holding, id);
        }
        // With contiguous versions, a handled record is handled again if the output of the
        // preceding version was rejected and another record with that version replaces it.
        let again = call.answer == Some(HandlerResponse::Done)
            && delivery.execution == 1
            && !call.is_running;
        if again && Exemption::SuccessUndone.covers(may_be_undone) {
            call.executions = 0;
            call.answer = None;
        }
        if call.is_running {
            return broken(
                Invariant::ONE_CALL_PER_KEY,
                format!("{id:?}: two executions at a time"),
            );
        }
        if delivery.execution != call.executions + 1 || call.answer == Some(HandlerResponse::Done) {
            let detail = format!("{id:?}: execution {} follows {call:?}", delivery.execution);
            return broken(Invariant::ABORT_KEEPS_RESULTS, detail);
        }
        let reconnects =
            call.answer == Some(HandlerResponse::NotSent) && reconnects_in_place(slot, delivery);
        if delivery.execution > self.policy.in_place.executions
            && !Exemption::ReconnectsInPlace.covers(reconnects)
        {
            return broken(
                Invariant::ATTEMPTS_WITHIN_LIMIT,
                format!("{id:?}: execution {}", delivery.execution),
            );
        }
        call.executions += 1;
        call.is_running = true;
        call.earlier_answer = call.answer.take();
        Ok(())
    }

    fn one_per_key(
        &mut self,
        holding: Ownership,
        delivery: &Delivery,
        is_reevaluated: impl Fn(&Self) -> bool,
    ) -> Result<(), Breach> {
        let policy = Arc::clone(&self.policy);
        let Some(key) = policy.order.key_of(&delivery.envelope) else {
            return Ok(());
        };
        let id = delivery.id;
        if !self.running_keys.insert((holding, key.to_vec())) {
            return broken(
                Invariant::ONE_CALL_PER_KEY,
                format!("{id:?}: a record with its key is being handled"),
            );
        }
        if delivery.execution == 1 {
            let version = delivery.envelope.version;
            let in_source = input::offset(&delivery.envelope).0;
            let last = self.last_started.insert(
                (holding, id.lane, key.to_vec()),
                (id.offset.0, version, in_source),
            );
            // A deferred record enters the held lane to be parked, so before earlier ones are released.
            let follows_in_source =
                |earlier| id.lane == Lane::Held && policy.order.parks() && earlier < in_source;
            // An older version may be handled late if it was dropped because of an output that the
            // broker then rejected.
            if last.is_some_and(|(last, newer, earlier)| {
                last >= id.offset.0
                    && !(follows_in_source(earlier) && is_reevaluated(self))
                    && !Exemption::RejectedOutput
                        .covers(version.is_some() && newer >= version && is_reevaluated(self))
            }) {
                return broken(
                    Invariant::ONE_CALL_PER_KEY,
                    format!("{id:?} is handled after {last:?} of its key"),
                );
            }
        }
        Ok(())
    }

    pub(crate) fn on_handler_response(
        &mut self,
        process: Process,
        id: DeliveryId,
        outcome: &Outcome,
    ) {
        if let Some(call) = self.calls.get_mut(&key_of(process, id)) {
            if let Some(root) = call.root {
                let holding = (process, id.partition.0, id.epoch);
                self.outages
                    .on_response(holding, root, call.server, call.key.as_deref(), outcome);
            }
            call.answer = Some(match outcome {
                Outcome::Done(_) => HandlerResponse::Done,
                Outcome::Failed(failure) if failure.retry_after.is_some() => {
                    HandlerResponse::FailedUntil
                }
                Outcome::Failed(failure) if failure.cause == Cause::NotSent => {
                    HandlerResponse::NotSent
                }
                Outcome::Failed(_) => HandlerResponse::Failed,
            });
        }
    }

    pub(crate) fn on_shared_failure(&mut self, process: Process, id: DeliveryId) {
        if let Some(call) = self.calls.get_mut(&key_of(process, id)) {
            call.has_shared_failure = true;
        }
    }

    /// The record's batch is split or was cancelled, so this execution does not count.
    pub(crate) fn on_uncounted_call(&mut self, process: Process, id: DeliveryId) {
        if let Some(call) = self.calls.get_mut(&key_of(process, id)) {
            call.executions -= 1;
            if call.executions > 0 {
                call.answer = call.earlier_answer;
            }
            let holding = (process, id.partition.0, id.epoch);
            call.forget_start(&mut self.last_started, holding, id);
        }
    }

    pub(crate) fn verified(
        &mut self,
        process: Process,
        delivery: &Delivery,
        root: RecordOrigin,
        finding: &VerifyResult,
    ) {
        let id = delivery.id;
        if id.lane == Lane::Held {
            self.holds.calls.insert(
                (process, id.partition.0, id.epoch, root),
                key_of(process, id),
            );
        }
        self.note_inquiry(root, finding);
        let answer = match finding {
            VerifyResult::Applied(_) => HandlerResponse::Done,
            VerifyResult::NotApplied => return,
            VerifyResult::Pending => HandlerResponse::Pending,
            VerifyResult::NoAnswer(failure) if failure.cause == Cause::NotSent => {
                HandlerResponse::NotSent
            }
            VerifyResult::NoAnswer(_) => HandlerResponse::Failed,
        };
        self.journal
            .failed
            .extend((answer != HandlerResponse::Done).then_some(root));
        self.calls.entry(key_of(process, id)).or_default().answer = Some(answer);
        self.note_request(process, id, root);
    }

    pub(crate) fn handler_ends(&mut self, process: Process, id: DeliveryId) {
        self.tenant_calls.end(process, id);
        let Some(call) = self.calls.get_mut(&key_of(process, id)) else {
            return;
        };
        call.is_running = false;
        if let Some(key) = call.key.clone() {
            self.running_keys
                .remove(&((process, id.partition.0, id.epoch), key));
        }
    }

    /// The handler's latest response for the record at this offset, as seen by the transaction's
    /// author.
    pub(super) fn answer_of(
        &self,
        by: &CommitAuthor<'_>,
        place: TopicPartition,
        offset: i64,
        root: RecordOrigin,
    ) -> Option<HandlerResponse> {
        let (_, epoch) = by
            .tasks
            .iter()
            .find(|(partition, _)| *partition == place.partition)?;
        if place.topic == Topic::State {
            let call = self
                .holds
                .calls
                .get(&(by.process, place.partition, *epoch, root))?;
            return self.calls.get(call)?.answer;
        }
        let lane = match place.topic {
            Topic::Tier(tier) => Lane::Tier(tier),
            Topic::Control => Lane::Control,
            Topic::Replay => Lane::Replay,
            Topic::Source
            | Topic::Output
            | Topic::StaleOutput
            | Topic::DeadLetter
            | Topic::State
            | Topic::Cases
            | Topic::Audit => Lane::Source,
        };
        self.calls
            .get(&(by.process, place.partition, lane, offset, *epoch))?
            .answer
    }
}
