//! What operators have requested of a task: its pause, its cases and its withdrawn retries.

use redrive_core::loss::Lost;
use redrive_core::position::OffsetRange;
use redrive_core::state::Pause;

use self::cases::CaseState;
use self::withdrawal::Withdrawals;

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
    pub(crate) stale: Option<Staleness>,
    /// What the task has lost, until an acknowledgement is committed.
    pub(crate) lost: Option<Lost>,
    pub(crate) cases: CaseState,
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
        self.stale.is_none() && self.pause.is_none() && !self.catching_up
    }

    #[cfg(test)]
    pub(crate) const fn lost(&self) -> Option<Lost> {
        self.lost
    }

    pub(crate) const fn is_stale(&self) -> bool {
        self.stale.is_some()
    }

    pub(crate) const fn awaits_acceptance(&self) -> bool {
        matches!(self.stale, Some(Staleness::Unaccepted(_)))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Staleness {
    /// These records may be repeated, and no operator has accepted that yet.
    Unaccepted(Vec<OffsetRange>),
    /// The acceptance is not committed yet.
    Accepted,
}
