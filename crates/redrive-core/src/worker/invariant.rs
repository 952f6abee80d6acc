//! The engine's invariants and their violations.

use std::fmt;

/// The id of an invariant of the engine, as logs and metrics print it.
///
/// The simulation and property tests check all of them. R1 to R6, R8 and R9 are also checked at run
/// time, as far as that adds no per-record cost. A run-time violation is counted and reported.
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
    /// After an abort, each lane is at its last committed offset, no state is staged, and handler
    /// results are kept.
    R6,
    /// Retry, dead letter and replay keep key, value and foreign headers byte for byte, and lead to
    /// the origin.
    R7,
    /// At most one open transaction per worker, none while only waiting records exist.
    R8,
    /// At most one record per key is being handled in a task; held records leave in order.
    R9,
    /// For a `read_committed` consumer, every consumed record is emitted, dropped, processed as a
    /// request, dead-lettered, waiting or held.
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

/// The name that code uses for each [`InvariantId`].
#[derive(Debug)]
pub enum Invariant {}

impl Invariant {
    pub const ONE_FATE_PER_RECORD: InvariantId = InvariantId::R1;
    pub const COMMIT_ONLY_IN_CURRENT_EPOCH: InvariantId = InvariantId::R2;
    pub const NOT_HANDLED_BEFORE_DUE: InvariantId = InvariantId::R3;
    pub const ATTEMPTS_WITHIN_LIMIT: InvariantId = InvariantId::R4;
    pub const VERSION_NEVER_DECREASES: InvariantId = InvariantId::R5;
    pub const ABORT_KEEPS_RESULTS: InvariantId = InvariantId::R6;
    pub const COPIES_PRESERVE_RECORD: InvariantId = InvariantId::R7;
    pub const ONE_OPEN_TRANSACTION: InvariantId = InvariantId::R8;
    pub const ONE_CALL_PER_KEY: InvariantId = InvariantId::R9;
    pub const EVERY_RECORD_ACCOUNTED_FOR: InvariantId = InvariantId::R10;
    pub const NO_REPEAT_WITH_VERIFY: InvariantId = InvariantId::R11;
    pub const WITHIN_RATE_LIMIT: InvariantId = InvariantId::R12;
    pub const NO_CALL_WHILE_PAUSED: InvariantId = InvariantId::R13;
    pub const LETHAL_ONLY_AFTER_TWO_CRASHES: InvariantId = InvariantId::R14;
    pub const ONE_CASE_PER_DEAD_LETTER: InvariantId = InvariantId::R15;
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
