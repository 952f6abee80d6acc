//! A snapshot of the source consumer's membership. It lets the broker reject offsets from a
//! previous owner.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use rdkafka::consumer::ConsumerGroupMetadata;

use crate::consumer::lease::Lease;
use redrive_core::worker::event::Generation;

/// The member id and generation of a source consumer when a transaction was built.
///
/// Only [`SourceConsumer::metadata`](crate::consumer::source::SourceConsumer::metadata) creates one, and never
/// without a member id. The broker would accept such offsets without checking ownership.
pub struct GroupMetadata {
    pub(crate) snapshot: ConsumerGroupMetadata,
    /// Read just after the snapshot.
    pub(crate) generation: Generation,
    /// The transactor ends it if the coordinator does not know the member.
    pub(crate) lease: Lease,
}

/// Passes the latest snapshot to another thread. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestMetadata(Arc<Mutex<Option<GroupMetadata>>>);

impl LatestMetadata {
    pub(crate) fn replace(&self, latest: Option<GroupMetadata>) -> Option<GroupMetadata> {
        let mut shared = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut shared, latest)
    }
}

#[cfg(test)]
impl GroupMetadata {
    pub(crate) fn unchecked(snapshot: ConsumerGroupMetadata) -> Self {
        let now = crate::client::stopwatch::MonotonicTimer::start();
        Self {
            snapshot,
            generation: Generation(1),
            lease: Lease::new(std::time::Duration::MAX, now),
        }
    }
}

impl fmt::Debug for GroupMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GroupMetadata")
    }
}
