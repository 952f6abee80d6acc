//! The retries that operators have withdrawn from the tiers of a task.

use std::collections::BTreeMap;
use std::ops::Range;

use redrive_core::record::Record;
use redrive_core::record::headers;
use redrive_core::record::position::{Lane, Offset, Origin};

use super::Control;
use crate::delivery::LaneOffset;
use crate::lane::LaneState;

#[derive(Debug, Default)]
pub(crate) struct Withdrawals {
    /// The records that their tiers skip.
    committed: BTreeMap<LaneOffset, Origin>,
    /// The records whose requests are not committed, each with the offset of its request.
    requested: BTreeMap<LaneOffset, (Origin, Offset)>,
    /// Records were withdrawn from a tier that this worker does not read. A later owner that reads
    /// it must learn of them.
    has_unread_tier: bool,
    /// The record that the runtime is reading for the request at the head of the control lane.
    lookup: Option<LaneOffset>,
    /// The unused results of the last lookup. `None` if the tier has no record at that offset.
    found: BTreeMap<LaneOffset, Option<Record>>,
}

#[derive(PartialEq, Eq)]
pub(crate) enum WithdrawalState {
    Uncommitted,
    Committed,
}

impl Withdrawals {
    /// A transaction has committed, and `lanes` are already advanced.
    pub(super) fn on_committed(&mut self, lanes: &[LaneState]) {
        if let Some(control) = lanes.get(Lane::Control.index()) {
            let answered = self
                .requested
                .extract_if(.., |_, (_, request)| *request < control.committed);
            self.committed
                .extend(answered.map(|(at, (origin, _))| (at, origin)));
            if control.window.is_empty() && control.buffered().is_empty() {
                self.lookup = None;
                self.found.clear();
            }
        }
        for (index, state) in lanes.iter().enumerate() {
            let passed = before(Lane::at(index), state.committed);
            self.committed
                .extract_if(passed, |_, _| true)
                .for_each(drop);
        }
    }

    /// Adds a withdrawal that an earlier owner has committed.
    pub(crate) fn restore(&mut self, at: LaneOffset, origin: Origin) {
        self.committed.insert(at, origin);
    }

    pub(crate) const fn mark_unread_tier(&mut self) {
        self.has_unread_tier = true;
    }

    /// Adds the withdrawal that the request at offset `request` makes.
    pub(crate) fn add(&mut self, at: LaneOffset, origin: Origin, request: Offset) {
        self.requested.insert(at, (origin, request));
    }

    pub(crate) fn contains(&self, at: LaneOffset) -> bool {
        self.committed.contains_key(&at) || self.requested.contains_key(&at)
    }

    /// The offsets of a lane before `end` whose withdrawals are committed.
    pub(crate) fn committed_before(&self, lane: Lane, end: Offset) -> impl Iterator<Item = Offset> {
        self.committed
            .range(before(lane, end))
            .map(|((_, offset), _)| *offset)
    }

    /// Returns `false` if this lookup is already pending.
    pub(crate) fn start_lookup(&mut self, at: LaneOffset) -> bool {
        let is_new = self.lookup.replace(at) != Some(at);
        if is_new {
            self.found.clear();
        }
        is_new
    }

    /// Keeps a result of the pending lookup. Returns whether it is the requested one.
    pub(crate) fn on_lookup(&mut self, at: LaneOffset, record: Option<Record>) -> bool {
        if self.lookup.is_some() {
            self.found.insert(at, record);
        }
        self.lookup.take_if(|wanted| *wanted == at).is_some()
    }

    pub(crate) fn has_result(&self, at: LaneOffset) -> bool {
        self.found.contains_key(&at)
    }

    pub(crate) fn take_result(&mut self, at: LaneOffset) -> Option<Record> {
        self.found.remove(&at).flatten()
    }
}

impl Control {
    /// `None` if this record of a lane was not withdrawn.
    pub(crate) fn withdrawal(&self, lane: Lane, record: &Record) -> Option<WithdrawalState> {
        let withdrawals = &self.withdrawals;
        let at = (lane, record.offset);
        let (origin, state) = match withdrawals.committed.get(&at) {
            Some(origin) => (origin, WithdrawalState::Committed),
            None => (
                &withdrawals.requested.get(&at)?.0,
                WithdrawalState::Uncommitted,
            ),
        };
        // A recreated tier has another record at that offset.
        (headers::read_held(record).ok()?.origin == *origin).then_some(state)
    }

    /// The offsets of a lane, starting at `from`, whose withdrawals are committed.
    pub(crate) fn withdrawn_from(&self, lane: Lane, from: Offset) -> impl Iterator<Item = Offset> {
        let range = (lane, from)..(lane, Offset(i64::MAX));
        self.withdrawals
            .committed
            .range(range)
            .map(|((_, offset), _)| *offset)
    }

    pub(crate) fn has_withdrawals(&self) -> bool {
        !self.withdrawals.committed.is_empty()
            || self.has_uncommitted_withdrawal()
            || self.withdrawals.has_unread_tier
    }

    pub(crate) fn has_uncommitted_withdrawal(&self) -> bool {
        !self.withdrawals.requested.is_empty()
    }
}

const fn before(lane: Lane, end: Offset) -> Range<LaneOffset> {
    (lane, Offset(i64::MIN))..(lane, end)
}
