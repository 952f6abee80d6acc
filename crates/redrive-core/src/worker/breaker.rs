//! The states of the circuit breaker, as logs, metrics and status report them.

/// The state of the circuit breaker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerState {
    /// All calls are allowed.
    #[default]
    Closed,
    /// Only probe calls are allowed.
    Open(Trip),
    /// The number of allowed calls is ramping up.
    Closing,
}

/// Why the circuit breaker is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trip {
    /// Too many calls fail.
    Failing,
    /// There are too many dead letters.
    Flood,
    /// The handler's token cannot be read.
    NoToken,
}

impl BreakerState {
    /// Every state.
    pub const ALL: [Self; 5] = [
        Self::Closed,
        Self::Closing,
        Self::Open(Trip::Failing),
        Self::Open(Trip::Flood),
        Self::Open(Trip::NoToken),
    ];

    /// Returns the name used in logs, metrics and status. For an open breaker, this is the reason.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Closing => "closing",
            Self::Open(Trip::Failing) => "failing",
            Self::Open(Trip::Flood) => "dead-letter-flood",
            Self::Open(Trip::NoToken) => "token-unreadable",
        }
    }

    /// Returns whether only probe calls are allowed.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Open(_))
    }
}

/// Whether an HTTP status can mean that the handler is unavailable. Any other shows that it is up.
pub const fn is_outage_status(status: u16) -> bool {
    matches!(status, 401 | 408 | 429 | 502..=504)
}
