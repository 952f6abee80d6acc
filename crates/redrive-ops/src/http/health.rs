//! The health state that workers report.
//!
//! Each worker has its own lock, which it holds only to set a field, and a probe only to copy.
//! [`probe`] interprets the state.
//!
//! [`probe`]: crate::http::probe

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use crate::lock::locked;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::time::Monotonic;
use redrive_telemetry::blocked::BlockedBy;

/// The health of this process; clones share it.
#[derive(Clone, Debug)]
pub struct Health {
    workers: Arc<[WorkerHealth]>,
    fatal: Arc<OnceLock<String>>,
}

/// The handle through which one worker reports its health.
#[derive(Clone, Debug)]
pub struct WorkerHealth(Arc<Mutex<Worker>>);

impl Health {
    /// Tracks the workers with these display names, like `payments/0`. Their startup begins `now`.
    pub fn new(workers: impl IntoIterator<Item = String>, now: Monotonic) -> Self {
        let worker = |name| {
            WorkerHealth(Arc::new(Mutex::new(Worker {
                name,
                heard: now,
                ..Worker::default()
            })))
        };
        Self {
            workers: workers.into_iter().map(worker).collect(),
            fatal: Arc::default(),
        }
    }

    /// The handle of the worker at this index, or `None` if it is out of range.
    pub fn worker(&self, index: usize) -> Option<WorkerHealth> {
        self.workers.get(index).cloned()
    }

    /// Records a fatal error. Only the first is kept.
    pub fn fatal(&self, why: &str) {
        let _ = self.fatal.set(why.to_owned());
    }

    /// A copy of the current state.
    pub fn snapshot(&self) -> Snapshot {
        let workers = self.workers.iter().map(|worker| locked(&worker.0).clone());
        Snapshot {
            workers: workers.collect(),
            fatal: self.fatal.get().cloned(),
        }
    }
}

impl WorkerHealth {
    /// Records that a loop iteration finished.
    pub fn beat(&self, now: Monotonic) {
        let mut worker = locked(&self.0);
        worker.heard = now;
        worker.is_looping = true;
    }

    /// Records that startup is still waiting for the brokers.
    pub fn starting(&self, now: Monotonic) {
        locked(&self.0).heard = now;
    }

    /// Both producers are initialised.
    pub fn producers_ready(&self) {
        locked(&self.0).producers_ready = true;
    }

    /// The worker is not ready until [`Self::start_offsets_committed`]. To be called before it
    /// joins its group.
    pub fn await_start_offsets(&self) {
        locked(&self.0).awaits_start_offsets = true;
    }

    /// The group has an offset for every source partition.
    pub fn start_offsets_committed(&self) {
        locked(&self.0).awaits_start_offsets = false;
    }

    /// Records an assignment with this total number of tasks, which may be zero.
    pub fn assigned(&self, tasks: usize) {
        locked(&self.0).membership = Membership::Member { tasks };
    }

    /// The worker is outside the group until it is assigned again: it lost its tasks, or it is
    /// leaving.
    pub fn outside(&self, now: Monotonic) {
        locked(&self.0).membership = Membership::Outside { since: now };
    }

    /// Records why the worker cannot join its group or has left it. It is not ready until this is
    /// cleared.
    pub fn outside_because(&self, reason: Option<String>) {
        locked(&self.0).outside_reason = reason;
    }

    /// Records that some or all tasks of the worker are blocked.
    pub fn blocked(&self, by: BlockedBy) {
        locked(&self.0).blocked.insert(by);
    }

    /// Clears a cause set by [`Self::blocked`].
    pub fn unblocked(&self, by: BlockedBy) {
        locked(&self.0).blocked.remove(&by);
    }

    /// Records how long the worker waits for its group member name. Use it with
    /// [`BlockedBy::MemberName`].
    pub fn waits_for_name(&self, until: Monotonic) {
        locked(&self.0).name_until = until;
    }

    /// Records the transaction in progress, if any.
    pub fn transacting(&self, at: Option<ActiveTransaction>) {
        locked(&self.0).transacting = at;
    }

    /// Records the restore progress of a task: the next offset and the end offset.
    pub fn restores(&self, task: Partition, progress: (Offset, Offset)) {
        locked(&self.0).restores.insert(task, progress);
    }

    /// Clears the progress of a task that was restored or revoked.
    pub fn restored(&self, task: Partition) {
        locked(&self.0).restores.remove(&task);
    }

    /// Records that a task waits for an operator to run this command.
    pub fn set_required_action(&self, task: Partition, command: String) {
        locked(&self.0).required_actions.insert(task, command);
    }

    /// Clears the command of a task that resumed or was revoked.
    pub fn clear_required_action(&self, task: Partition) {
        locked(&self.0).required_actions.remove(&task);
    }

    /// The causes that block the worker, and the operator commands that its tasks wait for.
    pub fn blocking_causes(&self) -> (BTreeSet<BlockedBy>, BTreeMap<Partition, String>) {
        let worker = locked(&self.0);
        (worker.blocked.clone(), worker.required_actions.clone())
    }
}

/// The health of a process at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The health of each worker.
    pub workers: Vec<Worker>,
    /// The first fatal error.
    pub fatal: Option<String>,
}

/// The health of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Worker {
    /// The display name, like `payments/0`.
    pub name: String,
    /// False while clients are being created, and the brokers are ending transactions left open by
    /// the previous run.
    pub is_looping: bool,
    /// When the last loop iteration finished, or else the last progress report of the startup.
    pub heard: Monotonic,
    /// Whether both producers are initialised.
    pub producers_ready: bool,
    /// Whether it waits until the start offsets of its pipeline are committed.
    pub awaits_start_offsets: bool,
    /// The consumer group membership.
    pub membership: Membership,
    /// Why it cannot join its group, or has left it.
    pub outside_reason: Option<String>,
    /// The causes that block its tasks.
    pub blocked: BTreeSet<BlockedBy>,
    /// The end of the wait for the group member name, if that blocks the worker.
    pub name_until: Monotonic,
    /// The transaction in progress.
    pub transacting: Option<ActiveTransaction>,
    /// The operator commands that its tasks wait for.
    pub required_actions: BTreeMap<Partition, String>,
    /// Slow restores: the next offset of the state topic, and the end offset.
    pub restores: BTreeMap<Partition, (Offset, Offset)>,
}

/// A worker's transaction in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveTransaction {
    /// When the transaction began.
    pub since: Monotonic,
    /// When the transactor last reported that its Kafka client calls return.
    pub heard: Monotonic,
    /// `transaction-timeout` of the pipeline.
    pub timeout: Duration,
}

impl ActiveTransaction {
    /// The age at which a transaction is reported as late. The broker has timed it out long before.
    pub const fn late_after(&self) -> Duration {
        self.timeout.saturating_mul(2)
    }
}

/// A worker's consumer group membership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Membership {
    /// The worker has never had an assignment.
    #[default]
    Joining,
    /// The worker has an assignment.
    Member {
        /// The number of assigned tasks.
        tasks: usize,
    },
    /// The worker had an assignment and has left the group.
    Outside {
        /// When it left.
        since: Monotonic,
    },
}
