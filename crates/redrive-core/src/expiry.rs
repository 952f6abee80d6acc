//! The search for keys to forget: which entries of the state topic are old, and the last of their keys.
//!
//! Memory knows neither the names of keys nor their ages, so both come from the log. One pass reads it to its end and keeps as many
//! old keys as fit; the next pass begins at the first that did not.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::guard::Version;
use crate::position::{Epoch, Lane, Offset, Partition};
use crate::state::StateEntry;
use crate::time::Timestamp;

/// About what a key takes in a map beside its own bytes.
const PER_KEY: usize = 80;

/// One pass over a task's partition of the state topic. It must see everything that was committed when it was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiryScan {
    /// The task.
    pub partition: Partition,
    /// Its epoch.
    pub epoch: Epoch,
    /// Where the pass begins.
    pub from: Offset,
    /// When it was asked for.
    pub at: Timestamp,
    /// From which age on an entry is old.
    pub age: Duration,
    /// Where the records of the source and the tiers begin that have no fate yet.
    pub lanes: Vec<(Lane, Offset)>,
}

/// What a pass has found; nothing where it failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryScanResult {
    /// The order keys whose last entry is old, with its version.
    pub old: BTreeMap<Bytes, Version>,
    /// Where the first old entry stands that there was no room for.
    pub more: Option<Offset>,
}

/// A pass that is under way.
#[derive(Debug)]
pub struct ExpiryFilter {
    at: Timestamp,
    age: Duration,
    room: usize,
    used: usize,
    found: ExpiryScanResult,
}

impl ExpiryFilter {
    /// Keeps about `room` bytes of keys. `backlog` is the time of the first record of each of [`ExpiryScan::lanes`]: ages are measured
    /// at the earliest, so that what has waited through a standstill meets the versions that it would have met without it.
    pub fn new(sweep: &ExpiryScan, backlog: &[Timestamp], room: usize) -> Self {
        let at = backlog.iter().copied().fold(sweep.at, Timestamp::min);
        Self {
            at,
            age: sweep.age,
            room,
            used: 0,
            found: ExpiryScanResult::default(),
        }
    }

    /// Takes in the next committed record of the partition.
    pub fn take(&mut self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) {
        let Ok(StateEntry::Applied { key, applied }) = StateEntry::read(key, value) else {
            return;
        };
        let weight = key.len().saturating_add(PER_KEY);
        if self.found.old.remove(key).is_some() {
            self.used = self.used.saturating_sub(weight);
        }
        let Some(applied) = applied.filter(|applied| self.at.since(applied.at) >= self.age) else {
            return;
        };
        if self.used < self.room {
            self.used = self.used.saturating_add(weight);
            self.found
                .old
                .insert(Bytes::copy_from_slice(key), applied.version);
        } else {
            self.found.more.get_or_insert(offset);
        }
    }

    /// The partition is read to its end.
    pub fn end(self) -> ExpiryScanResult {
        self.found
    }
}
