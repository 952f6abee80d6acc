//! A worker's place before the arbiter that all workers of the process share.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redrive_core::isolation::{IsolationGrant, IsolationLock, IsolationRequest};
use redrive_core::position::WriterId;
use redrive_core::time::Monotonic;

/// One for the process, however many topologies it runs: an abort ends them all.
static ARBITER: LazyLock<Mutex<IsolationLock>> = LazyLock::new(Mutex::default);

/// A worker that has nothing to say asks no more often, so that records cost no lock.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// The place of one worker.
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

    /// Who may call, where that has changed. The core must hear it before any other event.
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
