//! The released request to scan for expired keys.

use std::time::Duration;

use super::keys;
use super::position::Lane;
use crate::record::position::{Epoch, Offset, Partition};
use crate::state::expiry::{self as internal, ExpiryFilter};
use crate::time::Timestamp;

/// A request to scan a task's state partition. The scan must see everything committed before the
/// request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiryScan {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The start offset.
    pub from: Offset,
    /// When the scan was requested.
    pub at: Timestamp,
    /// The age at which an entry expires.
    pub age: Duration,
    /// The first offset without a fate in the source, the replay topic and each tier.
    pub lanes: Vec<(Lane, Offset)>,
}

twin! { struct ExpiryScan = internal::ExpiryScan { partition, epoch, from, at, age, lanes: keys } }

impl ExpiryFilter {
    /// Creates a filter that keeps about `room` bytes of keys. `backlog` has the timestamp of the
    /// first record of each of [`ExpiryScan::lanes`].
    pub fn new(scan: &ExpiryScan, backlog: &[Timestamp], room: usize) -> Self {
        internal::ExpiryScan::from(scan.clone()).filter(backlog, room)
    }
}
