//! What an operator may do to a case.

use std::time::Duration;

use super::{Case, Holder, State};
use crate::time::Timestamp;

/// What an operator asks of a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// To have it for so long, or for so long again.
    Claim(Duration),
    /// That nobody has it, whoever did.
    Release,
    /// That it has ended in this state, which is [a closed one](State::is_closed), and why.
    Close(State, String),
    /// That it is open again.
    Reopen,
}

impl Change {
    /// Its word in requests, audits and histories.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Claim(_) => "claim",
            Self::Release => "release",
            Self::Close(..) => "close",
            Self::Reopen => "reopen",
        }
    }

    /// The case once `by` has done this. A replay that has not ended after `overdue` is taken to be lost.
    ///
    /// # Errors
    /// Why it cannot be done, as the rest of a sentence that begins with the case.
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
            // The dead letter that followed it is the one to go on with.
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
