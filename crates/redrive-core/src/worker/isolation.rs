//! The process-wide lock for crash isolation. A crash kills all workers, so a suspect record is
//! handled while no other worker calls its handler.

use std::collections::BTreeSet;

use crate::record::position::WriterId;

/// Whether a worker may call its handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationGrant {
    /// All workers may call.
    #[default]
    Shared,
    /// This worker may not call.
    Taken,
    /// Only this worker may call, and no other has a call in flight.
    Ours,
}

/// The status that a worker reports to the lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IsolationRequest {
    /// The worker has a suspect to handle.
    pub wants: bool,
    /// The worker has seen that the lock is taken and has no call in flight.
    pub rests: bool,
}

/// Grants exclusive handler access to one worker at a time.
#[derive(Debug, Default)]
pub struct IsolationLock {
    holder: Option<WriterId>,
    /// The workers that may have a call in flight.
    calling: BTreeSet<u64>,
}

impl IsolationLock {
    /// Records a worker's status and returns its grant.
    ///
    /// A worker must call this before its first handler call and regularly afterwards, and must
    /// apply the grant before it starts another call.
    pub fn update(&mut self, worker: WriterId, request: IsolationRequest) -> IsolationGrant {
        if self.holder.is_none_or(|holder| holder == worker) {
            self.holder = request.wants.then_some(worker);
        }
        let grant = match self.holder {
            None => IsolationGrant::Shared,
            Some(holder)
                if holder == worker && self.calling.iter().all(|other| *other == worker.0) =>
            {
                IsolationGrant::Ours
            }
            Some(_) => IsolationGrant::Taken,
        };
        if grant != IsolationGrant::Taken {
            self.calling.insert(worker.0);
        } else if request.rests {
            self.calling.remove(&worker.0);
        }
        grant
    }

    /// Removes a stopped worker and releases the lock if it held it.
    pub fn remove_worker(&mut self, worker: WriterId) {
        self.holder.take_if(|holder| *holder == worker);
        self.calling.remove(&worker.0);
    }
}
