//! Which workers of a process may call their handlers. One abort ends them all, so a suspect is handled while all others rest.

use std::collections::BTreeSet;

use crate::position::WriterId;

/// Who may call, as one worker is told.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationGrant {
    /// Everybody.
    #[default]
    Shared,
    /// Not this worker.
    Taken,
    /// Only this worker: no other has a call under way.
    Ours,
}

/// What a worker says of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IsolationRequest {
    /// It has a suspect to handle.
    pub wants: bool,
    /// It knows that the floor is taken, and has no call under way.
    pub rests: bool,
}

/// Gives the floor to one worker at a time.
#[derive(Debug, Default)]
pub struct IsolationLock {
    holder: Option<WriterId>,
    /// Those that may have a call under way.
    calling: BTreeSet<u64>,
}

impl IsolationLock {
    /// Hears a worker, which goes by the answer before it begins another call. Each asks before its first, and then regularly.
    pub fn hear(&mut self, worker: WriterId, stance: IsolationRequest) -> IsolationGrant {
        if self.holder.is_none_or(|holder| holder == worker) {
            self.holder = stance.wants.then_some(worker);
        }
        let floor = match self.holder {
            None => IsolationGrant::Shared,
            Some(holder)
                if holder == worker && self.calling.iter().all(|other| *other == worker.0) =>
            {
                IsolationGrant::Ours
            }
            Some(_) => IsolationGrant::Taken,
        };
        if floor != IsolationGrant::Taken {
            self.calling.insert(worker.0);
        } else if stance.rests {
            self.calling.remove(&worker.0);
        }
        floor
    }

    /// A worker has ended.
    pub fn leaves(&mut self, worker: WriterId) {
        self.holder.take_if(|holder| *holder == worker);
        self.calling.remove(&worker.0);
    }
}
