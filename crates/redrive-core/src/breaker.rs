//! The states of the circuit breaker, as logs, metrics and status report them.

/// How far calls go through.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerState {
    /// All do.
    #[default]
    Closed,
    /// Only probes do.
    Open(Trip),
    /// More do with every step.
    Closing,
}

/// Why a breaker is open.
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

    /// Its word in logs, metrics and status: of an open one the reason.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Closing => "closing",
            Self::Open(Trip::Failing) => "failing",
            Self::Open(Trip::Flood) => "dead-letter-flood",
            Self::Open(Trip::NoToken) => "token-unreadable",
        }
    }

    /// Whether only probes go through.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Open(_))
    }
}
