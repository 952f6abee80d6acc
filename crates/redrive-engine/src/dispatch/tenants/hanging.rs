//! The part of the slots that the tenants that are known to hang share.
//!
//! If it is too small for them, each is given a time for its next call. Until then the tenant is
//! stopped, so its records wait in Kafka and not in memory.

use std::time::Duration;

use redrive_core::time::Monotonic;

use super::Capacity;
use crate::dispatch::float;

/// One slot in this many. The others also have to find the tenants that have just begun to hang.
const SLOTS_PER_HANGING_SLOT: usize = 8;

/// The scheduled calls use this fraction of those slots, so that one is free when a call is due.
const UTILIZATION: f64 = 0.8;

#[derive(Debug)]
pub(super) struct HangingSlots {
    /// The handler's timeout, or zero if it has none.
    timeout: Duration,
    pub(super) taken: usize,
    /// The time for the next call that is scheduled.
    scheduled_until: Monotonic,
}

impl HangingSlots {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            taken: 0,
            scheduled_until: Monotonic::default(),
        }
    }

    /// Whether a call that fails after this time has hung. A gateway may give up before the timeout.
    pub(super) fn is_hang(&self, latency: Duration) -> bool {
        !self.timeout.is_zero() && latency >= self.timeout / 2
    }

    /// Whether a hanging tenant may take a slot. It does not pass those that wait for their time.
    pub(super) fn has_room(
        &self,
        scheduled_at: Option<Monotonic>,
        capacity: Capacity,
        now: Monotonic,
    ) -> bool {
        self.taken < most(capacity) && scheduled_at.unwrap_or(self.scheduled_until) <= now
    }

    /// Returns the time for the next call of a tenant that has found no room.
    pub(super) fn schedule(&mut self, capacity: Capacity, now: Monotonic) -> Monotonic {
        let is_full = self.taken >= most(capacity);
        let free_at = if is_full { now.plus(self.timeout) } else { now };
        let at = self.scheduled_until.max(free_at);
        let calls = float(most(capacity) / capacity.per_call) * UTILIZATION;
        self.scheduled_until = at.plus(self.timeout.div_f64(calls));
        at
    }
}

fn most(capacity: Capacity) -> usize {
    (capacity.slots / SLOTS_PER_HANGING_SLOT).max(capacity.per_call)
}
