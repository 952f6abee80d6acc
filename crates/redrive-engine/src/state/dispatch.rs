//! A task's calls that are queued or in flight, and its crash recovery data.

use std::collections::VecDeque;

use redrive_core::config::limits::{ByShare, Share};
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::job;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::job_slots::JobSlotId;
use redrive_core::state::recovery::{
    CrashEvidence, CrashSuspicion, InFlightMarker, RecoveryInfo, RecoveryState,
};
use redrive_core::time::Monotonic;

use crate::call::DestinationId;
use crate::state::job_slots::{InheritedSlots, JobSlots};

/// From this count of starts on, a task is taken to be in a crash loop.
pub(crate) const CRASH_LOOP: u32 = 2;

/// The dispatcher's state in one task.
#[derive(Debug, Default)]
pub(crate) struct DispatchState {
    /// Records whose calls are in flight.
    pub(crate) in_flight: usize,
    pub(crate) queued: CallQueues,
    /// Records that cannot take their tenant's turn: the task makes no calls, or the tenant is paused
    /// and they cannot leave memory.
    pub(crate) suspended: Vec<DeliveryId>,
    lookahead: Lookahead,
    pub(crate) recovery: RecoveryState,
    pub(crate) job_slots: JobSlots,
}

impl DispatchState {
    pub(crate) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether a record waits until a job ends.
    pub(crate) fn awaits_job_slot(&self) -> bool {
        !self.job_slots.awaiting_slot.is_empty()
    }

    pub(crate) fn suspended_count(&self) -> usize {
        self.suspended.len()
    }

    pub(crate) fn awaiting_job_slot(&self) -> impl Iterator<Item = DeliveryId> {
        self.job_slots
            .awaiting_slot
            .iter()
            .map(|request| request.record)
    }

    /// Whether a lane is read on to find a record that has a slot from an earlier owner.
    pub(crate) fn searches_job_slot(&self, lane: Lane) -> bool {
        self.job_slots.inherited == InheritedSlots::Searched
            && matches!(lane, Lane::Source | Lane::Held)
    }

    /// Whether a record's next call needs no free slot.
    pub(crate) fn has_job_slot(&self, envelope: &Envelope) -> bool {
        job::is_open(envelope) || self.job_slots.get(JobSlotId::of(envelope)).is_some()
    }

    /// Whether a record need not queue behind those that wait for a slot.
    pub(crate) fn passes_slot_waiters(&self, envelope: &Envelope, tenant: &Tenant) -> bool {
        self.has_job_slot(envelope) || self.job_slots.is_last_left_to(tenant)
    }

    pub(crate) fn abandon_job_slot(&mut self, envelope: &Envelope) {
        self.job_slots.abandon(JobSlotId::of(envelope));
    }

    /// Whether a lane admits records although others already wait for a call.
    pub(crate) fn looks_ahead(&self, lane: Lane) -> bool {
        match self.lookahead {
            Lookahead::None => false,
            Lookahead::Source => lane == Lane::Source,
            Lookahead::All => true,
        }
    }

    /// The next record for the first destination.
    pub(crate) fn first(&self, share: Share) -> Option<DeliveryId> {
        self.queued
            .of(DestinationId::default(), share)
            .front()
            .copied()
    }

    /// Whether the task handles one record at a time, to find the one that crashes the process.
    pub(crate) fn is_isolated(&self) -> bool {
        self.recovery.crash_suspicion == CrashSuspicion::Isolating
    }

    /// How many of the first unfinished records of each lane an earlier owner may have executed.
    pub(crate) const fn maybe_executed_count(&self) -> usize {
        self.recovery.inherited.in_doubt_count
    }

    /// Whether the held or deferred record with this source offset may have been executed.
    pub(crate) fn is_held_in_doubt(&self, origin: Offset) -> bool {
        self.recovery
            .inherited
            .in_doubt_held_end
            .is_some_and(|end| origin < end)
    }

    pub(crate) fn mark_held_in_doubt(&mut self, origin: Offset) {
        let end = &mut self.recovery.inherited.in_doubt_held_end;
        *end = (*end).max(Some(origin.next()));
    }

    /// Whether the next commit makes the in-flight marker effective.
    pub(crate) fn needs_in_flight_marker(&self) -> bool {
        self.recovery.in_flight_marker == InFlightMarker::Needed
    }

    /// A transaction with this recovery data has begun.
    pub(crate) fn on_commit_begun(&mut self, info: RecoveryInfo) {
        self.recovery.in_doubt_for_next_owner = self
            .recovery
            .in_doubt_for_next_owner
            .min(info.in_doubt_count);
    }

    /// A transaction that began at `began_at` has committed this recovery data.
    pub(crate) const fn on_committed(&mut self, info: RecoveryInfo, began_at: Monotonic) {
        self.recovery.committed = info;
        self.recovery.in_doubt_for_next_owner = info.in_doubt_count;
        self.recovery.last_commit_began_at = began_at;
    }

    pub(crate) const fn on_marker_committed(&mut self) {
        self.recovery.in_flight_marker = InFlightMarker::Committed;
    }

    /// The process has survived a call for this record.
    pub(crate) fn clear_evidence(&mut self, origin: Offset) {
        self.recovery
            .inherited
            .crash_evidence
            .take_if(|evidence| *evidence == CrashEvidence::CrashedOnce(origin));
    }

    /// The most uncommitted records that a lane may have. With `verify`, the next owner must take all
    /// of them to be in doubt. In a crash loop, its isolation must cover all of them.
    pub(crate) fn most_uncommitted(&self, order: CommitOrder, policy: &Policy) -> Option<usize> {
        let state = &self.recovery;
        if state.crash_suspicion == CrashSuspicion::Unknown && state.inherited.starts >= CRASH_LOOP
        {
            return Some(policy.flow.window);
        }
        let in_doubt_for_next_owner = match order {
            CommitOrder::Partition => 0,
            CommitOrder::Key => state.in_doubt_for_next_owner,
        };
        Some(policy.most_in_doubt()?.max(in_doubt_for_next_owner))
    }

    /// Returns whether it has changed.
    pub(crate) fn set_lookahead(&mut self, lookahead: Lookahead) -> bool {
        std::mem::replace(&mut self.lookahead, lookahead) != lookahead
    }
}

/// The lanes that admit records although others already wait for a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Lookahead {
    #[default]
    None,
    /// The breaker is open, and needs probes from beyond the records that may have opened it.
    Source,
    /// A destination has nothing to do, and its records may be behind those of another.
    All,
}

/// One queue for each destination and share.
#[derive(Debug, Default)]
pub(crate) struct CallQueues(Vec<ByShare<VecDeque<DeliveryId>>>);

impl CallQueues {
    pub(crate) fn of(&self, destination: DestinationId, share: Share) -> &VecDeque<DeliveryId> {
        static EMPTY: VecDeque<DeliveryId> = VecDeque::new();
        self.0
            .get(destination.0)
            .map_or(&EMPTY, |queues| queues.of(share))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|queues| {
            Share::ALL
                .into_iter()
                .all(|share| queues.of(share).is_empty())
        })
    }

    pub(crate) fn of_mut(
        &mut self,
        destination: DestinationId,
        share: Share,
    ) -> Option<&mut VecDeque<DeliveryId>> {
        if self.0.len() <= destination.0 {
            self.0.resize_with(destination.0 + 1, ByShare::default);
        }
        Some(self.0.get_mut(destination.0)?.of_mut(share))
    }

    pub(crate) fn remove(
        &mut self,
        destination: DestinationId,
        share: Share,
        index: usize,
    ) -> Option<DeliveryId> {
        self.0.get_mut(destination.0)?.of_mut(share).remove(index)
    }
}
