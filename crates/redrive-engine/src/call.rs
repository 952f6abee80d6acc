//! What a record carries from the start of a handler call to its end, for the limits that have
//! allowed the call.

use redrive_core::time::Monotonic;

/// The default is the first destination, which is usually the only one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DestinationId(pub(crate) usize);

/// A destination issues this when a call starts, and gets it back when the call ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DestinationTicket {
    /// The destination whose circuit breaker has allowed the call.
    pub(crate) breaker: DestinationId,
    pub(crate) generation: BreakerGeneration,
    /// Counts the calls to the record's destination in the order of their starts.
    pub(crate) number: usize,
    pub(crate) kind: CallKind,
    /// The calls to that destination that were in flight at its start.
    pub(crate) beside: usize,
    /// Whether the record has never been called before.
    pub(crate) is_first: bool,
    /// Whether the call has failed as a whole, and counts for another record of its batch.
    pub(crate) is_shared: bool,
}

/// What the result of a call says about the handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Symptom {
    #[default]
    Success,
    /// The failure is certainly the record's own, as a permanent one is.
    Rejected,
    /// A failure such as 500 or a timeout, which a bad record causes as well as an outage.
    Error,
    /// A refused connection, 401, 502 or 504, which a record rarely causes.
    Unavailable,
    /// 429 or 503, with which the handler speaks of itself.
    Overloaded,
}

impl Symptom {
    pub(crate) const fn is_failure(self) -> bool {
        !matches!(self, Self::Success | Self::Rejected)
    }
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
    pub(crate) number: usize,
    pub(crate) ticket: ThrottleTicket,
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
    /// The tenant's other records that held slots then.
    pub(crate) beside: usize,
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
