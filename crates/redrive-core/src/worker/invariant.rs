//! The engine's invariants and their violations.

use std::fmt;

/// An invariant of the engine. Logs and metrics print its number, from R1 to R15.
///
/// The simulation and property tests check all of them. R1 to R6, R8 and R9 are also checked at run
/// time, as far as that adds no per-record cost. A run-time violation is counted and reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Invariant(u8);

impl Invariant {
    /// A committed transaction holds one fate for each record between the old and the new committed
    /// offset.
    pub const ONE_FATE_PER_RECORD: Self = Self(1);
    /// Nothing is committed for a task whose epoch is not current.
    pub const COMMIT_ONLY_IN_CURRENT_EPOCH: Self = Self(2);
    /// No record is handled before its due time.
    pub const NOT_HANDLED_BEFORE_DUE: Self = Self(3);
    /// Attempt grows by one per delivery that ended in an attempt, and never passes the limit.
    pub const ATTEMPTS_WITHIN_LIMIT: Self = Self(4);
    /// The committed version of a key never goes down.
    pub const VERSION_NEVER_DECREASES: Self = Self(5);
    /// After an abort, each lane is at its last committed offset, no state is staged, and handler
    /// results are kept.
    pub const ABORT_KEEPS_RESULTS: Self = Self(6);
    /// Retry, dead letter and replay keep key, value and foreign headers byte for byte, and lead to
    /// the origin.
    pub const COPIES_PRESERVE_RECORD: Self = Self(7);
    /// At most one open transaction per worker, none while only waiting records exist.
    pub const ONE_OPEN_TRANSACTION: Self = Self(8);
    /// At most one record per key is being handled in a task; held records leave in order.
    pub const ONE_CALL_PER_KEY: Self = Self(9);
    /// For a `read_committed` consumer, every consumed record is emitted, dropped, processed as a
    /// request, dead-lettered, waiting or held.
    pub const EVERY_RECORD_ACCOUNTED_FOR: Self = Self(10);
    /// With `verify`, a task's owner never repeats a call that took effect.
    pub const NO_REPEAT_WITH_VERIFY: Self = Self(11);
    /// All task owners together stay within the rate limit.
    pub const WITHIN_RATE_LIMIT: Self = Self(12);
    /// A task that is paused calls no handler.
    pub const NO_CALL_WHILE_PAUSED: Self = Self(13);
    /// A suspect is handled in isolation, and a record is `lethal` only after two owners crashed
    /// with it as their suspect.
    pub const LETHAL_ONLY_AFTER_TWO_CRASHES: Self = Self(14);
    /// Every dead letter has one case, at most one replay holds its record, and the case reflects
    /// the result.
    pub const ONE_CASE_PER_DEAD_LETTER: Self = Self(15);
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "R{}", self.0)
    }
}

impl fmt::Debug for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invariant {id} is broken: {detail}")]
pub struct Breach {
    /// The violated invariant.
    pub id: Invariant,
    /// The observed values.
    pub detail: String,
}
