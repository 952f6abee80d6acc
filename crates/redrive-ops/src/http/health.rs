//! The health state that workers report.
//!
//! Workers write and probes read, without blocking each other. [`probe`] interprets the state.
//!
//! [`probe`]: crate::http::probe

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use redrive_core::record::position::{Offset, Partition};
use redrive_core::time::Monotonic;
use redrive_telemetry::blocked::BlockedBy;

/// The health of this process; clones share it.
#[derive(Clone, Debug)]
pub struct Health(Arc<HealthInner>);

#[derive(Debug)]
struct HealthInner {
    workers: Vec<WorkerState>,
    fatal: OnceLock<String>,
}

/// The state of one worker. `begun` and `membership` are stored after the fields that they describe
/// and loaded before them. The other fields are independent.
#[derive(Debug)]
struct WorkerState {
    name: String,
    begun: AtomicBool,
    beat: AtomicU64,
    producers: AtomicBool,
    awaits_start_offsets: AtomicBool,
    tasks: AtomicUsize,
    membership: AtomicU8,
    outside_since: AtomicU64,
    blocked: AtomicU32,
    name_until: AtomicU64,
    /// Locked only to copy, once per transaction.
    transacting: Mutex<Option<ActiveTransaction>>,
    /// The commands that tasks need an operator to run. Rarely written, and locked only to copy.
    required_actions: Mutex<BTreeMap<Partition, String>>,
    /// The progress of slow state restores. Written every few seconds.
    restores: Mutex<BTreeMap<Partition, (Offset, Offset)>>,
    /// Why the worker cannot join its group, or has left it. Rarely written.
    outside_reason: Mutex<Option<String>>,
}

/// The handle through which one worker reports its health.
#[derive(Clone, Debug)]
pub struct WorkerHealth {
    shared: Arc<HealthInner>,
    index: usize,
}

impl Health {
    /// Tracks the workers with these display names, like `payments/0`. Their startup begins `now`.
    pub fn new(workers: impl IntoIterator<Item = String>, now: Monotonic) -> Self {
        let state = |name| WorkerState {
            name,
            begun: AtomicBool::new(false),
            beat: AtomicU64::new(millis(now)),
            producers: AtomicBool::new(false),
            awaits_start_offsets: AtomicBool::new(false),
            tasks: AtomicUsize::new(0),
            membership: AtomicU8::new(JOINING),
            outside_since: AtomicU64::new(millis(now)),
            blocked: AtomicU32::new(0),
            name_until: AtomicU64::new(0),
            transacting: Mutex::new(None),
            required_actions: Mutex::new(BTreeMap::new()),
            restores: Mutex::new(BTreeMap::new()),
            outside_reason: Mutex::new(None),
        };
        Self(Arc::new(HealthInner {
            workers: workers.into_iter().map(state).collect(),
            fatal: OnceLock::new(),
        }))
    }

    /// The handle of the worker at this index, or `None` if it is out of range.
    pub fn worker(&self, index: usize) -> Option<WorkerHealth> {
        (index < self.0.workers.len()).then(|| WorkerHealth {
            shared: Arc::clone(&self.0),
            index,
        })
    }

    /// Records a fatal error. Only the first is kept.
    pub fn fatal(&self, why: &str) {
        let _ = self.0.fatal.set(why.to_owned());
    }

    /// The workers that wait until the start offsets of their pipeline are committed. To be read
    /// after [`Self::snapshot`].
    pub(crate) fn awaiting_start_offsets(&self) -> impl Iterator<Item = &str> {
        let waiting = self
            .0
            .workers
            .iter()
            .filter(|state| state.awaits_start_offsets.load(Ordering::Relaxed));
        waiting.map(|state| state.name.as_str())
    }

    /// The workers that are outside their group for a known reason, each with that reason.
    pub(crate) fn outside_reasons(&self) -> impl Iterator<Item = (&str, String)> {
        let workers = self.0.workers.iter();
        workers.filter_map(|state| Some((state.name.as_str(), state.outside_reason().clone()?)))
    }

    /// A copy of the current state.
    pub fn snapshot(&self) -> Snapshot {
        let workers = self.0.workers.iter().map(WorkerState::read).collect();
        Snapshot {
            workers,
            fatal: self.0.fatal.get().cloned(),
        }
    }
}

const JOINING: u8 = 0;
const MEMBER: u8 = 1;
const OUTSIDE: u8 = 2;

impl WorkerHealth {
    /// Records that a loop iteration finished.
    pub fn beat(&self, now: Monotonic) {
        self.note(|state| {
            state.beat.store(millis(now), Ordering::Relaxed);
            state.begun.store(true, Ordering::Release);
        });
    }

    /// Records that startup is still waiting for the brokers.
    pub fn starting(&self, now: Monotonic) {
        self.note(|state| state.beat.store(millis(now), Ordering::Relaxed));
    }

    /// Both producers are initialised.
    pub fn producers_ready(&self) {
        self.note(|state| state.producers.store(true, Ordering::Relaxed));
    }

    /// The worker is not ready until [`Self::start_offsets_committed`]. To be called before it
    /// joins its group.
    pub fn await_start_offsets(&self) {
        self.note(|state| state.awaits_start_offsets.store(true, Ordering::Relaxed));
    }

    /// The group has an offset for every source partition.
    pub fn start_offsets_committed(&self) {
        self.note(|state| state.awaits_start_offsets.store(false, Ordering::Relaxed));
    }

    /// Records an assignment with this total number of tasks, which may be zero.
    pub fn assigned(&self, tasks: usize) {
        self.note(|state| {
            state.tasks.store(tasks, Ordering::Relaxed);
            state.membership.store(MEMBER, Ordering::Release);
        });
    }

    /// The worker is outside the group until it is assigned again: it lost its tasks, or it is
    /// leaving.
    pub fn outside(&self, now: Monotonic) {
        self.note(|state| {
            state.tasks.store(0, Ordering::Relaxed);
            state.outside_since.store(millis(now), Ordering::Relaxed);
            state.membership.store(OUTSIDE, Ordering::Release);
        });
    }

    /// Records why the worker cannot join its group or has left it. It is not ready until this is
    /// cleared.
    pub fn outside_because(&self, reason: Option<String>) {
        self.note(|state| *state.outside_reason() = reason);
    }

    /// Records that some or all tasks of the worker are blocked.
    pub fn blocked(&self, by: BlockedBy) {
        self.note(|state| {
            state.blocked.fetch_or(bit(by), Ordering::Relaxed);
        });
    }

    /// Clears a cause set by [`Self::blocked`].
    pub fn unblocked(&self, by: BlockedBy) {
        self.note(|state| {
            state.blocked.fetch_and(!bit(by), Ordering::Relaxed);
        });
    }

    /// Records how long the worker waits for its group member name. Use it with
    /// [`BlockedBy::MemberName`].
    pub fn waits_for_name(&self, until: Monotonic) {
        self.note(|state| state.name_until.store(millis(until), Ordering::Relaxed));
    }

    /// Records the transaction in progress, if any.
    pub fn transacting(&self, at: Option<ActiveTransaction>) {
        self.note(|state| {
            *state
                .transacting
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = at
        });
    }

    /// Records the restore progress of a task: the next offset and the end offset.
    pub fn restores(&self, task: Partition, progress: (Offset, Offset)) {
        self.note(|state| {
            state.restores().insert(task, progress);
        });
    }

    /// Clears the progress of a task that was restored or revoked.
    pub fn restored(&self, task: Partition) {
        self.note(|state| {
            state.restores().remove(&task);
        });
    }

    /// The causes that block the worker, and the operator commands that its tasks wait for.
    pub fn blocking_causes(&self) -> (Vec<BlockedBy>, BTreeMap<Partition, String>) {
        self.shared
            .workers
            .get(self.index)
            .map(|state| (state.blocked(), state.required_actions().clone()))
            .unwrap_or_default()
    }

    fn note(&self, write: impl FnOnce(&WorkerState)) {
        if let Some(state) = self.shared.workers.get(self.index) {
            write(state);
        }
    }
}

/// Records that a task waits for an operator to run this command.
pub fn set_required_action(health: &WorkerHealth, task: Partition, command: String) {
    health.note(|state| drop(state.required_actions().insert(task, command)));
}

/// Clears the command of a task that resumed or was revoked.
pub fn clear_required_action(health: &WorkerHealth, task: Partition) {
    health.note(|state| drop(state.required_actions().remove(&task)));
}

impl WorkerState {
    fn blocked(&self) -> Vec<BlockedBy> {
        let blocked = self.blocked.load(Ordering::Relaxed);
        BlockedBy::ALL
            .into_iter()
            .filter(|by| blocked & bit(*by) != 0)
            .collect()
    }

    fn required_actions(&self) -> MutexGuard<'_, BTreeMap<Partition, String>> {
        self.required_actions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn restores(&self) -> MutexGuard<'_, BTreeMap<Partition, (Offset, Offset)>> {
        self.restores.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outside_reason(&self) -> MutexGuard<'_, Option<String>> {
        self.outside_reason
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self) -> Worker {
        let begun = self.begun.load(Ordering::Acquire);
        let beat = moment(self.beat.load(Ordering::Relaxed));
        Worker {
            name: self.name.clone(),
            pulse: if begun {
                LoopStatus::Turning { last: beat }
            } else {
                LoopStatus::Starting { last: beat }
            },
            producers_ready: self.producers.load(Ordering::Relaxed),
            membership: match self.membership.load(Ordering::Acquire) {
                MEMBER => Membership::Member {
                    tasks: self.tasks.load(Ordering::Relaxed),
                },
                OUTSIDE => Membership::Outside {
                    since: moment(self.outside_since.load(Ordering::Relaxed)),
                },
                _ => Membership::Joining,
            },
            blocked: self.blocked(),
            name_until: moment(self.name_until.load(Ordering::Relaxed)),
            transacting: *self
                .transacting
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
            asks: self.required_actions().values().cloned().collect(),
            restores: self
                .restores()
                .iter()
                .map(|(task, (next, end))| (*task, *next, *end))
                .collect(),
        }
    }
}

const fn bit(by: BlockedBy) -> u32 {
    1 << by.index()
}

fn millis(moment: Monotonic) -> u64 {
    u64::try_from(moment.since(Monotonic::default()).as_millis()).unwrap_or(u64::MAX)
}

const fn moment(millis: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(millis))
}

/// The health of a process at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The health of each worker.
    pub workers: Vec<Worker>,
    /// The first fatal error.
    pub fatal: Option<String>,
}

/// The health of a worker at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Worker {
    /// The display name, like `payments/0`.
    pub name: String,
    /// The progress of the worker's loop.
    pub pulse: LoopStatus,
    /// Whether both producers are initialised.
    pub producers_ready: bool,
    /// The consumer group membership.
    pub membership: Membership,
    /// The causes that block its tasks.
    pub blocked: Vec<BlockedBy>,
    /// The end of the wait for the group member name, if that blocks the worker.
    pub name_until: Monotonic,
    /// The transaction in progress.
    pub transacting: Option<ActiveTransaction>,
    /// The operator commands that its tasks wait for.
    pub asks: Vec<String>,
    /// Slow restores: the task, the next offset of the state topic, and the end offset.
    pub restores: Vec<(Partition, Offset, Offset)>,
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

/// The progress of a worker's loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopStatus {
    /// The loop has not started. Clients are being created, and the brokers are ending transactions
    /// left open by the previous run.
    Starting {
        /// The last progress report.
        last: Monotonic,
    },
    /// The loop is running.
    Turning {
        /// When the last iteration finished.
        last: Monotonic,
    },
}

/// A worker's consumer group membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The worker has never had an assignment.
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
