//! How a worker, its tasks and their lanes are at one moment.

use crate::breaker::BreakerState;
use crate::case::Tally;
use crate::limits::ByShare;
use crate::position::{Lane, Offset};
use crate::state::Pause;
use crate::time::Timestamp;

/// How a task is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskStatus {
    /// Whether it is still being taken over.
    pub restoring: bool,
    /// Who has paused it.
    pub pause: Option<Pause>,
    /// Whether its records are handled one at a time, to find a lethal one.
    pub on_trial: bool,
    /// The committed offset of its source, and how many records of that it has committed since it was taken over.
    pub source: Option<(Offset, usize)>,
    /// Records whose success it has committed since then; failures, hops and drops are none.
    pub completed: u64,
    /// Dead letters, likewise.
    pub dead_letters: u64,
    /// Of each lane of which it has read a record that is not committed.
    pub heads: Vec<(Lane, Head)>,
    /// Where it keeps anything of keys.
    pub keys: Option<KeyStatus>,
    /// Its cases, once they are read.
    pub cases: Option<Tally>,
}

/// The first record of a lane whose fate is not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Where it stands.
    pub offset: Offset,
    /// Its timestamp there.
    pub stamp: Timestamp,
    /// When its lane hands it on, or did.
    pub due: Timestamp,
    /// Whether it waits for the turn of its key, or for limits to let it through.
    pub queued: bool,
}

/// What a task keeps of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// Keys with a version.
    pub versions: usize,
    /// Records that are held behind their keys.
    pub held: usize,
    /// The source timestamp of the oldest of them, at most 50 ms early.
    pub oldest_held: Option<Timestamp>,
}

/// How a worker is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerStatus {
    /// Its breaker.
    pub breaker: BreakerState,
    /// When that came into its state; `None` where it has always been closed.
    pub since: Option<Timestamp>,
    /// Its part of the rate, in calls per second; `None` without a limit.
    pub rate: Option<f64>,
    /// The calls that it could begin at once within that rate.
    pub tokens: f64,
    /// Its calls since it started.
    pub calls: ByShare<u64>,
    /// Its calls per second over the last 5 to 10 seconds.
    pub recent: ByShare<f64>,
    /// How many of its tasks are paused.
    pub paused: usize,
}
