//! What operators have requested of a task: its pause, its cases and its withdrawn retries.

use redrive_core::operator::case::CaseFloor;
use redrive_core::record::position::OffsetRange;
use redrive_core::state::Pause;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::loss::Lost;

use self::cases::{CaseState, StagedCases};
use self::withdrawal::Withdrawals;
use crate::delivery::LaneOffset;
use crate::lane::LaneState;
use crate::outbox::Outbox;

pub(crate) mod cases;
pub(crate) mod withdrawal;

/// The control state of one task.
#[derive(Debug, Default)]
pub(crate) struct Control {
    /// The pause according to the requests that were read.
    pub(crate) pause: Option<Pause>,
    /// Whether the task is paused according to the requests that are committed.
    pub(crate) pause_is_committed: bool,
    /// Requests from before the assignment are still to be read, and one may be a pause.
    pub(crate) catching_up: bool,
    pub(crate) lost_offsets: Option<LostOffsets>,
    pub(crate) closing: Option<Closing>,
    /// What the task has lost, until an acknowledgement is committed.
    pub(crate) lost: Option<Lost>,
    /// Its copy in the state topic.
    pub(crate) stored_loss: Option<Lost>,
    /// The offsets that the copier has lost, and that no committed mark includes. `Some(0)` means that
    /// their number is unknown.
    pub(crate) lost_uncopied: Option<u64>,
    cases: CaseState,
    /// From the state topic, which every later owner must then read.
    case_floor: Option<CaseFloor>,
    pub(crate) withdrawals: Withdrawals,
}

impl Control {
    pub(crate) const fn pause(&self) -> Option<&Pause> {
        self.pause.as_ref()
    }

    pub(crate) const fn is_catching_up(&self) -> bool {
        self.catching_up
    }

    /// Whether lanes other than the control lane may be read.
    pub(crate) const fn allows_records(&self) -> bool {
        self.lost_offsets.is_none()
            && self.pause.is_none()
            && !self.catching_up
            && self.closing.is_none()
    }

    pub(crate) const fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    pub(crate) const fn lost_uncopied(&self) -> Option<u64> {
        self.lost_uncopied
    }

    pub(crate) fn on_uncopied_loss_marked(&mut self, offsets: u64) {
        let left = self.lost_uncopied.map(|lost| lost.saturating_sub(offsets));
        self.lost_uncopied = left.filter(|left| *left > 0);
    }

    pub(crate) const fn case_floor(&self) -> Option<CaseFloor> {
        self.case_floor
    }

    pub(crate) const fn set_case_floor(&mut self, floor: Option<CaseFloor>) {
        self.case_floor = floor;
    }

    pub(crate) const fn has_lost_offsets(&self) -> bool {
        self.lost_offsets.is_some()
    }

    pub(crate) const fn awaits_acceptance(&self) -> bool {
        matches!(self.lost_offsets, Some(LostOffsets::Unaccepted(_)))
    }

    pub(crate) const fn has_loss(&self) -> bool {
        self.lost.is_some()
    }

    pub(crate) const fn set_stored_loss(&mut self, lost: Option<Lost>) {
        self.stored_loss = lost;
    }

    /// A transaction of the task has committed this mark and these case changes. `lanes` are already
    /// advanced.
    pub(crate) fn on_committed(
        &mut self,
        lanes: &[LaneState],
        mark: &CommitMark,
        staged: Option<&StagedCases>,
        outbox: &mut Outbox,
    ) {
        self.pause_is_committed = mark.paused;
        self.lost = mark.lost;
        self.withdrawals.on_committed(lanes);
        let is_uncommitted = |(lane, at): LaneOffset| {
            lanes
                .get(lane.index())
                .is_some_and(|lane| !lane.is_committed(at))
        };
        self.cases.on_committed(is_uncommitted, staged, outbox);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LostOffsets {
    /// These records may be repeated, and no operator has accepted that yet.
    Unaccepted(Vec<OffsetRange>),
    /// The acceptance is not committed yet.
    Accepted,
}

/// How far a task has got with the request to close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closing {
    /// Its calls have to end.
    Requested,
    /// The transaction that takes the response is its last.
    Answered,
}
