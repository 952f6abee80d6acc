//! An admitted record in each stage of its delivery, and its fate.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::admission::ReadAs;
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::Tenant;
use redrive_core::failure::classify::Classified;
use redrive_core::failure::outcome::Output;
use redrive_core::operator::case::CaseId;
use redrive_core::operator::control::{Reply, Trace};
use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::envelope::{DeliveryId, Envelope, RetryState};
use redrive_core::record::headers::{input, job};
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, TierIndex};
use redrive_core::state::DeadPredecessor;
use redrive_core::state::deferred::{Section, body_position};
use redrive_core::state::guard::{Entry as Newest, KeyHash};
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::event::Dropped;
use redrive_core::worker::fate::Fate;

use crate::call::{
    ConcurrencyPermit, DestinationId, DestinationTicket, RetryIsolation, Symptom, TenantSlots,
};

/// One assignment of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId {
    pub(crate) partition: Partition,
    pub(crate) epoch: Epoch,
}

/// Identifies a record within its task.
pub(crate) type LaneOffset = (Lane, Offset);

/// The fate of a record, with everything that its transaction writes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Disposition {
    /// The handler has succeeded with these outputs.
    Emit(Vec<Output>),
    /// The filter excludes it. It counts as a success, without a call and without outputs.
    Filtered,
    /// It has failed, and waits in a tier until `due`, but at least for the tier's delay after the
    /// copy is written.
    Retry {
        tier: TierIndex,
        due: Timestamp,
        verdict: Verdict,
    },
    /// It is not due yet, and moves to a tier without using an attempt.
    Hop {
        tier: TierIndex,
        due: Timestamp,
    },
    /// It has passed the guard and has not failed. It waits in a tier without using an attempt, and
    /// its key waits for it as for a retry.
    Wait {
        tier: TierIndex,
        due: Timestamp,
        waits_for: WaitsFor,
    },
    /// It is held in the state topic, at this position among the records of its key. A gap before
    /// it times out at `due` on the gap clock, at the earliest.
    Hold {
        position: i64,
        due: Duration,
    },
    /// It is read again when its tenant can take calls, as it is in the source or was stored before.
    Defer,
    /// It is stored at this position among the deferred records.
    Store {
        position: Offset,
        due: Timestamp,
        /// It has passed the guard, so its key waits for it as for a retry.
        blocks_key: bool,
    },
    DeadLetter(Verdict),
    /// It has no effect: it is a duplicate, is stale, or was withdrawn.
    Drop(Dropped),
    /// The response to an operator's request, which was applied or refused.
    Answered(Box<Reply>),
}

/// Why a record that has not failed waits in a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitsFor {
    /// The next poll of its open job.
    Poll,
    /// A free job slot.
    Slot,
    /// Its due time, under `guard = "strict"`.
    Due,
}

impl Disposition {
    pub(crate) const fn is_success(&self) -> bool {
        matches!(self, Self::Emit(_) | Self::Filtered)
    }

    /// Whether it is a dead letter whose case an operator must resolve.
    pub(crate) fn opens_case(&self) -> bool {
        matches!(self, Self::DeadLetter(verdict) if verdict.reason != Reason::Cancelled)
    }

    /// Whether it stops its key under `order = "strict"`.
    pub(crate) fn stops_key(&self) -> bool {
        let is_given_up =
            matches!(self, Self::DeadLetter(verdict) if verdict.reason == Reason::PredecessorDead);
        self.opens_case() && !is_given_up
    }

    /// Whether it writes a case change or a replay receipt for this record.
    pub(crate) fn changes_case(&self, envelope: &Envelope) -> bool {
        envelope.life.replay.is_some()
            || matches!(self, Self::DeadLetter(_))
            || matches!(self.trace(), Some(Trace::Case(_)))
    }

    /// The position of a record among the deferred ones, if this fate defers it.
    pub(crate) fn deferred_at(&self, from: ReadFrom, envelope: &Envelope) -> Option<Offset> {
        if let Self::Store { position, .. } = self {
            return Some(*position);
        }
        matches!(self, Self::Defer).then(|| from.deferred_at().unwrap_or(input::offset(envelope)))
    }

    /// Its position among the held records of its key, if it is to be held.
    pub(crate) const fn hold_position(&self) -> Option<i64> {
        if let Self::Hold { position, .. } = self {
            Some(*position)
        } else {
            None
        }
    }

    /// What the response to a request changes, if this is one.
    pub(crate) fn trace(&self) -> Option<&Trace> {
        if let Self::Answered(reply) = self {
            Some(&reply.trace)
        } else {
            None
        }
    }
}

impl From<&Disposition> for Fate {
    fn from(fate: &Disposition) -> Self {
        match fate {
            Disposition::Emit(_) => Self::Emit,
            Disposition::Retry { verdict, .. } => Self::Retry(verdict.clone()),
            Disposition::Hop { .. } => Self::Hop,
            Disposition::Wait { waits_for, .. } => match waits_for {
                WaitsFor::Poll => Self::InProgress,
                WaitsFor::Slot | WaitsFor::Due => Self::Hop,
            },
            Disposition::Hold { .. } => Self::Hold,
            Disposition::Defer | Disposition::Store { .. } => Self::Defer,
            Disposition::DeadLetter(verdict) => Self::DeadLetter(verdict.clone()),
            Disposition::Drop(why) => Self::Drop(*why),
            Disposition::Answered(_) => Self::Answered,
            Disposition::Filtered => Self::Filtered,
        }
    }
}

/// How a committed record changes the version of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) key: KeyHash,
    pub(crate) newest: Newest,
}

/// How far a delivery has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EffectStatus {
    /// It has not passed the guard.
    NotAdmitted,
    /// It has passed the guard. It was not called, or the handler has rejected it permanently.
    NoEffect,
    /// As `NoEffect`, but an earlier owner may have called it.
    Inherited,
    /// The handler may have applied it, or will be called with it again.
    MayBeApplied,
}

/// Whether a source record was older than the newest version of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    InOrder,
    Late,
}

/// How much of its record a copy or a dead letter carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CopyForm {
    Whole,
    /// Without `redrive-detail` and `redrive-history`.
    WithoutFailureDetails,
    /// Like [`Self::WithoutFailureDetails`], and without the value, which stays at the origin.
    Reference,
}

/// Where the record of a delivery comes from. Released and deferred records share the held lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFrom {
    /// The topic of its lane.
    Lane,
    /// The held records of its key, at this position.
    Held(i64),
    /// The deferred records, at this position.
    Deferred(Offset),
}

impl ReadFrom {
    pub(crate) fn is_source_record(self, lane: Lane) -> bool {
        lane == Lane::Source || self.deferred_at().map(Section::of) == Some(Section::Source)
    }

    pub(crate) fn read_as(self, lane: Lane) -> ReadAs {
        match self {
            Self::Held(_) => ReadAs::Held,
            Self::Lane | Self::Deferred(_) if self.is_source_record(lane) => ReadAs::Source,
            Self::Lane | Self::Deferred(_) => ReadAs::Copy,
        }
    }

    pub(crate) const fn held_position(self) -> Option<i64> {
        match self {
            Self::Held(position) => Some(position),
            Self::Lane | Self::Deferred(_) => None,
        }
    }

    pub(crate) const fn deferred_at(self) -> Option<Offset> {
        match self {
            Self::Deferred(position) => Some(position),
            Self::Lane | Self::Held(_) => None,
        }
    }

    /// Whether it is a retry or a replay that was stored among the deferred records.
    pub(crate) fn is_stored(self) -> bool {
        self.deferred_at()
            .is_some_and(|at| Section::of(at) != Section::Source)
    }

    /// The lane whose rules apply to a record that was admitted to `lane`. A stored one returns as it
    /// would from a tier.
    pub(crate) fn acts_as(self, lane: Lane) -> Lane {
        if self.is_stored() {
            Lane::Tier(TierIndex(0))
        } else {
            lane
        }
    }
}

/// A record whose delivery has not ended.
#[derive(Clone, Debug)]
pub(crate) struct ActiveDelivery {
    pub(crate) envelope: Arc<Envelope>,
    pub(crate) tenant: Tenant,
    /// Its tenant's slots that it holds.
    pub(crate) turn: TenantSlots,
    /// The hash of its key; `None` for a null key, which has no order.
    pub(crate) key: Option<KeyHash>,
    /// The record of its key that it must be committed with or after, unless that precedes it in
    /// its own lane.
    pub(crate) follows: Option<LaneOffset>,
    /// When it was due; `None` on the source lane.
    pub(crate) due: Option<Timestamp>,
    /// When its lane could release it; `None` if at once.
    pub(crate) release: Option<Monotonic>,
    /// When the first call of this delivery started.
    pub(crate) started_at: Option<Monotonic>,
    /// Executions that this delivery has started.
    pub(crate) executions: u32,
    /// Its retry state before the guard settled it. `None` if the guard did not.
    pub(crate) life_before_guard: Option<Box<RetryState>>,
    pub(crate) read_from: ReadFrom,
    /// A contiguous guard has passed it as the next version of its key.
    pub(crate) in_sequence: bool,
    pub(crate) effect_status: EffectStatus,
    /// The server that its calls go to. Set when it is dispatched.
    pub(crate) destination: DestinationId,
    pub(crate) retry_isolation: RetryIsolation,
    /// The destination's ticket for its last call.
    pub(crate) call: DestinationTicket,
    /// The concurrency limiter's ticket for its running execution, unless that is part of a batch.
    pub(crate) permit: Option<ConcurrencyPermit>,
    /// When its retry schedule began, which a replay begins again. Set at its first call.
    pub(crate) schedule_began_at: Option<Timestamp>,
    /// How its last call has ended.
    pub(crate) symptom: Symptom,
    /// The time that the `Retry-After` of that call has named.
    pub(crate) retry_at: Option<Monotonic>,
    /// Whether its dead letter would release records that were held behind it during its last call.
    pub(crate) holds_back_key: bool,
    /// Its last call failed to connect, which costs no attempt.
    pub(crate) awaits_connection: bool,
    /// The verifications since its last execution.
    pub(crate) verification: Option<Box<Verification>>,
    /// Its fate, if that needs no call and it only waits for earlier records of its key.
    pub(crate) decided: Option<Box<Disposition>>,
    /// The filter excludes it. It may still be held behind its key first.
    pub(crate) is_filtered: bool,
    /// When it entered the call queue. Set only if calls are batched.
    pub(crate) queued_at: Monotonic,
    /// The size limit of its next batch, after one that was split.
    pub(crate) largest_batch: Option<usize>,
}

/// The tenant whose turns a record takes. `named` is the one that the codec has found.
pub(crate) fn scheduled_as(named: Tenant, envelope: &Envelope, policy: &Policy) -> Tenant {
    if policy.topics_take_turns() {
        Tenant::from(envelope.origin.topic.as_str())
    } else {
        named
    }
}

/// The case of the dead letter that a record is a replay of.
pub(crate) fn replayed_case(envelope: &Envelope) -> Option<CaseId> {
    let number = envelope.life.replay.as_ref()?.case?;
    let origin = envelope.origin.clone();
    Some(CaseId { origin, number })
}

/// The progress of finding out whether a record was applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verification {
    /// The failure in this delivery that left it in doubt.
    pub(crate) after: Option<Classified>,
    /// Verifications that have failed.
    pub(crate) unanswered: u32,
    pub(crate) not_applied: bool,
}

impl ActiveDelivery {
    /// Whether its next call is a verification.
    pub(crate) fn verifies_first(&self, policy: &Policy) -> bool {
        policy.verifies()
            && self.envelope.life.in_doubt
            && !job::is_open(&self.envelope)
            && self
                .verification
                .as_ref()
                .is_none_or(|verification| !verification.not_applied)
    }

    /// A record at the start of its delivery.
    pub(crate) fn new(envelope: Arc<Envelope>, key: Option<KeyHash>) -> Self {
        Self {
            envelope,
            tenant: Tenant::default(),
            turn: TenantSlots::default(),
            key,
            follows: None,
            due: None,
            release: None,
            started_at: None,
            executions: 0,
            life_before_guard: None,
            read_from: ReadFrom::Lane,
            in_sequence: false,
            effect_status: EffectStatus::NotAdmitted,
            destination: DestinationId::default(),
            retry_isolation: RetryIsolation::default(),
            call: DestinationTicket::default(),
            permit: None,
            schedule_began_at: None,
            symptom: Symptom::default(),
            retry_at: None,
            holds_back_key: false,
            awaits_connection: false,
            verification: None,
            decided: None,
            is_filtered: false,
            queued_at: Monotonic::default(),
            largest_batch: None,
        }
    }

    /// Reverts a settled record, so that it can be evaluated again.
    pub(crate) fn from_settled(settled: &Settled) -> Self {
        let mut envelope = Arc::clone(&settled.envelope);
        if let Some(life) = settled
            .life_before_guard
            .as_deref()
            .filter(|life| **life != envelope.life)
        {
            Arc::make_mut(&mut envelope).life = life.clone();
        }
        Self {
            tenant: settled.tenant.clone(),
            due: settled.due,
            read_from: settled.read_from,
            is_filtered: settled.is_filtered,
            ..Self::new(envelope, settled.key)
        }
    }
}

/// A record whose fate is decided.
#[derive(Clone, Debug)]
pub(crate) struct Settled {
    pub(crate) id: DeliveryId,
    pub(crate) envelope: Arc<Envelope>,
    pub(crate) fate: Disposition,
    pub(crate) form: CopyForm,
    /// This field and the next seven are copied from [`ActiveDelivery`].
    pub(crate) tenant: Tenant,
    pub(crate) key: Option<KeyHash>,
    pub(crate) follows: Option<LaneOffset>,
    pub(crate) due: Option<Timestamp>,
    pub(crate) life_before_guard: Option<Box<RetryState>>,
    pub(crate) read_from: ReadFrom,
    pub(crate) in_sequence: bool,
    pub(crate) is_filtered: bool,
    /// Whether it is one of the retries that the blockers of its key only count.
    pub(crate) is_unlisted: bool,
    /// Set only if the pipeline has a guard.
    pub(crate) effect: Option<Effect>,
    /// Set if it changes how a later tombstone of its key is ordered.
    pub(crate) arrival: Option<Arrival>,
    /// Set if it is a dead letter that other records are or may be held behind.
    pub(crate) dead_predecessor: Option<Box<DeadPredecessor>>,
    /// Its rank among all records that this worker has settled. Writes keep this order.
    pub(crate) settle_seq: u64,
    /// About how many bytes it writes. It is stored so that planning a transaction need not visit
    /// the envelope and the outputs.
    pub(crate) write_bytes: usize,
    pub(crate) at: Monotonic,
}

impl Settled {
    /// Whether it is deferred with its body. A tombstone is, because compaction would remove it from
    /// the source and leave no later record of its key in its place. An input topic is never
    /// compacted.
    pub(crate) fn writes_body(&self) -> bool {
        let Envelope { key, value, .. } = &*self.envelope;
        matches!(self.fate, Disposition::Store { .. })
            || matches!(self.fate, Disposition::Defer)
                && self.id.lane == Lane::Source
                && self.form != CopyForm::Reference
                && (key.is_some() && value.is_none())
                && !input::is_copy(&self.envelope)
    }

    /// When it became due, for its body. The lag counts a source record from its timestamp.
    pub(crate) fn body_due(&self) -> Timestamp {
        if let Disposition::Store { due, .. } = self.fate {
            due
        } else {
            self.envelope.origin_timestamp
        }
    }

    /// The position of the deferred record that this request cancels.
    pub(crate) fn cancelled_position(&self) -> Option<Offset> {
        let Trace::Withdrawn(withdrawal) = self.fate.trace()? else {
            return None;
        };
        body_position(&withdrawal.note)
    }

    pub(crate) fn cancels_source_record(&self) -> bool {
        self.cancelled_position().map(Section::of) == Some(Section::Source)
    }

    /// Estimates the memory that the record and its outputs take, in bytes.
    pub(crate) fn weight(&self) -> usize {
        let Disposition::Emit(outputs) = &self.fate else {
            return self.envelope.weight();
        };
        let values = outputs.iter().filter_map(|output| output.value.as_ref());
        self.envelope.weight() + values.map(|value| value.len()).sum::<usize>()
    }
}

/// The stages are boxed because a record is moved about ten times before its commit.
#[derive(Clone, Debug)]
pub(crate) enum DeliveryStage {
    /// It waits for its key, and then in the call queue.
    Queued(Box<ActiveDelivery>),
    /// A handler call is in flight.
    Running(Box<ActiveDelivery>),
    /// It waits for a further call.
    Backoff(Box<ActiveDelivery>),
    /// It waits for a transaction, or is in one.
    Settled(Box<Settled>),
    /// A placeholder between two stages. It never outlives an event.
    Moving,
}

impl DeliveryStage {
    /// The record, if it waits for a call.
    pub(crate) fn waiting(&self) -> Option<&ActiveDelivery> {
        match self {
            Self::Queued(pending) | Self::Backoff(pending) => Some(pending),
            Self::Running(_) | Self::Settled(_) | Self::Moving => None,
        }
    }

    pub(crate) fn waiting_mut(&mut self) -> Option<&mut ActiveDelivery> {
        match self {
            Self::Queued(pending) | Self::Backoff(pending) => Some(pending),
            Self::Running(_) | Self::Settled(_) | Self::Moving => None,
        }
    }

    /// The record, whatever its stage.
    pub(crate) fn envelope(&self) -> Option<&Envelope> {
        match self {
            Self::Queued(pending) | Self::Running(pending) | Self::Backoff(pending) => {
                Some(&pending.envelope)
            }
            Self::Settled(settled) => Some(&settled.envelope),
            Self::Moving => None,
        }
    }

    /// Takes the record out, if it waits for a call.
    pub(crate) fn take_waiting(&mut self) -> Option<Box<ActiveDelivery>> {
        match std::mem::replace(self, Self::Moving) {
            Self::Queued(pending) | Self::Backoff(pending) => Some(pending),
            other @ (Self::Running(_) | Self::Settled(_) | Self::Moving) => {
                *self = other;
                None
            }
        }
    }

    pub(crate) fn settled_mut(&mut self) -> Option<&mut Settled> {
        if let Self::Settled(settled) = self {
            Some(settled)
        } else {
            None
        }
    }

    pub(crate) fn settled(&self) -> Option<&Settled> {
        match self {
            Self::Settled(settled) => Some(settled),
            Self::Queued(_) | Self::Running(_) | Self::Backoff(_) | Self::Moving => None,
        }
    }
}
