//! The released isolation lock.

use crate::record::position::WriterId;
use crate::worker::isolation::{IsolationGrant, IsolationLock, IsolationRequest};

#[derive(Debug, Default)]
pub struct Arbiter(IsolationLock);

impl Arbiter {
    pub fn hear(&mut self, worker: WriterId, request: IsolationRequest) -> IsolationGrant {
        self.0.update(worker, request)
    }

    pub fn leaves(&mut self, worker: WriterId) {
        self.0.remove_worker(worker);
    }
}
