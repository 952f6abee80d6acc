//! The changes that an operator may make to a case.

use std::time::Duration;

use super::{Case, Holder, State};
use crate::time::Timestamp;

/// A change to a case that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Claim the case, or renew the claim, for this long.
    Claim(Duration),
    /// Release the claim, regardless of who holds it.
    Release,
    /// Close the case with this [closed state](State::is_closed) and note.
    Close(State, String),
    /// Reopen the case.
    Reopen,
}

impl Change {
    /// Returns the name used in requests, audit records and case histories.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Claim(_) => "claim",
            Self::Release => "release",
            Self::Close(..) => "close",
            Self::Reopen => "reopen",
        }
    }

    /// Returns the case after operator `by` makes this change. A replay that has not finished after
    /// `overdue` is considered lost.
    ///
    /// # Errors
    ///
    /// Returns why the change is not allowed, phrased to follow the case id in a sentence.
    pub fn of(
        &self,
        case: &Case,
        by: &str,
        overdue: Duration,
        now: Timestamp,
    ) -> Result<Case, String> {
        let state = case.state_at(now);
        let is_free = state == State::Open || case.owner(now) == Some(by);
        let is_lost = state == State::Replaying && now.since(case.changed) > overdue;
        let (next, holder) = match self {
            Self::Claim(lease) if is_free => (
                State::Claimed,
                Some(Holder {
                    name: by.into(),
                    lease: *lease,
                }),
            ),
            Self::Release if state == State::Claimed => (State::Open, None),
            Self::Close(closed, _) if is_free && closed.is_closed() => (*closed, None),
            // The replay produced a new dead letter, and work continues on that case.
            Self::Reopen if state == State::Failed && case.replay().is_some() => {
                return Err(format!(
                    "is {}: its record is the next case of that origin",
                    case.in_words(now)
                ));
            }
            Self::Reopen if state.is_closed() || is_lost => (State::Open, None),
            Self::Claim(_) | Self::Release | Self::Close(..) | Self::Reopen => {
                let hint = if state == State::Claimed {
                    ": release it first"
                } else {
                    ""
                };
                return Err(format!("is {}{hint}", case.in_words(now)));
            }
        };
        Ok(case.next(next, holder, now))
    }
}
