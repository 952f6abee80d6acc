//! A worker's handle to the process-wide lock for crash isolation.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redrive_core::isolation::{IsolationGrant, IsolationLock, IsolationRequest};
use redrive_core::position::WriterId;
use redrive_core::time::Monotonic;

/// Shared by all topologies in the process, because a crash ends them all.
static ARBITER: LazyLock<Mutex<IsolationLock>> = LazyLock::new(Mutex::default);

/// How often a worker with no request checks the lock. This avoids locking for each record.
const ASK_EVERY: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Seat {
    worker: WriterId,
    floor: IsolationGrant,
    ask_at: Monotonic,
}

impl Seat {
    pub(crate) fn new(worker: WriterId) -> Self {
        Self {
            worker,
            floor: IsolationGrant::Shared,
            ask_at: Monotonic::default(),
        }
    }

    /// Returns the grant if it has changed. The engine must receive it before any other event.
    pub(crate) fn ask(
        &mut self,
        stance: IsolationRequest,
        now: Monotonic,
    ) -> Option<IsolationGrant> {
        if self.floor == IsolationGrant::Shared && !stance.wants && now < self.ask_at {
            return None;
        }
        self.ask_at = now.plus(ASK_EVERY);
        let floor = arbiter().hear(self.worker, stance);
        (std::mem::replace(&mut self.floor, floor) != floor).then_some(floor)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        arbiter().leaves(self.worker);
    }
}

fn arbiter() -> MutexGuard<'static, IsolationLock> {
    ARBITER.lock().unwrap_or_else(PoisonError::into_inner)
}
