//! What a worker believes about its handler. Reports show this estimate, and form none of their own.

use std::time::Duration;

use crate::config::limits::Bound;

/// With several servers, it has the worst health, the highest latency and the sum of the limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandlerEstimate {
    pub health: HandlerHealth,
    /// `None` until a few calls have succeeded, and when none has for a while.
    pub latency: Option<Latency>,
    /// `None` for a built-in handler.
    pub limit: Option<ConcurrencyLimit>,
}

/// How the latest calls for different keys have ended. A later variant is worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum HandlerHealth {
    /// Most succeed, or nothing is known.
    #[default]
    Up,
    /// Most fail, but they are too few to tell an outage from bad records.
    Doubtful,
    /// Most are rejected permanently, and they are not just a few.
    Rejecting,
    /// Most fail, and they are not just a few. The failures are not blamed on the records.
    Failing,
}

/// The median time of a successful call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    pub recent: Duration,
    /// `None` until the worker has called the handler for some time.
    pub usual: Option<Duration>,
    /// For how long `recent` has been far above `usual`.
    pub slow_for: Option<Duration>,
}

/// The number of calls that may be in flight now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConcurrencyLimit {
    pub calls: usize,
    pub bound: Bound,
}
