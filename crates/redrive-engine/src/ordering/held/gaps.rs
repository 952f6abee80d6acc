//! The gaps before held versions, each on its way to be over.
//!
//! 1. it is open until its due time, by the clock of its task,
//! 2. then the end of the source is asked for: an answer to an earlier question does not count,
//! 3. once the source is read that far it is over, unless its owner opens it again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use redrive_core::guard::KeyHash;
use redrive_core::position::Offset;

/// A held record: its key, and its place behind that.
pub(crate) type HeldAt = (KeyHash, i64);

/// The gaps of a task.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    stages: BTreeMap<HeldAt, Stage>,
    by_stage: BTreeSet<(Stage, HeldAt)>,
    /// Whether the end of the source is being asked for.
    requesting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    OpenUntil(Duration),
    Due,
    Requested,
    ExpiresAt(Offset),
    Expired,
}

impl Gaps {
    /// The gap before a record is over at `due` at the earliest.
    pub(crate) fn open(&mut self, at: HeldAt, due: Duration) {
        self.set(at, Stage::OpenUntil(due));
    }

    /// When the first gap is due.
    pub(crate) fn first_due(&self) -> Option<Duration> {
        match self.by_stage.first()?.0 {
            Stage::OpenUntil(due) => Some(due),
            Stage::Due | Stage::Requested | Stage::ExpiresAt(_) | Stage::Expired => None,
        }
    }

    /// The clock shows `now`: whether the end of the source is to be asked for.
    pub(crate) fn request_end_offset(&mut self, now: Duration) -> bool {
        self.advance(
            Stage::OpenUntil(Duration::ZERO)..=Stage::OpenUntil(now),
            Stage::Due,
        );
        let begins = !self.requesting
            && !self
                .advance(Stage::Due..=Stage::Due, Stage::Requested)
                .is_empty();
        self.requesting |= begins;
        begins
    }

    /// The answer.
    pub(crate) fn set_end_offset(&mut self, end: Offset) {
        self.requesting = false;
        self.advance(Stage::Requested..=Stage::Requested, Stage::ExpiresAt(end));
    }

    /// The source is read up to `next`: the gaps that are over with that.
    pub(crate) fn expire_up_to(&mut self, next: Offset) -> Vec<HeldAt> {
        self.advance(
            Stage::ExpiresAt(Offset(i64::MIN))..=Stage::ExpiresAt(next),
            Stage::Expired,
        )
    }

    pub(crate) fn is_expired(&self, at: HeldAt) -> bool {
        self.stages.get(&at) == Some(&Stage::Expired)
    }

    /// The places behind a key whose gaps are over, rising.
    pub(super) fn expired(&self, key: KeyHash) -> impl Iterator<Item = i64> {
        let at = |position| (Stage::Expired, (key, position));
        self.by_stage
            .range(at(i64::MIN)..=at(i64::MAX))
            .map(|(_, (_, position))| *position)
    }

    /// A record is held no more.
    pub(super) fn forget(&mut self, at: HeldAt) {
        if let Some(stage) = self.stages.remove(&at) {
            self.by_stage.remove(&(stage, at));
        }
    }

    fn set(&mut self, at: HeldAt, stage: Stage) {
        self.forget(at);
        self.stages.insert(at, stage);
        self.by_stage.insert((stage, at));
    }

    fn advance(&mut self, from: RangeInclusive<Stage>, to: Stage) -> Vec<HeldAt> {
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
