//! The engine's invariants and their violations.

use std::fmt;

/// An invariant of the engine.
///
/// The simulation and property tests check all of them. R1 to R4, R6, R8 and R9 are also checked at
/// run time, as far as that adds no per-record cost. A run-time violation is counted and reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InvariantId {
    /// A committed transaction holds one fate for each record between the old and the new committed
    /// offset.
    R1,
    /// Nothing is committed for a task whose epoch is not current.
    R2,
    /// No record is handled before its due time.
    R3,
    /// Attempt grows by one per delivery that ended in an attempt, and never passes the limit.
    R4,
    /// The committed version of a key never goes down.
    R5,
    /// After an abort: position = last committed, nothing staged, results kept.
    R6,
    /// Retry, dead letter and replay keep key, value and foreign headers byte for byte, and lead to
    /// the origin.
    R7,
    /// At most one open transaction per worker, none while only waiting records exist.
    R8,
    /// At most one record per key is being handled in a task; held records leave in order.
    R9,
    /// In = emitted + dropped + obeyed + dead + waiting + held, at every read_committed cut.
    R10,
    /// With `verify`, a task's owner never repeats a call that took effect.
    R11,
    /// All task owners together stay within the rate limit.
    R12,
    /// A task that is paused calls no handler.
    R13,
    /// A suspect is handled in isolation, and a record is `lethal` only after two owners crashed
    /// with it as their suspect.
    R14,
    /// Every dead letter has one case, at most one replay holds its record, and the case reflects
    /// the result.
    R15,
}

impl fmt::Display for InvariantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invariant {id} is broken: {detail}")]
pub struct Breach {
    /// The violated invariant.
    pub id: InvariantId,
    /// The observed values.
    pub detail: String,
}
