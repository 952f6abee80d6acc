//! What a record carries from the start of a handler call to its end, for the limits that have
//! allowed the call.

use redrive_core::time::Monotonic;

/// The default is the first destination, which is usually the only one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DestinationId(pub(crate) usize);

/// A call as the breaker that has allowed it knows it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallTicket {
    pub(crate) breaker: DestinationId,
    pub(crate) ticket: BreakerTicket,
}

/// Returned when a call starts, and passed back when it ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BreakerTicket {
    pub(crate) period: Period,
    /// Its number in the streak, under the automatic breaker rule.
    pub(crate) number: Option<usize>,
}

/// Counts the breaker's state changes. A call that started before a change says nothing about the
/// time after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Period(pub(crate) u32);

/// Returned when a call starts, and passed back when it ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallPermit {
    pub(crate) started: Monotonic,
    pub(crate) number: u64,
    pub(crate) ticket: ThrottleTicket,
    pub(crate) round: Option<u32>,
    pub(crate) is_extra: bool,
}

/// Returned when a call starts, and passed back when it ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ThrottleTicket {
    pub(crate) number: Option<usize>,
    pub(crate) attempt: Attempt,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Attempt {
    #[default]
    First,
    /// A first attempt, but the previous call for its key has failed.
    FailingKey,
    Retry,
}

/// How far a retry has been separated from others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Separation {
    #[default]
    None,
    /// It has waited for a random time.
    Spread,
    /// Its call has started without another suspect, and not during a restart of the handler.
    Alone,
}

/// The slots that a record holds, and since when.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Turn {
    pub(crate) slots: usize,
    pub(crate) since: Monotonic,
    /// Whether its call has failed as a whole, with records of other tenants.
    pub(crate) shares_failure: bool,
}

impl Turn {
    /// Whether its record must be alone in its call.
    pub(crate) const fn is_whole_call(self) -> bool {
        self.slots > 1
    }
}
