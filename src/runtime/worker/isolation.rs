//! A worker's handle to the process-wide lock for crash isolation.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redrive_core::record::position::WriterId;
use redrive_core::time::Monotonic;
use redrive_core::worker::isolation::{IsolationGrant, IsolationLock, IsolationRequest};

/// Shared by all topologies in the process, because a crash ends them all.
static ISOLATION_LOCK: LazyLock<Mutex<IsolationLock>> = LazyLock::new(Mutex::default);

/// How often a worker with no request checks the lock. This avoids locking for each record.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct IsolationHandle {
    worker: WriterId,
    grant: IsolationGrant,
    next_poll: Monotonic,
}

impl IsolationHandle {
    pub(crate) fn new(worker: WriterId) -> Self {
        Self {
            worker,
            grant: IsolationGrant::Shared,
            next_poll: Monotonic::default(),
        }
    }

    /// Returns the grant if it has changed. The engine must receive it before any other input.
    pub(crate) fn poll(
        &mut self,
        request: IsolationRequest,
        now: Monotonic,
    ) -> Option<IsolationGrant> {
        if self.grant == IsolationGrant::Shared && !request.wants && now < self.next_poll {
            return None;
        }
        self.next_poll = now.plus(POLL_INTERVAL);
        let grant = isolation_lock().update(self.worker, request);
        (std::mem::replace(&mut self.grant, grant) != grant).then_some(grant)
    }
}

impl Drop for IsolationHandle {
    fn drop(&mut self) {
        isolation_lock().remove_worker(self.worker);
    }
}

fn isolation_lock() -> MutexGuard<'static, IsolationLock> {
    ISOLATION_LOCK
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
}
