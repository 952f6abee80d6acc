//! What is left to do before a task can start with other order settings than its last owner.

use std::collections::BTreeSet;
use std::ops::Range;

use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::blockers_key;

use crate::lane::LaneState;
use crate::state::ordering::held::orphans::OrphanCheck;
use crate::write::KeyValue;

#[derive(Debug)]
pub(crate) struct OrderChange {
    pub(crate) leftovers: Leftovers,
    /// `None` once all waiting records are read.
    pub(crate) scan: Option<Scan>,
    /// Whether the next owner would have to scan too.
    pub(crate) has_unordered_retries: bool,
    /// Whether a read is pending.
    pub(crate) is_reading: bool,
}

/// The entries of an order that parked records, in a task whose order holds none.
#[derive(Debug, Default)]
pub(crate) struct Leftovers {
    /// The held records. The next one is last.
    pub(crate) held: Vec<HeldToMove>,
    /// Those that are being read, in the order of each key.
    pub(crate) loading: Vec<HeldToMove>,
    /// The order keys that have blockers.
    pub(crate) blockers: Vec<Vec<u8>>,
    /// Those whose entries the next transaction deletes.
    pub(crate) deleting: Vec<Vec<u8>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldToMove {
    pub(crate) position: i64,
    /// The offset of its entry.
    pub(crate) offset: Offset,
    pub(crate) weight: usize,
}

/// The waiting records that are not read yet.
#[derive(Debug)]
pub(crate) struct Scan {
    /// No range is empty. The next one is last.
    pub(crate) lanes: Vec<(Lane, Range<Offset>)>,
    /// The offsets of the stored retries in the state topic. `None` until they are listed.
    pub(crate) stored: Option<BTreeSet<Offset>>,
    /// The restored blockers that are removed unless the scan finds their records.
    pub(crate) unconfirmed: OrphanCheck,
}

impl OrderChange {
    /// How many held records remain after a transaction that takes `counts` records of the lanes.
    pub(crate) fn held_after(&self, lanes: &[LaneState], counts: &[usize]) -> usize {
        let index = Lane::Held.index();
        let lane = lanes.get(index).zip(counts.get(index));
        let settled = lane.map_or(0, |(lane, taken)| lane.window.len().saturating_sub(*taken));
        self.leftovers.held.len() + self.leftovers.loading.len() + settled
    }

    pub(crate) fn tombstones(&self) -> impl Iterator<Item = KeyValue> {
        let names = self.leftovers.deleting.iter();
        names.map(|name| (blockers_key(name), None))
    }
}
