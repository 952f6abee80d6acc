//! What a record carries from the start of a handler call to its end, for the limits that have
//! allowed the call.

use redrive_core::time::Monotonic;

/// The default is the first destination, which is usually the only one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DestinationId(pub(crate) usize);

/// The circuit breaker that allowed a call, and its ticket.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DestinationTicket {
    pub(crate) breaker: DestinationId,
    pub(crate) ticket: BreakerTicket,
}

/// A circuit breaker issues this when a call starts, and gets it back when the call ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BreakerTicket {
    pub(crate) generation: BreakerGeneration,
    /// Its number in the streak, under the automatic breaker rule.
    pub(crate) streak_index: Option<usize>,
}

/// Counts the breaker's state changes. A call that started before a change says nothing about the
/// time after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BreakerGeneration(pub(crate) u32);

/// The concurrency limiter issues this when a call starts, and gets it back when the call ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConcurrencyPermit {
    pub(crate) started: Monotonic,
    /// Counts the calls in the order of their starts.
    pub(crate) call_seq: u64,
    pub(crate) ticket: ThrottleTicket,
    /// The round of latency measurement that includes this call, if any.
    pub(crate) latency_round: Option<u32>,
    /// Whether the call started although the concurrency limit was reached.
    pub(crate) is_over_limit: bool,
}

/// The throttle issues this when a call starts, and gets it back when the call ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ThrottleTicket {
    /// Its number among the calls that overload detection counts. `None` if it is not counted.
    pub(crate) overload_sample_seq: Option<usize>,
    pub(crate) kind: CallKind,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallKind {
    #[default]
    First,
    /// A first attempt, but the previous call for its key has failed.
    FailingKey,
    Retry,
}

/// How far a retry has been separated from others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RetryIsolation {
    #[default]
    None,
    /// It has waited for a random time.
    Spread,
    /// Its call has started while no other record that may crash the handler was in flight, and not
    /// during a restart of the handler.
    Alone,
}

/// The slots that a record holds, and since when.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TenantSlots {
    pub(crate) slots: usize,
    pub(crate) since: Monotonic,
    /// When its call started, after a time in the call queues.
    pub(crate) called_at: Monotonic,
    /// Whether its call has failed as a whole, with records of other tenants.
    pub(crate) shares_failure: bool,
}

impl TenantSlots {
    /// Whether its record must be alone in its call.
    pub(crate) const fn is_whole_call(self) -> bool {
        self.slots > 1
    }
}
