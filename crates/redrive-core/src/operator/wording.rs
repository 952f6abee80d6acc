//! The name under which operators see a successful replay.
//!
//! redrive cannot see the result of a team's own consumer. Its cases and receipts store `recovered`
//! like any others, and are shown as `returned`.

use crate::config::policy::Policy;
use crate::operator::case::{Case, State};
use crate::time::Timestamp;

const STORED: &str = State::Recovered.as_str();
const RETURNED: &str = "returned";

/// What redrive knows about a record that has left a pipeline without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wording {
    /// Its handler has succeeded.
    Succeeded,
    /// It was written to `return-to`.
    Returned,
}

impl Wording {
    pub const fn of(policy: &Policy) -> Self {
        match policy.consumer {
            Some(_) => Self::Returned,
            None => Self::Succeeded,
        }
    }

    /// The name to show for a stored case state or replay result.
    pub fn shown(self, stored: &str) -> &str {
        if self == Self::Returned && stored == STORED {
            RETURNED
        } else {
            stored
        }
    }

    /// Like [`Case::in_words`], whose first word is the state.
    pub fn describe(self, case: &Case, now: Timestamp) -> String {
        let words = case.in_words(now);
        match words.split_once(' ') {
            Some((state, rest)) => format!("{} {rest}", self.shown(state)),
            None => self.shown(&words).to_owned(),
        }
    }

    /// The stored name of a case state or replay result that an operator has entered.
    pub fn stored(shown: &str) -> &str {
        if shown.eq_ignore_ascii_case(RETURNED) {
            STORED
        } else {
            shown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::replay::ReplayResult;

    #[test]
    fn only_recovered_is_shown_as_returned_and_every_name_reads_back() {
        let results = ReplayResult::ALL.map(ReplayResult::as_str);
        for name in State::ALL.map(State::as_str).into_iter().chain(results) {
            let shown = Wording::Returned.shown(name);
            assert_eq!(shown == "returned", name == "recovered");
            assert_eq!(
                [Wording::stored(shown), Wording::Succeeded.shown(name)],
                [name; 2]
            );
        }
    }
}
