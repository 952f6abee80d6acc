//! The released status of a task.

use super::position::Lane;
use crate::operator::case::Tally;
use crate::record::position::Offset;
use crate::state::Pause;
use crate::worker::status::{self as internal, Head, KeyStatus};

/// The status of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskStatus {
    /// Whether the task is still being restored.
    pub restoring: bool,
    /// Who paused the task, if it is paused.
    pub pause: Option<Pause>,
    /// Whether records are handled one at a time to find one that crashes the process.
    pub on_trial: bool,
    /// The committed source offset, and the number of source records committed since assignment.
    pub source: Option<(Offset, usize)>,
    /// Successes committed since assignment. Failures, hops and drops do not count.
    pub completed: u64,
    /// Dead letters committed since assignment.
    pub dead_letters: u64,
    /// The first uncommitted record of each lane that has one.
    pub heads: Vec<(Lane, Head)>,
    /// Per-key statistics, if the task keeps per-key state.
    pub keys: Option<KeyStatus>,
    /// Case counts, once the cases are loaded.
    pub cases: Option<Tally>,
}

twin! {
    struct TaskStatus = internal::TaskStatus {
        restoring, pause, on_trial as is_isolated, source, completed, dead_letters, heads: super::keys,
        keys, cases,
    }
}
