//! The timeouts of the gaps before held versions.
//!
//! 1. A gap is open until its due time on the gap clock.
//! 2. Then the end offset of the source is requested. The response to an earlier request does not
//!    count.
//! 3. Once the source is read that far, the gap has expired, unless it is opened again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use redrive_core::record::position::Offset;
use redrive_core::state::guard::KeyHash;

/// The key and the position of a held record.
pub(crate) type HeldAt = (KeyHash, i64);

#[derive(Debug, Default)]
pub(crate) struct Gaps {
    stages: BTreeMap<HeldAt, GapState>,
    by_stage: BTreeSet<(GapState, HeldAt)>,
    /// Whether a request for the end offset of the source is outstanding.
    requesting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GapState {
    OpenUntil(Duration),
    Due,
    Requested,
    ExpiresAt(Offset),
    Expired,
}

impl Gaps {
    /// The gap before a record expires at `due` at the earliest.
    pub(crate) fn open(&mut self, at: HeldAt, due: Duration) {
        self.set(at, GapState::OpenUntil(due));
    }

    /// When the first gap is due.
    pub(crate) fn first_due(&self) -> Option<Duration> {
        match self.by_stage.first()?.0 {
            GapState::OpenUntil(due) => Some(due),
            GapState::Due | GapState::Requested | GapState::ExpiresAt(_) | GapState::Expired => {
                None
            }
        }
    }

    /// Advances to `now` on the gap clock. Returns whether the end offset of the source must be
    /// requested.
    pub(crate) fn request_end_offset(&mut self, now: Duration) -> bool {
        self.advance(
            GapState::OpenUntil(Duration::ZERO)..=GapState::OpenUntil(now),
            GapState::Due,
        );
        let begins = !self.requesting
            && !self
                .advance(GapState::Due..=GapState::Due, GapState::Requested)
                .is_empty();
        self.requesting |= begins;
        begins
    }

    pub(crate) fn set_end_offset(&mut self, end: Offset) {
        self.requesting = false;
        self.advance(
            GapState::Requested..=GapState::Requested,
            GapState::ExpiresAt(end),
        );
    }

    /// The source is read up to `next`. Returns the gaps that expire with that.
    pub(crate) fn expire_up_to(&mut self, next: Offset) -> Vec<HeldAt> {
        self.advance(
            GapState::ExpiresAt(Offset(i64::MIN))..=GapState::ExpiresAt(next),
            GapState::Expired,
        )
    }

    pub(crate) fn is_expired(&self, at: HeldAt) -> bool {
        self.stages.get(&at) == Some(&GapState::Expired)
    }

    /// The positions of a key whose gaps have expired, in ascending order.
    pub(super) fn expired(&self, key: KeyHash) -> impl Iterator<Item = i64> {
        let at = |position| (GapState::Expired, (key, position));
        self.by_stage
            .range(at(i64::MIN)..=at(i64::MAX))
            .map(|(_, (_, position))| *position)
    }

    /// A gap has 48 bytes in each map, whose nodes are two thirds full.
    pub(super) fn bytes(&self) -> usize {
        self.stages.len() * 160
    }

    /// The record is no longer held.
    pub(super) fn forget(&mut self, at: HeldAt) {
        if let Some(stage) = self.stages.remove(&at) {
            self.by_stage.remove(&(stage, at));
        }
    }

    fn set(&mut self, at: HeldAt, stage: GapState) {
        self.forget(at);
        self.stages.insert(at, stage);
        self.by_stage.insert((stage, at));
    }

    fn advance(&mut self, from: RangeInclusive<GapState>, to: GapState) -> Vec<HeldAt> {
        let onwards = self
            .by_stage
            .range((*from.start(), (KeyHash::MIN, i64::MIN))..);
        let moved: Vec<HeldAt> = onwards
            .map_while(|(stage, at)| from.contains(stage).then_some(*at))
            .collect();
        moved.iter().for_each(|at| self.set(*at, to));
        moved
    }
}
