//! The released id of a delivery.

use super::position::Lane;
use crate::record::envelope as internal;
use crate::record::position::{Epoch, Offset, Partition};

/// Identifies a delivery by where its record was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeliveryId {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch. Results from an older epoch are dropped.
    pub epoch: Epoch,
    /// The lane that the record was read from.
    pub lane: Lane,
    /// The record's offset in that lane.
    pub offset: Offset,
}

twin! { struct DeliveryId = internal::DeliveryId { partition, epoch, lane: Into::into, offset } }
