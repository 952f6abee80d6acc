//! A case: the business state around one dead letter, and how it may change.
//!
//! Owns the states, what an operator may do to one, the [entries](Step) of the topic of cases, and what the owner of a task
//! [keeps of them](Docket). When a change is written is the [processor](redrive_engine::processor)'s.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use crate::class::UnknownWord;
use crate::position::Origin;
use crate::time::Timestamp;

mod change;
mod entry;
mod index;

pub use change::Change;
pub use entry::{CaseChangeInfo, Receipt, Step};
pub use index::{CaseIndex, Count, Tally};

/// The name of a case: the source record, and which of its dead letters it is, from 1. Text form: `topic/partition/offset#n`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CaseId {
    /// The source record.
    pub origin: Origin,
    /// Which of its dead letters.
    pub number: u32,
}

impl fmt::Display for CaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.origin, self.number)
    }
}

impl FromStr for CaseId {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let read = || {
            let (origin, number) = text.rsplit_once('#')?;
            let number = number.parse().ok().filter(|number| *number > 0)?;
            Some(Self {
                origin: Origin::read(origin)?,
                number,
            })
        };
        read().ok_or_else(|| UnknownWord {
            kind: "case, like `orders/3/17#1`",
            word: format!("{text:.300}"),
        })
    }
}

/// How far a case has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Nobody has it.
    Open,
    /// A person has it, until a lease ends.
    Claimed,
    /// Its record is in the pipeline again.
    Replaying,
    /// Its record was handled after all.
    Recovered,
    /// Closed: its record is dead again, or a person says that it has failed for good.
    Failed,
    /// Closed: it was made up for in another way.
    Compensated,
    /// Closed: its version was applied already.
    Duplicate,
    /// Closed: a newer version was applied.
    Stale,
    /// Closed: nothing will be done.
    WontFix,
    /// Closed: its work is not wanted any more.
    Cancelled,
    /// It is not finished, and retention has deleted its dead letter or the record that this refers to. Never written: time alone leads here.
    EvidenceLost,
}

impl State {
    /// All of them; those that are written, by their numbers in an entry.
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

    /// Its word in filters, metrics and JSON.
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

    /// Whether it is a person's turn, who can still have it replayed.
    pub const fn awaits_person(self) -> bool {
        matches!(self, Self::Open | Self::Claimed)
    }

    /// Whether it has ended without being recovered.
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

    /// Whether nobody is awaited any more.
    pub const fn is_finished(self) -> bool {
        self.is_closed() || matches!(self, Self::Recovered)
    }
}

/// For people: `open`, `closed(wont-fix)`.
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

/// A case as its last change has left it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// As it was written; [`Self::state_at`] also knows of leases.
    pub state: State,
    /// The claim-version: 1 when it is opened, and one more with each change.
    pub version: u32,
    /// When its dead letter was written.
    pub opened: Timestamp,
    /// When it was last changed.
    pub changed: Timestamp,
    /// The timestamp of its source record.
    pub born: Timestamp,
    /// Whether its dead letter only names the source record.
    pub by_reference: bool,
    /// Who has claimed it, or which replay has taken it.
    pub holder: Option<Holder>,
}

/// Who has a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// A person, or the id of a replay.
    pub name: Arc<str>,
    /// Of a person: for how long from the change.
    pub lease: Duration,
}

impl Case {
    /// A case that has just been opened; also that of a dead letter of which the topic of cases says nothing.
    pub const fn open(opened: Timestamp, born: Timestamp) -> Self {
        Self {
            state: State::Open,
            version: 1,
            opened,
            changed: opened,
            born,
            by_reference: false,
            holder: None,
        }
    }

    /// Its state, where a lease that has ended counts as released.
    pub fn state_at(&self, now: Timestamp) -> State {
        if self.lease_end().is_some_and(|end| end <= now) {
            State::Open
        } else {
            self.state
        }
    }

    /// When its claim ends, or has ended.
    pub fn lease_end(&self) -> Option<Timestamp> {
        let holder = self
            .holder
            .as_ref()
            .filter(|_| self.state == State::Claimed)?;
        Some(self.changed.plus(holder.lease))
    }

    /// The person who has it.
    pub fn owner(&self, now: Timestamp) -> Option<&str> {
        self.holder
            .as_ref()
            .filter(|_| self.state_at(now) == State::Claimed)
            .map(|holder| &*holder.name)
    }

    /// The replay that has it, or has ended it.
    pub fn replay(&self) -> Option<&str> {
        self.holder
            .as_ref()
            .filter(|_| self.state != State::Claimed)
            .map(|holder| &*holder.name)
    }

    /// Its state with whoever has it, for people.
    pub fn in_words(&self, now: Timestamp) -> String {
        match (self.owner(now).zip(self.lease_end()), self.replay()) {
            (Some((owner, end)), _) => format!("claimed by `{owner}` until {}", end.to_rfc3339()),
            (None, Some(replay)) => format!("{} by replay `{replay}`", self.state),
            (None, None) => self.state_at(now).to_string(),
        }
    }

    /// After one more change.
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
