//! Cases: the workflow state of each dead letter.
//!
//! This module defines the states, the changes that operators may make, the [entries](Step) of the
//! cases topic and a task's [in-memory index](CaseIndex), and how cases [move](CaseMoves) between
//! tasks. The engine decides when a change is
//! written.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use crate::record::class::UnknownWord;
use crate::time::Timestamp;

mod change;
mod entry;
mod index;
mod moves;
mod placement;
mod renewal;

pub use change::Change;
pub use entry::{CaseChangeInfo, EDIT_NOTE, Receipt, Step};
pub use index::{CaseIndex, Count, Tally};
pub use moves::{CaseBatch, CaseMove, CaseMoves, case_of, placing_key};
pub use placement::{CasePlacement, CasePlacements, MOVED_NOTE};
pub use renewal::{EntryRenewal, LetterRenewal, OpenKeys};

pub use crate::record::case_id::CaseId;
pub use crate::state::case_floor::CaseFloor;

/// The state of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Unclaimed.
    Open,
    /// Claimed by an operator until the lease expires.
    Claimed,
    /// The record is being replayed.
    Replaying,
    /// The replay succeeded.
    Recovered,
    /// Closed: the replay was dead-lettered again, or an operator marked the case as failed.
    Failed,
    /// Closed: compensated for outside the pipeline.
    Compensated,
    /// Closed: the record's version was already applied.
    Duplicate,
    /// Closed: a newer version was applied.
    Stale,
    /// Closed: nothing will be done.
    WontFix,
    /// Closed: the work is no longer wanted.
    Cancelled,
    /// Unfinished, and retention has deleted the dead letter or the record that it references. This
    /// state is derived from the time and never stored.
    EvidenceLost,
}

impl State {
    /// All states. The index of a state is its stored number.
    pub const ALL: [Self; 11] = [
        Self::Open,
        Self::Claimed,
        Self::Replaying,
        Self::Recovered,
        Self::Failed,
        Self::Compensated,
        Self::Duplicate,
        Self::Stale,
        Self::WontFix,
        Self::Cancelled,
        Self::EvidenceLost,
    ];

    /// Returns the name used in filters, metrics and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Claimed => "claimed",
            Self::Replaying => "replaying",
            Self::Recovered => "recovered",
            Self::Failed => "failed",
            Self::Compensated => "compensated",
            Self::Duplicate => "duplicate",
            Self::Stale => "stale",
            Self::WontFix => "wont-fix",
            Self::Cancelled => "cancelled",
            Self::EvidenceLost => "evidence-lost",
        }
    }

    /// Returns whether the case needs an operator's attention and can still be replayed.
    pub const fn awaits_person(self) -> bool {
        matches!(self, Self::Open | Self::Claimed)
    }

    /// Returns whether the case ended without being recovered.
    pub const fn is_closed(self) -> bool {
        matches!(
            self,
            Self::Failed
                | Self::Compensated
                | Self::Duplicate
                | Self::Stale
                | Self::WontFix
                | Self::Cancelled
        )
    }

    /// Returns whether the case is closed or recovered.
    pub const fn is_finished(self) -> bool {
        self.is_closed() || matches!(self, Self::Recovered)
    }
}

/// Formats as `open` or `closed(wont-fix)`.
impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_closed() {
            write!(f, "closed({})", self.as_str())
        } else {
            f.write_str(self.as_str())
        }
    }
}

impl FromStr for State {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        let known = Self::ALL.into_iter().find(|state| state.as_str() == word);
        known.ok_or_else(|| UnknownWord {
            kind: "state of a case",
            word: format!("{word:.64}"),
        })
    }
}

/// A case after its most recent change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The stored state. [`Self::state_at`] also accounts for expired leases.
    pub state: State,
    /// The claim version. It starts at 1 and increases with each change.
    pub version: u32,
    /// When its dead letter was written.
    pub opened: Timestamp,
    /// When it was last changed.
    pub changed: Timestamp,
    /// The origin timestamp: that of its source record.
    pub born: Timestamp,
    /// Whether the dead letter only references the source record.
    pub by_reference: bool,
    /// The operator or replay that holds the case.
    pub holder: Option<Holder>,
}

/// The operator or replay that holds a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The operator's name or the replay id.
    pub name: Arc<str>,
    /// The length of an operator's lease, counted from the last change.
    pub lease: Duration,
}

impl Case {
    /// Creates a newly opened case. This also represents a dead letter with no entry in the cases
    /// topic.
    pub const fn open(opened: Timestamp, origin_timestamp: Timestamp) -> Self {
        Self {
            state: State::Open,
            version: 1,
            opened,
            changed: opened,
            born: origin_timestamp,
            by_reference: false,
            holder: None,
        }
    }

    /// Returns the state at `now`, treating an expired lease as released.
    pub fn state_at(&self, now: Timestamp) -> State {
        if self.lease_end().is_some_and(|end| end <= now) {
            State::Open
        } else {
            self.state
        }
    }

    /// Returns when the claim expires or expired.
    pub fn lease_end(&self) -> Option<Timestamp> {
        if self.state != State::Claimed {
            return None;
        }
        let holder = self.holder.as_ref()?;
        Some(self.changed.plus(holder.lease))
    }

    /// Returns the operator who holds the claim at `now`.
    pub fn owner(&self, now: Timestamp) -> Option<&str> {
        if self.state_at(now) != State::Claimed {
            return None;
        }
        self.holder.as_ref().map(|holder| &*holder.name)
    }

    /// Returns the id of the replay that holds or finished the case.
    pub fn replay(&self) -> Option<&str> {
        if self.state == State::Claimed {
            return None;
        }
        self.holder.as_ref().map(|holder| &*holder.name)
    }

    /// Formats the state and its holder for display.
    pub fn in_words(&self, now: Timestamp) -> String {
        match (self.owner(now).zip(self.lease_end()), self.replay()) {
            (Some((owner, end)), _) => format!("claimed by `{owner}` until {}", end.to_rfc3339()),
            (None, Some(replay)) => format!("{} by replay `{replay}`", self.state),
            (None, None) => self.state_at(now).to_string(),
        }
    }

    /// Returns the case after one more change.
    #[must_use]
    pub fn next(&self, state: State, holder: Option<Holder>, now: Timestamp) -> Self {
        Self {
            state,
            holder,
            version: self.version.saturating_add(1),
            changed: now,
            ..*self
        }
    }
}

#[cfg(test)]
mod tests;
